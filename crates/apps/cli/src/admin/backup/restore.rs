//! `ranch restore`: arguments and output.

use clap::Args;
use ranch_backup::{
    Abandoned, Api, Archiver, BackupChoice, BackupError, DamagedTenant, InPlaceOptions,
    InPlaceSummary, Location, RestoreOptions, RestoreSummary, TenantSelection, parse_rate,
};
use ranch_connection::options::AdminArgs;
use ranch_http_client::Http;
use ranch_http_client::api::admin::add_key;
use ranch_platform::plural::{counted, counted_as};
use ranch_terminal::notice;
use serde_json::json;

use super::repository::{CONSOLE, RepositoryArgs, location};
use crate::account::login::invitation;
use crate::admin::tenant::{archive, parse_new_id, parse_tenant_id};
use crate::error::CliError;
use crate::output;

const REVOCATIONS: &str =
    "if another ranch has revoked keys or closed tenants after its last backup, repeat that here";

/// Arguments of `ranch restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch restore /mnt/backups                            the newest backup, into an empty ranch
  ranch restore /mnt/backups --tenant will              one tenant that was deleted
  ranch restore /mnt/backups --tenant will --as old     a copy of a tenant that still exists
  ranch restore /mnt/backups --tenant will --in-place   the scrolls of a tenant that still exists
  ranch restore s3://bucket/ranch --encryption-key-file backup.key

If a restore is interrupted, run it again. Until then, pruning keeps its backup.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct RestoreArgs {
    /// Backup directory, or `s3://BUCKET/PREFIX`.
    #[arg(value_parser = location())]
    dir: Location,
    /// Backup name [default: the one used by an unfinished restore, else the newest if all are from
    /// one ranch].
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Restore only this tenant; the ranch may have others.
    #[arg(long, value_name = "ID", value_parser = parse_tenant_id)]
    tenant: Option<String>,
    /// Tenant id in this ranch [default: its id in the backup]. A tenant with another id gets a new
    /// key instead of those in the backup.
    #[arg(long = "as", value_name = "NEW", requires = "tenant", value_parser = parse_new_id)]
    new: Option<String>,
    /// Write and delete scrolls of the existing tenant until they match the backup. Its keys,
    /// settings, history and watchers stay. After a loss, only add what is missing or newer.
    #[arg(long, requires = "tenant")]
    in_place: bool,
    /// Count the changes of --in-place without making them.
    #[arg(long, requires = "in_place")]
    dry_run: bool,
    /// Let --in-place overwrite a tenant that has the id of the one in the backup, but was created
    /// separately.
    #[arg(long, requires = "in_place")]
    allow_other_origin: bool,
    /// Restore all scrolls that have a time to live, even if that ends locks or brings them back.
    #[arg(long)]
    include_expiring: bool,
    /// Restore tenants as they were after a loss, instead of their last complete copies.
    #[arg(long)]
    accept_loss: bool,
    /// Abandon the unfinished restores of --tenant, or of all tenants, so that pruning may remove
    /// their backups. This changes no scroll.
    #[arg(long, conflicts_with_all = ["backup", "dry_run", "accept_loss", "include_expiring"])]
    abandon: bool,
    /// Maximum write rate in MB (2^20 bytes) per second; 0 for no limit.
    #[arg(long, value_name = "MB", default_value = "0", value_parser = parse_rate)]
    rate_mb_s: f64,
    #[command(flatten)]
    repository: RepositoryArgs,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Restores a backup, or one tenant of it.
pub async fn restore(args: RestoreArgs) -> Result<(), CliError> {
    let RestoreArgs { rate_mb_s, dry_run, include_expiring, allow_other_origin, .. } = args;
    let backup = BackupChoice { name: args.backup, accept_loss: args.accept_loss };
    let repository = args.repository.options(args.dir, args.admin.url.deadlines)?;
    let (http, _) = args.admin.http()?;
    let api = Api::new(http.clone(), repository.patience, CONSOLE);
    let name = args.new.or_else(|| args.tenant.clone());
    if args.abandon {
        let done = ranch_backup::abandon_restore(&api, &repository, name.as_deref()).await?;
        return if output::is_json() { output::json(&done) } else { report_abandoned(&done) };
    }
    let selection = args.tenant.zip(name).map(|(tenant, name)| TenantSelection { tenant, name });
    let options = match selection {
        Some(selection) if args.in_place => {
            let options = InPlaceOptions {
                archiver: Some(archiver(http, selection.name.clone())),
                repository,
                backup,
                selection,
                include_expiring,
                allow_other_origin,
                dry_run,
                rate_mb_s,
            };
            let done = ranch_backup::restore_in_place(&api, &options).await?;
            return if output::is_json() { output::json(&done) } else { report_in_place(&done) };
        }
        selection => RestoreOptions { repository, backup, include_expiring, selection, rate_mb_s },
    };
    let mut done = ranch_backup::restore(&api, &options).await?;
    if let Some(one) = &options.selection
        && (done.restored, done.keys, &done.api_key) == (1, 0, &None)
    {
        // The response with the tenant's new key was lost.
        let added = add_key(&http, Some(&one.name), json!({"role": "rw"})).await?;
        done.api_key = added["api_key"].as_str().map(str::to_owned);
    }
    report_omitted(&done);
    if output::is_json() {
        output::json(&done)?;
        return report_damaged(&done);
    }
    if let Some(one) = &options.selection {
        return report_tenant(one, &done);
    }
    let again = match done.already {
        0 => String::new(),
        already => format!("; {} already restored", counted_as(already, "was", "were")),
    };
    output::line(&format!(
        "restored {} with {} from {}{again}",
        counted(done.restored, "tenant"),
        counted(done.scrolls, "scroll"),
        done.backup
    ))?;
    notice("unrevoked keys work as before; the admin key of this ranch has not changed");
    notice(REVOCATIONS);
    if let Some(command) = invitation::pinned(&args.admin) {
        notice(&format!("run this on each laptop, where Enter keeps the key:\n  {command}"));
    }
    report_damaged(&done)
}

/// Archives a tenant into the working directory.
fn archiver(http: Http, id: String) -> Archiver {
    Box::new(move |revision| {
        let (http, id) = (http.clone(), id.clone());
        Box::pin(async move {
            let file = format!("{id}-before-restore-{revision}.tar");
            archive::save(&http, &id, file.as_ref()).await.map_err(|error| error.to_string())?;
            notice(&format!(
                "archived tenant {id}, because its history may not keep what the restore replaces; \
                 to get that back, run with only the admin key: ranch import {file} --update \
                 --into {id}"
            ));
            Ok(file)
        })
    })
}

fn report_abandoned(Abandoned { backups, tenants }: &Abandoned) -> Result<(), CliError> {
    if backups.is_empty() && tenants.is_empty() {
        return output::line("found no unfinished restore");
    }
    for tenant in tenants {
        output::line(&format!("tenant {tenant} stays as it is, and counts as complete"))?;
    }
    backups.iter().try_for_each(|name| output::line(&format!("gave up the restore from {name}")))
}

fn report_in_place(done: &InPlaceSummary) -> Result<(), CliError> {
    let InPlaceSummary { backup, tenant, created, replaced, deleted, unchanged, undo_at, .. } =
        done;
    let changes = created + replaced + deleted;
    let verb = if done.dry_run { "would restore" } else { "restored" };
    output::line(&format!(
        "{verb} tenant {tenant} from {backup} with {}: {created} created, {replaced} replaced, \
         {deleted} deleted; {} unchanged",
        counted(changes, "change"),
        counted(*unchanged, "scroll")
    ))?;
    if done.skipped_expiring > 0 {
        notice(&format!(
            "skipped {} with a time to live, because such scrolls may be locks; \
             --include-expiring restores them too",
            counted(done.skipped_expiring, "scroll")
        ));
    }
    if done.skipped_newer > 0 {
        notice(&format!(
            "kept {} written after the backup",
            counted_as(done.skipped_newer, "scroll that was", "scrolls that were")
        ));
    }
    if let Some(first) = done.conflicts.first() {
        notice(&format!(
            "{} texts that only the backup has, such as {:?} in phext {:?}; --json \
             lists all. To read these texts, restore a copy with --as NEW instead of --in-place. \
             Then run `ranch tenant accept-loss {tenant}`",
            counted_as(done.conflicts.len(), "of them replaces", "of them replace"),
            first.coordinate,
            first.phext
        ));
    }
    if done.cleared_loss {
        notice(&format!("tenant {tenant} no longer has the mark of a loss"));
    }
    if !done.can_undo && changes > 0 && done.archive.is_none() && !done.dry_run {
        notice("this cannot be undone, because the history has dropped earlier versions");
    } else if done.can_undo && changes > 0 && !done.dry_run {
        notice(&format!(
            "to undo this, run with a key of the tenant: ranch revert -r --all --at {undo_at}"
        ));
    }
    Ok(())
}

/// Reports what the backup has, but the restore has left out on purpose.
fn report_omitted(done: &RestoreSummary) {
    if !done.closed_tenants.is_empty() {
        notice(&format!(
            "kept disabled, because they were disabled or purged after the backup: {}. To enable \
             one, run `ranch tenant restore ID`",
            done.closed_tenants.join(", ")
        ));
    }
    for (tenant, keys) in &done.closed_keys {
        let keys = keys.join(", ");
        notice(&format!("keys of {tenant} that ended after the backup stay invalid: {keys}"));
    }
    if done.expired > 0 {
        notice(&format!(
            "left out {} expired since the backup; to read such scrolls, restore a copy of their \
             tenant with --tenant ID --as NEW",
            counted_as(done.expired, "scroll that has", "scrolls that have")
        ));
    }
    if !done.from_before_loss.is_empty() {
        notice(&format!(
            "to add what was written after the last complete copy, run `ranch restore DIR --backup \
             {} --tenant ID --in-place` for: {}",
            done.backup,
            done.from_before_loss.join(", ")
        ));
    }
}

/// Reports the tenants that were not restored, and the newest backup that has each of them intact.
fn report_damaged(done: &RestoreSummary) -> Result<(), CliError> {
    if done.damaged.is_empty() {
        return Ok(());
    }
    for DamagedTenant { tenant, fault, whole_in } in &done.damaged {
        notice(fault);
        if let Some(backup) = whole_in {
            notice(&format!(
                "tenant {tenant} is intact in backup {backup}: restore it with --backup {backup} \
                 --tenant {tenant}"
            ));
        }
    }
    let tenants = done.damaged.iter().map(|one| one.tenant.clone()).collect();
    Err(BackupError::NotRestored { tenants }.into())
}

fn report_tenant(one: &TenantSelection, done: &RestoreSummary) -> Result<(), CliError> {
    let (name, backup, scrolls) = (&one.name, &done.backup, counted(done.scrolls, "scroll"));
    if let Some(key) = &done.api_key {
        let explanation = format!(
            "restored tenant {name} with {scrolls} from {backup}; its new key is shown only once"
        );
        return output::secret(done, key, &explanation);
    }
    let keys = if done.keys > 0 {
        "its keys work as before".to_owned()
    } else {
        format!("it has no usable key: create one with `ranch tenant key add {name}`")
    };
    notice(&format!("restored tenant {name} with {scrolls} from {backup}; {keys}"));
    if done.keys > 0 {
        notice(REVOCATIONS);
    }
    Ok(())
}
