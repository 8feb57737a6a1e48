//! How a node that `ranch.toml` lists gets its first member list, with the join secret.
//!
//! It asks all other listed nodes. A member registers its key and sends the list. A node that has
//! no list either just says so. If all do, the node with the lowest id writes the first list from
//! the keys that they have proved, and the others get it with their next request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_config::NodeConfig;
use ranch_config::members::{MEMBERS_FILE, Member, Members};
use ranch_net::link::introduce;
use ranch_net::tls::{CA_STEM, CertFiles, MachineKey};
use ranch_platform::atomic_file;
use ranch_proto::api_key::KeyHash;
use ranch_proto::join_secret::{JoinKey, SETTING};
use ranch_proto::schema::{JoinReply, JoinRequest, NodeRecord, SetSecret, meta_command::Action};
use ranch_proto::versions::SupportedVersions;

use crate::cluster::Cluster;
use crate::error::NodeError;
use crate::options::NodeOptions;
use crate::replicas::proposals::MetaProposer;
use crate::storage::identity::{file_error, replace_file};

/// Time between two attempts.
const INTERVAL: Duration = Duration::from_millis(200);
/// Pause after a refusal, and minimum time between two log lines about waiting.
const SLOW_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum wait for one answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);
/// The advice for a node whose data has outlived its key, or has never had one.
const NO_KEY: &str = "it has a cluster's data, but no registered key: restore its identity \
                      directory, or the [tls] settings with which that cluster ran";

/// Why this node takes no part in a first member list. A pod has no record, but may have data.
pub(crate) fn why_no_founder(options: &NodeOptions) -> Option<&str> {
    let record = &options.record;
    record.has_data().then_some(NO_KEY).or_else(|| record.exists().then_some(&*record.advice))
}

/// Returns when this machine's key is in its member list. `record` describes this node.
pub(crate) async fn obtain_members(
    options: &NodeOptions,
    record: &NodeRecord,
) -> Result<(), NodeError> {
    let own = options.security.machine_key().filter(|_| options.config.uses_machine_keys());
    let (Some(own), Some(secret)) = (own, &options.join_secret) else { return Ok(()) };
    let (secret, cluster) = (JoinKey::of(secret), &options.config.cluster.name);
    let others: Vec<_> = options.config.nodes.iter().filter(|it| it.id != record.id).collect();
    let mut logged = Instant::now();
    while Members::read(&own.dir).owner(&record.machine_key).is_none() {
        let asked = others.iter().map(|other| ask(other, &own, &secret, cluster, record));
        let (mut first, mut obstacles) = (Members { all: vec![record.into()] }, Vec::new());
        let mut pause = INTERVAL;
        for (other, answer) in others.iter().zip(join_all(asked).await) {
            let NodeConfig { id, name, addr, .. } = (*other).clone();
            match answer {
                Ok((_, reply)) if !reply.refused.is_empty() => {
                    pause = SLOW_INTERVAL;
                    tracing::warn!("{name} does not admit this node: {}", reply.refused);
                }
                Ok((_, reply)) if !reply.members.is_empty() => return store(options, &own, &reply),
                Ok((key, _)) => first.merge([Member { id, name, addr, key, ..Member::default() }]),
                Err(why) => obstacles.push(format!("{name} at {addr}: {why}")),
            }
        }
        if let Some(why) = why_no_founder(options) {
            obstacles.push(format!("{}: {why}", record.name));
        } else if first.all.len() > others.len() && first.all[0].id == record.id {
            let reply = JoinReply { members: first.to_toml(), ..JoinReply::default() };
            store(options, &own, &reply)?;
            // Until the others have fetched the list, they would log each probe as a stranger's.
            pause = INTERVAL * 3;
        }
        if !obstacles.is_empty() && logged.elapsed() >= SLOW_INTERVAL {
            logged = Instant::now();
            tracing::info!("waiting for the other nodes of ranch.toml: {}", obstacles.join("; "));
        }
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

/// Returns the other node's key and its reply. Only a refusal may lack the proof.
async fn ask(
    other: &NodeConfig,
    own: &MachineKey,
    secret: &JoinKey,
    cluster: &str,
    record: &NodeRecord,
) -> Result<(String, JoinReply), String> {
    let request = |theirs: &str| JoinRequest {
        node: Some(record.clone()),
        versions: Some(SupportedVersions::ours().to_wire()),
        proof: secret.proof(cluster, &record.machine_key, theirs).0.to_vec().into(),
        ..JoinRequest::default()
    };
    let answer = tokio::time::timeout(REPLY_TIMEOUT, introduce(&other.addr, own, request)).await;
    let (key, reply) = answer.map_err(|_| "it does not answer")?.map_err(|it| it.to_string())?;
    let expected = secret.proof(cluster, &key, &record.machine_key);
    if key == record.machine_key {
        return Err("it has this machine's key: give each node its own [tls] identity_dir".into());
    }
    if reply.refused.is_empty() && KeyHash::from_slice(&reply.proof) != Some(expected) {
        return Err("it has not proved that it knows the join secret".into());
    }
    if reply.refused.is_empty() && reply.sender != other.id {
        return Err(format!("it is node {}: correct the addresses in ranch.toml", reply.sender));
    }
    Ok((key, reply))
}

/// Writes the list last, because the router waits for it.
fn store(options: &NodeOptions, own: &MachineKey, reply: &JoinReply) -> Result<(), NodeError> {
    if !reply.https_ca.is_empty() {
        let certs = CertFiles::new(&own.dir);
        let path = certs.key(CA_STEM);
        atomic_file::write(&path, reply.https_ca_key.as_bytes(), atomic_file::PRIVATE)
            .map_err(file_error("write", &path))?;
        replace_file(&certs.cert(CA_STEM), reply.https_ca.as_bytes())?;
    }
    replace_file(&own.dir.join(MEMBERS_FILE), reply.members.as_bytes())?;
    if let Some(credentials) = options.security.credentials() {
        credentials.reload();
    }
    tracing::info!(key = %own.id, "this machine's key is registered");
    Ok(())
}

/// Gives this node's secret to a cluster that has never had one.
pub(crate) async fn offer_secret(cluster: Arc<Cluster>, proposer: Arc<MetaProposer>, key: JoinKey) {
    let (name, value) = (SETTING.to_owned(), key.to_setting().into());
    let setting = SetSecret { name, value, if_revision: Some(0) };
    while !cluster.directory().secrets.contains_key(SETTING) {
        proposer.propose_or_log(Action::SetSecret(setting.clone())).await;
        tokio::time::sleep(INTERVAL).await;
    }
}
