//! Limits `--update` and `--replace` of an exported folder to what its user has changed, so that
//! they do not undo what others have written since the export.

use std::iter;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ranch_http_client::ClientError;
use ranch_http_client::api::{Entry, PhextClient};
use ranch_proto::Coordinate;
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_sync::plan::Step;
use ranch_sync::{Disk, State, names};
use ranch_terminal::notice;

use super::ImportError;
use super::folder::FolderFile;
use super::source::{Source, SourceFormat};
use crate::compat;
use crate::error::CliError;
use crate::transfer::export_record::{self, Record};
use crate::transfer::text_folder::Scope;

/// Scrolls that are read at the same time, to check them before their deletion.
const READS_IN_FLIGHT: usize = 8;

/// Returns `None` unless the source, or a folder that contains it, was exported from the scrolls
/// into which it is imported.
///
/// # Errors
/// With `refuses_synced`, [`ImportError::Synced`] if a sync keeps the source in step with these
/// scrolls.
pub async fn find_record(
    source: &Source,
    scrolls: &PhextClient,
    refuses_synced: bool,
) -> Result<Option<Record>, CliError> {
    let (start, files) = match (&source.form, source.path()) {
        (SourceFormat::Folder(it), _) => {
            ((it.root.clone(), it.coverage.scope.clone()), it.files.as_slice())
        }
        (SourceFormat::Text(at), Some(path)) => {
            ((path.to_owned(), Scope::new(&at.name(), true)), [].as_slice())
        }
        _ => return Ok(None),
    };
    let phext = scrolls.phext.as_deref().unwrap_or(DEFAULT_PHEXT);
    for (root, scope) in iter::successors(Some(start), |(path, scope)| parent(path, scope)) {
        // Without a readable state, the folder is imported like any other.
        if refuses_synced
            && let Ok(state) = Disk::inspect(&root).and_then(|mut disk| State::load(&mut disk))
            && state.location().is_some_and(|it| it.phext == phext && it.prefix == scope.below())
        {
            return Err(ImportError::Synced { path: root }.into());
        }
        let record = Record::read(&root, Some(phext), scope);
        if !record.is_empty() && describes(&record, files, scrolls).await? {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

/// Whether a record is that of an export of these scrolls.
async fn describes(
    record: &Record,
    files: &[FolderFile],
    scrolls: &PhextClient,
) -> Result<bool, ClientError> {
    if let Some(source) = record.source() {
        return Ok(export_record::source(scrolls, record.scope.below()).await? == *source);
    }
    compat::describes_without_source(record, files, scrolls).await
}

/// Of the scrolls without a file, returns those whose file the user has deleted, and that nobody
/// has changed since the export.
pub async fn deleted(
    record: &Record,
    scrolls: &PhextClient,
    entries: Vec<Entry>,
) -> Result<Vec<Entry>, ClientError> {
    let exported = entries.into_iter().filter_map(|entry| {
        let at = Coordinate::parse(&entry.coordinate).ok()?;
        record.get(&at).map(|_| (at, entry))
    });
    let checks = stream::iter(exported).map(|(at, entry)| async move {
        let is_changed = match record.fingerprint(scrolls, &at, &(&entry).into()).await {
            // The history has dropped the listed version, so there is a newer one or none.
            Err(error) if error.is_gone() => true,
            scroll => record.step(&at, None, &scroll?) != Step::DeleteRemote,
        };
        if is_changed {
            notice(&format!("kept: {at} has changed since the export"));
        }
        Ok::<_, ClientError>((!is_changed).then_some(entry))
    });
    let checked: Vec<_> = checks.buffered(READS_IN_FLIGHT).try_collect().await?;
    Ok(checked.into_iter().flatten().collect())
}

/// The import is complete even if the folder is read-only, so a failure is only reported.
pub fn store(record: &Record) {
    if let Err(error) = record.store() {
        notice(&format!("{error}; export again before you edit the uploaded files"));
    }
}

/// The parent folder and its scrolls, if the path of the scrolls ends with the name of `path`.
fn parent(path: &Path, scope: &Scope) -> Option<(PathBuf, Scope)> {
    let (path, below) = (path.canonicalize().ok()?, scope.below().strip_suffix('/')?);
    let (outer, name) = below.rsplit_once('/').unwrap_or(("", below));
    let has_name = names::normalized(path.file_name()?.to_str()?) == name;
    has_name.then_some((path.parent()?.to_owned(), Scope::new(outer, true)))
}
