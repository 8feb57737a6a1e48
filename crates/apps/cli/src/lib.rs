//! The client commands of the `ranch` binary, which reach a cluster only over HTTP. This crate
//! depends on no server crate, so server changes do not rebuild it.
//!
//! Each command parses its arguments, calls a library and prints the result. An error is one
//! sentence on standard error and a non-zero exit status.
//!
//! The public modules are those that the server commands use.

// Some helpers have callers only on Linux, whose build reports unused code.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

mod account;
mod admin;
mod bench;
mod client_command;
mod compat;
pub mod error;
mod operator_command;
pub mod output;
mod process;
mod scrolls;
mod time;
mod transfer;

pub use account::client_check;
pub use account::login::{invitation, prompt};
pub use admin::backup::schedule as schedules;
pub use admin::cluster::ClusterCommand;
pub use admin::lifecycle::{NodeAction, token as join_tokens};
pub use admin::notify::NotifyArgs;
pub use admin::status::StatusArgs;
pub use admin::verify_state::VerifyStateArgs;
pub use admin::{ineffective, notify, recover, restart};
pub use client_command::ClientCommand;
pub use operator_command::OperatorCommand;
pub use process::{build, runtime};
pub use scrolls::lock::is_guard as is_lock_guard;
