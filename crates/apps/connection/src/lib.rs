//! Decides which ranch a program connects to, and with which key: flags, login contexts and the
//! configuration of this machine. The `ranch` commands and the drill share these rules.
//!
//! [`options`] has the flags, and [`access`] the order in which the sources apply.

pub mod access;
pub mod address;
pub mod contexts;
mod error;
pub mod key_file;
pub mod local;
pub mod options;
pub mod ownership;
pub mod pinned;

pub use error::ConnectionError;
