//! Purges: nothing of the tenant stays, later commands for it are refused, and a new tenant with
//! the same id is independent of it.

use ranch_proto::schema::{
    CallMethod, CommandResult, MethodCalls, Op, OpStatus, ShardEntry, TenantCalls,
};
use ranch_proto::{Command, CommandKind};
use ranch_store::IDEMPOTENCY_MS;

use crate::support::*;

const AT: &str = "1.1.1/1.1.1/1.1.1";
/// An entry with an index that is a multiple of this begins a batch, and deletes expired rows.
const ALIGNED: u64 = 256;

fn put(generation: u64, ops: Vec<Op>) -> Command {
    of(generation, command(ops))
}

fn keyed(generation: u64, key: u8, op: Op) -> Command {
    of(generation, crate::repeats::keyed(key, 9, vec![op]))
}

fn status(result: &CommandResult) -> OpStatus {
    result.results[0].status()
}

fn scrolls() -> Vec<Op> {
    let phexts = ["index", "notes", "\u{1}"];
    let places = [AT, "13.13.13/13.13.13/13.13.13", "notes/todo"];
    let op = |phext: &str, at| Op { phext: phext.into(), ..write(at, "a text of some length") };
    phexts.iter().flat_map(|phext| places.map(|at| op(phext, at))).collect()
}

#[test]
fn a_purge_deletes_everything_of_one_tenant_and_nothing_of_others() {
    let mut replica = Replica::new();
    let neighbours = ["wil", "will-", "will0", "willi", "a", "z"];
    for tenant in neighbours {
        replica.run(1, Command::atomic(tenant, scrolls()));
    }
    let before = replica.rows();
    replica.run(2, put(7, scrolls()));
    replica.run(3, keyed(7, 1, append(AT, "more")));
    assert_eq!(replica.usage().scrolls, 9);
    let scrolls_before = replica.reader().scrolls();
    replica.run(4, purge(7));

    let usage = replica.usage();
    assert_eq!((usage.storage_bytes, usage.scrolls, usage.phexts, usage.revision), (0, 0, 0, 0));
    assert!(replica.reader().phexts(TENANT).unwrap().phexts.is_empty());
    assert_eq!(replica.text(AT), None);
    assert_eq!(replica.reader().scrolls(), scrolls_before - 9);
    // Two request ids, an expiry row, the ended generation and the last mark stay.
    assert_eq!(replica.rows().pairs, before.pairs + 2 + 1 + 1 + 1);
    for tenant in neighbours {
        assert_eq!(replica.reader().usage(tenant).unwrap().scrolls, 9, "{tenant}");
        assert_eq!(replica.reader().phexts(tenant).unwrap().phexts.len(), 3, "{tenant}");
    }
}

#[test]
fn commands_for_a_purged_generation_are_refused() {
    let mut replica = Replica::new();
    let first = put(7, vec![write(AT, "old")]);
    replica.run(1, first.clone());
    // One entry has a write, the purge, a late write, and one of the next generation.
    let commands = vec![
        put(7, vec![append(AT, "er")]),
        purge(7),
        put(7, vec![write(AT, "late")]),
        put(9, vec![write(AT, "too early")]),
    ];
    let answers = replica.apply(&[entry(2, commands)]).remove(0);
    assert_eq!(status(&answers[0]), OpStatus::OpOk);
    assert!(answers[1].results.is_empty());
    assert_eq!(status(&answers[2]), OpStatus::OpTenantGone);
    assert_eq!(status(&answers[3]), OpStatus::OpTenantGone);
    assert_eq!(replica.text(AT), None);

    for generation in [0, 1, 7] {
        let late = replica.run(3, put(generation, vec![write(AT, "late")]));
        assert_eq!(status(&late), OpStatus::OpTenantGone, "generation {generation}");
    }
    // This also holds for the retry of a command that was carried out.
    assert_eq!(status(&replica.run(4, first)), OpStatus::OpTenantGone);

    let new = replica.run(5, put(9, vec![write(AT, "new"), read(AT)]));
    assert_eq!(new.results, [ok(4, 3), ok_text(4, "new")], "no revision is used again");
    // A repeated purge does not affect the next generation.
    replica.run(6, purge(7));
    assert_eq!(replica.text(AT), Some("new".to_owned()));
    assert_eq!(replica.reader().generation(TENANT).unwrap(), 9);
    replica.run(7, purge(9));
    assert_eq!(replica.text(AT), None);
}

#[test]
fn a_tenant_without_rows_can_be_purged() {
    let mut replica = Replica::new();
    replica.run(1, purge(0));
    assert_eq!(status(&replica.run(2, put(0, vec![write(AT, "late")]))), OpStatus::OpTenantGone);
    assert_eq!(status(&replica.run(3, put(1, vec![write(AT, "new")]))), OpStatus::OpOk);
}

#[test]
fn idempotency_keys_of_a_purged_tenant_do_not_affect_its_successor() {
    let mut replica = Replica::new();
    let start = 1_000;
    replica.run(start, keyed(7, 1, append(AT, "old")));
    replica.run(start + 1, purge(7));
    let later = start + 60_000;
    let again = replica.run(later, keyed(9, 1, append(AT, "new")));
    assert!(!again.repeated_request, "the key belongs to another generation");
    // The old key expires and is deleted; the new one must still be known.
    let sweep = start + IDEMPOTENCY_MS + 1;
    assert!(sweep < later + IDEMPOTENCY_MS);
    // An entry ages its shard by at most a minute.
    let mut stamp = later;
    while stamp < sweep || replica.next <= ALIGNED {
        stamp = sweep.min(stamp + 60_000);
        replica.run(stamp, put(9, vec![read(AT)]));
    }
    let retry = replica.run(sweep, keyed(9, 1, append(AT, "new")));
    assert!(retry.repeated_request);
    assert_eq!(replica.text(AT), Some("new".to_owned()));
}

/// Entries around two purges, with one command each.
fn history() -> Vec<ShardEntry> {
    let commands = vec![
        put(3, scrolls()),
        keyed(3, 1, append(AT, "x")),
        put(1, scrolls()).for_tenant("other"),
        put(3, vec![write("2.1.1/1.1.1/1.1.1", "y"), delete(AT)]),
        purge(3),
        put(3, vec![write(AT, "late")]),
        put(5, vec![write(AT, "successor")]),
        keyed(5, 1, append(AT, "!")),
        put(1, vec![append(AT, "z")]).for_tenant("other"),
        purge(5),
        put(8, vec![append(AT, "third")]),
    ];
    let stamps = (1_000..).step_by(10);
    stamps.zip(commands).map(|(stamp_ms, command)| entry(stamp_ms, vec![command])).collect()
}

#[test]
fn rows_after_a_purge_do_not_depend_on_batches() {
    let history = history();
    let one_by_one = Replica::after(&history, 1);
    assert_eq!(one_by_one.text(AT), Some("third".to_owned()));
    for size in [2, 3, history.len()] {
        assert_eq!(
            Replica::after(&history, size).rows(),
            one_by_one.rows(),
            "in batches of {size}"
        );
    }
}

#[test]
fn a_crash_around_a_purge_does_not_change_the_rows() {
    let history = history();
    let calm = Replica::after(&history, 1);
    for flushed in 0..history.len() {
        for crashed in [flushed, flushed + 1, history.len()] {
            let mut replica = Replica::after(&history[..flushed], 1);
            replica.store().flush().unwrap();
            replica.apply(&history[flushed..crashed]);
            let next = usize::try_from(replica.crash()).unwrap();
            assert!((flushed..=crashed).contains(&next));
            replica.apply(&history[next..]);
            assert_eq!(replica.rows(), calm.rows(), "flushed at {flushed}, crashed at {crashed}");
            assert_eq!(replica.reader().scrolls(), calm.reader().scrolls());
        }
    }
}

#[test]
fn calls_of_a_purged_tenant_do_not_count_for_its_successor() {
    let mut replica = Replica::new();
    let report = |generation, count| {
        let made = vec![MethodCalls { method: CallMethod::Select.into(), count }];
        let calls =
            vec![TenantCalls { tenant: TENANT.into(), calls: made, generation, arrived: 0 }];
        Command::upkeep("", CommandKind::Calls(calls))
    };
    let counted = |replica: &Replica| {
        let usage = replica.usage();
        usage.calls.iter().map(|calls| calls.count).sum::<u64>()
    };
    replica.run(1, report(7, 5));
    assert_eq!(counted(&replica), 5);
    // Calls reported in the entry of the purge, or for the old generation after it, are dropped.
    replica.apply(&[entry(2, vec![report(7, 3), purge(7), report(7, 2), report(9, 1)])]);
    replica.run(3, report(7, 4));
    assert_eq!(counted(&replica), 0);
    replica.run(4, report(9, 1));
    assert_eq!(counted(&replica), 1);
}
