//! Takes, prunes, verifies and restores backups of a running ranch, through its HTTP API. All
//! backups in a repository share their chunks, and each can be restored into any ranch.
//!
//! `repository.rs` has the layout, `run.rs` takes a backup, `schedule.rs` decides when, and
//! `restore.rs` and `in_place.rs` restore one. Invariants:
//!
//! - A manifest is written after its chunks and removed before them, and only under a valid lock.
//! - A chunk does not count as intact just because its object exists.

mod api;
mod catalog;
mod compat;
mod compression;
mod console;
mod destination;
mod encryption;
mod error;
mod forgotten;
mod in_place;
mod index;
mod list;
mod manifest;
mod names;
mod node_disks;
mod operations;
mod prune;
mod records;
mod repository;
mod restore;
mod restores;
mod retention;
mod revocations;
mod run;
mod schedule;
mod scrub;
mod slices;
mod source;
mod storage;
mod take;
mod transfer_rate;
mod verify;

pub use api::Api;
pub use catalog::Origin;
pub use console::Console;
pub use encryption::EncryptionKey;
pub use error::BackupError;
pub use in_place::{Archiver, InPlaceOptions, InPlaceSummary};
pub use node_disks::NodeDisks;
pub use operations::{
    abandon_restore, back_up, forget, list, prune_only, restore, restore_in_place, run_due,
    schedule, verify,
};
pub use prune::PruneResult;
pub use repository::RepositoryOptions;
pub use restore::{RestoreOptions, RestoreSummary, TenantSelection};
pub use restores::Abandoned;
pub use retention::Retention;
pub use run::{BackupOptions, BackupSummary, RunResult, report_failure};
pub use schedule::declared::{Schedule, describe_all as describe_schedules, fingerprint};
pub use schedule::{EVERY_S_MAX, Runner, current_schedule, may_need_a_run};
pub use source::{BackupChoice, DamagedTenant};
pub use storage::{Location, S3Location};
pub use transfer_rate::{RATE_MB_S_DEFAULT, parse_rate};
pub use verify::VerifiedBackup;
