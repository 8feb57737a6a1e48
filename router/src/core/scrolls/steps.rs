//! Runs an operation on many scrolls, one command after the other, until its shard says that it is
//! done.
//!
//! The shard stores the progress under the idempotency key. So any step can be sent again, and any
//! router can continue an operation.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use prost::Message as _;
use ranch_api::ranges::{
    ErasedVersions, ErasureReport, KeptReason, KeptText, LinkReport, PlannedChange, RangeReport,
};
use ranch_proto::pattern::{as_given, unambiguous};
use ranch_proto::range::{PREVIEW_SCROLLS_MAX, atomic_scrolls_max};
use ranch_proto::rename::{Rename, RenameError};
use ranch_proto::schema::erasure::Erased;
use ranch_proto::schema::erasure::kept::Reason;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    Command, Difference, Erasure, Idempotency, OpStatus, RangeOp, RangeProgress,
};
use ranch_proto::versions::Feature;
use ranch_proto::{Coordinate, Pattern, RequestId};
use tokio::time::Instant;

use crate::core::auth::Caller;
use crate::core::call::Call;
use crate::core::error::ApiError;
use crate::core::forward::ForwardError;
use crate::core::scrolls::links::{self, LinkPlanner};
use crate::core::scrolls::past::printed;
use crate::core::scrolls::source::Source;
use crate::core::scrolls::{self, exclusions, history, past};

/// Maximum number of scrolls that an operation first tries to handle in one command. Most
/// operations fit, and a small command delays other writes only briefly.
const FEW_SCROLLS: u32 = 256;
/// Maximum scrolls in each step of a large operation. The tenant's other requests wait for one
/// step at most.
const STEP_SCROLLS: u32 = 2_000;
/// Time after which a request that asks for progress is answered.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Time without progress after which an operation that has begun is given up.
const STALL_TIMEOUT: Duration = Duration::from_secs(45);
/// Pause before a step is sent again, after the shard has not answered it in time.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    Move,
    Copy,
}

/// A validated request.
pub struct Operation {
    op: RangeOp,
    /// The `at` of a restore, as the client gave it. Unlike the resolved revision, this text is the
    /// same in a retry, even for a relative time.
    moment: String,
    /// The `until` of a restore, also as the client gave it.
    until: Option<String>,
}

impl Operation {
    /// A move or copy. The target's phext and prefix default to those of the source.
    pub fn transfer(
        transfer: Transfer,
        (phext, from): (String, &str),
        (to_phext, to): (Option<String>, Option<&str>),
        overwrite: bool,
    ) -> Result<Self, ApiError> {
        let expected = "a scroll, a folder or a prefix of coordinates without wildcards, like \
                        notes/todo, notes/ or 2.1";
        let to = to.unwrap_or(from);
        let rename = Rename::parse(from, to).map_err(|error| {
            let field = if error == RenameError::From { "from" } else { "to" };
            ApiError::BadParameter { field, expected }
        })?;
        let to_phext = to_phext.unwrap_or_else(|| phext.clone());
        let (from, to) = rename.to_wire();
        if phext == to_phext && rename.is_into_itself() {
            return Err(ApiError::IntoItself { from: as_given(&from).to_owned(), to });
        }
        let kind = if transfer == Transfer::Move { Kind::Move } else { Kind::Copy };
        Ok(Self::new(kind, phext, from).with(|op| RangeOp { to_phext, to, overwrite, ..op }))
    }

    pub fn delete(phext: String, pattern: &str) -> Result<Self, ApiError> {
        if pattern.trim().trim_matches('/').is_empty() {
            return Err(ApiError::NoPattern);
        }
        Ok(Self::new(Kind::Delete, phext, Pattern::parse(pattern)?.to_wire()))
    }

    /// A restore in one phext, or in all phexts if `phext` is empty.
    pub fn restore(
        phext: String,
        pattern: &str,
        at: &str,
        skip_lost: bool,
    ) -> Result<Self, ApiError> {
        history::moment("at", at)?;
        let restore = Self::new(Kind::Restore, phext, Pattern::parse(pattern)?.to_wire());
        Ok(Self { moment: at.to_owned(), ..restore.with(|op| RangeOp { skip_lost, ..op }) })
    }

    pub fn erase_history(
        call: &Call<'_>,
        caller: &Caller,
        phext: String,
        coordinate: &Coordinate,
    ) -> Result<Self, ApiError> {
        // Older shards ignore the scope of an erasure.
        let checks_scope = call.app.directory().read().allows(Feature::ErasureAcrossMoves);
        if !checks_scope && caller.shard.scoped_key().is_some() {
            return Err(ForwardError::OutOfScope.into());
        }
        Ok(Self::new(Kind::EraseHistory, phext, coordinate.to_string()))
    }

    /// Lets a move update the links of notes.
    pub fn update_links(self, update_links: bool) -> Result<Self, ApiError> {
        if update_links && (self.op.kind() != Kind::Move || self.op.phext != self.op.to_phext) {
            let expected = "given only for a move within one phext";
            return Err(ApiError::BadParameter { field: "update_links", expected });
        }
        Ok(self.with(|op| RangeOp { links: update_links.then(links::probe), ..op }))
    }

    /// Lets a restore undo only the changes up to a moment.
    pub fn until(self, until: Option<&str>) -> Result<Self, ApiError> {
        until.map(|until| history::moment("until", until)).transpose()?;
        Ok(Self { until: until.map(str::to_owned), ..self })
    }

    pub fn dry_run(self, dry_run: bool) -> Self {
        self.with(|op| RangeOp { dry_run, ..op })
    }

    fn new(kind: Kind, phext: String, from: String) -> Self {
        let op = RangeOp { kind: kind.into(), phext, from, ..RangeOp::default() };
        Self { op, moment: String::new(), until: None }
    }

    fn with(self, change: impl FnOnce(RangeOp) -> RangeOp) -> Self {
        Self { op: change(self.op), moment: self.moment, until: self.until }
    }

    /// Runs the operation to its end, or for about a second if the caller `reports_progress`.
    pub async fn run(
        mut self,
        call: &Call<'_>,
        caller: &Caller,
        reports_progress: bool,
    ) -> Result<RangeReport, ApiError> {
        if matches!(self.op.kind(), Kind::Move | Kind::Copy) {
            Box::pin(exclusions::check_transfer(call, caller, &self.op)).await?;
        }
        let mut idempotency = self.idempotency(call, caller)?;
        if self.op.kind() == Kind::Restore {
            self.resolve_moments(call, caller).await?;
        }
        let mut planner = self.link_planner(call, caller)?;
        // The request that continues a move with links must plan it again, so it is answered late.
        let interval = if planner.is_some() { links::PLANNING_TIMEOUT } else { PROGRESS_INTERVAL };
        let atomic_scrolls = atomic_scrolls_max();
        // The shard applies a step of an erasure in one entry.
        let is_erasure = self.op.kind() == Kind::EraseHistory;
        let step_scrolls = atomic_scrolls.min(if is_erasure { FEW_SCROLLS } else { STEP_SCROLLS });
        self.op.limit = FEW_SCROLLS.min(atomic_scrolls);
        let (began, mut advanced, mut preview) = (Instant::now(), Instant::now(), Vec::new());
        let (mut last, mut is_unknown) = (None::<RangeProgress>, false);
        loop {
            let is_stalled = advanced.elapsed() >= STALL_TIMEOUT;
            let changed = last.as_ref().and_then(|last| last.done).unwrap_or_default().scrolls();
            let mut progress = match self.step(call, caller, &idempotency).await {
                Ok(progress) => progress,
                Err(ApiError::Forward(error)) if last.is_some() && is_transient(error) => {
                    is_unknown |= error == ForwardError::OutcomeUnknown;
                    if is_stalled {
                        let has_effect = !self.op.dry_run && (is_unknown || changed > 0);
                        let error = if has_effect { ForwardError::OutcomeUnknown } else { error };
                        return Err(error.into());
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
                Err(_) if is_unknown && !self.op.dry_run => {
                    return Err(ForwardError::OutcomeUnknown.into());
                }
                Err(error) => return Err(error.after_changing(changed)),
            };
            is_unknown = false;
            if let (State::Outdated | State::Copying, Some(planner)) =
                (progress.state(), &mut planner)
            {
                self.op.links = Some(Box::pin(planner.plan(&progress)).await?);
            }
            self.op.limit = match progress.state() {
                State::Outdated if planner.is_some() => continue,
                State::TooMany if self.op.limit < atomic_scrolls => {
                    self.op.limit = atomic_scrolls;
                    continue;
                }
                State::Copying => self.op.limit.max(step_scrolls),
                _ if progress.is_running() || progress.state() == State::Done => step_scrolls,
                _ => {
                    let changed = progress.done.unwrap_or_default().scrolls();
                    return Err(self.refusal(&progress)?.after_changing(changed));
                }
            };
            let room = PREVIEW_SCROLLS_MAX - preview.len();
            for scroll in std::mem::take(&mut progress.scrolls).into_iter().take(room) {
                preview.push(planned(scroll)?);
            }
            let found = progress.planned.unwrap_or_default().scrolls();
            if self.op.dry_run && preview.len() < PREVIEW_SCROLLS_MAX.min(found as usize) {
                // A reply was lost, and the shard does not store the scrolls that it had.
                (idempotency.key, self.op.limit) = (random_id(), atomic_scrolls);
                preview.clear();
                continue;
            }
            if !progress.is_running() || (reports_progress && began.elapsed() >= interval) {
                if !progress.is_running()
                    && progress.erasure.as_ref().is_some_and(|it| it.has_skipped)
                {
                    let reason = "the scroll was moved and restored too often, so only some of its \
                                  versions are erased; also erase its other addresses";
                    return Err(ApiError::NotNow { reason: reason.to_owned() });
                }
                let dry_run = self.op.dry_run;
                let links =
                    planner.map(|it| Box::pin(it.finish(call, caller, &mut progress, dry_run)));
                let links = OptionFuture::from(links).await;
                return Ok(report(&progress, dry_run, preview, links)?);
            }
            if last.as_ref().is_none_or(|last| has_advanced(last, &progress)) {
                (advanced, last) = (Instant::now(), Some(progress));
            } else if is_stalled {
                let reason = "long texts are replaced faster than they can be copied; try again \
                              when they change less";
                return Err(ApiError::NotNow { reason: reason.to_owned() }.after_changing(changed));
            }
        }
    }

    async fn resolve_moments(&mut self, call: &Call<'_>, caller: &Caller) -> Result<(), ApiError> {
        let source = Source::new(call, caller)?;
        // If the history does not reach back to the moment, send revision 0. The shard rejects it,
        // unless this request continues an earlier one.
        self.op.at = source.resolve(history::moment("at", &self.moment)?).await?.unwrap_or(0);
        if let Some(until) = &self.until {
            let until = source.resolve(history::moment("until", until)?).await?.unwrap_or(0);
            self.op.until = Some(until);
        }
        Ok(())
    }

    fn link_planner(
        &self,
        call: &Call<'_>,
        caller: &Caller,
    ) -> Result<Option<LinkPlanner>, ApiError> {
        if self.op.links.is_none() {
            return Ok(None);
        }
        let rename = Rename::from_wire(&self.op.from, &self.op.to);
        let rename = rename.map_err(|_| ForwardError::Invalid)?;
        let (phext, limit) = (self.op.phext.clone(), call.app.options.scroll_max_bytes);
        Ok(Some(LinkPlanner::new(Source::new(call, caller)?, phext, rename, limit)))
    }

    /// The client's key, or a random one. A dry run must not use up the key of the real request.
    fn idempotency(&self, call: &Call<'_>, caller: &Caller) -> Result<Idempotency, ApiError> {
        // Shards store this hash, so it must not change between releases.
        let op = RangeOp { from: as_given(&self.op.from).to_owned(), ..self.op.clone() };
        let until = self.until.as_ref().map(|until| format!(" {until}"));
        let moments = self.moment.clone() + &until.unwrap_or_default();
        let content = scrolls::hash([b"range", &op.encode_to_vec(), moments.as_bytes()]);
        let given = scrolls::idempotency(call, &caller.tenant, || content.clone())?;
        let random = || Idempotency { key: random_id(), content };
        Ok(given.filter(|_| !self.op.dry_run).unwrap_or_else(random))
    }

    async fn step(
        &self,
        call: &Call<'_>,
        caller: &Caller,
        idempotency: &Idempotency,
    ) -> Result<RangeProgress, ApiError> {
        let command = Command {
            request_id: random_id(),
            tenant: caller.tenant.clone(),
            idempotency: Some(idempotency.clone()),
            range: Some(Box::new(self.op.clone())),
            ..Command::default()
        };
        let result = call.app.forward.command(caller.shard, command).await?;
        let first = result.results.first().ok_or(ApiError::InvalidReply)?;
        let is_reversed = self.op.until.is_some_and(|until| until < self.op.at);
        if is_reversed && first.status() == OpStatus::OpInvalid {
            return Err(ApiError::BadParameter { field: "until", expected: "later than `at`" });
        }
        scrolls::check(first)?;
        result.range.map(|progress| *progress).ok_or(ApiError::InvalidReply)
    }

    /// The error for a step that the shard has refused. The stored result that a retry receives
    /// does not name the scroll.
    fn refusal(&self, progress: &RangeProgress) -> Result<ApiError, ForwardError> {
        let (mut from, mut to) = (as_given(&self.op.from).to_owned(), self.op.to.clone());
        let scroll = progress.scrolls.first();
        if let Some(Difference { coordinate, source, .. }) = scroll {
            for (name, key) in [(&mut from, source), (&mut to, coordinate)] {
                if !key.is_empty() {
                    *name = printed(key)?;
                }
            }
        }
        Ok(match progress.state() {
            State::NoSource => ApiError::NoSource { from },
            State::Ambiguous => {
                let [paths, coordinates] = unambiguous(&from);
                ApiError::Ambiguous { from, paths, coordinates }
            }
            State::TargetExists => ApiError::TargetExists { to },
            State::IntoItself => ApiError::IntoItself { from, to },
            State::InvalidTarget => ApiError::InvalidTarget { from, to },
            State::HistoryDropped if scroll.is_some() => ApiError::TextLost { coordinate: to },
            State::HistoryDropped => ForwardError::HistoryDropped.into(),
            State::QuotaExceeded => ApiError::QuotaExceeded,
            State::TooMany if self.op.links.is_some() => links::too_large(),
            State::NoteOutOfScope => ApiError::NoteOutOfScope { note: to },
            State::ChangedLater => ApiError::ChangedLater { coordinate: to },
            State::OutOfScope => ForwardError::OutOfScope.into(),
            _ => ApiError::InvalidReply,
        })
    }
}

fn is_transient(error: ForwardError) -> bool {
    use ForwardError::{OutcomeUnknown, Overloaded, Unavailable};
    matches!(error, Unavailable | Overloaded | OutcomeUnknown)
}

fn has_advanced(last: &RangeProgress, now: &RangeProgress) -> bool {
    let is_copying_more = last.pending_bytes == 0 || now.pending_bytes < last.pending_bytes;
    (last.state, &last.after) != (now.state, &now.after) || is_copying_more
}

fn random_id() -> Bytes {
    Bytes::copy_from_slice(&RequestId::random().0)
}

fn planned(scroll: Difference) -> Result<PlannedChange, ForwardError> {
    let from = (!scroll.source.is_empty()).then(|| printed(&scroll.source)).transpose()?;
    let (c, change) = (printed(&scroll.coordinate)?, past::effect(&scroll));
    Ok(PlannedChange { p: scroll.phext, coordinate: c.clone(), c, change, from })
}

fn report(
    progress: &RangeProgress,
    dry_run: bool,
    changes: Vec<PlannedChange>,
    links: Option<LinkReport>,
) -> Result<RangeReport, ForwardError> {
    let (counts, done) = (progress.done.unwrap_or_default(), !progress.is_running());
    let planned = progress.planned.filter(|_| !done).unwrap_or_default();
    Ok(RangeReport {
        done,
        dry_run,
        scrolls: counts.scrolls(),
        total: counts.scrolls().max(planned.scrolls()),
        bytes: counts.bytes,
        created: counts.created,
        replaced: counts.replaced,
        deleted: counts.deleted,
        skipped: counts.skipped,
        revision: progress.revision,
        undo_at: progress.undo_at,
        undoable: None,
        changes,
        links,
        erasure: progress.erasure.as_deref().map(erasure_report).transpose()?,
    })
}

fn erasure_report(erasure: &Erasure) -> Result<ErasureReport, ForwardError> {
    let mut report = ErasureReport { complete: !erasure.is_incomplete, ..ErasureReport::default() };
    for Erased { phext, coordinate, versions } in &erasure.erased {
        let (p, coordinate) = (phext.clone(), printed(coordinate)?);
        report.erased.push(ErasedVersions { p, coordinate, versions: *versions });
    }
    for kept in &erasure.kept {
        let reason = match kept.reason() {
            Reason::Copy => KeptReason::Copy,
            Reason::Current => KeptReason::Current,
            Reason::ReadOnly => KeptReason::ReadOnly,
            Reason::OtherVersions => KeptReason::OtherVersions,
            Reason::Unspecified => return Err(ForwardError::InvalidReply),
        };
        let (p, coordinate) = (kept.phext.clone(), printed(&kept.coordinate)?);
        report.kept.push(KeptText { p, coordinate, reason });
    }
    Ok(report)
}
