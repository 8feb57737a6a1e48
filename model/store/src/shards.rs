//! [`Shards`] without Raft: the real state machines of the meta group and of one shard, to which
//! each command is applied at once. Time passes only when the driver says so.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use prost::Message as _;
use ranch_model::Fault;
use ranch_proto::api_key::KeyHash;
use ranch_proto::boot_clock::BootClocks;
use ranch_proto::directory::SharedDirectory;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{
    Bootstrap, ClusterRecord, Command, CommandResult, KeyRecord, LogId, MetaCommand, MetaEntry,
    MetaResult, MetaStatus, NodeRecord, NodeStatusReply, Reply, Request, Role, ShardEntry,
    ShardRecord, meta_command, reply, request,
};
use ranch_proto::shards::LeaderTable;
use ranch_proto::versions::FORMATS;
use ranch_proto::{GroupId, NodeId, ReplicaId, RequestId, ShardError, Shards};
use ranch_store::{
    ApplyResult, Entry, JobAction, LeaderTime, MetaFeed, ShardReader, StateMachine, StateOptions,
    StateStore, is_postponed,
};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::applied::note_applied;

pub const ADMIN_KEY: &str = "the-admin-key-of-the-model";
const SHARD: GroupId = GroupId(1);
/// The time of day when the clock shows 0.
const EPOCH_MS: u64 = 1_772_366_400_000;
/// A file system in memory, where an fsync takes no time.
const MEMORY_DIR: &str = "/dev/shm";

pub struct LocalShards {
    pub clock_ms: Arc<AtomicU64>,
    pub fault: Mutex<Option<Fault>>,
    scroll_max_bytes: u64,
    feed: Arc<MetaFeed>,
    leaders: Arc<LeaderTable>,
    machines: Mutex<Option<Machines>>,
}

struct Machines {
    meta: StateMachine,
    meta_index: u64,
    shard: Option<(StateMachine, ShardReader)>,
    store: Arc<StateStore>,
    /// Dropped after the database.
    _dir: TempDir,
}

impl LocalShards {
    pub fn start(scroll_max_bytes: u64) -> Arc<Self> {
        let dir = tempfile::tempdir_in(MEMORY_DIR).or_else(|_| tempfile::tempdir()).unwrap();
        let clock_ms = Arc::new(AtomicU64::new(1_000));
        let clock = Arc::clone(&clock_ms);
        let clocks = BootClocks::new(1, move || clock.load(Relaxed));
        let store =
            StateStore::open_with_clocks(dir.path(), StateOptions::default(), clocks).unwrap();
        let feed = MetaFeed::new(SharedDirectory::default());
        let meta = StateMachine::meta(&store, Arc::clone(&feed)).unwrap();
        let shard = Some(StateMachine::shard(&store, SHARD).unwrap());
        let machines = Mutex::new(Some(Machines { meta, meta_index: 0, shard, store, _dir: dir }));
        let (fault, leaders) = (Mutex::default(), Arc::default());
        let shards = Self { clock_ms, fault, scroll_max_bytes, feed, leaders, machines };
        let action = Some(meta_command::Action::Bootstrap(bootstrap()));
        let result = shards.apply_meta(MetaCommand { request_id: random_id().into(), action });
        assert_eq!(result.status(), MetaStatus::MetaOk, "{}", result.reason);
        Arc::new(shards)
    }

    /// Closes the database, although tasks of the router may still hold these shards.
    pub fn close(&self) {
        self.machines.lock().take();
    }

    /// Proposes what a leader does by itself: the expiry of scrolls and of earlier versions.
    pub fn expire(&self) {
        let reader = self.reader();
        let time = LeaderTime {
            now_ms: self.stamp_ms(),
            is_confirmed: true,
            cluster_version: FORMATS.max,
        };
        let history_ms = |id: &str| self.directory().read().tenants.get(id)?.history_ms();
        for round in 0.. {
            let commands = reader.expiry_commands(time, history_ms).unwrap();
            if commands.is_empty() {
                break;
            }
            assert!(round < 100, "the history does not finish its expiry: {commands:?}");
            for command in &commands {
                self.apply(command);
            }
        }
        while let Some(mut due) = reader.expiry().take_due() {
            let ops = due.operations().unwrap();
            if !ops.is_empty() {
                let (request_id, tenant) = (random_id().into(), due.id().to_owned());
                self.admit(Command {
                    request_id,
                    tenant,
                    ops,
                    independent: true,
                    ..Command::default()
                });
                due.continue_at_once();
            }
        }
    }

    fn machines(&self) -> MappedMutexGuard<'_, Machines> {
        MutexGuard::map(self.machines.lock(), |machines| machines.as_mut().unwrap())
    }

    fn reader(&self) -> ShardReader {
        self.machines().shard.as_ref().unwrap().1.clone()
    }

    fn stamp_ms(&self) -> u64 {
        EPOCH_MS + self.clock_ms.load(Relaxed)
    }

    fn apply_meta(&self, command: MetaCommand) -> MetaResult {
        note_applied("meta", command.action.as_ref().unwrap());
        let entry =
            MetaEntry { version: FORMATS.max, stamp_ms: self.stamp_ms(), commands: vec![command] };
        let mut machines = self.machines();
        let entry = log_entry(machines.meta_index, entry.encode_to_vec());
        machines.meta_index += 1;
        match machines.meta.replay([entry]).unwrap().remove(0) {
            ApplyResult::Meta(mut results) => results.remove(0),
            other => panic!("{other}"),
        }
    }

    /// Applies a command with the limits of its tenant.
    fn admit(&self, mut command: Command) -> CommandResult {
        let tenant = self.directory().read().tenants[&command.tenant].clone();
        command.generation.get_or_insert_default().number = tenant.generation;
        (command.history_ms, command.quota_bytes) = (tenant.history_ms(), tenant.quota_bytes);
        command.scroll_max_bytes = Some(self.scroll_max_bytes);
        command.begins_job = command.needs_job();
        loop {
            let result = self.apply(&command);
            let Some(job) = self.reader().jobs().get(&command.tenant) else { return result };
            if let Some(result) = self.finish_job(&command.tenant, job.id) {
                return result;
            }
        }
    }

    /// Takes the steps of a job. If a restart is due, each step gets a new state machine and a new
    /// planner, as after a failover. The command may then need a retry for its result.
    fn finish_job(&self, tenant: &str, id: u64) -> Option<CommandResult> {
        let mut planner = self.reader().job_planner(tenant, id);
        loop {
            let JobAction::Propose(step) = planner.plan().unwrap() else { continue };
            if let JobAction::End(result) = planner.applied(self.apply(&step)) {
                return result;
            }
            if matches!(*self.fault.lock(), Some(Fault::Restart(0))) {
                self.restart();
                planner = self.reader().job_planner(tenant, id);
            }
        }
    }

    fn restart(&self) {
        let mut machines = self.machines();
        machines.shard = None;
        machines.shard = Some(StateMachine::shard(&machines.store, SHARD).unwrap());
    }

    fn apply(&self, command: &Command) -> CommandResult {
        note_applied("shard", &command.kind());
        for op in &command.ops {
            note_applied("op", &op.kind());
        }
        if let Some(range) = &command.range {
            note_applied("range", &range.kind());
        }
        let mut machines = self.machines();
        let (machine, reader) = machines.shard.as_mut().unwrap();
        for _ in 0..100 {
            let (commands, clock) = (vec![command.clone()], Some(reader.expiry().entry_clock()));
            let entry =
                ShardEntry { version: FORMATS.max, stamp_ms: self.stamp_ms(), commands, clock };
            let entry = log_entry(reader.applied() + 1, entry.encode_to_vec());
            let applied = machine.replay([entry]).unwrap().remove(0);
            for (cost, count) in machine.costs_max() {
                assert!(count <= cost.limit(), "an entry is too costly: {cost:?} is {count}");
            }
            match applied {
                ApplyResult::Commands(results) if is_postponed(&results[0]) => {}
                ApplyResult::Commands(mut results) => return results.remove(0),
                other => panic!("{other}"),
            }
        }
        panic!("a command is postponed again and again");
    }

    /// Injects the fault if its command has come.
    fn after_command(&self) -> Result<(), ShardError> {
        let mut fault = self.fault.lock();
        match fault.take() {
            Some(Fault::LoseReply(0)) => {
                return Err(ShardError::Unknown { detail: "injected".into() });
            }
            Some(Fault::Restart(0)) => self.restart(),
            Some(Fault::LoseReply(left)) => *fault = Some(Fault::LoseReply(left - 1)),
            Some(Fault::Restart(left)) => *fault = Some(Fault::Restart(left - 1)),
            None => {}
        }
        Ok(())
    }
}

impl Shards for LocalShards {
    async fn call(&self, _: NodeId, request: Request, _: Instant) -> Result<Reply, ShardError> {
        let body = match request.body.unwrap() {
            request::Body::Command(command) => {
                let result = self.admit(command);
                self.after_command()?;
                reply::Body::Command(result)
            }
            request::Body::Read(read) => reply::Body::Read(self.reader().read(&read).unwrap()),
            request::Body::Meta(command) => reply::Body::Meta(Box::new(self.apply_meta(*command))),
            request::Body::PendingCalls(_) => reply::Body::Pong(true),
            other => panic!("the model does not cause {other:?}"),
        };
        Ok(Reply { body: Some(body) })
    }

    async fn node_status(&self, node: NodeId, _: Instant) -> Result<NodeStatusReply, ShardError> {
        Ok(NodeStatusReply { node: node.0, ..NodeStatusReply::default() })
    }

    fn directory(&self) -> &SharedDirectory {
        self.feed.directory()
    }

    fn leaders(&self) -> &Arc<LeaderTable> {
        &self.leaders
    }

    fn epochs(&self) -> watch::Receiver<u64> {
        self.feed.epochs()
    }
}

fn bootstrap() -> Bootstrap {
    let salt = [7; 32];
    let cluster = ClusterRecord {
        cluster_id: vec![1; 16].into(),
        name: "model".into(),
        key_salt: salt.to_vec().into(),
        version: FORMATS.max,
        ..ClusterRecord::default()
    };
    let node = NodeRecord {
        id: 1,
        name: "node1".into(),
        addr: "127.0.0.1:1".into(),
        incarnation: 1,
        format_min: FORMATS.min,
        format_max: FORMATS.max,
        ..NodeRecord::default()
    };
    let replicas = vec![ReplicaId::new(NodeId(1), 1).0];
    let shard = ShardRecord { id: SHARD.0, replicas, initialized: true, ..ShardRecord::default() };
    let key = KeyRecord {
        hash: KeyHash::of(&salt, ADMIN_KEY).0.to_vec().into(),
        key_id: "first".into(),
        role: Role::Admin.into(),
        ..KeyRecord::default()
    };
    Bootstrap { cluster: Some(cluster), nodes: vec![node], shards: vec![shard], keys: vec![key] }
}

fn log_entry(index: u64, payload: Vec<u8>) -> Entry {
    Entry { log_id: LogId { term: 1, leader: 1, index }, payload: Payload::Normal(payload.into()) }
}

fn random_id() -> Vec<u8> {
    RequestId::random().0.to_vec()
}
