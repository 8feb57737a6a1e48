//! Records a log with the code of this checkout, as a continuation of the released logs.

use std::process;

use prost::Message as _;
use ranch_proto::schema::range_op::Kind;

use super::{FOLDER, Log, Section, answer_hash, leader_after, sections};
use crate::parts_support::{Leader, MIB};
use crate::ranges::{range, remove, restore, transfer};
use crate::support::*;

type Workload = fn(&mut Leader);

/// Each workload becomes a section. Repetitive contents keep the file small.
const WORKLOADS: [(&str, Workload); 3] = [
    ("writes, appends and deletions", change_scrolls),
    ("bulk operations", run_bulk_operations),
    ("the history budget", exceed_the_budget),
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
