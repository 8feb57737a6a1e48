//! A replica of the counter: its log, its core, its proposer, and the task for its timers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::{GroupId, ReplicaId, ShardError};
use ranch_raft::Core;
use ranch_raft::group::{
    CoreOptions, Flow, HeartbeatTick, Proposer, QueuedCommand, SMALL_WORK_MAX, Timers, config,
};
use ranch_raft::log::{LogOptions, LogStore};
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::counter::{Additions, Counter, Disk};
use crate::network::{MemoryNetwork, Reachable};

const GROUP: GroupId = GroupId(1);
const TIMERS: Timers = Timers { heartbeat_ms: 20, election_min_ms: 300, election_max_ms: 600 };
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// What a replica keeps while it is stopped.
pub struct Storage {
    id: ReplicaId,
    pub disk: Disk,
    log: LogStore,
    _dir: TempDir,
}

impl Storage {
    pub fn new(id: ReplicaId) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::open(dir.path(), LogOptions::default()).unwrap();
        Self { id, disk: Disk::default(), log, _dir: dir }
    }
}

pub struct Replica {
    pub core: Core<Counter>,
    proposer: Proposer<Additions>,
    value: Arc<AtomicU64>,
    timers: JoinHandle<()>,
}

impl Replica {
    pub async fn start(storage: &Storage, reachable: &Reachable) -> Self {
        let options = CoreOptions {
            group: GROUP,
            replica: storage.id,
            config: config(TIMERS).unwrap(),
            may_sleep: false,
            ranking: NodeRanking::default(),
        };
        let counter = Counter::open(Arc::clone(&storage.disk));
        let value = Arc::clone(&counter.value);
        let (log, network) = (storage.log.group(GROUP).unwrap(), MemoryNetwork::new(reachable));
        let core = Core::build(&options, log, counter, network).await.unwrap();
        let proposer = Proposer::start(&core, Additions, 1_000, Instant::now());
        core.run();
        reachable.lock().insert(storage.id, core.clone());
        Self { timers: tokio::spawn(run_timers(core.clone())), core, proposer, value }
    }

    pub async fn stop(self, reachable: &Reachable) {
        reachable.lock().remove(&self.core.replica());
        self.timers.abort();
        self.core.shutdown(TIMEOUT).await;
    }

    /// Adds to the counter, and returns its new value.
    pub async fn add(&self, amount: u8) -> Result<u64, ShardError> {
        let (flow, now) = (Flow::new("client", 1), Instant::now());
        let queued = QueuedCommand::new(Box::new(amount), flow, SMALL_WORK_MAX, now, now + TIMEOUT);
        self.proposer.enqueue(queued).await?.await
    }

    /// The value, with every addition that was acknowledged before the call.
    pub async fn read(&self) -> Result<u64, ShardError> {
        self.core.read_barrier().await?;
        Ok(self.read_stale())
    }

    pub fn read_stale(&self) -> u64 {
        self.value.load(SeqCst)
    }
}

/// A replica has no timers of its own, so that all groups of a node can share them.
async fn run_timers(core: Core<Counter>) {
    let interval = Duration::from_millis(TIMERS.heartbeat_ms);
    for number in 0..u64::MAX {
        let now = Instant::now();
        core.update_timers(now);
        core.send_heartbeat(HeartbeatTick { number, interval, now }, &[]).await;
        tokio::time::sleep(interval).await;
    }
}
