//! Decides which ranch a command connects to, and with which key: flags, contexts and the local
//! configuration.

pub mod access;
pub mod address;
pub mod child_keys;
pub mod client_check;
pub mod contexts;
pub mod key_file;
pub mod local;
pub mod login;
pub mod options;
pub mod pinned;
pub mod secrets;
pub mod whoami;
