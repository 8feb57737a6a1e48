//! A large text that is uploaded by itself becomes the text of its scroll without being copied.

use bytes::Bytes;
use ranch_proto::schema::{Command, Idempotency, OpStatus, ScanScrolls, get_version::At};
use ranch_proto::sizes::UPLOADED_PART_BYTES;
use ranch_proto::stage::CommandParts;
use ranch_store::keys::Kind;
use ranch_store::{STAGED_MS, STEP_MAX_MS, is_postponed};
use xxhash_rust::xxh3::xxh3_128;

use crate::changes::text_at;
use crate::journal::rows_of;
use crate::support::*;
use crate::text_rows::with_bytes_read;

const A: &str = "log/a";
const PARTS: u64 = 12;

/// A text whose characters cross the ends of parts.
fn text() -> String {
    format!("first\n{}", "€".repeat(1_000_000))
}

/// The commands of the parts, and the commit.
fn upload(command: Command) -> (Vec<Command>, Command) {
    let cut = CommandParts::with_text_upload(command);
    ((0..cut.parts()).map(|part| cut.part(part)).collect(), cut.commit())
}

fn send(replica: &mut Replica, parts: &[Command]) {
    for part in parts.iter().rev() {
        assert_eq!(replica.run(1, part.clone()).results, [ok(0, 0)]);
    }
}

fn let_uploads_expire(replica: &mut Replica) {
    let steps = (0..256 + STAGED_MS / STEP_MAX_MS + 2).map(|n| entry(n * STEP_MAX_MS, Vec::new()));
    replica.apply(&steps.collect::<Vec<_>>());
}

#[test]
fn a_commit_reads_one_part_and_writes_none() {
    let (mut replica, text) = (Replica::new(), text());
    replica.op(write(A, "old"));
    let (parts, commit) = upload(command(vec![write(A, &text)]));
    send(&mut replica, &parts);
    assert_eq!(replica.text(A).unwrap(), "old");
    replica.reopen();
    let (result, read) = with_bytes_read(|| replica.run(2, commit));
    assert_eq!(result.results, [ok(2, text.len() as u64)]);
    assert!(read < UPLOADED_PART_BYTES as u64 + 1_000, "{read}");
    assert!(replica.machine().batch_bytes_max() < 2_000);
    let scan = ScanScrolls { phext: PHEXT.into(), ..ScanScrolls::default() };
    let listed = replica.reader().scan(TENANT, &scan).unwrap().scrolls.remove(0);
    assert_eq!((&listed.first_line[..], listed.more_lines), ("first", true));
    assert_eq!(listed.hash[..], xxh3_128(text.as_bytes()).to_be_bytes());
    replica.op(append(A, "!"));
    assert!(replica.text(A).unwrap() == format!("{text}!"));
    replica.op(write(A, "new"));
    assert!(text_at(&replica, &Bytes::from(key(A)), At::Revision(2)) == Some(text));
    replica.run(3, Command { drop_history: true, ..command(vec![delete(A)]) });
    assert_eq!([Kind::BodyPart, Kind::Upload].map(|kind| rows_of(&replica, kind)), [0, 0]);
}

#[test]
fn parts_that_are_repeated_after_the_commit_do_not_touch_the_scroll() {
    let (mut replica, text) = (Replica::new(), text());
    let idempotency = Some(Idempotency { key: vec![1; 16].into(), content: vec![2; 16].into() });
    let keyed = || Command { idempotency: idempotency.clone(), ..command(vec![write(A, &text)]) };
    let (parts, commit) = upload(keyed());
    send(&mut replica, &parts);
    let first = replica.run(2, commit.clone()).results;
    for (parts, commit) in [(Vec::new(), commit.clone()), (parts.clone(), commit), upload(keyed())]
    {
        send(&mut replica, &parts);
        let again = replica.run(2, commit);
        assert_eq!((again.repeated_request, &again.results), (true, &first));
    }
    send(&mut replica, &parts[..2]);
    let_uploads_expire(&mut replica);
    assert_eq!([Kind::BodyPart, Kind::Upload].map(|kind| rows_of(&replica, kind)), [PARTS, 0]);
    assert!(replica.text(A) == Some(text));
}

#[test]
fn a_refused_or_incomplete_upload_changes_no_scroll() {
    let mut replica = Replica::new();
    let (parts, commit) = upload(command(vec![write(A, &text())]));
    let mut status = |command: Command| replica.run(1, command).results[0].status();
    for bytes in [vec![b'x'; 5], vec![0xFF; UPLOADED_PART_BYTES]] {
        let mut bad = parts[0].clone();
        bad.stage.as_mut().unwrap().bytes = bytes.into();
        assert_eq!(status(bad), OpStatus::OpInvalid);
    }
    for part in parts {
        assert_eq!(status(commit.clone()), OpStatus::OpNotStaged);
        status(part);
    }
    assert_eq!(status(Command { quota_bytes: Some(1_000), ..commit }), OpStatus::OpQuotaExceeded);
    assert_eq!(replica.text(A), None);
    assert_eq!([Kind::BodyPart, Kind::Upload].map(|kind| rows_of(&replica, kind)), [0, 0]);
}

#[test]
fn the_rows_of_uploads_do_not_depend_on_batches() {
    let (parts, commit) = upload(command(vec![write(A, &text())]));
    let (other_parts, other_commit) = upload(command(vec![write("log/b", &text())]));
    // The leader learns the cluster version after the router.
    let mut entries = vec![entry_without_text_rows(1, vec![parts[0].clone(), commit.clone()])];
    let pairs = parts.into_iter().zip(other_parts);
    entries.extend(pairs.map(|(one, other)| entry(1, vec![one, other])));
    entries.push(entry(2, vec![commit, command(vec![append(A, "!")]), other_commit]));
    let (mut together, mut apart) = (Replica::new(), Replica::new());
    assert!(together.apply(&entries)[0].iter().all(is_postponed));
    for entry in &entries {
        apart.apply(std::slice::from_ref(entry));
        apart.reopen();
    }
    assert_eq!(together.rows(), apart.rows());
    assert!(together.text(A) == Some(text() + "!") && together.text("log/b") == Some(text()));
}
