//! Commands that read, change and watch a tenant's scrolls.

mod address;
pub mod diff;
pub mod edit;
pub mod history;
pub mod listing;
pub mod lock;
pub mod mcp;
pub mod operations;
pub mod ranges;
pub mod scroll;
pub mod search;
pub mod undo;
pub mod usage;
pub mod watch;
pub mod windows_paths;
