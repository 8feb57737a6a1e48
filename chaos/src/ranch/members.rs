//! Machines that join and leave a running ranch the way an operator does it: one more `[[node]]` in
//! `ranch.toml` and a process, or a request to the admin API.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::Method;
use serde_json::json;

use super::{ADMIN_KEY, Ranch, START_LIMIT};
use crate::cluster::Cluster;
use crate::error::HarnessError;
use crate::layout::NodeConfig;
use crate::wait::until;

/// Maximum wait until the ranch accepts a removal; an election may be in progress.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait for one answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Exit code of a node that was removed and must not be restarted.
const HAS_LEFT: i32 = 79;
const NOT_FOUND: u16 = 404;

/// The members of a ranch.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// The nodes that `ranch.toml` lists.
    listed: BTreeSet<u32>,
    /// Nodes that were removed while they ran, and must exit by themselves.
    removed: Vec<u32>,
}

impl Members {
    pub(super) fn initial(nodes: u32) -> Self {
        Self { listed: (1..=nodes).collect(), removed: Vec::new() }
    }
}

impl Ranch {
    /// Ids of the member nodes, running or not.
    pub fn node_ids(&self) -> Vec<u32> {
        self.members.listed.iter().copied().collect()
    }

    /// A machine that was never a member; `None` if there is none.
    pub fn next_spare(&self) -> Option<u32> {
        let unused = |id: &u32| self.nodes[id].starts() == 0 && !self.members.listed.contains(id);
        self.nodes.keys().copied().find(unused)
    }

    /// Lists a spare machine in `ranch.toml`.
    pub fn list_node(&mut self, id: u32) -> Result<(), HarnessError> {
        self.members.listed.insert(id);
        self.write_config()
    }

    /// Lists a spare machine in `ranch.toml` and starts its node, which then joins.
    pub fn join(&mut self, id: u32) -> Result<(), HarnessError> {
        self.list_node(id)?;
        self.node(id)?.start()
    }

    /// Removes a node, running or not, and waits until the ranch accepts. Its replicas then move to
    /// other nodes.
    pub async fn remove(&mut self, id: u32) -> Result<(), HarnessError> {
        let target = format!("/api/v2/admin/cluster/nodes/{id}/remove");
        let mut client = self.client(Some(ADMIN_KEY)).with_limit(RESPONSE_TIMEOUT);
        let mut unanswered = false;
        until(&format!("node {id} to be removed"), REMOVE_TIMEOUT, async || {
            match client.send_json(Method::POST, &target, &json!({})).await {
                Ok(answer) if answer.is_success() => Some(()),
                // An earlier request may have succeeded without an answer.
                Ok(answer) => (unanswered && answer.status == NOT_FOUND).then_some(()),
                Err(_) => {
                    unanswered = true;
                    None
                }
            }
        })
        .await?;
        self.members.listed.remove(&id);
        if self.node(id)?.is_running() {
            self.members.removed.push(id);
        }
        self.write_config()
    }

    /// Starts nodes that a recovery has declared lost, with the `ranch.toml` that they had. Waits
    /// until they have exited, and removes them from that file.
    ///
    /// # Errors
    /// When one of them keeps running, or exits in a way that makes a service manager restart it.
    pub async fn return_lost_nodes(&mut self, ids: &[u32]) -> Result<(), HarnessError> {
        self.start_nodes(ids)?;
        for id in ids {
            let status = self.node(*id)?.wait_exit(START_LIMIT).await?;
            if status.code() != Some(HAS_LEFT) {
                let reason = format!("the lost node ended with {status}, not with {HAS_LEFT}");
                return Err(HarnessError::Tool { tool: format!("node {id}"), reason });
            }
            self.members.listed.remove(id);
        }
        self.write_config()
    }

    /// Exchanges the names of nodes in `ranch.toml`: each gets that of the one before it, from its
    /// next start on. Certificates are found by name, so their files are renamed, too.
    pub fn exchange_names(&mut self, ids: &[u32]) -> Result<(), HarnessError> {
        let mut certificates = Vec::new();
        for &id in self.certs().map_or(&[][..], |_| ids) {
            for path in self.certificate(id)? {
                let read = std::fs::read(&path);
                certificates.push(read.map_err(HarnessError::io("reading a certificate"))?);
            }
        }
        self.exchange(ids, |place| &mut place.name)?;
        let mut certificates = certificates.into_iter();
        for &id in ids {
            for (path, content) in self.certificate(id)?.into_iter().zip(&mut certificates) {
                let written = std::fs::write(path, content);
                written.map_err(HarnessError::io("writing a certificate"))?;
            }
        }
        Ok(())
    }

    /// The certificate and key files of a node, if any.
    fn certificate(&self, id: u32) -> Result<Vec<PathBuf>, HarnessError> {
        let name = &self.node_config(id)?.name;
        let file = |end| self.certs().map(|dir| dir.join(format!("{name}.{end}")));
        Ok(["crt", "key"].into_iter().filter_map(file).collect())
    }

    /// As [`Self::exchange_names`], for addresses. All of these nodes must stop before the first
    /// one starts again, because two nodes cannot listen on the same address.
    pub fn exchange_addresses(&mut self, ids: &[u32]) -> Result<(), HarnessError> {
        self.exchange(ids, |place| &mut place.addr)
    }

    /// As [`Self::exchange_names`], for zones.
    pub fn exchange_zones(&mut self, ids: &[u32]) -> Result<(), HarnessError> {
        self.exchange(ids, |place| &mut place.zone)
    }

    fn exchange<T: Clone>(
        &mut self,
        ids: &[u32],
        part: impl Fn(&mut NodeConfig) -> &mut T,
    ) -> Result<(), HarnessError> {
        let places = &mut self.deployment.nodes;
        let find = |id: u32| {
            let missing = || HarnessError::NotRunning { name: format!("node {id}") };
            places.iter().position(|place| place.id == id).ok_or_else(missing)
        };
        let at = ids.iter().map(|id| find(*id)).collect::<Result<Vec<_>, _>>()?;
        let mut parts: Vec<T> = at.iter().map(|at| part(&mut places[*at]).clone()).collect();
        parts.rotate_right(1.min(ids.len()));
        for (at, new) in at.into_iter().zip(parts) {
            *part(&mut places[at]) = new;
        }
        self.write_config()
    }

    /// Whether the ranch knows its nodes by the names and addresses in `ranch.toml`.
    pub fn is_as_configured(&self, cluster: &Cluster) -> bool {
        cluster.nodes.iter().all(|node| {
            self.node_config(node.id).is_ok_and(|place| {
                (&place.name, self.layout.addr_of(place)) == (&node.name, node.addr.clone())
            })
        })
    }

    /// Whether all removed nodes have exited by themselves, with the status that tells a service
    /// manager not to restart them.
    pub fn removed_nodes_have_exited(&mut self) -> bool {
        let nodes = &mut self.nodes;
        self.members.removed.iter().all(|id| {
            nodes
                .get_mut(id)
                .is_some_and(|node| !node.is_running() && node.last_status() == Some(HAS_LEFT))
        })
    }

    /// Sets the second binary for rolling upgrades: `given`, or a copy of the one under test.
    pub fn provide_other_binary(&mut self, given: Option<&Path>) -> Result<(), HarnessError> {
        let other = if let Some(given) = given {
            given.to_owned()
        } else {
            let copy = self.dir().join("ranch-other");
            let copied = std::fs::copy(&self.binary, &copy);
            copied.map_err(HarnessError::io("copying the binary"))?;
            copy
        };
        self.other_binary = Some(other);
        Ok(())
    }

    /// Switches a node to the other binary from its next start on.
    pub fn swap_binary(&mut self, id: u32) -> Result<PathBuf, HarnessError> {
        let missing = || HarnessError::NotRunning { name: "another binary".to_owned() };
        let other = self.other_binary.clone().ok_or_else(missing)?;
        let initial = self.binary.clone();
        let node = self.node(id)?;
        let next = if node.program() == other { initial } else { other };
        node.set_program(&next);
        Ok(next)
    }

    /// Writes `ranch.toml` with the current members.
    fn write_config(&self) -> Result<(), HarnessError> {
        let listed = |id: u32| self.members.listed.contains(&id);
        let nodes = self.deployment.nodes.iter().filter(|node| listed(node.id));
        let text =
            self.layout.config(self.deployment.router, nodes, self.deployment.certs.as_deref());
        let config = &self.deployment.config;
        // A node that is starting must not read a truncated file.
        let new = config.with_extension("new");
        std::fs::write(&new, text)
            .and_then(|()| std::fs::rename(&new, config))
            .map_err(HarnessError::io(format!("writing {}", config.display())))
    }
}
