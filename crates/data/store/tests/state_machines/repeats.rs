//! Repeated commands, under the same request id or the same idempotency key.

use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::{Attempt, AttemptOrder, Idempotency, Op, OpStatus, ShardEntry, op};
use ranch_proto::versions::Feature;
use ranch_proto::{Command, CommandKind};
use ranch_store::keys::Kind;
use ranch_store::{DEDUP_WINDOW_MS, IDEMPOTENCY_MS, STEP_MAX_MS};

use crate::journal::rows_of;
use crate::support::*;

const A: &str = "1.1.1/1.1.1/1.1.1";
const B: &str = "1.1.1/1.1.1/1.1.2";

#[test]
fn a_retry_gets_the_first_answer_and_appends_once() {
    let mut replica = Replica::new();
    let first = command(vec![append(A, "once")]);
    let answer = replica.run(1, first.clone());
    assert!(!answer.repeated_request);
    replica.op(append(A, "+"));
    for reopened in [false, true] {
        if reopened {
            replica.reopen();
        }
        let again = replica.run(2, first.clone());
        assert!(again.repeated_request);
        assert_eq!(again.results, answer.results);
        assert_eq!(replica.text(A).as_deref(), Some("once+"));
    }
    // Twice in one entry, and twice in one batch.
    let second = command(vec![append(A, "!")]);
    let twice = entry(3, vec![second.clone(), second.clone()]);
    let answers = replica.apply(&[twice.clone(), twice]);
    let repeated: Vec<_> = answers.concat().iter().map(|a| a.repeated_request).collect();
    assert_eq!(repeated, [false, true, true, true]);
    assert_eq!(replica.text(A).as_deref(), Some("once+!"));
    // The first answer does not fit a command with another number of operations.
    let longer = first.with_kind(CommandKind::ops(vec![append(A, "?"); 2], false));
    assert_eq!(replica.run(4, longer).results, vec![refused(OpStatus::OpInvalid, 0); 2]);
}

#[test]
fn old_request_ids_are_forgotten_but_the_latest_are_kept() {
    let mut replica = Replica::new();
    let old = command(vec![append(A, "old")]);
    replica.run(1_000, old.clone());
    // With few commands since, the id is kept however old it is, because a clock may have jumped.
    replica.run(1_000 + 10 * DEDUP_WINDOW_MS, command(vec![append(B, "-")]));
    assert!(replica.run(1_000 + 10 * DEDUP_WINDOW_MS, old.clone()).repeated_request);
    let many = |stamp_ms| {
        let commands = (0..5_000).map(|_| command(vec![delete("9.9.9/9.9.9/9.9.9")]));
        entry(stamp_ms, commands.collect())
    };
    let later = 2_000 + 20 * DEDUP_WINDOW_MS;
    replica.apply(&[many(later)]);
    let rows = replica.rows().pairs;
    replica.apply(&[many(later + DEDUP_WINDOW_MS + 1)]);
    assert_eq!(replica.rows().pairs, rows, "one row came and one went");
    assert!(!replica.run(later + DEDUP_WINDOW_MS + 2, old).repeated_request);
    assert_eq!(replica.text(A).as_deref(), Some("oldold"));
}

#[test]
fn a_command_that_may_have_been_forgotten_is_refused() {
    let mut replica = Replica::new();
    replica.op(write(B, "before"));
    let known = replica.next - 1;
    let late = command(vec![append(A, "once")]).sent_after(known);
    replica.run(1_000, late.clone());
    assert!(replica.run(1_000, late.clone()).repeated_request);
    let many = |stamp_ms| {
        let commands = (0..5_000).map(|_| command(vec![delete("9.9.9/9.9.9/9.9.9")]));
        entry(stamp_ms, commands.collect())
    };
    replica.apply(&[many(2_000), many(2_000 + 2 * DEDUP_WINDOW_MS)]);
    for reopened in [false, true] {
        if reopened {
            replica.reopen();
        }
        let answer = replica.run(2_001 + 2 * DEDUP_WINDOW_MS, late.clone());
        assert_eq!(answer.results[0].status(), OpStatus::OpTooOld);
        assert_eq!(
            answer.index,
            replica.next - 1,
            "the answer names the entry after which a new command can be sent"
        );
        assert_eq!(replica.text(A).as_deref(), Some("once"));
    }
    let renewed = late.clone().sent_after(replica.next - 1);
    assert!(!replica.run(3_000 + 2 * DEDUP_WINDOW_MS, renewed).repeated_request);
    assert_eq!(
        replica.text(A).as_deref(),
        Some("onceonce"),
        "the sender decided to send it as a new command"
    );
}

#[test]
fn large_batches_do_not_displace_recent_request_ids() {
    let mut replica = Replica::new();
    replica.op(write(B, "before"));
    let known = replica.next - 1;
    let first = command(vec![append(A, "once")]).sent_after(known);
    let answer = replica.run(1_000, first.clone());
    for _ in 0..20 {
        replica.run(1_000, command(vec![delete("9.9.9/9.9.9/9.9.9"); 9_000]));
    }
    let again = replica.run(1_000, first);
    assert!(again.repeated_request, "the window holds 180,000 operations");
    assert_eq!(again.results, answer.results);
    assert_eq!(replica.text(A).as_deref(), Some("once"));
}

#[test]
fn commands_are_refused_by_their_age_from_cluster_version_3_on() {
    let mut replica = Replica::new();
    let mut run = |version, command| replica.run_at(version, 1_000, command).results[0].status();
    for _ in 0..3 {
        run(2, command(vec![write(B, "b")]));
    }
    let new = || command(vec![append(A, "x")]);
    assert_eq!(run(2, new().sent_after(0)), OpStatus::OpOk);
    assert_eq!(run(3, new().sent_after(0)), OpStatus::OpTooOld, "all earlier ids are forgotten");
    assert_eq!(run(3, new()), OpStatus::OpOk, "older routers do not set `sent_after`");
}

pub fn keyed(key: u8, content: u8, ops: Vec<Op>) -> Command {
    let idempotency = Idempotency { key: vec![key; 16].into(), content: vec![content; 16].into() };
    command(ops).with_idempotency(Some(idempotency))
}

#[test]
fn a_touch_of_a_missing_scroll_leaves_its_key_unused() {
    let touch = Op { kind: op::Kind::Touch.into(), ttl_ms: Some(60_000), ..read(A) };
    let since = Feature::RefusedTouches.since();
    for (version, revision) in [(since - 1, 0), (since, 1)] {
        let attempt = || keyed(1, 1, vec![touch.clone()]);
        let commands = vec![attempt(), command(vec![write(A, "x")]), attempt()];
        let mut replica = Replica::new();
        let clock = Some(replica.reader().expiry().entry_clock());
        let results = replica.apply(&[ShardEntry { version, clock, ..entry(1, commands) }]);
        let last = &results[0][2].results[0];
        assert_eq!((last.status(), last.revision), (OpStatus::OpOk, revision));
    }
}

/// A numbered attempt of a conditional write.
fn claim(key: u8, number: u64, if_revision: Option<u64>) -> Command {
    let own = Some(Attempt { number, ..Attempt::default() });
    let order = AttemptOrder { own, follows: None };
    keyed(key, 1, vec![Op { if_revision, ..write(A, "x") }]).with_order(order)
}

#[test]
fn replicas_agree_on_the_limit_of_refusals_while_a_row_is_deleted() {
    lower_on_this_thread(&[(Limit::IdempotencyMs, 10)]);
    let refusal = |key| claim(key, 1, Some(99));
    let mut entries = vec![entry(1, vec![refusal(0)])];
    entries.push(entry(20, (1..10).map(refusal).collect()));
    // Entry 16 deletes the expired row, which the database has until that batch ends.
    entries.resize(17, entry(20, Vec::new()));
    entries.push(entry(20, vec![refusal(0)]));
    let [singly, together] = [1, entries.len()].map(|size| {
        let mut replica = Replica::new();
        let results: Vec<_> = entries.chunks(size).flat_map(|it| replica.apply(it)).collect();
        assert_eq!(results[17][0].overtaken, Some(Box::default()), "batches of {size}");
        replica.rows()
    });
    assert_eq!(singly, together);
}

#[test]
fn a_tenant_records_only_so_many_refusals_and_each_stays_final() {
    // This leaves room for five.
    lower_on_this_thread(&[(Limit::IdempotencyMs, 10)]);
    let mut replica = Replica::new();
    replica.apply(&[entry(1, (0..20).map(|_| claim(0, 2, Some(99))).collect())]);
    let refusals: Vec<_> = (0..9).map(|key| claim(key, 2, Some(99))).collect();
    let results = replica.apply(&[entry(1, refusals.clone())]).concat();
    assert!(results[..5].iter().all(|it| it.results[0].status() == OpStatus::OpPreconditionFailed));
    assert!(results[5..].iter().all(|it| it.overtaken == Some(Box::default())));
    assert_eq!(rows_of(&replica, Kind::Idempotent), 5 + 1);
    replica.reopen();
    assert!(replica.run(1, claim(0, 1, None)).overtaken.is_some(), "an earlier attempt");
    for (stamp_ms, command, case) in [
        (1, claim(5, 2, Some(99)).for_tenant("ann"), "another tenant"),
        (1, claim(6, 3, None), "a write that succeeds"),
        (3, refusals[7].clone(), "a retry when there is room again"),
        (3, claim(0, 3, Some(99)), "a key that has a row"),
    ] {
        let result = replica.run(stamp_ms, command);
        assert!(result.overtaken.is_none() && !result.repeated_request, "{case}");
    }
}

#[test]
fn an_idempotency_key_applies_once() {
    let mut replica = Replica::new();
    let first = replica.run(1, keyed(1, 1, vec![append(A, "x")]));
    assert!(!first.repeated_request);
    // Within one batch, later, and after a restart.
    let batch =
        [entry(2, vec![keyed(2, 2, vec![append(A, "y")]), keyed(2, 2, vec![append(A, "y")])])];
    let answers = replica.apply(&batch).concat();
    assert_eq!((answers[0].repeated_request, answers[1].repeated_request), (false, true));
    replica.reopen();
    let again = replica.run(IDEMPOTENCY_MS, keyed(1, 1, vec![append(A, "x")]));
    assert!(again.repeated_request);
    assert_eq!(again.results, first.results);
    assert_eq!(replica.text(A).as_deref(), Some("xy"));
    let reused = replica.run(3, keyed(1, 9, vec![append(A, "z"), append(B, "z")]));
    assert!(reused.results.iter().all(|result| result.status() == OpStatus::OpKeyReused));
    assert_eq!(replica.text(A).as_deref(), Some("xy"));
    // Another tenant may use the same key.
    let other = keyed(1, 1, vec![append(A, "x")]).for_tenant("other");
    assert!(!replica.run(4, other).repeated_request);
}

/// Ages the shard, in steps that one entry can make.
pub fn age_shard(replica: &mut Replica, from_ms: u64, to_ms: u64) {
    for stamp_ms in (from_ms..to_ms).step_by(STEP_MAX_MS as usize).chain([to_ms]) {
        replica.apply(&[entry(stamp_ms, Vec::new())]);
    }
}

#[test]
fn a_clock_that_jumps_ahead_does_not_expire_idempotency_keys() {
    const YEAR_MS: u64 = 365 * 24 * 3_600_000;
    let mut replica = Replica::new();
    replica.run(1_000, keyed(1, 1, vec![append(A, "x")]));
    age_shard(&mut replica, YEAR_MS, YEAR_MS);
    replica.reopen();
    while replica.next <= 256 {
        replica.apply(&[entry(YEAR_MS, Vec::new())]);
    }
    assert!(replica.run(YEAR_MS, keyed(1, 1, vec![append(A, "x")])).repeated_request);
    assert!(
        replica.run(2_000, keyed(1, 1, vec![append(A, "x")])).repeated_request,
        "after the clock was set back"
    );
    assert_eq!(replica.text(A).as_deref(), Some("x"));
}

#[test]
fn expired_idempotency_keys_and_their_rows_are_deleted() {
    let mut replica = Replica::new();
    replica.run(1_000, keyed(1, 1, vec![append(A, "x")]));
    replica.run(1_000, keyed(2, 1, vec![append(A, "x")]));
    let late = 1_001 + IDEMPOTENCY_MS;
    age_shard(&mut replica, 1_000, late);
    // Key 1 is used again with other content. Its old expiry row must not delete the new row.
    assert!(!replica.run(late, keyed(1, 2, vec![append(A, "y")])).repeated_request);
    let rows = replica.rows().pairs;
    while replica.next <= 256 {
        let none = entry(late, Vec::new());
        replica.apply(&[none]);
    }
    assert_eq!(replica.rows().pairs, rows - 2, "key 2 and its expiry are gone");
    assert!(replica.run(late, keyed(1, 2, vec![append(A, "y")])).repeated_request);
    assert!(!replica.run(late, keyed(2, 1, vec![append(A, "z")])).repeated_request);
}
