//! The options of a node.

use std::path::PathBuf;
use std::sync::Arc;

use ranch_config::memory::NodeMemory;
use ranch_config::open_files::{FileBudget, Role};
use ranch_config::{Config, NodeConfig};
use ranch_net::tls::Security;
use ranch_proto::api_key::Secret;

use crate::membership::record::MembershipRecord;

/// Options of [`crate::Node::start`].
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// The whole `ranch.toml`.
    pub config: Arc<Config>,
    /// Its file, from which joining machines get the current settings.
    pub config_file: Option<PathBuf>,
    /// This node's entry in the configuration.
    pub node: NodeConfig,
    /// Whether its data directory has belonged to a cluster.
    pub record: MembershipRecord,
    /// Key for the admin API. The node adds it to the directory, unless it is revoked. The node
    /// that bootstraps the ranch needs one.
    pub admin_key: Option<Secret>,
    /// The join secret, which the node needs until its machine key is registered.
    pub join_secret: Option<Secret>,
    /// Version of the binary, with its commit if that is known.
    pub version: String,
    /// Whether connections use TLS, and with which certificate.
    pub security: Security,
}

impl NodeOptions {
    /// How the node divides its memory.
    pub(crate) fn memory(&self) -> NodeMemory {
        NodeMemory::of_this_process(&self.config, self.node.listen.is_some())
    }

    /// How the node divides its limit of open files.
    pub(crate) fn files(&self) -> FileBudget {
        FileBudget::of_this_process(&self.config, Role::of_node(self.node.listen.is_some()))
    }
}

/// Converts mebibytes, the unit of sizes in `ranch.toml`, to bytes.
pub(crate) fn mib(count: u64) -> u64 {
    count << 20
}
