//! Lists the backups of a repository.

use crate::catalog::Origin;
use crate::error::BackupError;
use crate::index::Index;
use crate::repository::{Repository, RepositoryOptions};

/// Returns the name of each backup, oldest first, with its contents or why it cannot be read.
pub async fn list(
    options: &RepositoryOptions,
) -> Result<Vec<(String, Result<Origin, BackupError>)>, BackupError> {
    Repository::read_with(options, async |repository| {
        let mut listed = Vec::new();
        for entry in Index::open(repository).await?.catalog() {
            let origin = match entry.origin {
                Some(origin) => Ok(origin),
                None => repository.read(&entry.name).await.map(|read| Origin::from(&read.manifest)),
            };
            listed.push((entry.name, origin));
        }
        Ok(listed)
    })
    .await
}
