//! What the processes of a ranch exchange: messages, ids, addresses and versions, the directory,
//! and the [`Shards`] trait.
//!
//! This crate does no I/O and depends on no other crate of the workspace. Nearly every other crate
//! depends on it, so code belongs here only if several kinds of process must agree on it.

pub mod access;
pub mod api_key;
mod attempt;
pub mod backup;
pub mod calls;
pub mod child_key;
pub mod command;
mod compat;
pub mod coordinate;
pub mod directory;
pub mod ended_keys;
pub mod grant;
pub mod hex;
pub mod history_retention;
pub mod ids;
pub mod job;
pub mod join_secret;
pub mod join_token;
mod key_error;
pub mod key_limit;
pub mod limit;
pub mod media_type;
mod meta_refusal;
pub mod metrics;
pub mod parts;
mod patch;
pub mod pattern;
pub mod phext;
pub mod range;
pub mod refusal;
pub mod rename;
pub mod retry_key;
pub mod schema;
pub mod scope;
pub mod scroll_counts;
pub mod secret_setting;
pub mod shards;
pub mod sizes;
pub mod spans;
pub mod stage;
pub mod suspensions;
pub mod tenant_load;
mod tenure;
pub mod timeline;
pub mod turns;
pub mod versions;

pub use command::{Command, CommandKind};
pub use coordinate::Coordinate;
pub use directory::Directory;
pub use ids::{GroupId, NodeId, ReplicaId, RequestId};
pub use key_error::KeyError;
pub use media_type::ScrollType;
pub use pattern::Pattern;
pub use refusal::ShardError;
pub use shards::Shards;
