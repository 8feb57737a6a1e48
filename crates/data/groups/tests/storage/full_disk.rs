//! R8: log and state wait while a disk has no free byte, and continue afterwards. Only root can
//! mount the file system of these tests.

use std::fs;
use std::io::Write as _;
use std::process;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use prost::Message as _;
use ranch_disk::DiskSpace;
use ranch_proto::schema::{Op, ShardEntry, op};
use ranch_proto::versions::FORMATS;
use ranch_proto::{Command, Coordinate, GroupId};
use ranch_raft::TypeConfig;
use ranch_raft::convert::entry_to_apply;
use ranch_raft::log::{LogOptions, LogStore};
use ranch_raft::types::{Entry, Proposal};
use ranch_store::{DatabaseStatus, StateMachine, StateOptions, StateStore};

use crate::programs::skip;

const GROUP: GroupId = GroupId(7);
const TENANT: &str = "will";

/// A small file system in memory; unmounted when dropped.
struct Disk(tempfile::TempDir);

impl Disk {
    fn mount() -> Option<Self> {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let mut mount = process::Command::new("mount");
        let mount = mount.args(["-t", "tmpfs", "-o", "size=16m", "tmpfs"]).arg(dir.path());
        if !mount.output().is_ok_and(|output| output.status.success()) {
            skip("this user cannot mount a file system");
            return None;
        }
        Some(Self(dir))
    }

    fn fill(&self) {
        let mut filler = fs::File::create(self.0.path().join("filler")).unwrap();
        while filler.write_all(&[1; 4_096]).is_ok() {}
    }

    fn free(&self) {
        fs::remove_file(self.0.path().join("filler")).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = process::Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

fn writing(index: u64) -> Entry {
    let op = Op {
        phext: "index".into(),
        coordinate: Coordinate::parse("notes/todo").unwrap().to_key().into(),
        kind: op::Kind::Write.into(),
        text: index.to_string().into(),
        ..Op::default()
    };
    let command = Command {
        request_id: u128::from(index + 1).to_be_bytes().to_vec().into(),
        ..Command::atomic(TENANT, vec![op])
    };
    let entry =
        ShardEntry { version: FORMATS.max, stamp_ms: index, commands: vec![command], clock: None };
    let payload = EntryPayload::Normal(Proposal(entry.encode_to_vec().into()));
    Entry { log_id: openraft::testing::log_id::<TypeConfig>(1, 1, index), payload }
}

#[test]
fn the_state_resumes_after_a_flush_without_space() {
    let Some(disk) = Disk::mount() else { return };
    // RocksDB resumes only when the disk has space for a write buffer.
    let options = StateOptions { write_buffer_bytes: 1 << 20, ..StateOptions::default() };
    let store = StateStore::open(disk.0.path(), options).unwrap();
    let (mut machine, reader) = StateMachine::shard(&store, GROUP).unwrap();
    machine.replay([entry_to_apply(&writing(0))]).unwrap();
    assert!(store.has_space_to_flush());
    disk.fill();
    assert!(!store.has_space_to_flush());
    assert!(store.flush().is_err());
    assert_eq!(store.status(), DatabaseStatus::AwaitsSpace);
    let revision = || reader.usage(TENANT).unwrap().revision;
    std::thread::scope(|scope| {
        let applying = scope.spawn(|| machine.replay([entry_to_apply(&writing(1))]));
        assert_eq!(revision(), 1, "reads continue");
        disk.free();
        applying.join().unwrap().unwrap();
    });
    assert_eq!((store.status(), revision()), (DatabaseStatus::Running, 2));
    store.flush().unwrap();
}

#[tokio::test]
async fn the_log_uses_its_own_space_and_then_waits() {
    const SEGMENT_BYTES: u64 = 64 << 10;

    let Some(disk) = Disk::mount() else { return };
    let options = LogOptions { segment_bytes: SEGMENT_BYTES, ..LogOptions::default() };
    let store = LogStore::open(disk.0.path(), options.clone()).unwrap();
    store.collect_garbage(DiskSpace::default()).unwrap();
    assert!(store.allocated_bytes() > SEGMENT_BYTES);
    disk.fill();
    let mut log = store.group(GROUP).unwrap();
    let mut index = 0;
    let waiting = loop {
        let has_space = store.allocated_bytes() > 0;
        let (done, mut flushed) = TypeConfig::oneshot();
        log.append([writing(index)], IOFlushed::signal(done)).await.unwrap();
        if !has_space {
            let early = tokio::time::timeout(Duration::from_millis(200), &mut flushed).await;
            assert!(early.is_err(), "the disk has no space for entry {index}");
            break flushed;
        }
        flushed.await.unwrap().unwrap();
        index += 1;
    };
    disk.free();
    waiting.await.unwrap().unwrap();
    drop((log, store));
    let mut log = LogStore::open(disk.0.path(), options).unwrap().group(GROUP).unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(writing(index).log_id));
}
