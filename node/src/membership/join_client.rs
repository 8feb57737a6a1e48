//! Joins a ranch by token, for a machine that no `ranch.toml` lists.
//!
//! With TLS, the machine has the id of its certificate. Otherwise the ranch gives it one.
//!
//! The nonce of the data directory is on disk before the ranch is asked. So a machine that does not
//! receive the answer gets the same id when it asks again. The identity is complete only when
//! everything else that a later start needs has been stored.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use ranch_config::NodeConfig;
use ranch_net::link::{JoinCallError, ask_to_join};
use ranch_net::tls::Security;
use ranch_platform::host::TcpListener;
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
    /// Address of a node of the ranch.
    pub at: String,
    /// The join token.
    pub token: Secret,
    /// Name, address, zone and data directory. The id comes from the certificate, or is 0 if the
    /// ranch is to assign one.
    pub node: NodeConfig,
    /// Its certificate, if it has one.
    pub security: Security,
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
    Box::pin(join_and_store(joiner))
}

async fn join_and_store(joiner: &Joiner) -> Result<JoinedConfig, NodeError> {
    let (dir, addr) = (&joiner.node.data_dir, joiner.node.bind_addr().to_owned());
    // Check the address first, so that an error leaves nothing behind here or in the ranch.
    let listening = async {
        let resolved: Vec<_> = tokio::net::lookup_host(&addr).await?.collect();
        TcpListener::bind(&resolved).await
    };
    let listening = listening.await;
    drop(listening.map_err(|source| NodeError::Listen { addr, source })?);
    check_reachable(&joiner.node, matches!(joiner.security, Security::Tls(_)), &joiner.at).await?;
    let is_new = !Identity::is_in(dir);
    let mut identity = Identity::open_unnumbered(dir)?;
    let record = node_record(&joiner.node, 0, identity.boot_nonce.clone(), &joiner.version);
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
    let (Some(node), Some(settings)) = (reply.node, reply.settings) else {
        return Err(NodeError::Refused { reason: "the answer is incomplete".into() });
    };
    if ![0, node.id].contains(&joiner.node.id) {
        let reason = format!("the answer is for node {}, not {}", node.id, joiner.node.id);
        return Err(NodeError::Refused { reason });
    }
    let config = JoinedConfig { id: node.id, settings, peers: reply.peers };
    let text = config.to_toml(&joiner.node, joiner.tls_dir.as_deref());
    replace_file(&dir.join(JOINED_FILE), text.as_bytes())?;
    identity.node = node.id;
    identity.incarnation = node.incarnation;
    identity.cluster_id = reply.cluster_id;
    identity.save()?;
    Ok(config)
}

async fn ask(joiner: &Joiner, node: NodeRecord) -> Result<JoinReply, NodeError> {
    let request = JoinRequest {
        token: joiner.token.expose().to_owned(),
        node: Some(node),
        versions: Some(SupportedVersions::ours().to_wire()),
    };
    let give_up = Instant::now() + RETRY_TIMEOUT;
    let timed_out = || JoinCallError::Unanswered { detail: "it does not answer".to_owned() };
    loop {
        let asking = ask_to_join(&joiner.at, &joiner.security, request.clone());
        let answer = tokio::time::timeout(REPLY_TIMEOUT, asking).await;
        let why = match answer.unwrap_or_else(|_| Err(timed_out())) {
            Ok(reply) if reply.refused.is_empty() => return Ok(reply),
            Ok(reply) => return Err(NodeError::Refused { reason: reply.refused }),
            Err(JoinCallError::TlsMismatch { .. }) => return Err(tls_mismatch(joiner)),
            Err(JoinCallError::Refused { reason }) => {
                return Err(NodeError::Refused { reason: format!("{}: {reason}", joiner.at) });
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
    let reason = match joiner.security {
        Security::Plain => format!(
            "this ranch requires TLS: have a certificate issued (`ranch certs issue {name} --id \
             N`, where its CA is, with a number N no machine of it has had), copy ca.crt, \
             {name}.crt and {name}.key here, and join with --tls-dir DIR"
        ),
        Security::Tls(_) => format!(
            "there is no TLS at {at}: if it is the intended ranch, and the network to it \
             is protected, join without --tls-dir and without [tls] dir"
        ),
    };
    NodeError::Refused { reason }
}
