//! Stores and shows the results of `ranch backup`.

use bytes::Bytes;
use http::StatusCode;
use ranch_api::admin::{self, BackupTrigger, LastBackup};
use ranch_proto::schema::{BackupResult, meta_command::Action};
use ranch_router::toolkit::describe::{Description, json, reply};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, date};

use super::schedules::check_name;
use crate::admin::tenants::{input, propose};
use crate::cluster::backup;

/// Stores the result of a run in the meta group.
pub async fn report(call: &Call<'_>, body: &Bytes) -> Result<Response, ApiError> {
    let given: admin::BackupResult = input::json(body)?;
    let admin::BackupResult { stored, damaged_chunks, trigger, .. } = given;
    let failure = given.failure.unwrap_or_default();
    let mut result = BackupResult { stored, failure, damaged_chunks, ..BackupResult::default() };
    if let Some(name) = given.repository {
        result.repository = check_name("repository", Some(&name))?;
        if let Some(id) = given.repository_id {
            result.repository_id = check_name("repository_id", Some(&id))?;
            result.on_node_disk = given.on_node_disk;
        }
        result.unencrypted = given.unencrypted;
        result.from_timer = trigger == Some(BackupTrigger::Timer);
        result.scheduled = trigger == Some(BackupTrigger::Schedule);
    }
    propose(call, Action::BackupResult(result), "report a backup", "").await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

pub fn show(call: &Call<'_>) -> Response {
    response::json(StatusCode::OK, &backup::last(&call.app.directory().read(), date::now_ms()))
}

pub const SHOW: Description = Description::new(
    "Show each backup repository's schedule and health",
    &[],
    &[json::<LastBackup>(200, "The results.")],
);

pub const REPORT: Description = Description::new(
    "Report the result of a backup, for status, metrics and alerts",
    &[],
    &[reply(204, &[], "Stored.")],
)
.with_json::<admin::BackupResult>();
