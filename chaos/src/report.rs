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
use crate::verdict::{Verdict, isolation, latency};

/// The verdict as text, with its figures and the command that repeats the run.
pub fn text(plan: &Plan, outcome: &Outcome) -> String {
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{}: {}", plan.scenario.name, plan.scenario.why);
    text += &verdict_lines(&outcome.verdicts, plan.slack);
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

/// A line for each verdict, and a hint if a busy machine can explain one.
fn verdict_lines(verdicts: &[(Promise, Verdict)], slack: f64) -> String {
    use Promise::{R6, R7, R8, R10, R17, R23};
    let (mut text, mut may_be_late) = (String::new(), false);
    for (promise, verdict) in verdicts {
        let _ = writeln!(text, "  {promise:?} ({}) {verdict}", promise.title());
        let has_time_limit = matches!(promise, R6 | R7 | R8 | R10 | R17 | R23);
        may_be_late |= has_time_limit && matches!(verdict, Verdict::Broken(_));
    }
    if may_be_late {
        let loads = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let load = loads.split_whitespace().next().unwrap_or("unknown");
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let _ = writeln!(
            text,
            "  a busy machine can miss a time limit (load average: {load}, cores: {cores}); if \
             nothing else is broken, use an idle machine, or raise --slack from {slack}"
        );
    }
    text
}

/// The command that repeats the plan.
pub fn command(plan: &Plan) -> String {
    let minutes = plan.duration.as_secs_f64() / 60.0;
    let Plan { scenario, seed, slack, .. } = plan;
    let only = if scenario.only.is_empty() { "" } else { " --only " };
    let (name, names) = (&scenario.name, scenario.only.join(","));
    let cgroup = scenario.neighbour.as_ref().and_then(|neighbour| neighbour.cgroup.as_ref());
    let cgroup = cgroup.map_or_default(|dir| format!(" --cgroup {}", dir.display()));
    let options = format!("--seed {seed} --minutes {minutes:.2} --slack {slack}");
    format!("ranch-chaos run {name} {options}{only}{names}{cgroup}")
}

/// Saves history, faults, picture, verdict and logs in a directory.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_is_named_and_only_a_time_limit_gets_a_hint_about_the_load() {
        let text = |promise| verdict_lines(&[(promise, Verdict::Broken(vec!["x".into()]))], 2.0);
        assert_eq!(text(Promise::R1), "  R1 (no acknowledged write is lost) BROKEN: x\n");
        let late = text(Promise::R6);
        assert!(late.contains("load average") && late.contains("--slack from 2"), "{late}");
    }
}
