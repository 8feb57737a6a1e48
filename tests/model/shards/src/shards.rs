//! [`Shards`] in one process: three nodes that share one state machine. Node 1 leads every group
//! until a test changes that, and the others redirect to it. A [`Script`] makes single calls fail
//! as in a real cluster.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use ranch_proto::directory::SharedDirectory;
use ranch_proto::schema::record::Entity;
use ranch_proto::schema::{
    CommandResult, DiskStatus, GroupStatus, MembersReply, MetaCommand, MetaResult, MetaStatus,
    NodeStatusReply, OpResult, OpStatus, ReadReply, ReadRequest, RecordCall, ReplicaHash,
    ReplicaProgress, Reply, Request, Role, TransferLeadershipReply, VerifyResult, VerifyRowsReply,
    meta_command, read_reply, read_request, reply, request, verify_result::Verdict,
};
use ranch_proto::shards::LeaderTable;
use ranch_proto::tenant_load::TenantLoad;
use ranch_proto::{
    Command, CommandKind, Coordinate, NodeId, ReplicaId, RequestId, ShardError, Shards,
};
use tokio::sync::watch;

use crate::meta;
use crate::script::{Fault, Script, Trigger};
use crate::state::State;

/// A call as it arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedCall {
    pub node: u32,
    pub group: u32,
    /// Empty for reads.
    pub request_id: Bytes,
    /// The node is to relay it to the leader.
    pub relay: bool,
}

pub struct MemoryShards {
    directory: SharedDirectory,
    routes: Arc<LeaderTable>,
    epoch: watch::Sender<u64>,
    /// Notifies of each command.
    changed: watch::Sender<()>,
    pub state: Mutex<State>,
    pub script: Mutex<Script>,
    pub calls: Mutex<Vec<RecordedCall>>,
    pub leader: Mutex<Option<u32>>,
    pub down: Mutex<HashSet<u32>>,
    /// Number of pages of scrolls that are still served; `None` for all.
    pub pages_until_silence: Mutex<Option<u32>>,
    /// Commands of the meta group reach the directory only after their replies.
    pub directory_lags: Mutex<bool>,
    /// The results of administrators' changes, with their requests, by idempotency key.
    first_results: Mutex<HashMap<Bytes, (Bytes, MetaResult)>>,
    /// The counters of node 1. The other nodes are idle.
    pub tenant_load: TenantLoad,
    /// Unapplied entries of shard 1 on node 2.
    pub backlog: Mutex<u64>,
    /// The disk that every node reports.
    pub disk: Mutex<Option<DiskStatus>>,
}

impl MemoryShards {
    /// A cluster of three nodes and two shards, without tenants and keys.
    pub fn new(state: State) -> Arc<Self> {
        let directory = meta::directory();
        let epoch = watch::Sender::new(directory.epoch);
        Arc::new(Self {
            directory: Arc::new(parking_lot::RwLock::new(directory)),
            routes: Arc::new(LeaderTable::default()),
            epoch,
            changed: watch::Sender::default(),
            state: Mutex::new(state),
            script: Mutex::default(),
            calls: Mutex::default(),
            leader: Mutex::new(Some(1)),
            down: Mutex::default(),
            pages_until_silence: Mutex::default(),
            directory_lags: Mutex::default(),
            first_results: Mutex::default(),
            tenant_load: TenantLoad::default(),
            disk: Mutex::default(),
            backlog: Mutex::default(),
        })
    }

    /// Adds a record to the directory.
    pub fn put(&self, entity: Entity) {
        let mut directory = self.directory.write();
        meta::put(&mut directory, entity);
        self.epoch.send_replace(directory.epoch);
    }

    /// Adds a key whose id is `k-` and the last two characters of its secret.
    pub fn add_key(&self, secret: &str, tenant: &str, role: Role) {
        self.put(Entity::Key(meta::key(secret, tenant, role)));
    }

    /// Adds faults for the next calls of any kind to the script.
    pub fn fail_next(&self, faults: &[Fault]) {
        self.fail_at(Trigger::Call, faults);
    }

    /// Adds faults for the next calls of one kind to the script.
    pub fn fail_at(&self, trigger: Trigger, faults: &[Fault]) {
        self.script.lock().add(trigger, faults);
    }

    /// Gives a fault to all calls after those in the script, until the script is cleared.
    pub fn keep_failing(&self, fault: Fault) {
        self.script.lock().lasting = Some(fault);
    }

    pub fn take_calls(&self) -> Vec<RecordedCall> {
        std::mem::take(&mut self.calls.lock())
    }

    /// Deletes the scrolls and earlier versions that have expired, as a leader does by itself.
    pub fn expire(&self) {
        let directory = self.directory.read();
        self.state.lock().expire(&directory);
        self.changed.send_replace(());
    }

    /// Injects a fault that changes what a request finds.
    fn interfere(&self, fault: Fault, body: &mut request::Body) {
        use request::Body;
        match (fault, body) {
            (
                Fault::ForgetUpload,
                Body::Command(Command { kind: CommandKind::Commit(commit), .. }),
            ) => {
                commit.upload = RequestId::random().0.to_vec().into();
            }
            (
                Fault::ForgetUpload,
                Body::Command(Command { kind: CommandKind::AddParts(add), .. }),
            ) => {
                for part in add.parts.iter_mut().filter(|part| part.bytes.is_empty()) {
                    part.hash = vec![0; part.hash.len()].into();
                }
            }
            (
                Fault::Write(path, text),
                Body::Command(Command { kind: CommandKind::Range(range), tenant, .. }),
            ) => {
                let coordinate = Coordinate::parse(path).unwrap().to_key().into();
                self.state.lock().write(tenant, &range.phext, coordinate, text);
            }
            (
                Fault::Replace(text),
                Body::Read(ReadRequest {
                    kind: Some(read_request::Kind::Part(part)), tenant, ..
                }),
            ) => {
                self.state.lock().write(tenant, &part.phext, part.coordinate.clone(), text);
                // As if the history had not kept the replaced version.
                part.revision = u64::MAX;
            }
            (fault, body) => panic!("{fault:?} does not apply to {body:?}"),
        }
    }

    /// Whether this is a page that is not served.
    fn is_silenced(&self, body: &request::Body) -> bool {
        let request::Body::Read(read) = body else { return false };
        if !matches!(read.kind, Some(read_request::Kind::Scan(_))) {
            return false;
        }
        match &mut *self.pages_until_silence.lock() {
            None => false,
            Some(0) => true,
            Some(left) => {
                *left -= 1;
                false
            }
        }
    }

    /// Counts a call as a leader does. A tenant with a limit may make that many calls in total.
    fn record_call(
        &self,
        record_call: Option<RecordCall>,
        body: &request::Body,
    ) -> Result<(), ShardError> {
        let Some(record_call) = record_call else { return Ok(()) };
        let tenant = match body {
            request::Body::Command(command) => &command.tenant,
            request::Body::Read(read) => &read.tenant,
            request::Body::PendingCalls(pending_calls) => &pending_calls.tenants[0].tenant,
            other => panic!("{other:?} was recorded"),
        };
        let directory = self.directory.read();
        let record = &directory.tenants[tenant];
        let mut state = self.state.lock();
        let called = state.called(tenant);
        if record.calls_per_day.is_some_and(|limit| called >= limit) {
            return Err(ShardError::CallsExhausted { retry_after_ms: 3_600_000 });
        }
        if record.rate_per_s.is_some_and(|limit| called as f64 >= limit) {
            return Err(ShardError::RateLimited { retry_after_ms: 1_200 });
        }
        state.count(tenant, record_call.method(), 1);
        Ok(())
    }

    /// Repeats a request for changes after each command until there are some.
    async fn execute_waiting(
        &self,
        node: NodeId,
        relay: bool,
        group: u32,
        record_call: Option<RecordCall>,
        body: request::Body,
        wait: Duration,
    ) -> Result<reply::Body, ShardError> {
        let deadline = tokio::time::Instant::now() + wait;
        let mut changed = self.changed.subscribe();
        let mut reply = self.execute(node, relay, group, record_call, body.clone())?;
        while has_no_changes(&reply)
            && tokio::time::timeout_at(deadline, changed.changed()).await.is_ok()
        {
            reply = self.execute(node, relay, group, None, body.clone())?;
        }
        Ok(reply)
    }

    fn execute(
        &self,
        node: NodeId,
        relay: bool,
        group: u32,
        record_call: Option<RecordCall>,
        body: request::Body,
    ) -> Result<reply::Body, ShardError> {
        let leader = *self.leader.lock();
        let is_stale_read = matches!(&body, request::Body::Read(read) if read.stale);
        let reached = relay && leader.is_some();
        if !reached && leader != Some(node.0) && !is_stale_read {
            return Err(ShardError::NotLeader { leader: leader.map(NodeId), term: 1 });
        }
        self.record_call(record_call, &body)?;
        Ok(match body {
            request::Body::PendingCalls(pending_calls) => {
                self.state.lock().record_calls(&pending_calls);
                reply::Body::Pong(true)
            }
            request::Body::Command(command) => {
                let directory = self.directory.read();
                let result = self.state.lock().admit(command, &directory);
                self.changed.send_replace(());
                reply::Body::Command(result)
            }
            request::Body::Read(read) => {
                // No task runs here, so an operation advances whenever somebody asks for it.
                if let Some(read_request::Kind::Operations(list)) = &read.kind {
                    let directory = self.directory.read();
                    self.state.lock().continue_operation(&read.tenant, &list.id, &directory);
                    self.changed.send_replace(());
                }
                reply::Body::Read(self.state.lock().read(read)?)
            }
            request::Body::Meta(command) => reply::Body::Meta(Box::new(self.meta_once(*command))),
            request::Body::Members(_) => {
                let epoch = self.directory.read().epoch;
                reply::Body::Members(MembersReply { epoch, ..MembersReply::default() })
            }
            request::Body::TransferLeadership(asked) => {
                let refused = if asked.to == 3 { "node 3 is 9 entries behind" } else { "" };
                let leader = if asked.to == 0 { 2 } else { asked.to };
                reply::Body::TransferLeadership(TransferLeadershipReply {
                    leader,
                    refused: refused.to_owned(),
                })
            }
            // The comparison of shard 2 never ends.
            request::Body::Verify(_) if group == 2 => {
                reply::Body::Verify(VerifyRowsReply::default())
            }
            request::Body::Verify(_) => reply::Body::Verify(verified()),
            other => panic!("a router does not send {other:?}"),
        })
    }

    /// Applies a command of the meta group, unless its idempotency key is known.
    fn meta_once(&self, mut command: MetaCommand) -> MetaResult {
        let Some(request) = command.idempotency.take() else { return self.meta(command) };
        let refusal = |status: MetaStatus| MetaResult { status: status.into(), ..<_>::default() };
        let mut first_results = self.first_results.lock();
        match first_results.get(&request.key) {
            Some((content, first)) if *content == request.content => return first.clone(),
            Some(_) => return refusal(MetaStatus::MetaKeyReused),
            None if command.action.is_none() => return refusal(MetaStatus::MetaInvalid),
            None => {}
        }
        let result = self.meta(command);
        if result.status() == MetaStatus::MetaOk {
            let sealed_secret = request.sealed_secret;
            let first = MetaResult { repeated: true, sealed_secret, ..result.clone() };
            first_results.insert(request.key, (request.content, first));
        }
        result
    }

    fn meta(&self, command: MetaCommand) -> MetaResult {
        if *self.directory_lags.lock() {
            let mut changed = self.directory.read().clone();
            let result = meta::apply_command(&mut changed, command);
            let (directory, epoch) = (Arc::clone(&self.directory), self.epoch.clone());
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(100)).await;
                *directory.write() = changed;
                epoch.send_replace(result.epoch);
            });
            return result;
        }
        let mut directory = self.directory.write();
        if let Some(meta_command::Action::PurgeTenant(id)) = &command.action
            && let Some(tenant) = directory.tenants.get(id)
        {
            self.state.lock().purge(id, tenant.generation);
        }
        let result = meta::apply_command(&mut directory, command);
        self.epoch.send_replace(directory.epoch);
        result
    }
}

/// How long a request waits while there are no changes.
fn wait_of(body: &request::Body) -> Duration {
    match body {
        request::Body::Read(ReadRequest {
            kind: Some(read_request::Kind::Changes(list)), ..
        }) => Duration::from_millis(list.wait_ms.into()),
        _ => Duration::ZERO,
    }
}

fn has_no_changes(body: &reply::Body) -> bool {
    let reply::Body::Read(ReadReply { kind: Some(read_reply::Kind::Changes(reply)), .. }) = body
    else {
        return false;
    };
    reply.changes.is_empty() && !reply.too_old
}

/// Three identical replicas.
fn verified() -> VerifyRowsReply {
    let hash = vec![0xAB; 16];
    let replica = |node| ReplicaHash {
        replica: ReplicaId::new(NodeId(node), 1).0,
        hash: hash.clone().into(),
        ..ReplicaHash::default()
    };
    let verified = VerifyResult {
        verdict: Verdict::Identical.into(),
        index: 10,
        replicas: (1..=3).map(replica).collect(),
        majority: hash.clone().into(),
        ..VerifyResult::default()
    };
    VerifyRowsReply { verified: Some(verified) }
}

impl Shards for MemoryShards {
    async fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        assert!(request.deadline_ms > 0, "every attempt has a deadline");
        let Request { record_call, relay, group, body, .. } = request;
        let mut body = body.unwrap();
        if matches!(&body, request::Body::Read(read) if read.stale && read.tenant.is_empty()) {
            // The router's own request for the applied index before its first write is not a
            // client's call.
            return Ok(Reply { body: Some(self.execute(node, relay, group, record_call, body)?) });
        }
        let request_id = match &body {
            request::Body::Command(command) => command.request_id.clone(),
            request::Body::Meta(command) => command.request_id.clone(),
            _ => Bytes::new(),
        };
        if matches!(body, request::Body::Status(_)) {
            let status = Box::new(self.node_status(node, deadline).await?);
            return Ok(Reply { body: Some(reply::Body::Status(status)) });
        }
        if matches!(body, request::Body::TenantLoads(_)) {
            self.node_status(node, deadline).await?;
            let loads = if node.0 == 1 { self.tenant_load.snapshot() } else { <_>::default() };
            return Ok(Reply { body: Some(reply::Body::TenantLoads(loads)) });
        }
        if matches!(&body, request::Body::PendingCalls(calls) if calls.tenants.is_empty())
            || (matches!(body, request::Body::Members(_)) && group != 0)
        {
            // A router probes a node whose command is overdue, which here means that it hangs.
            return Err(ShardError::unavailable("scripted"));
        }
        self.calls.lock().push(RecordedCall { node: node.0, group, request_id, relay });
        let detail = || "scripted".to_owned();
        if self.is_silenced(&body) {
            return Err(ShardError::Unavailable { detail: detail() });
        }
        let fault = self.script.lock().take(&body);
        match fault {
            Fault::None => {}
            Fault::NotLeader(leader) => {
                return Err(ShardError::NotLeader { leader: leader.map(NodeId), term: 2 });
            }
            Fault::NoReplica => return Err(ShardError::NoReplica),
            Fault::Unavailable => return Err(ShardError::Unavailable { detail: detail() }),
            Fault::LostRequest => return Err(ShardError::Unknown { detail: detail() }),
            Fault::LostAnswer => {
                self.execute(node, relay, group, record_call, body)?;
                return Err(ShardError::Unknown { detail: detail() });
            }
            Fault::TooOld => {
                let status = OpStatus::OpTooOld.into();
                let results = vec![OpResult { status, ..OpResult::default() }];
                let index = self.state.lock().applied_index();
                let result = CommandResult { results, index, ..CommandResult::default() };
                return Ok(Reply { body: Some(reply::Body::Command(result)) });
            }
            Fault::TooManyRefusals => {
                let overtaken = Some(Box::default());
                let result = CommandResult { overtaken, ..CommandResult::default() };
                return Ok(Reply { body: Some(reply::Body::Command(result)) });
            }
            Fault::Overloaded => return Err(ShardError::Overloaded { detail: detail() }),
            Fault::DiskFull => return Err(ShardError::DiskFull { node: NodeId(2) }),
            Fault::Hang => {
                tokio::time::sleep_until(deadline.into()).await;
                return Err(ShardError::Unknown { detail: detail() });
            }
            Fault::Restart => self.state.lock().restarts = true,
            Fault::ForgetUpload | Fault::Replace(_) | Fault::Write(..) => {
                self.interfere(fault, &mut body);
            }
        }
        let wait = wait_of(&body);
        let body = if wait.is_zero() {
            self.execute(node, relay, group, record_call, body)?
        } else {
            self.execute_waiting(node, relay, group, record_call, body, wait).await?
        };
        Ok(Reply { body: Some(body) })
    }

    async fn node_status(&self, node: NodeId, _: Instant) -> Result<NodeStatusReply, ShardError> {
        if self.down.lock().contains(&node.0) {
            return Err(ShardError::Unavailable { detail: "down".to_owned() });
        }
        let replica = |node| ReplicaId::new(NodeId(node), 1).0;
        let leads = *self.leader.lock() == Some(node.0);
        let matched = |node| ReplicaProgress { replica: replica(node), matched: 10 };
        let groups = (0..=2).map(|group| GroupStatus {
            group,
            replica: replica(node.0),
            state: if leads { "leader" } else { "follower" }.to_owned(),
            term: 1,
            last_index: 10,
            backlog: Some(if (node.0, group) == (2, 1) { *self.backlog.lock() } else { 0 }),
            voters: (1..=3).map(replica).collect(),
            progress: if leads { (1..=3).map(matched).collect() } else { Vec::new() },
            ..GroupStatus::default()
        });
        Ok(NodeStatusReply {
            node: node.0,
            pid: 100 + node.0,
            version: "0.1.0".to_owned(),
            groups: groups.collect(),
            disk: *self.disk.lock(),
            ..NodeStatusReply::default()
        })
    }

    fn directory(&self) -> &SharedDirectory {
        &self.directory
    }

    fn leaders(&self) -> &Arc<LeaderTable> {
        &self.routes
    }

    fn epochs(&self) -> watch::Receiver<u64> {
        self.epoch.subscribe()
    }
}
