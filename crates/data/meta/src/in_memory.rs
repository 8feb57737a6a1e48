//! The meta group without rows, for tests of routers.

use ranch_proto::directory::Directory;
use ranch_proto::schema::{MetaResult, MetaStatus, meta_command::Action};

use crate::Planner;

/// Applies a command to a directory in memory, and answers like a node.
pub fn apply_to_directory(
    directory: &mut Directory,
    action: Option<Action>,
    stamp_ms: u64,
) -> MetaResult {
    let plan = match Planner::default().plan(directory, action, stamp_ms) {
        Ok(plan) => plan,
        Err(refusal) => return MetaResult::from(refusal).explained(),
    };
    let descendants = plan.ended_descendants();
    for record in plan.records {
        directory.apply(record);
        directory.epoch += 1;
    }
    let (status, epoch) = (MetaStatus::MetaOk.into(), directory.epoch);
    MetaResult { status, record: plan.answer, epoch, descendants, ..MetaResult::default() }
}
