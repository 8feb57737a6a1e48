//! Which scrolls a move concerns: those that it must know, and those that it must leave alone.

use std::ops::Range;

use ranch_proto::Coordinate;

use super::Move;
use crate::links::format::Format;
use crate::links::keys::{self, ALWAYS, COORDINATES, Kind, key};
use crate::links::names::{fold, listed, name_of, stem};
use crate::links::vaults::folders_above;

impl Move {
    /// The [`keys`] of the namesakes of the known sources and their targets, and of all texts that
    /// stay and may need a change.
    pub fn keys(&self) -> Vec<u32> {
        let of_stems = self.moved_stems.iter().flat_map(|it| keys::of_stem(it.as_str()));
        let has_coordinates =
            self.source.as_ref().is_some_and(|it| it.is_numeric() && !self.rename.names(it));
        let others = [ALWAYS].into_iter().chain(has_coordinates.then_some(COORDINATES));
        of_stems.chain(self.folder_keys()).chain(others).collect()
    }

    /// The keys of the further scrolls that [`Move::rewrite`] must know for a text.
    pub fn keys_for(&self, note: &Coordinate, text: &str) -> Vec<u32> {
        let ((old, new), folder_keys) = (self.folders_of(note), self.folder_keys());
        let format = Format::of(note).filter(|_| old != new || !folder_keys.is_empty());
        let mut links = format.map_or_default(|format| format.find(text));
        links
            .retain(|it| old != new || keys::of_link(it).iter().any(|it| folder_keys.contains(it)));
        let whole = links.iter().filter_map(|link| link.with_heading(text).map(|it| it.path));
        let stems = links.iter().map(|link| stem(&link.path)).chain(whole.map(|it| stem(&it)));
        stems.map(|it| key(Kind::Name, &it)).collect()
    }

    /// Whether the sources are in the vault of a scroll.
    pub fn is_visible_from(&self, note: &Coordinate) -> bool {
        let (vaults, name) = (&self.before.vaults, listed(note));
        self.source.as_ref().is_some_and(|it| vaults.includes(vaults.of(&name), &listed(it)))
    }

    /// Whether a scroll stays in a vault that has neither a source nor a target.
    pub(super) fn is_in_other_vault(&self, note: &Coordinate) -> bool {
        let name = listed(note);
        let Some(vault) = self.before.vaults.of(&name) else { return false };
        let next_target = self.targets.range(vault.to_owned()..).next();
        let has_target = next_target.is_some_and(|target| target.starts_with(vault));
        !(has_target || self.is_visible_from(note) || self.target(note).is_some())
    }

    /// Whether a text has the old name of the moved scroll or folder outside of some sorted ranges.
    pub(super) fn has_old_name<'a>(
        &self,
        text: &str,
        ranges: impl Iterator<Item = &'a Range<usize>>,
    ) -> bool {
        let Some(name) = self.old_name().filter(|name| !name.is_empty()) else { return false };
        let mut ranges = ranges.peekable();
        text.match_indices(&name).any(|(start, _)| {
            while ranges.next_if(|range| range.end <= start).is_some() {}
            let is_word = !text[..start].ends_with(char::is_alphanumeric)
                && !text[start + name.len()..].starts_with(char::is_alphanumeric);
            is_word && ranges.peek().is_none_or(|range| start < range.start)
        })
    }

    /// The end of a path that the move makes wrong.
    fn old_name(&self) -> Option<String> {
        if let Some(folder) = self.folder_name() {
            return Some(folder);
        }
        let source = self.source.as_ref()?;
        let (old, new) = (source.name(), self.target(source)?);
        let words = if name_of(&old) == name_of(&new.name()) { 2 } else { 1 };
        let start = old.rmatch_indices('/').nth(words - 1).map_or(0, |(at, _)| at + 1);
        Some(old[start..].trim_end_matches(".md").to_owned())
    }

    /// The last word of the moved folder, if a folder moves.
    fn folder_name(&self) -> Option<String> {
        let source = listed(self.source.as_ref()?);
        let folder = folders_above(&source).find(|folder| self.moved_folder(folder).is_some())?;
        Some(name_of(folder.trim_end_matches('/')).to_owned())
    }

    /// The keys of the links to and into the moved folder.
    fn folder_keys(&self) -> Vec<u32> {
        let of_name =
            |name: String| [key(Kind::Folder, &fold(&name)), key(Kind::Link, &stem(&name))];
        self.folder_name().into_iter().flat_map(of_name).collect()
    }
}
