//! R14: however much has expired or must be dropped, one entry cleans up only a little of it, and
//! the following entries do the rest.

use ranch_proto::Command;
use ranch_proto::schema::{Idempotency, ShardEntry};
use ranch_proto::versions::{FORMATS, Feature};
use ranch_store::keys::Kind;
use ranch_store::{DEDUP_WINDOW_MS, IDEMPOTENCY_MS, STEP_MAX_MS};

use crate::journal::rows_of;
use crate::support::*;

const START: u64 = 1_000_000;
/// The last version whose entries have no such limits. Its replicas must still agree with ours.
const UNLIMITED: u32 = Feature::ShortCleanups.since() - 1;

fn apply(replica: &mut Replica, version: u32, stamp_ms: u64, commands: Vec<Command>) {
    replica.apply(&[ShardEntry { version, ..entry(stamp_ms, commands) }]);
}

/// Calls `step` until `count` stops falling, and returns how much each step has removed.
fn removed_by_steps(
    replica: &mut Replica,
    count: impl Fn(&mut Replica) -> u64,
    mut step: impl FnMut(&mut Replica),
) -> Vec<u64> {
    let mut left = count(replica);
    let remove = || {
        step(replica);
        let before = std::mem::replace(&mut left, count(replica));
        before.checked_sub(left).filter(|removed| *removed > 0)
    };
    std::iter::from_fn(remove).collect()
}

#[test]
fn request_ids_are_forgotten_little_by_little_after_a_pause() {
    for (version, expected) in [(UNLIMITED, &[24][..]), (FORMATS.max, &[4; 6])] {
        let mut replica = Replica::new();
        for _ in 0..40 {
            let commands = (0..256).map(|_| command(vec![delete("notes/a")]));
            apply(&mut replica, version, START, commands.collect());
        }
        let rows = |replica: &mut Replica| rows_of(replica, Kind::Dedup);
        let later = START + DEDUP_WINDOW_MS + 1;
        let step = |replica: &mut Replica| apply(replica, version, later, Vec::new());
        assert_eq!(removed_by_steps(&mut replica, rows, step), expected);
    }
}

#[test]
fn expired_idempotency_keys_are_deleted_little_by_little_also_after_a_restart() {
    let keyed = |number: u128| {
        let (key, content) = (number.to_be_bytes().to_vec().into(), vec![1; 16].into());
        let idempotency = Some(Idempotency { key, content });
        command(vec![write("notes/a", "x")]).with_idempotency(idempotency)
    };
    for (version, interval, expected) in
        [(UNLIMITED, 256, &[2_500][..]), (FORMATS.max, 16, &[1_024, 1_024, 452])]
    {
        let mut replica = Replica::new();
        apply(&mut replica, version, START, (0..2_500).map(keyed).collect());
        let late = START + IDEMPOTENCY_MS + STEP_MAX_MS;
        for stamp_ms in (START..=late).step_by(STEP_MAX_MS as usize) {
            apply(&mut replica, version, stamp_ms, Vec::new());
        }
        let rows = |replica: &mut Replica| rows_of(replica, Kind::Idempotent);
        let mut restarts = [false, true].into_iter().cycle();
        let step = |replica: &mut Replica| {
            if restarts.next() == Some(true) {
                replica.reopen();
            }
            replica.apply(&vec![ShardEntry { version, ..entry(late, Vec::new()) }; interval]);
        };
        assert_eq!(removed_by_steps(&mut replica, rows, step), expected);
    }
}

/// A replica with this many earlier versions of one size, and the bytes that each of them counts.
fn with_versions(count: usize, bytes: usize) -> (Replica, u64) {
    let mut replica = Replica::new();
    for round in 0..=count / 500 {
        let text = format!("{round:0bytes$}");
        let writes = (0..500).map(|n| write(&format!("notes/{n:03}"), &text));
        replica.run(START, command(writes.collect()));
    }
    let each = replica.reader().history_bytes() / count as u64;
    (replica, each)
}

fn history_bytes(replica: &mut Replica) -> u64 {
    replica.reader().history_bytes()
}

#[test]
fn an_entry_drops_few_expired_versions_and_fewer_large_ones() {
    for (count, bytes, dropped_max) in [(6_000, 2, 2_000), (2_000, 4_000, 500)] {
        let (mut replica, each) = with_versions(count, bytes);
        let expire = Command::expire_history(TENANT, Some(1));
        let step = |replica: &mut Replica| {
            apply(replica, FORMATS.max, START + 5_000, vec![expire.clone(); 10]);
        };
        let removed = removed_by_steps(&mut replica, history_bytes, step);
        assert!(removed.iter().all(|bytes| bytes / each <= dropped_max), "{removed:?} by {each}");
        assert_eq!(history_bytes(&mut replica), 0);
    }
}

#[test]
fn a_history_beyond_its_budget_is_dropped_faster_but_not_at_once() {
    let (mut replica, each) = with_versions(15_000, 2);
    let mut numbers = 0..500;
    let step = |replica: &mut Replica| {
        let deletion = delete(&format!("notes/{:03}", numbers.next().unwrap()));
        replica.run(START, command(vec![deletion]).dropping_history());
    };
    let removed = removed_by_steps(&mut replica, history_bytes, step);
    assert!((4_096..8_192).contains(&(removed[0] / each)), "{removed:?}");
    assert_eq!(history_bytes(&mut replica), 0);
}
