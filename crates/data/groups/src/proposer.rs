//! Admits the commands of tenants to their group's proposer.
//!
//! A bulk command first waits for its tenant's turn on the node ([`crate::admission`]). While a
//! replica catches up, it also passes the group's [`Brake`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_platform::round_trip::{is_distant, stretch};
use ranch_proto::timeline::Phase;
use ranch_proto::{ReplicaId, ShardError};
use ranch_raft::group::{Flow, Proposer, QueuedCommand, SMALL_WORK_MAX, TransferError, Urgency};
use tokio::sync::oneshot;

use crate::GroupCore;
use crate::admission::{Admission, Brake, work};
use crate::entry_codec::{EntryCodec, TenantBatching};
use crate::options::GroupOptions;
use crate::requester::{DEFAULT_TIMEOUT, Requester};

/// Minimum time between the proposal of a command and its deadline, but at most a quarter of the
/// time that the command has. A later proposal would probably end with an unknown outcome.
const DEADLINE_MARGIN: Duration = Duration::from_millis(200);
/// With a distant majority, a turn ends this multiple of a command's work after its proposal. The
/// command then only travels. It is processed twice: when it leaves, and when it is applied.
const TURN_FACTOR: u32 = 2;

/// Proposes the commands of one group.
pub(crate) struct TenantProposer<C: EntryCodec> {
    proposer: Proposer<TenantBatching<C>>,
    admission: Arc<Admission>,
    brake: Brake,
    core: GroupCore,
}

impl<C: EntryCodec> TenantProposer<C> {
    pub(crate) fn start(options: &GroupOptions, core: &GroupCore, codec: C) -> Arc<Self> {
        let (admission, batching) =
            (Arc::clone(&options.admission), TenantBatching::new(options, codec));
        let proposer = Proposer::start(core, batching, options.queue, admission.started);
        Arc::new(Self { proposer, admission, brake: Brake::default(), core: core.clone() })
    }

    /// As [`Proposer::transfer_leadership`].
    pub(crate) async fn transfer_leadership<Guard>(
        &self,
        quiesce: impl Future<Output = Guard>,
        to: ReplicaId,
        urgency: Urgency,
    ) -> Result<(), TransferError> {
        self.proposer.transfer_leadership(quiesce, to, urgency).await
    }

    /// Proposes a command, and waits until it is applied here.
    pub(crate) async fn propose(
        &self,
        command: C::Command,
        requester: Requester<'_>,
    ) -> Result<C::Outcome, ShardError> {
        let Requester { weight, deadline, timeline, .. } = requester;
        let command = Box::new(command);
        let size = C::size(&command);
        if size > C::COMMAND_BYTES_MAX && !C::is_continuation(&command) {
            let detail = format!("a command of {size} bytes is too large for a log entry");
            return Err(ShardError::Invalid { detail });
        }
        let now = Instant::now();
        let left =
            deadline.map_or(DEFAULT_TIMEOUT, |deadline| deadline.saturating_duration_since(now));
        let margin = stretch(DEADLINE_MARGIN, self.core.majority_round_trip_max());
        let propose_before = now + left.saturating_sub(margin.min(left / 4));
        let (tenant, work) = (Flow::new(C::tenant(&command), weight), C::work(&command));
        let pace = if work > work::LIGHT_MAX { self.admission.pace(tenant) } else { None };
        // Lighter commands do not wait behind their tenant's heavy ones, nor share their memory.
        let flow = if work > work::LIGHT_MAX { tenant } else { tenant.sibling() };
        let (is_of_tenant, is_small) = (!C::tenant(&command).is_empty(), work <= SMALL_WORK_MAX);
        // A command that is rejected after a brief wait would never outwait the patient ones.
        let lane = if requester.is_patient() || is_small { flow } else { flow.impatient() };
        let mut queued = QueuedCommand {
            is_interactive: is_of_tenant && is_small && !C::is_transfer(&command),
            // Locks must also end under overload (R17). An expiry without a deadline comes from the
            // leader's own task, which has at most one in flight for each tenant.
            ignores_limit: deadline.is_none() && C::is_expiry(&command),
            access: requester.access.cloned(),
            timeline: timeline.inspect(|it| it.enter(Phase::Admission, now)).cloned(),
            ..QueuedCommand::new(command, lane, work, now, propose_before)
        };
        if queued.is_interactive {
            self.admission.neighbours.record(tenant.id, now);
        }
        // Only a leader makes commands wait. Any other replica replies `NotLeader` immediately.
        let is_bulk = is_of_tenant && !is_small && self.core.is_leader();
        let (is_of_job, is_awaited) =
            (C::is_of_job(&queued.command), C::is_awaited(&queued.command));
        // Moves and expiries never wait, so their debt would keep the tenant's own writes out.
        let is_charged = is_bulk && (is_of_job || !is_awaited);
        let current_slowdown = || self.core.members().backlogs().slowdown(Instant::now());
        let slowdown = if is_charged { current_slowdown() } else { None };
        // A job leaves a long debt, for which its tenant's single commands need not wait.
        let debtor = if is_of_job { tenant } else { tenant.sibling() };
        let _memory = self.admission.reserve_memory(flow, size)?;
        let paid = if slowdown.is_some() && !is_awaited {
            let passed = self.brake.pass(debtor, work, current_slowdown, requester);
            Box::pin(self.core.while_leading(passed)).await??;
            queued.arrived = Instant::now();
            work
        } else {
            Duration::ZERO
        };
        let began = queued.arrived;
        queued.patience = (is_of_tenant && !is_small).then(|| requester.patience());
        let turn = if is_bulk {
            let turn = self.admission.writes.take(lane, work, pace, requester.patience());
            Some(Box::pin(self.core.while_leading(turn)).await??)
        } else {
            None
        };
        let round_trip = self.core.majority_round_trip();
        let leaving = (turn.is_some() && is_distant(round_trip)).then(|| {
            let (leaves, leaving) = oneshot::channel();
            queued.leaves = Some(leaves);
            leaving
        });
        let outcome = self.proposer.enqueue(queued).await?;
        if let Some(leaving) = leaving {
            // Always an error, because nothing is sent.
            let _ = leaving.await;
            Box::pin(tokio::time::sleep(round_trip.min(work * TURN_FACTOR))).await;
            drop(turn);
        }
        let outcome = outcome.await;
        if let Some(slowdown) = slowdown.filter(|_| outcome.is_ok()) {
            // A command that travels to a distant majority gives no replica any work.
            let travel = if is_distant(round_trip) { round_trip } else { Duration::ZERO };
            self.brake.settle(debtor, began + travel, paid, slowdown);
        }
        outcome
    }
}
