//! Records a log with the code of this checkout, as a continuation of the released logs.

use std::process;

use prost::Message as _;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::{Command, OpStatus};

use super::{FOLDER, Log, Section, answer_hash, leader_after, sections};
use crate::parts_support::{Leader, MIB, adding, cut};
use crate::ranges::{range, remove, restore, transfer};
use crate::support::*;

type Workload = fn(&mut Leader);

/// Each workload becomes a section. Repetitive contents keep the file small.
const WORKLOADS: [(&str, Workload); 6] = [
    ("writes, appends and deletions", change_scrolls),
    ("bulk operations", run_bulk_operations),
    ("the history budget", exceed_the_budget),
    ("kinds of versions in a full history", share_the_budget),
    ("an undo of one key's changes", undo_an_author),
    ("an evicted upload", evict_an_upload),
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
        leader.propose(&Command { key_id: key_id.into(), ..command(vec![write(path, key_id)]) });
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

#[test]
#[ignore = "writes a file into the source tree"]
fn record_the_next_release() {
    let last = sections().last().unwrap().name;
    let (mut leader, mut follower) = (leader_after(&last), leader_after(&last).replica);
    let mut log = Log::default();
    for (name, workload) in WORKLOADS {
        workload(&mut leader);
        let entries = std::mem::take(&mut leader.log);
        let answer_hash = answer_hash(&follower.apply(&entries));
        let row_hash = follower.rows().hash;
        log.sections.push(Section { name: name.into(), entries, row_hash, answer_hash });
    }
    let path = format!("{FOLDER}/next.pb");
    std::fs::write(&path, log.encode_to_vec()).unwrap();
    assert!(process::Command::new("gzip").args(["-9nf", &path]).status().unwrap().success());
}
