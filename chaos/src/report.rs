//! Saves the results of a run: history, faults, picture, logs and verdict.

use std::fmt::Write as _;
use std::path::Path;

use ranch_api::admin::Node;

use crate::error::HarnessError;
use crate::history;
use crate::plot;
use crate::run::{Outcome, Plan};
use crate::scenario::Promise;
use crate::states::States;
use crate::verdict::{isolation, latency};

/// The verdict as text, with its figures and the command that repeats the run.
#[must_use]
pub fn text(plan: &Plan, outcome: &Outcome) -> String {
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{}: {}", plan.scenario.name, plan.scenario.why);
    for promise in Promise::ALL {
        let found = outcome.verdicts.iter().find(|(judged, _)| *judged == promise);
        let _ = match found {
            Some((_, verdict)) => writeln!(text, "  {promise:<4?} {verdict}"),
            None => writeln!(text, "  {promise:<4?} not judged here"),
        };
    }
    if let Some(verdict) = &outcome.calm {
        let _ = writeln!(text, "  calm {verdict}");
    }
    text += &isolation::table(&outcome.turns, &outcome.history);
    for (kind, times) in &outcome.recovery {
        let kind = kind.map_or_else(|| "several at once".to_owned(), |kind| format!("{kind:?}"));
        let _ = writeln!(text, "  time without an acknowledged write, {kind}: {times}");
    }
    let States { groups, replicas, faults } = &outcome.states;
    let _ = writeln!(
        text,
        "  {replicas} replicas of {groups} groups compared, {} differ",
        faults.len()
    );
    for fault in faults {
        let _ = writeln!(text, "  DIVERGENT: {fault}");
    }
    for idle in outcome.faults.iter().filter(|fault| fault.is_ineffective()) {
        let _ = writeln!(text, "  {:?} of {:?} had no effect", idle.kind, idle.nodes);
    }
    for idle in &outcome.ineffective {
        let _ = writeln!(text, "  FAILED to take effect: {idle}");
    }
    for one in &outcome.unsupported {
        let _ = writeln!(text, "  omitted here: {one}");
    }
    if !outcome.history.is_empty() {
        let _ = writeln!(text, "  tier B: {}", outcome.sample);
        let [p50, p99, p999] =
            [0.5, 0.99, 0.999].map(|share| latency(&outcome.history, share).as_secs_f64() * 1e3);
        let _ = writeln!(text, "  latency p50 {p50:.1} ms, p99 {p99:.1} ms, p99.9 {p999:.1} ms");
    }
    let verdict = if outcome.is_good() { "every promise kept" } else { "FAILED" };
    let _ = writeln!(text, "  {verdict}; to run it again: {}", command(plan));
    text
}

/// The command that repeats the plan.
#[must_use]
pub fn command(plan: &Plan) -> String {
    let minutes = plan.duration.as_secs_f64() / 60.0;
    let Plan { scenario, seed, .. } = plan;
    let only = if scenario.only.is_empty() { "" } else { " --only " };
    let (name, names) = (&scenario.name, scenario.only.join(","));
    let cgroup = scenario.neighbour.as_ref().and_then(|neighbour| neighbour.cgroup.as_ref());
    let cgroup = cgroup.map(|dir| format!(" --cgroup {}", dir.display())).unwrap_or_default();
    format!("ranch-chaos run {name} --seed {seed} --minutes {minutes:.2}{only}{names}{cgroup}")
}

/// Saves history, faults, picture, verdict and logs in a directory.
///
/// # Errors
/// When a file cannot be written.
pub fn save(dir: &Path, plan: &Plan, outcome: &Outcome) -> Result<(), HarnessError> {
    save_as(dir, &command(plan), &text(plan, outcome), outcome, &[])
}

/// Like [`save`], with the given chart title, verdict and node names.
pub(crate) fn save_as(
    dir: &Path,
    title: &str,
    verdict: &str,
    outcome: &Outcome,
    nodes: &[Node],
) -> Result<(), HarnessError> {
    let doing = || format!("writing to {}", dir.display());
    std::fs::create_dir_all(dir).map_err(HarnessError::io(doing()))?;
    history::save(&dir.join("history.jsonl"), &outcome.history)?;
    let faults = serde_json::to_vec_pretty(&outcome.faults)
        .map_err(|error| HarnessError::io(doing())(error.into()))?;
    let picture = plot::svg(title, &outcome.history, &outcome.faults, nodes);
    for (name, bytes) in [
        ("faults.json", faults),
        ("latency.svg", picture.into_bytes()),
        ("verdict.txt", verdict.as_bytes().to_vec()),
    ] {
        std::fs::write(dir.join(name), bytes).map_err(HarnessError::io(doing()))?;
    }
    for (name, log) in &outcome.logs {
        let path = dir.join(format!("{name}.log"));
        std::fs::write(path, log).map_err(HarnessError::io(doing()))?;
    }
    Ok(())
}
