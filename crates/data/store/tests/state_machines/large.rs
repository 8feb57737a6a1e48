//! Large scrolls, whose texts are stored in parts: their rows do not depend on batches, and none
//! stay behind.

use ranch_proto::Command;
use ranch_proto::schema::{
    GetMany, GetPart, GetScroll, Op, OpStatus, ScanScrolls, Scroll, ShardEntry, read_reply,
    read_request,
};
use ranch_proto::sizes::{PIECE_BYTES, SCROLL_COST};
use xxhash_rust::xxh3::xxh3_128;

use crate::support::*;

const A: &str = "1.1.1/1.1.1/1.1.1";
const B: &str = "1.1.1/1.1.1/1.1.2";

/// A text of this size without repetition, in short lines.
fn text(bytes: usize) -> String {
    let mut text: String = (0_u32..).map(|n| format!("{n:07}\n")).take(bytes / 8 + 1).collect();
    text.truncate(bytes);
    text
}

fn limited(ops: Vec<Op>) -> Command {
    command(ops).with_scroll_max(64 << 20)
}

/// A command that makes no scroll larger. With its quota, the history keeps nothing.
fn without_history(ops: Vec<Op>) -> Command {
    limited(ops).with_quota(0)
}

fn get(coordinate: &str) -> GetScroll {
    GetScroll { phext: PHEXT.into(), coordinate: key(coordinate).into() }
}

fn scroll(replica: &Replica, coordinate: &str) -> Option<Scroll> {
    let reply = replica.answer(read_request::Kind::Get(get(coordinate)));
    let read_reply::Kind::Get(reply) = reply else { panic!("not a scroll") };
    reply.scroll
}

fn part(replica: &Replica, revision: u64, part: u32) -> Option<bytes::Bytes> {
    let GetScroll { phext, coordinate } = get(A);
    let kind = read_request::Kind::Part(GetPart { phext, coordinate, revision, part });
    let read_reply::Kind::Part(reply) = replica.answer(kind) else { panic!("not a part") };
    reply.text
}

/// Asserts that every kind of read returns this text.
fn assert_reads(replica: &Replica, expected: &str) {
    let scroll = scroll(replica, A).unwrap();
    assert_eq!(scroll.length, expected.len() as u64);
    let hash = xxh3_128(expected.as_bytes()).to_be_bytes().to_vec();
    assert!(scroll.hash == hash || (scroll.hash.is_empty() && scroll.parts > 0));
    let mut read = scroll.text.unwrap().to_vec();
    assert!(read.len() <= PIECE_BYTES);
    for n in 1..scroll.parts {
        read.extend_from_slice(&part(replica, scroll.revision, n).unwrap());
    }
    assert!(read == expected.as_bytes());
    assert_eq!(part(replica, scroll.revision, scroll.parts.max(1)), None);
    assert_eq!(part(replica, scroll.revision + 1, 0), None);
    assert_eq!(replica.text(A).as_deref(), Some(expected));
    let scan = ScanScrolls { phext: PHEXT.into(), texts: true, ..Default::default() };
    let scanned = replica.reader().scan(TENANT, &scan).unwrap().scrolls.remove(0);
    assert_eq!((scanned.parts, scanned.length), (scroll.parts, scroll.length));
    assert_eq!(scanned.hash, hash);
    assert_eq!(scanned.text.is_none(), scroll.parts > 0);
}

#[test]
fn a_text_grown_by_appends_has_the_same_rows_in_any_batches() {
    check_appends(entry);
    check_appends(entry_without_text_rows);
}

fn check_appends(entry: fn(u64, Vec<Command>) -> ShardEntry) {
    let whole = text(3 * PIECE_BYTES + 5);
    let cuts =
        [0, 10, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, 3 * PIECE_BYTES - 1, whole.len()];
    let commands = || -> Vec<_> {
        let pieces = cuts.windows(2).map(|cut| append(A, &whole[cut[0]..cut[1]]));
        pieces.map(|op| limited(vec![op])).collect()
    };
    let commands = commands();
    let entries: Vec<_> = commands.iter().map(|command| entry(7, vec![command.clone()])).collect();
    let (mut together, mut apart, mut reopened) = (Replica::new(), Replica::new(), Replica::new());
    together.apply(&entries);
    for (n, entry) in entries.iter().enumerate() {
        apart.apply(std::slice::from_ref(entry));
        assert_reads(&apart, &whole[..cuts[n + 1]]);
        reopened.apply(std::slice::from_ref(entry));
        reopened.reopen();
    }
    assert_eq!(together.rows(), apart.rows());
    assert_eq!(together.rows(), reopened.rows());
    assert_reads(&together, &whole);
    let usage = apart.usage();
    assert_eq!(usage.storage_bytes, whole.len() as u64 + SCROLL_COST);
}

#[test]
fn parts_are_deleted_when_the_text_shrinks_or_is_deleted() {
    let mut replica = Replica::new();
    let mut pairs = Vec::new();
    let lengths = [3 * PIECE_BYTES, PIECE_BYTES + 1, PIECE_BYTES, 5, 2 * PIECE_BYTES + 1];
    for length in lengths {
        let expected = text(length);
        replica.run(1, limited(vec![write(A, &expected)]));
        replica.run(1, without_history(vec![write(A, &expected)]));
        assert_reads(&replica, &expected);
        // Each command leaves a row with its request id.
        pairs.push(replica.rows().pairs - replica.next);
    }
    // Contents have one row, and each of their parts has three.
    let rows = |length| 1 + 3 * ranch_proto::parts::cut(text(length).into()).count() as u64;
    assert!([0, 1, 2, 4].iter().all(|&at| pairs[at] - pairs[3] == rows(lengths[at])), "{pairs:?}");
    replica.run(1, without_history(vec![delete(A)]));
    assert_eq!(scroll(&replica, A), None);
    // Header, body and the totals of the phext are deleted. The deletion takes the place of the
    // last change.
    assert_eq!(pairs[3] - (replica.rows().pairs - replica.next), 3);
}

#[test]
fn commands_read_only_texts_up_to_a_limit() {
    let mut replica = Replica::new();
    let large = text(PIECE_BYTES + 1);
    replica.run(1, limited(vec![write(A, &large), write(B, &large[1..])]));
    assert_eq!(replica.op(read(A)), refused(OpStatus::OpTooLarge, 1));
    assert_eq!(replica.op(read(B)), ok_text(2, &large[1..]));
    let results = replica.run(2, limited(vec![read(B); 5])).results;
    assert_eq!(results[4], refused(OpStatus::OpTooLarge, 2));
    assert_eq!(results[0], refused(OpStatus::OpAborted, 0));
    let each = replica.run(3, limited(vec![read(B); 5]).independently());
    assert_eq!(each.results[3].status(), OpStatus::OpOk);
    assert_eq!(each.results[4].status(), OpStatus::OpTooLarge);
}

#[test]
fn answers_with_many_scrolls_omit_texts_beyond_a_limit() {
    let mut replica = Replica::new();
    let large = text(3 * PIECE_BYTES / 2);
    replica.run(1, limited(vec![write(A, &large), write(B, "small")]));
    let absent = "9.1.1/1.1.1/1.1.1";
    let requested = [B, A, absent, A, A, A, A, B];
    let many =
        GetMany { scrolls: requested.iter().map(|c| get(c)).collect(), max_bytes: 0, at: None };
    let reply = replica.answer(read_request::Kind::Many(many));
    let read_reply::Kind::Many(reply) = reply else { panic!("not many scrolls") };
    let found: Vec<_> = reply.scrolls.into_iter().map(|reply| reply.scroll).collect();
    assert_eq!(found.len(), requested.len());
    assert_eq!(found[2], None);
    let shape = |at: usize| {
        let scroll = found[at].as_ref().unwrap();
        (scroll.text.as_ref().map(bytes::Bytes::len), scroll.parts)
    };
    assert_eq!(shape(0), (Some(5), 0));
    assert_eq!(shape(1), (Some(PIECE_BYTES), 2));
    assert_eq!(shape(5), (Some(PIECE_BYTES), 2));
    assert_eq!(shape(6), (None, 2), "enough texts");
    assert_eq!(shape(7), (None, 1), "left out, though small");
}

#[test]
fn first_lines_are_whole_on_request() {
    let mut replica = Replica::new();
    let long = |bytes: usize| "ä".repeat(bytes / 2);
    for (scroll, text, expected) in [
        (1, format!("{}\nmore", long(300)), (long(300), true, false)),
        (2, long(300), (long(300), false, false)),
        (3, format!("{}\n", long(256)), (long(256), true, false)),
        (4, format!("x{}\n{}", long(900), long(2 << 20)), (format!("x{}", long(900)), true, false)),
        (5, long(2 << 20), (long(64 << 10), true, true)),
        (6, format!("x{}", long(1 << 18)), (format!("x{}", long((64 << 10) - 2)), true, true)),
        (7, "short\nmore".to_owned(), ("short".to_owned(), true, false)),
        (8, "short".to_owned(), ("short".to_owned(), false, false)),
    ] {
        let coordinate = format!("1.1.1/1.1.1/1.1.{scroll}");
        replica.run(1, limited(vec![write(&coordinate, &text)]));
        let scan = ScanScrolls { phext: PHEXT.into(), whole_lines: true, ..Default::default() };
        let page = replica.reader().scan(TENANT, &scan).unwrap();
        let found = page.scrolls.into_iter().last().unwrap();
        let line = (found.first_line, found.more_lines, found.line_cut);
        assert!(line == expected, "{scroll}: {} {:?}", line.0.len(), (line.1, line.2));
        let header = replica.reader().scan(TENANT, &ScanScrolls { whole_lines: false, ..scan });
        let header = header.unwrap().scrolls.into_iter().last().unwrap();
        assert!(header.first_line.len() <= 256 && expected.0.starts_with(&header.first_line));
    }
}
