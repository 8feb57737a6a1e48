//! Converts the progress of an operation on many scrolls to what clients get: a report or an error.

use ranch_api::operations::{Operation, OperationKind, OperationState};
use ranch_api::ranges::{
    ErasedVersions, ErasureReport, KeptChanges, KeptReason, KeptScroll, KeptText, MissedScroll,
    PlannedChange, RangeReport,
};
use ranch_proto::hex;
use ranch_proto::pattern::{as_given, unambiguous};
use ranch_proto::schema::erasure::Erased;
use ranch_proto::schema::erasure::kept::Reason;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{Difference, Erasure, RangeOp, RangeProgress};

use crate::forwarding::{ApiError, ForwardError};
use crate::http::date;
use crate::notes::error::OperationError;
use crate::notes::past::{self, printed};
use crate::notes::{authors, links};

/// Describes an operation that its leader runs or has run.
pub fn operation(mut progress: RangeProgress) -> Result<Operation, ForwardError> {
    let operation = progress.operation.clone().ok_or(ForwardError::InvalidReply)?;
    let op = operation.op.ok_or(ForwardError::InvalidReply)?;
    let kind = match op.kind() {
        Kind::Move => OperationKind::Move,
        Kind::Copy => OperationKind::Copy,
        Kind::Delete => OperationKind::Delete,
        Kind::Restore => OperationKind::Restore,
        Kind::EraseHistory => OperationKind::Erase,
        Kind::Unspecified => return Err(ForwardError::InvalidReply),
    };
    let (state, error) = match (error(&op, &progress)?, progress.is_running()) {
        (None, true) => (OperationState::Running, None),
        (None, false) => (OperationState::Done, None),
        (Some(error), _) if matches!(error.part(), Some(OperationError::Cancelled)) => {
            (OperationState::Cancelled, None)
        }
        (Some(error), _) => (OperationState::Failed, Some(error.to_string())),
    };
    if state == OperationState::Failed {
        progress.scrolls.clear();
    }
    // The range of listed moves is the whole phext, which is neither their source nor target.
    let is_listed = op.listed.is_some();
    let has_target = !is_listed && matches!(kind, OperationKind::Move | OperationKind::Copy);
    Ok(Operation {
        id: hex::encode(&operation.id),
        kind,
        state,
        report: report(&progress, op.dry_run)?,
        from: if is_listed { String::new() } else { as_given(&op.from).to_owned() },
        p: if op.phext.is_empty() { "*".to_owned() } else { op.phext },
        to_p: has_target.then_some(op.to_phext),
        to: has_target.then_some(op.to),
        key_id: operation.key_id,
        started: date::rfc3339(operation.started_ms),
        error,
    })
}

/// The reason why an operation has ended early. The stored result that a retry receives may not
/// name the scroll.
pub fn error(op: &RangeOp, progress: &RangeProgress) -> Result<Option<ApiError>, ForwardError> {
    let (mut from, mut to) = (as_given(&op.from).to_owned(), op.to.clone());
    let scroll = progress.scrolls.first();
    if let Some(Difference { coordinate, source, .. }) = scroll {
        for (name, key) in [(&mut from, source), (&mut to, coordinate)] {
            if !key.is_empty() {
                *name = printed(key)?;
            }
        }
    }
    let is_refused = progress.refusal() != State::Unspecified;
    Ok(Some(match if is_refused { progress.refusal() } else { progress.state() } {
        State::Done if progress.erasure.as_ref().is_some_and(|it| it.has_skipped) => {
            let reason = "the scroll was moved and restored too often, so only some of its \
                          versions are erased; also erase its other addresses";
            ApiError::NotNow { reason: reason.to_owned() }
        }
        State::Checking | State::Copying | State::Deleting | State::Changing | State::Done => {
            return Ok(None);
        }
        State::Cancelled => OperationError::Cancelled.into(),
        State::NoSource => OperationError::NoSource { from }.into(),
        State::Ambiguous => {
            let [paths, coordinates] = unambiguous(&from);
            OperationError::Ambiguous { from, paths, coordinates }.into()
        }
        State::TargetExists if op.listed.is_some() => {
            OperationError::TargetExists { to, remedy: "Choose a free address" }.into()
        }
        State::TargetExists => {
            OperationError::TargetExists { to, remedy: "With overwrite, it is replaced" }.into()
        }
        State::IntoItself => OperationError::IntoItself { from, to }.into(),
        State::InvalidTarget => OperationError::InvalidTarget { from, to }.into(),
        State::HistoryDropped if scroll.is_some_and(|it| it.after.is_none()) => {
            OperationError::PastUnknown { coordinate: to }.into()
        }
        State::HistoryDropped if scroll.is_some() => {
            OperationError::TextLost { coordinate: to }.into()
        }
        State::HistoryDropped => ForwardError::HistoryDropped.into(),
        State::QuotaExceeded => ApiError::QuotaExceeded,
        State::UndoFull => ApiError::UndoFull,
        State::TooMany if op.links.is_some() => links::too_large(),
        State::NoSpace | State::TooMany => ForwardError::DiskShareUsed { node: 0 }.into(),
        State::NoteOutOfScope => OperationError::NoteOutOfScope { note: to }.into(),
        State::ChangedLater => OperationError::ChangedLater { coordinate: to }.into(),
        State::OutOfScope => ForwardError::OutOfScope.into(),
        State::Unspecified | State::Outdated => ApiError::InvalidReply,
    }))
}

/// The report of an operation, without its links.
pub fn report(progress: &RangeProgress, dry_run: bool) -> Result<RangeReport, ForwardError> {
    let (counts, done) = (progress.done.unwrap_or_default(), progress.state() == State::Done);
    let planned = progress.planned.filter(|_| !done).unwrap_or_default();
    let kept: Vec<_> = progress.kept.iter().map(kept_scroll).collect::<Result<_, _>>()?;
    let total = counts.kept.max(planned.kept).max(kept.len() as u64);
    Ok(RangeReport {
        done,
        id: progress.operation.as_ref().filter(|_| !done).map(|it| hex::encode(&it.id)),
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
        undoable: progress.undoable,
        changes: progress.scrolls.iter().map(planned_change).collect::<Result<_, _>>()?,
        links: None,
        kept: (total > 0).then_some(KeptChanges { total, scrolls: kept }),
        missed: progress.missed.iter().map(missed_scroll).collect::<Result<_, _>>()?,
        may_be_incomplete: progress.may_be_incomplete,
        erasure: progress.erasure.as_deref().map(erasure_report).transpose()?,
    })
}

fn planned_change(scroll: &Difference) -> Result<PlannedChange, ForwardError> {
    let from = (!scroll.source.is_empty()).then(|| printed(&scroll.source)).transpose()?;
    let (c, change) = (printed(&scroll.coordinate)?, past::effect(scroll));
    Ok(PlannedChange { p: scroll.phext.clone(), coordinate: c.clone(), c, change, from })
}

fn kept_scroll(scroll: &Difference) -> Result<KeptScroll, ForwardError> {
    let reason = authors::obstacle(scroll).ok_or(ForwardError::InvalidReply)?;
    Ok(KeptScroll { p: scroll.phext.clone(), coordinate: printed(&scroll.coordinate)?, reason })
}

fn missed_scroll(scroll: &Difference) -> Result<MissedScroll, ForwardError> {
    Ok(MissedScroll { p: scroll.phext.clone(), coordinate: printed(&scroll.coordinate)? })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_moves_do_not_seem_to_move_the_whole_phext() {
        let mut progress = RangeProgress::default();
        progress.set_state(State::Done);
        let op = progress.operation.get_or_insert_default().op.get_or_insert_default();
        op.set_kind(Kind::Move);
        (op.from, op.to) = ("/".to_owned(), "/".to_owned());
        op.listed.get_or_insert_default();
        let shown = operation(progress).unwrap();
        assert_eq!((shown.from.as_str(), shown.to), ("", None));
    }
}
