//! A schedule as a value, which a file declares and another machine stores.

use std::collections::BTreeMap;
use std::time::Duration;

use ranch_proto::backup::digest;
use ranch_proto::hex;
use serde::{Deserialize, Serialize};

use super::Settings;
use crate::api::Api;
use crate::encryption::EncryptionKey;
use crate::error::BackupError;
use crate::names;
use crate::retention::Retention;
use crate::run::BackupOptions;
use crate::storage::Location;

/// A schedule's settings by their keys in `ranch.toml`, with a [`fingerprint`] for each secret.
pub type Description = BTreeMap<String, String>;

// No `Debug`, because it has secrets.
#[derive(Clone, Deserialize, Serialize)]
pub struct Schedule {
    /// The repository's name.
    pub name: String,
    pub every_s: u64,
    /// Without one, the schedule keeps the retention that it has.
    pub has_retention: bool,
    settings: Settings,
}

impl Schedule {
    pub fn new(
        location: &Location,
        key: Option<&EncryptionKey>,
        retention: Option<Retention>,
        rate_mb_s: f64,
        every_s: u64,
    ) -> Result<Self, BackupError> {
        let settings = Settings::new(location, key, retention.unwrap_or_default(), rate_mb_s)?;
        Ok(Self { name: location.name(), every_s, has_retention: retention.is_some(), settings })
    }

    pub fn options(&self, api: &Api, idle_timeout: Duration) -> Result<BackupOptions, BackupError> {
        self.settings.options(&self.name, api, idle_timeout)
    }

    pub fn describe(&self) -> Description {
        let Settings { s3, encryption_key, retention, rate_mb_s, .. } = &self.settings;
        let access = s3.as_ref().and_then(|it| serde_json::to_string(&it.access).ok());
        let settings = [
            ("every", format!("{} s", self.every_s)),
            ("rate_mb_s", rate_mb_s.to_string()),
            ("encryption_key_file", fingerprint(encryption_key.as_deref())),
        ];
        let settings = settings.into_iter();
        let settings = settings.chain(self.has_retention.then(|| ("keep", rules(*retention))));
        let settings =
            settings.chain(access.map(|it| ("credentials_file", fingerprint(Some(&it)))));
        settings.map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

/// A text that differs whenever the secret does.
pub fn fingerprint(secret: Option<&str>) -> String {
    secret.map_or_else(|| "none".to_owned(), |it| hex::encode(&digest(it.as_bytes())))
}

fn rules(Retention { last, hourly, daily, monthly, .. }: Retention) -> String {
    let rules = [(last, "newest"), (hourly, "hourly"), (daily, "daily"), (monthly, "monthly")];
    let rules = rules.into_iter().filter_map(|(count, kind)| Some(format!("{} {kind}", count?)));
    rules.reduce(|all, rule| format!("{all} + {rule}")).unwrap_or_else(|| "all".to_owned())
}

/// The cluster's schedules. Those that are missing or damaged have no settings.
pub async fn describe_all(
    api: &Api,
    preferred_names: &[String],
) -> Result<BTreeMap<String, Description>, BackupError> {
    let known = api.last_backup().await?;
    let missing = known.missing_schedules.into_iter().map(|it| (it.repository, Description::new()));
    let mut all: BTreeMap<_, _> = missing.collect();
    for repository in &known.repositories {
        let Some(every_s) = repository.every_s.map(u64::from) else { continue };
        let name = repository.name.clone();
        let schedule = Settings::read(api, &name).await?.map(|settings| {
            Schedule { name: name.clone(), every_s, has_retention: true, settings }.describe()
        });
        all.insert(name, schedule.unwrap_or_default());
    }
    for name in preferred_names {
        let known_as = names::among(&known.repositories, name.clone()).await;
        if !preferred_names.contains(&known_as)
            && let Some(settings) = all.remove(&known_as)
        {
            all.insert(name.clone(), settings);
        }
    }
    Ok(all)
}
