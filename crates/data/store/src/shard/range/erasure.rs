//! The steps of an erasure of earlier versions. Every replica computes them from its rows.
//!
//! A [walk] finds the versions. It also passes through versions that are erased already, so a new
//! erasure completes an interrupted one.

mod copied;
mod folder;
mod walk;

use std::collections::BTreeSet;

use folder::Folder;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{Erasure, RangeCounts, RangeProgress};
use walk::Walk;

use super::progress::{Step, add};
use crate::compat::copies;
use crate::compat::ranges::erase_at_address;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::erase_versions::Eraser;
use crate::history::past::Selection;
use crate::scrolls::vector_rows::VectorRows;
use crate::shard::scroll_executor::ScrollExecutor;
use crate::shard::vectors;

/// Maximum addresses that a step of a folder's erasure reads. Some may have nothing to erase.
const READ_AHEAD_MAX: u32 = 4 * walk::STEP_ADDRESSES_MAX as u32;

/// What a step has found.
pub(crate) struct Found {
    pub(crate) eraser: Eraser,
    /// The header keys of the scrolls whose vectors may be those of erased texts.
    pub(crate) scrolls: BTreeSet<Vec<u8>>,
    pub(crate) is_last: bool,
}

/// What the client has named.
enum Target<'a> {
    /// The key of a header.
    Scroll(Vec<u8>),
    Folder(Selection<'a>),
}

/// Takes the next step of an erasure.
pub(super) fn erase(
    executor: &mut ScrollExecutor,
    step: &Step<'_>,
    progress: &mut RangeProgress,
    batch: &mut ApplyBatch,
) -> Result<(), StateError> {
    let Step { op, past, is_first, .. } = *step;
    if op.recursive {
        return erase_folder(executor, step, progress, batch);
    }
    let Ok(coordinate) = Coordinate::parse(&op.from) else {
        progress.set_state(State::NoSource);
        return Ok(());
    };
    let named = past.history_key(&op.phext, &coordinate.to_key())?;
    if is_first && executor.format().erases_across_moves() {
        let pending = walk::begin(past, &named, u64::MAX)?;
        progress.erasure = Some(Box::new(Erasure { pending, ..Erasure::default() }));
    }
    let found = match &mut progress.erasure {
        Some(erasure) => {
            Walk::new(step, named.clone(), None, progress.undo_at, erasure).advance(batch)?
        }
        None => erase_at_address(step, &named, &mut progress.after, batch)?,
    };
    remove(executor, step, found, Target::Scroll(named), progress, batch)
}

/// Checks the next addresses of a recursive erasure, without erasing anything.
pub(crate) fn check_folder(
    step: &Step<'_>,
    progress: &mut RangeProgress,
) -> Result<(), StateError> {
    let Ok(pattern) = Pattern::from_wire(&step.op.from) else {
        progress.set_state(State::NoSource);
        return Ok(());
    };
    Folder::read(step, &pattern, progress.after.clone(), step.op.limit)?.check(progress)
}

fn erase_folder(
    executor: &mut ScrollExecutor,
    step: &Step<'_>,
    progress: &mut RangeProgress,
    batch: &mut ApplyBatch,
) -> Result<(), StateError> {
    if progress.state() == State::Checking {
        check_folder(step, progress)?;
    }
    let (State::Changing, Ok(pattern)) = (progress.state(), Pattern::from_wire(&step.op.from))
    else {
        return Ok(());
    };
    let is_linear = executor.format().erases_linearly();
    let keys_max = if is_linear { step.op.limit.min(READ_AHEAD_MAX) } else { step.op.limit };
    let mut folder = Folder::read(step, &pattern, progress.after.clone(), keys_max)?;
    let (named, began) = (step.past.key_of_part(&progress.after), progress.undo_at);
    let erasure = progress.erasure.get_or_insert_default();
    let mut walk = Walk::new(step, named, Some(&mut folder), began, erasure);
    walk.may_list_copied = is_linear;
    let found = walk.advance(batch)?;
    progress.after = folder.after.clone();
    remove(executor, step, found, Target::Folder(folder.selection()), progress, batch)
}

/// Removes the texts that a step has found, from the rows and later from the files.
fn remove(
    executor: &mut ScrollExecutor,
    &Step { op, past, .. }: &Step<'_>,
    Found { eraser, mut scrolls, is_last }: Found,
    target: Target<'_>,
    progress: &mut RangeProgress,
    batch: &mut ApplyBatch,
) -> Result<(), StateError> {
    let deleted = eraser.versions();
    let bytes =
        executor.history(past.tenant, batch)?.edit(|_, texts| eraser.finish(past, texts))?;
    let counts = RangeCounts { deleted, bytes, ..RangeCounts::default() };
    add(progress.done.get_or_insert_default(), counts);
    // Cleaning up disturbs the whole tenant, so a key with a scope needs a reason for it.
    let cleans_up = past.scope.is_all()
        || op.discards_texts
        || progress.done.is_some_and(|done| done.deleted > 0);
    // An interrupted operation may have copied one of the texts.
    let is_done = is_last
        && (!cleans_up || copies::delete_if(past.view, past.group, past.tenant, |_| true, batch)?);
    progress.set_state(if is_done { State::Done } else { State::Changing });
    // The files may have texts that the history has dropped.
    let target = (is_done && cleans_up).then_some(target);
    // The client may leave after any step.
    if target.is_some() || !scrolls.is_empty() {
        match target {
            Some(Target::Scroll(named)) => scrolls.extend([named]),
            Some(Target::Folder(selection)) => past.erase_selection_from_files(selection, batch),
            None => {}
        }
        past.erase_from_files(&scrolls, batch);
        executor.move_sources(past.tenant).erase(batch)?;
        executor.kept_reads(past.tenant).erase(batch)?;
        executor.history(past.tenant, batch)?.edit_contents(|contents| {
            contents.erase_from_files();
            Ok(())
        })?;
        let rows = VectorRows { view: past.view, group: past.group, tenant: past.tenant };
        vectors::erase(rows, scrolls.iter().map(|key| past.scroll_part(key)), batch)?;
    }
    Ok(())
}
