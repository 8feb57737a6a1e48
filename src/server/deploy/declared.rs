//! The backup schedules and the webhook that `ranch.toml` declares.
//!
//! They are state of the cluster, so machines never get these sections, and release 0.9.0 would
//! reject them. Secrets travel only in a [`Request`]. Plans compare their fingerprints, and print
//! neither.

mod read;
pub mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use ranch_api::admin::{ClusterResponse, HOLD_S_DEFAULT, NotificationSettings};
use ranch_backup::{Schedule, fingerprint};
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::output;
use ranch_config::NodeConfig;
use ranch_terminal::notice;
use serde::{Deserialize, Serialize};

use request::{Reply, Request};

/// Values by their keys in the file. A key that ends with `_file` has a fingerprint, or `none`.
type Settings = BTreeMap<String, String>;

/// Sends a request's JSON to a node's machine, and returns what that has printed.
pub trait Ask: AsyncFn(&NodeConfig, &str) -> Result<String, CliError> {}

impl<T: AsyncFn(&NodeConfig, &str) -> Result<String, CliError>> Ask for T {}

#[derive(Debug, thiserror::Error)]
#[error("cannot {what}: {reason}")]
struct NotApplied {
    what: String,
    reason: String,
}

impl CommandError for NotApplied {}

/// What a file declares. `None` leaves that part of the cluster alone.
#[derive(Default)]
pub struct Declared {
    schedules: Option<Vec<Schedule>>,
    webhook: Option<NotificationSettings>,
}

/// What the cluster has. Settings that a machine cannot tell are absent.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Current {
    /// Includes the schedules that a restore has left out, without settings.
    schedules: BTreeMap<String, Settings>,
    webhook: Option<Settings>,
}

/// One step towards the declared state, with the settings that differ.
pub struct Change {
    request: Request,
    differences: Vec<String>,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.request, self.differences.join(", "))
    }
}

impl Declared {
    pub fn is_empty(&self) -> bool {
        self.schedules.is_none() && self.webhook.is_none()
    }

    /// The difference between the cluster and the file. Schedules end only after all others are
    /// set, so that a failure leaves no cluster without backups.
    pub fn changes(&self, current: &Current) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut add = |request, differences: Vec<String>| {
            changes.extend((!differences.is_empty()).then_some(Change { request, differences }));
        };
        if let Some(webhook) = &self.webhook {
            let differences = differences(current.webhook.as_ref(), &describe(webhook));
            add(Request::Notify(webhook.clone()), differences);
        }
        let Some(schedules) = &self.schedules else { return changes };
        for schedule in schedules {
            let request = Request::Schedule { schedule: schedule.clone(), may_create: false };
            add(request, differences(current.schedules.get(&schedule.name), &schedule.describe()));
        }
        for name in current.schedules.keys() {
            if schedules.iter().all(|it| it.name != *name) {
                let reason = "the file does not declare it; its backups stay".to_owned();
                add(Request::Forget { name: name.clone() }, vec![reason]);
            }
        }
        changes
    }

    /// The schedules whose next run would prune backups that their present rules keep.
    pub fn prunings(&self, current: &Current) -> Vec<String> {
        let pruning = |schedule: &Schedule| {
            let name = &schedule.name;
            let (old, new) = (current.schedules.get(name)?.get("keep")?, schedule.describe());
            let new = new.get("keep").filter(|new| keeps_less(old, new))?;
            Some(format!("backups in {name} are deleted, because it keeps {new} instead of {old}"))
        };
        self.schedules.iter().flatten().filter_map(pruning).collect()
    }

    /// Reads the cluster's state for a plan. A failure must not prevent the repair of a cluster.
    pub async fn survey(&self, nodes: &[&NodeConfig], ask: &impl Ask) -> Current {
        let current = self.read_current(nodes, ask).await;
        current.inspect_err(|error| notice(&error.to_string())).unwrap_or_default()
    }

    /// Makes the cluster match the file. Its machines must have this binary.
    pub async fn apply(&self, nodes: &[&NodeConfig], ask: &impl Ask) -> Result<(), CliError> {
        for Change { mut request, .. } in self.changes(&self.read_current(nodes, ask).await?) {
            // A machine that has a schedule's directory goes before one that would create it.
            if send(&request, nodes, ask).await?.is_none()
                && let Request::Schedule { may_create, .. } = &mut request
            {
                *may_create = true;
                send(&request, nodes, ask).await?;
            }
            output::line(&format!("done: {request}"))?;
        }
        Ok(())
    }

    async fn read_current(
        &self,
        nodes: &[&NodeConfig],
        ask: &impl Ask,
    ) -> Result<Current, CliError> {
        if self.is_empty() {
            return Ok(Current::default());
        }
        let names = self.schedules.iter().flatten().map(|it| it.name.clone()).collect();
        Ok(match send(&Request::Survey { names }, nodes, ask).await? {
            Some(Reply::Current(current)) => current,
            _ => Current::default(),
        })
    }
}

/// Tries the machines in turn. `None` if none has the schedule's directory.
async fn send(
    request: &Request,
    nodes: &[&NodeConfig],
    ask: &impl Ask,
) -> Result<Option<Reply>, CliError> {
    let failed = |reason| NotApplied { what: request.to_string(), reason };
    let json = serde_json::to_string(request).map_err(|error| failed(error.to_string()))?;
    let mut first_failure = None;
    for node in nodes {
        let printed = ask(node, &json).await.unwrap_or_else(|error| error.to_string());
        let (notices, last) = printed.trim().rsplit_once('\n').unwrap_or(("", &printed));
        match serde_json::from_str(last).ok().or_else(|| of_previous_release(last)) {
            Some(Reply::NoDirectory) => {}
            Some(reply) => {
                notices.lines().for_each(|line| notice(&format!("{}: {line}", node.name)));
                return Ok(Some(reply));
            }
            None => {
                let reason = printed.trim().replace("ranch: ", "").replace('\n', "; ");
                first_failure.get_or_insert(format!("{}: {reason}", node.name));
            }
        }
    }
    first_failure.map_or(Ok(None), |reason| Err(failed(reason).into()))
}

/// A machine without `ranch step declared` prints its status, which has the schedules' intervals.
fn of_previous_release(status: &str) -> Option<Reply> {
    let backup = serde_json::from_str::<ClusterResponse>(status).ok()?.cluster.backup?;
    let schedules = backup.repositories.into_iter().filter_map(|it| {
        Some((it.name, Settings::from([("every".to_owned(), format!("{} s", it.every_s?))])))
    });
    Some(Reply::Current(Current { schedules: schedules.collect(), webhook: None }))
}

fn describe(webhook: &NotificationSettings) -> Settings {
    let settings = [
        ("webhook_file", fingerprint(Some(&webhook.url))),
        ("heartbeat_file", fingerprint(webhook.heartbeat_url.as_deref())),
        ("format", webhook.format.map_or("by URL", |it| it.name()).to_owned()),
        ("hold", format!("{} s", webhook.hold_s.unwrap_or(HOLD_S_DEFAULT))),
        ("warnings", webhook.warnings.to_string()),
    ];
    settings.map(|(key, value)| (key.to_owned(), value)).into()
}

/// Compares rules such as `7 newest + 12 monthly`, or `all`.
fn keeps_less(old: &str, new: &str) -> bool {
    let count = |rules: &str, kind: &str| -> Option<u32> {
        rules.split(" + ").find_map(|it| it.strip_suffix(kind)?.trim().parse().ok())
    };
    let mut kinds = old.split(" + ").filter_map(|it| Some(it.split_once(' ')?.1));
    new != "all" && (old == "all" || kinds.any(|kind| count(new, kind) < count(old, kind)))
}

fn differences(old: Option<&Settings>, new: &Settings) -> Vec<String> {
    let differ = |(key, new): (&String, &String)| {
        let is_secret = |value: &str| key.ends_with("_file") && value != "none";
        let shown = if is_secret(new) { "new secret" } else { new };
        match old.and_then(|old| old.get(key)) {
            Some(old) if old == new => None,
            Some(old) if is_secret(old) => Some(format!("{key} old secret -> {shown}")),
            Some(old) => Some(format!("{key} {old} -> {shown}")),
            None => Some(format!("{key} = {shown}")),
        }
    };
    new.iter().filter_map(differ).collect()
}
