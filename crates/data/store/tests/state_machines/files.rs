//! Files: scrolls with a media type, which may be empty or hold any bytes.

use bytes::Bytes;
use proptest::prelude::*;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{
    GetMany, GetScroll, GetVersion, Op, OpStatus, ReadRequest, ScanScrolls, Scroll, ShardEntry,
    read_reply, read_request,
};
use ranch_proto::sizes::SCROLL_COST;
use ranch_proto::versions::Feature;
use ranch_store::{ReadError, is_postponed};

use crate::support::*;

const A: &str = "pictures/a.png";

fn file(path: &str, media_type: &str, bytes: &[u8]) -> Op {
    Op { media_type: media_type.into(), text: Bytes::copy_from_slice(bytes), ..write(path, "") }
}

fn ask(
    replica: &Replica,
    kind: read_request::Kind,
    files: bool,
) -> Result<read_reply::Kind, ReadError> {
    let request = ReadRequest { files, ..request(kind) };
    replica.reader().read(&request).map(|reply| reply.kind.unwrap())
}

fn scan(replica: &Replica, scan: ScanScrolls, files: bool) -> Vec<Scroll> {
    let scan = ScanScrolls { phext: PHEXT.into(), ..scan };
    match ask(replica, read_request::Kind::Scan(scan), files).unwrap() {
        read_reply::Kind::Scan(page) => page.scrolls,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_router_that_knows_only_texts_gets_no_bytes_of_a_file() {
    let mut replica = Replica::new();
    replica.op(file(A, "image/png", b"\xff\x17"));
    replica.op(write("z/note", "text"));
    let (phext, coordinate) = (PHEXT.to_owned(), Bytes::from(key(A)));
    let get = GetScroll { phext: phext.clone(), coordinate: coordinate.clone() };
    let many = |at| GetMany { scrolls: vec![get.clone()], max_bytes: 0, at };
    for kind in [
        read_request::Kind::Get(get.clone()),
        read_request::Kind::Many(many(None)),
        read_request::Kind::Many(many(Some(1))),
        read_request::Kind::Version(GetVersion {
            phext,
            coordinate,
            at: Some(At::Revision(1)),
            part: 0,
        }),
    ] {
        assert!(matches!(ask(&replica, kind.clone(), false), Err(ReadError::IsFile)));
        assert!(ask(&replica, kind, true).is_ok());
    }
    for at in [None, Some(2)] {
        for (texts, hashes, listed) in [(true, None, 1), (false, Some(true), 1), (false, None, 2)] {
            let request = ScanScrolls { texts, hashes, at, ..ScanScrolls::default() };
            assert_eq!(scan(&replica, request.clone(), false).len(), listed);
            assert_eq!(scan(&replica, request, true).len(), 2);
        }
    }
    for op in [read(A), append(A, "x")] {
        assert_eq!(replica.op(op), refused(OpStatus::OpIsFile, 1));
    }
}

#[test]
fn invalid_files_are_refused_and_early_ones_postponed() {
    let mut replica = Replica::new();
    let appended = Op { media_type: "a/b".into(), ..append(A, "x") };
    for op in [file("1.1.1/1.1.1/1.1.1", "a/b", b"x"), file(A, "png", b"x"), appended] {
        assert_eq!(replica.op(op), refused(OpStatus::OpInvalid, 0));
    }
    let early = command(vec![file(A, "a/b", b"")]);
    assert!(is_postponed(&replica.run_at(Feature::Files.since() - 1, 9_000, early)));
    assert_eq!(replica.usage().scrolls, 0);
}

#[test]
fn empty_files_count_towards_the_quota() {
    let mut replica = Replica::new();
    let ops = ["e/1", "e/2", "e/3"].map(|path| file(path, "a/b", b"")).to_vec();
    let limited = command(ops).with_quota(2 * SCROLL_COST).independently();
    let results = replica.run(1, limited).results;
    assert_eq!(results, [ok(1, 0), ok(2, 0), refused(OpStatus::OpQuotaExceeded, 0)]);
    assert_eq!(replica.op(write("e/1", "")).media_type, "a/b");
    assert_eq!(replica.usage().storage_bytes, SCROLL_COST);
}

fn any_op() -> impl Strategy<Value = Op> {
    let length = prop::sample::select(vec![0, 3, 5_000, 9_000]);
    (0..7, length).prop_map(|(kind, length)| match kind {
        0 => file(A, "a/one", &vec![0xFF; length]),
        1 => file(A, "a/two; x=1", &vec![b'x'; length]),
        2 => write(A, &"x".repeat(length)),
        3 => append(A, &"x".repeat(length)),
        4 => delete(A),
        5 => Op { ttl_ms: Some(60_000 + length as u64), ..append(A, "") },
        _ => at_revision(u64::MAX, read(A)),
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Commands have several operations, so that some writes are reverted.
    #[test]
    fn every_version_keeps_its_bytes_and_type_however_entries_are_batched(
        commands in prop::collection::vec(prop::collection::vec(any_op(), 1..3), 1..30),
    ) {
        let (mut single, mut batched) = (Replica::new(), Replica::new());
        let (mut entries, mut states) = (Vec::new(), Vec::new());
        let mut expected: Option<(String, Vec<u8>)> = None;
        let contents = |scroll: Scroll| (scroll.media_type, scroll.text.unwrap().to_vec());
        for (stamp_ms, ops) in (1_000..).zip(commands) {
            let clock = Some(single.reader().expiry().entry_clock());
            entries.push(ShardEntry { clock, ..entry(stamp_ms, vec![command(ops.clone())]) });
            let results = single.apply(&entries[entries.len() - 1..]).remove(0).remove(0).results;
            let done = ops.iter().zip(results).filter(|(_, it)| it.status() == OpStatus::OpOk);
            for (op, _) in done {
                let is_append = op.kind() == ranch_proto::schema::op::Kind::Append;
                if is_append && !op.text.is_empty() {
                    expected.get_or_insert_default().1.extend_from_slice(&op.text);
                } else if !is_append {
                    let exists = !op.text.is_empty() || !op.media_type.is_empty();
                    expected = exists.then(|| (op.media_type.clone(), op.text.to_vec()));
                }
            }
            let now = scan(&single, ScanScrolls { texts: true, ..ScanScrolls::default() }, true);
            prop_assert_eq!(now.into_iter().next().map(contents), expected.clone());
            states.push((single.reader().usage(TENANT).unwrap().revision, expected.clone()));
        }
        batched.apply(&entries);
        prop_assert_eq!(single.rows(), batched.rows());
        for (revision, expected) in states {
            let then = ScanScrolls { texts: true, at: Some(revision), ..ScanScrolls::default() };
            prop_assert_eq!(scan(&batched, then, true).into_iter().next().map(contents), expected);
        }
    }
}
