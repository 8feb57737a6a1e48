//! What a full history keeps.

use ranch_proto::Command;
use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::ListVersions;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::versions::{FORMATS, Feature};
use ranch_store::keys::Kind as Row;

use crate::journal::rows_of;
use crate::parts_support::{Leader, MIB, noise};
use crate::ranges::{range, remove, restore, transfer};
use crate::support::*;

const QUOTA: usize = MIB;
const PHOTO_BYTES: usize = 100_000;
const HOUR: u64 = 3_600_000;

/// Rewrites one scroll until its versions exceed the whole budget. Returns the last revision.
pub fn flood(leader: &mut Leader, bytes: usize) -> u64 {
    let count = (50_000 / bytes).max(1);
    for _ in 0..=QUOTA * 12 / 10 / (count * bytes) {
        let seeds = (0..count as u64).map(|number| leader.now_ms * 100 + number);
        let rewrites = seeds.map(|seed| write("agent/state", &noise(seed, bytes)));
        leader.propose(&command(rewrites.collect()));
    }
    leader.usage().revision
}

/// Creates and deletes scratch files that exceed the whole budget.
fn scratch(leader: &mut Leader, bytes: usize, as_folder: bool) {
    for _ in 0..QUOTA * 12 / 10 / 60_000 {
        let seeds = (0..60_000 / bytes as u64).map(|number| leader.now_ms * 100 + number);
        let files: Vec<_> = seeds.map(|seed| (format!("scratch/f{seed}"), seed)).collect();
        let writes = files.iter().map(|(path, seed)| write(path, &noise(*seed, bytes)));
        leader.propose(&command(writes.collect()));
        if as_folder {
            leader.finish(&remove("scratch/"));
        } else {
            leader.propose(&command(files.iter().map(|(path, _)| delete(path)).collect()));
        }
    }
}

/// Stores a folder with a note and photos, and returns the last revision.
fn add_album(leader: &mut Leader, photos: u64) -> u64 {
    leader.change(write("album/about", "the ride"));
    for number in 0..photos {
        leader.put_file(&format!("album/p{number}"), &noise(number, PHOTO_BYTES));
    }
    leader.usage().revision
}

fn undo(undo_at: u64) -> Command {
    range(Kind::Restore, "album/", |op| (op.at, op.only_operation) = (undo_at, true))
}

#[track_caller]
fn assert_restores_album(leader: &mut Leader, restore: &Command, case: &str) {
    let usage = leader.usage();
    assert!(usage.storage_bytes + usage.history_bytes <= QUOTA as u64 * 12 / 10, "{usage:?}");
    assert_eq!(leader.finish(restore), State::Done, "the deleted folder is lost: {case}");
    assert_eq!(leader.replica.text("album/about").as_deref(), Some("the ride"));
    assert!(leader.replica.text("album/p0") == Some(noise(0, PHOTO_BYTES)));
    leader.assert_sound();
}

#[test]
fn rewrites_of_any_size_evict_no_deleted_folder() {
    for bytes in [3_000, 20_000, 50_000, 100_000] {
        let mut leader = Leader::with_quota(QUOTA);
        add_album(&mut leader, 9);
        let (before, time_ms) = (flood(&mut leader, bytes), leader.now_ms);
        leader.finish(&remove("album/"));
        leader.now_ms += 23 * HOUR;
        // A new leader may not know the cluster version yet.
        leader.version -= u32::from(bytes == 20_000);
        let last = flood(&mut leader, bytes);
        assert!(leader.is_dropped("agent/state", before + 11));
        assert!(!leader.is_dropped("agent/state", last - 1));
        let by_time = range(Kind::Restore, "album/", |op| op.at_ms = Some(time_ms));
        let restore = if bytes == 3_000 { by_time } else { restore("album/", before) };
        assert_restores_album(&mut leader, &restore, &format!("rewrites of {bytes} bytes"));
        leader.version = FORMATS.max;
        leader.finish(&remove("*"));
        leader.assert_all_is_freed();
    }
}

#[test]
fn scratch_files_evict_no_deleted_folder() {
    for (bytes, as_folder) in [(3_000, false), (20_000, false), (20_000, true)] {
        let mut leader = Leader::with_quota(QUOTA);
        scratch(&mut leader, 20_000, false);
        let before = add_album(&mut leader, 4);
        leader.finish(&remove("album/"));
        scratch(&mut leader, bytes, as_folder);
        // The history cannot tell whether a forgotten scratch file was in the album.
        assert_eq!(leader.finish(&restore("album/", before)), State::HistoryDropped);
        assert_restores_album(&mut leader, &undo(before), &format!("scratch of {bytes} bytes"));
    }
}

/// Returns whether the report promises an undo.
fn remove_album(leader: &mut Leader) -> bool {
    let deletion = remove("album/");
    leader.finish(&deletion);
    leader.propose(&with_new_id(&deletion)).range.unwrap().undoable.unwrap()
}

#[test]
fn earlier_scratch_folders_make_room_for_later_ones() {
    let mut leader = Leader::with_quota(QUOTA);
    add_album(&mut leader, 3);
    scratch(&mut leader, 20_000, true);
    let before = leader.usage().revision;
    assert!(remove_album(&mut leader));
    leader.put_file("scratch/large", &noise(9, 300_000));
    scratch(&mut leader, 20_000, true);
    assert_restores_album(&mut leader, &undo(before), "scratch before and after");
}

#[test]
fn a_newcomer_survives_scratch_files_or_promises_no_undo() {
    for (earlier, is_promised) in [("single files", true), ("one folder", true), ("folders", false)]
    {
        let mut leader = Leader::with_quota(QUOTA);
        if earlier == "one folder" {
            leader.put_file("old/file", &noise(9, 300_000));
            leader.finish(&remove("old/"));
        } else {
            scratch(&mut leader, 20_000, earlier == "folders");
        }
        let before = add_album(&mut leader, 3);
        assert_eq!(remove_album(&mut leader), is_promised, "a wrong promise after {earlier}");
        if is_promised {
            scratch(&mut leader, 20_000, true);
        }
        assert_restores_album(&mut leader, &undo(before), earlier);
    }
}

#[test]
fn an_undo_by_key_brings_back_protected_deletions() {
    let mut leader = Leader::with_quota(QUOTA);
    let by_agent = |command: Command| command.by_key("agent");
    let undo_agent = |at, skip_lost| {
        range(Kind::Restore, "*", |op| {
            (op.at, op.skip_lost, op.authors) = (at, skip_lost, vec!["agent".to_owned()]);
            op.undoes_completely = true;
        })
    };
    let start = leader.change(write("unwanted", "text"));
    add_album(&mut leader, 2);
    leader.change(delete("unwanted"));
    leader.finish(&by_agent(remove("album/")));
    flood(&mut leader, 20_000);
    assert_restores_album(&mut leader, &undo_agent(start, false), "by key");

    leader.change(write("edited", "text"));
    let start = leader.change(write("moved", "text"));
    leader.propose(&by_agent(command(vec![write("draft", "agent"), delete("draft")])));
    leader.propose(&by_agent(command(vec![write("edited", "agent"), delete("edited")])));
    leader.finish(&by_agent(transfer(Kind::Move, "moved", "album/moved")));
    leader.finish(&by_agent(remove("album/")));
    flood(&mut leader, 20_000);
    assert_eq!(leader.finish(&undo_agent(start, false)), State::HistoryDropped);
    assert_restores_album(&mut leader, &undo_agent(start, true), "by key, with skip_lost");
    assert_eq!((leader.replica.text("unwanted"), leader.replica.text("draft")), (None, None));
    let altered = ["edited", "album/moved"].map(|path| leader.replica.text(path));
    assert_eq!(altered, ["agent", "text"].map(|text| Some(text.to_owned())));
}

#[test]
fn an_erasure_reports_a_protected_deletion_behind_a_forgotten_move() {
    let mut leader = Leader::with_quota(QUOTA);
    leader.change(write("secret", "password"));
    leader.finish(&transfer(Kind::Move, "secret", "moved"));
    leader.change(delete("moved"));
    flood(&mut leader, 20_000);
    for (path, kept) in [("secret", 1), ("moved", 0), ("secret", 0)] {
        let erasure = range(Kind::EraseHistory, path, |_| ());
        leader.finish(&erasure);
        let report = leader.propose(&with_new_id(&erasure)).range.unwrap().erasure.unwrap();
        assert_eq!((report.kept.len(), report.is_incomplete), (kept, false), "{path}");
    }
}

#[test]
fn scratch_files_that_live_for_hours_evict_no_deleted_folder() {
    let mut leader = Leader::with_quota(QUOTA);
    let before = add_album(&mut leader, 4);
    leader.now_ms += 24 * HOUR + 1;
    leader.finish(&remove("album/"));
    for seed in 10..20 {
        leader.put_file("scratch", &noise(seed, 200_000));
        leader.now_ms += 2 * HOUR;
        leader.change(delete("scratch"));
    }
    assert_restores_album(&mut leader, &undo(before), "slow scratch files");
}

#[test]
fn live_data_evicts_the_earliest_deletion_and_its_undo_fails() {
    let mut leader = Leader::with_quota(QUOTA);
    add_album(&mut leader, 6);
    let note = leader.change(write("note", &noise(9, 200_000)));
    leader.now_ms += 24 * HOUR + 1;
    let deletion = remove("album/");
    leader.finish(&deletion);
    leader.change(delete("note"));
    leader.put_file("video", &noise(10, 500_000));
    flood(&mut leader, 3_000);
    assert!(!leader.is_dropped("note", note), "the later deletion is lost");
    assert_eq!(leader.propose(&with_new_id(&deletion)).range.unwrap().undoable, Some(false));
    assert_eq!(leader.finish(&undo(note)), State::HistoryDropped, "the undo omits scrolls");
    let rest = range(Kind::Restore, "album/", |op| (op.at, op.skip_lost) = (note, true));
    assert_eq!(leader.finish(&rest), State::Done);
    assert!(leader.replica.text("album/p5") == Some(noise(5, PHOTO_BYTES)));
    leader.assert_sound();
}

#[test]
fn a_restore_before_the_journal_changes_no_scroll_whose_past_is_unknown() {
    let mut leader = Leader::with_quota(QUOTA);
    leader.change(write("album/list", "first"));
    let before = add_album(&mut leader, 1);
    leader.change(write("album/list", "second"));
    leader.propose(&command(vec![delete("album/about"), delete("album/p0")]));
    flood(&mut leader, 3_000);
    assert_eq!(leader.finish(&restore("album/", before)), State::HistoryDropped);
    let known = range(Kind::Restore, "album/", |op| (op.at, op.skip_lost) = (before, true));
    assert_restores_album(&mut leader, &known, "with skip_lost");
    assert_eq!(leader.replica.text("album/list").as_deref(), Some("second"));
}

#[test]
fn a_protection_ends_after_a_day_and_a_version_with_its_retention() {
    for writes_again in [true, false] {
        let mut leader = Leader::with_quota(QUOTA);
        let before = add_album(&mut leader, 9);
        leader.finish(&remove("album/"));
        flood(&mut leader, 20_000);
        leader.now_ms += 24 * HOUR + HOUR / 2;
        if writes_again {
            let last = flood(&mut leader, 20_000);
            assert!(!leader.is_dropped("agent/state", last - 40));
        } else {
            assert!(!leader.is_dropped("album/p8", before));
            let time = leader_at(leader.now_ms);
            for expiry in leader.replica.reader().expiry_commands(time, |_| Some(HOUR)).unwrap() {
                leader.propose(&expiry);
            }
            assert_eq!(rows_of(&leader.replica, Row::LargeVersion), 0);
        }
        assert!(leader.is_dropped("album/p8", before));
        leader.assert_sound();
    }
}

#[test]
fn a_protected_deletion_keeps_the_contents_that_an_evicted_version_shares() {
    let mut leader = Leader::with_quota(QUOTA);
    add_album(&mut leader, 4);
    leader.finish(&transfer(Kind::Copy, "album/", "copy/"));
    let before = leader.usage().revision;
    leader.finish(&remove("album/"));
    leader.finish(&transfer(Kind::Move, "copy/", "moved/"));
    leader.change(write("moved/p0", "gone"));
    flood(&mut leader, 100_000);
    assert_restores_album(&mut leader, &undo(before), "shared contents");
}

/// The target of a move copies the end of an appended text.
#[test]
fn moving_an_appended_text_evicts_no_small_version() {
    let mut leader = Leader::with_quota(200_000);
    let first = leader.change(write("note", "first"));
    leader.change(write("note", "second"));
    leader.change(write("log", &noise(1, 169_000)));
    // This fills no whole chunk, so the move copies it. It exceeds the history's budget.
    leader.change(append("log", &noise(2, 30_000)));
    assert_eq!(leader.finish(&transfer(Kind::Move, "log", "old")), State::Done);
    assert!(!leader.is_dropped("note", first), "a move has emptied the history");
    assert!(leader.usage().history_bytes < 21_000, "{:?}", leader.usage());
    leader.finish(&remove("*"));
    leader.assert_all_is_freed();
}

/// The record of a move can outlive the moved version, and so can a deletion.
#[test]
fn the_history_does_not_follow_a_move_whose_source_it_has_dropped() {
    let mut leader = Leader::with_quota(10_000);
    let deleted = leader.change(write("source", "another scroll"));
    leader.change(delete("source"));
    let moved = leader.change(write("source", &noise(0, 1_000)));
    assert_eq!(leader.finish(&transfer(Kind::Move, "source", "target")), State::Done);
    let (phext, coordinate) = (PHEXT.to_owned(), read("target").coordinate);
    let list = ListVersions { phext, coordinate, before: 0, limit: 0, moves_until: Some(u64::MAX) };
    let origins =
        |leader: &Leader| leader.replica.reader().versions(TENANT, &list).unwrap().origins;
    assert_eq!(origins(&leader).len(), 1);
    for seed in 1..5 {
        leader.change(write("state", &noise(seed, 3_000)));
    }
    assert!(leader.is_dropped("source", moved) && !leader.is_dropped("source", deleted));
    assert_eq!(origins(&leader), []);
}

/// A text that exceeds the budget fits because a scroll has most of its parts.
#[test]
fn a_large_version_that_shares_its_parts_takes_up_to_half() {
    lower_on_this_thread(&[(Limit::HistoryBytes, 10_000), (Limit::PartBytes, 256)]);
    for version in Feature::HistoryShares.since()..=FORMATS.max {
        let (mut leader, text) = (Leader { version, ..Leader::new() }, noise(1, 14_000));
        let rewrite = |seed| leader.change(write("note", &noise(seed, 1_000)));
        let notes: Vec<_> = (0..9).map(rewrite).collect();
        leader.change(write("live", &format!("hay {text}")));
        let shared = leader.change(write("similar", &format!("oats {text}")));
        leader.change(write("similar", "short"));
        assert!(!leader.is_dropped("similar", shared), "{:?}", leader.usage());
        assert!(leader.is_dropped("note", notes[0]) && !leader.is_dropped("note", notes[4]));
        leader.assert_sound();
    }
}

#[test]
fn videos_evict_no_versions_of_a_note_even_across_an_upgrade() {
    let mut leader = Leader::with_quota(QUOTA);
    let first = leader.change(write("note", &noise(0, 20_000)));
    leader.change(write("note", "second"));
    for version in Feature::HistoryShares.since() - 1..=FORMATS.max {
        leader.version = version;
        for turn in 0..8 {
            leader.put_file("video", &noise(leader.now_ms, QUOTA / 4));
            if turn % 2 == 1 {
                leader.change(delete("video"));
            }
        }
        assert!(!leader.is_dropped("note", first), "a video has evicted a note: version {version}");
    }
    leader.change(delete("note"));
    leader.assert_all_is_freed();
}
