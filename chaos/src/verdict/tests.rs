//! Tests of verdicts on small histories.

use super::*;
use crate::history::Action;

const SECOND: u64 = 1_000_000;

/// One acknowledged write every 10 ms of these seconds.
fn writes(seconds: std::ops::Range<f64>) -> Vec<Operation> {
    #[allow(clippy::cast_sign_loss)]
    let ticks = (seconds.start * 100.0) as u64..(seconds.end * 100.0) as u64;
    ticks
        .map(|tick| {
            let (at_us, acked) = (tick * 10_000, Outcome::Acked { revision: tick });
            Operation::example(at_us, Some(at_us + 1_000), Action::Append(tick.to_string()), acked)
        })
        .collect()
}

fn fault(kind: FaultKind) -> FaultRecord {
    FaultRecord {
        kind,
        target: Target::Leader,
        nodes: vec![1],
        began_us: 2 * SECOND,
        healed_us: 3 * SECOND,
        calm_us: 3 * SECOND,
        episode: 0,
        effects: None,
        reported_ready: false,
        recovered_us: Some(4 * SECOND),
    }
}

/// All replicas compared and identical.
fn identical() -> States {
    States { groups: 2, replicas: 6, faults: Vec::new() }
}

fn judged(promise: Promise, history: &[Operation], faults: &[FaultRecord]) -> Verdict {
    let scenario = Scenario::find("kill-leader").unwrap();
    let evidence = Evidence {
        scenario: &scenario,
        history,
        violations: &[],
        faults,
        turns: &[],
        backups_detected: 0,
        states: &identical(),
        slack: 1.0,
    };
    evidence.verdict(promise)
}

#[test]
fn recovery_is_the_longest_gap_after_a_fault() {
    let history = [writes(0.0..2.0), writes(2.7..6.0)].concat();
    let kept = judged(Promise::R6, &history, &[fault(FaultKind::Kill)]);
    assert!(matches!(&kept, Verdict::Kept(figure) if figure.contains("max 0.701 s")), "{kept}");
    let late = [writes(0.0..2.0), writes(3.1..6.0)].concat();
    let broken = judged(Promise::R6, &late, &[fault(FaultKind::Kill)]);
    assert!(matches!(broken, Verdict::Broken(_)), "{broken}");
    let paused = judged(Promise::R6, &late, &[fault(FaultKind::Pause)]);
    assert!(matches!(paused, Verdict::Kept(_)), "a pause may take longer: {paused}");
}

#[test]
fn an_untested_promise_is_not_reported_as_kept() {
    for promise in [Promise::R1, Promise::R6, Promise::R7, Promise::R10] {
        assert!(matches!(judged(promise, &writes(0.0..5.0), &[]), Verdict::NotShown(_)));
    }
    let lost = [fault(FaultKind::LostDisk)];
    assert!(matches!(judged(Promise::R6, &writes(0.0..5.0), &lost), Verdict::NotShown(_)));
    assert!(matches!(judged(Promise::R1, &[], &lost), Verdict::NotShown(_)));
}

#[test]
fn a_ranch_that_does_not_heal_breaks_its_promise() {
    let history = writes(0.0..8.0);
    assert!(matches!(judged(Promise::R10, &history, &[fault(FaultKind::Kill)]), Verdict::Kept(_)));
    let never = FaultRecord { recovered_us: None, ..fault(FaultKind::Kill) };
    assert!(matches!(judged(Promise::R10, &history, &[never]), Verdict::Broken(_)));
    let silent = judged(Promise::R10, &writes(0.0..2.0), &[fault(FaultKind::Kill)]);
    assert!(matches!(&silent, Verdict::Broken(how) if how[0].contains("no write of t")));
}

#[test]
fn the_time_to_serve_starts_with_the_request() {
    let with_one_more = |from_s: u64, to_s: u64| {
        let mut history = writes(0.0..2.0);
        let (invoked_us, returned_us) = (from_s * SECOND, Some(to_s * SECOND));
        history.push(Operation { invoked_us, returned_us, ..history[0].clone() });
        judged(Promise::R10, &history, &[fault(FaultKind::Kill)])
    };
    // All faults are healed after 3 s.
    assert!(matches!(with_one_more(20, 21), Verdict::Kept(_)));
    assert!(matches!(with_one_more(4, 10), Verdict::Broken(_)), "it waited for 6 s");
    assert!(matches!(with_one_more(1, 9), Verdict::Broken(_)), "it has waited since it was healed");
}

#[test]
fn a_rolling_restart_must_not_fail_any_request() {
    let mut history = writes(0.0..8.0);
    let faults = [fault(FaultKind::Restart)];
    assert!(matches!(judged(Promise::R7, &history, &faults), Verdict::Kept(_)));
    history[5].outcome = Outcome::Refused { status: 503 };
    assert!(matches!(judged(Promise::R7, &history, &faults), Verdict::Broken(_)));
}

#[test]
fn a_violation_breaks_the_promise_it_is_about() {
    let scenario = Scenario::find("kill-leader").unwrap();
    let lost = Violation { promise: Some(Promise::R1), message: "x is lost".to_owned() };
    let (history, faults) = (writes(0.0..5.0), [fault(FaultKind::Kill)]);
    let evidence = Evidence {
        scenario: &scenario,
        history: &history,
        violations: &[lost],
        faults: &faults,
        turns: &[],
        backups_detected: 0,
        states: &identical(),
        slack: 1.0,
    };
    assert!(matches!(evidence.verdict(Promise::R1), Verdict::Broken(_)));
    assert!(matches!(evidence.verdict(Promise::R3), Verdict::Kept(_)));
}

#[test]
fn percentiles_are_of_the_nearest_rank() {
    let times = Times::of((1..=200).map(Duration::from_millis).collect());
    let all = [times.p50, times.p99, times.max].map(|time| time.as_millis());
    assert_eq!((times.count, all), (200, [100, 198, 200]));
    assert_eq!(Times::of(Vec::new()).max, Duration::ZERO);
}

#[test]
fn faults_that_do_nothing_fail_a_run_unless_they_are_few() {
    let scenario = Scenario::find("kill-leader").unwrap();
    let of = |effects: &[Option<u64>]| {
        let faults =
            effects.iter().map(|&effects| FaultRecord { effects, ..fault(FaultKind::Partition) });
        let kill = [fault(FaultKind::Kill)].into_iter();
        let faults: Vec<FaultRecord> = kill.cycle().take(30).chain(faults).collect();
        let (history, violations) = (&[][..], &[][..]);
        let scenario = &scenario;
        let (faults, states) = (&faults, &identical());
        Evidence {
            scenario,
            history,
            violations,
            faults,
            turns: &[],
            backups_detected: 0,
            states,
            slack: 1.0,
        }
        .ineffective()
    };
    assert_eq!(of(&[Some(0)]), ["Partition, 1 of 1"]);
    assert!(of(&[Some(1)]).is_empty() && of(&[None]).is_empty());
    let idle_once = |all: usize| [vec![Some(0)], vec![Some(3); all - 1]].concat();
    assert_eq!(of(&idle_once(9)), ["Partition, 1 of 9"]);
    assert!(of(&idle_once(10)).is_empty(), "kills are not counted for it");
}

#[test]
fn overlapping_faults_are_judged_together() {
    let first = fault(FaultKind::Partition);
    let calm_us = 7 * SECOND;
    let overlapping = [
        FaultRecord { calm_us, recovered_us: Some(8 * SECOND), ..first.clone() },
        FaultRecord { kind: FaultKind::Kill, calm_us, recovered_us: Some(8 * SECOND), ..first },
    ];
    let history = [writes(0.0..2.0), writes(7.5..9.0)].concat();
    let scenario = Scenario::find("kill-leader").unwrap();
    let faults = &overlapping;
    let evidence = Evidence {
        scenario: &scenario,
        history: &history,
        violations: &[],
        faults,
        turns: &[],
        backups_detected: 0,
        states: &identical(),
        slack: 1.0,
    };
    assert_eq!(evidence.recovery_times().keys().collect::<Vec<_>>(), [&None]);
    assert!(matches!(evidence.verdict(Promise::R10), Verdict::Kept(_)));
    assert!(matches!(evidence.verdict(Promise::R6), Verdict::NotShown(_)));
}

#[test]
fn quotas_are_judged_only_close_to_their_limit() {
    let faults = [fault(FaultKind::Kill)];
    let measured = |used_bytes| Operation {
        action: Action::Measure,
        outcome: Outcome::Measured { used_bytes, quota_bytes: Some(100) },
        ..writes(0.0..0.01)[0].clone()
    };
    let full = Operation { outcome: Outcome::Refused { status: 507 }, ..measured(0) };
    let of = |more: &[Operation]| judged(Promise::R5, &[&writes(0.0..1.0), more].concat(), &faults);
    assert!(matches!(of(&[measured(95), full.clone()]), Verdict::Kept(_)));
    assert!(matches!(of(&[measured(50), full]), Verdict::NotShown(_)));
    assert!(matches!(of(&[measured(95)]), Verdict::NotShown(_)));
}

#[test]
fn refused_input_and_unanswered_requests_are_judged() {
    let faults = [fault(FaultKind::Kill)];
    let mut history = writes(0.0..1.0);
    assert!(matches!(judged(Promise::R11, &history, &faults), Verdict::NotShown(_)));
    history[3].action = Action::Malformed("m".into());
    history[3].outcome = Outcome::Refused { status: 400 };
    assert!(matches!(judged(Promise::R11, &history, &faults), Verdict::Kept(_)));
    history.extend(writes(30.0..31.0));
    history[99].returned_us = None;
    assert!(matches!(judged(Promise::R11, &history, &faults), Verdict::Broken(_)));
}

#[test]
fn full_disks_must_refuse_writes_soon_and_recover_soon() {
    let full = FaultRecord { target: Target::All, ..fault(FaultKind::DiskFull) };
    let refused = |at: f64| Operation {
        outcome: Outcome::Refused { status: 507 },
        ..writes(at..at + 0.02).remove(0)
    };
    let read = |at: f64| Operation {
        action: Action::Read,
        outcome: Outcome::Seen { revision: None, tokens: Vec::new(), applied: None },
        ..writes(at..at + 0.02).remove(0)
    };
    let with = |more: &[Operation], back: f64| {
        let history = [&writes(0.0..2.0)[..], more, &writes(back..back + 1.0)].concat();
        judged(Promise::R8, &history, std::slice::from_ref(&full))
    };
    let good = with(&[refused(2.5), read(2.7)], 4.0);
    assert!(matches!(&good, Verdict::Kept(figure) if figure.contains("1 times")), "{good}");
    for (more, back) in
        [(&[read(2.7)][..], 4.0), (&[refused(2.5)], 4.0), (&[refused(2.5), read(2.7)], 14.0)]
    {
        assert!(matches!(with(more, back), Verdict::Broken(_)), "{more:?} {back}");
    }
    let one = judged(Promise::R8, &writes(0.0..5.0), &[fault(FaultKind::DiskFull)]);
    assert!(matches!(one, Verdict::NotShown(_)), "one full disk is no such test: {one}");
}

#[test]
fn every_restored_backup_must_be_detected() {
    let scenario = Scenario::find("stale-backup").unwrap();
    let (history, faults) = (writes(0.0..8.0), [fault(FaultKind::StaleBackup)]);
    let verdict = |backups_detected, states: &States| {
        let violations = &[];
        let evidence = Evidence {
            scenario: &scenario,
            history: &history,
            violations,
            faults: &faults,
            turns: &[],
            backups_detected,
            states,
            slack: 1.0,
        };
        evidence.verdict(Promise::R9)
    };
    assert!(matches!(verdict(0, &identical()), Verdict::Broken(_)));
    assert!(matches!(verdict(1, &identical()), Verdict::Kept(_)));
    assert!(matches!(verdict(1, &States::default()), Verdict::NotShown(_)), "not compared");
    let differ = States { faults: vec!["group 1 at entry 9: differ".to_owned()], ..identical() };
    assert!(matches!(verdict(1, &differ), Verdict::Broken(_)));
}

#[test]
fn writes_that_failed_without_a_majority_must_not_appear_later() {
    let failed = |token: &str, from: u64, to: u64| Operation {
        action: Action::Append(token.to_owned()),
        invoked_us: from * SECOND,
        returned_us: Some(to * SECOND),
        outcome: Outcome::Unknown { status: Some(503) },
        ..writes(0.0..0.01).remove(0)
    };
    let shows = |token: &str| Operation {
        action: Action::Read,
        invoked_us: 40 * SECOND,
        returned_us: Some(41 * SECOND),
        outcome: Outcome::Seen { revision: Some(1), tokens: vec![token.to_owned()], applied: None },
        ..writes(0.0..0.01).remove(0)
    };
    let gone = FaultRecord {
        target: Target::Majority,
        healed_us: 30 * SECOND,
        calm_us: 30 * SECOND,
        ..fault(FaultKind::Kill)
    };
    let mut history = writes(0.0..2.0);
    // Sent before the leader noticed, after that, and shortly before the majority returned.
    history.extend([failed("early", 3, 13), failed("late", 8, 18), failed("open", 25, 35)]);
    for (shown, is_kept) in [("early", true), ("late", false), ("open", true)] {
        let history = [history.clone(), vec![shows(shown)]].concat();
        let verdict = judged(Promise::R3, &history, std::slice::from_ref(&gone));
        assert_eq!(matches!(verdict, Verdict::Kept(_)), is_kept, "{shown}: {verdict}");
    }
    let ready = FaultRecord { reported_ready: true, ..gone };
    assert!(matches!(judged(Promise::R10, &history, &[ready]), Verdict::Broken(_)));
}
