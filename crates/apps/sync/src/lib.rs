//! Keeps a folder and a folder of scrolls in step, in both directions.
//!
//! The [`Engine`] holds three [trees](trees): the files, the scrolls, and the versions on which
//! both sides last agreed. A pure [planner](plan) derives actions from them, and the engine carries
//! these out through the interfaces [`Local`] and [`Remote`]. Each action checks that its file or
//! scroll is still the one that the planner saw. See docs/decisions/047-sync.md.
//!
//! Invariants:
//!
//! - No action destroys content that the planner has not seen, and no action writes outside the
//!   folder (`disk/swap.rs`, `disk/dir_unix.rs`).
//! - A held path stops no other path, and a watch never exits over a question. A mass change stays
//!   held until it is answered or reversed (`holds.rs`, `engine/guard.rs`).
//! - A file moves only if somebody has moved it or its folder. A new file follows no other key's
//!   move (`engine/folders.rs`).
//! - An edit or a deletion reaches only the note for which it was made (`engine/origins.rs`).
//! - A state that was copied deletes and overwrites nothing in the ranch (`state.rs`).
//! - A file that is open for writing stays in place (`in_use.rs`).
//! - A file that is left out stays out until a `!` rule releases it (`privacy.rs`).
//! - An answer covers only the paths of the question that was shown (`engine/guard.rs`).
//! - A large transfer changes no scroll and no file until its last step, so notes can pass it at
//!   any time (`engine/background.rs`).

mod batches;
mod compat;
mod contents;
mod damage;
mod disk;
mod earlier;
mod engine;
mod error;
mod holds;
mod http_remote;
mod ignore;
mod import;
mod in_use;
pub mod local;
pub mod merge;
mod name_table;
pub mod names;
pub mod own_data;
mod patterns;
pub mod plan;
mod privacy;
mod programs;
mod protection;
pub mod remote;
mod report;
mod selection;
mod state;
pub mod trees;
pub mod walk;
mod watch;

pub use contents::{Checksum, Contents};
pub use damage::Damage;
pub use disk::{Disk, FolderKind, settled_stamp};
pub use engine::{Deletions, Engine, Options};
pub use error::{Asked, Overwrites, SyncError};
pub use http_remote::HttpRemote;
pub use ignore::Ignore;
pub use import::{ImportRules, Objection};
pub use local::Local;
pub use patterns::exception_for;
pub use remote::Remote;
pub use report::{Event, Explanation, Outcome, Problem, Progress, Side};
pub use selection::Selection;
pub use state::{Location, State};
pub use watch::{Status, sync_once, watch};
