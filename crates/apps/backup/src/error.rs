//! Errors of backups. Each message names the file or object and the remedy.
//!
//! An outage of the storage never counts as damage.

use std::io;
use std::path::{Path, PathBuf};

use http::StatusCode;
use ranch_http_client::ClientError;
use ranch_platform::plural::counted;
use ranch_proto::backup;

/// Why a backup could not be taken, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("cannot {action} {}: {source}{}", path.display(), remedy(source))]
    File {
        /// Such as "write".
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot {action} {}: {reason}", path.display())]
    S3 {
        action: &'static str,
        path: PathBuf,
        reason: String,
        /// The status with which the server rejected the request.
        status: Option<StatusCode>,
    },
    /// The server fails to read this object, while it serves others.
    #[error("cannot read {}: {reason}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    #[error("cannot use {url}: {reason}")]
    S3Settings { url: String, reason: String },
    #[error(
        "the lock on {} has expired, because the server did not respond in time", path.display()
    )]
    LockExpired { path: PathBuf },
    #[error(
        "{} already exists, and may be the only key to backups: choose another name",
        path.display()
    )]
    KeyFileExists { path: PathBuf },
    #[error(
        "{} is not an encryption key, which has 64 hex digits: `ranch backup --new-key FILE` \
         creates one",
        path.display()
    )]
    KeyFileMalformed { path: PathBuf },
    #[error("{} is encrypted: pass its key with --encryption-key-file", path.display())]
    Encrypted { path: PathBuf },
    #[error(
        "{} is not encrypted: omit --encryption-key-file, or choose a new place for encrypted \
         backups",
        path.display()
    )]
    NotEncrypted { path: PathBuf },
    #[error(
        "wrong encryption key: {} was encrypted with another key than the one in {}",
        path.display(), file.display()
    )]
    WrongKey { path: PathBuf, file: PathBuf },
    #[error("cannot encrypt, because the system provides no random numbers")]
    Encryption,
    #[error(
        "{} contains other files: choose a directory that is empty or does not exist",
        path.display()
    )]
    OtherDirectory { path: PathBuf },
    #[error("{} is not a backup directory: choose one that `ranch backup` created", path.display())]
    NoDirectory { path: PathBuf },
    #[error(
        "{} has format {found:?}, which this version does not support: use the version that \
         wrote it",
        path.display()
    )]
    Format { path: PathBuf, found: String },
    #[error(
        "a schedule needs credentials that do not expire: set AWS_ACCESS_KEY_ID and \
         AWS_SECRET_ACCESS_KEY without AWS_SESSION_TOKEN, or run `ranch backup DIR` from a timer"
    )]
    TemporaryCredentials,
    #[error(
        "the schedule's settings are missing or unreadable: set them again with `ranch backup DIR \
         --every 1h`"
    )]
    ScheduleSettings,
    #[error(
        "{} finds no repository in {}: {}. If the backups are lost, or this is a new disk, run \
         `ranch backup DIR --new-repository`",
        machine.as_ref().map_or_else(|| "this machine".into(), |name| format!("machine {name}")),
        path.display(),
        if is_s3(path) { S3_REMEDY } else { "mount its disk, but not in /home or /tmp" }
    )]
    NoRepository { machine: Option<String>, path: PathBuf },
    #[error(
        "{} is not the repository that this ranch has used there: {}. To use this one too, run \
         `ranch backup DIR --new-repository`",
        path.display(),
        if is_s3(path) { S3_REMEDY } else { "mount the right disk there" }
    )]
    OtherRepository { path: PathBuf },
    #[error("this ranch knows no repository {name}; it knows: {known}")]
    UnknownRepository { name: String, known: String },
    #[error("another `ranch backup` is using {}: wait until it has ended", path.display())]
    InUse { path: PathBuf },
    #[error(
        "removed nothing, because another process is reading {}: wait until it has ended",
        path.display()
    )]
    BeingRead { path: PathBuf },
    #[error("no complete backup in {}: create one with `ranch backup`", path.display())]
    NoCompleteBackup { path: PathBuf },
    #[error(
        "{} has backups of several ranches. Choose one; these are the newest:\n  {}",
        path.display(), choices.join("\n  ")
    )]
    SeveralClusters { path: PathBuf, choices: Vec<String> },
    #[error(
        "no old backup was removed, because {} cannot be read and may need any chunk: restore this \
         directory from a copy, or delete it",
        path.display()
    )]
    NotPruned { path: PathBuf },
    #[error("no backup {name} in {}: `ranch backup --list` lists them", path.display())]
    NoBackup { name: String, path: PathBuf },
    #[error(
        "the manifest of backup {name} is damaged ({fault}): use another backup, or restore the \
         directory from a copy of it"
    )]
    Manifest { name: String, fault: String },
    #[error("{} is damaged: delete it; the backup can still be restored", path.display())]
    Sequence { path: PathBuf },
    #[error("{} is damaged: no backup needs it, and `ranch backup` rebuilds it", path.display())]
    DamagedIndex { path: PathBuf },
    #[error("{} is missing: {CHUNK_REMEDY}", path.display())]
    MissingChunk { path: PathBuf },
    #[error(
        "{} is damaged, its contents do not match its digest: {CHUNK_REMEDY}",
        path.display()
    )]
    DamagedChunk { path: PathBuf },
    #[error("{}: {source}", path.display())]
    Contents { path: PathBuf, source: backup::BackupError },
    #[error("tenant {tenant}: {source}")]
    OfTenant { tenant: String, source: Box<BackupError> },
    #[error("{source}; a restore uses its second copy")]
    Records { source: Box<BackupError> },
    #[error("{source}; a restore uses its first copy")]
    RecordsCopy { source: Box<BackupError> },
    #[error(
        "backup {name} is partial: {} missing. See `ranch status`, then run this command again; \
         the last copy of each tenant is kept",
        list(tenants)
    )]
    Partial { name: String, tenants: Vec<String> },
    #[error(
        "{} not restored, because the backup is damaged or incomplete: see above",
        list(tenants)
    )]
    NotRestored { tenants: Vec<String> },
    #[error(
        "backup {name} was stored, but reading it back found damaged chunks: check the disk, then \
         run this command again; all intact backups were kept"
    )]
    NotReadBack { name: String },
    #[error("the data received does not match its digest: try again")]
    Transfer,
    #[error(
        "{found} of {} {} damaged, see above",
        counted(*checked, "backup"),
        if *found == 1 { "is" } else { "are" }
    )]
    Damaged { found: usize, checked: usize },
    #[error(
        "shard {shard} was unavailable for {seconds} s ({source}): see `ranch status`, then run \
         this command again; chunks that are stored are reused"
    )]
    ShardUnavailable { shard: u32, seconds: u64, source: Box<ClientError> },
    #[error(
        "this ranch has tenants ({tenants}): restore everything into an empty ranch, or one tenant \
         at a time with --tenant ID, under another id with --as NEW"
    )]
    NotEmpty { tenants: String },
    #[error(
        "tenant {tenant} already exists: restore it under another id with --as NEW, write the \
         differences with --in-place, or delete the existing one first with `ranch tenant purge \
         {tenant}`"
    )]
    TenantExists { tenant: String },
    #[error(
        "backup {name} has no tenant {tenant}{}",
        newest.as_ref().map_or_default(|other| format!(": use --backup {other}"))
    )]
    NoTenant {
        name: String,
        tenant: String,
        /// The newest backup that has the tenant.
        newest: Option<String>,
    },
    #[error(
        "tenant {tenant} is incomplete in backup {name} because of a loss or an unfinished \
         restore, and no older backup has a complete copy: restore what there is with \
         --accept-loss"
    )]
    OnlyMarked { name: String, tenant: String },
    #[error(
        "tenant {tenant} of this ranch (created {current}) is not that of the backup \
         (created {stored}), and may have another owner; nothing was changed. Restore a copy with \
         --as NEW instead of --in-place, or overwrite the tenant with --allow-other-origin"
    )]
    OtherOrigin { tenant: String, current: String, stored: String },
    #[error("the ranch is completing a recovery: see `ranch status`, then run this command again")]
    Recovering,
    #[error("this ranch has no tenant {tenant}: restore it without --in-place")]
    NotInRanch { tenant: String },
    #[error("tenant {tenant} is disabled: enable it first with `ranch tenant restore {tenant}`")]
    TenantDisabled { tenant: String },
    #[error(
        "the history of tenant {tenant} cannot undo this restore, and its archive has failed: \
         {reason}. Run the command in a writable directory with enough space; nothing was changed"
    )]
    NotArchived { tenant: String, reason: String },
    #[error("tenant {tenant} has just been moved, recovered or deleted: run this command again")]
    TenantMoved { tenant: String },
    #[error(
        "tenant {tenant} would have {}, but its quota is {quota}: raise it with \
         `ranch tenant quota`; nothing was changed",
        counted(*bytes, "byte")
    )]
    Quota { tenant: String, bytes: u64, quota: u64 },
    #[error(
        "{scroll} has {} in the backup, but [limits] {setting} is {limit}: raise it; nothing was \
         changed",
        counted(*bytes, "byte")
    )]
    OverLimit { scroll: String, bytes: u64, setting: &'static str, limit: u64 },
    #[error(
        "{source}. Tenant {tenant} may be partly restored: run this command again to finish, or \
         with --abandon to give up. Its revision before was {undo_at}"
    )]
    InPlace { tenant: String, undo_at: u64, source: Box<BackupError> },
    #[error(
        "{} only partly restored: run the restore again, or first delete what it has written with \
         `ranch tenant purge ID --yes`",
        list(tenants)
    )]
    PartlyRestored { tenants: Vec<String> },
    #[error(
        "an earlier restore from {} has not ended: choose a backup with --backup NAME, or give \
         that restore up with --abandon",
        backups.join(" and ")
    )]
    UnfinishedRestore { backups: Vec<String> },
    #[error("tenant {tenant} is still being deleted: run this command again in a moment")]
    StillThere { tenant: String },
    #[error("tenant {tenant} of the backup {fault}: use another backup")]
    Tenant { tenant: String, fault: String },
}

/// Maximum tenants that a message names.
const TENANTS_NAMED: usize = 10;
const CHUNK_REMEDY: &str =
    "use another backup; the next `ranch backup` stores it again if the ranch still has the data";
const S3_REMEDY: &str = "check whether the bucket's objects were moved, deleted or replaced";

fn is_s3(repository: &Path) -> bool {
    repository.starts_with("s3://")
}

fn list(tenants: &[String]) -> String {
    match tenants {
        [one] => format!("tenant {one} is"),
        all if all.len() <= TENANTS_NAMED => format!("tenants {} are", all.join(", ")),
        all => {
            let (named, others) = all.split_at(TENANTS_NAMED);
            format!("tenants {} and {} are", named.join(", "), counted(others.len(), "other"))
        }
    }
}

fn remedy(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            ": free disk space and run this command again; chunks that are stored are reused"
        }
        _ => "",
    }
}

impl BackupError {
    /// Whether an object is missing, changed or unreadable. An outage of S3 does not count as
    /// damage.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::MissingChunk { .. }
                | Self::DamagedChunk { .. }
                | Self::Unreadable { .. }
                | Self::Contents { .. }
                | Self::Manifest { .. }
                | Self::Sequence { .. }
                | Self::DamagedIndex { .. }
                | Self::File { action: "read", .. }
        )
    }

    /// Whether the storage has refused an object because of its size.
    pub(crate) fn is_too_large(&self) -> bool {
        match self {
            Self::File { source, .. } => source.kind() == io::ErrorKind::FileTooLarge,
            Self::S3 { status, reason, .. } => {
                *status == Some(StatusCode::PAYLOAD_TOO_LARGE) || reason.contains("EntityTooLarge")
            }
            _ => false,
        }
    }

    /// Whether a restore has changed nothing, and would fail again with the same arguments.
    pub(crate) const fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::NotEmpty { .. }
                | Self::TenantExists { .. }
                | Self::NoTenant { .. }
                | Self::OnlyMarked { .. }
                | Self::OtherOrigin { .. }
                | Self::NotInRanch { .. }
                | Self::NotArchived { .. }
                | Self::OfTenant { .. }
        )
    }

    /// For `map_err` of an operation on a file.
    pub fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File { action, path, source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_for_a_missing_repository_fits_its_storage() {
        for (name, advice) in [("/mnt/backups", ": mount "), ("s3://barn/a@host:9000", S3_REMEDY)] {
            let missing = BackupError::NoRepository { machine: None, path: name.into() };
            for error in [missing, BackupError::OtherRepository { path: name.into() }] {
                assert!(error.to_string().contains(advice), "{error}");
            }
        }
    }
}
