//! How long the history keeps versions, and how many.

use bytes::Bytes;
use ranch_proto::keys::Kind;
use ranch_proto::schema::{Command, ListChanges, get_version::At};
use ranch_store::{HISTORY_BYTES_MIN, HISTORY_MS};

use crate::changes::{all_changes, text_at, version, within};
use crate::journal::rows_of;
use crate::support::*;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const START: u64 = 1_000 * DAY;
const SECRET: &str = "notes/secret";

/// Writes and deletes a note, and returns the revision that had its text.
fn delete_a_note(replica: &mut Replica, stamp_ms: u64) -> At {
    let results =
        replica.run(stamp_ms, command(vec![write(SECRET, "old"), delete(SECRET)])).results;
    At::Revision(results[0].revision)
}

fn is_dropped(replica: &Replica, at: At) -> bool {
    version(replica, &Bytes::from(key(SECRET)), at, 0).dropped
}

/// Does what the leader does while no tenant writes, and returns the time afterwards.
fn idle(replica: &mut Replica, from_ms: u64, duration_ms: u64) -> u64 {
    for now_ms in (from_ms..=from_ms + duration_ms).step_by(HOUR as usize) {
        let commands = replica.reader().expiry_commands(now_ms, |_| None).unwrap();
        if !commands.is_empty() {
            replica.apply(&[entry(now_ms, commands)]);
        }
    }
    from_ms + duration_ms
}

#[test]
fn versions_expire_with_one_write_a_day() {
    let mut replica = Replica::new();
    let note = delete_a_note(&mut replica, START);
    for day in 1..=8 {
        replica.run(START + day * DAY, command(vec![write("notes/other", &day.to_string())]));
        assert_eq!(is_dropped(&replica, note), day == 8, "day {day}");
    }
}

#[test]
fn versions_of_a_tenant_that_does_not_write_expire() {
    let mut replica = Replica::new();
    let note = delete_a_note(&mut replica, START);
    let now_ms = idle(&mut replica, START, HISTORY_MS);
    assert!(!is_dropped(&replica, note));
    replica.reopen();
    let now_ms = idle(&mut replica, now_ms, 2 * HOUR);
    assert!(is_dropped(&replica, note) && is_dropped(&replica, At::TimeMs(START - 1)));
    assert!(!is_dropped(&replica, At::TimeMs(now_ms)), "it is known that there is no text now");
    assert_eq!(replica.reader().history_bytes(), 0);
    assert_eq!(replica.reader().expiry_commands(now_ms, |_| None).unwrap(), []);
}

#[test]
fn a_jump_ahead_drops_no_recent_version() {
    let mut replica = Replica::new();
    let before = delete_a_note(&mut replica, START);
    let after = delete_a_note(&mut replica, START + 365 * DAY);
    let now_ms = idle(&mut replica, START + 365 * DAY, 5 * DAY);
    assert!(!is_dropped(&replica, before) && !is_dropped(&replica, after));
    let now_ms = idle(&mut replica, now_ms, 2 * DAY - HOUR);
    assert!(is_dropped(&replica, before) && !is_dropped(&replica, after));
    idle(&mut replica, now_ms, 3 * HOUR);
    assert!(is_dropped(&replica, after));
}

#[test]
fn versions_are_kept_for_a_week_after_a_clock_was_corrected() {
    let mut replica = Replica::new();
    let ahead = delete_a_note(&mut replica, START + 365 * DAY);
    let corrected = delete_a_note(&mut replica, START);
    let now_ms = idle(&mut replica, START, HISTORY_MS - HOUR);
    assert!(!is_dropped(&replica, ahead) && !is_dropped(&replica, corrected));
    idle(&mut replica, now_ms, 4 * HOUR);
    assert!(is_dropped(&replica, ahead) && is_dropped(&replica, corrected));
}

/// Writes notes, deletes them one by one, and asserts that all can be read.
fn check_mass_deletion(notes: usize, length: usize, quota_bytes: Option<u64>) {
    let mut replica = Replica::new();
    let (place, text) = (|n| format!("notes/n{n}"), "x".repeat(length));
    let limited = |op| Command { quota_bytes, ..command(vec![op]) };
    for n in 0..notes {
        replica.run(START, limited(write(&place(n), &text)));
    }
    for n in 0..notes {
        replica.run(START + 1, limited(delete(&place(n))));
    }
    for n in [0, notes - 1] {
        let found = text_at(&replica, &key(&place(n)).into(), At::Revision(notes as u64));
        assert!(found.as_ref() == Some(&text));
    }
}

#[test]
fn all_scrolls_that_filled_the_quota_can_be_restored() {
    check_mass_deletion(150, 6_000, Some(150 * 6_064));
    check_mass_deletion(500, 1, Some(500 * 65));
}

#[test]
fn without_a_quota_the_budget_follows_the_largest_size() {
    check_mass_deletion(18, HISTORY_BYTES_MIN as usize / 16, None);
}

#[test]
fn a_version_that_cannot_fit_does_not_displace_others() {
    const QUOTA: u64 = 100_000;
    let mut replica = Replica::new();
    let log = Bytes::from(key("log/a"));
    let note = delete_a_note(&mut replica, START);
    let (first, second) = ("a".repeat(45_000), "b".repeat(90_000));
    let ops = [
        append("log/a", "a"),
        append("log/a", &first),
        append("log/a", &first),
        write("log/a", &second),
    ];
    for op in ops {
        replica.run(START + 1, within(QUOTA, vec![op]));
    }
    assert!(!is_dropped(&replica, note));
    for at in [At::Revision(3), At::Revision(4), At::Revision(5)] {
        assert!(version(&replica, &log, at, 0).dropped, "{at:?}");
    }
    assert!(replica.reader().history_bytes() < 1_000);
    let every = ListChanges { after: 2, every: true, texts: true, ..ListChanges::default() };
    let listed =
        |list| all_changes(&replica, list).iter().map(|it| it.revision).collect::<Vec<_>>();
    assert_eq!(listed(every.clone()), [6], "the other changes have no texts");
    assert_eq!(listed(ListChanges { texts: false, ..every }), [3, 4, 5, 6]);
    // The marker of the text expires like a version.
    idle(&mut replica, START + 1, HISTORY_MS + 2 * HOUR);
    assert_eq!(replica.reader().history_bytes(), 0);
    assert_eq!(rows_of(&replica, Kind::BodyPart), 1);
    assert_eq!(rows_of(&replica, Kind::AppendedChunk), 0);
}
