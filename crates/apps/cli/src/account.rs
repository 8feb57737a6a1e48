//! Commands about the user's own access: logins, contexts and keys.

pub mod child_keys;
pub mod client_check;
pub mod context;
pub mod login;
pub mod secrets;
pub mod syncs;
pub mod whoami;
