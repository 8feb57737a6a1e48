//! Ends the access of revoked keys, disabled tenants, revoked certificates and removed nodes.
//! Without TLS, a node cannot tell which process calls it, so only keys and tenants are checked.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ranch_groups::AccessCheck;
use ranch_net::tls::CertificateId;
use ranch_proto::ShardError;
use ranch_proto::access::Denial;
use ranch_proto::api_key::KeyHash;
use ranch_proto::schema::{Request, read_reply, reply, request::Body};
use ranch_store::MetaFeed;

use crate::server::caller_role::CallerRole;

/// Time for which a link outlives its certificate, so that the router that has sent the revocation
/// gets the reply.
const REPLY_GRACE: Duration = Duration::from_millis(200);

/// The process at the other end of a connection.
#[derive(Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) role: CallerRole,
    pub(crate) certificate: Option<CertificateId>,
}

/// Decides about a request's access again, if this node knows more than its router did at `epoch`.
/// A router that was cut off or paused can reach a leader before it has learned of a revocation.
pub(super) fn check_access(
    feed: &MetaFeed,
    (key_hash, acts_for, epoch): (&[u8], &str, u64),
) -> Result<(), ShardError> {
    if key_hash.is_empty() && acts_for.is_empty() {
        return Ok(());
    }
    let directory = feed.directory().read();
    // A node that is behind the router may deny what has been granted since.
    if directory.epoch < epoch || (directory.epoch == epoch && directory.suspensions.is_empty()) {
        return Ok(());
    }
    match directory.check_access(KeyHash::from_slice(key_hash), acts_for) {
        Ok(()) => Ok(()),
        Err(Denial::Suspended) => Err(ShardError::unavailable("the access is being revoked")),
        Err(Denial::Ended | Denial::TenantDisabled) => Err(ShardError::KeyRevoked),
    }
}

/// Repeats [`check_access`] when a command is proposed. `None` if its sender needs no check.
pub(super) fn check_at_proposal(
    feed: &Arc<MetaFeed>,
    key_hash: Bytes,
    acts_for: String,
    epoch: u64,
) -> Option<AccessCheck> {
    if key_hash.is_empty() && acts_for.is_empty() {
        return None;
    }
    let feed = Arc::clone(feed);
    Some(Arc::new(move || check_access(&feed, (&key_hash, &acts_for, epoch))))
}

/// Decides again after a read, which may have waited and may show writes that follow a revocation.
/// A page of changes also tells the router whether it can decide for its watchers.
pub(super) fn check_read(
    feed: &MetaFeed,
    sender: (&[u8], &str, u64),
    tenant: &str,
    mut body: reply::Body,
) -> Result<reply::Body, ShardError> {
    check_access(feed, sender)?;
    if let reply::Body::Read(read) = &mut body
        && let Some(read_reply::Kind::Changes(page)) = &mut read.kind
    {
        page.access_epoch = feed.directory().read().access_epoch(tenant);
    }
    Ok(body)
}

/// Whether a peer may not connect. A node with a suspended certificate may, because its Raft
/// messages can be the only ones that decide about the revocation. See [`check_member`].
pub(crate) fn is_revoked(feed: &MetaFeed, peer: Peer) -> bool {
    let Some(CertificateId(id)) = peer.certificate else { return false };
    let directory = feed.directory().read();
    // A router with a machine key leaves together with its node.
    let has_left = || {
        directory.owner_of_machine_key(&CertificateId(id).to_string()).is_some_and(|node| {
            directory.removed_nodes.contains_key(&node) || directory.suspensions.has_node(node)
        })
    };
    directory.revoked_certificates.contains_key(&id[..])
        || (peer.role == CallerRole::Router
            && (directory.suspensions.has_certificate(&id) || has_left()))
}

/// The reason to refuse a revoked peer, with the remedy. Released peers look for "is revoked".
pub(super) fn explain(feed: &MetaFeed, id: CertificateId) -> String {
    match feed.directory().read().owner_of_machine_key(&id.to_string()) {
        Some(node) => format!(
            "the machine key {id} of node {node} is revoked: to use that machine again, remove its \
             node, run `ranch reset` there, and join with a new token"
        ),
        None => {
            format!("the certificate {id} is revoked: create a new one with `ranch certs rotate`")
        }
    }
}

/// Completes when the certificate is revoked. Never completes if there is no certificate.
pub(crate) async fn revoked(feed: Arc<MetaFeed>, peer: Peer) {
    if peer.certificate.is_none() {
        return std::future::pending().await;
    }
    let mut epochs = feed.epochs();
    while !is_revoked(&feed, peer) {
        // Cannot fail, because `feed` has the sender.
        let _ = epochs.changed().await;
    }
}

/// Serves a link until its certificate is revoked, even if the link is blocked at that moment.
pub(crate) async fn limit_link(served: impl Future<Output = ()>, feed: Arc<MetaFeed>, peer: Peer) {
    let end = async {
        revoked(feed, peer).await;
        tokio::time::sleep(REPLY_GRACE).await;
    };
    tokio::select! {
        biased;
        () = end => {}
        () = served => {}
    }
}

/// Refuses requests for data from a node that is removed or suspended. The links of a removed node
/// stay open for some seconds, so that it can leave its groups and delete its replicas.
pub(crate) fn check_member(
    feed: &MetaFeed,
    peer: Peer,
    request: &Request,
) -> Result<(), ShardError> {
    let CallerRole::Node(node) = peer.role else { return Ok(()) };
    let is_for_leaving = matches!(
        request.body,
        Some(
            Body::Ping(_)
                | Body::Gossip(_)
                | Body::Members(_)
                | Body::Append(_)
                | Body::Vote(_)
                | Body::Transfer(_)
                | Body::StillFollows(_)
        )
    );
    if is_for_leaving {
        return Ok(());
    }
    let directory = feed.directory().read();
    if directory.removed_nodes.contains_key(&node) {
        return Err(ShardError::unavailable(format!("node {node} has left this ranch")));
    }
    let is_suspended = |id: CertificateId| directory.suspensions.has_certificate(&id.0);
    if directory.suspensions.has_node(node) || peer.certificate.is_some_and(is_suspended) {
        return Err(ShardError::unavailable(format!("the access of node {node} is being revoked")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ranch_proto::directory::SharedDirectory;
    use ranch_proto::schema::{ExportRequest, LogId, ReadRequest, RemovedNode};
    use ranch_proto::suspensions::Credential;
    use ranch_proto::{Command, NodeId};

    use super::*;

    #[test]
    fn a_removed_or_suspended_node_may_only_take_part_in_raft() {
        let directory = SharedDirectory::default();
        directory.write().removed_nodes.insert(NodeId(4), RemovedNode::default());
        let feed = MetaFeed::new(directory);
        let certificate = |node: u32| CertificateId([node as u8; 16]);
        let suspended =
            [Credential::Node(5), Credential::Certificate(certificate(6).0.to_vec().into())];
        let entry = LogId { index: 1, ..LogId::default() };
        feed.update_suspensions(None, suspended.map(|it| it.until(entry)).into());
        let peer = |node| Peer {
            role: CallerRole::Node(NodeId(node)),
            certificate: Some(certificate(node)),
        };
        let is_allowed = |node, body: &Body| {
            let request = Request { body: Some(body.clone()), ..Request::default() };
            check_member(&feed, peer(node), &request).is_ok()
        };
        for body in [
            Body::Read(ReadRequest::default()),
            Body::Command(Command::default()),
            Body::Export(ExportRequest::default()),
            Body::Meta(Box::default()),
        ] {
            let allowed = [3, 4, 5, 6].map(|node| is_allowed(node, &body));
            assert_eq!(allowed, [true, false, false, false], "{body:?}");
        }
        assert!(is_allowed(4, &Body::Members(true)));
        assert!(is_allowed(6, &Body::Append(<_>::default())) && !is_revoked(&feed, peer(6)));
        assert!(is_revoked(&feed, Peer { role: CallerRole::Router, ..peer(6) }));
    }

    #[test]
    fn only_a_certificate_can_be_rotated() {
        let (directory, key) = (SharedDirectory::default(), CertificateId([1; 16]));
        let node = RemovedNode { machine_key: key.to_string(), ..RemovedNode::default() };
        directory.write().removed_nodes.insert(NodeId(4), node);
        let feed = MetaFeed::new(directory);
        for (id, remedy) in [(key, "`ranch reset`"), (CertificateId([2; 16]), "certs rotate")] {
            let why = explain(&feed, id);
            assert!(why.contains("is revoked") && why.contains(remedy), "{why}");
        }
    }
}
