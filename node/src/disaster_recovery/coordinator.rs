//! The leader of the meta group plans a recovery, and records it in the directory.

use ranch_groups::Requester;
use ranch_proto::directory::Directory;
use ranch_proto::schema::{
    MetaStatus, Record, Recover, RecoveryPlan, RecoveryRequest, Survey, SurveyRequest,
    meta_command::Action, record::Entity,
};
use ranch_proto::{NodeId, ShardError};
use serde_json::{Value, json};

use super::{Recovery, plan, survey};
use crate::calls::now_ms;
use crate::error::NodeError;
use crate::replicas::proposals::meta_command;
use crate::storage::dump::message_json;
use crate::storage::identity::replace_file;

/// Plans a recovery and, unless this is a dry run, begins it. The shards restart afterwards.
pub(crate) async fn recover(
    recovery: &Recovery,
    request: &RecoveryRequest,
    requester: Requester<'_>,
) -> Result<RecoveryPlan, ShardError> {
    let meta = recovery.groups.meta().ok_or(ShardError::NoReplica)?;
    meta.core().read_barrier().await?;
    let (mut plan, surveys) = match survey_and_plan(recovery, request).await {
        Ok(planned) => planned,
        Err(refused) => return Ok(RecoveryPlan { refused, ..RecoveryPlan::default() }),
    };
    let Some(recover) = plan.recover.clone().filter(|_| !request.dry_run) else { return Ok(plan) };
    if let Err(error) = keep_records(recovery, &recover, &surveys) {
        return Ok(RecoveryPlan { refused: error.to_string(), ..RecoveryPlan::default() });
    }
    let restarting = recover.shards.iter().filter(|shard| shard.restarts);
    plan.restarting.extend(restarting.map(|shard| shard.group));
    let lost = recover.lost.clone();
    let result = meta.propose_for(meta_command(Action::Recover(recover)), requester).await?;
    match result.status() {
        MetaStatus::MetaOk => {
            tracing::warn!(?lost, shards = ?plan.restarting, "continuing without the lost nodes");
        }
        // The directory has changed meanwhile. The caller's retry makes a new plan.
        MetaStatus::MetaExists => return Err(ShardError::unavailable(result.reason)),
        _ => plan.refused = result.reason,
    }
    Ok(plan)
}

/// Fences the lost nodes if the plan is to be carried out. Fails with a message for the operator.
async fn survey_and_plan(
    recovery: &Recovery,
    request: &RecoveryRequest,
) -> Result<(RecoveryPlan, Vec<Survey>), String> {
    let directory = recovery.cluster.feed.directory();
    let is_lost = |id: &u32| request.lost.contains(id) || recovery.fence.contains(NodeId(*id));
    let (lost, survivors): (Vec<u32>, Vec<u32>) =
        directory.read().nodes.keys().map(|node| node.0).partition(is_lost);
    if lost.contains(&recovery.cluster.node.0) {
        return Err(survey::not_lost(&directory.read(), &[recovery.cluster.node.0]));
    }
    // A recovery that has begun keeps the time of its plan, unless it has lost further nodes.
    let planned_ms = lost.iter().map(|id| recovery.fence.planned_ms(*id).unwrap_or_else(now_ms));
    let planned_ms = planned_ms.max().unwrap_or_else(now_ms);
    let mut asked = SurveyRequest { lost, planned_ms, ..SurveyRequest::default() };
    let surveys = survey::collect_patiently(recovery, &survivors, &asked).await?;
    surveys.iter().try_for_each(|survey| survey::check_silence(&directory.read(), survey))?;
    let plan = plan::plan(&directory.read(), &asked, &surveys);
    if request.dry_run || plan.recover.is_none() {
        return Ok((plan, surveys));
    }
    asked.fence = true;
    // Read before the surveys, so that the epoch also reveals moves of replicas during the surveys.
    let epoch = directory.read().epoch;
    let surveys = survey::collect(recovery, &survivors, &asked).await?;
    let mut plan = plan::plan(&directory.read(), &asked, &surveys);
    if let Some(recover) = &mut plan.recover {
        recover.epoch = epoch;
    }
    Ok((plan, surveys))
}

/// Stores the records that a recovery changes, with its reasons, in the data directory.
fn keep_records(
    recovery: &Recovery,
    recover: &Recover,
    surveys: &[Survey],
) -> Result<(), NodeError> {
    let surveys: Vec<_> = surveys.iter().map(|survey| message_json("Survey", survey)).collect();
    let kept = json!({
        "records": changed_records(&recovery.cluster.directory()),
        "surveys": surveys,
        "command": message_json("Recover", recover),
    });
    let name = format!("before-recovery-{}.json", recover.term);
    replace_file(&recovery.storage.dir.join(name), format!("{kept:#}").as_bytes())
}

fn changed_records(directory: &Directory) -> Vec<Value> {
    let nodes = directory.nodes.values().cloned().map(Entity::Node);
    let all = nodes.chain(directory.shards.values().cloned().map(Entity::Shard));
    let records = all.map(|entity| Record { entity: Some(entity), removed: false });
    records.map(|record| message_json("Record", &record)).collect()
}
