//! Texts with rows of their own: a change costs what it writes, and a reader keeps its revision.

use bytes::Bytes;
use ranch_proto::schema::{GetPart, Op, ScanScrolls, get_version::At};
use ranch_proto::sizes::{CHUNK_BYTES, PIECE_BYTES};
use rocksdb::perf::PerfMetric;
use xxhash_rust::xxh3::xxh3_128;

use crate::changes::text_at;
use crate::support::*;

const A: &str = "log/a";

/// The result of `work`, and the bytes that it has read from the database.
pub fn with_bytes_read<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let context = count_work();
    let result = work();
    (result, context.metric(PerfMetric::GetReadBytes) + context.metric(PerfMetric::IterReadBytes))
}

/// The bytes that an operation reads and holds, with its rows, if the scroll has this length.
fn cost(length: usize, op: &Op) -> (u64, usize) {
    let mut replica = Replica::new();
    replica.op(write(A, &"a line\n".repeat(length / 7)));
    replica.reopen();
    let (_, read) = with_bytes_read(|| replica.op(op.clone()));
    (read, replica.machine().batch_bytes_max())
}

#[test]
fn a_change_costs_the_same_whatever_the_length_of_the_old_text() {
    for op in [append(A, &"x".repeat(100)), write(A, "short"), delete(A)] {
        let (short_read, short_held) = cost(10_000, &op);
        assert!(short_read < 1_000 && short_held < 2_000, "{short_read} {short_held}");
        // Longer texts have contents with a row of counts, whose numbers grow by a few bytes.
        let (long_read, long_held) = cost(100_000, &op);
        assert!(long_read < 1_000 && long_held < short_held + 500, "{long_read} {long_held}");
        for length in [900_000, 3_000_000] {
            let (read, held) = cost(length, &op);
            assert!(read <= long_read + 16 && held <= long_held + 16, "{length}: {read} {held}");
        }
    }
}

#[test]
fn an_old_version_of_a_long_log_is_read_without_following_the_appends() {
    let mut replica = Replica::new();
    let mut log = "start\n".repeat(1_000);
    replica.op(write(A, &log));
    let first = log.clone();
    for round in 0..40 {
        let lines: Vec<_> = (0..100).map(|n| format!("line {n} of round {round}\n")).collect();
        replica.run(2_000, command(lines.iter().map(|line| append(A, line)).collect()));
        log.extend(lines);
        if round % 16 == 0 {
            replica.store().flush().unwrap();
        }
    }
    assert!(log.len() > first.len() + 2 * CHUNK_BYTES);
    assert_eq!(replica.text(A).as_ref(), Some(&log));
    let place = Bytes::from(key(A));
    let (text, read) = with_bytes_read(|| text_at(&replica, &place, At::Revision(1)));
    assert_eq!(text, Some(first));
    assert!(read < 20_000, "{read}");
}

#[test]
fn a_reader_keeps_its_revision_while_the_scroll_changes() {
    for entry in [entry, entry_without_text_rows] {
        let mut replica = Replica::new();
        let mut run = |op| replica.apply(&[entry(1, vec![command(vec![op])])]);
        let text = "a".repeat(PIECE_BYTES + 5);
        run(write(A, &text));
        run(append(A, "second"));
        for op in [append(A, "third"), write(A, &"b".repeat(2 * PIECE_BYTES)), delete(A)] {
            replica.apply(&[entry(2, vec![command(vec![op])])]);
            let part = |part| {
                let coordinate = key(A).into();
                let get = GetPart { phext: PHEXT.into(), coordinate, revision: 2, part };
                replica.reader().part(TENANT, &get).unwrap()
            };
            assert!(part(0).unwrap() == text[..PIECE_BYTES]);
            assert_eq!(part(1).unwrap(), "aaaaasecond");
            assert_eq!(part(2), None);
        }
    }
}

#[test]
fn hashes_of_appended_texts_are_computed_on_request() {
    let mut replica = Replica::new();
    let text = "first line\n".repeat(1_000);
    replica.run(1, command(vec![write(A, &text), append(A, "more"), write("log/b", &text)]));
    let scan = |hashes| {
        let scan = ScanScrolls { phext: PHEXT.into(), hashes, ..ScanScrolls::default() };
        with_bytes_read(|| replica.reader().scan(TENANT, &scan).unwrap().scrolls)
    };
    let hash = |text: &str| xxh3_128(text.as_bytes()).to_be_bytes().to_vec();
    for hashes in [None, Some(true)] {
        let (scrolls, _) = scan(hashes);
        assert_eq!(scrolls[0].hash, hash(&format!("{text}more")));
        assert_eq!((&scrolls[0].first_line[..], scrolls[0].more_lines), ("first line", true));
    }
    let (scrolls, read) = scan(Some(false));
    assert!(scrolls[0].hash.is_empty() && scrolls[1].hash == hash(&text));
    assert!(read < 1_000, "{read}");
}
