//! Begins an operation on many scrolls, and waits for its end.
//!
//! The shard stores the progress under the idempotency key, so the command can be sent again, and
//! any router can wait.
//!
//! While a conflicting operation runs, the shard stores nothing, and the command is sent again. So
//! a waiting operation never begins after its client has left.

use std::collections::HashSet;
use std::time::Duration;

use prost::Message as _;
use ranch_api::ranges::{Move, RangeReport};
use ranch_proto::pattern::as_given;
use ranch_proto::range::PREVIEW_SCROLLS_MAX;
use ranch_proto::rename::{Rename, RenameError};
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    Idempotency, ListedMoves, OpStatus, RangeOp, RangeProgress, listed_moves,
};
use ranch_proto::versions::Feature;
use ranch_proto::{Command, Coordinate, Pattern, RequestId};
use tokio::time::Instant;

use crate::forwarding::auth::{Caller, audit};
use crate::forwarding::forward::{ForwardError, waits_for_conflict};
use crate::forwarding::request::hash::hash;
use crate::forwarding::{ApiError, Call};
use crate::notes::erasure::OtherReading;
use crate::notes::error::OperationError;
use crate::notes::links::{self, LinkPlanner};
use crate::notes::source::Source;
use crate::notes::{authors, exclusions, history, operations, past, range_report, scrolls};

/// Maximum moves in one list.
const LISTED_MAX: usize = 1_000;
/// Time after which a request that asks for progress is answered.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Time without progress after which a request stops waiting for its operation.
const STALL_TIMEOUT: Duration = Duration::from_secs(45);
/// Pause before the shard is asked again, after it has not answered in time.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Pause before the command of a waiting operation is sent again. The leader does most waiting.
const CONFLICT_PAUSE: Duration = Duration::from_millis(10);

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
    /// What else the path of an erasure may mean.
    other_reading: Option<OtherReading>,
    /// Whether a deletion also erases the history of its pattern.
    erases: bool,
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
            return Err(OperationError::IntoItself { from: as_given(&from).to_owned(), to }.into());
        }
        let kind = if transfer == Transfer::Move { Kind::Move } else { Kind::Copy };
        Ok(Self::new(kind, phext, from).with(|op| RangeOp { to_phext, to, overwrite, ..op }))
    }

    /// A move of single scrolls within a phext.
    pub fn moves(phext: String, moves: &[Move]) -> Result<Self, ApiError> {
        let mut addresses = HashSet::new();
        let mut key = |address: &str| {
            let key = bytes::Bytes::from(Coordinate::parse(address)?.to_key());
            let detail = || format!("{address} occurs twice; use a request for each of its moves");
            let is_new = addresses.insert(key.clone());
            if is_new { Ok(key) } else { Err(ApiError::BadJson { detail: detail() }) }
        };
        if !(1..=LISTED_MAX).contains(&moves.len()) {
            return Err(ApiError::BadParameter { field: "moves", expected: "1 to 1000 moves" });
        }
        let parse =
            |it: &Move| Ok(listed_moves::Move { source: key(&it.from)?, target: key(&it.to)? });
        let moves = moves.iter().map(parse).collect::<Result<_, ApiError>>()?;
        let whole = Rename::parse("/", "/").map_err(|_| ForwardError::Invalid)?;
        let ((from, to), to_phext) = (whole.to_wire(), phext.clone());
        let listed = Some(ListedMoves { moves });
        Ok(Self::new(Kind::Move, phext, from).with(|op| RangeOp { to_phext, to, listed, ..op }))
    }

    pub fn delete(phext: String, pattern: &str, erases: bool) -> Result<Self, ApiError> {
        if pattern.trim().trim_matches('/').is_empty() {
            return Err(OperationError::NoPattern.into());
        }
        Ok(Self { erases, ..Self::new(Kind::Delete, phext, Pattern::parse(pattern)?.to_wire()) })
    }

    /// A restore in one phext, or in all phexts if `phext` is empty.
    pub fn restore(
        phext: String,
        pattern: &str,
        at: &str,
        skip_lost: bool,
    ) -> Result<Self, ApiError> {
        history::moment("at", at)?;
        if pattern.trim().is_empty() {
            let expected = "a folder, or * for the whole phext, but it is empty";
            return Err(ApiError::BadParameter { field: "pattern", expected });
        }
        let restore = Self::new(Kind::Restore, phext, Pattern::parse(pattern)?.to_wire());
        Ok(Self { moment: at.to_owned(), ..restore.with(|op| RangeOp { skip_lost, ..op }) })
    }

    /// Erases the history of a pattern or of one scroll. Unless the client says which, `target`
    /// must not select any other scroll.
    pub fn erase_history(
        phext: String,
        target: &str,
        recursive: Option<bool>,
    ) -> Result<Self, ApiError> {
        if target.trim().trim_matches('/').is_empty() {
            let expected = "a scroll, a folder, or * with recursive=true for the whole phext";
            return Err(ApiError::BadParameter { field: "c", expected });
        }
        if recursive == Some(true) {
            let erasure = Self::new(Kind::EraseHistory, phext, Pattern::parse(target)?.to_wire());
            return Ok(erasure.with(|op| RangeOp { recursive: true, ..op }));
        }
        let pattern = Pattern::parse(target).ok();
        let coordinate = match Coordinate::parse(target) {
            Err(_) if pattern.is_some() && target.ends_with('/') => {
                return Err(ApiError::BadParameter {
                    field: "recursive",
                    expected: "true for a folder",
                });
            }
            parsed => parsed?,
        };
        let pattern = pattern.filter(|_| coordinate.path().is_some());
        let other_reading =
            pattern.map(|pattern| OtherReading { pattern, is_ruled_out: recursive.is_some() });
        Ok(Self { other_reading, ..Self::new(Kind::EraseHistory, phext, coordinate.to_string()) })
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

    /// Lets a restore undo only the operation whose `undo_at` is its moment.
    pub fn only_operation(self, only_operation: bool) -> Result<Self, ApiError> {
        if only_operation && self.until.is_some() {
            let expected = "omitted with operation=true";
            return Err(ApiError::BadParameter { field: "until", expected });
        }
        Ok(self.with(|op| RangeOp { only_operation, ..op }))
    }

    /// Lets a restore undo only one author's changes. The id or label is resolved after it has
    /// identified the request, because a label may have more keys in a retry.
    pub fn by(self, author: Option<&str>) -> Result<Self, ApiError> {
        if author.is_some() && self.op.only_operation {
            let expected = "omitted with operation=true";
            return Err(ApiError::BadParameter { field: "by", expected });
        }
        Ok(self
            .with(|op| RangeOp { authors: author.into_iter().map(str::to_owned).collect(), ..op }))
    }

    pub fn dry_run(self, dry_run: bool) -> Self {
        self.with(|op| RangeOp { dry_run, ..op })
    }

    fn new(kind: Kind, phext: String, from: String) -> Self {
        let op = RangeOp { kind: kind.into(), phext, from, ..RangeOp::default() };
        Self { op, moment: String::new(), until: None, other_reading: None, erases: false }
    }

    fn with(self, change: impl FnOnce(RangeOp) -> RangeOp) -> Self {
        Self { op: change(self.op), ..self }
    }

    /// Runs the operation to its end, or for about a second if the caller `reports_progress`.
    pub async fn run(
        mut self,
        call: &Call<'_>,
        caller: &Caller,
        reports_progress: bool,
    ) -> Result<RangeReport, ApiError> {
        let is_erasure = self.erases || self.op.kind() == Kind::EraseHistory;
        if is_erasure && caller.shard.undo_account(&call.app.directory().read()) > 0 {
            return Err(OperationError::CannotErase.into());
        }
        let idempotency = self.idempotency(call, caller)?;
        let is_joined = self.erases && call.app.directory().read().allows(Feature::DiskRefusals);
        (self.op.discards_texts, self.op.erases_afterwards) = (is_joined, is_joined);
        if let Err(error) = self.prepare(call, caller).await {
            let mut progress = self.make_final(call, caller, &idempotency, error).await?;
            operations::check_retention(call, caller, &mut progress);
            return Ok(range_report::report(&progress, false)?);
        }
        if is_erasure && !self.op.dry_run {
            // The line comes first, because the erasure goes on without its client and this router.
            audit::change(call, "erase history", &caller.tenant, &audit::Details::default());
        }
        let mut planner = self.link_planner(call, caller)?;
        // The request that continues a move with links must plan it again, so it is answered late.
        let interval = if planner.is_some() { links::PLANNING_TIMEOUT } else { PROGRESS_INTERVAL };
        let until = reports_progress.then(|| Instant::now() + interval);
        if self.erases && !self.op.dry_run {
            return Box::pin(self.delete_and_erase(call, caller, idempotency, until)).await;
        }
        let mut progress = self.follow(call, caller, idempotency, planner.as_mut(), until).await?;
        operations::check_retention(call, caller, &mut progress);
        if let Some(other) = self.other_reading.as_ref().filter(|it| it.is_ruled_out)
            && !progress.is_running()
            && progress.done.unwrap_or_default().scrolls() == 0
        {
            Box::pin(other.check(call, caller, &self.op)).await?;
        }
        let (dry_run, mut links) = (self.op.dry_run, None);
        if let Some(planner) = planner {
            links = Some(Box::pin(planner.finish(call, caller, &mut progress, dry_run)).await);
        }
        Ok(RangeReport { links, ..range_report::report(&progress, dry_run)? })
    }

    /// Follows a deletion, and then the erasure that the shard has begun after it. Below
    /// `Feature::DiskRefusals`, this request begins the erasure.
    async fn delete_and_erase(
        mut self,
        call: &Call<'_>,
        caller: &Caller,
        mut idempotency: Idempotency,
        until: Option<Instant>,
    ) -> Result<RangeReport, ApiError> {
        let may_lack_space = |error: &ApiError| {
            matches!(error, ApiError::Forward(ForwardError::DiskShareUsed { .. }))
                || matches!(error.part(), Some(OperationError::Cancelled))
        };
        let deletion = match self.follow(call, caller, idempotency.clone(), None, until).await {
            Err(error) if may_lack_space(&error) && !self.op.discards_texts => {
                let reason = "the deletion was refused or cancelled. On a full disk, a large \
                              folder needs cluster version 11: run `ranch upgrade --finish`, or \
                              erase smaller folders";
                return Err(ApiError::NotNow { reason: reason.to_owned() });
            }
            deletion => deletion?,
        };
        let deleted = range_report::report(&deletion, false)?;
        let deleted = RangeReport { undoable: Some(false), ..deleted };
        if deletion.is_running() {
            return Ok(deleted);
        }
        (self.op, idempotency) = self.op.following_erasure(&idempotency);
        let erased = match self.follow(call, caller, idempotency, None, until).await {
            // As for any deletion, it is no error if nothing matches.
            Err(error) if matches!(error.part(), Some(OperationError::NoSource { .. })) => {
                return Ok(deleted);
            }
            erased => {
                erased.map_err(|error| OperationError::after_changing(deleted.scrolls, error))?
            }
        };
        let RangeReport { done, id, revision, erasure, .. } = range_report::report(&erased, false)?;
        Ok(RangeReport { done, id, revision, erasure, ..deleted })
    }

    async fn prepare(&mut self, call: &Call<'_>, caller: &Caller) -> Result<(), ApiError> {
        self.check_exclusions(call, caller).await?;
        if let Some(other) = self.other_reading.as_ref().filter(|it| !it.is_ruled_out) {
            Box::pin(other.check(call, caller, &self.op)).await?;
        }
        if let Some(author) = self.op.authors.pop() {
            self.op.authors = authors::key_ids(call, caller, &author)?;
            self.op.follows_moves = true;
            self.op.undoes_completely = true;
            self.op.returns_edited = exclusions::may_return_edited(call, caller);
        }
        if self.op.kind() == Kind::Restore {
            self.resolve_moments(call, caller).await?;
            Box::pin(exclusions::check_undo(call, caller, &self.op)).await?;
        }
        Ok(())
    }

    /// Tells the shard of this router's own refusal, so that it stops the client's earlier
    /// attempts. Returns the refusal, unless one of them has already run the operation.
    async fn make_final(
        &self,
        call: &Call<'_>,
        caller: &Caller,
        idempotency: &Idempotency,
        refusal: ApiError,
    ) -> Result<RangeProgress, ApiError> {
        let may_be_retry = scrolls::has_idempotency_key(call) && !self.op.dry_run;
        if !may_be_retry || matches!(refusal, ApiError::Forward(_)) {
            return Err(refusal);
        }
        // A dry run waits for no other operation, and takes no step with the limit 0.
        let mut probe = RangeOp { dry_run: true, limit: 0, ..self.op.clone() };
        if let Some(other) = &self.other_reading {
            // An erasure has no dry run. Only the idempotency key identifies the earlier attempts.
            (probe.kind, probe.from) = (Kind::Delete.into(), other.pattern.to_wire());
        }
        let command = Command::range(&caller.tenant, probe, idempotency.clone());
        let progress = match Box::pin(call.app.forward.command(caller.shard, command)).await {
            Ok(result) => *result.range.ok_or(refusal)?,
            // Earlier attempts get these errors too. After any other, one of them may still run.
            Err(ForwardError::Invalid | ForwardError::OutOfScope) => return Err(refusal),
            Err(error) => return Err(error.into()),
        };
        if progress.is_running() {
            return Err(ForwardError::OutcomeUnknown.into());
        }
        self.check(&progress).map(|()| progress)
    }

    /// Fails if the operation was refused or cancelled.
    fn check(&self, progress: &RangeProgress) -> Result<(), ApiError> {
        let Some(error) = range_report::error(&self.op, progress)? else { return Ok(()) };
        let done = progress.done.filter(|_| progress.state() != State::Done).unwrap_or_default();
        Err(OperationError::after_changing(done.scrolls(), error))
    }

    /// The progress at the end of the operation, or at the time `until`.
    async fn follow(
        &mut self,
        call: &Call<'_>,
        caller: &Caller,
        mut idempotency: Idempotency,
        mut planner: Option<&mut LinkPlanner>,
        until: Option<Instant>,
    ) -> Result<RangeProgress, ApiError> {
        let (mut advanced, mut last, mut is_unknown) =
            (Instant::now(), None::<RangeProgress>, false);
        loop {
            let is_stalled = advanced.elapsed() >= STALL_TIMEOUT;
            let changed = last.as_ref().and_then(|last| last.done).unwrap_or_default().scrolls();
            let continues = last.as_ref().is_some_and(|last| last.operation.is_some());
            let progress = match self.next(call, caller, &idempotency, last.as_ref(), until).await {
                Ok(progress) => progress,
                Err(ApiError::Forward(error)) if last.is_some() && is_transient(error) => {
                    is_unknown |= error == ForwardError::OutcomeUnknown;
                    if is_stalled {
                        let has_effect =
                            !self.op.dry_run && (is_unknown || continues || changed > 0);
                        let error = if has_effect { ForwardError::OutcomeUnknown } else { error };
                        return Err(error.into());
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
                Err(_) if is_unknown && !self.op.dry_run => {
                    return Err(ForwardError::OutcomeUnknown.into());
                }
                Err(error) => return Err(OperationError::after_changing(changed, error)),
            };
            is_unknown = false;
            if let (State::Outdated, Some(planner)) = (progress.state(), &mut planner) {
                self.op.links = Some(Box::pin(planner.plan(&progress)).await?);
                continue;
            }
            self.check(&progress)?;
            let found = progress.planned.unwrap_or_default().scrolls();
            if self.op.dry_run && progress.scrolls.len() < PREVIEW_SCROLLS_MAX.min(found as usize) {
                // A reply was lost, and the shard does not store the scrolls that it had.
                (idempotency.key, last) = (RequestId::random_bytes(), None);
                continue;
            }
            if !progress.is_running() || until.is_some_and(|until| Instant::now() >= until) {
                return Ok(progress);
            }
            let waits = waits_for_conflict(&progress);
            // The client learns of the wait immediately, unless its planned edits would be lost.
            let has_edits = self.op.links.as_ref().is_some_and(|links| !links.edits.is_empty());
            if waits && until.is_some() && !has_edits {
                return Ok(progress);
            }
            if last.as_ref().is_none_or(|last| has_advanced(last, &progress)) {
                (advanced, last) = (Instant::now(), Some(progress));
            } else if is_stalled && continues {
                return Err(ForwardError::OutcomeUnknown.into());
            } else if is_stalled {
                let outcome = self.make_final(call, caller, &idempotency, stall_error()).await;
                return outcome.map_err(|error| OperationError::after_changing(changed, error));
            }
            if waits {
                tokio::time::sleep(CONFLICT_PAUSE).await;
                // The other operation may have brought excluded scrolls to the source.
                let end = advanced + STALL_TIMEOUT;
                if let Err(error) = self.check_exclusions_until(call, caller, end).await {
                    return self.make_final(call, caller, &idempotency, error).await;
                }
            }
        }
    }

    /// Repeats the check after transient errors, so that a short outage does not end a long wait.
    async fn check_exclusions_until(
        &self,
        call: &Call<'_>,
        caller: &Caller,
        end: Instant,
    ) -> Result<(), ApiError> {
        loop {
            match self.check_exclusions(call, caller).await {
                Err(ApiError::Forward(error)) if is_transient(error) && Instant::now() < end => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    async fn check_exclusions(&self, call: &Call<'_>, caller: &Caller) -> Result<(), ApiError> {
        if matches!(self.op.kind(), Kind::Move | Kind::Copy) {
            Box::pin(exclusions::check_transfer(call, caller, &self.op)).await?;
        }
        Ok(())
    }

    /// The progress that follows `last`. Sends the command, unless the leader runs the operation.
    async fn next(
        &self,
        call: &Call<'_>,
        caller: &Caller,
        idempotency: &Idempotency,
        last: Option<&RangeProgress>,
        until: Option<Instant>,
    ) -> Result<RangeProgress, ApiError> {
        if let Some(operation) = last.and_then(|last| last.operation.as_ref()) {
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let time = left.unwrap_or(PROGRESS_INTERVAL).min(PROGRESS_INTERVAL);
            // An operation that was refused at once leaves no result.
            if let Some(found) = operations::wait(call, caller, operation.id.clone(), time).await? {
                return Ok(found);
            }
        }
        self.send(call, caller, idempotency).await
    }

    async fn resolve_moments(&mut self, call: &Call<'_>, caller: &Caller) -> Result<(), ApiError> {
        let source = Source::new(call, caller)?;
        let moment = past::parse(call, caller, "at", &self.moment).await?;
        past::check_restorable(moment)?;
        let resolved = source.resolve(moment).await?;
        match (resolved, moment) {
            (Some(revision), _) => self.op.at = revision,
            // The shard rejects revision 0, unless this request continues an earlier one.
            _ if self.until.is_some() => self.op.at = 0,
            // Protected deletions outlive the start of the history.
            (None, At::Revision(revision)) => self.op.at = revision,
            (None, At::TimeMs(time_ms)) => self.op.at_ms = Some(time_ms),
        }
        if let Some(until) = &self.until {
            let until = past::parse(call, caller, "until", until).await?;
            self.op.until = Some(source.resolve(until).await?.unwrap_or(0));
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
        let kind: &[u8] = if self.erases { b"erasing range" } else { b"range" };
        let content = hash([kind, &op.encode_to_vec(), moments.as_bytes()]);
        let given = scrolls::idempotency(call, &caller.tenant, || content.clone())?;
        let random = || Idempotency { key: RequestId::random_bytes(), content };
        Ok(given.filter(|_| !self.op.dry_run).unwrap_or_else(random))
    }

    async fn send(
        &self,
        call: &Call<'_>,
        caller: &Caller,
        idempotency: &Idempotency,
    ) -> Result<RangeProgress, ApiError> {
        let op = RangeOp { limit: self.op.limit_after(State::Unspecified), ..self.op.clone() };
        let command = Command::range(&caller.tenant, op, idempotency.clone());
        let result = call.app.forward.command(caller.shard, command).await?;
        let first = result.results.first().ok_or(ApiError::InvalidReply)?;
        let is_reversed = self.op.until.is_some_and(|until| until < self.op.at);
        if is_reversed && first.status() == OpStatus::OpInvalid {
            return Err(ApiError::BadParameter { field: "until", expected: "later than `at`" });
        }
        scrolls::check(first)?;
        result.range.map(|progress| *progress).ok_or(ApiError::InvalidReply)
    }
}

fn is_transient(error: ForwardError) -> bool {
    use ForwardError::{OutcomeUnknown, Overloaded, Unavailable};
    matches!(error, Unavailable | Overloaded | OutcomeUnknown)
}

/// The error for an operation that has waited too long for a conflicting one.
fn stall_error() -> ApiError {
    let reason = "another operation on these scrolls makes no progress; `ranch operations` lists \
                  and cancels it";
    ApiError::NotNow { reason: reason.to_owned() }
}

fn has_advanced(last: &RangeProgress, now: &RangeProgress) -> bool {
    // While an operation waits, `pending_bytes` is 0 as long as the conflicting one advances.
    let is_conflict_advancing = last.pending_bytes == 0 || now.pending_bytes == 0;
    (last.state, &last.after, last.done) != (now.state, &now.after, now.done)
        || (&last.operation, &last.erasure) != (&now.operation, &now.erasure)
        || (now.operation.is_none() && is_conflict_advancing)
}
