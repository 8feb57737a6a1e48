//! R3: the retry of a command that reads and writes gets the texts of its first answer.

use ranch_proto::Command;
use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::range_op::Kind::EraseHistory;
use ranch_proto::schema::{Op, OpResult, OpStatus};
use ranch_proto::versions::Feature;
use ranch_store::IDEMPOTENCY_MS;
use ranch_store::keys::Kind;

use crate::garbage::{erase, is_on_disk};
use crate::journal::rows_of;
use crate::parts_support::{Leader, file, noise};
use crate::ranges::range;
use crate::repeats::{age_shard, keyed};
use crate::support::*;

fn take(path: &str) -> Vec<Op> {
    vec![Op { reads_files: true, ..read(path) }, delete(path)]
}

/// Proposes what a leader would, until nothing is due.
fn clean_up(replica: &mut Replica, now_ms: u64) {
    for _ in 0..100 {
        let commands = replica.reader().cleanup_commands(now_ms).unwrap();
        if commands.is_empty() {
            return;
        }
        for command in commands {
            replica.run(now_ms, command);
        }
    }
    panic!("the cleanup does not end");
}

#[test]
fn a_retry_gets_what_it_has_read_whatever_happened_since() {
    let mut replica = Replica::new();
    let large = noise(1, 1 << 20);
    for op in [write("job", "feed"), file("photo", "\0\u{1}"), write("large", &large)] {
        replica.run(1, command(vec![op]).with_history_ms(0));
    }
    let own = [write("own", "first"), read("own"), append("own", "+"), read("own"), read("none")];
    let ops = [take("job"), take("photo"), vec![read("large")], own.into()].concat();
    let batch = keyed(1, 1, ops).with_history_ms(0);
    let texts = |results: &[OpResult]| -> Vec<_> {
        let reads = results.iter().filter(|result| result.text.is_some());
        reads.map(|it| (it.status, it.revision, it.text.clone(), it.media_type.clone())).collect()
    };
    // The first retry finds the texts only in the unwritten batch.
    let twice = replica.apply(&[entry(2, vec![batch.clone(), batch.clone()])]).concat();
    let first = texts(&twice[0].results);
    assert_eq!(first.len(), 5);
    assert!(texts(&twice[1].results) == first);
    replica.run(3, command(vec![write("job", "water"), delete("large"), write("none", "x")]));
    replica.reopen();
    assert!(texts(&replica.run(4, batch.clone()).results) == first, "by its request id");
    age_shard(&mut replica, 4, IDEMPOTENCY_MS);
    clean_up(&mut replica, IDEMPOTENCY_MS);
    assert!(texts(&replica.run(IDEMPOTENCY_MS, with_new_id(&batch)).results) == first, "by key");
    assert_eq!(replica.text("job").as_deref(), Some("water"));
}

#[test]
fn a_batch_in_steps_keeps_its_reads() {
    let (mut leader, paths) = (Leader::new(), || (0..600).map(|n| format!("jobs/{n}")));
    leader.run(&command(paths().map(|path| write(&path, &path)).collect()));
    let batch = keyed(1, 1, paths().flat_map(|path| take(&path)).collect());
    let first = leader.run(&batch).results;
    assert_eq!(first[1_198].text.as_deref(), Some(&b"jobs/599"[..]));
    assert!(
        leader.run(&batch).results == first && leader.run(&with_new_id(&batch)).results == first
    );
    leader.assert_clean_and_replicated();
}

#[test]
fn the_previous_cluster_version_keeps_nothing_and_returns_no_later_text() {
    let mut replica = Replica::new();
    let mut run = |command| replica.run_at(Feature::KeptReads.since() - 1, 1, command);
    run(command(vec![write("a", "first")]));
    let batch = command(vec![read("a"), write("b", "x")]);
    assert_eq!(run(batch.clone()).results, run(batch.clone()).results);
    run(command(vec![write("a", "later")]));
    let late = run(batch).results.remove(0);
    assert_eq!((late.status(), late.text), (OpStatus::OpAborted, None));
    assert_eq!(rows_of(&replica, Kind::KeptRead), 0);
}

#[test]
fn a_version_is_kept_once_however_often_it_is_read() {
    let mut replica = Replica::new();
    replica.op(write("settings", &noise(1, 100_000)));
    let batch = || command(vec![read("settings"), append("log", "x")]);
    replica.apply(&[entry(1_000, vec![batch(), batch()]), entry(1_000, vec![batch()])]);
    replica.run(1_000, batch());
    assert_eq!(rows_of(&replica, Kind::KeptRead), 1);
}

#[test]
fn a_tenant_at_its_limit_is_refused_until_its_texts_have_expired() {
    lower_on_this_thread(&[(Limit::KeptReadBytes, 2 << 20)]);
    let mut leader = Leader::new();
    for n in 0..5 {
        leader.propose(&command(vec![write(&format!("jobs/{n}"), &noise(n, 600_000))]));
    }
    let batches: Vec<_> = (0..5).map(|n| keyed(n, 1, take(&format!("jobs/{n}")))).collect();
    let answers: Vec<_> = batches.iter().map(|batch| leader.propose(batch).results).collect();
    let full = refused(OpStatus::OpKeptReadsFull, 0);
    assert!(answers[3][1].status() == OpStatus::OpOk && answers[4] == [full.clone(), full.clone()]);
    let in_steps = command((0..600).flat_map(|n| take(&format!("jobs/{n}"))).collect());
    assert_eq!(leader.run(&in_steps).results[0], full);
    assert!(leader.replica.text("jobs/4").is_some());
    assert!(leader.propose(&with_new_id(&batches[0])).results == answers[0], "a retry is served");
    assert_eq!(leader.propose(&command(vec![write("a", "x")])).results[0].status(), OpStatus::OpOk);
    let other = Command::atomic("ann", take("a"));
    assert_eq!(leader.propose(&other).results[0].status(), OpStatus::OpOk);

    let (replica, later_ms) = (&mut leader.replica, leader.now_ms + 2 * IDEMPOTENCY_MS);
    // The shard is idle meanwhile.
    (leader.now_ms..later_ms).step_by(15_000).for_each(|now_ms| clean_up(replica, now_ms));
    assert_eq!([Kind::KeptRead, Kind::KeptReadTotals].map(|kind| rows_of(replica, kind)), [0, 0]);
    assert!(replica.run(later_ms, with_new_id(&batches[4])).results[0].text.is_some());
}

#[test]
fn an_erasure_removes_the_kept_texts_from_the_disk() {
    let (mut replica, secrets) = (Replica::new(), [noise(1, 2_000), noise(2, 200_000)]);
    let batches = [command(take("secret")), command(take("secret"))];
    for (secret, batch) in secrets.iter().zip(&batches) {
        replica.op(write("secret", secret));
        replica.run(1_000, batch.clone());
    }
    replica.store().flush().unwrap();
    assert!(secrets.iter().all(|secret| is_on_disk(&replica, secret)));
    replica.run(1_000, range(EraseHistory, "secret", |_| ()));
    erase(&replica, u64::MAX, &secrets);
    let late = replica.run(1_000, batches[0].clone()).results.remove(0);
    assert_eq!((late.status(), late.text), (OpStatus::OpAborted, None));
}
