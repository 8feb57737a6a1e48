//! The name under which the ranch records a directory's schedule and health.
//!
//! A directory keeps the first name that it was given. Names keep their symbolic links, because a
//! link's target can differ between machines, and is missing while its disk is not mounted.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use ranch_api::admin::BackupRepository;

/// Maximum time to resolve a path, so that a hung mount does not block other repositories.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum nesting of symbolic links whose targets are missing.
const LINKS_MAX: u8 = 8;

/// The absolute path without `..`, which would tie the name to the working directory.
pub fn of_directory(path: &Path) -> String {
    let mut path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    if let Some(start) = path.ancestors().find(|it| it.ends_with(".."))
        && let (Ok(resolved), Ok(rest)) = (start.canonicalize(), path.strip_prefix(start))
    {
        path = resolved.join(rest);
    }
    path.components().collect::<PathBuf>().display().to_string()
}

/// The known name of the same directory, or else `name`.
pub async fn among(known: &[BackupRepository], name: String) -> String {
    if known.is_empty() || known.iter().any(|it| it.name == name) {
        return name;
    }
    let Some(target) = resolve(&name).await else { return name };
    let targets = join_all(known.iter().map(|it| resolve(&it.name))).await;
    let same = known.iter().zip(targets).find(|(_, other)| other.as_ref() == Some(&target));
    same.map_or(name, |(repository, _)| repository.name.clone())
}

async fn resolve(name: &str) -> Option<PathBuf> {
    let (path, (sender, resolved)) = (PathBuf::from(name), tokio::sync::oneshot::channel());
    // A hung task in the runtime's blocking pool would keep the process from exiting.
    std::thread::spawn(move || sender.send(follow(&path, LINKS_MAX)));
    tokio::time::timeout(RESOLVE_TIMEOUT, resolved).await.ok()?.ok()?
}

/// Resolves links even if the directory is missing, so that it keeps its name without its disk.
fn follow(path: &Path, links_max: u8) -> Option<PathBuf> {
    path.canonicalize().ok().or_else(|| {
        let parent = follow(path.parent()?, links_max)?;
        match path.read_link() {
            Ok(target) => follow(&parent.join(target), links_max.checked_sub(1)?),
            Err(_) => Some(parent.join(path.file_name()?)),
        }
    })
}
