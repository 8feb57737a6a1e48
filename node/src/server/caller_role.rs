//! Authorizes callers by their certificates: a node may send messages only in its own name, and a
//! router may not act as a node. Without TLS, or with the loopback key, the caller is unknown and
//! may do everything; see `[tls]`.

use ranch_net::tls::{Identity, Role};
use ranch_proto::schema::{JoinNode, MetaCommand, Request, Vote, meta_command, request};
use ranch_proto::{NodeId, ReplicaId, ShardError};

/// The role of a caller, by its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallerRole {
    /// The connection does not use TLS, or uses the loopback key.
    Unknown,
    Router,
    Node(NodeId),
}

impl CallerRole {
    /// The role that a certificate gives in the ranch `cluster`.
    pub(crate) fn from_certificate(
        identity: Option<&Identity>,
        cluster: &str,
    ) -> Result<Self, String> {
        let Some(identity) = identity else { return Ok(Self::Unknown) };
        if identity.cluster != cluster {
            return Err(format!(
                "the certificate is for {identity}, but this ranch is called {cluster}: check \
                 [cluster] name and the addresses in ranch.toml"
            ));
        }
        Ok(match identity.role {
            Role::Node(id) => Self::Node(id),
            Role::Router => Self::Router,
        })
    }

    /// Checks that the caller is the node of this id, or a router if the id is 0.
    pub(crate) fn authorize_id(self, node: u32) -> Result<(), String> {
        let own = match self {
            Self::Unknown => return Ok(()),
            Self::Router => 0,
            Self::Node(id) => id.0,
        };
        if own == node {
            return Ok(());
        }
        Err(format!(
            "the certificate is for {}, but the caller says that it is {}: give each process its \
             own certificate",
            describe(own),
            describe(node)
        ))
    }

    /// Checks that a replica's message, and the vote in it, come from that replica's node.
    pub(crate) fn authorize_replica(self, from: u64, vote: Option<&Vote>) -> Result<(), String> {
        self.authorize_id(ReplicaId(from).node().0)?;
        let voted = vote.map_or(from, |vote| vote.replica);
        self.authorize_id(ReplicaId(voted).node().0)
    }

    /// Checks that the caller may make a request.
    pub(crate) fn authorize(self, request: &Request) -> Result<(), ShardError> {
        let authorized = match (self, &request.body) {
            (Self::Unknown, _) | (_, None) => return Ok(()),
            (Self::Router, Some(body)) if is_for_nodes(body) => {
                Err("only nodes may send this request, and the certificate is a router's"
                    .to_owned())
            }
            (_, Some(request::Body::Gossip(gossip))) => self.authorize_id(gossip.node),
            (_, Some(request::Body::Meta(command))) => self.authorize_meta(command),
            (_, Some(request::Body::Append(append))) => {
                self.authorize_replica(request.from, append.vote.as_ref())
            }
            (_, Some(request::Body::Vote(vote))) => {
                self.authorize_replica(request.from, vote.vote.as_ref())
            }
            (_, Some(request::Body::Transfer(transfer))) => {
                self.authorize_replica(request.from, transfer.from.as_ref())
            }
            _ => Ok(()),
        };
        authorized.map_err(ShardError::invalid)
    }

    fn authorize_meta(self, command: &MetaCommand) -> Result<(), String> {
        use meta_command::Action;

        match &command.action {
            Some(Action::Join(JoinNode { node: Some(node), token, .. }))
                if node.id == 0
                    && (node.machine_key.is_empty()
                        || token.is_empty()
                        || self == Self::Router) =>
            {
                Err("with TLS a machine has the id its certificate is for, before it joins".into())
            }
            // Forwarded by the node that the machine asked, which has checked its certificate. With
            // a token, a machine cannot replace an existing node.
            Some(Action::Join(JoinNode { node: Some(_), token, .. }))
                if !token.is_empty() && matches!(self, Self::Node(_)) =>
            {
                Ok(())
            }
            Some(Action::Join(JoinNode { node: Some(node), .. })) => self.authorize_id(node.id),
            Some(action) if self == Self::Router && is_command_for_nodes(action) => {
                Err("only nodes may propose this command, and the certificate is a router's".into())
            }
            _ => Ok(()),
        }
    }
}

/// Whether only nodes may make a request. The match has no wildcard arm, so that each new kind of
/// request must be classified: a mistake would break routers only where `[tls]` is configured.
fn is_for_nodes(body: &request::Body) -> bool {
    use request::Body;

    match body {
        Body::Gossip(_)
        | Body::Append(_)
        | Body::Vote(_)
        | Body::Transfer(_)
        | Body::Confirm(_)
        | Body::FindFastLinks(_)
        | Body::HashRows(_)
        | Body::MoveStep(_)
        | Body::HashTenantRows(_)
        | Body::DivergentRows(_)
        | Body::Survey(_)
        | Body::Inventory(_)
        | Body::SetAside(_)
        | Body::ExpectStop(_)
        | Body::MayDiscardData(_) => true,
        Body::Ping(_)
        | Body::Command(_)
        | Body::Read(_)
        // The question changes nothing, and its answer counts only for the caller's own read.
        | Body::StillFollows(_)
        | Body::Meta(_)
        | Body::PendingCalls(_)
        | Body::TenantLoads(_)
        | Body::Status(_)
        | Body::TransferLeadership(_)
        // Backups ask the leader of the meta group for the epoch of its directory.
        | Body::Members(_)
        | Body::Verify(_)
        | Body::Recover(_)
        | Body::Export(_) => false,
    }
}

/// Whether only nodes may propose a command of the meta group. See [`is_for_nodes`].
fn is_command_for_nodes(action: &meta_command::Action) -> bool {
    use meta_command::Action;

    match action {
        Action::Bootstrap(_)
        | Action::Join(_)
        | Action::ShardInitialized(_)
        | Action::TenantPurged(_)
        | Action::PlanShards(_)
        | Action::StartMove(_)
        | Action::EndMove(_)
        | Action::AdvanceTenantMove(_)
        | Action::FinishGrowth(_)
        | Action::SetLoads(_)
        | Action::SetHomeZones(_)
        | Action::ForgetNode(_)
        | Action::Recover(_)
        | Action::Reconcile(_)
        | Action::MarkNodeLost(_) => true,
        Action::AddTenant(_)
        | Action::SetTenant(_)
        | Action::PatchTenant(_)
        | Action::PurgeTenant(_)
        | Action::MoveTenant(_)
        | Action::CancelTenantMove(_)
        | Action::ChangeCluster(_)
        | Action::AddKey(_)
        | Action::RemoveKey(_)
        | Action::AddGrant(_)
        | Action::RenewGrant(_)
        | Action::AddChildKey(_)
        | Action::RevokeDescendant(_)
        | Action::ReplaceKey(_)
        | Action::MarkFileKey(_)
        | Action::RevokeCertificate(_)
        | Action::SetSecret(_)
        | Action::DrainNode(_)
        | Action::RemoveNode(_)
        | Action::ReadmitNode(_)
        | Action::AddToken(_)
        | Action::RevokeTokens(_)
        | Action::RestoreTenant(_)
        | Action::FinishRestore(_)
        | Action::ClearLoss(_)
        | Action::BackupResult(_)
        | Action::ChangeRepository(_)
        | Action::PutFileEntries(_)
        | Action::RaiseVersion(_) => false,
    }
}

fn describe(node: u32) -> String {
    if node == 0 { "a router".to_owned() } else { format!("node {node}") }
}

#[cfg(test)]
mod tests {
    use ranch_proto::Command;
    use ranch_proto::schema::{
        AppendRequest, BackupResult, Bootstrap, DivergentRows, DrainNode, EndMove, ExportRequest,
        FileEntries, FinishRestore, Gossip, HashRows, JoinToken, KeyRecord, MarkNodeLost,
        NodeRecord, PatchTenant, PendingCalls, PlanShards, PutTenant, RaiseVersion, ReadRequest,
        Recover, RecoveryRequest, RemoveKey, RestoreTenant, StartMove, SurveyRequest, TenantPurged,
        TransferLeadership, TransferRequest, VerifyRows, VoteRequest,
    };

    use super::*;

    const TWO: CallerRole = CallerRole::Node(NodeId(2));

    fn request(from: u64, body: request::Body) -> Request {
        Request { from, body: Some(body), ..Request::default() }
    }

    fn join(id: u32) -> Request {
        join_with(id, &[])
    }

    fn by_token(id: u32) -> Request {
        join_with(id, &[7; 32])
    }

    fn join_with(id: u32, token: &'static [u8]) -> Request {
        let node = Some(NodeRecord { id, ..NodeRecord::default() });
        let join = JoinNode { node, token: token.into(), replaces: 0 };
        let action = Some(meta_command::Action::Join(join));
        request(0, request::Body::Meta(Box::new(MetaCommand { action, ..MetaCommand::default() })))
    }

    #[test]
    fn refuses_a_certificate_of_another_ranch() {
        let two = Identity::node("r", NodeId(2));
        assert_eq!(CallerRole::from_certificate(Some(&two), "r"), Ok(TWO));
        assert_eq!(
            CallerRole::from_certificate(Some(&Identity::router("r")), "r"),
            Ok(CallerRole::Router)
        );
        assert_eq!(CallerRole::from_certificate(None, "r"), Ok(CallerRole::Unknown));
        let refused = CallerRole::from_certificate(Some(&two), "other").unwrap_err();
        assert!(
            refused.contains("ranch://r/node/2") && refused.contains("called other"),
            "{refused}"
        );
    }

    #[test]
    fn a_caller_speaks_only_for_itself() {
        assert_eq!(TWO.authorize_id(2), Ok(()));
        assert_eq!(CallerRole::Router.authorize_id(0), Ok(()));
        assert_eq!(CallerRole::Unknown.authorize_id(9), Ok(()));
        for (role, claimed) in [(TWO, 1), (TWO, 0), (CallerRole::Router, 2)] {
            let refused = role.authorize_id(claimed).unwrap_err();
            assert!(refused.contains("own certificate"), "{refused}");
        }
        let of = |node| ReplicaId::new(NodeId(node), 7).0;
        let vote_for = |node| Some(Vote { term: 1, replica: of(node), committed: true });
        let append = |node| {
            request::Body::Append(AppendRequest {
                vote: vote_for(node),
                ..AppendRequest::default()
            })
        };
        let vote = |node| {
            request::Body::Vote(VoteRequest { vote: vote_for(node), ..VoteRequest::default() })
        };
        let gossip = |node| request::Body::Gossip(Box::new(Gossip { node, ..Gossip::default() }));
        assert!(TWO.authorize(&request(of(2), append(2))).is_ok());
        assert!(TWO.authorize(&request(of(2), append(1))).is_err());
        assert!(TWO.authorize(&request(of(1), append(1))).is_err());
        assert!(TWO.authorize(&request(0, append(2))).is_err());
        assert!(TWO.authorize(&request(of(2), vote(2))).is_ok());
        assert!(TWO.authorize(&request(of(3), vote(3))).is_err());
        assert!(TWO.authorize(&request(0, gossip(2))).is_ok());
        assert!(TWO.authorize(&request(0, gossip(1))).is_err());
        assert!(TWO.authorize(&join(2)).is_ok());
        assert!(TWO.authorize(&join(3)).is_err(), "it cannot replace another node");
        assert!(TWO.authorize(&join(0)).is_err(), "nor ask for a new id");
        assert!(TWO.authorize(&by_token(3)).is_ok(), "but it forwards a machine with a token");
        assert!(TWO.authorize(&by_token(0)).is_err(), "if that has a certificate");
    }

    /// Covers everything that a router sends, also for the command line.
    #[test]
    fn a_router_may_make_its_own_requests_and_not_those_of_nodes() {
        use meta_command::Action;
        use request::Body;

        let meta = |action| {
            Body::Meta(Box::new(MetaCommand { action: Some(action), ..MetaCommand::default() }))
        };
        let of_routers = vec![
            // Requests of clients, and their calls.
            Body::Ping(true),
            Body::Command(Command::default()),
            Body::Read(ReadRequest::default()),
            Body::StillFollows(Vote::default()),
            Body::PendingCalls(PendingCalls::default()),
            // Metrics and `ranch tenant top`.
            Body::TenantLoads(true),
            // `ranch node drain`, `ranch verify-state`, `ranch backup`.
            Body::TransferLeadership(TransferLeadership::default()),
            Body::Verify(VerifyRows::default()),
            Body::Export(ExportRequest::default()),
            Body::Members(true),
            Body::Recover(RecoveryRequest::default()),
            // Administrators, `ranch restore`, and tenants files.
            meta(Action::AddTenant(PutTenant::default())),
            meta(Action::SetTenant(PutTenant::default())),
            meta(Action::PatchTenant(PatchTenant::default())),
            meta(Action::PurgeTenant("a".into())),
            meta(Action::AddKey(KeyRecord::default())),
            meta(Action::RemoveKey(RemoveKey::default())),
            meta(Action::RevokeCertificate(vec![1; 16].into())),
            meta(Action::DrainNode(DrainNode::default())),
            meta(Action::RemoveNode(2)),
            meta(Action::AddToken(JoinToken::default())),
            meta(Action::RevokeTokens(true)),
            meta(Action::RestoreTenant(RestoreTenant::default())),
            meta(Action::FinishRestore(FinishRestore::default())),
            meta(Action::BackupResult(BackupResult::default())),
            meta(Action::PutFileEntries(FileEntries::default())),
            meta(Action::RaiseVersion(RaiseVersion::default())),
        ];
        for body in of_routers {
            let request = request(0, body);
            assert_eq!(CallerRole::Router.authorize(&request), Ok(()), "{request:?}");
            assert_eq!(TWO.authorize(&request), Ok(()), "an embedded router: {request:?}");
        }
        let of_nodes = [
            Body::Append(AppendRequest::default()),
            Body::Vote(VoteRequest::default()),
            Body::Transfer(TransferRequest::default()),
            Body::Confirm(true),
            Body::HashRows(HashRows::default()),
            Body::DivergentRows(DivergentRows::default()),
            Body::MayDiscardData(2),
            Body::Survey(SurveyRequest::default()),
            meta(Action::Recover(Recover::default())),
            Body::Gossip(Box::default()),
            Body::Gossip(Box::new(Gossip { node: 2, ..Gossip::default() })),
            meta(Action::Bootstrap(Bootstrap::default())),
            meta(Action::ShardInitialized(1)),
            meta(Action::TenantPurged(TenantPurged::default())),
            meta(Action::PlanShards(PlanShards::default())),
            meta(Action::StartMove(StartMove::default())),
            meta(Action::EndMove(EndMove::default())),
            meta(Action::ForgetNode(2)),
            meta(Action::MarkNodeLost(MarkNodeLost::default())),
        ];
        for request in
            of_nodes.map(|body| request(0, body)).into_iter().chain([join(0), join(2), by_token(2)])
        {
            assert!(CallerRole::Router.authorize(&request).is_err(), "{request:?}");
        }
    }
}
