//! Joins a ranch by token, for a machine that no `ranch.toml` lists.
//!
//! A machine with a certificate has the id in it. Otherwise the cluster assigns one.
//!
//! The nonce of the data directory is on disk before the ranch is asked. So a machine that does not
//! receive the answer gets the same id when it asks again. The identity is complete only when
//! everything else that a later start needs has been stored.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use ranch_config::NodeConfig;
use ranch_net::link::{JoinCallError, Listener, ask_to_join, enrol};
use ranch_net::tls::{MachineKey, Security};
use ranch_proto::api_key::Secret;
use ranch_proto::schema::{JoinReply, JoinRequest, NodeRecord};
use ranch_proto::versions::SupportedVersions;

use crate::error::NodeError;
use crate::membership::announce::node_record;
use crate::membership::host_names::check_reachable;
use crate::membership::joined_config::{JOINED_FILE, JoinedConfig};
use crate::storage::identity::{Identity, replace_file};

/// Maximum time for retries while the ranch has no leader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// Maximum wait for one answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);

/// A machine that wants to join a ranch.
#[derive(Clone, Debug)]
pub struct Joiner {
    /// Addresses of one or more nodes, separated by commas.
    pub at: String,
    /// The join token.
    pub token: Secret,
    /// Name, address, zone and data directory. The id comes from the certificate, or is 0 if the
    /// ranch is to assign one.
    pub node: NodeConfig,
    /// Its certificate, if it has one.
    pub security: Security,
    /// The key to register, if the cluster uses machine keys.
    pub machine_key: Option<MachineKey>,
    /// Whether it takes the place of a dead node with its name.
    pub replace: bool,
    /// Where clients will reach its router; may be empty.
    pub router_url: String,
    /// Directory of the certificate, for later starts.
    pub tls_dir: Option<PathBuf>,
    /// Version of the binary.
    pub version: String,
}

/// Joins a ranch, and stores what later starts need in the data directory.
///
/// # Errors
/// [`NodeError::Refused`] with the ranch's reason; [`NodeError::AlreadyMember`] when the data
/// directory belongs to a node of a ranch; others when files cannot be written or no node answers.
#[inline(never)]
pub fn join(joiner: &Joiner) -> BoxFuture<'_, Result<JoinedConfig, NodeError>> {
    Box::pin(async move {
        let admission = request_admission(joiner).await?;
        let text = admission.config.to_toml(&joiner.node, joiner.tls_dir.as_deref());
        replace_file(&joiner.node.data_dir.join(JOINED_FILE), text.as_bytes())?;
        admission.complete()
    })
}

/// The cluster has admitted this machine, which has not recorded that yet.
pub struct AcceptedJoin {
    pub config: JoinedConfig,
    pub reply: JoinReply,
    identity: Identity,
}

impl AcceptedJoin {
    /// Call this after storing everything that later starts need.
    pub fn complete(self) -> Result<JoinedConfig, NodeError> {
        self.identity.save().map(|()| self.config)
    }
}

/// Whether a data directory belongs to a node, or to a machine that has begun to join.
#[must_use]
pub fn has_identity(data_dir: &Path) -> bool {
    Identity::is_in(data_dir)
}

/// The first half of [`join`], for a caller that stores the configuration itself.
#[inline(never)]
pub fn request_admission(joiner: &Joiner) -> BoxFuture<'_, Result<AcceptedJoin, NodeError>> {
    Box::pin(check_and_ask(joiner))
}

async fn check_and_ask(joiner: &Joiner) -> Result<AcceptedJoin, NodeError> {
    let (dir, addr) = (&joiner.node.data_dir, joiner.node.bind_addr().to_owned());
    let is_new = !Identity::is_in(dir);
    if !is_new {
        // A member's address is in use, which would hide the real reason.
        Identity::open_unnumbered(dir)?;
    }
    // Check the address first, so that an error leaves nothing behind here or in the cluster. The
    // cluster calls back to check the firewall.
    let has_tls = joiner.machine_key.is_some() || joiner.security.credentials().is_some();
    let listener = Listener::bind(&addr, has_tls && joiner.node.bind.is_none()).await;
    let _listener = listener.map_err(|source| NodeError::Listen { addr, source })?;
    check_reachable(&joiner.node, has_tls, joiner.at.split(',').next().unwrap_or_default()).await?;
    let mut identity = Identity::open_unnumbered(dir)?;
    let record = node_record(&joiner.node, 0, identity.boot_nonce.clone(), &joiner.version);
    let record = NodeRecord { router_url: joiner.router_url.clone(), ..record };
    let reply = match ask(joiner, record).await {
        Ok(reply) => reply,
        Err(error) => {
            // A machine that was refused deletes its new identity. Without a response it keeps the
            // identity, because it may have been admitted.
            if is_new && matches!(error, NodeError::Refused { .. }) {
                identity.delete();
            }
            return Err(error);
        }
    };
    let (Some(node), Some(settings)) = (&reply.node, reply.settings.clone()) else {
        return Err(NodeError::Refused { reason: "the answer is incomplete".into() });
    };
    if ![0, node.id].contains(&joiner.node.id) {
        let reason = format!("the answer is for node {}, not {}", node.id, joiner.node.id);
        return Err(NodeError::Refused { reason });
    }
    let config = JoinedConfig { id: node.id, settings, peers: reply.peers.clone() };
    identity.node = node.id;
    identity.incarnation = node.incarnation;
    identity.cluster_id = reply.cluster_id.clone();
    Ok(AcceptedJoin { config, reply, identity })
}

async fn ask(joiner: &Joiner, node: NodeRecord) -> Result<JoinReply, NodeError> {
    let request = JoinRequest {
        token: joiner.token.expose().to_owned(),
        node: Some(node),
        replace: joiner.replace,
        versions: Some(SupportedVersions::ours().to_wire()),
        ..JoinRequest::default()
    };
    let give_up = Instant::now() + RETRY_TIMEOUT;
    let timed_out = || JoinCallError::Unanswered { detail: "it does not answer".to_owned() };
    let mut addrs: Vec<_> = joiner.at.split(',').collect();
    loop {
        let at = addrs[0];
        addrs.rotate_left(1);
        let asking = async {
            match &joiner.machine_key {
                Some(key) => enrol(at, key, &request).await,
                None => ask_to_join(at, &joiner.security, request.clone()).await,
            }
        };
        let answer = tokio::time::timeout(REPLY_TIMEOUT, asking).await;
        let why = match answer.unwrap_or_else(|_| Err(timed_out())) {
            Ok(reply) if reply.refused.is_empty() => return Ok(reply),
            Ok(reply) => return Err(NodeError::Refused { reason: reply.refused }),
            Err(JoinCallError::TlsMismatch { .. }) => return Err(tls_mismatch(joiner)),
            // Another machine may have taken over a dead node's address.
            Err(JoinCallError::Refused { reason }) if addrs.len() > 1 => {
                addrs.pop();
                reason
            }
            Err(JoinCallError::Refused { reason }) => {
                return Err(NodeError::Refused { reason: format!("{at}: {reason}") });
            }
            Err(JoinCallError::Unanswered { detail }) => detail,
        };
        if Instant::now() >= give_up {
            return Err(NodeError::JoinUnanswered { addr: joiner.at.clone(), detail: why });
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The error for the case that only one side uses TLS.
fn tls_mismatch(joiner: &Joiner) -> NodeError {
    let (at, name) = (&joiner.at, &joiner.node.name);
    let reason = match joiner.security.credentials() {
        None => format!(
            "this ranch requires TLS: have a certificate issued (`ranch certs issue {name} --id \
             N`, where its CA is, with a number N no machine of it has had), copy ca.crt, \
             {name}.crt and {name}.key here, and join with --tls-dir DIR"
        ),
        Some(_) => format!(
            "there is no TLS at {at}: if it is the intended ranch, and the network to it \
             is protected, join without --tls-dir and without [tls] dir"
        ),
    };
    NodeError::Refused { reason }
}
