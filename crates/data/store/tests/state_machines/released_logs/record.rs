//! Records a log with the code of this checkout, as a continuation of the released logs.

use std::process;

use prost::Message;
use ranch_proto::Command;
use ranch_proto::rename::Rename;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::{
    Attempt, AttemptOrder, KeyAncestors, ListedMoves, Op, OpStatus, listed_moves, op,
};
use ranch_proto::versions::{FORMATS, SERVED_MIN};
use ranch_store::keys::Kind as Row;

use super::{FOLDER, Log, Section, answer_hash, leader_after, sections};
use crate::journal::rows_of;
use crate::parts_support::{Leader, MIB, adding, cut};
use crate::ranges::{range, remove, restore, transfer};
use crate::repeats::keyed;
use crate::support::*;

type Workload = fn(&mut Leader);

/// Each workload becomes a section. Repetitive contents keep the file small. The first one runs at
/// the oldest served cluster version, and the others at the newest.
const WORKLOADS: [(&str, Workload); 19] = [
    ("large commands with attempts, before the version rises", attempt_large_commands),
    ("large commands with attempts", attempt_large_commands),
    ("writes, appends and deletions", change_scrolls),
    ("bulk operations", run_bulk_operations),
    ("the history budget", exceed_the_budget),
    ("kinds of versions in a full history", share_the_budget),
    ("an undo of one key's changes", undo_an_author),
    ("an evicted upload", evict_an_upload),
    ("an undo across a move", undo_across_a_move),
    ("the kept reads of a batch", repeat_a_batch),
    ("a protected deletion", protect_a_deletion),
    ("a merged undo of a key's descendants", undo_descendants),
    ("an undo of expiries", undo_expiries),
    ("a refusal that stops earlier attempts", refuse_an_attempt),
    ("a refused touch", touch_a_missing_scroll),
    ("a list of moves", move_a_list),
    ("an undo that returns an edited scroll", return_an_edited_scroll),
    ("an undo account", charge_an_account),
    ("a recursive erasure", erase_a_folder),
];

fn change_scrolls(leader: &mut Leader) {
    for length in [3, 5_000, 70_000] {
        let (path, text) = (format!("notes/n{length}"), "x".repeat(length));
        for op in [append(&path, &text), delete(&path), write(&path, &text), append(&path, "!")] {
            leader.change(op);
        }
    }
    leader.put_file("notes/video", &"v".repeat(2 * MIB));
}

fn run_bulk_operations(leader: &mut Leader) {
    let revision = leader.usage().revision;
    leader.finish(&transfer(Kind::Copy, "notes/", "copies/"));
    leader.finish(&transfer(Kind::Move, "notes/", "moved/"));
    leader.finish(&remove("*"));
    leader.finish(&restore("notes/", revision));
    leader.finish(&range(Kind::EraseHistory, "notes/video", |_| ()));
}

fn exceed_the_budget(leader: &mut Leader) {
    leader.quota_bytes = Some(leader.usage().storage_bytes + 100_000);
    for digit in 0..10 {
        leader.change(write("draft", &digit.to_string().repeat(70_000)));
    }
    leader.clean_up(60_000);
}

fn share_the_budget(leader: &mut Leader) {
    leader.quota_bytes = Some(leader.usage().storage_bytes + 2 * MIB as u64);
    for digit in 0..10 {
        leader.change(write("diary", &digit.to_string().repeat(5_000)));
        leader.put_file("clip", &digit.to_string().repeat(MIB / 2));
        leader.change(write(&format!("photo{digit}"), &digit.to_string().repeat(300_000)));
        leader.change(delete(&format!("photo{digit}")));
    }
    leader.clean_up(60_000);
}

fn undo_an_author(leader: &mut Leader) {
    let at = leader.change(write("team/plan", "sow"));
    for (key_id, path) in [("k-a", "team/plan"), ("k-a", "team/both"), ("k-b", "team/both")] {
        leader.propose(&command(vec![write(path, key_id)]).by_key(key_id));
    }
    leader.finish(&range(Kind::Restore, "team/", |op| {
        (op.at, op.authors) = (at, vec!["k-a".into()]);
    }));
    let texts = ["team/plan", "team/both"].map(|path| leader.replica.text(path).unwrap());
    assert_eq!(texts, ["sow", "k-b"]);
}

fn evict_an_upload(leader: &mut Leader) {
    leader.quota_bytes = Some(leader.usage().storage_bytes + 3 * MIB as u64);
    for id in [1, 2] {
        let begun = leader.add(adding(id, 2 * MIB, 0, &cut("start")));
        assert_eq!(begun.results[0].status(), OpStatus::OpOk);
        leader.now_ms += 60_000;
    }
    assert_eq!(leader.usage().uploads, 1);
}

fn undo_across_a_move(leader: &mut Leader) {
    leader.quota_bytes = None;
    let at = leader.change(write("field/east/plan", "sow"));
    let edit = command(vec![write("field/east/plan", "burn")]);
    leader.propose(&edit.by_key("k-a"));
    leader.finish(&transfer(Kind::Move, "field/east/", "field/west/"));
    leader.finish(&range(Kind::Restore, "field/", |op| {
        (op.at, op.authors, op.follows_moves) = (at, vec!["k-a".into()], true);
    }));
    assert_eq!(leader.replica.text("field/west/plan").unwrap(), "sow");
}

fn repeat_a_batch(leader: &mut Leader) {
    leader.change(write("job", "feed"));
    // An earlier release's idempotency key may still be remembered.
    let batch = keyed(100 + leader.version as u8, 1, vec![read("job"), delete("job")]);
    for _ in 0..2 {
        let taken = leader.propose(&with_new_id(&batch)).results.remove(0);
        assert_eq!(taken.text.unwrap(), "feed");
    }
}

fn protect_a_deletion(leader: &mut Leader) {
    const DAY_MS: u64 = 86_400_000;
    let at = leader.change(write("deed", &"d".repeat(20_000)));
    leader.clean_up(2 * DAY_MS);
    leader.quota_bytes = Some(leader.usage().storage_bytes + MIB as u64);
    leader.change(delete("deed"));
    let first = leader.change(write("scratch", "first"));
    for number in 0..100 {
        leader.change(write("scratch", &format!("{number:02}").repeat(20_000)));
    }
    assert!(leader.is_dropped("scratch", first) && !leader.is_dropped("deed", at));
}

/// A command of the key `k-child`, whose parent is `k-parent`.
fn by_child(op: Op) -> Command {
    let ancestors = KeyAncestors { key_ids: vec!["k-parent".into()], undo_account: 0 };
    command(vec![op]).by_key("k-child").with_ancestors(ancestors)
}

fn undo_parent(leader: &mut Leader, folder: &str, at: u64) {
    leader.finish(&range(Kind::Restore, folder, |op| {
        (op.at, op.authors) = (at, vec!["k-parent".into()]);
        (op.follows_moves, op.undoes_completely) = (true, true);
    }));
}

fn undo_descendants(leader: &mut Leader) {
    leader.quota_bytes = None;
    let at = leader.change(write("orchard/rows", "apple\npear\nplum\ncherry\n"));
    leader.propose(&by_child(write("orchard/rows", "weed\npear\nplum\ncherry\n")));
    leader.change(write("orchard/rows", "weed\npear\nplum\nquince\n"));
    undo_parent(leader, "orchard/", at);
    assert_eq!(leader.replica.text("orchard/rows").unwrap(), "apple\npear\nplum\nquince\n");
}

fn undo_expiries(leader: &mut Leader) {
    leader.change(write("cellar/cider", "sweet"));
    let at = leader.change(write("cellar/jam", "sweet"));
    let expiring = |op| Op { ttl_ms: Some(3_600_000), ..op };
    leader.propose(&by_child(expiring(write("cellar/cider", "sour"))));
    leader.propose(&by_child(expiring(Op { kind: op::Kind::Touch.into(), ..read("cellar/jam") })));
    undo_parent(leader, "cellar/", at);
    assert_eq!(leader.replica.text("cellar/cider").unwrap(), "sweet");
}

fn refuse_an_attempt(leader: &mut Leader) {
    let claim = keyed(150 + leader.version as u8, 1, vec![at_revision(0, write("ladder", "mine"))]);
    let attempt = |number| {
        let own = Some(Attempt { number, ..Attempt::default() });
        with_new_id(&claim).with_order(AttemptOrder { own, follows: None })
    };
    leader.change(write("ladder", "taken"));
    assert_eq!(leader.propose(&attempt(2)).results[0].status(), OpStatus::OpPreconditionFailed);
    leader.change(delete("ladder"));
    assert!(leader.propose(&attempt(1)).overtaken.is_some());
    assert_eq!(leader.propose(&attempt(3)).results[0].status(), OpStatus::OpOk);
}

/// A folder move, a job and a staged command, each with an idempotency key and an attempt.
fn attempt_large_commands(leader: &mut Leader) {
    let own = Some(Attempt { number: 2, ..Attempt::default() });
    let order = AttemptOrder { own, follows: None };
    let folder = format!("barn{}", leader.version);
    leader.quota_bytes = None;
    leader.change(write(&format!("{folder}/hay"), "dry"));
    let rows = rows_of(&leader.replica, Row::Idempotent);
    let moving = transfer(Kind::Move, &format!("{folder}/"), &format!("new-{folder}/"));
    leader.finish(&moving.with_order(order));
    assert!(rows_of(&leader.replica, Row::Idempotent) > rows);

    // The conditions fail, so only the attempt's record uses the key.
    let refused = |number| at_revision(1, write(&format!("{folder}/bale{number}"), "straw"));
    for (key, count, is_staged) in [(10, 500, false), (11, 500, true), (12, 1, true)] {
        let mut batch = keyed(key, 1, (0..count).map(refused).collect());
        batch.retry.idempotency.as_mut().unwrap().key =
            [key, leader.version as u8].repeat(8).into();
        let mut commands = if is_staged { in_parts(&batch) } else { vec![batch.clone()] };
        let mut last = commands.pop().unwrap().with_order(order);
        last.retry.idempotency.clone_from(&batch.retry.idempotency);
        for part in &commands {
            leader.propose(part);
        }
        let begun = leader.propose(&last);
        if last.needs_job() {
            leader.finish_job(begun.index);
        }
        let own = Some(Attempt { number: 1, ..Attempt::default() });
        let late = with_new_id(&batch).with_order(AttemptOrder { own, follows: None });
        assert!(leader.propose(&late).overtaken.is_some(), "{count} ops, staged: {is_staged}");
    }
}

fn touch_a_missing_scroll(leader: &mut Leader) {
    let touch = Op { kind: op::Kind::Touch.into(), ttl_ms: Some(60_000), ..read("gate") };
    let touch = keyed(200 + leader.version as u8, 1, vec![touch]);
    assert_eq!(leader.propose(&touch).results[0].revision, 0);
    leader.change(write("gate", "open"));
    assert!(leader.propose(&with_new_id(&touch)).results[0].revision > 0);
}

fn move_a_list(leader: &mut Leader) {
    let moves = ["cow", "goat"].map(|name| {
        let (source, target) = (format!("pen/{name}"), format!("meadow/{name}"));
        leader.change(write(&source, name));
        listed_moves::Move { source: key(&source).into(), target: key(&target).into() }
    });
    let (from, to) = Rename::parse("/", "/").unwrap().to_wire();
    leader.finish(&range(Kind::Move, &from, |op| {
        (op.to_phext, op.to) = (PHEXT.into(), to);
        op.listed = Some(ListedMoves { moves: moves.into() });
    }));
    assert_eq!(leader.replica.text("meadow/goat").unwrap(), "goat");
}

fn return_an_edited_scroll(leader: &mut Leader) {
    let at = leader.change(write("shed/left/rake", "old"));
    leader.finish(&transfer(Kind::Move, "shed/left/", "shed/right/").by_key("k-a"));
    leader.change(write("shed/right/rake", "new"));
    leader.finish(&range(Kind::Restore, "shed/", |op| {
        (op.at, op.authors) = (at, vec!["k-a".into()]);
        (op.follows_moves, op.undoes_completely, op.returns_edited) = (true, true, true);
    }));
    assert_eq!(leader.replica.text("shed/left/rake").unwrap(), "new");
}

fn charge_an_account(leader: &mut Leader) {
    leader.change(write("silo", &"g".repeat(70_000)));
    for op in [append("silo", "!"), write("silo", "empty"), delete("silo")] {
        let ancestors = KeyAncestors { key_ids: vec!["k-parent".into()], undo_account: 7 };
        let result = leader.propose(&command(vec![op]).by_key("k-child").with_ancestors(ancestors));
        assert_eq!(result.results[0].status(), OpStatus::OpOk);
    }
}

fn erase_a_folder(leader: &mut Leader) {
    let first = leader.change(write("attic/box/letter", "secret"));
    leader.change(write("attic/box/letter", "blank"));
    leader.finish(&range(Kind::EraseHistory, "attic/", |op| op.recursive = true));
    assert!(leader.is_dropped("attic/box/letter", first));
}

#[test]
#[ignore = "writes a file into the source tree"]
fn record_the_next_release() {
    let last = sections().last().unwrap().name;
    let (mut leader, mut follower) = (leader_after(&last), leader_after(&last).replica);
    let mut log = Log::default();
    for (name, workload) in WORKLOADS {
        leader.version = if log.sections.is_empty() { SERVED_MIN } else { FORMATS.max };
        workload(&mut leader);
        let entries = std::mem::take(&mut leader.log);
        let answer_hash = answer_hash(&follower.apply(&entries));
        let row_hash = follower.rows().hash;
        let entries = entries.iter().map(Message::encode_to_vec).collect();
        log.sections.push(Section { name: name.into(), entries, row_hash, answer_hash });
    }
    let path = format!("{FOLDER}/next.pb");
    std::fs::write(&path, log.encode_to_vec()).unwrap();
    assert!(process::Command::new("gzip").args(["-9nf", &path]).status().unwrap().success());
}
