//! Differential snapshots: what they send, what survives an interruption, and what they refuse.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use ranch_proto::Command;
use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::OpStatus;
use ranch_store::keys::{self, Kind};
use ranch_store::{HashAt, SnapshotFault, hash_at};

use crate::garbage::{erase, is_on_disk};
use crate::journal::rows_of;
use crate::parts_support::noise;
use crate::pull_support::{Link, RESERVE, copy_of, pull};
use crate::support::*;

const NOTE: usize = 400;
const FILE: usize = 200_000;

/// Writes incompressible scrolls, whose contents depend only on their number and size.
pub fn fill(replica: &mut Replica, numbers: impl Iterator<Item = u64>, bytes: usize) {
    let mut ops = numbers.map(|n| write(&format!("n/{n:07}.md"), &noise(n, bytes))).peekable();
    while ops.peek().is_some() {
        let some = ops.by_ref().take((100_000 / bytes).max(1)).collect();
        let results = replica.run(1_000 + replica.next, command(some)).results;
        assert!(results.iter().all(|result| result.status() == OpStatus::OpOk), "{results:?}");
    }
}

fn filled(numbers: Range<u64>, bytes: usize) -> Replica {
    let mut replica = Replica::new();
    fill(&mut replica, numbers, bytes);
    replica
}

/// Receives all differences, and leaves them uninstalled.
fn receive(source: &Replica, target: &Replica) {
    Link::to(source.store()).receive(target.store()).unwrap();
}

#[test]
fn scattered_changes_and_deletions_cost_little() {
    let mut source = filled(0..10_000, NOTE);
    let mut target = copy_of(&source);
    for n in (0..10_000).step_by(2_000) {
        source.op(write(&format!("n/{n:07}.md"), &noise(n + 1, NOTE)));
        source.op(delete(&format!("n/{:07}.md", n + 1_999)));
    }
    let sent = pull(&source, &mut target);
    assert!(sent < 80_000, "{sent} bytes");
    assert_eq!(target.text("n/0009999.md"), None);
    assert_eq!(target.reader().scrolls(), 9_995);
    target.crash();
    assert_eq!(target.rows(), source.rows());
}

#[test]
fn parts_that_both_have_are_neither_read_nor_sent() {
    let (mut source, mut target) = (Replica::new(), filled(0..20, FILE));
    fill(&mut source, (0..20).step_by(2), FILE);
    source.store().flush().unwrap();
    let context = count_work();
    let sent = Link::to(source.store()).install(&mut target);
    assert!(sent < 40_000, "{sent} bytes");
    assert!(context.report(false).contains("blob_read_count = 0,"), "{}", context.report(true));
    assert_eq!(target.rows(), source.rows());
}

/// The senders have unrelated histories, so any row can come, go and return between two attempts.
#[test]
fn any_sequence_of_interruptions_ends_with_the_rows_of_the_last_sender() {
    lower_on_this_thread(&[(Limit::TransferBytes, 2_000)]);
    let mut random = fastrand::Rng::with_seed(1);
    let sources = [0, 0, 1, 2].map(|longer| {
        let mut source = Replica::new();
        fill(&mut source, (0..300).filter(|_| random.u8(..4) > 0), NOTE + longer);
        fill(&mut source, (300..310).filter(|_| random.bool()), 40_000);
        source
    });
    let mut target = Replica::new();
    for _ in 0..8 {
        let before = target.rows();
        for _ in 0..random.u8(..10) {
            let link = Link::to(sources[random.usize(..4)].store());
            let fault = link.breaking_after(random.u64(..300_000)).receive(target.store()).err();
            assert!(matches!(fault, None | Some(SnapshotFault::Interrupted)), "{fault:?}");
            if random.u8(..3) == 0 {
                target.crash();
            }
        }
        if random.u8(..4) == 0 {
            // Sending the rows discards the inbox.
            assert_eq!(target.rows(), before);
        }
        pull(&sources[random.usize(..4)], &mut target);
    }
}

/// Parts are sent before the other rows, and are kept in another way.
#[test]
fn a_transfer_resumes_after_restarts_while_the_sender_changes() {
    let mut files = filled(0..5_000, NOTE);
    fill(&mut files, 5_000..5_030, FILE);
    assert_resumes(files);
    assert_resumes(filled(0..5_000, 4 * NOTE));
}

fn assert_resumes(mut source: Replica) {
    let mut target = filled(0..1, 5);
    let (whole, mut sent) = (pull(&source, &mut Replica::new()), 0);
    for round in 0..5 {
        let link = Link::to(source.store()).breaking_after(1_200_000);
        assert_eq!(link.receive(target.store()).unwrap_err(), SnapshotFault::Interrupted);
        sent += link.sent.get();
        drop(link);
        if round == 0 {
            assert_eq!(target.crash(), 1);
        } else {
            target.reopen();
        }
        assert_eq!(
            (target.text("n/0000000.md"), target.reader().scrolls()),
            (Some(noise(0, 5)), 1)
        );
        fill(&mut source, (round..5_000).step_by(1_000), 10);
    }
    // Each interruption loses the page in transit.
    sent += pull(&source, &mut target);
    assert!(sent < whole + 5 * 400_000, "{sent} bytes instead of {whole}");
}

#[test]
fn a_count_does_not_vouch_for_a_part_that_a_crash_has_lost() {
    lower_on_this_thread(&[(Limit::TransferBytes, 1)]);
    let (source, mut target) = (filled(0..2, FILE), Replica::new());
    let mut link = Link::to(source.store());
    link.filter = Box::new(|_, left| left.is_none_or(|left| left > 150));
    link.receive(target.store()).unwrap_err();
    assert_eq!(rows_of(&target, Kind::Part), rows_of(&source, Kind::Part));
    target.crash();
    assert_eq!(rows_of(&target, Kind::Part), 0);
    pull(&source, &mut target);
}

#[test]
fn an_applied_entry_discards_the_inbox() {
    let (source, mut target) = (filled(0..4, FILE), filled(0..2, FILE));
    let parts = rows_of(&target, Kind::Part);
    receive(&source, &target);
    target.crash();
    assert!(rows_of(&target, Kind::Part) > parts);
    let hash = hash_at(target.store(), GROUP, target.next - 1, Duration::ZERO, |_| true);
    assert_eq!(hash.unwrap(), HashAt::Stopped);
    target.op(write("a", "from the log"));
    assert_eq!(rows_of(&target, Kind::Part), parts, "staged parts remain");
    assert_eq!(ranch_store::audit(target.store(), GROUP).unwrap().problems, [""; 0]);
    assert_eq!(target.path().join("staging").read_dir().unwrap().count(), 0);

    let received = Link::to(source.store()).receive(target.store()).unwrap();
    assert!(received.is_current());
    target.op(write("a", "again"));
    assert!(!received.is_current());
}

#[test]
fn a_later_transfer_takes_over_unless_the_inbox_is_complete() {
    let (old, new, mut target) = (filled(0..4, FILE), filled(2..6, FILE), Replica::new());
    let mut link = Link::to(old.store());
    link.filter = Box::new(|_, left| {
        if left.is_some_and(|left| left < 700_000) {
            receive(&new, &target);
        }
        true
    });
    assert_eq!(link.receive(target.store()).unwrap_err(), SnapshotFault::Superseded);
    drop(link);
    let complete = Link::to(new.store()).receive(target.store()).unwrap();
    assert_eq!(
        Link::to(old.store()).receive(target.store()).unwrap_err(),
        SnapshotFault::Superseded
    );
    drop(complete);
    assert!(pull(&new, &mut target) < 1_000);
}

#[test]
fn rows_that_are_erased_between_two_attempts_leave_the_disk() {
    let secrets = [noise(1, NOTE), noise(2, FILE)];
    for is_removed in [false, true] {
        let (mut source, mut target) = (Replica::new(), Replica::new());
        source.run(1, of(1, command(vec![write("a", &secrets[0]), write("b", &secrets[1])])));
        receive(&source, &target);
        assert!(is_on_disk(&target, &secrets[1]));
        source.run(2, purge(1));
        if is_removed {
            target.store().remove_group(GROUP).unwrap();
        } else {
            pull(&source, &mut target);
        }
        erase(&target, 1 << 40, &secrets);
        assert_eq!(target.path().join("staging").read_dir().unwrap().count(), 0);
    }
}

#[test]
fn a_transfer_is_refused_only_if_its_stored_size_does_not_fit() {
    let (mut source, mut target) = (filled(0..10, FILE), Replica::new());
    let mut link = Link::to(source.store());
    link.free_bytes = RESERVE + 1_500_000;
    let fault = link.receive(target.store()).unwrap_err();
    assert!(matches!(fault, SnapshotFault::NoSpace { missing_bytes: 400_000..600_000 }), "{fault}");
    assert_eq!(rows_of(&target, Kind::Part), 0);
    drop(link);
    pull(&source, &mut target);

    for n in 0..1_000 {
        let ops = vec![write(&format!("hay/{n}"), &"hay ".repeat(1_000))];
        source.run(2_000, Command::atomic("other", ops));
    }
    let mut compressible = Link::to(source.store());
    compressible.free_bytes = RESERVE + 1_000_000;
    compressible.install(&mut target);

    let smaller = filled(0..5, FILE);
    let mut on_full_disk = Link::to(smaller.store());
    on_full_disk.free_bytes = RESERVE * 3 / 4;
    on_full_disk.install(&mut target);
}

/// R8.
#[test]
fn deletions_reach_a_replica_that_has_lost_most_of_its_reserve() {
    let mut target = copy_of(&filled(0..10, FILE));
    let smaller = filled(0..5, FILE);
    let mut link = Link::to(smaller.store());
    link.free_bytes = RESERVE / 8;
    link.install(&mut target);
}

#[test]
fn a_nearly_full_disk_needs_no_space_for_the_neighbours_of_changed_rows() {
    let mut source = filled(0..1_000, 100);
    let mut target = copy_of(&source);
    fill(&mut source, (0..1_000).step_by(50), 90);
    let mut needed_bytes = |free_bytes: u64, installs: bool| {
        let needed = Cell::new(None);
        let mut link = Link::to(source.store());
        link.free_bytes = free_bytes;
        link.filter = Box::new(|_, left| {
            needed.set(needed.get().or(left));
            installs || left.is_none()
        });
        if installs {
            link.install(&mut target);
        } else {
            link.receive(target.store()).unwrap_err();
        }
        needed.get().unwrap()
    };
    let roomy = needed_bytes(1 << 40, false);
    let tight = needed_bytes(RESERVE + roomy - 1, true);
    assert!(tight < roomy, "{tight} of {roomy} bytes");
}

#[test]
fn a_refusal_frees_outdated_received_rows() {
    let (old, new, mut target) = (filled(0..6, FILE), filled(4..10, FILE), Replica::new());
    let refuse = |source: &Replica, target: &Replica| {
        let mut link = Link::to(source.store());
        link.free_bytes = RESERVE + 10_000;
        let fault = link.receive(target.store()).unwrap_err();
        assert!(matches!(fault, SnapshotFault::NoSpace { .. }), "{fault}");
    };
    receive(&old, &target);
    refuse(&new, &target);
    assert_eq!(rows_of(&target, Kind::Part), rows_of(&filled(4..6, FILE), Kind::Part));
    pull(&new, &mut target);

    receive(&filled(0..300, 4_000), &target);
    refuse(&filled(300..500, 4_000), &target);
    assert_eq!(target.path().join("staging").read_dir().unwrap().count(), 0);
}

#[test]
fn damaged_pages_and_damaged_tables_are_fetched_again() {
    let (source, mut target) = (filled(0..500, NOTE), Replica::new());
    let flipped = |mut bytes: Vec<u8>| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        bytes
    };
    let mut link = Link::to(source.store());
    link.filter = Box::new(|answer, left| {
        if left.is_some() {
            answer.page = flipped(answer.page.to_vec()).into();
        }
        true
    });
    assert_eq!(link.receive(target.store()).unwrap_err(), SnapshotFault::Hash);

    receive(&source, &target);
    target.reopen();
    let mut files =
        target.path().join("staging/3-0").read_dir().unwrap().map(|it| it.unwrap().path());
    let table = files.find(|path| path.extension().is_some_and(|it| it == "sst")).unwrap();
    std::fs::write(&table, flipped(std::fs::read(&table).unwrap())).unwrap();
    let fault = Link::to(source.store()).receive(target.store()).unwrap_err();
    assert!(matches!(fault, SnapshotFault::Tables { .. }), "{fault}");
    pull(&source, &mut target);
}

#[test]
fn a_missing_count_fails_the_verification_only_once() {
    let (mut source, mut target) = (filled(0..2, FILE), Replica::new());
    source.edit_database(|db| {
        let mut counts = db.prefix_iterator(keys::kind_bounds(GROUP, Kind::PartCount).0);
        db.delete(counts.next().unwrap().unwrap().0).unwrap();
    });
    assert_eq!(Link::to(source.store()).receive(target.store()).unwrap_err(), SnapshotFault::Hash);
    pull(&source, &mut target);
}
