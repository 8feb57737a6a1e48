//! A plan that `ranch recover` has stored on a stopped node, and that has no effect yet.
//!
//! The node starts as an ordinary member. It fences the lost nodes only if the plan still holds,
//! and otherwise drops the plan. `ranch recover --cancel` competes with it: the one that deletes
//! the file decides.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use ranch_platform::atomic_file::sync_dir;
use ranch_platform::{agreed_time, host};
use ranch_proto::schema::SurveyRequest;
use serde::{Deserialize, Serialize};

use super::witness::Witness;
use super::{Recovery, plan, survey};
use crate::calls::now_ms;
use crate::error::NodeError;
use crate::storage::identity::{file_error, write_toml};

pub(super) const FILE: &str = "recovery-plan.toml";
const VERSION: u32 = 1;
/// Minutes after which a plan expires. The lost nodes may return, serve and fail again while no
/// survivor runs, and the older a plan is, the likelier that becomes.
pub const PLAN_LIFETIME_MINUTES: u64 = 15;
/// Time after the start in which routers and nodes can report that the lost nodes have run.
const WITNESS_WAIT: Duration = Duration::from_secs(3);
/// Time between two checks of a plan that cannot take effect yet.
const INTERVAL: Duration = Duration::from_millis(300);

/// The contents of the file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PreparedPlan {
    version: u32,
    /// When the lost nodes were found silent, by the machine's clock: `ranch recover` has no other.
    planned_ms: u64,
    lost: Vec<u32>,
    pub(super) survivors: Vec<u32>,
}

/// The result of checking a plan.
enum Finding {
    Holds,
    /// The plan is wrong for this reason.
    Refuted(String),
    /// The check must be repeated for this reason.
    Open(String),
}

impl PreparedPlan {
    pub(super) fn new(planned_ms: u64, lost: Vec<u32>, survivors: Vec<u32>) -> Self {
        Self { version: VERSION, planned_ms, lost, survivors }
    }

    /// The plan is older than the process, even if the clock has been set back.
    fn age_ms(&self, witness: &Witness) -> u64 {
        let shown_ms = (agreed_time::machine_time().as_millis() as u64).abs_diff(self.planned_ms);
        shown_ms.max(host::uptime_ms().saturating_sub(witness.started_ms))
    }

    /// The plan in the data directory `dir`. An unreadable plan is logged, and has no effect.
    pub(super) fn load(dir: &Path) -> Option<Self> {
        let path = dir.join(FILE);
        let error = match fs::read(&path).map(|bytes| toml::from_slice::<Self>(&bytes)) {
            Ok(Ok(plan)) if plan.version == VERSION => return Some(plan),
            Ok(Ok(plan)) => format!("it has version {}", plan.version),
            Ok(Err(error)) => error.message().to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => error.to_string(),
        };
        tracing::warn!("ignoring the plan of a recovery in {}: {error}", path.display());
        None
    }

    pub(super) fn store(&self, dir: &Path) -> Result<(), NodeError> {
        write_toml(&dir.join(FILE), self)
    }

    /// Deletes the plan durably. Returns false if there was none.
    pub(super) fn remove(dir: &Path) -> Result<bool, NodeError> {
        let path = dir.join(FILE);
        match fs::remove_file(&path).and_then(|()| sync_dir(dir)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true).map_err(file_error("delete", &path)),
        }
    }
}

/// The witness of a node that starts in the data directory `dir`.
pub(crate) fn witness(dir: &Path) -> Witness {
    let witness = Witness::open(dir);
    witness.set_prepared(&PreparedPlan::load(dir).map_or_default(|plan| plan.lost));
    witness
}

/// Returns when this node's plan, if it has one, has taken effect, was dropped, or was cancelled.
pub(super) async fn decide(recovery: &Recovery) {
    let (dir, witness) = (&recovery.storage.dir, &recovery.witness);
    let mut pause = WITNESS_WAIT;
    while let Some(plan) = PreparedPlan::load(dir) {
        tokio::time::sleep(std::mem::replace(&mut pause, INTERVAL)).await;
        let decided = match check(recovery, &plan).await {
            Finding::Holds => take_effect(recovery, &plan),
            Finding::Refuted(why) => PreparedPlan::remove(dir).map(|_| {
                tracing::warn!(
                    "the prepared recovery is dropped, and this node continues as before: {why}"
                );
                witness.set_dropped(why);
            }),
            Finding::Open(why) => {
                let left = PLAN_LIFETIME_MINUTES.saturating_sub(plan.age_ms(witness) / 60_000);
                witness.set_waiting(format!("{why}; the plan expires within {left} min"));
                continue;
            }
        };
        if let Err(error) = decided {
            tracing::error!("the prepared recovery has not taken effect: {error}");
        }
        break;
    }
    witness.set_prepared(&[]);
    witness.set_waiting(String::new());
}

async fn check(recovery: &Recovery, prepared: &PreparedPlan) -> Finding {
    let age_ms = prepared.age_ms(&recovery.witness);
    if age_ms > PLAN_LIFETIME_MINUTES * 60_000 {
        return Finding::Refuted(format!(
            "the plan is older than {PLAN_LIFETIME_MINUTES} minutes; if the nodes are still lost, \
             stop this node and repeat `ranch recover`"
        ));
    }
    let leader = recovery.groups.meta().and_then(|meta| meta.core().leader().1);
    let is_planned = |id: u32| prepared.survivors.contains(&id) || prepared.lost.contains(&id);
    if let Some(leader) =
        leader.filter(|id| !is_planned(id.0) && recovery.cluster.is_connected(*id))
    {
        return Finding::Refuted(format!("node {leader}, which the plan does not know, leads"));
    }
    let lost = prepared.lost.clone();
    let request = SurveyRequest { lost, planned_ms_ago: age_ms, ..SurveyRequest::default() };
    // One survivor can refute the plan, even if others do not reply.
    let surveys = survey::collect_each(recovery, &prepared.survivors, &request).await;
    if let Some(survey) = surveys.iter().flatten().find(|survey| !survey.answering.is_empty()) {
        let names = survey::names(&recovery.cluster.directory(), &survey.answering);
        return Finding::Refuted(format!("{names} ran after the plan was made"));
    }
    let surveys = match surveys.into_iter().collect::<Result<Vec<_>, _>>() {
        Ok(surveys) => surveys,
        Err(why) => return Finding::Open(why),
    };
    if let Some(why) = surveys.iter().flat_map(|survey| &survey.unclear).next() {
        return Finding::Open(why.clone());
    }
    // A survivor that was stopped may give the meta group a majority, but the shards still need the
    // plan.
    if plan::plan(&recovery.cluster.directory(), &request, &surveys).recover.is_none() {
        return Finding::Refuted("every group has a majority".to_owned());
    }
    Finding::Holds
}

/// After a crash between the two steps, the node has neither plan nor fence, which is safe.
fn take_effect(recovery: &Recovery, plan: &PreparedPlan) -> Result<(), NodeError> {
    if PreparedPlan::remove(&recovery.storage.dir)? {
        let planned_ms = now_ms().saturating_sub(plan.age_ms(&recovery.witness));
        let lost = plan.lost.iter().map(|node| (*node, planned_ms));
        recovery.fence.add(lost, &plan.survivors)?;
        recovery.fence.disconnect(&recovery.cluster.links);
        tracing::warn!(lost = ?plan.lost, "the prepared recovery takes effect");
    }
    Ok(())
}
