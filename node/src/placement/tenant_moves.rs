//! Moves tenants to other shards. The leader of a tenant's shard carries out the move that the
//! directory records, and the next leader finishes it or starts it again. See decision 041.
//!
//! # Why a move is safe
//!
//! A tenant's tenure is the number of the attempt that brought it to its shard or, if it has never
//! moved, its generation. A fence stores the lowest tenure that its shard serves.
//!
//! - At most one shard serves the tenant. Routers learn the target's tenure only from the switch,
//!   which follows the hold. The source opens again only if its mover gives up before it proposes
//!   the switch, or after the meta group has recorded the rollback.
//! - No write is lost. Apply checks the fence, so each write is either before the hold in the
//!   source's log, or rejected. The last pass reads after the hold is applied. The target accepts
//!   rows only in sequence and with the right running hash. So the compared hashes and the later
//!   changes cover all rows. Nothing is deleted before the meta group has decided.
//! - No write is applied twice. The source keeps its request ids, and a router sends a command to
//!   the target only once the source has said that it will never apply it.
//! - No read is stale. A read checks the fence after its read barrier, and again after it has read.
//!   The target's first write follows the hold, so a later read on the source sees the fence. A
//!   target replica serves stale reads only after it has applied the last rows.
//! - Late steps do nothing. A fence stores the latest attempt that it has seen, and a rollback
//!   records its attempt on both shards.
//!
//! # State that refers to a shard's clock or log
//!
//! - The remaining times of idempotency keys and uploads are converted to the target's age.
//! - Upload numbers come from log indexes. The fence has an offset, so new numbers exceed old ones.
//! - Scroll deadlines stay as they are, and the tenant's clock gets a new offset.
//! - Counted calls move with the last rows. The source's nodes pass on those that they still count.

mod copy;
mod mover;
mod pause;
mod throttle;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_groups::{Requester, ShardGroup};
use ranch_proto::schema::{
    HashTenantRows, MoveProgress, MoveStep, TenantMove, move_step::Step, reply, tenant_move::Phase,
};
use ranch_proto::{Command, CommandKind, GroupId, ShardError};
use ranch_store::{MetaFeed, StateStore};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Interval;

use self::mover::Mover;
use self::pause::Clients;
use self::throttle::Throttles;
use crate::calls::flush::CallFlusher;
use crate::cluster::Cluster;
use crate::disaster_recovery::gate::RecoveryGate;
use crate::gossip::shortages::Shortages;
use crate::replicas::groups::Groups;
use crate::replication::snapshot::SnapshotSender;
use crate::server::client::NodeClient;
use crate::tasks::{Outcome, Task};

/// Maximum time between two checks of the moves. A change of the directory causes one at once.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);
/// A node begins a new move only while it runs fewer moves than this.
const CONCURRENT_MAX: usize = 16;
/// The same limit for tenants that are not small. Their moves are limited by bytes, not by the
/// round trips of their steps.
const CONCURRENT_LARGE_MAX: usize = 2;

/// The moves that this node runs.
#[derive(Default)]
pub(crate) struct MoveReports {
    /// The progress of each attempt, by tenant.
    progress: Mutex<BTreeMap<String, (MoveProgress, Instant)>>,
    /// The tenants that have a mover, and whether each is large.
    movers: Mutex<HashMap<String, bool>>,
    pub(crate) throttles: Throttles,
    pub(crate) clients: Clients,
}

impl MoveReports {
    pub(crate) fn has_movers(&self) -> bool {
        !self.movers.lock().is_empty()
    }

    pub(crate) fn all(&self) -> Vec<MoveProgress> {
        let report = |(progress, began): &(MoveProgress, Instant)| MoveProgress {
            elapsed_ms: began.elapsed().as_millis() as u64,
            ..progress.clone()
        };
        self.progress.lock().values().map(report).collect()
    }

    /// Registers a mover, unless the tenant has one or the move must wait.
    fn add_mover(&self, source: &ShardGroup, record: &TenantMove) -> bool {
        let mut movers = self.movers.lock();
        // An interrupted attempt may be blocking its tenant's requests, so it never waits.
        let may_wait = record.phase() == Phase::Waiting;
        if movers.contains_key(&record.tenant) || (may_wait && movers.len() >= CONCURRENT_MAX) {
            return false;
        }
        // Moves that keep failing must not block the other large ones.
        let is_large = record.failures == 0
            && copy::estimated_bytes(source, &record.tenant) > copy::SMALL_BYTES_MAX;
        let large = movers.values().filter(|is_large| **is_large).count();
        if may_wait && is_large && large >= CONCURRENT_LARGE_MAX {
            return false;
        }
        movers.insert(record.tenant.clone(), is_large);
        true
    }

    fn update(&self, tenant: &str, change: impl FnOnce(&mut MoveProgress)) {
        let new = || (MoveProgress { tenant: tenant.to_owned(), ..<_>::default() }, Instant::now());
        change(&mut self.progress.lock().entry(tenant.to_owned()).or_insert_with(new).0);
    }

    fn remove(&self, tenant: &str) {
        self.progress.lock().remove(tenant);
    }
}

/// What a mover may touch besides its source shard.
pub(crate) struct MoverHandles {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) client: NodeClient,
    pub(crate) gate: Arc<RecoveryGate>,
    pub(crate) moves: Arc<MoveReports>,
    /// Passes a moved tenant's counted calls on to its new shard.
    pub(crate) flusher: Arc<CallFlusher>,
    /// Moves share the rate limit of snapshots.
    pub(crate) snapshots: Arc<SnapshotSender>,
}

/// Carries out the moves from the shards that this node leads.
pub(crate) struct MoveTenants {
    groups: Arc<Groups>,
    handles: Arc<MoverHandles>,
    epochs: watch::Receiver<u64>,
    /// Each mover returns the id of its tenant.
    movers: JoinSet<String>,
    has_moves: bool,
}

impl MoveTenants {
    pub(crate) fn new(groups: Arc<Groups>, handles: MoverHandles) -> Self {
        let epochs = handles.cluster.feed.epochs();
        Self { groups, handles: Arc::new(handles), epochs, movers: JoinSet::new(), has_moves: true }
    }
}

impl Task for MoveTenants {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick(), if self.has_moves => {}
            // The feed lives as long as the node.
            _ = self.epochs.changed() => {}
            Some(Ok(tenant)) = self.movers.join_next() => {
                self.handles.moves.movers.lock().remove(&tenant);
            }
        }
    }

    async fn run(&mut self) -> Outcome {
        let handles = &self.handles;
        let moves: Vec<TenantMove> =
            handles.cluster.directory().tenant_moves.values().cloned().collect();
        self.has_moves = !moves.is_empty();
        for record in moves {
            if let Some(source) = self.groups.shard(GroupId(record.from))
                && source.core().is_leader()
                && !handles.gate.is_recovering()
                && handles.moves.add_mover(&source, &record)
            {
                self.movers.spawn(Mover::new(Arc::clone(handles), source, record).run());
            }
        }
        Ok(())
    }
}

/// The command by which a shard applies a step for a tenant.
pub(crate) fn step_command(
    feed: &MetaFeed,
    group: GroupId,
    tenant: &str,
    attempt: u64,
    step: Step,
) -> Command {
    let directory = feed.directory().read();
    let known = directory.tenants.get(tenant);
    let step = Box::new(MoveStep { attempt, step: Some(step) });
    let mut command = Command::upkeep(tenant, CommandKind::MoveStep(step));
    command.tenure.generation = known.map(|it| it.generation);
    command.tenure.arrived = known.filter(|it| it.shard == group.0).map(|it| it.arrived);
    command
}

/// Proposes a step that the mover of a tenant has sent to this shard.
pub(crate) async fn propose_step(
    shortages: &Shortages,
    moves: &MoveReports,
    shard: ShardGroup,
    command: Command,
    requester: Requester<'_>,
) -> Result<reply::Body, ShardError> {
    let step = if let CommandKind::MoveStep(it) = &command.kind { it.step.as_ref() } else { None };
    let step = step.ok_or_else(|| ShardError::invalid("a move without a step"))?;
    let frees_space =
        matches!(step, Step::Release(_) | Step::Resume(_) | Step::Discard(_) | Step::Reopen(_));
    shortages.admit(shard.core().group(), || frees_space)?;
    let mut result = shard.propose(command, requester).await?;
    result.has_clients = moves.clients.are_active(Instant::now());
    Ok(reply::Body::Command(result))
}

/// Hashes rows that this shard has received of a tenant, in a turn of that tenant.
pub(crate) async fn hash_rows(
    groups: &Groups,
    store: &Arc<StateStore>,
    group: GroupId,
    range: HashTenantRows,
) -> Result<reply::Body, ShardError> {
    if !ranch_proto::ids::is_tenant_id(&range.tenant) {
        return Err(ShardError::invalid("malformed tenant id"));
    }
    let shard = groups.shard(group).ok_or(ShardError::NoReplica)?;
    shard.core().read_barrier().await?;
    let (store, tenant) = (Arc::clone(store), range.tenant.clone());
    let hashing = shard.read_in_background(&tenant, move |_| {
        Ok(ranch_store::hash_tenant_rows(&store, group, &range)?)
    });
    Ok(reply::Body::TenantRowsHash(hashing.await?.to_vec().into()))
}
