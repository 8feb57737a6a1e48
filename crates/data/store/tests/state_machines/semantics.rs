//! Atomicity, usage, limits and malformed commands. `ranch-model` checks results of operations.

use ranch_proto::Command;
use ranch_proto::schema::{GetScroll, Idempotency, Op, OpStatus, Usage, read_reply, read_request};
use ranch_proto::sizes::{SCROLL_COST, SCROLL_MAX};
use ranch_store::StateError;

use crate::support::*;

const A: &str = "1.1.1/1.1.1/1.1.1";
const B: &str = "1.1.1/1.1.1/1.1.2";

#[test]
fn an_atomic_command_is_all_or_nothing() {
    let mut replica = Replica::new();
    replica.op(append(A, "a"));
    replica.op(append(A, "b"));
    let before = (replica.usage(), replica.rows().pairs);
    let ops = vec![
        append(A, "c"),
        append(A, "d"),
        write(B, "new"),
        delete(A),
        write("2.1.1/1.1.1/1.1.1", "other"),
        at_revision(99, write(B, "x")),
        read(A),
    ];
    let results = replica.run(9, command(ops)).results;
    let aborted = refused(OpStatus::OpAborted, 0);
    assert_eq!(results[5], refused(OpStatus::OpPreconditionFailed, 4 + 1));
    assert!(results.iter().enumerate().all(|(at, result)| at == 5 || *result == aborted));
    assert_eq!(replica.text(A).as_deref(), Some("ab"));
    assert_eq!(replica.text(B), None);
    // Only the request id is new.
    assert_eq!((replica.usage(), replica.rows().pairs), (before.0, before.1 + 1));
    assert_eq!(replica.op(append(A, "c")), ok(3, 1), "an aborted command uses no revision");
}

#[test]
fn usage_is_exact() {
    let mut replica = Replica::new();
    replica.run(50, command(vec![write(A, "12345"), write(B, "1")]));
    let other = Op { phext: "other".into(), ..write(A, "123") };
    replica.run(70, command(vec![other.clone()]));
    let expected = Usage {
        storage_bytes: 9 + 3 * SCROLL_COST,
        scrolls: 3,
        phexts: 2,
        revision: 3,
        last_write_ms: 70,
        ..Usage::default()
    };
    assert_eq!(replica.usage(), expected);
    assert_eq!((replica.reader().scrolls(), replica.reader().last_write_ms()), (3, 70));
    replica.run(80, command(vec![Op { phext: "other".into(), ..delete(A) }, write(B, "")]));
    let phexts = replica.reader().phexts(TENANT).unwrap().phexts;
    assert_eq!(phexts.len(), 1, "a phext without scrolls is gone");
    assert_eq!((phexts[0].scrolls, phexts[0].storage_bytes), (1, 5 + SCROLL_COST));
    assert_eq!(replica.usage().storage_bytes, 5 + SCROLL_COST);
    replica.run(90, command(vec![delete(A)]));
    let history_bytes = 9 + 3 * SCROLL_COST;
    let empty = Usage { revision: 6, last_write_ms: 90, history_bytes, ..Usage::default() };
    assert_eq!(replica.usage(), empty, "revisions continue after all scrolls are deleted");
    replica.reopen();
    assert_eq!(replica.usage(), empty);
    assert_eq!(replica.reader().scrolls(), 0);
}

#[test]
fn a_scroll_keeps_the_time_of_its_creation_and_the_last_write_never_goes_back() {
    let mut replica = Replica::new();
    for (stamp_ms, op, created_ms, last_write_ms) in [
        (50, write(A, "a"), 50, 50),
        (70, append(A, "b"), 50, 70),
        (60, write(A, "c"), 50, 70),
        (80, append(A, ""), 50, 70),
    ] {
        replica.run(stamp_ms, command(vec![op]));
        let (header, _) = replica.reader().get(TENANT, PHEXT, &key(A)).unwrap().unwrap();
        assert_eq!((header.created_ms, replica.usage().last_write_ms), (created_ms, last_write_ms));
    }
}

fn limited(quota_bytes: u64, ops: Vec<Op>) -> Command {
    command(ops).with_quota(quota_bytes)
}

#[test]
fn the_quota_is_exact_and_allows_shrinking() {
    let mut replica = Replica::new();
    let over = refused(OpStatus::OpQuotaExceeded, 0);
    let quota = 10 + SCROLL_COST;
    let run =
        |replica: &mut Replica, op| replica.run(1, limited(quota, vec![op])).results.remove(0);
    assert_eq!(run(&mut replica, write(A, "12345678901")), over);
    assert_eq!(run(&mut replica, write(A, "1234567890")), ok(1, 10), "exactly full");
    assert_eq!(run(&mut replica, append(A, "1")), refused(OpStatus::OpQuotaExceeded, 1));
    assert_eq!(run(&mut replica, write(B, "1")), over);
    assert_eq!(
        run(&mut replica, write(A, "abcdefghij")),
        ok(2, 10),
        "an equally large text is allowed"
    );
    // After the quota is lowered, only growing is refused.
    let low = |op| limited(5, vec![op]);
    assert_eq!(replica.run(1, low(write(A, "123456789"))).results[0], ok(3, 9));
    let refusal = refused(OpStatus::OpQuotaExceeded, 3);
    assert_eq!(replica.run(1, low(append(A, "x"))).results[0], refusal);
    let for_good = ranch_proto::schema::OpResult { is_final: true, ..ok(4, 9) };
    assert_eq!(replica.run(1, low(delete(A))).results[0], for_good);
    assert_eq!(run(&mut replica, write(B, "1234567890")), ok(5, 10), "deleting frees quota");
}

#[test]
fn scroll_sizes_are_limited() {
    let mut replica = Replica::new();
    let mut limited = |limit: Option<u64>, op: Op| {
        let command = command(vec![op]).with_scroll_max(limit);
        replica.run(1, command).results.remove(0)
    };
    let too_large = |revision| refused(OpStatus::OpTooLarge, revision);
    assert_eq!(limited(Some(10), write(A, "12345678901")), too_large(0));
    assert_eq!(limited(Some(10), write(A, "1234567890")), ok(1, 10));
    assert_eq!(limited(Some(10), append(A, "x")), too_large(1));
    assert_eq!(limited(Some(11), append(A, "x")), ok(2, 1));
    // After the limit is lowered, large scrolls can still shrink.
    assert_eq!(limited(Some(5), append(A, "x")), too_large(2));
    assert_eq!(limited(Some(5), write(A, "x")), ok(3, 1));
    // The default is 4 MiB, and no limit exceeds that of the storage format.
    let text = |bytes: u64| "x".repeat(usize::try_from(bytes).unwrap());
    assert_eq!(limited(None, write(A, &text(4 << 20))), ok(4, 4 << 20));
    assert_eq!(limited(None, append(A, "x")), too_large(4));
    assert_eq!(limited(Some(u64::MAX), write(A, &text(SCROLL_MAX))), ok(5, SCROLL_MAX));
    assert_eq!(limited(Some(u64::MAX), append(A, "x")), too_large(5));
}

#[test]
fn malformed_commands_are_refused_and_change_nothing() {
    let mut replica = Replica::new();
    let good = || write(A, "x");
    let not_utf8 = Op { text: vec![0xFF].into(), ..good() };
    let malformed = [
        Command { request_id: vec![1; 15].into(), ..command(vec![good()]) },
        Command::atomic("a\0b", vec![good()]),
        Command::atomic("", vec![good()]),
        command(vec![Op { phext: "a\0b".into(), ..good() }]),
        command(vec![Op { phext: String::new(), ..good() }]),
        command(vec![Op { phext: "p".repeat(201), ..good() }]),
        command(vec![Op { coordinate: vec![1, 2, 3].into(), ..good() }]),
        command(vec![Op { kind: 0, ..good() }]),
        command(vec![Op { kind: 77, ..good() }]),
        command(vec![not_utf8]),
        command(vec![good()]).with_idempotency(Some(Idempotency {
            key: vec![1].into(),
            content: vec![1; 16].into(),
        })),
    ];
    for bad in malformed {
        let results = replica.run(1, bad.clone()).results;
        assert_eq!(results, [refused(OpStatus::OpInvalid, 0)], "{bad:?}");
    }
    assert_eq!(replica.usage(), Usage::default());
    assert_eq!(replica.reader().scrolls(), 0);
}

#[test]
fn entries_of_an_unknown_version_or_out_of_order_are_errors() {
    let mut replica = Replica::new();
    replica.op(write(A, "a"));
    let version = ranch_proto::versions::FORMATS.max + 1;
    let future = ranch_proto::schema::ShardEntry { version, ..entry(1, Vec::new()) };
    let error = replica.machine().replay([normal(1, &future)]).unwrap_err();
    assert!(
        matches!(error, StateError::UnknownEntryVersion { index: 1, found, .. } if found == version)
    );
    let mut replica = Replica::new();
    replica.op(write(A, "a"));
    for index in [0, 2] {
        let error = replica.machine().replay([normal(index, &entry(1, Vec::new()))]).unwrap_err();
        assert!(matches!(error, StateError::OutOfOrder { applied: 0, .. }), "{error}");
    }
}

/// A long read relies on both bounds when it continues at another replica.
#[test]
fn a_reply_states_which_concurrent_entries_it_may_show() {
    let mut replica = Replica::new();
    let reader = replica.reader().clone();
    let mut write_index = move || replica.op(write(A, &replica.next.to_string()));
    write_index();
    let get = GetScroll { phext: PHEXT.into(), coordinate: key(A).into() };
    let request = request(read_request::Kind::Get(get));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for _ in 0..1_000 {
                write_index();
            }
        });
        while !writer.is_finished() {
            let reply = reader.read(&request).unwrap();
            let Some(read_reply::Kind::Get(found)) = reply.kind else { panic!("no scroll") };
            let text = found.scroll.unwrap().text.unwrap();
            let index: u64 = str::from_utf8(&text).unwrap().parse().unwrap();
            let stated = reply.applied..=reply.applied + reply.concurrent_entries;
            assert!(stated.contains(&index), "the reply shows entry {index}, not {stated:?}");
        }
    });
    assert_eq!(reader.read(&request).unwrap().concurrent_entries, 0);
}
