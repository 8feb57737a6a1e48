//! How long the history keeps versions, and how many.

use bytes::Bytes;
use proptest::prelude::*;
use ranch_proto::schema::{
    ListChanges, Op, ResolveMoment, Restored, RestoredTotals, ShardEntry, get_version::At,
    read_reply, read_request,
};
use ranch_proto::versions::Feature;
use ranch_store::keys::Kind;
use ranch_store::{HISTORY_BYTES_MIN, HISTORY_MS, LeaderTime};

use crate::changes::{all_changes, text_at, version, within};
use crate::journal::rows_of;
use crate::parts_support::noise;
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
        let commands = replica.reader().expiry_commands(leader_at(now_ms), |_| None).unwrap();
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
    assert_eq!(replica.reader().expiry_commands(leader_at(now_ms), |_| None).unwrap(), []);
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

/// Does what the leader does at one moment, for a tenant with this retention.
fn check_once(replica: &mut Replica, time: LeaderTime, history_ms: u64) {
    for _ in 0..3 {
        let commands = replica.reader().expiry_commands(time, |_| Some(history_ms)).unwrap();
        if commands.is_empty() {
            return;
        }
        replica.apply(&[entry(time.now_ms, commands)]);
    }
    panic!("the leader does not come to an end");
}

#[test]
fn a_confirmed_pause_counts_in_full() {
    for (history_ms, pause_ms, is_gone) in [
        (48 * HOUR, 64 * HOUR, true),
        (72 * HOUR, 64 * HOUR, false),
        (HISTORY_MS, 30 * DAY, true),
        (90 * DAY, 30 * DAY, false),
    ] {
        let mut replica = Replica::new();
        let note = delete_a_note(&mut replica, START);
        check_once(&mut replica, leader_at(START + pause_ms), history_ms);
        assert!(!is_dropped(&replica, note), "the clock may have jumped");
        let confirmed = LeaderTime { is_confirmed: true, ..leader_at(START + pause_ms + HOUR) };
        check_once(&mut replica, confirmed, history_ms);
        assert_eq!(is_dropped(&replica, note), is_gone, "{history_ms} {pause_ms}");
    }
}

#[test]
fn a_pause_counts_for_a_version_from_the_future_only_after_the_correction() {
    for (corrected_day, is_gone) in [(0, true), (2, false), (8, false)] {
        let mut replica = Replica::new();
        delete_a_note(&mut replica, START);
        let ahead = delete_a_note(&mut replica, START + 365 * DAY);
        let corrected = delete_a_note(&mut replica, START + corrected_day * DAY);
        replica.reopen();
        let confirmed = LeaderTime { is_confirmed: true, ..leader_at(START + 8 * DAY + HOUR) };
        check_once(&mut replica, confirmed, HISTORY_MS);
        let are_gone = [ahead, corrected].map(|note| is_dropped(&replica, note));
        assert_eq!(are_gone, [is_gone; 2], "day {corrected_day}");
    }
}

#[test]
fn a_clock_that_was_behind_does_not_count_as_a_pause() {
    let (mut replica, today_ms) = (Replica::new(), START + 30 * DAY);
    replica.apply(&[entry(today_ms, Vec::new())]);
    let ahead = delete_a_note(&mut replica, today_ms + 365 * DAY);
    replica.apply(&[entry(START, Vec::new())]);
    let confirmed = LeaderTime { is_confirmed: true, ..leader_at(today_ms + HOUR) };
    check_once(&mut replica, confirmed, HISTORY_MS);
    assert!(!is_dropped(&replica, ahead));
}

#[test]
fn a_confirmation_is_void_if_the_clock_jumps_before_it_is_proposed() {
    let mut replica = Replica::new();
    let note = delete_a_note(&mut replica, START);
    let confirmed = LeaderTime { is_confirmed: true, ..leader_at(START + 2 * DAY) };
    let commands = replica.reader().expiry_commands(confirmed, |_| None).unwrap();
    replica.apply(&[entry(START + 365 * DAY, commands)]);
    check_once(&mut replica, leader_at(START + 365 * DAY), HISTORY_MS);
    assert!(!is_dropped(&replica, note));
}

#[test]
fn a_short_retention_holds_after_a_jump_in_either_direction() {
    for (first_ms, then_ms) in [(START, START + 30 * DAY), (START + 30 * DAY, START)] {
        let mut replica = Replica::new();
        let before = delete_a_note(&mut replica, first_ms);
        let after = delete_a_note(&mut replica, then_ms);
        for hour in 0..=50 {
            check_once(&mut replica, leader_at(then_ms + hour * HOUR), 48 * HOUR);
            assert!(hour > 22 || !is_dropped(&replica, before), "hour {hour}");
            assert!(hour > 48 || !is_dropped(&replica, after), "hour {hour}");
        }
        assert!(is_dropped(&replica, before) && is_dropped(&replica, after));
    }
}

#[test]
fn nothing_is_known_about_the_time_between_a_backup_and_its_restore() {
    let (mut replica, restored_ms) = (Replica::new(), START + DAY);
    let restored = Some(Restored { revision: 5, created_ms: START, modified_ms: START });
    let totals = RestoredTotals { revision: restored_ms * 1_000, last_write_ms: START };
    let scroll = Op { restored, ..write(SECRET, "backup") };
    replica.run(restored_ms, command(vec![scroll]).restoring());
    replica.run(restored_ms, setting_totals(totals).restoring());
    for is_replaced in [false, true] {
        if is_replaced {
            replica.run(restored_ms + HOUR, command(vec![write(SECRET, "new")]));
        }
        for at in [At::Revision(6), At::TimeMs(START + HOUR), At::TimeMs(restored_ms - 1)] {
            assert!(is_dropped(&replica, at), "{at:?}");
            assert!(version(&replica, &key("notes/other").into(), at, 0).dropped, "{at:?}");
        }
        for at in [At::Revision(5), At::Revision(restored_ms * 1_000), At::TimeMs(restored_ms)] {
            assert_eq!(text_at(&replica, &key(SECRET).into(), at).as_deref(), Some("backup"));
        }
        let moment = ResolveMoment { revision: 0, time_ms: Some(START + HOUR) };
        let reply = replica.answer(read_request::Kind::Moment(moment));
        assert_eq!(reply, read_reply::Kind::Dropped(true));
    }
}

/// Writes notes, deletes them one by one, and asserts that all can be read.
fn check_mass_deletion(notes: usize, length: usize, quota_bytes: Option<u64>) {
    let mut replica = Replica::new();
    let (place, text) = (|n| format!("notes/n{n}"), "x".repeat(length));
    let limited = |op| command(vec![op]).with_quota(quota_bytes);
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
    assert_eq!(text_at(&replica, &log, At::Revision(3)).as_deref(), Some("a"));
    for at in [At::Revision(4), At::Revision(5)] {
        assert!(version(&replica, &log, at, 0).dropped, "{at:?}");
    }
    assert!(replica.reader().history_bytes() < 1_000);
    let every = ListChanges { after: 2, every: true, texts: true, ..ListChanges::default() };
    let listed =
        |list| all_changes(&replica, list).iter().map(|it| it.revision).collect::<Vec<_>>();
    assert_eq!(listed(every.clone()), [3, 6], "the other changes have no texts");
    assert_eq!(listed(ListChanges { texts: false, ..every }), [3, 4, 5, 6]);
    // The marker of the text expires like a version.
    idle(&mut replica, START + 1, HISTORY_MS + 2 * HOUR);
    assert_eq!(replica.reader().history_bytes(), 0);
    assert_eq!([Kind::Contents, Kind::BodyPart].map(|kind| rows_of(&replica, kind)), [1, 0]);
    assert_eq!(rows_of(&replica, Kind::AppendedChunk), 0);
}

/// A text that grows by these appends until it exceeds the budget, and is then replaced. Returns
/// the entries, and the text of each revision from 1 on.
fn outgrow_the_budget(lengths: &[usize]) -> (Vec<ShardEntry>, Vec<String>) {
    const QUOTA: u64 = 1_000_000;
    let (mut ops, mut texts, mut text) = (Vec::new(), Vec::new(), String::new());
    for (&length, letter) in lengths.iter().chain(&[600_000]).zip('a'..) {
        let addition = letter.to_string().repeat(length);
        ops.push(append("log", &addition));
        text.push_str(&addition);
        texts.push(text.clone());
    }
    // Leaves a budget of about 200,000 bytes. Repeated parts would be stored once, and leave more.
    ops.push(write("log", &noise(1, 900_000)));
    (ops.into_iter().map(|op| entry(START, vec![within(QUOTA, vec![op])])).collect(), texts)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn the_versions_that_fit_outlast_a_text_that_grew_too_large(
        lengths in prop::collection::vec(prop_oneof![1..3_000_usize, 3_000..60_000_usize], 1..7),
        batch in 2..9_usize,
    ) {
        let (entries, texts) = outgrow_the_budget(&lengths);
        let (mut replica, other) = (Replica::after(&entries, 1), Replica::after(&entries, batch));
        prop_assert_eq!(replica.rows(), other.rows());
        let log = Bytes::from(key("log"));
        for (text, at) in texts.iter().zip((1..).map(At::Revision)) {
            if text.len() < 170_000 {
                prop_assert!(text_at(&replica, &log, at).as_ref() == Some(text), "{:?}", at);
            } else if text.len() > 201_000 {
                prop_assert!(version(&replica, &log, at, 0).dropped, "{:?}", at);
            }
        }
        prop_assert!(replica.reader().history_bytes() < 200_000);
        idle(&mut replica, START, HISTORY_MS + 2 * HOUR);
        prop_assert_eq!(replica.reader().history_bytes(), 0);
        prop_assert_eq!(rows_of(&replica, Kind::Contents), 1);
        prop_assert_eq!(rows_of(&replica, Kind::BodyPart), 0);
        prop_assert_eq!(rows_of(&replica, Kind::AppendedChunk), 0);
    }
}

/// Nodes of the previous release apply the same entries during an upgrade.
#[test]
fn entries_of_cluster_version_4_drop_a_large_text_with_all_its_versions() {
    let mut replica = Replica::new();
    for entry in outgrow_the_budget(&[10, 5_000]).0 {
        replica.apply(&[ShardEntry { version: Feature::KeptPrefixes.since() - 1, ..entry }]);
    }
    for revision in 1..=3 {
        assert!(version(&replica, &key("log").into(), At::Revision(revision), 0).dropped);
    }
}
