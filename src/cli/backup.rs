//! `ranch backup`, `verify` and `restore`: arguments and output. The crate `backup` does the work.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ranch_backup::{
    Api, BackupDir, BackupError, BackupOptions, BackupSummary, Console, DamagedTenant, PruneResult,
    Restore, RestoreSummary, RunResult, StoredBackup, TenantSelection, Verifier, parse_rate,
};
use serde_json::json;

use super::error::{CliError, CommandError};
use super::options::{AdminArgs, local_path};
use super::output::{self, human_bytes};
use super::platform;
use super::tenant::parse_tenant_id;

const CONSOLE: Console =
    Console { print_notice: output::notice, create_bar: output::progress_bytes };

impl CommandError for BackupError {}

/// Arguments of `ranch backup`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch backup /mnt/backups              store what has changed since the last backup
  ranch backup /mnt/backups --keep 30    and remove all but the newest 30
  ranch backup /mnt/backups --list")]
pub struct BackupArgs {
    /// Directory of the backups, created if it does not exist.
    #[arg(value_parser = local_path())]
    dir: PathBuf,
    /// List the backups instead of taking one.
    #[arg(long)]
    list: bool,
    /// Number of backups of this ranch to keep: older ones are removed afterwards, except the
    /// newest intact one. Backups of other ranches are never removed.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Maximum read rate in MB (2^20 bytes) per second. The command then also gives way to other
    /// processes on its machine; 0 turns both off.
    #[arg(long, value_name = "MB", default_value = "32", value_parser = parse_rate)]
    rate_mb_s: f64,
    /// Seconds to wait for a shard that is unavailable.
    #[arg(long, value_name = "S", default_value_t = 60)]
    patience_s: u64,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of `ranch verify`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch verify /mnt/backups
  ranch verify /mnt/backups --backup 2026-11-26T22-49-11Z")]
pub struct VerifyArgs {
    /// Directory of the backups.
    #[arg(value_parser = local_path())]
    dir: PathBuf,
    /// Check only this backup.
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Arguments of `ranch restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch restore /mnt/backups                          the newest backup, into an empty ranch
  ranch restore /mnt/backups --tenant will            one tenant that was deleted
  ranch restore /mnt/backups --tenant will --as old   a copy of a tenant that still exists")]
pub struct RestoreArgs {
    /// Directory of the backups.
    #[arg(value_parser = local_path())]
    dir: PathBuf,
    /// Name of the backup [default: the newest, if all are of one ranch].
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Restore only this tenant; the ranch may have others.
    #[arg(long, value_name = "ID", value_parser = parse_tenant_id)]
    tenant: Option<String>,
    /// New id for the tenant [default: its id in the backup].
    #[arg(long = "as", value_name = "NEW", requires = "tenant", value_parser = parse_tenant_id)]
    new: Option<String>,
    /// Maximum write rate in MB (2^20 bytes) per second; 0 for no limit.
    #[arg(long, value_name = "MB", default_value = "0", value_parser = parse_rate)]
    rate_mb_s: f64,
    /// Seconds to retry a request that the ranch cannot serve yet.
    #[arg(long, value_name = "S", default_value_t = 60)]
    patience_s: u64,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Takes a backup, or lists the existing ones.
pub async fn backup(args: BackupArgs) -> Result<(), CliError> {
    if args.list {
        return list(&args);
    }
    if args.rate_mb_s > 0.0 {
        platform::lower_priority();
    }
    let (http, _) = args.admin.http()?;
    let api = Api::new(http, Duration::from_secs(args.patience_s), CONSOLE);
    let options = BackupOptions { dir: args.dir, keep: args.keep, rate_mb_s: args.rate_mb_s };
    let RunResult { taken, pruned } = ranch_backup::back_up(&api, &options).await?;
    if args.json {
        output::json(&taken)?;
    } else {
        output::line(&taken.name)?;
        report_backup(&taken);
    }
    if let Some(PruneResult { backups, chunks, spared, of_other_clusters }) = pruned? {
        if !args.json {
            output::notice(&format!("removed {backups} old backups and {chunks} chunks"));
        }
        if let Some(name) = spared {
            output::notice(&format!("kept {name}, because no newer backup is intact"));
        }
        if of_other_clusters > 0 {
            output::notice(&format!(
                "kept {of_other_clusters} backups of other ranches, which --list shows"
            ));
        }
    }
    if taken.is_damaged {
        return Err(BackupError::NotReadBack { name: taken.name }.into());
    }
    Ok(())
}

fn report_backup(taken: &BackupSummary) {
    output::notice(&format!(
        "{} tenants with {} scrolls ({}) in {} chunks, {} of them new ({}), in {:.1} s",
        taken.tenants,
        taken.scrolls,
        human_bytes(taken.bytes),
        taken.chunks,
        taken.new_chunks,
        human_bytes(taken.new_bytes),
        taken.seconds
    ));
    if taken.repaired_chunks > 0 {
        let count = taken.repaired_chunks;
        output::notice(&format!("fetched {count} damaged chunks again"));
    }
    for loss in &taken.lost {
        output::notice(&loss.to_string());
    }
}

fn list(args: &BackupArgs) -> Result<(), CliError> {
    let dir = BackupDir::open(&args.dir)?;
    let heading = ["BACKUP", "RANCH", "TENANTS", "SCROLLS", "BYTES", "CHUNKS", "RANCH ID"];
    let (mut rows, mut listed) = (vec![heading.map(str::to_owned).to_vec()], Vec::new());
    for name in dir.names()? {
        match dir.read(&name) {
            Ok(StoredBackup { manifest, .. }) => {
                let (scrolls, bytes) = manifest.totals();
                let (tenants, chunks) = (manifest.tenants.len(), manifest.chunks().count());
                listed.push(json!({
                    "backup": name, "ranch": manifest.cluster_name, "tenants": tenants,
                    "scrolls": scrolls, "storage_bytes": bytes, "chunks": chunks,
                    "cluster_id": manifest.cluster_id,
                }));
                let numbers = [tenants as u64, scrolls, bytes, chunks as u64];
                let cells = [name, manifest.cluster_name].into_iter();
                let cells = cells.chain(numbers.map(|number| number.to_string()));
                rows.push(cells.chain([manifest.cluster_id]).collect());
            }
            Err(error) => {
                output::notice(&format!("ranch: {error}"));
                listed.push(json!({"backup": name, "damaged": error.to_string()}));
                rows.push(vec![name, "damaged".to_owned()]);
            }
        }
    }
    if args.json { output::json(&listed) } else { output::line(&output::table(&rows)) }
}

/// Checks the integrity of backups.
pub fn verify(args: VerifyArgs) -> Result<(), CliError> {
    let dir = BackupDir::open(&args.dir)?;
    let names = match &args.backup {
        Some(name) => vec![name.clone()],
        None => dir.names()?,
    };
    if names.is_empty() {
        return Err(BackupError::NoCompleteBackup { path: args.dir }.into());
    }
    let bar = output::progress_bytes(0, "verify");
    let mut verifier = Verifier::new(&dir, &bar);
    let (mut damaged, mut results) = (0, Vec::new());
    for name in &names {
        let stored = match &args.backup {
            Some(_) => dir.backup(Some(name)),
            None => dir.read(name),
        };
        let (faults, totals) = match stored {
            Ok(stored) => {
                bar.inc_length(stored.manifest.chunks().map(|chunk| chunk.bytes).sum());
                (verifier.faults(&stored), stored.manifest.totals())
            }
            Err(error @ BackupError::NoBackup { .. }) => return Err(error.into()),
            Err(error) => (vec![error], (0, 0)),
        };
        damaged += usize::from(!faults.is_empty());
        for fault in &faults {
            bar.suspend(|| output::notice(&format!("{name}: {fault}")));
        }
        if faults.is_empty() && !args.json {
            let (scrolls, bytes) = totals;
            output::line(&format!("{name} is intact: {scrolls} scrolls, {bytes} bytes"))?;
        }
        let faults: Vec<_> = faults.iter().map(ToString::to_string).collect();
        results.push(json!({"backup": name, "scrolls": totals.0, "faults": faults}));
    }
    bar.finish_and_clear();
    if args.json {
        output::json(&results)?;
    }
    if damaged > 0 {
        return Err(BackupError::Damaged { found: damaged, checked: names.len() }.into());
    }
    Ok(())
}

/// Restores a backup, or one tenant of it.
pub async fn restore(args: RestoreArgs) -> Result<(), CliError> {
    let (http, _) = args.admin.http()?;
    let api = Api::new(http, Duration::from_secs(args.patience_s), CONSOLE);
    let dir = BackupDir::open(&args.dir)?;
    let stored = dir.backup(args.backup.as_deref())?;
    let restore = Restore::new(&api, &dir, &stored, args.rate_mb_s)?;
    let done = match args.tenant {
        None => restore.all().await?,
        Some(tenant) => {
            let one = TenantSelection { name: args.new.unwrap_or_else(|| tenant.clone()), tenant };
            let done = restore.one(&one).await?;
            if !args.json {
                return report_tenant(&one, &done);
            }
            done
        }
    };
    if args.json {
        output::json(&done)?;
        return report_damaged(&done);
    }
    let again = match done.already {
        0 => String::new(),
        already => format!("; {already} were already restored"),
    };
    output::line(&format!(
        "restored {} tenants with {} scrolls from {}{again}",
        done.restored, done.scrolls, done.backup
    ))?;
    output::notice("the tenants' keys work as before; the admin key of this ranch has not changed");
    report_damaged(&done)
}

/// Reports the tenants that were not restored, and the newest backup that has each of them intact.
fn report_damaged(done: &RestoreSummary) -> Result<(), CliError> {
    if done.damaged.is_empty() {
        return Ok(());
    }
    for DamagedTenant { tenant, fault, whole_in } in &done.damaged {
        output::notice(fault);
        if let Some(backup) = whole_in {
            output::notice(&format!(
                "tenant {tenant} is intact in backup {backup}: restore it with --backup {backup} \
                 --tenant {tenant}"
            ));
        }
    }
    let tenants = done.damaged.iter().map(|one| one.tenant.clone()).collect();
    Err(BackupError::NotRestored { tenants }.into())
}

fn report_tenant(one: &TenantSelection, done: &RestoreSummary) -> Result<(), CliError> {
    let (name, backup, scrolls) = (&one.name, &done.backup, done.scrolls);
    if let Some(key) = &done.api_key {
        output::line(key)?;
        output::notice(&format!(
            "restored tenant {name} with {scrolls} scrolls from {backup}; its new key is shown \
             only once"
        ));
        return Ok(());
    }
    let keys = if done.keys > 0 {
        "its keys work as before".to_owned()
    } else {
        format!("it has no usable key: create one with `ranch tenant key add {name}`")
    };
    output::notice(&format!("restored tenant {name} with {scrolls} scrolls from {backup}; {keys}"));
    Ok(())
}
