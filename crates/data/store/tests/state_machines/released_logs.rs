//! Today's code must compute the same rows and answers from a log as the release that wrote it.
//!
//! `released_logs/` has the log of one shard that was upgraded through every release. Each file is
//! a gzipped [`Log`] with one release's entries, and the hashes that this release's code computed.
//! Never record a file again: a mismatch means that replicas would diverge during an upgrade.
//!
//! To add a release, extend `released_logs/record.rs` with its new commands. Run this at the
//! release's commit, rename `next.pb.gz` after the release, and add the name to [`RELEASES`]:
//!
//! ```sh
//! cargo test -p ranch-store --test state_machines -- --ignored record_the_next_release
//! ```

mod record;

use std::process;

use prost::Message;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{CommandResult, ShardEntry};
use ranch_proto::{Command, CommandKind};
use ranch_store::keys::Kind;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::journal::rows_of;
use crate::parts_support::{Leader, MIB};
use crate::support::*;

const RELEASES: [&str; 9] =
    ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"];
const FOLDER: &str = "tests/state_machines/released_logs";

#[derive(Message)]
struct Log {
    #[prost(message, repeated, tag = "1")]
    sections: Vec<Section>,
}

/// Consecutive entries, with the hash of all rows after them.
#[derive(Message)]
struct Section {
    #[prost(string, tag = "1")]
    name: String,
    /// Encoded [`ShardEntry`] messages.
    #[prost(bytes = "vec", repeated, tag = "2")]
    entries: Vec<Vec<u8>>,
    #[prost(bytes = "vec", tag = "3")]
    row_hash: Vec<u8>,
    #[prost(fixed64, tag = "4")]
    answer_hash: u64,
}

impl Section {
    fn entries(&self) -> Vec<ShardEntry> {
        self.entries.iter().map(|entry| ShardEntry::decode(&entry[..]).unwrap()).collect()
    }
}

/// The sections of all releases in order, with names such as `0.3.0: an erasure`.
fn sections() -> impl Iterator<Item = Section> {
    RELEASES.into_iter().flat_map(|release| {
        let path = format!("{FOLDER}/{release}.pb.gz");
        let unpacked = process::Command::new("gzip").args(["-dc", &path]).output().unwrap();
        assert!(unpacked.status.success(), "cannot unpack {path}");
        let sections = Log::decode(&unpacked.stdout[..]).unwrap().sections.into_iter();
        sections.map(move |it| Section { name: format!("{release}: {}", it.name), ..it })
    })
}

/// Hashes the fields that results have in every release.
fn answer_hash(answers: &[Vec<CommandResult>]) -> u64 {
    let results = answers.iter().flatten().flat_map(|answer| &answer.results);
    let numbers = results.flat_map(|it| [it.status.unsigned_abs().into(), it.revision, it.bytes]);
    xxh3_64(&numbers.flat_map(u64::to_be_bytes).collect::<Vec<_>>())
}

/// Today's leader of a shard whose log ends with the named section.
fn leader_after(name: &str) -> Leader {
    let mut leader = Leader::new();
    for section in sections() {
        let entries = section.entries();
        leader.replica.apply(&entries);
        if section.name == name {
            leader.now_ms = entries.last().unwrap().stamp_ms;
            leader.replica.reopen();
            return leader;
        }
    }
    panic!("no section is named {name}");
}

#[test]
fn every_release_has_computed_the_same_rows_and_answers() {
    let (mut batched, mut restarted) = (Replica::new(), Replica::new());
    for section in sections() {
        let entries = section.entries();
        let answers = batched.apply(&entries);
        assert_eq!(answer_hash(&answers), section.answer_hash, "{}", section.name);
        assert_eq!(batched.rows().hash, section.row_hash, "{}", section.name);
        for (entry, answer) in entries.chunks(1).zip(answers) {
            assert_eq!(restarted.apply(entry), [answer], "{}", section.name);
        }
        restarted.reopen();
        assert_eq!(restarted.rows().hash, section.row_hash, "{}", section.name);
    }
}

#[test]
fn the_commands_of_every_release_are_encoded_as_they_were() {
    let drops_copies = |command: &Command| matches!(command.kind, CommandKind::DropCopies(_));
    for section in sections() {
        for (entry, recorded) in section.entries().iter().zip(&section.entries) {
            // Only this kind had another form. No row stores it.
            let has_old_form = entry.version < 6 && entry.commands.iter().any(drops_copies);
            assert_eq!(entry.encode_to_vec() != *recorded, has_old_form, "{}", section.name);
        }
    }
}

#[test]
fn a_job_that_0_4_0_has_begun_is_finished() {
    for section in ["0.4.0: a move that is copying", "0.4.0: a move that is changing scrolls"] {
        let mut leader = leader_after(section);
        let job = leader.replica.reader().jobs().of(TENANT)[0].id();
        let result = leader.finish_job(job).unwrap();
        assert_eq!(result.range.unwrap().state(), State::Done);
        let replica = &mut leader.replica;
        for n in 0..6 {
            assert!(replica.text(&format!("b/n{n}")) == Some("x".repeat(3 * MIB)));
            assert!(replica.text(&format!("a/n{n}")).is_none());
        }
        assert_eq!(replica.text("b/short").unwrap(), "hay");
        assert_eq!([Kind::Job, Kind::Copy].map(|kind| rows_of(replica, kind)), [0, 0]);
        assert!(replica.machine().batch_bytes_max() < 3 * MIB);
    }
}

#[test]
fn copies_that_a_release_has_abandoned_are_dropped() {
    for section in ["0.3.0: copies of long texts", "0.4.0: copies of long texts"] {
        let mut leader = leader_after(section);
        leader.clean_up(40_000);
        assert!(rows_of(&leader.replica, Kind::Copy) > 0);
        leader.clean_up(20_000);
        assert_eq!(rows_of(&leader.replica, Kind::Copy), 0);
    }
}

#[test]
fn a_file_that_0_4_0_has_staged_is_readable() {
    let leader = leader_after("0.4.0: staged commands and their retries");
    let file = leader.replica.reader().get("staging5", PHEXT, &key("up.mp4")).unwrap();
    let (header, bytes) = file.unwrap();
    assert!(bytes.len() > MIB && header.hash == Some(xxh3_128(&bytes)));
}
