//! Backups and restores, by the code of `ranch backup` and `ranch restore`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use ranch_backup::{
    Api, BackupChoice, BackupError, BackupOptions, Console, InPlaceOptions, Location,
    RepositoryOptions, RestoreOptions, Retention, TenantSelection,
};
use ranch_http_client::{ClientError, Effect, Http, Trust};
use ranch_proto::api_key::Secret;

use super::Operator;
use super::tenants::Tenant;
use crate::cluster::Host;
use crate::run::admin::{KEY, RETRY_INTERVAL, SUCCESS_TIMEOUT};
use crate::run::failure::{Failure, ensure};

/// Short, so that faults interrupt commands and leave partial backups.
const PATIENCE: Duration = Duration::from_secs(2);
const CONSOLE: Console = Console { print_notice: |_| {}, create_bar: |_, _| ProgressBar::hidden() };

pub(super) struct Backup {
    pub(super) name: String,
    pub(super) tenants: BTreeMap<String, Tenant>,
}

impl Operator<'_> {
    /// Repeats a backup and its pruning until both succeed, and checks what is left.
    pub(super) async fn back_up(&mut self) -> Result<(), Failure> {
        let keep = self.rng.u32(1..=3);
        let retention = Retention { last: Some(keep), ..Retention::default() };
        let options = BackupOptions {
            repository: repository(),
            retention,
            rate_mb_s: 0.0,
            accepts_new_repository: false,
        };
        let run = repeat(async |api| {
            let run = ranch_backup::back_up(api, &options).await?;
            run.taken.failure().map_or(Ok(()), Err)?;
            Ok((run.taken.name, run.pruned?))
        });
        let (name, pruned) = run.await?;
        let (mut stored, mut partial) = (Vec::new(), 0);
        ranch_backup::verify(&repository(), None, &mut |backup| {
            partial += usize::from(!backup.missing_tenants.is_empty());
            stored.push(backup.name);
            true
        })
        .await?;
        ensure(stored.contains(&name), || format!("R19: the new backup {name} is missing"))?;
        let last_copies = pruned.map_or(0, |it| it.last_copies.len() + it.being_restored.len());
        // Pruning leaves the backups of an earlier cluster.
        let own = stored.iter().filter(|name| !self.foreign_backups.contains(*name)).count();
        let is_pruned = own <= keep as usize + partial.min(keep as usize - 1) + last_copies;
        ensure(is_pruned, || format!("--keep {keep} has left {stored:?}"))?;
        let lost = self.foreign_backups.iter().find(|name| !stored.contains(name));
        ensure(lost.is_none(), || format!("R19: {lost:?} of another cluster was pruned"))?;
        self.backups.retain(|backup| backup.name != name && stored.contains(&backup.name));
        self.backups.push(Backup { name, tenants: self.tenants.clone() });
        self.stored_backups = stored;
        Ok(())
    }

    /// Any tenant of any backup that fulfils a condition: the backup's name, the id and the tenant.
    fn choose_copy(&mut self, suits: impl Fn(&str) -> bool) -> Option<(String, String, Tenant)> {
        let copies = self.backups.iter().flat_map(|backup| {
            backup.tenants.iter().map(move |(id, tenant)| (&backup.name, id, tenant))
        });
        let copies: Vec<_> = copies.filter(|(_, id, _)| suits(id)).collect();
        self.rng.choice(copies).map(|(name, id, tenant)| (name.clone(), id.clone(), tenant.clone()))
    }

    /// R16: no key of the original opens the copy.
    pub(super) async fn restore_copy(&mut self) -> Result<bool, Failure> {
        let Some((backup, id, tenant)) = self.choose_copy(|_| true) else { return Ok(false) };
        let copy = format!("copy-{}", self.rng.u32(..));
        restore(backup, Some((&id, &copy))).await?;
        let tenant = Tenant { owner: self.rng.u64(..), keys: Vec::new(), ..tenant };
        self.enter(&copy, tenant).await?;
        Ok(true)
    }

    /// R16: its keys work again, except the revoked ones.
    pub(super) async fn restore_purged(&mut self) -> Result<bool, Failure> {
        let existing: Vec<_> = self.tenants.keys().cloned().collect();
        let purged = self.choose_copy(|id| !existing.iter().any(|other| other == id));
        let Some((backup, id, tenant)) = purged else { return Ok(false) };
        restore(backup, Some((&id, &id))).await?;
        self.enter(&id, tenant).await?;
        Ok(true)
    }

    /// R4: if the id has another owner by now, the restore must change nothing.
    pub(super) async fn restore_in_place(&mut self, id: &str) -> Result<bool, Failure> {
        let Some((backup, _, stored)) = self.choose_copy(|it| it == id) else { return Ok(false) };
        let is_restored = in_place(Some(backup), id).await?;
        let tenant = self.tenants.entry(id.to_owned()).or_default();
        let is_same = tenant.owner == stored.owner;
        ensure(is_restored == is_same, || format!("R4: same owner of {id}: {is_same}"))?;
        if is_restored {
            tenant.scrolls = stored.scrolls;
            tenant.secrets.extend(stored.secrets);
        }
        self.check(id).await.map(|()| true)
    }
}

/// Restores all tenants, or one from an id to an id.
pub(super) async fn restore(backup: String, ids: Option<(&str, &str)>) -> Result<(), Failure> {
    let options = RestoreOptions {
        repository: repository(),
        backup: BackupChoice { name: Some(backup), accept_loss: false },
        include_expiring: false,
        selection: ids.map(|(from, to)| TenantSelection { tenant: from.into(), name: to.into() }),
        rate_mb_s: 0.0,
    };
    // Only an attempt that fails at its last request can have succeeded without learning of it.
    let mut may_have_finished = false;
    let restored = repeat(async |api| match ranch_backup::restore(api, &options).await {
        Ok(_) => Ok(true),
        Err(BackupError::TenantExists { .. }) => Ok(may_have_finished),
        Err(error) => {
            may_have_finished |= may_be_from_last_request(&error);
            Err(error)
        }
    });
    ensure(restored.await?, || format!("R2: the restore of {ids:?} says that the tenant exists"))
}

fn may_be_from_last_request(error: &BackupError) -> bool {
    match error {
        // This error does not name its request.
        BackupError::Client(ClientError::GaveUp { last, effect: Effect::Unknown, .. })
            if matches!(**last, ClientError::Unreachable { .. }) =>
        {
            true
        }
        _ => error.to_string().contains("activating tenant"),
    }
}

/// Returns false if the backup has another owner's tenant. Without a name, the command chooses.
pub(super) async fn in_place(backup: Option<String>, id: &str) -> Result<bool, Failure> {
    let options = InPlaceOptions {
        repository: repository(),
        backup: BackupChoice { name: backup, accept_loss: false },
        selection: TenantSelection { tenant: id.to_owned(), name: id.to_owned() },
        include_expiring: false,
        allow_other_origin: false,
        dry_run: false,
        archiver: None,
        rate_mb_s: 0.0,
    };
    repeat(async |api| match ranch_backup::restore_in_place(api, &options).await {
        Err(BackupError::OtherOrigin { .. }) => Ok(false),
        result => result.map(|_| true),
    })
    .await
}

fn repository() -> RepositoryOptions {
    let location = Location::Directory("backups".into());
    let idle_timeout = ranch_http_client::IDLE_TIMEOUT;
    RepositoryOptions { location, key: None, patience: PATIENCE, idle_timeout, console: CONSOLE }
}

/// Runs a command until it succeeds.
async fn repeat<T>(
    mut command: impl AsyncFnMut(&Api) -> Result<T, BackupError>,
) -> Result<T, Failure> {
    let url = format!("http://{}", Host::Router(1).http_addr());
    let http =
        Http::new(&url, &Trust::System, Some(&Secret::new(KEY))).map_err(BackupError::from)?;
    let (api, deadline) = (Api::new(http, PATIENCE, CONSOLE), Instant::now() + SUCCESS_TIMEOUT);
    loop {
        match Box::pin(command(&api)).await {
            Err(error) if Instant::now() < deadline => {
                tracing::info!("a command has failed: {error}");
            }
            result => return Ok(result?),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
