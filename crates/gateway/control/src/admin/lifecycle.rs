//! Endpoints for operators: drain and remove nodes, transfer leadership, raise the cluster version,
//! create join tokens, revoke certificates.

pub(crate) mod certificate;
pub(crate) mod recover;
pub(crate) mod token;
pub(crate) mod upgrade;

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use ranch_api::admin::{NodeResponse, TransferResponse};
use ranch_proto::schema::{
    DrainNode, MetaStatus, NodeRecord, Record, meta_command::Action, record,
};
use ranch_proto::{GroupId, NodeId};
use ranch_router::toolkit::describe::{
    Description, FLAG, NUMBER, Parameter, Reply, STRING, argument, json, query,
};
use ranch_router::toolkit::params::path_argument;
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, ForwardError};
use serde::Deserialize;

use crate::admin::change::{Change, change_directory};
use crate::admin::tenants::{audit, input};
use crate::error::AdminError;

/// Maximum wait until a draining node leads no group.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
/// Interval at which the leaders are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Body of a transfer: the id or name of the new leader, if the query does not have it.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct TransferRequest {
    to: Option<IdOrName>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum IdOrName {
    Id(u32),
    Name(String),
}

pub async fn drain(call: &Call<'_>, id: &str, draining: bool) -> Result<Response, ApiError> {
    let audit_name = if draining { "drain node" } else { "undrain node" };
    let action = |id| Action::DrainNode(DrainNode { id, draining });
    let node = propose_for_node(call, action, audit_name, id).await?;
    if draining {
        let led = tokio::time::timeout(DRAIN_TIMEOUT, async {
            while leads(call, node.id) > 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        // A timeout is not an error: the response says how many groups the node still leads.
        let _ = led.await;
    }
    Ok(response::json(StatusCode::OK, &node_response(call, node)))
}

/// Starts the removal of a node. The moves continue in the background. A repetition succeeds even
/// if the node has left meanwhile.
pub async fn remove(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let node = match propose_for_node(call, Action::RemoveNode, "remove node", id).await {
        Ok(node) => node,
        Err(error) => match error.part() {
            Some(AdminError::NoNode { node }) => find_removed(call, node).ok_or(error)?,
            _ => return Err(error),
        },
    };
    Ok(response::json(StatusCode::ACCEPTED, &node_response(call, node)))
}

/// Lets the join secret admit a dead node once more.
pub async fn readmit(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let node = propose_for_node(call, Action::ReadmitNode, "readmit node", id).await?;
    Ok(response::json(StatusCode::OK, &node_response(call, node)))
}

fn find_removed(call: &Call<'_>, id: &str) -> Option<NodeRecord> {
    let directory = call.app.directory().read();
    let removed = directory.removed_nodes.values();
    let node =
        removed.filter(|it| it.name == id || it.id.to_string() == id).max_by_key(|it| it.id)?;
    Some(NodeRecord {
        id: node.id,
        name: node.name.clone(),
        leaving: true,
        ..NodeRecord::default()
    })
}

fn node_response(call: &Call<'_>, node: NodeRecord) -> NodeResponse {
    let NodeRecord { id, name, draining, leaving, .. } = node;
    NodeResponse { id, name, draining, leaving, leads: leads(call, id) }
}

/// Number of groups that a node leads, as far as this router knows.
fn leads(call: &Call<'_>, id: u32) -> u64 {
    let shards: Vec<GroupId> = call.app.directory().read().shards.keys().copied().collect();
    let leaders = call.app.leaders();
    let groups = shards.into_iter().chain([GroupId::META]);
    groups.filter(|group| leaders.leader(*group) == Some(NodeId(id))).count() as u64
}

pub async fn transfer(call: &Call<'_>, id: &str, body: &Bytes) -> Result<Response, ApiError> {
    let not_one = ApiError::BadParameter { field: "shard", expected: "the number of a shard" };
    let shard: u32 = id.parse().map_err(|_| not_one)?;
    if !call.app.directory().read().shards.contains_key(&GroupId(shard)) {
        return Err(AdminError::NoShard { shard }.into());
    }
    let target: TransferRequest = input::json(body)?;
    let named = match (call.query.get("to"), target.to) {
        (Some(text), _) => Some(text.to_owned()),
        (None, Some(IdOrName::Id(id))) => Some(id.to_string()),
        (None, Some(IdOrName::Name(name))) => Some(name),
        (None, None) => None,
    };
    let to = named.map(|name| find_node(call, &name)).transpose()?;
    let reply = call.app.forward.transfer_leadership(GroupId(shard), to).await?;
    if !reply.refused.is_empty() {
        return Err(ApiError::NotNow { reason: reply.refused });
    }
    audit(call, "transfer shard", &shard.to_string());
    let response = TransferResponse { shard, leader: reply.leader };
    Ok(response::json(StatusCode::OK, &response))
}

/// The node with this id or name.
fn find_node(call: &Call<'_>, id: &str) -> Result<NodeId, ApiError> {
    let directory = call.app.directory().read();
    let nodes = directory.nodes.values();
    let mut found = nodes.filter(|node| node.name == id || node.id.to_string() == id);
    let node = found.next().map(|node| NodeId(node.id));
    node.ok_or_else(|| AdminError::NoNode { node: id.to_owned() }.into())
}

/// Proposes a change of a node to the meta group, and logs who requested it.
async fn propose_for_node(
    call: &Call<'_>,
    action: impl FnOnce(u32) -> Action,
    audit_name: &'static str,
    argument: &str,
) -> Result<NodeRecord, ApiError> {
    let name = path_argument(argument)?;
    let found = find_node(call, &name);
    let node = found.as_ref().map_or_else(|_| name.to_string(), |id| id.0.to_string());
    let change = Change::from(found.map(|id| action(id.0))).forced(call.query.flag("force")?);
    let proposed = propose(call, change, audit_name, &node).await;
    match proposed.map_err(|error| match error {
        ApiError::NotFound => AdminError::NoNode { node }.into(),
        error => error,
    })? {
        record::Entity::Node(node) => Ok(node),
        _ => Err(ApiError::InvalidReply),
    }
}

/// Proposes a command to the meta group, and logs who requested it. Returns the affected record.
pub(super) async fn propose(
    call: &Call<'_>,
    change: impl Into<Change<'_>>,
    audit_name: &'static str,
    about: &str,
) -> Result<record::Entity, ApiError> {
    let result = change_directory(call, change.into(), audit_name, about).await?;
    match result.status() {
        MetaStatus::MetaOk => {}
        MetaStatus::MetaExists => return Err(ApiError::NotNow { reason: result.reason }),
        MetaStatus::MetaNotFound => return Err(ApiError::NotFound),
        MetaStatus::MetaInvalid => return Err(ApiError::Refused { reason: result.reason }),
        MetaStatus::MetaNotBootstrapped => return Err(ForwardError::Unavailable.into()),
        MetaStatus::MetaUnspecified | MetaStatus::MetaKeyReused => {
            return Err(ApiError::InvalidReply);
        }
    }
    let record: Option<Record> = result.record;
    record.and_then(|record| record.entity).ok_or(ApiError::InvalidReply)
}

const NODE: Parameter = argument("id", STRING, "The node's id or name.");
const SHARD: Parameter = argument("id", NUMBER, "The shard's id.");
const TO: Parameter = query("to", STRING, "The new leader; any suitable node if absent.");
const FORCE: Parameter = query("force", FLAG, "Proceed even if a group would lose its majority.");
const FORCE_REMOVAL: Parameter = query(
    "force",
    FLAG,
    "Proceed even if a group would lose its majority, or a node would lack disk space.",
);
const NEW_STATE: &[Reply] = &[json::<NodeResponse>(200, "The new state.")];

pub const DRAIN: Description = Description::new(
    "Move leadership away from a node and keep it away",
    &[NODE, FORCE],
    NEW_STATE,
);

pub const UNDRAIN: Description = Description::new("Allow a node to lead again", &[NODE], NEW_STATE);

pub const REMOVE: Description = Description::new(
    "Move all replicas off a node and remove it; `undrain` cancels this",
    &[NODE, FORCE_REMOVAL],
    &[json::<NodeResponse>(202, "Started; `admin/cluster` shows the progress.")],
);

pub const READMIT: Description = Description::new(
    "Revoke a dead node's keys, and let the join secret admit it with a new one",
    &[NODE, FORCE],
    NEW_STATE,
);

pub const TRANSFER: Description = Description::new(
    "Transfer the leadership of a shard",
    &[SHARD, TO],
    &[json::<TransferResponse>(200, "The new state.")],
);
