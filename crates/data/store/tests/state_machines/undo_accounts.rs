//! Whatever a key without the right to erase does, its changes can be undone.

use ranch_proto::Command;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{KeyAncestors, OpStatus};

use crate::eviction::flood;
use crate::parts_support::{Leader, MIB, file, noise};
use crate::ranges::{range, remove, restore, transfer};
use crate::support::*;

/// Sizes of the owner's notes: in the journal, in own rows, and in parts.
const NOTES: [usize; 3] = [100, 9_000, 90_000];

/// The command of a key that descends from `k-agent`.
fn by(key_id: &str, undo_account: u64, command: Command) -> Command {
    let ancestors = KeyAncestors { key_ids: vec!["k-agent".into()], undo_account };
    command.by_key(key_id).with_ancestors(ancestors)
}

/// Takes one step of a way to fill the history. Returns false if the key is refused.
fn churn(leader: &mut Leader, way: &str, step: u64) -> bool {
    let (text, start) = (|bytes| noise(100 + step, bytes), leader.usage().revision);
    let commands = match way {
        "short rewrites" => vec![command(vec![write("own/a", &text(4_000)); 10])],
        "long rewrites" | "children" => vec![command(vec![write("own/a", &text(60_000))])],
        "appends" => {
            vec![command(vec![write("own/a", &text(3_000)), append("own/a", &text(40_000))])]
        }
        "uploads" => vec![command(vec![leader.upload(0, file("own/a", &text(200_000)))])],
        "scratch" => vec![command(vec![write("own/a", &text(60_000))]), remove("own/")],
        "full disk" => {
            let deletion = command(vec![delete("own/a")]).dropping_history();
            vec![command(vec![write("own/a", &text(60_000))]), deletion]
        }
        "full quota" => vec![command(vec![write(&format!("own/n{step}"), &text(20_000))])],
        "moves" => vec![
            command(vec![write("own/a", &text(60_000))]),
            transfer(Kind::Move, "own/", "moved/"),
            remove("moved/"),
        ],
        _ => vec![command(vec![write("own/a", &text(60_000))]), restore("own/", start)],
    };
    let key_id = if way == "children" { format!("k-{step}") } else { "k-0".to_owned() };
    commands.into_iter().map(|it| by(&key_id, 7, it)).all(|command| match command.range_op() {
        Some(_) => leader.finish(&command) != State::UndoFull,
        None => leader.propose(&command).results[0].status() != OpStatus::OpUndoFull,
    })
}

#[test]
fn a_busy_key_is_thinned_out_or_refused_and_evicts_nothing() {
    let thinned = ["short rewrites", "long rewrites", "appends", "uploads", "scratch", "full disk"];
    for way in thinned.into_iter().chain(["full quota", "children", "moves", "restores"]) {
        let mut leader = Leader::with_quota(MIB);
        for bytes in NOTES {
            leader.change(write(&format!("notes/n{bytes}"), &noise(1, bytes)));
        }
        let at = flood(&mut leader, 20_000);
        for bytes in NOTES {
            // The owner's version depends on the key's first one.
            let path = format!("notes/n{bytes}");
            let ops = vec![append(&path, &noise(2, 2_000)), write(&path, "wrong")];
            leader.propose(&by("k-0", 7, command(ops)));
        }
        for seed in 0..20 {
            leader.change(write("diary", &noise(seed, 20_000)));
        }
        let is_refused = !(0..60).all(|step| churn(&mut leader, way, step));
        assert_eq!(is_refused, ["children", "moves", "restores"].contains(&way), "{way}");
        assert!(leader.usage().history_bytes < 4 * MIB as u64, "{way}");

        leader.change(write("diary", "the owner can write"));
        let other = leader.propose(&by("k-other", 8, command(vec![write("diary", "so can I")])));
        assert_eq!(other.results[0].status(), OpStatus::OpOk);
        let undo = range(Kind::Restore, "*", |op| {
            (op.at, op.authors) = (at, vec!["k-agent".into()]);
            (op.follows_moves, op.undoes_completely) = (true, true);
        });
        assert_eq!(leader.finish(&undo), State::Done, "the undo was outrun by {way}");
        for bytes in NOTES {
            assert!(leader.replica.text(&format!("notes/n{bytes}")) == Some(noise(1, bytes)));
        }
        assert_eq!(leader.replica.text("own/a"), None);
        leader.assert_counts();
        leader.finish(&range(Kind::EraseHistory, "own/a", |_| ()));
        leader.assert_counts();

        leader.now_ms += 20 * 3_600_000;
        leader.propose(&command(vec![write("diary", "later")]).with_history_ms(0));
        assert!(churn(&mut leader, way, 60), "the account has outlived its versions");
        leader.finish(&remove("*"));
        leader.now_ms += 20 * 3_600_000;
        for _ in 0..10 {
            leader.propose(&command(vec![write("last", "x")]).with_history_ms(0));
        }
        leader.assert_all_is_freed();
    }
}

#[test]
fn keys_that_take_turns_with_a_large_file_pay_only_for_the_changed_parts() {
    let mut leader = Leader::with_quota(4 * MIB);
    let mut text = noise(1, MIB);
    for turn in 0..24_u64 {
        text.replace_range(..2, &format!("{turn:02}"));
        let edit = command(vec![leader.upload(0, file("log", &text))]);
        let result = leader.propose(&by(&format!("k-{}", turn % 2), 7 + turn % 2, edit));
        assert_eq!(result.results[0].status(), OpStatus::OpOk, "turn {turn}");
    }
    leader.assert_counts();
    // The last key then owes the parts that only the earlier versions have.
    for seed in 2..5 {
        let edit = command(vec![leader.upload(0, file("log", &noise(seed, MIB)))]);
        leader.propose(&by("k-1", 8, edit));
    }
    leader.assert_counts();
    leader.finish(&range(Kind::EraseHistory, "log", |_| ()));
    leader.assert_counts();
}

#[test]
fn overwriting_files_with_one_repeated_text_evicts_no_original() {
    let mut leader = Leader::with_quota(5 * MIB);
    let paths = ["a", "b", "c", "d"];
    for (seed, path) in (0..).zip(paths) {
        let upload = leader.upload(0, file(path, &noise(seed, MIB)));
        leader.change(upload);
    }
    let at = leader.usage().revision;
    for text in ["0".repeat(MIB), "short".to_owned()] {
        for path in paths {
            let op = file(path, &text);
            let op = if text.len() < MIB { op } else { leader.upload(0, op) };
            leader.propose(&by("k-0", 7, command(vec![op])));
        }
        for seed in 0..10 {
            leader.change(write("diary", &noise(seed, 2_000)));
        }
    }
    let undo = range(Kind::Restore, "*", |op| {
        (op.at, op.authors) = (at, vec!["k-agent".into()]);
        (op.follows_moves, op.undoes_completely) = (true, true);
    });
    assert_eq!(leader.finish(&undo), State::Done);
    for (seed, path) in (0..).zip(paths) {
        assert!(leader.replica.text(path) == Some(noise(seed, MIB)), "{path}");
    }
    leader.assert_counts();
}

#[test]
fn thinning_keeps_a_version_of_each_hour_and_what_the_key_has_created() {
    let mut leader = Leader::with_quota(MIB);
    let rewrite = |leader: &mut Leader, path: &str| {
        let ops = vec![write(path, &noise(leader.now_ms, 20_000))];
        leader.propose(&by("k-0", 7, command(ops))).results[0].revision
    };
    let memory: Vec<_> = (0..30).map(|_| rewrite(&mut leader, "memory")).collect();
    let created = rewrite(&mut leader, "note");
    rewrite(&mut leader, "note");
    leader.now_ms += 3_600_000;
    rewrite(&mut leader, "memory");
    let dropped = [1, 28, 29].map(|at| leader.is_dropped("memory", memory[at]));
    assert_eq!((dropped, leader.is_dropped("note", created)), ([false, true, false], false));
}

#[test]
fn deleting_a_flood_on_a_full_disk_keeps_what_the_key_has_replaced() {
    let mut leader = Leader::new();
    let original = leader.change(write("note", "original"));
    leader.propose(&by("k-0", 7, command(vec![write("note", "wrong"), write("flood", "x")])));
    leader.propose(&command(vec![delete("flood")]).dropping_history());
    assert_eq!(leader.text_at("note", original).as_deref(), Some("original"));
    leader.assert_sound();
}
