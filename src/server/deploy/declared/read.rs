//! Checks `[[backup]]` and `[notify]`, and reads the files with their secrets. No error quotes one.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::path::Path;

use ranch_api::admin::{HOLD_S_MAX, NotificationSettings, WebhookFormat};
use ranch_backup::{
    EVERY_S_MAX, EncryptionKey, Location, RATE_MB_S_DEFAULT, Retention, S3Location, Schedule,
};
use ranch_cli::error::CliError;
use ranch_config::{BackupConfig, Config, ConfigError, DECLARED_SECTIONS, NotifyConfig};
use ranch_platform::text_file;
use ranch_proto::history_retention::parse_period;
use toml_edit::DocumentMut;

use super::Declared;

impl Declared {
    /// Splits the text of `file` into its declarations, and the text for the machines.
    pub fn read(text: &str, file: &Path) -> Result<(Self, String), CliError> {
        let declared = Self::of(&Config::parse(text)?, file)?;
        if declared.is_empty() {
            return Ok((declared, text.to_owned()));
        }
        let mut rest: DocumentMut =
            text.parse().map_err(|error| invalid("the file", "malformed", &format!("{error}")))?;
        rest.retain(|name, _| DECLARED_SECTIONS.iter().all(|(section, _)| *section != name));
        Ok((declared, rest.to_string()))
    }

    /// The declarations in a configuration that was loaded from `file`.
    pub fn of(config: &Config, file: &Path) -> Result<Self, CliError> {
        let dir = file.parent().unwrap_or(file);
        let mut schedules = Vec::<Schedule>::new();
        for backup in config.backup.iter().flatten() {
            let schedule = schedule(backup, dir)?;
            if schedules.iter().any(|it| it.name == schedule.name) {
                return Err(invalid("[[backup]] to", &backup.to, "another [[backup]] has it too"));
            }
            schedules.push(schedule);
        }
        let webhook = config.notify.as_ref().map(|it| webhook(it, dir)).transpose()?;
        Ok(Self { schedules: config.backup.is_some().then_some(schedules), webhook })
    }
}

fn invalid(key: &str, value: &str, rule: &str) -> CliError {
    let (key, value, rule) = (key.to_owned(), format!("{value:?}"), rule.to_owned());
    ConfigError::Invalid { key, value, rule }.into()
}

fn seconds(key: &str, text: &str, range: RangeInclusive<u64>) -> Result<u64, CliError> {
    let rule = format!("it must be a period such as 10m, 1h or 1d, of at most {} s", range.end());
    parse_period(text).filter(|it| range.contains(it)).ok_or_else(|| invalid(key, text, &rule))
}

fn read_file(path: &Path) -> Result<String, CliError> {
    text_file::read(path).map_err(CliError::file("read", path))
}

fn schedule(backup: &BackupConfig, dir: &Path) -> Result<Schedule, CliError> {
    let every_s = seconds("[[backup]] every", &backup.every, 1..=EVERY_S_MAX)?;
    let [last, hourly, daily, monthly] =
        [backup.keep, backup.keep_hourly, backup.keep_daily, backup.keep_monthly]
            .map(|count| count.map(NonZeroU32::get));
    let retention = Retention { last, hourly, daily, monthly, interval_s: None };
    let has_rules = retention != Retention::default();
    if has_rules && backup.keep_all {
        return Err(invalid("[[backup]] keep_all", "true", "another `keep` setting limits it"));
    }
    let key = backup.encryption_key_file.as_ref().map(|it| EncryptionKey::read_file(&dir.join(it)));
    Ok(Schedule::new(
        &location(backup, dir)?,
        key.transpose()?.as_ref(),
        (has_rules || backup.keep_all).then_some(retention),
        backup.rate_mb_s.map_or(RATE_MB_S_DEFAULT, f64::from),
        every_s,
    )?)
}

fn location(backup: &BackupConfig, dir: &Path) -> Result<Location, CliError> {
    let wrong = |rule: &str| invalid("[[backup]] to", &backup.to, rule);
    match (backup.to.strip_prefix("s3://"), &backup.credentials_file) {
        (Some(bucket), Some(file)) => {
            let variables = variables(&dir.join(file))?;
            let bucket = S3Location::parse(bucket).map_err(wrong)?;
            Ok(Location::S3(bucket.with_variables(|name| variables.get(name).cloned())?))
        }
        (Some(_), None) => Err(wrong("object storage needs a credentials_file")),
        _ if !backup.to.starts_with('/') || backup.to.split('/').any(|name| name == "..") => {
            Err(wrong("it must be s3://BUCKET/PREFIX, or an absolute path without `..`"))
        }
        (None, Some(_)) => Err(wrong("a directory takes no credentials_file")),
        (None, None) => Ok(Location::Directory(backup.to.clone().into())),
    }
}

/// Reads lines such as `AWS_REGION=auto`, as a shell or systemd would.
fn variables(file: &Path) -> Result<BTreeMap<String, String>, CliError> {
    let mut variables = BTreeMap::new();
    for (number, line) in (1..).zip(read_file(file)?.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let pair = line.trim_start_matches("export ").split_once('=');
        let Some((name, value)) = pair.filter(|(name, _)| name.starts_with("AWS_")) else {
            let rule = format!("its line {number} is not of the form AWS_NAME=VALUE");
            return Err(invalid("[[backup]] credentials_file", &file.to_string_lossy(), &rule));
        };
        let (name, mut value) = (name.trim(), value.trim().trim_matches(['"', '\'']).to_owned());
        if matches!(name, "AWS_CA_BUNDLE" | "AWS_SHARED_CREDENTIALS_FILE") {
            value = file.with_file_name("").join(value).display().to_string();
        }
        variables.insert(name.to_owned(), value);
    }
    Ok(variables)
}

fn webhook(notify: &NotifyConfig, dir: &Path) -> Result<NotificationSettings, CliError> {
    let url = |key: &str, file: &Path| {
        let name = file.to_string_lossy();
        if name.is_empty() || name.contains("://") {
            return Err(invalid(key, "no file", "a URL is a secret: name the file that has it"));
        }
        let url = read_file(&dir.join(file))?.trim().to_owned();
        let is_url = url.starts_with("http://") || url.starts_with("https://");
        if !is_url || url.contains(char::is_whitespace) {
            return Err(invalid(key, &name, "that file must have one http:// or https:// URL"));
        }
        Ok(url)
    };
    let format = |name: &String| {
        let format = WebhookFormat::ALL.into_iter().find(|it| it.name() == name);
        format.ok_or_else(|| invalid("[notify] format", name, "it must be json, ntfy or slack"))
    };
    let hold_s = notify.hold.as_ref().map(|it| seconds("[notify] hold", it, 1..=HOLD_S_MAX));
    let heartbeat = notify.heartbeat_file.as_ref().map(|it| url("[notify] heartbeat_file", it));
    Ok(NotificationSettings {
        url: url("[notify] webhook_file", &notify.webhook_file)?,
        format: notify.format.as_ref().map(format).transpose()?,
        hold_s: hold_s.transpose()?,
        warnings: notify.warnings,
        heartbeat_url: heartbeat.transpose()?,
    })
}
