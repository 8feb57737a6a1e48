//! An export with a base reads only the chunks that have changed, and yields the same chunks as an
//! export without one.

use ranch_proto::backup::Digest;
use ranch_proto::schema::{ExportBase, Op, OpStatus, ShardEntry, op::Kind};
use ranch_store::{ExportPiece, ShardExport, StateError};

use crate::support::*;

const NOTES: usize = 2_400;

/// What a backup knows of the only tenant.
#[derive(Clone, Default)]
struct Backup {
    base: ExportBase,
    /// For each outline, the digests of its slices and its chunk.
    chunks: Vec<Vec<Digest>>,
    /// Number of chunks of scrolls that the export has read.
    read: usize,
}

fn back_up(replica: &Replica, previous: &Backup) -> Result<Backup, StateError> {
    block_on(async {
        let mut export = ShardExport::open(replica.store(), GROUP).await?.with_slices(true);
        assert!(export.add_base(previous.base.clone()));
        let (mut backup, mut digests) = (Backup::default(), Vec::new());
        loop {
            match export.next().await? {
                ExportPiece::Slice(slice) => digests.push(slice.digest),
                ExportPiece::Chunk(chunk) => {
                    digests.push(chunk.digest);
                    backup.chunks.push(std::mem::take(&mut digests));
                    backup.base.chunks.extend(chunk.outline);
                    backup.read += 1;
                }
                ExportPiece::Unchanged(positions) => {
                    assert!(digests.is_empty(), "slices directly precede their chunk");
                    let positions = positions.start as usize..positions.end as usize;
                    backup.chunks.extend_from_slice(&previous.chunks[positions.clone()]);
                    backup.base.chunks.extend_from_slice(&previous.base.chunks[positions]);
                }
                ExportPiece::Tenant(tenant) => {
                    let (totals, base) = (tenant.totals.unwrap(), &mut backup.base);
                    (base.revision, base.last_write_ms) = (totals.revision, totals.last_write_ms);
                    base.expiry_changes = totals.expiry_changes;
                }
                ExportPiece::End => return Ok(backup),
            }
        }
    })
}

fn at(number: usize) -> String {
    format!("notes/{number:04}.md")
}

fn touch(number: usize, ttl_ms: u64) -> Op {
    Op { kind: Kind::Touch.into(), ttl_ms: Some(ttl_ms), ..write(&at(number), "") }
}

/// About ten chunks of notes, and a scroll that has a chunk of its own.
fn tenant() -> Replica {
    let mut replica = Replica::new();
    let notes: Vec<_> = (0..NOTES).map(|number| write(&at(number), &"x".repeat(4_000))).collect();
    for ops in notes.chunks(100) {
        replica.run(500, command(ops.to_vec()));
    }
    let large = write("notes/1200.txt", &"y".repeat(9 << 20));
    for part in in_parts(&command(vec![large]).with_scroll_max(64 << 20)) {
        replica.run(500, part);
    }
    replica
}

#[test]
fn only_changed_chunks_are_read() {
    let mut replica = tenant();
    let mut previous = back_up(&replica, &Backup::default()).unwrap();
    assert!(previous.read >= 6, "{}", previous.read);
    // With a quota of 0, the history keeps nothing.
    let without_history = |op| command(vec![op]).with_quota(0);
    for (case, change) in [
        ("a write", command(vec![write(&at(700), "new")])),
        ("a new first scroll", command(vec![write("a", "new")])),
        ("a new last scroll", command(vec![write("z", "new")])),
        ("a scroll before the large one", command(vec![write("notes/1200.n", "new")])),
        ("slices", command(vec![append(&at(1_800), &"z".repeat(100_000))])),
        ("an expiry", command(vec![touch(300, 60_000)])),
        ("a renewal", command(vec![touch(300, 90_000)])),
        ("the end of an expiry", command(vec![touch(300, 0)])),
        ("a deletion", command(vec![delete(&at(2_000))])),
        ("a write without history", without_history(write(&at(5), &"w".repeat(4_000)))),
        ("a deletion without history", without_history(delete("notes/1200.txt"))),
    ] {
        let clock = Some(replica.reader().expiry().entry_clock());
        let entry = ShardEntry { clock, ..entry(1_000 + replica.next, vec![change]) };
        assert_eq!(replica.apply(&[entry])[0][0].results[0].status(), OpStatus::OpOk, "{case}");
        let next = back_up(&replica, &previous).unwrap();
        assert!(next.chunks != previous.chunks, "{case}");
        assert!(next.chunks == back_up(&replica, &Backup::default()).unwrap().chunks, "{case}");
        assert!((1..=3).contains(&next.read), "{case}: {} chunks were read", next.read);
        previous = next;
    }
}

#[test]
fn a_base_of_other_data_is_not_trusted() {
    let mut replica = tenant();
    let previous = back_up(&replica, &Backup::default()).unwrap();
    replica.op(write(&at(700), "new"));
    let revision = previous.base.revision;
    for (case, base) in [
        ("another generation", ExportBase { generation: 7, ..previous.base.clone() }),
        ("a later revision", ExportBase { revision: revision + 2, ..previous.base.clone() }),
        (
            "a revision that was used twice",
            ExportBase { last_write_ms: 9, ..previous.base.clone() },
        ),
    ] {
        let next = back_up(&replica, &Backup { base, ..previous.clone() }).unwrap();
        assert_eq!(next.read, next.chunks.len(), "{case}");
    }
    let mut wrong = previous;
    wrong.base.chunks.last_mut().unwrap().scrolls += 1;
    assert!(matches!(back_up(&replica, &wrong), Err(StateError::TotalsMismatch { .. })));
}
