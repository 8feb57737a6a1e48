//! The connections between the processes of a ranch: links, the gRPC service, and TLS.

pub mod link;
pub mod service;
pub mod tls;
