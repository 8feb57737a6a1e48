//! Recovers a node whose data is damaged or lost. If every group has a leader without this node,
//! the node sets its data aside and returns empty under a new incarnation, and the other nodes send
//! it the data again. Otherwise it may hold the last good copy of something, so it keeps everything
//! and waits.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_disk::DamageMarker;
use ranch_net::link::{Lane, Links};
use ranch_proto::directory::{Directory, Update, WatchReceiver};
use ranch_proto::schema::{ProbeRequest, Request, reply, request};
use ranch_proto::{GroupId, NodeId};

use crate::error::NodeError;
use crate::storage::disk::Disk;
use crate::storage::identity::file_error;

/// The file that says which damage was found while the node ran.
const MARKER: &str = "damaged.txt";
/// Directory for data that was set aside, and the file in it that records the reason. Only the
/// newest set is kept.
const ASIDE: &str = "damaged";
const REASON: &str = "reason.txt";
/// Files and directories to set aside, in order. The identity is last, because it records that a
/// log must exist.
const DATA: [&str; 4] = ["log", "state", "replicas.toml", "identity.toml"];
/// Time between two checks of the other nodes.
const INTERVAL: Duration = Duration::from_millis(300);
/// Minimum time between two log lines about waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum wait for a leader to confirm its leadership, and for a peer to send the directory.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The recovery of one node.
pub(crate) struct DataRecovery<'a> {
    pub(crate) node: NodeId,
    /// This node's own address, as configured.
    pub(crate) addr: &'a str,
    pub(crate) dir: &'a Path,
    pub(crate) links: &'a Links,
    pub(crate) disk: &'a Disk,
}

impl DataRecovery<'_> {
    /// The file in which damage is recorded.
    pub(crate) fn marker(&self) -> DamageMarker {
        DamageMarker::new(self.dir.join(MARKER))
    }

    /// Sets aside the data that could not be opened, as soon as that is safe.
    ///
    /// # Errors
    /// Returns `error` if it does not mean a loss of data, or if there is no other node. Returns
    /// [`NodeError::Refused`] if this data is a copy of the data of a running node.
    pub(crate) async fn recover(&self, error: NodeError) -> Result<(), NodeError> {
        let is_alone = self.links.peers().is_empty();
        let Some(loss) = error.data_loss().filter(|_| !is_alone) else { return Err(error) };
        tracing::error!("{error}");
        self.wait_for_majorities(&loss).await?;
        self.set_aside(&loss).map_err(file_error("set aside", self.dir))?;
        tracing::warn!(
            "this node comes back empty under a new incarnation, because {loss}; its old data is \
             kept in `{ASIDE}` of its data directory until the disk is full"
        );
        Ok(())
    }

    async fn wait_for_majorities(&self, loss: &str) -> Result<(), NodeError> {
        let mut logged: Option<Instant> = None;
        while let Some(why) = self.blocking_reason().await {
            if let Some(reason) = self.runs_elsewhere().await {
                return Err(NodeError::Refused { reason });
            }
            if logged.is_none_or(|logged| logged.elapsed() > LOG_INTERVAL) {
                logged = Some(Instant::now());
                tracing::error!(
                    "this node's data is not used, because {loss}, and not set aside either, \
                     because {why}: it may be the last good copy. It waits until the others \
                     serve without it; start them, or restore a backup"
                );
            }
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// Returns an error message if another process runs as this node at the address that the
    /// directory has for it. That process leads the groups that have no leader elsewhere.
    async fn runs_elsewhere(&self) -> Option<String> {
        let peers = self.links.peers().into_iter();
        let directories = join_all(peers.map(|(node, _)| self.fetch_directory(node))).await;
        let mut directories = directories.into_iter().flatten();
        let known = directories.find_map(|mut directory| directory.nodes.remove(&self.node))?;
        if known.addr == self.addr {
            return None;
        }
        self.links.add_peer(self.node, &known.addr);
        let probe = async {
            let mut client = self.links.client(self.node).await.ok()?;
            client.probe(ProbeRequest { node: self.node.0, ..ProbeRequest::default() }).await.ok()
        };
        let answer = tokio::time::timeout(REPLY_TIMEOUT, probe).await.ok().flatten();
        self.links.remove_peer(self.node);
        // An idle copy answers too, but has not loaded the cluster metadata.
        let answer = answer.filter(|it| it.get_ref().cluster_version != 0);
        (answer?.get_ref().node == self.node.0).then(|| {
            format!(
                "the id {} is taken by node {}, which runs at {}, and the data here is a copy of \
                 that node's: give the new machine an id and a data directory of its own",
                self.node, known.name, known.addr
            )
        })
    }

    /// Why the other nodes may need this node's data. `None` if every group of this node has a
    /// leader that a majority follows: the group then has everything that was ever acknowledged.
    async fn blocking_reason(&self) -> Option<String> {
        let Some(leader) = self.confirmed_leader(GroupId::META).await else {
            return Some("the meta group has no leader without it".to_owned());
        };
        let Some(directory) = self.fetch_directory(leader).await else {
            return Some("the directory cannot be read".to_owned());
        };
        let groups = shards_on(&directory, self.node);
        let leaders = join_all(groups.iter().map(|group| self.confirmed_leader(*group))).await;
        let mut leaders = groups.iter().zip(leaders);
        let leaderless = leaders.find(|(_, leader)| leader.is_none())?.0;
        Some(format!("shard {leaderless} has no leader without it"))
    }

    /// The node that leads a group and has just confirmed that a majority follows it.
    async fn confirmed_leader(&self, group: GroupId) -> Option<NodeId> {
        let deadline = Instant::now() + REPLY_TIMEOUT;
        let answers = self.links.peers().into_iter().map(|(node, _)| async move {
            let body = Some(request::Body::Confirm(true));
            let request = Request { group: group.0, body, ..Request::default() };
            let reply = self.links.get(node, Lane::Control)?.call(request, deadline).await.ok()?;
            matches!(reply.body, Some(reply::Body::Pong(_))).then_some(node)
        });
        join_all(answers).await.into_iter().flatten().next()
    }

    /// A directory with at least the nodes and shards.
    async fn fetch_directory(&self, node: NodeId) -> Option<Directory> {
        let fetching = async {
            let mut client = self.links.client(node).await.ok()?;
            let (mut receiver, empty) = (WatchReceiver::default(), Directory::default());
            let request = receiver.begin(self.links.options().watch_request(0));
            let mut events = client.watch(request).await.ok()?.into_inner();
            loop {
                let mut event = events.message().await.ok()??;
                if let Some(Update::Copy(copy)) = receiver.receive(&mut event, &empty) {
                    return Some(*copy);
                }
                if let Some(layout) = receiver.layout() {
                    return Some(layout.clone());
                }
            }
        };
        tokio::time::timeout(REPLY_TIMEOUT, fetching).await.ok().flatten()
    }

    /// Moves the node's data out of the way. If a crash interrupts this, the next start completes
    /// it.
    fn set_aside(&self, loss: &str) -> io::Result<()> {
        let (marker, aside) = (self.marker(), self.dir.join(ASIDE));
        marker.write(loss)?;
        // If the log and the identity are both still in place, the data that was set aside is from
        // an earlier loss. Otherwise it is from this loss, and incomplete.
        if self.dir.join(DATA[3]).exists() && self.dir.join(DATA[0]).exists() {
            remove(&aside)?;
        }
        fs::create_dir_all(&aside)?;
        fs::write(aside.join(REASON), loss)?;
        for name in DATA {
            let (from, to) = (self.dir.join(name), aside.join(name));
            if !from.exists() {
                continue;
            }
            if self.disk.is_full() {
                remove(&from)?;
            } else {
                remove(&to)?;
                fs::rename(&from, &to)?;
            }
        }
        fs::File::open(self.dir)?.sync_all()?;
        marker.remove()
    }

    /// Deletes data that was set aside if the disk is full.
    pub(crate) fn free_space(&self) -> io::Result<()> {
        if !self.disk.is_full() {
            return Ok(());
        }
        DATA.iter().try_for_each(|name| remove(&self.dir.join(ASIDE).join(name)))
    }
}

/// Fails if an earlier run has found damage in the data directory `dir`.
pub(crate) fn check_marker(dir: &Path) -> Result<(), NodeError> {
    match DamageMarker::new(dir.join(MARKER)).read().map_err(file_error("read", dir))? {
        Some(what) => Err(NodeError::Damaged { dir: dir.to_owned(), what }),
        None => Ok(()),
    }
}

/// Why data in `dir` was set aside, in the form "its log was …". Empty if none was.
pub(crate) fn data_loss(dir: &Path) -> String {
    fs::read_to_string(dir.join(ASIDE).join(REASON)).unwrap_or_default()
}

fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The shards of which a node may have data. A replica that is being added counts, because it votes
/// before its move ends.
fn shards_on(directory: &Directory, node: NodeId) -> Vec<GroupId> {
    let shards = directory.shards.keys().copied();
    shards.filter(|group| directory.replica_of(*group, node).is_some()).collect()
}

#[cfg(test)]
mod tests {
    use ranch_proto::ReplicaId;
    use ranch_proto::schema::ShardRecord;

    use super::*;

    #[test]
    fn a_shard_that_is_moving_to_a_node_may_need_its_data() {
        let replica = |node| ReplicaId::new(NodeId(node), 1).0;
        let shard = |on, adding| ShardRecord { replicas: vec![on], adding, ..Default::default() };
        let mut directory = Directory::default();
        directory.shards.insert(GroupId(1), shard(replica(4), 0));
        directory.shards.insert(GroupId(2), shard(replica(1), replica(4)));
        directory.shards.insert(GroupId(3), shard(replica(1), 0));
        assert_eq!(shards_on(&directory, NodeId(4)), [GroupId(1), GroupId(2)]);
    }
}
