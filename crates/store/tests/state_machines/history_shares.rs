//! What a full history keeps.

use ranch_proto::schema::range_progress::State;
use ranch_proto::versions::{FORMATS, Feature};

use crate::parts_support::{Leader, MIB, noise};
use crate::ranges::{remove, restore};
use crate::support::*;

const QUOTA: usize = 4 * MIB;
const PHOTO_BYTES: usize = 200_000;

/// Rewrites one scroll until its versions exceed the whole budget. Returns their revisions.
fn flood(leader: &mut Leader, bytes: usize) -> Vec<u64> {
    let rewrite = |_| leader.change(write("agent/state", &noise(leader.now_ms, bytes)));
    (0..5 * MIB / bytes).map(rewrite).collect()
}

/// Stores a folder with a note and photos, and returns the last revision.
fn add_album(leader: &mut Leader, photos: u64) -> u64 {
    leader.change(write("album/about", "the ride"));
    for number in 0..photos {
        leader.put_file(&format!("album/p{number}"), &noise(number, PHOTO_BYTES));
    }
    leader.usage().revision
}

#[track_caller]
fn assert_restores_album(leader: &mut Leader, revision: u64, case: &str) {
    let usage = leader.usage();
    assert!(usage.storage_bytes + usage.history_bytes <= QUOTA as u64 * 11 / 10, "{usage:?}");
    let state = leader.finish(&restore("album/", revision));
    assert_eq!(state, State::Done, "the deleted folder is lost: {case}");
    assert!(leader.replica.text("album/p0") == Some(noise(0, PHOTO_BYTES)));
    leader.assert_sound();
}

#[test]
fn a_deleted_folder_outlasts_earlier_rewrites() {
    for photos in [3, 18] {
        for bytes in [4_000, 20_000, 50_000, 100_000] {
            let mut leader = Leader::with_quota(QUOTA);
            add_album(&mut leader, photos);
            let before = flood(&mut leader, bytes).pop().unwrap();
            leader.finish(&remove("album/"));
            for seed in 100..100 + 300_000 / bytes as u64 {
                leader.change(write("agent/state", &noise(seed, bytes)));
            }
            assert_restores_album(&mut leader, before, &format!("{photos} photos, {bytes} bytes"));
        }
    }
}

#[test]
fn a_deleted_folder_outlasts_later_rewrites() {
    for photos in [3, 18] {
        for bytes in [20_000, 50_000, 100_000] {
            let mut leader = Leader::with_quota(QUOTA);
            let before = add_album(&mut leader, photos);
            leader.finish(&remove("album/"));
            let rewrites = flood(&mut leader, bytes);
            assert!(leader.is_dropped("agent/state", rewrites[0]));
            assert!(!leader.is_dropped("agent/state", rewrites[rewrites.len() - 3]));
            assert_restores_album(&mut leader, before, &format!("{photos} photos, {bytes} bytes"));
            leader.finish(&remove("*"));
            leader.assert_all_is_freed();
        }
    }
}

#[test]
fn an_old_deletion_keeps_only_half_of_the_budget() {
    let mut leader = Leader::with_quota(QUOTA);
    let before = add_album(&mut leader, 18);
    leader.finish(&remove("album/"));
    leader.clean_up(2 * 3_600_000);
    let rewrites = flood(&mut leader, 20_000);
    assert!(leader.is_dropped("album/p0", before));
    assert!(!leader.is_dropped("agent/state", rewrites[rewrites.len() - 90]));
    leader.assert_sound();
}

#[test]
fn a_folder_that_is_deleted_again_counts_as_recent() {
    let mut leader = Leader::with_quota(QUOTA);
    let first = add_album(&mut leader, 18);
    leader.finish(&remove("album/"));
    leader.finish(&restore("album/", first));
    leader.clean_up(2 * 3_600_000);
    let second = leader.usage().revision;
    leader.finish(&remove("album/"));
    flood(&mut leader, 20_000);
    assert_restores_album(&mut leader, second, "deleted twice");
}

#[test]
fn videos_evict_no_versions_of_a_note_even_across_an_upgrade() {
    let mut leader = Leader::with_quota(QUOTA);
    let first = leader.change(write("note", &noise(0, 20_000)));
    leader.change(write("note", "second"));
    let earlier = Feature::HistoryShares.since() - 1;
    for (version, deletes) in [(earlier, false), (FORMATS.max, false), (FORMATS.max, true)] {
        leader.version = version;
        for _ in 0..6 {
            leader.put_file("video", &noise(leader.now_ms, MIB));
            if deletes {
                leader.change(delete("video"));
            }
        }
        assert!(!leader.is_dropped("note", first), "version {version}, deletes: {deletes}");
    }
    // A new leader may not know the cluster version yet.
    leader.version = earlier;
    leader.change(delete("note"));
    leader.assert_all_is_freed();
}
