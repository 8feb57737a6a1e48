//! Scheduled backups. The ranch stores each schedule, and every machine asks once a minute whether
//! a run is due.
//!
//! - A claim only keeps machines from doing the same work. The repository's lock protects its
//!   contents, so a machine may hang or die at any moment after its claim.
//! - The options, the encryption key and the credentials are one secret setting. A machine keeps
//!   them only in memory, so it needs no set-up.
//! - A scheduled run never creates a repository, which would hide a missing disk or lost backups.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ranch_api::admin::{BackupRepository, BackupTrigger};
use ranch_proto::backup::digest;
use ranch_proto::hex;
use serde::{Deserialize, Serialize};

use crate::api::Api;
use crate::encryption::EncryptionKey;
use crate::error::BackupError;
use crate::names;
use crate::operations::back_up;
use crate::repository::{Repository, RepositoryOptions};
use crate::retention::Retention;
use crate::run::{BackupOptions, RunResult, report_failure};
use crate::storage::{Location, S3Access, S3Location};

/// Pause between two looks at the schedules, while a run keeps the timer from firing.
const LOOK_INTERVAL: Duration = Duration::from_secs(20);

/// The secret setting's JSON.
#[derive(Deserialize, Serialize)]
struct Settings {
    /// `None` for a directory, whose path is the repository's name.
    s3: Option<Bucket>,
    encryption_key: Option<String>,
    retention: Retention,
    rate_mb_s: f64,
}

#[derive(Deserialize, Serialize)]
struct Bucket {
    url: String,
    access: S3Access,
}

fn secret_name(repository: &str) -> String {
    format!("backup-{}", hex::encode(&digest(repository.as_bytes())[..16]))
}

/// A repository's name in the ranch, and its schedule's retention if it has a schedule.
pub async fn current_schedule(
    api: &Api,
    location: &Location,
) -> Result<(String, Option<Retention>), BackupError> {
    let known = api.repositories().await?.ok_or(BackupError::NoSchedules)?;
    let name = names::among(&known, location.name()).await;
    let settings = serde_json::from_str::<Settings>(&api.secret(&secret_name(&name)).await?);
    Ok((name, settings.ok().map(|settings| settings.retention)))
}

/// Checks or creates the repository, and then sets or replaces its schedule.
pub async fn schedule(
    api: &Api,
    options: &BackupOptions,
    machine: &str,
    every_s: u64,
) -> Result<(), BackupError> {
    let BackupOptions { repository, retention, rate_mb_s } = options;
    let known = api.repositories().await?.ok_or(BackupError::NoSchedules)?;
    let s3 = match &repository.location {
        Location::S3(s3) => Some(Bucket { url: s3.to_string(), access: s3.own_access()? }),
        Location::Directory(_) => None,
    };
    match Repository::open_or_create(repository).await {
        Ok(opened) => opened.close().await,
        // The credentials and the key were checked before the lock.
        Err(BackupError::InUse { .. }) => {}
        Err(error) => return Err(error),
    }
    let encryption_key = repository.key.as_deref().map(EncryptionKey::expose);
    let settings = Settings { s3, encryption_key, retention: *retention, rate_mb_s: *rate_mb_s };
    let settings = serde_json::to_string(&settings).map_err(|_| BackupError::ScheduleSettings)?;
    let name = names::among(&known, repository.location.name()).await;
    api.set_secret(&secret_name(&name), settings).await?;
    let scheduled = api.set_schedule(&name, machine, every_s).await;
    if scheduled.is_err() && !known.iter().any(|it| it.name == name && it.every_s.is_some()) {
        // No command would list or remove these credentials. The first error matters more.
        let _ = api.set_secret(&secret_name(&name), String::new()).await;
    }
    Ok(scheduled?)
}

/// Removes a repository's schedule, settings and health. Its backups stay.
pub async fn forget(api: &Api, name: &str) -> Result<(), BackupError> {
    let all = api.repositories().await?.ok_or(BackupError::NoSchedules)?;
    let as_path = names::among(&all, names::of_directory(Path::new(name))).await;
    let all: Vec<_> = all.into_iter().map(|it| it.name).collect();
    let exact = all.iter().find(|known| *known == name || **known == as_path);
    // A bucket's name ends with its server, which is needed only to tell namesakes apart.
    let start = format!("{}@", name.trim_end_matches('/'));
    let mut buckets = all.iter().filter(|it| it.starts_with("s3://") && it.starts_with(&start));
    let Some(name) = exact.or_else(|| buckets.next().filter(|_| buckets.next().is_none())) else {
        let known = if all.is_empty() { "none".to_owned() } else { all.join(", ") };
        return Err(BackupError::UnknownRepository { name: name.to_owned(), known });
    };
    // In this order, an interruption leaves a schedule that fails visibly, and no unused secret.
    api.set_secret(&secret_name(name), String::new()).await?;
    Ok(api.forget(name).await?)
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
        let mut all = self.api.repositories().await?.unwrap_or_default();
        let (mut runs, mut running) = (FuturesUnordered::new(), HashSet::<String>::new());
        loop {
            all.retain(|it| it.due && running.insert(it.name.clone()));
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
                    listed = &mut look => break listed.ok().flatten().unwrap_or_default(),
                }
            };
        }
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
        let directory = self.repository_options(Location::Directory(name.into()), None);
        let is_absent =
            !name.starts_with("s3://") && matches!(Repository::exists(&directory).await, Ok(false));
        // Not every machine has the directory. Only the one that had it last reports its absence.
        let had_it = repository.machine.as_deref() == Some(self.machine);
        if (is_absent && !had_it) || !self.api.claim(name, self.machine).await? {
            return Ok(None);
        }
        let api = self.api.for_repository(name, Some(BackupTrigger::Schedule));
        match self.load_options(name).await {
            Ok(options) => back_up(&api, &options).await.map(Some),
            Err(error) => {
                report_failure(&api, &error).await;
                Err(error)
            }
        }
    }

    async fn load_options(&self, name: &str) -> Result<BackupOptions, BackupError> {
        let text = self.api.secret(&secret_name(name)).await?;
        // The parser's error could quote a secret.
        let Settings { s3, encryption_key, retention, rate_mb_s } =
            serde_json::from_str(&text).map_err(|_| BackupError::ScheduleSettings)?;
        let location = match s3 {
            Some(Bucket { url, access }) => {
                let parsed = url.strip_prefix("s3://").and_then(|it| S3Location::parse(it).ok());
                Location::S3(parsed.ok_or(BackupError::ScheduleSettings)?.with_access(access))
            }
            None => Location::Directory(PathBuf::from(name)),
        };
        let decode = |key: String| EncryptionKey::decode(key.as_bytes(), Path::new("its schedule"));
        let key = encryption_key.map(decode).transpose()?;
        let repository = self.repository_options(location, key);
        if !Repository::exists(&repository).await? {
            let machine = self.machine.to_owned();
            return Err(BackupError::NoRepository { machine, path: name.into() });
        }
        Ok(BackupOptions { repository, retention, rate_mb_s })
    }

    fn repository_options(
        &self,
        location: Location,
        key: Option<EncryptionKey>,
    ) -> RepositoryOptions {
        RepositoryOptions {
            location,
            key: key.map(Arc::new),
            patience: self.api.wait_max,
            idle_timeout: self.idle_timeout,
            console: self.api.console,
        }
    }
}
