//! Types and formats that all processes of a ranch share: ids, coordinates, keys, commands, the
//! directory, the configuration, and the [`Shards`] trait.
//!
//! This crate does not access databases, does not know the Raft algorithm, and depends on no other
//! crate of the workspace. It defines everything that is stored or sent, with a version for each
//! format and tests of the exact bytes.

pub mod api_key;
pub mod atomic_file;
pub mod backup;
pub mod boot_clock;
pub mod calls;
pub mod cgroup;
mod command;
mod compat;
pub mod config;
pub mod coordinate;
pub mod directory;
pub mod grant;
pub mod hex;
pub mod history_retention;
pub mod host;
pub mod ids;
pub mod job;
pub mod join_token;
pub mod keys;
pub mod limit;
pub mod media_type;
pub mod memory;
pub mod metrics;
pub mod node_ranking;
pub mod open_files;
pub mod parts;
mod patch;
pub mod pattern;
pub mod phext;
pub mod placement;
pub mod plural;
pub mod process;
pub mod range;
pub mod rate_limiter;
pub mod redirect_uri;
pub mod refusal;
pub mod rename;
pub mod round_trip;
pub mod schema;
pub mod scope;
pub mod scroll_counts;
pub mod shards;
pub mod shares;
pub mod spans;
pub mod stage;
pub mod suspensions;
pub mod tenant_cache;
pub mod tenant_load;
mod tenure;
pub mod text_file;
mod ticker;
pub mod value;
pub mod versions;
pub mod web_url;
pub mod window;

pub use command::CommandKind;
pub use coordinate::Coordinate;
pub use directory::Directory;
pub use ids::{GroupId, NodeId, ReplicaId, RequestId};
pub use media_type::ScrollType;
pub use pattern::Pattern;
pub use refusal::ShardError;
pub use shards::Shards;
pub use ticker::ticker;
