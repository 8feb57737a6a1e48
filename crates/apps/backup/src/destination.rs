//! The checks that precede every backup and every new schedule.
//!
//! The ranch remembers the id of the repository at each destination. A backup into an empty
//! destination, or into another repository, would hide a missing disk or lost backups.
//!
//! A destination keeps its id until the ranch forgets it. A repository that an operator accepts
//! there gets that id, so several disks can take turns, and a schedule needs no change.

use crate::api::Api;
use crate::error::BackupError;
use crate::repository::Repository;
use crate::run::BackupOptions;
use crate::{names, schedule};

/// Fails if the destination has lost its repository. Returns the id that the ranch knows for it.
pub async fn check(
    api: &Api,
    repository: &Repository,
    options: &BackupOptions,
) -> Result<Option<String>, BackupError> {
    let (location, known) = (&options.repository.location, api.repositories().await?);
    let name = api.subject.as_ref().map_or_else(|| location.name(), |it| it.0.clone());
    let name = names::among(&known, name).await;
    let Some(record) = known.into_iter().find(|it| it.name == name) else { return Ok(None) };
    let is_scheduled = record.every_s.is_some();
    // A schedule has an id before its first result.
    let id = if is_scheduled { schedule::repository_id(api, &name).await? } else { None };
    let id = id.or(record.id);
    let is_unused = id.is_none() && !is_scheduled && record.stored_at.is_none();
    if is_unused || options.accepts_new_repository {
        return Ok(id);
    }
    if !repository.exists().await? {
        return Err(BackupError::NoRepository { machine: api.machine.clone(), path: name.into() });
    }
    if id.is_some() && id != repository.id().await? {
        return Err(BackupError::OtherRepository { path: name.into() });
    }
    Ok(id)
}
