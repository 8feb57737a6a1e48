//! Updates the links that were written between the last plan of a move and the move itself.
//!
//! On a busy tenant, the shard accepts edits although other notes have changed. So the router plans
//! once more, for the revision just before the move, and writes the notes whose edits differ. This
//! includes the notes that changed too often to be a part of the move.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ranch_proto::schema::{GetScroll, Op, RangeProgress, Splice, TextEdit, op};
use tokio::time::Instant;

use super::plan::Plan;
use super::{LinkPlanner, decode, naming, read_texts};
use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES;
use crate::forwarding::{ApiError, Call, Caller};
use crate::notes::preconditions::Alternatives;
use crate::notes::scrolls;
use crate::notes::source::Source;

/// Maximum attempts to write a note to which others keep appending, or which they keep replacing.
const ATTEMPTS: u32 = 8;

impl LinkPlanner {
    /// Adds the late links to the counts of a finished move. Returns a warning if some are not
    /// updated. The move has succeeded, so nothing here is an error.
    pub(super) async fn update_late_links(
        &mut self,
        call: &Call<'_>,
        caller: &Caller,
        progress: &mut RangeProgress,
    ) -> Option<String> {
        let is_late =
            |plan: &mut Plan| plan.revision < progress.undo_at || !self.postponed.is_empty();
        let applied = self.state.take_if(is_late)?;
        match self.correct_all(call, caller, applied, progress).await {
            Ok(missed) => {
                naming("could not update the links that were written during the move", &missed)
            }
            Err(_) => {
                Some("could not check the links that were written during the move".to_owned())
            }
        }
    }

    /// Returns the addresses of the notes that it could not correct.
    async fn correct_all(
        &mut self,
        call: &Call<'_>,
        caller: &Caller,
        applied: Plan,
        progress: &mut RangeProgress,
    ) -> Result<BTreeSet<String>, ApiError> {
        let sent = applied.edits.iter().filter(|(key, _)| !self.postponed.contains(*key));
        let sent: BTreeMap<_, _> =
            sent.map(|(key, (edit, _))| (key.clone(), edit.splices.clone())).collect();
        self.deadline = Instant::now() + self.time_left;
        self.source = self.present.clone().pinned(progress.undo_at);
        let _pages = self.source.budget().pages(self.source.owner(), PAGE_MEMORY_BYTES).await?;
        let into_folder = applied.into_folder;
        let mut plan = match self.follow_changes(applied).await? {
            Ok(plan) => plan,
            Err(_) => self.first_plan(progress.undo_at, into_folder).await?,
        };
        let (counts, mut missed) = (progress.done.get_or_insert_default(), BTreeSet::new());
        let mut waiting: Vec<_> = plan.edits.keys().cloned().collect();
        for attempt in 1..=ATTEMPTS {
            for key in &waiting {
                let Some((edit, _)) = plan.edits.get(key) else { continue };
                let old = sent.get(key).map_or(&[][..], Vec::as_slice);
                if old == edit.splices {
                    continue;
                }
                let at = decode(key)?;
                let target = plan.names.target(&at);
                let is_untouched = old.is_empty() && target.is_none();
                let at = target.unwrap_or(at);
                let note = LateNote { coordinate: at.to_key().into(), old };
                match self.correct(call, caller, &note, edit).await {
                    Ok(()) => {
                        // An undo of the operation would not include this write.
                        progress.undoable = progress.undoable.and(Some(false));
                        counts.edited += u64::from(old.is_empty());
                        counts.links += edit.splices.len().saturating_sub(old.len()) as u64;
                    }
                    // Its writer has not seen the move in it, so the new text has old links, too.
                    Err(ApiError::Changed { .. }) if is_untouched && attempt < ATTEMPTS => {
                        plan.unread.insert(key.clone(), edit.length.into());
                    }
                    Err(_) => _ = missed.insert(at.to_string()),
                }
            }
            waiting = plan.unread.keys().cloned().collect();
            self.source = self.present.clone();
            plan = self.read_notes(plan).await?;
        }
        self.state = Some(plan);
        Ok(missed)
    }

    /// Gives a note the text that `edit` would have given it. Text that was appended since stays.
    async fn correct(
        &self,
        call: &Call<'_>,
        caller: &Caller,
        note: &LateNote<'_>,
        edit: &TextEdit,
    ) -> Result<(), ApiError> {
        let changed = || ApiError::Changed { found: 0 };
        if Instant::now() >= self.deadline {
            return Err(changed());
        }
        let _copies =
            self.source.budget().text(self.source.owner(), 3 * u64::from(edit.length)).await?;
        let before = self.read_text(&self.source, &edit.coordinate).await?;
        let (_, before) = before.filter(|(_, text)| edit.is_for(text)).ok_or_else(changed)?;
        let edited = |splices| Splice::apply_all(splices, &before).ok_or_else(changed);
        let (moved, wanted) = (edited(note.old)?, edited(&edit.splices)?);
        for _ in 0..ATTEMPTS {
            let now = self.read_text(&self.present, &note.coordinate).await?;
            let (revision, text) = now.ok_or_else(changed)?;
            let appended = text.strip_prefix(moved.as_bytes()).ok_or_else(changed)?;
            let write = Op {
                kind: op::Kind::Write.into(),
                phext: self.phext.clone(),
                coordinate: note.coordinate.clone(),
                text: [wanted.as_bytes(), appended].concat().into(),
                if_revision: Some(revision),
                keeps_expiry: true,
                ..Op::default()
            };
            match scrolls::apply(call, caller, write, Alternatives::None, None).await {
                Err(ApiError::Changed { .. }) => {}
                written => return written.map(drop),
            }
        }
        Err(changed())
    }

    /// The revision and the text of a note; `None` if it is missing, too large or a file.
    async fn read_text(
        &self,
        source: &Source,
        coordinate: &Bytes,
    ) -> Result<Option<(u64, Bytes)>, ApiError> {
        let get = GetScroll { phext: self.phext.clone(), coordinate: coordinate.clone() };
        let note = read_texts(source, &[get]).await?.pop().filter(|it| !it.is_file());
        Ok(note.and_then(|note| Some((note.revision, note.text?))))
    }
}

/// A note whose links the move has not updated completely.
struct LateNote<'a> {
    /// Its encoded coordinate after the move.
    coordinate: Bytes,
    /// The changes that the move has made.
    old: &'a [Splice],
}
