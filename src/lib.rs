//! The top-level parser and the server commands of the `ranch` binary; `ranch-cli` has the client
//! commands. They form a library, so that cargo can compile them in parallel with the other crates
//! instead of after them.
//!
//! This crate is barely optimized, so it must not instantiate code that runs for each request. It
//! calls nodes and routers through non-generic functions that return boxed futures.
//!
//! The futures are boxed because an `async fn` is compiled in each crate that awaits it.

mod cli;
#[cfg(feature = "server")]
mod server;

pub use cli::main;
#[cfg(feature = "server")]
pub use server::deploy::parts as deploy;
