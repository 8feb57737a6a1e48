//! Takes, prunes, verifies and restores backups of a running ranch, through its HTTP API. All
//! backups in a directory share their chunks, and each can be restored into any ranch.

mod api;
mod catalog;
mod console;
mod dir;
mod error;
mod manifest;
mod platform;
mod rate_limiter;
mod restore;
mod run;
mod scrub;
mod take;
mod verify;

pub use api::Api;
pub use console::Console;
pub use dir::{BackupDir, PruneResult, StoredBackup};
pub use error::BackupError;
pub use rate_limiter::parse_rate;
pub use restore::{DamagedTenant, Restore, RestoreSummary, TenantSelection};
pub use run::{BackupOptions, RunResult, back_up};
pub use take::BackupSummary;
pub use verify::Verifier;
