//! `ranch backup` and `ranch verify`: arguments and output. The crate `backup` does the work.

mod repository;
mod restore;
pub mod schedule;

use std::path::PathBuf;

use clap::{ArgGroup, Args, value_parser};
use ranch_api::admin::BackupTrigger;
use ranch_backup::{
    Api, BackupError, BackupOptions, BackupSummary, EVERY_S_MAX, EncryptionKey, Location,
    PruneResult, RATE_MB_S_DEFAULT, RepositoryOptions, Retention, RunResult, VerifiedBackup,
    parse_rate,
};
use ranch_connection::options::{AdminArgs, DeadlineArgs};
use ranch_platform::plural::{counted, counted_as};
use ranch_terminal::{duration, notice, text};
use serde_json::json;

pub use restore::{RestoreArgs, restore};

use crate::error::{CliError, CommandError};
use crate::output::{self, human_bytes};
use crate::process::platform;
use repository::{RepositoryArgs, location};

impl CommandError for BackupError {}

/// Arguments that apply to a repository on the command line.
const OWN_REPOSITORY: [&str; 7] =
    ["dir", "new_key", "list", "prune", "every", "retention", "encryption_key_file"];

/// Arguments of `ranch backup`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch backup /mnt/backups              store what has changed since the last backup
  ranch backup /mnt/backups --keep 30    and remove all but the newest 30
  ranch backup /mnt/backups --keep 60 --keep-hourly 24 --keep-daily 30 --keep-monthly 12
  ranch backup /mnt/backups --list
  ranch backup s3://bucket/ranch --prune --keep-daily 30    only remove old backups
  ranch backup --new-key backup.key      create an encryption key
  ranch backup s3://bucket/ranch --encryption-key-file backup.key
  ranch backup s3://bucket/ranch --every 1h    let the ranch's machines take backups
  ranch backup --forget /mnt/backups     end a schedule

For s3://, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, and AWS_ENDPOINT_URL for
servers other than Amazon's. In a pod with a role, no keys are needed. The --keep options remove
older backups of this ranch afterwards, but never the newest intact one, one whose restore is
unfinished, or the last complete copy of a tenant whose shard is down or has lost data.

--every stores the options, the encryption key and the S3 credentials in the ranch. Repeat the
command to change them. A schedule without a --keep option keeps the newest 60 backups, 24 hourly,
30 daily and 12 monthly ones.")]
#[command(group = ArgGroup::new("retention")
    .args(["keep", "keep_hourly", "keep_daily", "keep_monthly"])
    .multiple(true))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct BackupArgs {
    /// Backup directory, which the first backup creates, or `s3://BUCKET/PREFIX`.
    #[arg(value_parser = location(), required_unless_present_any = ["new_key", "due", "forget"])]
    dir: Option<Location>,
    /// Write a new encryption key to this file instead of taking a backup.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "list", "encryption_key_file"])]
    new_key: Option<PathBuf>,
    /// List the backups instead of taking one.
    #[arg(long)]
    list: bool,
    /// Remove old backups according to the --keep options instead of taking one. This needs no
    /// ranch.
    #[arg(long, requires = "retention", conflicts_with_all = ["list", "new_key"])]
    prune: bool,
    /// Schedule backups at this interval, such as 1m, 1h or 1d, instead of taking one.
    #[arg(long, value_name = "PERIOD", conflicts_with_all = ["list", "prune", "new_key"])]
    #[arg(value_parser = duration::seconds(1..=EVERY_S_MAX))]
    every: Option<u64>,
    /// Accept a destination that lacks the repository of its earlier backups, such as a new disk.
    #[arg(long, conflicts_with_all = ["list", "prune", "new_key", "forget", "due"])]
    new_repository: bool,
    /// Never remove a schedule's backups.
    #[arg(long, requires = "every", conflicts_with = "retention")]
    keep_all: bool,
    /// Remove the schedule and the health of a repository that `ranch status` lists, or decline a
    /// schedule that a restore has left out. The backups stay.
    #[arg(long, value_name = "NAME", conflicts_with_all = OWN_REPOSITORY, conflicts_with = "due")]
    forget: Option<String>,
    /// Take the scheduled backups that are due. ranch-backup-due.timer and `ranch up` run this.
    #[arg(long, conflicts_with_all = OWN_REPOSITORY)]
    due: bool,
    /// This machine's name in schedules [default: its host name].
    #[arg(long, value_name = "NAME")]
    machine: Option<String>,
    /// Keep the newest N backups.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Keep the last backup of each of the newest N hours that have one.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    keep_hourly: Option<u32>,
    /// Keep the last backup of each of the newest N days (UTC) that have one.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    keep_daily: Option<u32>,
    /// Keep the last backup of each of the newest N months that have one.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    keep_monthly: Option<u32>,
    /// Maximum read rate in MB (2^20 bytes) per second. The command then also yields to other
    /// processes on its machine; 0 turns both off.
    #[arg(long, value_name = "MB", default_value_t = RATE_MB_S_DEFAULT, value_parser = parse_rate)]
    rate_mb_s: f64,
    #[command(flatten)]
    repository: RepositoryArgs,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of `ranch verify`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch verify /mnt/backups
  ranch verify /mnt/backups --backup 2026-11-26T22-49-11Z
  ranch verify s3://bucket/ranch --encryption-key-file backup.key")]
pub struct VerifyArgs {
    /// Backup directory, or `s3://BUCKET/PREFIX`.
    #[arg(value_parser = location())]
    dir: Location,
    /// Check only this backup.
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    #[command(flatten)]
    repository: RepositoryArgs,
    #[command(flatten)]
    deadlines: DeadlineArgs,
}

/// Takes or schedules backups, lists or prunes the existing ones, or creates a key.
pub async fn backup(args: BackupArgs) -> Result<(), CliError> {
    if let Some(path) = &args.new_key {
        EncryptionKey::create_file(path)?;
        let file = path.display().to_string();
        let text = format!(
            "created {file}: keep a copy in a safe place, because encrypted backups cannot be \
             restored without it"
        );
        output::summary(&json!({"key_file": file}), &text)?;
    }
    if let Some(name) = &args.forget {
        return schedule::forget(&args, name).await;
    }
    if args.due {
        return schedule::run_due(&args).await;
    }
    let Some(location) = &args.dir else { return Ok(()) };
    if let Some(every_s) = args.every {
        return schedule::set(&args, args.options(location)?, every_s).await;
    }
    if args.list {
        return list(&args.options(location)?.repository).await;
    }
    if args.rate_mb_s > 0.0 {
        platform::lower_priority();
    }
    if args.prune {
        let pruned = ranch_backup::prune_only(&args.options(location)?).await?;
        report_pruning(&pruned);
        return if output::is_json() { output::json(&pruned) } else { Ok(()) };
    }
    take(&args, location).await
}

impl BackupArgs {
    fn options(&self, location: &Location) -> Result<BackupOptions, BackupError> {
        let repository = self.repository.options(location.clone(), self.admin.url.deadlines)?;
        let retention = Retention {
            last: self.keep,
            hourly: self.keep_hourly,
            daily: self.keep_daily,
            monthly: self.keep_monthly,
            interval_s: None,
        };
        let (rate_mb_s, accepts_new_repository) = (self.rate_mb_s, self.new_repository);
        Ok(BackupOptions { repository, retention, rate_mb_s, accepts_new_repository })
    }
}

async fn take(args: &BackupArgs, location: &Location) -> Result<(), CliError> {
    // Every release's ranch-backup.service has this variable, and passes it as the repository.
    let is_timer = std::env::var_os("BACKUP_TO").is_some();
    let trigger = is_timer.then_some(BackupTrigger::Timer);
    let api = schedule::api(&args.admin).map(|api| api.for_repository(&location.name(), trigger));
    let options = args.options(location);
    if let (Ok(api), Err(error)) = (&api, &options) {
        ranch_backup::report_failure(api, error).await;
    }
    let (options, api) = (options?, api?);
    let run = ranch_backup::back_up(&api, &options).await?;
    if output::is_json() {
        output::json(&run.taken)?;
    } else {
        output::line(&run.taken.name)?;
        report_backup(&run.taken);
        report_node_disk(&api, &location.name());
    }
    Ok(conclude(run)?)
}

fn report_node_disk(api: &Api, name: &str) {
    if api.node_disks.hold(name) {
        notice(&format!("{name} is on this machine's own disk, and is lost with it"));
    }
}

/// Describes the pruning, and fails unless the whole run has succeeded.
fn conclude(RunResult { taken, pruned }: RunResult) -> Result<(), BackupError> {
    if let Some(pruned) = pruned? {
        report_pruning(&pruned);
    }
    taken.failure().map_or(Ok(()), Err)
}

fn report_backup(taken: &BackupSummary) {
    notice(&format!(
        "{} with {} ({}) in {}, {} of them new ({}), in {:.1} s",
        counted(taken.tenants, "tenant"),
        counted(taken.scrolls, "scroll"),
        human_bytes(taken.bytes),
        counted(taken.chunks, "chunk"),
        taken.new_chunks,
        human_bytes(taken.new_bytes),
        taken.seconds
    ));
    if taken.repaired_chunks > 0 {
        let chunks = counted(taken.repaired_chunks, "damaged chunk");
        notice(&format!("fetched {chunks} again"));
    }
    for loss in &taken.lost {
        notice(&loss.to_string());
    }
    for name in &taken.unreadable_backups {
        notice(&format!("cannot read backup {name}: `ranch verify DIR` gives the reason"));
    }
    if !taken.missing_tenants.is_empty() {
        notice(&format!("missing tenants: {}", taken.missing_tenants.join(", ")));
    }
    if !taken.marked_tenants.is_empty() {
        notice(&format!(
            "incomplete because of a loss or an unfinished restore: {}. `ranch status` says what \
             to do",
            taken.marked_tenants.join(", ")
        ));
    }
}

fn report_pruning(pruned: &PruneResult) {
    let PruneResult { backups, chunks, spared, last_copies, being_restored, of_other_clusters } =
        pruned;
    let (backups, chunks) = (counted(*backups, "old backup"), counted(*chunks, "chunk"));
    output::advice(&format!("removed {backups} and {chunks}"));
    if let Some(name) = spared {
        notice(&format!("kept {name}, because no newer backup is intact"));
    }
    for name in last_copies {
        notice(&format!(
            "kept {name}, because it has the last copy of missing or incomplete tenants"
        ));
    }
    for (name, pins) in being_restored {
        notice(&format!(
            "kept {name} for an unfinished restore: run that restore again, or give it up with \
             `ranch restore DIR --abandon`. If its ranch is gone, delete {}",
            pins.display()
        ));
    }
    if *of_other_clusters > 0 {
        let backups = counted(*of_other_clusters, "backup");
        notice(&format!("kept {backups} of other ranches, which --list shows"));
    }
}

async fn list(repository: &RepositoryOptions) -> Result<(), CliError> {
    let heading = ["BACKUP", "RANCH", "TENANTS", "SCROLLS", "BYTES", "CHUNKS", "RANCH ID"];
    let (mut rows, mut listed) = (vec![heading.map(str::to_owned).to_vec()], Vec::new());
    for (name, origin) in ranch_backup::list(repository).await? {
        match origin {
            Ok(origin) => {
                let (missing, marked) = (origin.missing(), &origin.marked);
                listed.push(json!({
                    "backup": name, "ranch": origin.cluster_name, "tenants": origin.tenants,
                    "scrolls": origin.scrolls, "storage_bytes": origin.storage_bytes,
                    "chunks": origin.chunks, "cluster_id": origin.cluster_id,
                    "missing_tenants": missing, "marked_tenants": marked,
                }));
                let numbers = [origin.tenants, origin.scrolls, origin.storage_bytes, origin.chunks];
                let mut cells = vec![name, origin.cluster_name.clone()];
                cells.extend(numbers.map(|number| number.to_string()));
                cells.push(origin.cluster_id.clone());
                if !missing.is_empty() {
                    cells.push(format!("partial: lacks {}", counted(missing.len(), "tenant")));
                }
                if !marked.is_empty() {
                    let tenants = counted_as(marked.len(), "tenant is", "tenants are");
                    cells.push(format!("marked: {tenants} incomplete"));
                }
                rows.push(cells);
            }
            Err(error) => {
                notice(&format!("ranch: {error}"));
                listed.push(json!({"backup": name, "damaged": error.to_string()}));
                rows.push(vec![name, "damaged".to_owned()]);
            }
        }
    }
    output::report(&listed, &text::table(&rows))
}

/// Checks the integrity of backups.
pub async fn verify(args: VerifyArgs) -> Result<(), CliError> {
    let repository = args.repository.options(args.dir, args.deadlines)?;
    let mut results = Vec::new();
    let mut print = |backup: VerifiedBackup| -> Result<(), CliError> {
        let VerifiedBackup {
            name,
            scrolls,
            storage_bytes,
            missing_tenants,
            marked_tenants,
            faults,
        } = backup;
        let faults: Vec<_> = faults.iter().map(ToString::to_string).collect();
        for fault in &faults {
            notice(&format!("{name}: {fault}"));
        }
        if faults.is_empty() && !output::is_json() {
            let (scrolls, bytes) = (counted(scrolls, "scroll"), counted(storage_bytes, "byte"));
            output::line(&format!("{name} is intact: {scrolls}, {bytes}"))?;
        }
        if !missing_tenants.is_empty() {
            notice(&format!("{name} is partial, without: {}", missing_tenants.join(", ")));
        }
        if !marked_tenants.is_empty() {
            let tenants = marked_tenants.join(", ");
            notice(&format!(
                "{name} was taken after a loss or during a restore, and is incomplete for: \
                 {tenants}"
            ));
        }
        results.push(json!({
            "backup": name, "scrolls": scrolls, "faults": faults,
            "missing_tenants": missing_tenants, "marked_tenants": marked_tenants,
        }));
        Ok(())
    };
    let mut printed: Result<(), CliError> = Ok(());
    let mut report = |backup| {
        printed = print(backup);
        printed.is_ok()
    };
    let verdict = ranch_backup::verify(&repository, args.backup.as_deref(), &mut report).await;
    if output::is_json() && !results.is_empty() {
        output::json(&results)?;
    }
    printed?;
    Ok(verdict?)
}
