//! How a leader admits bulk operations, and begins conflicting ones in the order of their arrival.

use std::time::{Duration, Instant};

use ranch_platform::host;
use ranch_proto::schema::CommandResult;
use ranch_proto::schema::range_progress::State;
use ranch_proto::timeline::Phase;
use ranch_proto::{Command, ShardError};
use ranch_store::{Footprint, OperationId, StateError, is_postponed};

use super::ShardGroup;
use crate::operation_queue::Place;
use crate::requester::Requester;

/// Maximum running operations of a tenant.
const OPERATIONS_MAX: usize = 32;
/// Maximum time that one request waits for a conflicting operation. Together with a read barrier,
/// it is shorter than a router's first attempt.
const CONFLICT_TIMEOUT: Duration = Duration::from_millis(500);

/// A conflicting operation that goes first.
#[derive(Clone, Copy)]
enum Obstacle {
    /// It has the place with this number in the queue.
    Waiting(u64),
    Running(OperationId),
}

impl ShardGroup {
    /// The progress of the running operation that a client's command repeats. Refuses a new
    /// operation if the tenant has too many.
    pub(super) fn admit_operation(
        &self,
        command: &Command,
    ) -> Result<Option<CommandResult>, ShardError> {
        let is_from_client = command.range_op().is_some_and(|op| !op.continues);
        if !is_from_client || !self.0.core.is_leader() || self.0.jobs.job_of(command).is_some() {
            return Ok(None);
        }
        let operations = self.0.reader.operations();
        let repeated = operations.repeated_by(command).map_err(|it| self.state_error(it))?;
        if repeated.is_none() && operations.ids(&command.tenant).len() >= OPERATIONS_MAX {
            let detail = format!("the tenant has {OPERATIONS_MAX} running operations");
            return Err(ShardError::Overloaded { detail });
        }
        Ok(repeated)
    }

    /// Runs the first job of an operation after all conflicting operations. If these take long, the
    /// result says that the operation is still waiting, and the router sends the command again.
    pub(super) async fn begin_operation(
        &self,
        mut command: Command,
        footprint: Footprint,
        requester: Requester<'_>,
    ) -> Result<CommandResult, ShardError> {
        let (place, now) = (self.0.queue.enter(&mut command, footprint), Instant::now());
        let left = requester.deadline.map_or(Duration::MAX, |it| it.saturating_duration_since(now));
        let answer_at = now + CONFLICT_TIMEOUT.min(left / 2);
        let (tenant, mut is_confirmed) = (command.tenant.as_str(), false);
        let result = loop {
            let obstacle = self.obstacle(&command, &place).map_err(|it| self.state_error(it))?;
            match obstacle {
                None => {
                    let result = self.0.jobs.run(&command, requester).await?;
                    if !is_postponed(&result) {
                        break result;
                    }
                }
                Some(obstacle) if Instant::now() < answer_at => {
                    requester.enter(Phase::Job);
                    let ended = self.0.core.while_leading(self.wait_for(tenant, obstacle));
                    // After a timeout or a change of leader, the obstacle is determined again.
                    let _ = tokio::time::timeout_at(answer_at.into(), ended).await;
                }
                // An outdated leader would miss that the operation has begun, or that it could.
                Some(_) if !is_confirmed => {
                    self.0.core.scoped_read_barrier(tenant, None).await?;
                    is_confirmed = true;
                }
                Some(_) => {
                    host::reached("an operation waits for a conflicting one");
                    place.keep(tenant);
                    return Ok(self.0.reader.operations().waiting(tenant));
                }
            }
            if let Some(result) = self.admit_operation(&command)? {
                break result;
            }
        };
        // A move with outdated link edits returns with new ones.
        if result.range.as_ref().is_none_or(|progress| progress.state() != State::Outdated) {
            place.release();
        }
        self.finish(result)
    }

    /// What keeps the operation of a command from beginning. A command that cannot begin one here
    /// has no obstacle, because its result says why.
    fn obstacle(
        &self,
        command: &Command,
        place: &Place<'_>,
    ) -> Result<Option<Obstacle>, StateError> {
        if !self.0.core.is_leader()
            || command.tenure.superseded
            || self.0.jobs.job_of(command).is_some()
        {
            return Ok(None);
        }
        let operations = self.0.reader.operations();
        let obstacle = match place.predecessor() {
            Some(number) => Some(Obstacle::Waiting(number)),
            None => operations.conflicting(command)?.map(Obstacle::Running),
        };
        Ok(if obstacle.is_some() && operations.has_result(command)? { None } else { obstacle })
    }

    /// Waits until an obstacle is gone. A cancellation or an expired place may go unnoticed.
    async fn wait_for(&self, tenant: &str, obstacle: Obstacle) {
        let (queue, reader) = (&self.0.queue, &self.0.reader);
        loop {
            let (places, jobs) = (queue.changed(), reader.jobs().changed());
            match obstacle {
                Obstacle::Waiting(number) if queue.contains(number) => places.await,
                Obstacle::Running(id) if reader.operations().ids(tenant).contains(&id) => {
                    jobs.await;
                }
                _ => return,
            }
        }
    }

    fn state_error(&self, error: StateError) -> ShardError {
        self.0.reads.read_error(&error.into())
    }
}
