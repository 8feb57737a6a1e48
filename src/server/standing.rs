//! Finds out whether this machine still belongs to its cluster, even if its node is not running.
//!
//! It probes the members with the node's identity, because they refuse a removed machine's router
//! during the handshake. A removal is final, so one member's word is enough, and a marker file
//! remembers it.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_cli::error::CliError;
use ranch_config::members::{Member, Members, REMOVED_FILE};
use ranch_config::{Config, NodeConfig};
use ranch_connection::local::is_this_machine;
use ranch_net::link::{Lane, Links, REVOKED, locate};
use ranch_platform::atomic_file;
use ranch_proto::NodeId;
use ranch_proto::schema::{LocateRequest, ProbeReply, ProbeRequest};
use rustix::fs::{FlockOperation, fcntl_lock};

use super::certs::join_secret;
use super::process::ServerError;
use super::{router, tls};

/// Maximum wait for a member's answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a router checks for its machine's removal.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq)]
pub enum Standing {
    Member,
    /// It is the cluster's only machine.
    Alone,
    /// No other member answers.
    Unknown,
    Removed,
    /// Its key is revoked, but its removal has not finished.
    Revoked,
    /// `ranch recover` has declared it lost.
    Lost,
    /// Another machine with the same key runs its node.
    Cloned,
}

/// Asks the other members, at their known addresses and at `more_addrs`.
pub async fn ask(config: &Config, node: &NodeConfig, more_addrs: &[String]) -> Standing {
    if config.is_removed() {
        return Standing::Removed;
    }
    if ranch_node::is_marked_lost(&node.data_dir) {
        return Standing::Lost;
    }
    if config.address_book().is_copy {
        return Standing::Cloned;
    }
    let members = members(config);
    let others = members.current().filter(|it| it.id != node.id);
    let probes = others.flat_map(|it| {
        more_addrs.iter().chain([&it.addr]).map(move |addr| probe(config, node, it.id, addr))
    });
    let answers = join_all(probes).await;
    let replies = || answers.iter().flatten();
    if let Some(reply) = replies().find(|reply| reply.removed) {
        return if reply.lost { Standing::Lost } else { Standing::Removed };
    }
    if answers.contains(&Err(Standing::Revoked)) {
        return Standing::Revoked;
    }
    // The original may have moved since its disk was copied, so prefer a peer's list.
    let list = replies().find_map(|reply| Members::parse(reply.members.as_bytes()).ok());
    if let Some(own) = list.as_ref().unwrap_or(&members).current().find(|it| it.id == node.id)
        && is_run_elsewhere(config, node, &own.addr).await
    {
        return Standing::Cloned;
    }
    match list {
        Some(_) => Standing::Member,
        None if answers.is_empty() => Standing::Alone,
        None => Standing::Unknown,
    }
}

/// Lists a member twice if the address book, which needs no majority, has another address.
fn members(config: &Config) -> Members {
    let mut members = config.tls.identity_dir.as_deref().map_or_default(Members::read);
    let book = config.address_book();
    let moved = members
        .current()
        .filter_map(|it| Some(Member { addr: book.get(it.id)?.addr.clone(), ..it.clone() }));
    let moved: Vec<_> = moved.filter(|it| !members.all.contains(it)).collect();
    members.all.extend(moved);
    members
}

/// Applies the node's own test for a clone, in case the node cannot start.
async fn is_run_elsewhere(config: &Config, node: &NodeConfig, addr: &str) -> bool {
    // Behind NAT, a foreign address can lead back to this machine.
    let may_lead_here =
        || is_this_machine(addr) || node.bind.is_some() && is_running(&node.data_dir);
    let Ok(security) = tls::load(config, Some(node)) else { return false };
    let generation = config.address_book().generation(node.id);
    let answer = locate(addr.to_owned(), &security, node.id, LocateRequest::default());
    !may_lead_here()
        && answer.await.is_some_and(|it| it.is_original(node.id, generation))
        && !may_lead_here()
}

/// Whether a node holds the lock of its Raft log. Must not be called in that node's process.
pub fn is_running(data_dir: &Path) -> bool {
    File::open(data_dir.join("log/LOCK"))
        .is_ok_and(|file| fcntl_lock(&file, FlockOperation::NonBlockingLockShared).is_err())
}

async fn probe(
    config: &Config,
    own: &NodeConfig,
    id: u32,
    addr: &str,
) -> Result<ProbeReply, Standing> {
    let security = tls::load(config, Some(own)).map_err(|_| Standing::Unknown)?;
    let links = Links::new(router::link_options(security));
    links.add_peer(NodeId(id), addr);
    let request = ProbeRequest { node: own.id, wants_members: true, ..ProbeRequest::default() };
    let asking = async {
        let mut client = links.client(NodeId(id)).await.map_err(|_| Standing::Unknown)?;
        match client.probe(request).await {
            Ok(reply) => Ok(reply.into_inner()),
            Err(refusal) if refusal.metadata().contains_key(REVOKED) => Err(Standing::Revoked),
            Err(_) => Err(Standing::Unknown),
        }
    };
    tokio::time::timeout(PROBE_TIMEOUT, asking).await.unwrap_or(Err(Standing::Unknown))
}

/// Keeps this machine's services from starting again.
pub fn mark_removed(identity_dir: &Path) -> Result<(), CliError> {
    let (path, text) = (identity_dir.join(REMOVED_FILE), format!("{}\n", ServerError::Removed));
    atomic_file::write(&path, text.as_bytes(), atomic_file::SHARED)
        .map_err(CliError::file("write", &path))
}

/// Like [`mark_removed`], but only logs a failure, because the members can be asked again.
pub fn remember_removal(config: &Config) {
    if let Some(Err(error)) = config.tls.identity_dir.as_deref().map(mark_removed) {
        tracing::warn!("{error}");
    }
}

/// Returns when a router must stop, because its machine key no longer has access. A probe costs a
/// TLS handshake, so the router sends none while another machine accepts its links.
pub async fn until_excluded(config: &Config, links: &Links) {
    let Some(node) = key_owner(config) else { return std::future::pending().await };
    let is_up = |peer| links.get(peer, Lane::Data).is_some_and(|link| link.is_connected());
    loop {
        let is_accepted = links.peers().iter().any(|(peer, _)| peer.0 != node.id && is_up(*peer));
        if !is_accepted || config.is_removed() {
            match ask(config, node, &[]).await {
                Standing::Removed => return remember_removal(config),
                Standing::Revoked => return,
                // In a split cluster, a lost node refuses to stop, and still needs its router.
                Standing::Lost if ranch_node::is_marked_lost(&node.data_dir) => return,
                _ => {}
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The node whose machine key the router uses. With a CA, a router has its own certificate.
fn key_owner(config: &Config) -> Option<&NodeConfig> {
    let dir = config.tls.identity_dir.as_ref().filter(|_| config.tls.dir.is_none())?;
    let id = join_secret::key_owner(dir)?;
    config.nodes.iter().find(|node| node.id == id)
}
