//! The connections between the processes of a ranch: links, the gRPC service, and TLS.

pub mod link;
pub mod service;
pub mod tls;
mod unsent;

pub use unsent::{HTTP_UNSENT_BYTES_MAX, limit_unsent_bytes};
