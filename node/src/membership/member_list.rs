//! Keeps `members.toml` up to date, which decides whose machine keys this machine accepts.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_config::members::{MEMBERS_FILE, Members};
use ranch_platform::host;
use ranch_proto::NodeId;
use ranch_proto::schema::ProbeRequest;
use tokio::time::Interval;

use super::removed_node::send_probe;
use crate::cluster::Cluster;
use crate::replication::freshness::MetaFreshness;
use crate::storage::identity::replace_file;
use crate::tasks::{Outcome, Task, TaskError};

pub(crate) const INTERVAL: Duration = Duration::from_millis(500);
/// Maximum wait for another member's list.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct UpdateMembers {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) freshness: Arc<MetaFreshness>,
    pub(crate) dir: PathBuf,
    pub(crate) written: Members,
}

impl UpdateMembers {
    /// The leader may have joined while this node was away, so that neither the directory nor the
    /// file has its key. The other members know it.
    async fn ask_peers(&self) -> Members {
        let (links, own) = (&self.cluster.links, self.cluster.node);
        let request = ProbeRequest { node: own.0, wants_members: true, ..ProbeRequest::default() };
        let peers = links.peers();
        let asked = peers.iter().map(|(node, _)| send_probe(links, *node, request, PROBE_TIMEOUT));
        let mut members = self.written.clone();
        for reply in join_all(asked).await.into_iter().flatten() {
            members.merge(Members::parse(reply.members.as_bytes()).unwrap_or_default().all);
        }
        let is_known = |id| id == own.0 || self.written.all.iter().any(|it| it.id == id);
        for member in members.current().filter(|member| !is_known(member.id)) {
            links.add_peer(NodeId(member.id), &member.addr);
        }
        members
    }

    fn recorded(&self) -> Members {
        Members::of(&self.cluster.directory())
    }
}

impl Task for UpdateMembers {
    /// A new node connects immediately after its admission.
    async fn wait(&mut self, ticker: &mut Interval) {
        let mut epochs = self.cluster.feed.epochs();
        tokio::select! {
            biased;
            _ = ticker.tick() => {}
            Ok(()) = epochs.changed() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        let is_stuck = self.freshness.is_stuck();
        if !is_stuck && self.recorded() == self.written {
            return Ok(());
        }
        let is_current = !is_stuck && self.freshness.catch_up().await.is_ok();
        let mut members = self.recorded();
        if !is_current || members.all.is_empty() {
            members = self.ask_peers().await;
            members.merge(self.recorded().all);
        }
        if members == self.written {
            return Ok(());
        }
        let (path, text) = (self.dir.join(MEMBERS_FILE), members.to_toml());
        let credentials = self.cluster.links.options().security.credentials().cloned();
        let store = move || {
            replace_file(&path, text.as_bytes()).map(|()| credentials.inspect(|it| it.reload()))
        };
        let stored = host::spawn_blocking(store).await;
        let stored = stored.map_err(|error| TaskError::Failed(error.to_string()))?;
        stored.map_err(|error| TaskError::Failed(error.to_string()))?;
        self.written = members;
        Ok(())
    }
}
