//! The nodes that a recovery has declared lost.
//!
//! The list is in a file, because it must be in force before the node has a current directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use parking_lot::Mutex;
use ranch_net::link::Links;
use ranch_proto::NodeId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::error::NodeError;
use crate::storage::identity::{file_error, write_toml};

const FILE: &str = "recovery.toml";
/// Version 2 has `planned_ms`. Only recoveries that raise the cluster version to 5 write it.
const VERSION: u32 = 2;

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FenceState {
    version: u32,
    pub(super) lost: BTreeSet<u32>,
    /// The nodes that restart the meta group together. Empty once the directory has the result.
    pub(super) survivors: BTreeSet<u32>,
    /// By the id of a lost node, when it was found silent, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    planned_ms: BTreeMap<String, u64>,
}

pub(crate) struct Fence {
    path: PathBuf,
    state: watch::Sender<FenceState>,
    /// Held while the file is written.
    writing: Mutex<()>,
}

impl Fence {
    /// Reads the file in the data directory `dir`. Without a file, no node is lost.
    pub(crate) fn open(dir: &Path) -> Result<Self, NodeError> {
        let path = dir.join(FILE);
        let mut state = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                FenceState { version: 1, ..FenceState::default() }
            }
            read => {
                let bytes = read.map_err(file_error("read", &path))?;
                toml::from_slice(&bytes).map_err(|error| NodeError::RecoveryFile {
                    path: path.clone(),
                    detail: error.message().to_owned(),
                })?
            }
        };
        if !(1..=VERSION).contains(&state.version) {
            return Err(NodeError::IdentityVersion { path, found: state.version, known: VERSION });
        }
        if state.version == 1 && !state.survivors.is_empty() {
            // Version 0.3.0 wrote this file when it made the plan, so the time of the file is the
            // time of the plan.
            let written = fs::metadata(&path).and_then(|file| file.modified());
            let written = written.map_err(file_error("read", &path))?.duration_since(UNIX_EPOCH);
            let planned_ms = written.unwrap_or_default().as_millis() as u64;
            state.planned_ms = state.lost.iter().map(|id| (id.to_string(), planned_ms)).collect();
            state.version = VERSION;
        }
        Ok(Self { path, state: watch::Sender::new(state), writing: Mutex::default() })
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.state.borrow().lost.contains(&node.0)
    }

    /// When the recovery that has fenced a node was planned, if that is known.
    pub(crate) fn planned_ms(&self, node: u32) -> Option<u64> {
        self.state.borrow().planned_ms.get(&node.to_string()).copied()
    }

    /// Returns when a node is fenced.
    pub(crate) fn wait_for(&self, node: NodeId) -> impl Future<Output = ()> + use<> {
        let mut states = self.state.subscribe();
        async move {
            // Fails only if this node has stopped.
            let _ = states.wait_for(|state| state.lost.contains(&node.0)).await;
        }
    }

    /// Closes the links to all fenced nodes.
    pub(crate) fn disconnect(&self, links: &Links) {
        for node in self.state().lost {
            links.remove_peer(NodeId(node));
        }
    }

    /// Adds nodes to the fence, each with the time of its plan or 0, and stores it durably. If
    /// `survivors` is not empty, the meta group must restart on one of these nodes.
    pub(crate) fn add(
        &self,
        lost: impl IntoIterator<Item = (u32, u64)>,
        survivors: &[u32],
    ) -> Result<(), NodeError> {
        self.change(|state| {
            for (node, planned_ms) in lost {
                if state.lost.insert(node) && planned_ms != 0 {
                    state.planned_ms.insert(node.to_string(), planned_ms);
                    state.version = VERSION;
                }
            }
            state.survivors.extend(survivors);
            state.survivors.retain(|node| !state.lost.contains(node));
        })
    }

    /// Records that the meta group works again.
    pub(super) fn finish(&self) -> Result<(), NodeError> {
        self.change(|state| state.survivors.clear())
    }

    pub(super) fn state(&self) -> FenceState {
        self.state.borrow().clone()
    }

    /// Whether the meta group must restart, or the directory does not show that recovery yet.
    pub(crate) fn is_pending(&self) -> bool {
        !self.state.borrow().survivors.is_empty()
    }

    /// Waits until the meta group must restart.
    pub(super) async fn pending(&self) -> FenceState {
        // Cannot fail, because `self` has the sender.
        let _ = self.state.subscribe().wait_for(|state| !state.survivors.is_empty()).await;
        self.state()
    }

    fn change(&self, change: impl FnOnce(&mut FenceState)) -> Result<(), NodeError> {
        let _writing = self.writing.lock();
        let mut state = self.state();
        change(&mut state);
        if state != *self.state.borrow() {
            write_toml(&self.path, &state)?;
            self.state.send_replace(state);
        }
        Ok(())
    }
}
