//! Keeps the links of edited notes intact when an undo takes a move back.

use std::collections::{HashMap, HashSet};

use ranch_markdown::links::{Format, Link, Move, Replacement};
use ranch_proto::Coordinate;
use ranch_proto::rename::Rename;
use ranch_proto::schema::{MergedText, Splice, Undone};

use super::journey::Journey;
use super::{Authorship, Undo};
use crate::error::StateError;

/// Maximum memory for the links of one text, in bytes.
const MEMORY_BYTES_MAX: u64 = 20 << 20;
/// Maximum links of one note whose scrolls are looked up.
const LOOKUPS_MAX: usize = 100;

/// The links of a text; `None` if it is no note, or too complex.
fn find(at: &Coordinate, text: &str) -> Option<Vec<Link>> {
    let format = Format::of(at)?;
    (format.memory_bytes(text)? <= MEMORY_BYTES_MAX).then(|| format.find(text))
}

fn replace<'a>(text: &str, changes: impl Iterator<Item = Replacement<'a>>) -> Option<String> {
    let splices: Vec<_> = changes.map(|change| change.to_splice()).collect();
    Splice::apply_all(&splices, text.as_bytes()).filter(|new| new != text)
}

/// Takes back an edit that has changed only links. Unlike a merge, this works in edited lines too.
/// Returns `None` for any other edit, or if the text has none of the new links.
pub(super) fn revert(at: &Coordinate, [after, before, text]: [&str; 3]) -> Option<String> {
    let pairs = find(at, after)?.into_iter().zip(find(at, before)?);
    let paths: HashMap<_, _> =
        pairs.map(|(new, old)| (&after[new.range], &before[old.range])).collect();
    let reverted = |text: &str| {
        let changes = find(at, text)?.into_iter().filter_map(|Link { range, .. }| {
            let (start, old) = (range.start, &text[range]);
            Some(Replacement { start, old, new: (*paths.get(old)?).to_owned() })
        });
        replace(text, changes)
    };
    reverted(after).filter(|it| it == before && it != text).and_then(|_| reverted(text))
}

impl Authorship<'_> {
    /// Adapts the links that were written during a journey to the note's original address.
    pub(super) fn adapt_new_links(
        &self,
        journey: &Journey,
        undo: &mut Undo,
    ) -> Result<(), StateError> {
        let (past, phext) = (self.past, self.past.split(&journey.home)?.0);
        let (end, home) = (past.coordinate(&journey.end)?, past.coordinate(&journey.home)?);
        let folders =
            journey.folders.iter().map(|it| [&it.to, &it.from].map(|it| format!("./{it}/")));
        let names = folders.chain([[end.to_string(), home.to_string()]]);
        let mut moves = names.flat_map(|[from, to]| Rename::parse(&from, &to)).map(Move::new);
        let back = moves.find(|back| back.target(&end).as_ref() == Some(&home));
        let text = match &undo.merged {
            Some(merged) => String::from_utf8(merged.text.to_vec()).ok(),
            None => self.text(&journey.end, undo.version)?,
        };
        let original = past.exact_version_at(&self.address(&journey.home)?, journey.left)?;
        let original = self.text(&journey.home, original)?.unwrap_or_default();
        let (Some(mut back), Some(text)) = (back, text) else { return Ok(()) };
        let Some((old, links)) = find(&home, &original).zip(find(&end, &text)) else {
            return Ok(());
        };
        let old: HashSet<_> = old.into_iter().map(|link| &original[link.range]).collect();
        // A link from the root follows only a scroll that the move knows.
        let new = links.iter().filter(|link| !old.contains(&text[link.range.clone()]));
        for path in new.take(LOOKUPS_MAX).map(|link| link.path.trim_start_matches('/')) {
            for target in [path, &format!("{path}.md")].into_iter().flat_map(Coordinate::of_path) {
                let Some(source) = back.target(&target) else { continue };
                let key = past.changes.header_key(phext, &source.to_key());
                if past.is_in_scope(&key)?
                    && past.version_at(&self.address(&key)?, self.period.0)?.is_some()
                {
                    back.set(&target, true);
                }
            }
        }
        let changes = back.rewrite(&end, &text).unwrap_or_default().changes.into_iter();
        if let Some(text) = replace(&text, changes.filter(|change| !old.contains(change.old))) {
            let undone = undo.merged.take().map_or(Some(Undone::default()), |it| it.undone);
            undo.merged = Some(MergedText { text: text.into(), undone });
        }
        Ok(())
    }
}
