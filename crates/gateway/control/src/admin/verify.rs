//! Compares the replicas of all shards: whether all have the same rows at the same log entry.
//!
//! The leaders do the comparison, and the router polls each of them until it has a result. A large
//! shard takes a long time, so the response may say `running` for some shards. The same request
//! with the `id` of the response continues the comparison. So does a prompt repetition without
//! an `id`, because a client that started over each time would never get a result.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http::StatusCode;
use ranch_api::admin::{Verdict, VerifiedReplica, VerifiedShard, VerifyResponse};
use ranch_proto::schema::{ReplicaHash, VerifyResult, verify_result};
use ranch_proto::{GroupId, ReplicaId, hex};
use ranch_router::toolkit::describe::{Description, NUMBER, Parameter, json, query};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, date};

use crate::cluster::monitor::Monitor;

/// Default and maximum wait, in seconds.
const WAIT_S: u64 = 30;
const WAIT_S_MAX: u64 = 600;
/// Interval at which a leader is polled.
const PAUSE: Duration = Duration::from_millis(50);
/// Time within which a request without an id counts as a repetition.
const REPEAT_MAX: Duration = Duration::from_mins(1);

pub async fn respond(call: &Call<'_>, monitor: &Monitor) -> Result<Response, ApiError> {
    let named: Option<u64> = call.query.number("id")?;
    let wait_s = call.query.number("wait_s")?.unwrap_or(WAIT_S);
    if wait_s > WAIT_S_MAX {
        return Err(ApiError::BadParameter { field: "wait_s", expected: "0 to 600" });
    }
    let unnamed = &monitor.unnamed_comparison;
    let last = unnamed.lock().take_if(|(id, _)| named.is_none_or(|named| named == *id));
    let repeated = last.filter(|(_, at)| at.elapsed() < REPEAT_MAX).map(|(id, _)| id);
    let id = named.or(repeated).unwrap_or_else(|| fastrand::u64(1..1 << 53));
    let until = Instant::now() + Duration::from_secs(wait_s);
    let groups: Vec<GroupId> = {
        let directory = call.app.directory().read();
        [GroupId::META].into_iter().chain(directory.shards.keys().copied()).collect()
    };
    let comparisons = groups.into_iter().map(|group| async move {
        loop {
            let error = match call.app.forward.verify(group, id).await {
                Ok(Some(result)) => return compared(group, &result),
                Ok(None) => None,
                Err(error) => Some(error),
            };
            if Instant::now() >= until {
                return without_result(group, error.map(ApiError::from));
            }
            tokio::time::sleep(PAUSE).await;
        }
    });
    let mut shards = join_all(comparisons).await;
    if named.is_none() && shards.iter().any(|shard| shard.verdict == Verdict::Running) {
        *unnamed.lock() = Some((id, Instant::now()));
    }
    // Verdicts are ordered from worst to best.
    let verdict = shards.iter().map(|shard| shard.verdict).min().unwrap_or(Verdict::Unknown);
    // The first group is the meta group.
    let meta = shards.remove(0);
    let response = VerifyResponse { id, verdict, meta, shards };
    Ok(response::json(StatusCode::OK, &response))
}

fn verdict(result: &VerifyResult) -> Verdict {
    match result.verdict() {
        verify_result::Verdict::Divergent => Verdict::Divergent,
        _ if !result.miscounted.is_empty() => Verdict::Unknown,
        verify_result::Verdict::Identical => Verdict::Identical,
        verify_result::Verdict::Incomplete => Verdict::Incomplete,
        verify_result::Verdict::Unknown | verify_result::Verdict::Unspecified => Verdict::Unknown,
    }
}

fn compared(group: GroupId, result: &VerifyResult) -> VerifiedShard {
    let text = |bytes: &[u8]| (!bytes.is_empty()).then(|| hex::encode(bytes));
    let replica = |one: &ReplicaHash| VerifiedReplica {
        node: ReplicaId(one.replica).node().0,
        id: ReplicaId(one.replica).to_string(),
        hash: text(&one.hash),
        missing: (!one.missing.is_empty()).then(|| one.missing.clone()),
    };
    VerifiedShard {
        id: group.0,
        verdict: verdict(result),
        index: Some(result.index),
        at: Some(date::rfc3339(result.at_ms)),
        hash: text(&result.majority),
        replicas: result.replicas.iter().map(replica).collect(),
        kinds: result.kinds.clone(),
        error: (!result.miscounted.is_empty())
            .then(|| format!("the counts of parts are wrong: {}", result.miscounted.join("; "))),
    }
}

/// The entry for a group that has no result yet, or whose comparison has failed.
fn without_result(group: GroupId, error: Option<ApiError>) -> VerifiedShard {
    VerifiedShard {
        id: group.0,
        verdict: if error.is_some() { Verdict::Unknown } else { Verdict::Running },
        index: None,
        at: None,
        hash: None,
        replicas: Vec::new(),
        kinds: Vec::new(),
        error: error.map(|error| error.to_string()),
    }
}

const ID: Parameter =
    query("id", NUMBER, "The `id` of an earlier response, to continue that comparison.");
const WAIT: Parameter =
    query("wait_s", NUMBER, "Maximum wait in seconds, at most 600 (default: 30).");

pub const COMPARE: Description = Description::new(
    "Compare the rows of all replicas of all shards",
    &[WAIT, ID],
    &[json::<VerifyResponse>(200, "A verdict for each shard.")],
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_replicas_with_their_hashes() {
        let replica = ReplicaId::new(ranch_proto::NodeId(2), 3).0;
        let one = ReplicaHash { replica, hash: vec![10; 2].into(), ..Default::default() };
        let away = ReplicaHash { replica, missing: "is behind".into(), ..Default::default() };
        let result = VerifyResult {
            verdict: verify_result::Verdict::Incomplete.into(),
            index: 7,
            at_ms: 1_000,
            replicas: vec![one, away],
            majority: vec![10; 2].into(),
            ..VerifyResult::default()
        };
        let shown = serde_json::to_value(compared(GroupId(4), &result)).unwrap();
        assert_eq!(shown["id"], 4);
        assert_eq!((&shown["verdict"], &shown["index"]), (&"partly".into(), &7.into()));
        assert_eq!(
            (&shown["hash"], &shown["at"]),
            (&"0a0a".into(), &"1970-01-01T00:00:01.000Z".into())
        );
        let replicas = shown["replicas"].as_array().unwrap();
        assert_eq!(replicas[0]["replica"], "2.3");
        assert_eq!(replicas[1]["missing"], "is behind");
        assert!(replicas[1]["hash"].is_null());
    }
}
