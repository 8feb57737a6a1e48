//! Adds the edits of links to the plan of a move, so that one job makes both.
//!
//! The router has parsed the notes. The shard only checks that their texts still begin with what
//! the router has read, and replaces bytes. So no parser is a part of the replicated state.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use ranch_proto::range::EDITED_BYTES_MAX;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{Difference, LinkEdits, Op, RangeProgress, Splice, TextEdit, op};
use ranch_proto::sizes::{SCROLL_MAX, name_cost, scroll_cost};

use super::plan::{Plan, Refusal};
use super::progress::Step;
use crate::error::StateError;
use crate::history::past::{Past, Version};
use crate::keys;

/// Checks the edits, and adds their writes to a complete plan, without the texts. The plan needs
/// only the items that concern the edited notes.
pub(in crate::shard) fn add(
    step: &Step<'_>,
    links: &LinkEdits,
    progress: &RangeProgress,
    plan: &mut Plan,
) -> Result<Result<(), Refusal>, StateError> {
    let (past, phext, outdated) = (step.past, &step.op.phext, Ok(Err((State::Outdated, None))));
    if plan.next.is_some() {
        return Ok(Err((State::TooMany, None)));
    }
    if plan.items.is_empty() {
        return Ok(Err((State::NoSource, None)));
    }
    let has_changed = links.revision.is_some_and(|revision| revision != past.usage.revision);
    if has_changed || links.into_folder != progress.into_folder {
        return outdated;
    }
    let changes = plan.items.iter().map(|item| &item.change);
    let targets: HashMap<_, _> = changes.map(|it| (&it.source, &it.coordinate)).collect();
    let replaced: HashSet<_> = targets.values().copied().collect();
    let mut read_bytes = 0;
    for edit in &links.edits {
        let key = keys::header(past.group, past.tenant, phext, &edit.coordinate);
        let is_visible = past.is_in_scope(&key)? && !replaced.contains(&edit.coordinate);
        let Some(header) = past.versions(&key).current()?.filter(|it| is_visible && !it.is_file)
        else {
            return outdated;
        };
        let target = targets.get(&edit.coordinate).copied();
        let coordinate = target.unwrap_or(&edit.coordinate).clone();
        if !step.writable.contains(phext, &coordinate) {
            let scroll = Difference { phext: phext.clone(), coordinate, ..Difference::default() };
            return Ok(Err((State::NoteOutOfScope, Some(scroll))));
        }
        read_bytes += u64::from(header.length);
        if read_bytes > EDITED_BYTES_MAX {
            return Ok(Err((State::TooMany, None)));
        }
        let Some(text) = edited(past, &key, Version::Current(header), edit)? else {
            return outdated;
        };
        let counts_names = target.is_some() || past.usage.counts_names(header.revision);
        let names = if counts_names { 0 } else { name_cost(phext, &coordinate) };
        let cost = scroll_cost(text.len() as u64) + names;
        plan.growth += cost.cast_signed() - scroll_cost(header.length.into()).cast_signed();
        plan.counts.edited += 1;
        plan.counts.links += edit.splices.len() as u64;
        plan.edits.push(Op { coordinate, ..Op::default() });
    }
    plan.counts.skipped += links.skipped;
    Ok(Ok(()))
}

/// The write of a checked edit, after the move.
pub(in crate::shard) fn write(
    past: &Past<'_>,
    phext: &str,
    edit: &TextEdit,
) -> Result<Option<Op>, StateError> {
    let key = keys::header(past.group, past.tenant, phext, &edit.coordinate);
    let Some(header) = past.versions(&key).current()? else { return Ok(None) };
    let (kind, phext, coordinate) = (op::Kind::Write.into(), phext.into(), edit.coordinate.clone());
    let text = edited(past, &key, Version::Current(header), edit)?;
    Ok(text.map(|text| Op { kind, phext, coordinate, text, keeps_expiry: true, ..Op::default() }))
}

/// The text of a scroll after an edit; `None` if the edit was made for another text.
fn edited(
    past: &Past<'_>,
    key: &[u8],
    version: Version,
    edit: &TextEdit,
) -> Result<Option<Bytes>, StateError> {
    let text = past.contents(key, version)?.ok_or(StateError::IncompleteScroll)?;
    let new = Splice::apply_all(&edit.splices, &text).filter(|_| edit.is_for(&text));
    Ok(new.filter(|new| (1..=SCROLL_MAX).contains(&(new.len() as u64))).map(Bytes::from))
}
