//! Sends the problems of `ranch status` to the operator's webhook.
//!
//! Every router runs this loop. [`notifier`] makes the decisions, and this file does their I/O. The
//! settings and the [ledger] are secret settings, so a survivor can read both without a majority.

mod alarm;
mod format;
mod heartbeat;
pub mod ledger;
pub mod notifier;
pub mod settings;
mod webhook;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use ranch_api::admin::{Check, Finding, Severity};
use ranch_platform::{atomic_file, host};
use ranch_proto::schema::{MetaCommand, MetaStatus, SetSecret, meta_command::Action};
use ranch_proto::{Directory, RequestId};
use ranch_router::toolkit::{App, DIRECTORY_TIMEOUT, ForwardError, date, truncate};
use tokio::time::Instant;

use self::heartbeat::Heartbeats;
use self::ledger::{Key, Ledger};
use self::notifier::{Message, Notifier, View};
use self::settings::Settings;
use self::webhook::WebhookError;
use crate::cluster::monitor::Monitor;
use crate::cluster::{backup, node_subject};

/// The name of the secret setting with the ledger.
const LEDGER: &str = "notifications.state";
/// The name of the secret setting with the [`Heartbeats`].
const HEARTBEATS: &str = "notifications.heartbeats";

/// Warnings that are sent like problems, because waiting for the problem costs data or service.
const URGENT_WARNINGS: &[Check] =
    &[Check::DISK_LOW, Check::BACKUP_OVERDUE, Check::SCHEDULE_MISSING, Check::TOLERANCE_LOST];

/// Maximum time between two looks at the status, and between two heartbeats. By default, Uptime
/// Kuma needs one heartbeat a minute, and healthchecks.io accepts five.
const INTERVAL_MAX: Duration = Duration::from_secs(15);
/// Maximum size of a problem's subject and message, in bytes.
const SUBJECT_BYTES_MAX: usize = 150;
const MESSAGE_BYTES_MAX: usize = 500;

/// Runs until it is dropped. It holds `sending` from a claim until the result is recorded.
pub async fn run(app: &App, monitor: &Monitor, sending: &tokio::sync::Mutex<()>) {
    loop {
        let (settings, revision) = load_settings(app).await;
        *monitor.notification_failure.lock() = (revision > Some(0) && settings.is_none())
            .then(|| "the notification settings are malformed".to_owned());
        *monitor.heartbeat_failure.lock() = None;
        let has_changed = |directory: &Directory| settings_revision(directory) != revision;
        let mut sender = settings.map(|it| Sender::new(app, monitor, it, revision));
        loop {
            let mut interval = Duration::from_hours(1);
            if let Some(sender) = &mut sender {
                Box::pin(sender.round(sending)).await;
                interval = (sender.settings.hold / 4).min(INTERVAL_MAX);
            }
            let next = Instant::now() + interval;
            if app.wait_for_directory(interval, has_changed).await {
                break;
            }
            // The wait ends early if the directory has lost its source.
            tokio::time::sleep_until(next).await;
        }
    }
}

/// 0 if there are no settings, and `None` if this router has reached no node since its start.
fn settings_revision(directory: &Directory) -> Option<u64> {
    directory.cluster.as_ref()?;
    Some(directory.notification_settings().map_or(0, |it| it.revision))
}

/// The settings and their revision. A file has the cluster's name and a copy of the settings, so
/// that a router can report nodes that never come back after a reboot.
async fn load_settings(app: &App) -> (Option<Settings>, Option<u64>) {
    let (name, setting) = {
        let directory = app.directory().read();
        let name = directory.cluster.as_ref().map(|it| it.name.clone());
        (name, directory.notification_settings().cloned().unwrap_or_default())
    };
    let file = app.options.identity.file.as_ref().map(|it| it.with_extension("settings"));
    let Some(name) = name else {
        let copy = file.and_then(|file| std::fs::read(file).ok()).unwrap_or_default();
        let (cluster, json): (String, String) = serde_json::from_slice(&copy).unwrap_or_default();
        return (Settings::parse(json.as_bytes()).map(|it| Settings { cluster, ..it }), None);
    };
    let settings = Settings::parse(&setting.value);
    match (file, &settings) {
        (Some(file), Some(_)) => {
            let copy = serde_json::json!([name, String::from_utf8_lossy(&setting.value)]);
            write_private(file, copy.to_string().into_bytes()).await;
        }
        // Usually, there is no file.
        (Some(file), None) => drop(std::fs::remove_file(file)),
        (None, _) => {}
    }
    (settings, Some(setting.revision))
}

/// Returns whether the file was written.
async fn write_private(path: PathBuf, bytes: Vec<u8>) -> bool {
    let written = host::spawn_blocking(move || atomic_file::write(&path, &bytes, 0o600)).await;
    if let Ok(Err(error)) = &written {
        tracing::warn!(%error, "cannot record notifications in the data directory");
    }
    matches!(written, Ok(Ok(())))
}

/// The stored ledger, plus the messages that this router has sent without a majority.
pub fn known_ledger(app: &App, settings: &Settings) -> Ledger {
    let unsaved = ledger_in_file(app, settings);
    stored_ledger(app, settings).0.merged(&unsaved)
}

fn ledger_in_file(app: &App, settings: &Settings) -> Ledger {
    let json = app.options.identity.file.as_ref().and_then(|path| std::fs::read(path).ok());
    Ledger::parse(&json.unwrap_or_default(), settings.destination)
}

/// The stored ledger and its revision.
fn stored_ledger(app: &App, settings: &Settings) -> (Ledger, u64) {
    let stored = app.directory().read().secrets.get(LEDGER).cloned().unwrap_or_default();
    (Ledger::parse(&stored.value, settings.destination), stored.revision)
}

/// One router's work for one revision of the settings.
struct Sender<'a> {
    app: &'a App,
    monitor: &'a Monitor,
    settings: Settings,
    revision: Option<u64>,
    notifier: Notifier,
    /// What this router's file contains.
    in_file: Ledger,
    last_view: Instant,
    next_heartbeat: Instant,
}

impl<'a> Sender<'a> {
    fn new(app: &'a App, monitor: &'a Monitor, settings: Settings, revision: Option<u64>) -> Self {
        let in_file = ledger_in_file(app, &settings);
        let notifier = Notifier::new(app.options.identity.id, settings.hold, in_file.clone());
        let (last_view, next_heartbeat) = (Instant::now(), Instant::now());
        Self { app, monitor, settings, revision, notifier, in_file, last_view, next_heartbeat }
    }

    async fn round(&mut self, sending: &tokio::sync::Mutex<()>) {
        let (cluster, routers) = self.monitor.cluster_and_routers(self.app).await;
        let now = Instant::now();
        let silent = cluster.nodes.iter().filter(|node| node.pid.is_none());
        let waiting = backup::awaiting_result(&self.app.directory().read(), date::now_ms());
        let view = View {
            now_ms: date::now_ms(),
            elapsed: now - std::mem::replace(&mut self.last_view, now),
            problems: problems(&cluster.checks, self.settings.warnings),
            findings: problems(&cluster.checks, true).into_keys().collect(),
            silent: silent.map(|node| node_subject(node.id, &node.name)).chain(waiting).collect(),
            has_majority: cluster.meta.is_some_and(|meta| meta.leader.is_some()),
            routers,
        };
        if settings_revision(&self.app.directory().read()) != self.revision {
            return;
        }
        let guard = sending.lock().await;
        let (stored, revision) = stored_ledger(self.app, &self.settings);
        if let Some(mut message) = self.notifier.observe(&view, &stored, revision) {
            format::fit(&mut message, self.settings.format);
            self.claim_and_send(&view, &message, &stored, revision).await;
        }
        let (stored, revision) = stored_ledger(self.app, &self.settings);
        let failure = stored.clone().merged(&self.notifier.unsaved).failure().cloned();
        self.monitor.notification_failure.lock().clone_from(&failure);
        // After a conflict or an error, the next round tries again.
        if view.has_majority
            && let Some(ledger) = self.notifier.update(&stored, view.now_ms)
            && matches!(self.store(LEDGER, ledger.to_json(), revision).await, Ok(true))
        {
            self.notifier.saved();
            self.write_file().await;
        }
        drop(guard);
        // Silence also tells the outside service of a cluster that may be unable to report.
        if self.settings.heartbeat.is_some() {
            self.beat(&view, view.has_majority && failure.is_none()).await;
        }
    }

    /// Sends a heartbeat if the cluster `works`, and it is this router's turn.
    async fn beat(&mut self, view: &View, works: bool) {
        let stored = self.app.directory().read().secrets.get(HEARTBEATS).cloned();
        let (stored, identity) = (stored.unwrap_or_default(), &self.app.options.identity);
        let old: Heartbeats = serde_json::from_slice(&stored.value).unwrap_or_default();
        let mut new = old.clone();
        if works && old.is_turn(identity.id, &view.routers) && self.last_view >= self.next_heartbeat
        {
            self.next_heartbeat = self.last_view + self.settings.hold.min(INTERVAL_MAX);
            let (error, name) = (self.settings.beat().await.err(), &identity.name);
            let failure =
                error.map(|it| format!("{name} cannot send heartbeats: the service {it}"));
            new.record(identity.id, failure);
        }
        if new != old {
            // After a conflict or an error, this router keeps its turn.
            let json = serde_json::to_vec(&new).unwrap_or_default();
            let _ = self.store(HEARTBEATS, json, stored.revision).await;
        }
        *self.monitor.heartbeat_failure.lock() = new.failure;
    }

    async fn claim_and_send(
        &mut self,
        view: &View,
        message: &Message,
        stored: &Ledger,
        revision: u64,
    ) {
        if view.has_majority {
            let claimed = self.store(LEDGER, self.notifier.claim(stored).to_json(), revision).await;
            // A meta group with a leader can still refuse changes, for example on a full disk.
            if !claimed.unwrap_or_else(|_| self.notifier.goes_unclaimed(view, message)) {
                return;
            }
        }
        let error = self.settings.send(self.app, message).await.err();
        let retry_after_ms = error.as_ref().map_or(0, WebhookError::retry_after_ms);
        let failure = error.map(|error| {
            format!("{} cannot notify: the webhook {error}", self.app.options.identity.name)
        });
        if let Some(failure) = &failure {
            tracing::warn!("{failure}");
        } else {
            let (event, problems) = (message.event, message.problems.len());
            tracing::info!(?event, problems, "sent a notification");
        }
        self.notifier.record(message, failure, retry_after_ms, stored, date::now_ms());
        self.write_file().await;
    }

    /// Replaces a secret setting. Returns false if another router has changed it.
    async fn store(&self, name: &str, json: Vec<u8>, revision: u64) -> Result<bool, ForwardError> {
        let (name, value) = (name.to_owned(), json.into());
        let action = Action::SetSecret(SetSecret { name, value, if_revision: Some(revision) });
        let request_id = RequestId::random_bytes();
        let command = MetaCommand { request_id, action: Some(action), ..<_>::default() };
        let result = self.app.forward.meta(command).await?;
        match result.status() {
            MetaStatus::MetaOk => {}
            MetaStatus::MetaExists => return Ok(false),
            _ => {
                tracing::warn!(reason = result.reason, "cannot record notifications");
                return Err(ForwardError::Unavailable);
            }
        }
        self.app.wait_for_directory(DIRECTORY_TIMEOUT, |it| it.epoch >= result.epoch).await;
        Ok(true)
    }

    /// Keeps the unsaved records across a restart. Without the file, an alarm may be repeated.
    async fn write_file(&mut self) {
        let Some(path) = self.app.options.identity.file.clone() else { return };
        if self.in_file == self.notifier.unsaved {
            return;
        }
        if write_private(path, self.notifier.unsaved.to_json()).await {
            self.in_file.clone_from(&self.notifier.unsaved);
        }
    }
}

/// One problem for each code and subject, however many shards or tenants have a finding.
fn problems(findings: &[Finding], with_warnings: bool) -> BTreeMap<Key, String> {
    let mut groups = BTreeMap::new();
    for finding in findings {
        let is_wanted = with_warnings
            || finding.severity == Severity::Problem
            || URGENT_WARNINGS.iter().any(|check| check.code == finding.code);
        // A failed heartbeat has the same code, and a subject.
        let is_about_webhook =
            finding.code == Check::NOTIFICATION_FAILED.code && finding.subject.is_empty();
        if is_wanted && !is_about_webhook {
            let key = Key::new(&finding.code, &one_line(&finding.subject, SUBJECT_BYTES_MAX));
            groups.entry(key).or_insert((&finding.message, 0_usize)).1 += 1;
        }
    }
    let describe = |(key, (first, count)): (Key, (&String, usize))| {
        let first = one_line(first, MESSAGE_BYTES_MAX);
        (key, if count == 1 { first } else { format!("{first} (and {} more)", count - 1) })
    };
    groups.into_iter().map(describe).collect()
}

fn one_line(text: &str, bytes_max: usize) -> String {
    truncate(text, bytes_max).replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_about_any_number_of_tenants_are_one_problem() {
        let finding = |id| Check::TENANT_MOVE_FAILING.finding(format!("tenant\n{id}"));
        let mut findings: Vec<_> = (0..100_000).map(finding).collect();
        findings.push(Check::SINGLE_COPY.finding(String::new()));
        findings.push(Check::NOTIFICATION_FAILED.finding(String::new()));
        let texts: Vec<_> = problems(&findings, false).into_values().collect();
        assert_eq!(texts, ["tenant 0 (and 99999 more)"]);
        assert_eq!(problems(&findings, true).len(), 2);
        let urgent = [Check::DISK_LOW, Check::BACKUP_OVERDUE].map(|it| it.finding(String::new()));
        assert_eq!(problems(&urgent, false).len(), 2);
    }
}
