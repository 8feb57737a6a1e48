//! A node of a ranch: it runs replicas of groups, carries their Raft messages, and changes the
//! members of the groups that it leads as the meta group has decided.
//!
//! Only this crate converts wire messages into openraft's types. It serves no HTTP; a router
//! embedded in a node reaches it through [`LocalShards`].
//!
//! `node.rs` lists the steps that start and stop a node, and `tasks/all.rs` its background tasks.
//!
//! Each task receives only the handles that it needs, so its fields show what it may touch.
//! `handles.rs` lists and creates them.

mod backup_reader;
mod calls;
mod cluster;
mod compat;
mod disaster_recovery;
mod embeddings;
mod error;
mod gossip;
mod handles;
mod leader;
mod membership;
mod network;
mod node;
mod options;
mod periodic_tasks;
mod placement;
mod replicas;
mod replication;
mod server;
mod storage;
mod tasks;
mod verify;

pub use disaster_recovery::offline::{OfflineRecovery, RecoveryError};
pub use disaster_recovery::prepared::PLAN_LIFETIME_MINUTES;
pub use embeddings::trial::{LongText, ModelTrial};
pub use error::NodeError;
pub use membership::host_names::check_reachable;
pub use membership::join_client::{AcceptedJoin, Joiner, has_identity, join, request_admission};
pub use membership::joined_config::{JOINED_FILE, JoinedConfig};
pub use membership::record::MembershipRecord;
pub use membership::removed_node::is_marked_lost;
pub use membership::version_hold::{GRACE_FILE, HOLD_FILE};
pub use node::Node;
pub use options::NodeOptions;
pub use ranch_store::background::wait_for_threads;
pub use server::local_shards::LocalShards;
pub use storage::ballast::make_room_to_start;
pub use storage::dump::{Dump, DumpFilter};
pub use storage::salvage::{SalvageError, salvage, write_import_line};
