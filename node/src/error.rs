//! Why a node cannot start or continue. Every message names its subject and the remedy.

use std::path::PathBuf;

use ranch_proto::{GroupId, NodeId};
use ranch_raft::group::GroupError;
use ranch_raft::log::LogError;
use ranch_store::StateError;

/// An error that prevents a node from running.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The address on which the node listens for other nodes is in use, or belongs to another
    /// machine.
    #[error("cannot listen on {addr}: {source}; {}", listen_remedy(.source))]
    Listen {
        /// As configured.
        addr: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// The node's host name resolves to loopback, and its links are not encrypted.
    #[error(
        "{addr} resolves to the loopback address {resolved} on this machine, where other machines \
         cannot connect: remove that name from /etc/hosts, set `bind` of this [[node]] to an \
         address on a protected network, or set `dir` in [tls]"
    )]
    LoopbackName {
        /// As configured.
        addr: String,
        resolved: std::net::SocketAddr,
    },
    #[error("this node has moved to another machine: it restarts here as an idle copy")]
    Superseded,
    /// A file of the data directory cannot be read or written.
    #[error("cannot {action} {path}: {source}; check that the directory exists and is writable")]
    File {
        /// The operation that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The endpoint for embeddings cannot be used as configured.
    #[error("cannot use [embeddings] {key}: {detail}")]
    Embeddings { key: &'static str, detail: String },
    /// The identity file is damaged.
    #[error(
        "{path} is damaged ({detail}); in a cluster, the node sets its data aside and resyncs; a \
         single node needs its backup"
    )]
    Identity {
        /// The file.
        path: PathBuf,
        detail: String,
    },
    /// The configuration of a machine that joined by token is invalid.
    #[error(
        "cannot update {path} ({detail}): correct the file, which has the format of ranch.toml"
    )]
    JoinedConfig {
        /// The file.
        path: PathBuf,
        detail: String,
    },
    /// The identity file has an unknown version.
    #[error("{path} has version {found}, this binary reads {known}: run the version that wrote it")]
    IdentityVersion {
        /// The file.
        path: PathBuf,
        /// The version of the file.
        found: u32,
        /// The version that this binary reads.
        known: u32,
    },
    /// The data directory belongs to another node.
    #[error(
        "{path} holds the data of node {found}, not of node {expected}; give each [[node]] a \
         data_dir of its own"
    )]
    WrongNode {
        /// The identity file.
        path: PathBuf,
        /// The node it belongs to.
        found: u32,
        /// The node that was started.
        expected: u32,
    },
    /// The Raft logs of this node are missing.
    #[error(
        "{dir} belongs to a node of a ranch, but its Raft logs are missing; in a cluster, the node \
         resyncs; a single node needs its backup"
    )]
    LogLost {
        /// The data directory.
        dir: PathBuf,
    },
    /// There are Raft logs, but no identity file.
    #[error(
        "{dir} has Raft logs but not the identity they belong to; in a cluster, the node sets them \
         aside and resyncs; a single node needs its backup"
    )]
    IdentityLost {
        /// The data directory.
        dir: PathBuf,
    },
    /// The state is older than the oldest entries in the log.
    #[error(
        "the state in {dir} lacks entries of group {group} that were purged from its log; in a \
         cluster, the node resyncs; a single node needs its backup"
    )]
    StateLost {
        /// The data directory.
        dir: PathBuf,
        group: GroupId,
    },
    /// An earlier run found damage.
    #[error("the data in {dir} cannot be used: {what}")]
    Damaged {
        /// The data directory.
        dir: PathBuf,
        /// A description of the damage, in the form "its log was …".
        what: String,
    },
    /// The other nodes remember more of this node's log than it has.
    #[error(
        "this node has lost acknowledged entries, for example because its disk was restored from a \
         backup. It stops, and comes back under a new incarnation"
    )]
    RolledBack,
    /// A database has stopped its background work after a failure.
    #[error(
        "a database stopped its background work after a disk failure: the node restarts to reopen \
         it"
    )]
    DatabaseStopped,
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state cannot be opened.
    #[error(transparent)]
    State(#[from] StateError),
    /// A group cannot run.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The configured timers contradict each other.
    #[error("the timers of [cluster] contradict each other: {detail}")]
    Timers {
        /// Which timers conflict, and how.
        detail: String,
    },
    /// The node that bootstraps the ranch has no admin key.
    #[error("a new ranch needs an admin key: set RANCH_ADMIN_KEY or give --admin-key")]
    NoAdminKey,
    /// The system provides no random numbers.
    #[error("the system provides no random numbers: {source}")]
    Randomness {
        /// The system's error.
        source: getrandom::Error,
    },
    /// The ranch refused this node.
    #[error("the ranch refuses this node: {reason}")]
    Refused {
        /// The ranch's reason.
        reason: String,
    },
    /// The data directory already belongs to a node of a ranch.
    #[error(
        "{path} says that this is node {node} of a ranch already: start it with `ranch node`, or \
         give another data directory"
    )]
    AlreadyMember {
        /// The identity file.
        path: PathBuf,
        /// The node it belongs to.
        node: NodeId,
    },
    /// No node answered a machine that wants to join.
    #[error(
        "{addr} is not accepting new nodes ({detail}): give the address of a node of a ranch that \
         `ranch status` reports without problems"
    )]
    JoinUnanswered {
        /// The address that was asked.
        addr: String,
        /// The last error.
        detail: String,
    },
    /// The node was removed from the ranch.
    #[error(
        "node {id} has left this ranch and its data has been moved: delete its data directory; to \
         use the machine again, give it a new id. In a cluster from `ranch init`, run \
         `ranch reset` instead"
    )]
    Removed {
        /// The node.
        id: NodeId,
    },
    /// The ranch was recovered without this node.
    #[error(
        "node {id} was declared lost by `ranch recover`, and the ranch continues without it. Its \
         data in {dir} is kept, and `ranch debug export` reads texts from it. To use the machine \
         again, give it a new id and an empty data directory, or run `ranch reset`"
    )]
    Lost { id: NodeId, dir: PathBuf },
    #[error(
        "{path} is damaged ({detail}): copy it from another node, or delete it if the last \
         recovery is complete"
    )]
    RecoveryFile { path: PathBuf, detail: String },
    #[error("{dir} has no data of a ranch: check --name, --config and --data-dir")]
    NoData { dir: PathBuf },
    #[error("{name} is running: stop it first")]
    StillRunning { name: String },
    /// A replica has stopped by itself. The node must not continue without it.
    #[error("the replica of group {group} has stopped: {detail}")]
    ReplicaStopped {
        group: GroupId,
        /// openraft's error.
        detail: String,
    },
    /// The server for other nodes has ended.
    #[error("the server for other nodes has ended: {source}")]
    Server {
        /// Its error.
        source: tonic::transport::Error,
    },
}

fn listen_remedy(error: &std::io::Error) -> &'static str {
    if error.kind() == std::io::ErrorKind::AddrNotAvailable {
        return "this machine does not have that address. Start its network or VPN, or correct \
                `addr` or `bind` of this [[node]]";
    }
    "is another node running there? Choose another `addr` for this [[node]] or stop that process"
}

impl NodeError {
    /// Whether a restart would fail in the same way until an operator changes something.
    #[must_use]
    pub fn is_final(&self) -> bool {
        matches!(
            self,
            Self::WrongNode { .. }
                | Self::IdentityVersion { .. }
                | Self::Timers { .. }
                | Self::NoAdminKey
                | Self::Refused { .. }
                | Self::Removed { .. }
                | Self::Lost { .. }
                | Self::RecoveryFile { .. }
                | Self::Embeddings { .. }
        )
    }

    /// Describes the data that the node has lost, in the form "its log was …". `None` if this error
    /// does not mean a loss of data.
    pub(crate) fn data_loss(&self) -> Option<String> {
        match self {
            Self::Identity { .. } => Some("its identity file was damaged".to_owned()),
            Self::IdentityLost { .. } => Some("its identity file was lost".to_owned()),
            Self::LogLost { .. } => Some("its log was lost".to_owned()),
            Self::StateLost { .. } => Some("its state was lost".to_owned()),
            Self::Damaged { what, .. } => Some(what.clone()),
            Self::Log(error) => error.loss().map(str::to_owned),
            Self::State(error) => error.loss().map(str::to_owned),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn a_missing_address_is_not_blamed_on_another_node() {
        let message = |kind: ErrorKind| {
            NodeError::Listen { addr: "192.0.2.1:7100".to_owned(), source: kind.into() }.to_string()
        };
        assert!(message(ErrorKind::AddrNotAvailable).contains("Start its network or VPN"));
        assert!(message(ErrorKind::AddrInUse).contains("is another node running there?"));
    }
}
