//! Checks a drill's history, and describes the result for an operator. No I/O.

use std::fmt::Write as _;
use std::time::Duration;

use ranch_api::admin::Node;
use ranch_terminal::text;

use crate::check::check;
use crate::check::search::{Sampling, search};
use crate::fault::FaultKind;
use crate::history::Operation;
use crate::run::Outcome;
use crate::scenario::Promise;
use crate::verdict::{FaultRecord, Verdict, acks_by_tenant, gap};

const PROMISES: [(Promise, &str); 4] = [
    (Promise::R1, "no acknowledged write is lost"),
    (Promise::R2, "no read is stale"),
    (Promise::R3, "no write is applied twice"),
    (Promise::R4, "no tenant sees another's data"),
];

pub(super) fn judge(history: Vec<Operation>, faults: Vec<FaultRecord>) -> Outcome {
    let mut violations = check(&history).err().unwrap_or_default();
    violations.extend(search(&history, Sampling::default()).err().unwrap_or_default());
    let verdicts = PROMISES.map(|(promise, _)| {
        let broken = violations.iter().filter(|violation| violation.concerns(promise));
        (promise, Verdict::of_violations(broken.map(ToString::to_string).collect(), &history))
    });
    let ineffective = faults.iter().filter(|fault| fault.is_ineffective()).map(name).collect();
    Outcome { history, faults, verdicts: verdicts.into(), ineffective, ..Outcome::default() }
}

/// A row for each fault, and a line for each promise. The load ran until `ended_us`.
pub(super) fn text(outcome: &Outcome, nodes: &[Node], ended_us: u64) -> String {
    let mut acks = acks_by_tenant(&outcome.history);
    for acks in acks.values_mut() {
        // An outage that lasts until the end counts, too.
        acks.insert(acks.partition_point(|at| *at < ended_us), ended_us);
    }
    let downtime = |from_us, to_us| {
        let longest = acks.values().filter_map(|acks| gap(acks, from_us, to_us)).max();
        seconds(longest.unwrap_or(Duration::from_micros(to_us - from_us)))
    };
    let mut rows = vec![["FAULT", "NODE", "DOWNTIME", "RECOVERY"].map(str::to_owned).to_vec()];
    for (index, fault) in outcome.faults.iter().enumerate() {
        let next_us = outcome.faults.get(index + 1).map_or(u64::MAX, |next| next.began_us);
        let affected = nodes.iter().filter(|node| fault.nodes.contains(&node.id));
        let affected: Vec<_> = affected.map(|node| node.name.as_str()).collect();
        let recovery = match fault.recovered_us {
            _ if fault.is_ineffective() => "the fault had NO EFFECT".to_owned(),
            Some(at_us) => seconds(Duration::from_micros(at_us.saturating_sub(fault.healed_us))),
            None => "not observed".to_owned(),
        };
        rows.push(vec![
            name(fault),
            affected.join(","),
            downtime(fault.began_us, next_us),
            recovery,
        ]);
    }
    let mut text = format!("{}\n\n", text::table(&rows).trim_end());
    let _ = writeln!(text, "longest downtime: {}", downtime(0, u64::MAX));
    for ((_, promise), (_, verdict)) in PROMISES.iter().zip(&outcome.verdicts) {
        let _ = writeln!(text, "{promise}: {verdict}");
    }
    text
}

fn name(fault: &FaultRecord) -> String {
    match fault.kind {
        // In watch-only mode, the cause is unknown.
        FaultKind::Isolate => "outage".to_owned(),
        kind => format!("{kind:?}").to_lowercase(),
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}
