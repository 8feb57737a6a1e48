//! Scheduled backups. The ranch stores each schedule, and every machine asks once a minute whether
//! a run is due.
//!
//! - A claim only keeps machines from doing the same work. The repository's lock protects its
//!   contents, so a machine may hang or die at any moment after its claim.
//! - The options, the encryption key and the credentials are one secret setting. A machine keeps
//!   them only in memory, so it needs no set-up.
//! - A scheduled run never creates a repository, see [`crate::destination`].
//! - A restore leaves a [`MissingSchedule`] in the place of that setting.

pub mod declared;

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ranch_api::admin::{
    BackupRepository, BackupResult, BackupTrigger, MissingSchedule, SecretValue,
};
use ranch_proto::secret_setting::schedule_name;
use serde::{Deserialize, Serialize};

use crate::api::Api;
use crate::destination;
use crate::encryption::EncryptionKey;
use crate::error::BackupError;
use crate::names;
use crate::operations::back_up;
use crate::repository::{Repository, RepositoryOptions};
use crate::retention::Retention;
use crate::run::{BackupOptions, RunResult};
use crate::storage::{Location, S3Access, S3Location};

/// Maximum seconds between two scheduled backups: a year.
pub const EVERY_S_MAX: u64 = 365 * 86_400;

/// Pause between two looks at the schedules, while a run keeps the timer from firing.
const LOOK_INTERVAL: Duration = Duration::from_secs(20);

/// Seconds after a backup in which the other machines check their directories. Timers fire in it.
const COMPARE_S: u64 = 90;

/// The secret setting's JSON. [`ranch_api::theft`] knows where its secrets are.
#[derive(Clone, Deserialize, Serialize)]
struct Settings {
    /// `None` for a directory, whose path is the repository's name.
    s3: Option<Bucket>,
    encryption_key: Option<String>,
    retention: Retention,
    rate_mb_s: f64,
    /// The repository's id. Release 0.7.0 stored none.
    id: Option<String>,
}

impl Settings {
    fn new(
        location: &Location,
        key: Option<&EncryptionKey>,
        retention: Retention,
        rate_mb_s: f64,
    ) -> Result<Self, BackupError> {
        let s3 = match location {
            Location::S3(s3) => Some(Bucket { url: s3.to_string(), access: s3.own_access()? }),
            Location::Directory(_) => None,
        };
        let encryption_key = key.map(EncryptionKey::expose);
        Ok(Self { s3, encryption_key, retention, rate_mb_s, id: None })
    }

    fn options(
        &self,
        name: &str,
        api: &Api,
        idle_timeout: Duration,
    ) -> Result<BackupOptions, BackupError> {
        let location = match &self.s3 {
            Some(Bucket { url, access }) => {
                let parsed = url.strip_prefix("s3://").and_then(|it| S3Location::parse(it).ok());
                let parsed = parsed.ok_or(BackupError::ScheduleSettings)?;
                Location::S3(parsed.with_access(access.clone()))
            }
            None => Location::Directory(PathBuf::from(name)),
        };
        let decode =
            |key: &String| EncryptionKey::decode(key.as_bytes(), Path::new("its schedule"));
        let key = self.encryption_key.as_ref().map(decode).transpose()?;
        let repository = repository_options(location, key, api, idle_timeout);
        let Self { retention, rate_mb_s, .. } = *self;
        Ok(BackupOptions { repository, retention, rate_mb_s, accepts_new_repository: false })
    }

    /// `None` if they are missing or malformed.
    async fn read(api: &Api, name: &str) -> Result<Option<Self>, BackupError> {
        let SecretValue { value, .. } = api.secret(&schedule_name(name)).await?;
        // The parser's error could quote a secret.
        Ok(serde_json::from_str(&value).ok())
    }

    async fn write(&self, api: &Api, name: &str) -> Result<(), BackupError> {
        let text = serde_json::to_string(self).map_err(|_| BackupError::ScheduleSettings)?;
        Ok(api.set_secret(&schedule_name(name), text).await?)
    }
}

#[derive(Clone, Deserialize, Serialize)]
struct Bucket {
    url: String,
    access: S3Access,
}

/// A repository's name in the ranch, and its schedule's retention if it has a schedule.
pub async fn current_schedule(
    api: &Api,
    location: &Location,
) -> Result<(String, Option<Retention>), BackupError> {
    let known = api.repositories().await?;
    let name = names::among(&known, location.name()).await;
    let settings = Settings::read(api, &name).await?;
    Ok((name, settings.map(|settings| settings.retention)))
}

/// The id in a schedule's settings.
pub async fn repository_id(api: &Api, name: &str) -> Result<Option<String>, BackupError> {
    Ok(Settings::read(api, name).await?.and_then(|settings| settings.id))
}

/// Checks or creates the repository, and then sets or replaces its schedule.
pub async fn schedule(
    api: &Api,
    options: &BackupOptions,
    machine: &str,
    every_s: u64,
) -> Result<(), BackupError> {
    let BackupOptions { repository, retention, rate_mb_s, .. } = options;
    let known = api.repositories().await?;
    let mut settings =
        Settings::new(&repository.location, repository.key.as_deref(), *retention, *rate_mb_s)?;
    let name = names::among(&known, repository.location.name()).await;
    let unlocked = Repository::unlocked(repository)?;
    let known_id = destination::check(api, &unlocked, options).await?;
    match Repository::open_or_create(repository).await {
        Ok(opened) => opened.close().await,
        // The credentials and the key were checked before the lock.
        Err(BackupError::InUse { .. }) => {}
        Err(error) => return Err(error),
    }
    unlocked.check_versioning().await;
    settings.id = unlocked.identify(known_id).await?;
    let before = api.secret(&schedule_name(&name)).await?.value;
    settings.write(api, &name).await?;
    let scheduled = api.set_schedule(&name, machine, every_s).await;
    if scheduled.is_err() && !known.iter().any(|it| it.name == name && it.every_s.is_some()) {
        // No command would list or remove these credentials. The first error matters more.
        let _ = api.set_secret(&schedule_name(&name), before).await;
    }
    Ok(scheduled?)
}

/// Makes the cluster report a schedule that a restore has left out, unless it has that schedule.
pub async fn note_missing(api: &Api, missing: &MissingSchedule) -> Result<(), BackupError> {
    let name = names::among(&api.repositories().await?, missing.repository.clone()).await;
    if Settings::read(api, &name).await?.is_some() {
        return Ok(());
    }
    let MissingSchedule { repository, every_s } = missing;
    api.console.notice(&format!("not restored: the schedule of {repository}, every {every_s} s"));
    let missing = MissingSchedule { repository: name.clone(), every_s: *every_s };
    let text = serde_json::to_string(&missing).map_err(|_| BackupError::ScheduleSettings)?;
    Ok(api.set_secret(&schedule_name(&name), text).await?)
}

/// Removes a repository's schedule, settings and health, or declines its missing schedule. Its
/// backups stay.
pub async fn forget(api: &Api, name: &str) -> Result<(), BackupError> {
    let known = api.last_backup().await?;
    let as_path = names::among(&known.repositories, names::of_directory(Path::new(name))).await;
    let missing = known.missing_schedules.into_iter().map(|it| it.repository);
    let all: BTreeSet<_> =
        known.repositories.into_iter().map(|it| it.name).chain(missing).collect();
    let all = Vec::from_iter(all);
    let exact = all.iter().find(|known| *known == name || **known == as_path);
    // A bucket's name ends with its server, which is needed only to tell namesakes apart.
    let start = format!("{}@", name.trim_end_matches('/'));
    let mut buckets = all.iter().filter(|it| it.starts_with("s3://") && it.starts_with(&start));
    let Some(name) = exact.or_else(|| buckets.next().filter(|_| buckets.next().is_none())) else {
        let known = if all.is_empty() { "none".to_owned() } else { all.join(", ") };
        return Err(BackupError::UnknownRepository { name: name.to_owned(), known });
    };
    // In this order, an interruption leaves a schedule that fails visibly, and no unused secret.
    api.set_secret(&schedule_name(name), String::new()).await?;
    Ok(api.forget(name).await?)
}

/// Whether a [`Runner`] may find work in this repository: a backup, or a comparison after one.
pub fn may_need_a_run(it: &BackupRepository) -> bool {
    it.due || is_just_used_directory(it)
}

fn is_just_used_directory(it: &BackupRepository) -> bool {
    let is_recent = !it.failing && it.age_s.is_some_and(|age_s| age_s < COMPARE_S);
    is_recent && it.every_s.is_some() && !it.name.starts_with("s3://")
}

/// A machine that takes scheduled backups.
pub struct Runner<'a> {
    pub api: &'a Api,
    pub machine: &'a str,
    /// How long a connection to object storage may be silent.
    pub idle_timeout: Duration,
    /// Gets the repository's name and the result after each run.
    pub ended: &'a dyn Fn(&str, Result<RunResult, BackupError>),
}

impl Runner<'_> {
    /// Takes the backups that are due, concurrently. Returns when none is running. Until then it
    /// keeps looking, so that a long or hung run does not delay other schedules.
    pub(crate) async fn run(&self) -> Result<(), BackupError> {
        let mut all = self.api.repositories().await?;
        let (mut runs, mut running) = (FuturesUnordered::new(), HashSet::<String>::new());
        loop {
            all.retain(|it| (it.due || self.should_compare(it)) && running.insert(it.name.clone()));
            runs.extend(all.into_iter().map(|repository| self.run_and_report(repository)));
            let mut look = pin!(async {
                tokio::time::sleep(LOOK_INTERVAL).await;
                self.api.repositories().await
            });
            all = loop {
                tokio::select! {
                    ended = runs.next() => {
                        let Some(name) = ended else { return Ok(()) };
                        running.remove(&name);
                    }
                    // An outage must not end the runs, and the next look follows soon.
                    listed = &mut look => break listed.unwrap_or_default(),
                }
            };
        }
    }

    /// Whether another machine has just used the directory. This one may have another repository
    /// there, and never win a claim.
    fn should_compare(&self, it: &BackupRepository) -> bool {
        is_just_used_directory(it) && it.machine.as_deref() != Some(self.machine)
    }

    /// Returns the repository's name.
    async fn run_and_report(&self, repository: BackupRepository) -> String {
        match self.run_if_due(&repository).await {
            Ok(Some(run)) => (self.ended)(&repository.name, Ok(run)),
            // Another machine takes the backup, or an earlier run is still under way.
            Ok(None) | Err(BackupError::InUse { .. }) => {}
            Err(error) => (self.ended)(&repository.name, Err(error)),
        }
        repository.name
    }

    async fn run_if_due(
        &self,
        repository: &BackupRepository,
    ) -> Result<Option<RunResult>, BackupError> {
        let name = repository.name.as_str();
        let directory =
            repository_options(Location::Directory(name.into()), None, self.api, self.idle_timeout);
        let is_absent = !name.starts_with("s3://")
            && matches!(Repository::unlocked(&directory)?.exists().await, Ok(false));
        // Not every machine has the directory. Only the one that had it last reports its absence.
        let had_it = repository.machine.as_deref() == Some(self.machine);
        if is_absent && !had_it {
            return Ok(None);
        }
        let claim =
            if repository.due { Some(self.api.claim(name, self.machine).await?) } else { None };
        let has_claim = claim.is_some_and(|it| it.granted);
        if !has_claim && !self.should_compare(repository) {
            return Ok(None);
        }
        let mut api = self.api.for_repository(name, Some(BackupTrigger::Schedule));
        api.machine = Some(self.machine.to_owned());
        api.is_extra_run = claim.is_some_and(|it| it.extra);
        let loading = async {
            let options = self.load_options(name, repository.every_s).await?;
            let unlocked = Repository::unlocked(&options.repository)?;
            destination::check(&api, &unlocked, &options).await?;
            Ok::<_, BackupError>(options)
        };
        let loaded = loading.await;
        if !has_claim && !matches!(loaded, Err(BackupError::OtherRepository { .. })) {
            return Ok(None);
        }
        if let Err(error) = &loaded {
            // If no run was due, the last backup still counts. Otherwise, it would be repeated, and
            // then compared and repeated again.
            let (stored, damaged_chunks) = (!repository.due, repository.damaged_chunks);
            let failure = Some(error.to_string());
            let result = BackupResult { stored, failure, damaged_chunks, ..<_>::default() };
            // The caller prints the first error, which matters more.
            let _ = api.report(&result).await;
        }
        back_up(&api, &loaded?).await.map(Some)
    }

    async fn load_options(
        &self,
        name: &str,
        interval_s: Option<u32>,
    ) -> Result<BackupOptions, BackupError> {
        let settings = Settings::read(self.api, name).await?;
        let settings = settings.ok_or(BackupError::ScheduleSettings)?;
        let mut options = settings.options(name, self.api, self.idle_timeout)?;
        options.retention.interval_s = interval_s;
        Ok(options)
    }
}

fn repository_options(
    location: Location,
    key: Option<EncryptionKey>,
    api: &Api,
    idle_timeout: Duration,
) -> RepositoryOptions {
    let (key, patience, console) = (key.map(Arc::new), api.wait_max, api.console);
    RepositoryOptions { location, key, patience, idle_timeout, console }
}

#[cfg(test)]
mod tests;
