//! Moves tenants to other shards. The leader of a tenant's shard carries out the move that the
//! directory records, and the next leader finishes it or starts it again. See decision 041.

mod copy;
mod mover;
mod orphans;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::schema::{
    Command, HashTenantRows, MoveProgress, TenantMove, move_step::Step, reply, tenant_move::Phase,
};
use ranch_proto::{GroupId, ShardError, ticker};
use tokio::task::JoinSet;

use self::mover::Mover;
use crate::replicas::Replicas;
use crate::server::request_handler::RequestHandler;

/// Maximum time between two checks of the moves. A change of the directory causes one at once.
const INTERVAL: Duration = Duration::from_millis(100);
/// Time between two searches for fences that belong to no move.
const ORPHANS_INTERVAL: Duration = Duration::from_secs(10);
/// A node begins a new move only while it runs fewer moves than this.
const CONCURRENT_MAX: usize = 4;

/// The progress of the attempts that this node runs, by tenant.
#[derive(Default)]
pub(crate) struct MoveReports(Mutex<BTreeMap<String, (MoveProgress, Instant)>>);

impl MoveReports {
    pub(crate) fn all(&self) -> Vec<MoveProgress> {
        let report = |(progress, began): &(MoveProgress, Instant)| MoveProgress {
            elapsed_ms: began.elapsed().as_millis() as u64,
            ..progress.clone()
        };
        self.0.lock().values().map(report).collect()
    }

    fn update(&self, tenant: &str, change: impl FnOnce(&mut MoveProgress)) {
        let new = || (MoveProgress { tenant: tenant.to_owned(), ..<_>::default() }, Instant::now());
        change(&mut self.0.lock().entry(tenant.to_owned()).or_insert_with(new).0);
    }

    fn remove(&self, tenant: &str) {
        self.0.lock().remove(tenant);
    }
}

/// Carries out the moves from the shards that this node leads, until it is dropped.
pub(crate) async fn run(handler: Arc<RequestHandler>) {
    tokio::join!(start_movers(&handler), async {
        let mut tick = ticker(ORPHANS_INTERVAL);
        loop {
            tick.tick().await;
            orphans::repair_all(&handler).await;
        }
    });
}

async fn start_movers(handler: &Arc<RequestHandler>) {
    let replicas = &handler.replicas;
    let (mut tasks, mut running) = (JoinSet::new(), HashSet::new());
    let (mut epochs, mut tick) = (replicas.context.feed.epochs(), ticker(INTERVAL));
    loop {
        let moves: Vec<TenantMove> =
            replicas.context.feed.directory().read().tenant_moves.values().cloned().collect();
        let has_moves = !moves.is_empty();
        for record in moves {
            let source = replicas.shard(GroupId(record.from)).filter(|it| it.core().is_leader());
            // An interrupted attempt may be blocking its tenant's requests, so it resumes without
            // waiting.
            let must_wait = record.phase() == Phase::Waiting && running.len() >= CONCURRENT_MAX;
            if let Some(source) = source.filter(|_| !must_wait)
                && running.insert(record.tenant.clone())
            {
                tasks.spawn(Mover::new(Arc::clone(handler), source, record).run());
            }
        }
        tokio::select! {
            _ = tick.tick(), if has_moves => {}
            Ok(()) = epochs.changed() => {}
            Some(Ok(tenant)) = tasks.join_next() => {
                running.remove(&tenant);
            }
            else => return,
        }
    }
}

/// Proposes a step that the mover of a tenant has sent to this shard.
pub(crate) async fn propose_step(
    handler: &RequestHandler,
    group: GroupId,
    command: Command,
) -> Result<reply::Body, ShardError> {
    let shard = handler.replicas.shard(group).ok_or(ShardError::NoReplica)?;
    handler.verifier.check(group)?;
    let step = command.move_step.as_ref().and_then(|step| step.step.as_ref());
    let step = step.ok_or_else(|| ShardError::invalid("a move without a step"))?;
    let frees_space = matches!(step, Step::Release(_) | Step::Resume(_) | Step::Discard(_));
    handler.replicas.admission.admit(group, || frees_space)?;
    shard.propose(command, 1, None).await.map(reply::Body::Command)
}

/// Hashes rows that this shard has received of a tenant.
pub(crate) async fn hash_rows(
    replicas: &Replicas,
    group: GroupId,
    range: HashTenantRows,
) -> Result<reply::Body, ShardError> {
    if !ranch_proto::ids::is_tenant_id(&range.tenant) {
        return Err(ShardError::invalid("malformed tenant id"));
    }
    replicas.core(group).ok_or(ShardError::NoReplica)?.read_barrier().await?;
    let store = Arc::clone(&replicas.context.store);
    let (result, hashed) = tokio::sync::oneshot::channel();
    let hash = move || {
        let hash = ranch_store::hash_tenant_rows(&store, group, &range);
        drop(store);
        // The mover may have given up.
        let _ = result.send(hash);
    };
    ranch_store::background::spawn(format!("move-{group}"), hash).map_err(unavailable)?;
    let hash = hashed.await.map_err(unavailable)?.map_err(unavailable)?;
    Ok(reply::Body::TenantRowsHash(hash.to_vec().into()))
}

fn unavailable(error: impl std::error::Error) -> ShardError {
    ShardError::unavailable(error.to_string())
}
