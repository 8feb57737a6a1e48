//! Ends the access of processes whose certificates were revoked, and of nodes that were removed.
//! Without TLS, a node cannot tell who calls it, and nothing here has an effect.

use std::sync::Arc;
use std::time::Duration;

use ranch_net::tls::CertificateId;
use ranch_proto::ShardError;
use ranch_proto::schema::{Request, request::Body};
use ranch_store::MetaFeed;

use crate::server::caller_role::CallerRole;

/// Time for which a link outlives its certificate, so that the router that has sent the revocation
/// gets the reply.
const REPLY_GRACE: Duration = Duration::from_millis(200);

pub(crate) fn is_revoked(feed: &MetaFeed, certificate: CertificateId) -> bool {
    feed.directory().read().revoked_certificates.contains_key(&certificate.0[..])
}

/// Completes when the certificate is revoked. Never completes if there is no certificate.
pub(crate) async fn revoked(feed: Arc<MetaFeed>, certificate: Option<CertificateId>) {
    let Some(certificate) = certificate else { return std::future::pending().await };
    let mut epochs = feed.epochs();
    while !is_revoked(&feed, certificate) {
        // Cannot fail, because `feed` has the sender.
        let _ = epochs.changed().await;
    }
}

/// Serves a link until its certificate is revoked, even if the link is blocked at that moment.
pub(crate) async fn limit_link(
    served: impl Future<Output = ()>,
    feed: Arc<MetaFeed>,
    certificate: Option<CertificateId>,
) {
    let end = async {
        revoked(feed, certificate).await;
        tokio::time::sleep(REPLY_GRACE).await;
    };
    tokio::select! {
        biased;
        () = end => {}
        () = served => {}
    }
}

/// Refuses requests for data from a removed node. Its links stay open for some seconds, so that it
/// can leave its groups and delete its replicas.
pub(crate) fn check_member(
    feed: &MetaFeed,
    caller: CallerRole,
    request: &Request,
) -> Result<(), ShardError> {
    let CallerRole::Node(node) = caller else { return Ok(()) };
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
    if is_for_leaving || !feed.directory().read().removed_nodes.contains_key(&node) {
        return Ok(());
    }
    Err(ShardError::unavailable(format!("node {node} has left this ranch")))
}

#[cfg(test)]
mod tests {
    use ranch_proto::NodeId;
    use ranch_proto::directory::SharedDirectory;
    use ranch_proto::schema::{Command, ExportRequest, ReadRequest, RemovedNode};

    use super::*;

    #[test]
    fn a_removed_node_may_only_leave() {
        let directory = SharedDirectory::default();
        directory.write().removed_nodes.insert(NodeId(4), RemovedNode::default());
        let feed = MetaFeed::new(directory);
        let is_allowed = |node, body: &Body| {
            let request = Request { body: Some(body.clone()), ..Request::default() };
            check_member(&feed, CallerRole::Node(NodeId(node)), &request).is_ok()
        };
        for body in [
            Body::Read(ReadRequest::default()),
            Body::Command(Command::default()),
            Body::Export(ExportRequest::default()),
            Body::Meta(Box::default()),
        ] {
            assert!(is_allowed(3, &body) && !is_allowed(4, &body), "{body:?}");
        }
        assert!(is_allowed(4, &Body::Members(true)));
    }
}
