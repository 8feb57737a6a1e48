//! Applies the edits of a tenants file through the meta group, many tenants at a time, so that a
//! file with hundreds of tenants is applied quickly.

use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use ranch_api::tenants_file::FileContents;
use ranch_proto::schema::{FileEntries, FileEntry, MetaCommand, MetaStatus, meta_command::Action};
use ranch_proto::{Directory, RequestId, Shards};
use ranch_router::toolkit::Forward;
use ranch_router::toolkit::audit::{self, Details};

use super::edits::Edits;
use super::plan::{Change, Kind, Plan, plan};
use super::{Summary, TenantsFileError};

/// Maximum changes in flight. The meta group's leader packs them into few log entries.
const IN_FLIGHT_MAX: usize = 64;
/// Maximum comparisons of the file with the directory before a conflict is reported.
const PASSES_MAX: u32 = 3;
/// Maximum wait until the directory contains all changes.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum entries in one command.
const ENTRIES_MAX: usize = 500;

/// Applies the edits of a file. Others may change the same tenants meanwhile, so after a conflict
/// the file is compared again.
pub(super) async fn apply<S: Shards>(
    forward: &Forward<S>,
    contents: &FileContents,
    edits: &Edits,
) -> Result<Summary, TenantsFileError> {
    let mut summary = None;
    let mut passes_left = PASSES_MAX;
    loop {
        let plan = plan(&forward.directory().read(), contents, edits)?;
        let summary = summary.get_or_insert_with(|| summarize(&plan)).clone();
        let conflict = execute_all(forward, plan.changes).await?;
        passes_left -= 1;
        match conflict {
            None => return Ok(summary),
            Some(conflict) if passes_left == 0 => return Err(conflict),
            Some(_) => {}
        }
    }
}

fn summarize(plan: &Plan) -> Summary {
    let count = |kind| plan.changes.iter().filter(|change| change.kind == kind).count();
    Summary {
        added: count(Kind::Adds),
        changed: count(Kind::Changes),
        disabled: count(Kind::Disables),
        unchanged: plan.unchanged,
        warnings: plan.warnings.clone(),
        ..Summary::default()
    }
}

/// Executes changes, many at a time, and waits until this router's directory contains them. A
/// conflict is not an error yet, but is returned.
pub(super) async fn execute_all<S: Shards>(
    forward: &Forward<S>,
    changes: Vec<Change>,
) -> Result<Option<TenantsFileError>, TenantsFileError> {
    let results = stream::iter(changes).map(|change| execute(forward, change));
    let results: Vec<ChangeResult> = results.buffer_unordered(IN_FLIGHT_MAX).try_collect().await?;
    let epoch = results.iter().map(|outcome| outcome.epoch).max().unwrap_or(0);
    let is_current = |directory: &Directory| directory.epoch >= epoch;
    if !forward.wait_for_directory(DIRECTORY_TIMEOUT, is_current).await {
        // The changes have taken effect. Only the next request to this router may miss them.
        tracing::warn!("this router's directory lacks changes of the tenants file");
    }
    Ok(results.into_iter().find_map(|outcome| outcome.conflict))
}

/// Stores the contents of the file in the meta group, for routers that start later, and waits until
/// this router's directory contains them.
pub(super) async fn record<S: Shards>(
    forward: &Forward<S>,
    entries: Vec<FileEntry>,
) -> Result<(), TenantsFileError> {
    if entries.is_empty() {
        return Ok(());
    }
    let mut epoch = 0;
    for entries in entries.chunks(ENTRIES_MAX) {
        let action = Action::PutFileEntries(FileEntries { entries: entries.to_vec() });
        let request_id = RequestId::random_bytes();
        let result =
            forward.meta(MetaCommand { request_id, action: Some(action), ..<_>::default() }).await;
        let result = result.map_err(|source| TenantsFileError::Forward { source })?;
        if result.status() != MetaStatus::MetaOk {
            let tenant = entries[0].id.clone();
            return Err(TenantsFileError::Refused { tenant, reason: result.reason });
        }
        epoch = epoch.max(result.epoch);
    }
    forward.wait_for_directory(DIRECTORY_TIMEOUT, |directory| directory.epoch >= epoch).await;
    Ok(())
}

#[derive(Default)]
struct ChangeResult {
    epoch: u64,
    conflict: Option<TenantsFileError>,
}

async fn execute<S: Shards>(
    forward: &Forward<S>,
    change: Change,
) -> Result<ChangeResult, TenantsFileError> {
    let mut outcome = ChangeResult::default();
    for action in change.commands {
        let (audit_name, details) = (audit_name(&action), Details::of(&action));
        let request_id = RequestId::random_bytes();
        let command = MetaCommand { request_id, action: Some(action), ..<_>::default() };
        let result = forward.meta(command).await;
        let result = result.map_err(|source| TenantsFileError::Forward { source })?;
        outcome.epoch = outcome.epoch.max(result.epoch);
        let status = result.status();
        let tenant = change.tenant.clone();
        let refused = TenantsFileError::Refused { tenant, reason: result.reason };
        match status {
            MetaStatus::MetaOk => {
                let details = details.with_descendants(&result.descendants);
                audit::change_by_file(audit_name, &change.tenant, &details);
            }
            // Another client has changed the tenant first. The next comparison handles that.
            MetaStatus::MetaExists | MetaStatus::MetaNotFound => {
                outcome.conflict = Some(refused);
            }
            _ => return Err(refused),
        }
    }
    Ok(outcome)
}

fn audit_name(action: &Action) -> &'static str {
    match action {
        Action::AddTenant(_) => "add tenant",
        Action::AddKey(_) => "add key",
        Action::RemoveKey(_) => "revoke key",
        Action::MarkFileKey(_) => "list key",
        _ => "change tenant",
    }
}
