//! Crashes at every point that matters for durability.
//!
//! A child process writes to a store until a failpoint aborts it or the test kills it. It reports
//! acknowledged writes on standard error. Then the test opens the store and checks that it contains
//! them. This is repeated with the same directory.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use futures_util::future::join_all;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use ranch_disk::DiskSpace;
use ranch_raft::log::{GroupLog, LogError, LogOptions, LogStore};

use super::support::*;

const DIRECTORY: &str = "RANCH_TEST_LOG_DIRECTORY";
const GROUPS: u32 = 3;
const ROUNDS: u64 = 40;
const SIGABRT: i32 = 6;
const SIGKILL: i32 = 9;

/// Failpoints at which the child process crashes.
const CRASH_POINTS: [&str; 15] = [
    "log_before_write",
    "log_after_write",
    "log_after_watermark",
    "log_after_callback",
    "log_before_vote",
    "log_after_vote",
    "log_before_truncate",
    "log_after_truncate",
    "log_before_purge",
    "log_after_purge",
    "log_truncate_queued",
    "log_purge_queued",
    "log_after_new_segment",
    "log_after_moving_rows",
    "log_after_retiring",
];
/// How often the child process passes a failpoint before it crashes there.
const PASSES: [u32; 3] = [0, 2, 11];

/// Acknowledged writes of a group.
#[derive(Clone, Debug, Default)]
struct AcknowledgedWrites {
    /// Terms of the entries, by index.
    entries: BTreeMap<u64, u64>,
    /// Term of the vote.
    vote: u64,
}

/// A line that the child process reports.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// These entries are acknowledged.
    Appended { first: u64, end: u64, term: u64 },
    /// Entries from this index on may be missing from now on.
    Truncating { from: u64 },
    /// Entries before this index may be missing from now on.
    Purging { end: u64 },
    /// The vote is acknowledged.
    Voted { term: u64 },
}

impl Event {
    fn line(self, group: u32) -> String {
        match self {
            Self::Appended { first, end, term } => {
                format!("event {group} a {first} {end} {term}\n")
            }
            Self::Truncating { from } => format!("event {group} t {from}\n"),
            Self::Purging { end } => format!("event {group} p {end}\n"),
            Self::Voted { term } => format!("event {group} v {term}\n"),
        }
    }

    /// Parses a line into the group and its event. Returns `None` for other output.
    fn parse(line: &str) -> Option<(usize, Self)> {
        let words: Vec<&str> = line.strip_prefix("event ")?.split(' ').collect();
        let number = |at: usize| words[at].parse::<u64>().unwrap();
        let event = match words[1] {
            "a" => Self::Appended { first: number(2), end: number(3), term: number(4) },
            "t" => Self::Truncating { from: number(2) },
            "p" => Self::Purging { end: number(2) },
            "v" => Self::Voted { term: number(2) },
            other => panic!("unknown event {other}"),
        };
        Some((words[0].parse().unwrap(), event))
    }
}

impl AcknowledgedWrites {
    fn apply(&mut self, event: Event) {
        match event {
            Event::Appended { first, end, term } => {
                self.entries.extend((first..end).map(|index| (index, term)));
            }
            Event::Truncating { from } => drop(self.entries.split_off(&from)),
            Event::Purging { end } => self.entries = self.entries.split_off(&end),
            Event::Voted { term } => self.vote = self.vote.max(term),
        }
    }
}

/// Writes to one group in the child process.
struct GroupWriter {
    id: u32,
    log: GroupLog,
    term: u64,
    first: u64,
    end: u64,
}

impl GroupWriter {
    async fn new(store: &LogStore, id: u32) -> Self {
        let mut log = group(store, id);
        let state = log.get_log_state().await.unwrap();
        let voted = log.get_log_reader().await.read_vote().await.unwrap();
        let written = state.last_log_id.map_or(0, |id| id.leader_id.term);
        let term = voted.map_or(0, |vote| vote.leader_id.term).max(written) + 1;
        let first = state.last_purged_log_id.map_or(0, |id| id.index + 1);
        let end = state.last_log_id.map_or(0, |id| id.index + 1);
        Self { id, log, term, first, end }
    }

    fn report(&self, event: Event) {
        // A single unbuffered write, so that an abort loses no part of it.
        std::io::stderr().write_all(event.line(self.id).as_bytes()).unwrap();
    }

    /// Appends entries. Returns the event to report when they are durable.
    async fn append(&mut self, count: u64) -> (FlushReceiver, Event) {
        let (first, end, term) = (self.end, self.end + count, self.term);
        self.end = end;
        let flushed = queue(&mut self.log, term, first..end).await;
        (flushed, Event::Appended { first, end, term })
    }

    /// Appends entries, truncates some of them while they are being written, votes, and purges
    /// entries in every other round.
    async fn round(&mut self, round: u64) {
        let (kept, kept_event) = self.append(3).await;
        let last = log_id(self.term, self.end - 1);
        self.log.save_committed(Some(last)).await.unwrap();
        let (_truncated, _) = self.append(2).await;
        let from = last.index + 1;
        self.report(Event::Truncating { from });
        self.log.truncate_after(Some(last)).await.unwrap();
        self.end = from;
        self.term += 1;
        let (replaced, replaced_event) = self.append(1 + round % 3).await;
        kept.await.unwrap().unwrap();
        self.report(kept_event);
        replaced.await.unwrap().unwrap();
        self.report(replaced_event);
        self.log.save_vote(&vote(self.term)).await.unwrap();
        self.report(Event::Voted { term: self.term });
        if round % 2 == 1 && self.end > self.first + 8 {
            let end = self.end - 5;
            let mut reader = self.log.get_log_reader().await;
            let upto = reader.try_get_log_entries(end - 1..end).await.unwrap()[0].log_id;
            self.report(Event::Purging { end });
            self.log.purge(upto).await.unwrap();
            self.first = end;
        }
    }
}

fn crash_options() -> LogOptions {
    // Small buffers, so that files are recycled and entries evicted from the cache.
    LogOptions { segment_bytes: 16 << 10, cache_bytes_max: 2000, ..LogOptions::default() }
}

#[tokio::test]
#[ignore = "the child process of other tests in this file"]
async fn child() {
    let Ok(directory) = std::env::var(DIRECTORY) else { return };
    let _scenario = fail::FailScenario::setup();
    let store = open_with(Path::new(&directory), crash_options());
    let mut groups = Vec::new();
    for id in 0..GROUPS {
        groups.push(GroupWriter::new(&store, id).await);
    }
    for round in 0..ROUNDS {
        join_all(groups.iter_mut().map(|group| group.round(round))).await;
        // As in a node, a failed fsync of the cleaner stops the process at the next write.
        if let Err(error) = store.collect_garbage(DiskSpace::default()) {
            assert!(error.to_string().contains("a failure injected"), "{error}");
        }
    }
    store.close().await;
}

fn spawn(test: &str, directory: &Path, failpoints: &str) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args([test, "--exact", "--ignored", "--nocapture"])
        .env(DIRECTORY, directory)
        .env("FAILPOINTS", failpoints)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Everything that a store has acknowledged to all child processes so far.
#[derive(Default)]
struct ExpectedState {
    groups: [AcknowledgedWrites; GROUPS as usize],
}

impl ExpectedState {
    /// Applies the event in a line of output. Returns `false` for other output.
    fn apply_line(&mut self, line: &str) -> bool {
        let Some((group, event)) = Event::parse(line) else { return false };
        self.groups[group].apply(event);
        true
    }

    /// Applies the child's events until it ends, and kills it after `kill_after` events. Returns
    /// the signal that ended it.
    fn watch(&mut self, mut child: Child, kill_after: Option<usize>) -> Option<i32> {
        let mut events = 0;
        let mut output = String::new();
        for line in BufReader::new(child.stderr.take().unwrap()).lines() {
            let line = line.unwrap();
            if !self.apply_line(&line) {
                output = output + &line + "\n";
                continue;
            }
            events += 1;
            if kill_after == Some(events) {
                child.kill().unwrap();
            }
        }
        let signal = child.wait().unwrap().signal();
        assert!(signal.is_some(), "the child ended without a signal: {output}");
        signal
    }

    /// Opens the store and checks that it contains everything acknowledged.
    async fn check(&mut self, path: &Path, what: &str) {
        let store = match LogStore::open(path, crash_options()) {
            Ok(store) => store,
            Err(error) => panic!("{what}: {error}"),
        };
        for (id, acknowledged) in self.groups.iter().enumerate() {
            let mut log = group(&store, id as u32);
            let found = entries(&mut log).await;
            let found: BTreeMap<u64, u64> =
                found.iter().map(|id| (id.index, id.leader_id.term)).collect();
            for (index, term) in &acknowledged.entries {
                assert_eq!(found.get(index), Some(term), "{what}: group {id}, entry {index}");
            }
            let voted = log.get_log_reader().await.read_vote().await.unwrap();
            let voted = voted.map_or(0, |vote| vote.leader_id.term);
            assert!(voted >= acknowledged.vote, "{what}: group {id} forgot a vote");
        }
        store.close().await;
    }
}

#[tokio::test]
async fn no_acknowledged_write_is_lost_at_any_crash_point() {
    for crash_point in CRASH_POINTS {
        let dir = scratch();
        let mut expected = ExpectedState::default();
        for passes in PASSES {
            let failpoints = format!("{crash_point}={passes}*off->return");
            let signal = expected.watch(spawn("crash::child", dir.path(), &failpoints), None);
            assert_eq!(signal, Some(SIGABRT), "{failpoints}");
            expected.check(dir.path(), &failpoints).await;
        }
    }
}

#[tokio::test]
async fn a_crash_during_the_conversion_loses_nothing() {
    let points = [
        "log_after_new_segment",
        "log_before_switch",
        "log_after_switch",
        "log_before_removing_database",
    ];
    for point in points {
        let dir = scratch();
        create_old_log(dir.path(), 0..15_000, 0).await;
        let mut expected = ExpectedState::default();
        expected.groups[0].apply(Event::Appended { first: 0, end: 15_000, term: 1 });
        let child = spawn("crash::child", dir.path(), &format!("{point}=return"));
        assert_eq!(expected.watch(child, None), Some(SIGABRT), "{point}");
        expected.check(dir.path(), point).await;
        assert!(!dir.path().join("db").exists(), "{point}: the next start completes it");
    }
}

#[tokio::test]
async fn a_log_opens_after_a_crash_during_its_creation() {
    for point in ["log_before_switch", "log_after_switch"] {
        let (dir, mut expected) = (scratch(), ExpectedState::default());
        let child = spawn("crash::child", dir.path(), &format!("{point}=return"));
        assert_eq!(expected.watch(child, None), Some(SIGABRT), "{point}");
        expected.check(dir.path(), point).await;
    }
}

/// Direct writes survive the simulated power cuts of `ranch-chaos` without a sync, but not real
/// power cuts.
#[test]
fn each_write_to_a_segment_is_synced() {
    let dir = scratch();
    let trace = dir.path().join("trace");
    let mut strace = Command::new("strace");
    strace.args(["-fy", "--trace=pwrite64,fdatasync", "-o"]).arg(&trace);
    strace.arg(std::env::current_exe().unwrap()).args(["crash::child", "--exact", "--ignored"]);
    strace.env(DIRECTORY, dir.path());
    assert!(strace.output().expect("`make test-all` installs strace").status.success());
    let trace = std::fs::read_to_string(trace).unwrap();
    let calls = trace.lines().filter(|call| call.contains("/segments/"));
    let calls: String =
        calls.map(|call| if call.contains("pwrite64") { 'w' } else { 's' }).collect();
    assert!(calls.ends_with("ws") && !calls.contains("ww"), "{calls}");
}

#[tokio::test]
async fn a_failed_fsync_stops_the_process_and_says_why() {
    let dir = scratch();
    let child = spawn("crash::child", dir.path(), "log_fsync_fails=6*off->return");
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.signal(), Some(SIGABRT));
    let stderr = String::from_utf8(output.stderr).unwrap();
    let message = format!("writing {} failed: a failure injected", dir.path().display());
    assert!(stderr.contains(&message), "{stderr}");
    let mut expected = ExpectedState::default();
    for line in stderr.lines() {
        expected.apply_line(line);
    }
    expected.check(dir.path(), "a failed fsync").await;
}

#[tokio::test]
async fn no_acknowledged_write_is_lost_by_a_kill() {
    let dir = scratch();
    let mut expected = ExpectedState::default();
    for events in [1, 2, 3, 5, 8, 13, 21, 34, 55, 89, 144] {
        let child = spawn("crash::child", dir.path(), "");
        assert_eq!(expected.watch(child, Some(events)), Some(SIGKILL));
        expected.check(dir.path(), &format!("killed after {events} events")).await;
    }
}

#[tokio::test]
#[ignore = "the child process of the next test"]
async fn second_process() {
    let Ok(directory) = std::env::var(DIRECTORY) else { return };
    match LogStore::open(Path::new(&directory), options()) {
        Err(error @ LogError::InUse { .. }) => eprintln!("refused: {error}"),
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("two processes have opened one log"),
    }
}

#[tokio::test]
async fn refuses_a_second_process() {
    let dir = scratch();
    let store = open(dir.path());
    let output = spawn("crash::second_process", dir.path(), "").wait_with_output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{stderr}");
    let message = format!("refused: the log in {} is in use", dir.path().display());
    assert!(stderr.contains(&message), "{stderr}");
    append(&mut group(&store, 1), 1, 0..1).await;
}
