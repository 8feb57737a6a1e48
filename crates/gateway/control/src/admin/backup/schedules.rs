//! Sets and removes backup schedules, and gives each scheduled run to one machine.

use http::StatusCode;
use ranch_api::admin::BackupClaim;
use ranch_proto::schema::change_repository::Change;
use ranch_proto::schema::{ChangeRepository, Record, meta_command::Action, record::Entity};
use ranch_router::toolkit::describe::{Description, NUMBER, Parameter, STRING, json, query, reply};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, date};

use crate::admin::tenants::propose;
use crate::error::AdminError;

/// Maximum bytes of a repository's or a machine's name.
const NAME_BYTES_MAX: usize = 1024;

pub async fn set(call: &Call<'_>) -> Result<Response, ApiError> {
    let seconds = call.query.number("every_s")?.and_then(|it| u32::try_from(it).ok());
    let invalid = ApiError::BadParameter { field: "every_s", expected: "seconds, 1 or more" };
    let change = Change::Schedule(seconds.filter(|it| *it > 0).ok_or(invalid)?);
    submit(call, request(call, change)?, "schedule backups").await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

pub async fn forget(call: &Call<'_>) -> Result<Response, ApiError> {
    submit(call, request(call, Change::Forget(true))?, "forget a backup repository").await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

pub async fn claim(call: &Call<'_>) -> Result<Response, ApiError> {
    let request = request(call, Change::Claim(true))?;
    // The meta group decides, but most claims need not reach it.
    let seems_due = call.app.directory().read().backup.as_ref().is_some_and(|backup| {
        let mut all = backup.repositories.iter();
        all.any(|it| it.name == request.name && it.is_due(&request.machine, date::now_ms()))
    });
    let (name, mut claim) = (request.name.clone(), BackupClaim { granted: false, extra: false });
    if seems_due {
        match submit(call, request, "claim a backup").await.map(|record| record.entity) {
            Ok(Some(Entity::Backup(backup))) => {
                let extra =
                    backup.repositories.iter().any(|it| it.name == name && it.extra_runs > 0);
                claim = BackupClaim { granted: true, extra };
            }
            Ok(_) => return Err(ApiError::InvalidReply),
            Err(error) if matches!(error.part(), Some(AdminError::Exists { .. })) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(response::json(StatusCode::OK, &claim))
}

fn request(call: &Call<'_>, change: Change) -> Result<ChangeRepository, ApiError> {
    let name = check_name("repository", call.query.get("repository"))?;
    let machine = match change {
        Change::Forget(_) => String::new(),
        Change::Schedule(_) | Change::Claim(_) => check_name("machine", call.query.get("machine"))?,
    };
    Ok(ChangeRepository { name, machine, change: Some(change) })
}

async fn submit(
    call: &Call<'_>,
    request: ChangeRepository,
    audit_name: &'static str,
) -> Result<Record, ApiError> {
    let name = request.name.clone();
    propose(call, Action::ChangeRepository(request), audit_name, &name).await
}

pub(super) fn check_name(field: &'static str, name: Option<&str>) -> Result<String, ApiError> {
    let is_valid = |name: &&str| {
        (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
    };
    let expected = "a name of 1 to 1024 bytes without control characters";
    name.filter(is_valid).map(str::to_owned).ok_or(ApiError::BadParameter { field, expected })
}

const REPOSITORY: Parameter = query("repository", STRING, "The repository's name.");
const MACHINE: Parameter = query("machine", STRING, "The calling machine's name.");

pub const SET: Description = Description::new(
    "Set a backup repository's schedule",
    &[REPOSITORY, MACHINE, query("every_s", NUMBER, "Seconds between two backups.")],
    &[reply(204, &[], "Set.")],
);

pub const FORGET: Description = Description::new(
    "Remove a backup repository's schedule and health",
    &[REPOSITORY],
    &[reply(204, &[], "Removed.")],
);

pub const CLAIM: Description = Description::new(
    "Claim a scheduled backup if one is due",
    &[REPOSITORY, MACHINE],
    &[json::<BackupClaim>(200, "The decision.")],
);
