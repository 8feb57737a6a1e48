//! Arguments that say where backups are, and how to read them.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use ranch_backup::{BackupError, Console, EncryptionKey, Location, RepositoryOptions, S3Location};
use ranch_connection::options::{DeadlineArgs, is_url};
use ranch_terminal::notice;

use crate::output;
use crate::transfer::file_name;

pub const CONSOLE: Console = Console { print_notice: notice, create_bar: output::progress_bytes };

#[derive(Debug, Args)]
pub struct RepositoryArgs {
    /// Encryption key file, from `ranch backup --new-key`.
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

impl RepositoryArgs {
    pub fn options(
        &self,
        location: Location,
        deadlines: DeadlineArgs,
    ) -> Result<RepositoryOptions, BackupError> {
        let key = self.encryption_key_file.as_deref().map(EncryptionKey::read_file).transpose()?;
        let (patience, idle_timeout) = (deadlines.patience(), deadlines.idle_timeout());
        let key = key.map(Arc::new);
        Ok(RepositoryOptions { location, key, patience, idle_timeout, console: CONSOLE })
    }
}

/// Parser for a directory or `s3://BUCKET/PREFIX`. It rejects other URLs, which would name a local
/// folder such as `gs:`.
pub fn location() -> impl TypedValueParser<Value = Location> {
    PathBufValueParser::new().try_map(|path| {
        if let Some(rest) = path.to_str().and_then(|url| url.strip_prefix("s3://")) {
            return S3Location::parse(rest).map(Location::S3);
        }
        if is_url(&path) {
            return Err(
                "URLs are not supported, except for s3://BUCKET/PREFIX: mount the storage. \
                        For a local path of this name, begin with ./",
            );
        }
        if file_name::is_packed(&path) && !path.is_dir() {
            return Err(
                "backups are kept in a directory, not in an archive file. For a directory of this \
                 name, create it first",
            );
        }
        Ok(Location::Directory(path))
    })
}
