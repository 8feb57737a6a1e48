//! R14: beside a loud tenant, no request of the quiet tenant fails, and no process exceeds its
//! memory limit. Latencies and the times of entries are reported but not judged, because they
//! depend on the machine.

use std::fmt::Write as _;
use std::ops::Range;

use super::{Verdict, latency};
use crate::history::{Operation, Outcome};
use crate::neighbour::{Neighbour, Turn};

/// Judges the turns of a run. `history` has the operations of the quiet tenant.
pub(super) fn judge(neighbour: &Neighbour, turns: &[Turn], history: &[Operation]) -> Verdict {
    let mut broken = Vec::new();
    let mut untested = Vec::new();
    for turn in turns {
        let name = name(turn);
        let failures = failures(turn, history);
        if let Some(first) = failures.first() {
            let count = failures.len();
            broken.push(format!("{name}: {count} requests of others failed, such as {first}"));
        }
        for (process, peak, limit) in [
            ("a node", turn.node_peak_mib, neighbour.node_memory_mb),
            ("the router", turn.router_peak_mib, neighbour.router_memory_mb),
        ] {
            match peak {
                None => broken.push(format!("{name}: {process} has ended")),
                Some(peak) if peak > limit => broken.push(format!(
                    "{name}: {process} exceeded its memory limit, with {peak} of {limit} MiB"
                )),
                Some(_) => {}
            }
        }
        let is_idle = turn.load.as_ref().is_some_and(|(_, achieved)| achieved.amount <= 0.0);
        if is_idle || sent_in(history, &turn.measured_us).next().is_none() {
            untested.push(name);
        }
    }
    if !broken.is_empty() {
        return Verdict::Broken(broken);
    }
    if !untested.is_empty() {
        return Verdict::NotShown(format!("a tenant achieved nothing in {}", untested.join(", ")));
    }
    let peak = |of: fn(&Turn) -> Option<u64>| turns.iter().filter_map(of).max().unwrap_or(0);
    Verdict::Kept(format!(
        "no failed request beside {} loads; at most {} of {} MiB in a node, {} of {} in the router",
        neighbour.loads.len(),
        peak(|turn| turn.node_peak_mib),
        neighbour.node_memory_mb,
        peak(|turn| turn.router_peak_mib),
        neighbour.router_memory_mb,
    ))
}

/// A table of the figures of each turn; empty without turns.
pub fn table(turns: &[Turn], history: &[Operation]) -> String {
    let p99_ms = |turn: &Turn| {
        let operations: Vec<_> = sent_in(history, &turn.measured_us).cloned().collect();
        latency(&operations, 0.99).as_secs_f64() * 1e3
    };
    let Some(alone_ms) = turns.first().map(p99_ms) else { return String::new() };
    let mut table = "  load               requests  failed   p99 ms  × alone  entry ms  \
                     node MiB  router MiB  loud tenant\n"
        .to_owned();
    for turn in turns {
        let mib =
            |peak: Option<u64>| peak.map_or_else(|| "ended".to_owned(), |mib| mib.to_string());
        let loud = turn.load.as_ref().map(|(load, achieved)| {
            let first = achieved.first_failure.as_ref();
            let failed = first.map(|first| format!(", {} failed ({first})", achieved.failures));
            let decimals = if achieved.amount < 10.0 { 2 } else { 0 };
            format!("{:.decimals$} {}{}", achieved.amount, load.unit(), failed.unwrap_or_default())
        });
        let p99_ms = p99_ms(turn);
        // Writing to a String cannot fail.
        let _ = writeln!(
            table,
            "  {:<17}  {:>8}  {:>6}  {p99_ms:>7.1}  {:>7.1}  {:>8}  {:>8}  {:>10}  {}",
            name(turn),
            sent_in(history, &turn.measured_us).count(),
            failures(turn, history).len(),
            p99_ms / alone_ms,
            turn.apply_ms_max.map_or_else(|| "-".to_owned(), |ms| format!("≤{ms:.0}")),
            mib(turn.node_peak_mib),
            mib(turn.router_peak_mib),
            loud.as_deref().unwrap_or("-"),
        );
    }
    table
}

fn name(turn: &Turn) -> &'static str {
    turn.load.as_ref().map_or("alone", |(load, _)| load.name())
}

fn sent_in<'a>(
    history: &'a [Operation],
    span_us: &'a Range<u64>,
) -> impl Iterator<Item = &'a Operation> {
    history.iter().filter(|operation| span_us.contains(&operation.invoked_us))
}

/// Every refusal counts, also 429 and 507: the quiet tenant is far from its own limits.
fn failures(turn: &Turn, history: &[Operation]) -> Vec<String> {
    let outcomes = sent_in(history, &turn.whole_us).map(|operation| &operation.outcome);
    let failed = outcomes
        .filter(|outcome| matches!(outcome, Outcome::Refused { .. } | Outcome::Unknown { .. }));
    failed.map(|outcome| format!("{outcome:?}")).chain(turn.failed_probes.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Action;
    use crate::neighbour::{Achieved, LoudLoad};
    use crate::scenario::Scenario;

    const SECOND: u64 = 1_000_000;

    fn write(second: u64, took_ms: u64, outcome: Outcome) -> Operation {
        let (at_us, action) = (second * SECOND, Action::Write(second.to_string()));
        let example = Operation::example(at_us, Some(at_us + took_ms * 1_000), action, outcome);
        Operation { tenant: "quiet".to_owned(), ..example }
    }

    /// The quiet tenant is alone for ten seconds. Then an import is prepared, and makes it slow.
    fn slow_but_isolated() -> (Vec<Turn>, Vec<Operation>) {
        let alone = Turn {
            whole_us: 0..10 * SECOND,
            measured_us: 0..10 * SECOND,
            node_peak_mib: Some(100),
            router_peak_mib: Some(20),
            ..Turn::default()
        };
        let import = Turn {
            load: Some((LoudLoad::Import, Achieved { amount: 5e4, ..Achieved::default() })),
            whole_us: 10 * SECOND..20 * SECOND,
            measured_us: 12 * SECOND..18 * SECOND,
            failed_probes: Vec::new(),
            node_peak_mib: Some(512),
            router_peak_mib: Some(512),
            apply_ms_max: Some(7.0),
        };
        let acked = |second, ms| write(second, ms, Outcome::Acked { revision: second });
        (vec![alone, import], vec![acked(1, 4), acked(11, 9_000), acked(13, 400)])
    }

    fn verdict(change: impl FnOnce(&mut Turn, &mut Vec<Operation>)) -> String {
        let neighbour = Scenario::find("noisy-neighbour").unwrap().neighbour.unwrap();
        let (mut turns, mut history) = slow_but_isolated();
        change(&mut turns[1], &mut history);
        judge(&neighbour, &turns, &history).to_string()
    }

    #[test]
    fn latency_is_reported_but_not_judged() {
        assert!(verdict(|_, _| {}).starts_with("kept"));
        let (turns, history) = slow_but_isolated();
        let table = table(&turns, &history);
        let row: Vec<_> = table.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(
            row,
            ["import", "1", "0", "400.0", "100.0", "≤7", "512", "512", "50000", "scrolls/s"]
        );
    }

    #[test]
    fn failed_requests_and_memory_break_the_promise() {
        let refused = write(19, 1, Outcome::Refused { status: 429 });
        let unknown = write(10, 1, Outcome::Unknown { status: None });
        for (verdict, expected) in [
            (verdict(|_, history| history.push(refused)), "1 requests of others failed"),
            (verdict(|_, history| history.push(unknown)), "1 requests of others failed"),
            (verdict(|turn, _| turn.failed_probes.push("503".into())), "such as 503"),
            (verdict(|turn, _| turn.node_peak_mib = Some(513)), "a node exceeded"),
            (verdict(|turn, _| turn.router_peak_mib = Some(513)), "the router exceeded"),
            (verdict(|turn, _| turn.node_peak_mib = None), "a node has ended"),
        ] {
            assert!(
                verdict.starts_with("BROKEN: import") && verdict.contains(expected),
                "{verdict}"
            );
        }
    }

    #[test]
    fn a_turn_in_which_a_tenant_did_nothing_shows_nothing() {
        let idle = verdict(|turn, _| turn.load = Some((LoudLoad::Regex, Achieved::default())));
        assert!(idle.starts_with("NOT SHOWN"), "{idle}");
        assert!(verdict(|_, history| history.truncate(2)).starts_with("NOT SHOWN"));
    }
}
