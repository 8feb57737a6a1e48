//! One attempt of a move, up to the switch: copies the rows, compares them, catches up, holds the
//! tenant's requests, and sends the last rows.

use std::mem::take;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use prost::Message as _;
use ranch_groups::ShardGroup;
use ranch_platform::window::Window;
use ranch_proto::GroupId;
use ranch_proto::schema::{
    MoveProgress, MovedRows, move_progress::Stage, move_step::Step, reply, request,
    tenant_move::Phase,
};
use ranch_store::{MovePass, MovePiece, TenantSource};

use super::mover::{MoveError, Mover};
use super::pause;
use super::throttle::{LONG_ROUND, Throttle};

/// Maximum time for which an attempt holds the tenant before the switch. Routers wait longer.
const HOLD_TIMEOUT: Duration = Duration::from_secs(3);
/// The tenant is held once a catch-up pass takes no longer than this. The final pass then takes
/// about as long. The threshold grows by this time with each pass, up to [`LONG_ROUND`].
const CAUGHT_UP: Duration = Duration::from_millis(25);
/// Pause in which the tenant's jobs can end or begin.
const JOB_POLL: Duration = Duration::from_millis(25);
/// Approximate bytes of keys and headers that the rows of a scroll have beyond its counted size.
const SCROLL_OVERHEAD_BYTES: u64 = 250;
/// Maximum pieces of copied rows that are sent at once to a distant target.
const COPIED_IN_FLIGHT_MAX: usize = 16;
/// Maximum size of a small tenant, whose rows fit into about one command.
pub(super) const SMALL_BYTES_MAX: u64 = 256 << 10;

/// The approximate size of a tenant's rows.
pub(super) fn estimated_bytes(source: &ShardGroup, tenant: &str) -> u64 {
    let usage = source.reader().usage(tenant).unwrap_or_default();
    usage.storage_bytes + usage.history_bytes + usage.scrolls * SCROLL_OVERHEAD_BYTES
}

impl Mover {
    /// Copies the tenant completely to the target. Returns the time at which the source began to
    /// hold the tenant's requests.
    pub(super) async fn copy_and_hold(&self) -> Result<Instant, MoveError> {
        let (from, to) = (GroupId(self.record.from), GroupId(self.record.to));
        let tenant = &self.record.tenant;
        let bytes = estimated_bytes(&self.source, tenant);
        self.report(|progress| {
            (progress.attempt, progress.total_bytes) = (self.record.attempt, bytes);
        });
        let mut rows = TenantSource::open(self.source.reader(), tenant);
        let throttle = self.handles.moves.throttles.register(tenant, rows.backlog());
        // The first step would wait for an open job, which can take longer than its deadline.
        let no_jobs = self.catch_up(None).await?;
        tokio::try_join!(self.step(from, Step::Prepare(true)), self.step(to, Step::Begin(true)))?;
        drop(no_jobs);
        self.send_pass(&mut rows, &throttle, MovePass::Copy).await?;
        self.report(|progress| {
            progress.total_bytes = progress.copied_bytes;
            progress.set_stage(Stage::Comparing);
        });
        self.send_pass(&mut rows, &throttle, MovePass::Compare).await?;
        self.report(|progress| progress.set_stage(Stage::CatchingUp));
        let _no_jobs = self.catch_up(Some((&mut rows, &throttle))).await?;
        self.report(|progress| progress.set_stage(Stage::Switching));
        let held = Instant::now();
        let last = async {
            self.step(from, Step::Hold(true)).await?;
            self.send_pass(&mut rows, &throttle, MovePass::Last).await
        };
        tokio::time::timeout(HOLD_TIMEOUT, last).await.map_err(|_| MoveError::HoldTimeout)??;
        Ok(held)
    }

    /// Waits until the tenant has no job, and few changed rows of a begun `copy` are left to send.
    /// No further job begins until the result is dropped: the hold would have to wait for it, and
    /// then for all its rows.
    async fn catch_up<'a>(
        &'a self,
        mut copy: Option<(&mut TenantSource, &Throttle<'_>)>,
    ) -> Result<impl Sized + use<'a>, MoveError> {
        let (tenant, mut accepted) = (&self.record.tenant, CAUGHT_UP);
        let delay_jobs = || async { (self.source.delay_jobs(tenant).await, Instant::now()) };
        let mut no_jobs = None;
        loop {
            // The last changes of a small tenant fit into one command, which no pass shortens.
            if let Some((rows, throttle)) = &mut copy
                && estimated_bytes(&self.source, tenant) > SMALL_BYTES_MAX
                && self.send_pass(rows, throttle, MovePass::CatchUp).await? > accepted
            {
                accepted = LONG_ROUND.min(accepted + CAUGHT_UP);
            } else {
                if no_jobs.is_none() {
                    no_jobs = Some(delay_jobs().await);
                }
                if !self.source.reader().jobs().has_any(tenant) {
                    return Ok(no_jobs);
                }
                tokio::time::sleep(JOB_POLL).await;
            }
            if self.is_cancelled() || !self.source.core().is_leader() {
                return Err(MoveError::Superseded);
            }
            // Jobs that wait only for this move begin before their routers give up.
            if no_jobs.take_if(|(_, since)| since.elapsed() > HOLD_TIMEOUT).is_some() {
                tokio::time::sleep(JOB_POLL).await;
                no_jobs = Some(delay_jobs().await);
            }
        }
    }

    /// Sends the rows of one pass to the target, and returns how long that took.
    async fn send_pass(
        &self,
        rows: &mut TenantSource,
        throttle: &Throttle<'_>,
        pass: MovePass,
    ) -> Result<Duration, MoveError> {
        let (to, began) = (GroupId(self.record.to), Instant::now());
        rows.begin(pass)?;
        let (window, mut copied) = (Window::new(1, COPIED_IN_FLIGHT_MAX), Vec::new());
        let mut piece_began = began;
        while let Some(piece) = rows.next().await? {
            if self.is_cancelled() {
                return Err(MoveError::Superseded);
            }
            if !matches!(piece, MovePiece::Changed(_)) {
                throttle.end_round();
            }
            match piece {
                MovePiece::Changed(moved) => {
                    if !copied.is_empty() {
                        self.send_copied(rows, take(&mut copied), &window).await?;
                        piece_began = Instant::now();
                    }
                    self.step(to, Step::Rows(moved)).await?;
                    throttle.add_piece(piece_began.elapsed());
                }
                MovePiece::Copied(moved) => {
                    let bytes = moved.encoded_len() as u64;
                    self.handles.snapshots.throttle(bytes).await;
                    copied.push(moved);
                    if copied.len() >= window.size() {
                        self.send_copied(rows, take(&mut copied), &window).await?;
                    }
                }
                MovePiece::Hash(range, expected) => {
                    let found = self.call(to, request::Body::HashTenantRows(range)).await?;
                    if !matches!(found, reply::Body::TenantRowsHash(hash) if hash == expected[..]) {
                        return Err(MoveError::RowsDiffer);
                    }
                    self.yield_to_clients(rows, piece_began.elapsed()).await;
                }
            }
            piece_began = Instant::now();
        }
        if !copied.is_empty() {
            self.send_copied(rows, copied, &window).await?;
        }
        throttle.end_round();
        Ok(began.elapsed())
    }

    /// Sends consecutive pieces at once. The target refuses a piece that overtakes an earlier one,
    /// so that piece and the later ones are sent again.
    async fn send_copied(
        &self,
        rows: &TenantSource,
        mut pieces: Vec<MovedRows>,
        window: &Window,
    ) -> Result<(), MoveError> {
        let (to, count, began) = (GroupId(self.record.to), pieces.len(), Instant::now());
        let bytes: u64 = pieces.iter().map(|moved| moved.encoded_len() as u64).sum();
        while !pieces.is_empty() {
            let send = |moved: MovedRows| self.step(to, Step::Rows(moved));
            let results = join_all(pieces.clone().into_iter().map(send)).await;
            let stored = results.iter().take_while(|result| result.is_ok()).count();
            if let Some(Err(error)) = results.into_iter().nth(stored)
                && (stored == 0 || !matches!(error, MoveError::Refused { .. }))
            {
                return Err(error);
            }
            pieces.drain(..stored);
        }
        self.report(|progress| {
            progress.copied_bytes += bytes;
            progress.total_bytes = progress.total_bytes.max(progress.copied_bytes);
        });
        window.record(count, began.elapsed());
        self.yield_to_clients(rows, began.elapsed()).await;
        Ok(())
    }

    /// Pauses after a piece that took this long, if other requests may have waited for it. Changed
    /// rows are sent without pauses, because the tenant may be waiting for them.
    async fn yield_to_clients(&self, rows: &TenantSource, took: Duration) {
        let has_clients = self.target_has_clients.load(Relaxed)
            || self.handles.moves.clients.are_active(Instant::now());
        let is_large = || estimated_bytes(&self.source, &self.record.tenant) > SMALL_BYTES_MAX;
        if has_clients && !rows.backlog().is_full() && is_large() {
            tokio::time::sleep(pause::after(took)).await;
        }
    }

    /// Whether this node's directory shows that the attempt will not switch.
    fn is_cancelled(&self) -> bool {
        if self.handles.gate.is_recovering() {
            return true;
        }
        let directory = self.handles.cluster.directory();
        let known = directory.tenant_moves.get(&self.record.tenant);
        let is_running = known
            .is_some_and(|it| it.attempt == self.record.attempt && it.phase() == Phase::Copying);
        directory.epoch >= self.record.attempt && !is_running
    }

    fn report(&self, change: impl FnOnce(&mut MoveProgress)) {
        self.handles.moves.update(&self.record.tenant, change);
    }
}
