//! Which folders of a phext are vaults. The names in a note's links resolve within its vault.

use std::collections::HashMap;

/// How the folder with the settings of a vault begins. Devices may have their own, such as
/// `.obsidian-mobile`.
const SETTINGS: &str = ".obsidian";
/// The scroll that marks a vault whose settings are not in the phext.
const MARKER: &str = ".ranch-vault";

/// The number of scrolls that mark each vault, by the vault's folder.
#[derive(Debug, Default)]
pub(super) struct Vaults(HashMap<Box<str>, usize>);

impl Vaults {
    /// Counts a new path.
    pub(super) fn add(&mut self, path: &str) {
        if let Some(vault) = marked_by(path) {
            *self.0.entry(vault.into()).or_default() += 1;
        }
    }

    /// Reverts [`Vaults::add`].
    pub(super) fn remove(&mut self, path: &str) {
        if let Some(vault) = marked_by(path)
            && let Some(count) = self.0.remove(vault)
            && count > 1
        {
            self.0.insert(vault.into(), count - 1);
        }
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// The folder of the innermost vault that contains a path or a folder.
    pub(super) fn of<'a>(&self, path: &'a str) -> Option<&'a str> {
        if self.0.is_empty() {
            return None;
        }
        folders_above(path).rev().find(|folder| self.0.contains_key(*folder))
    }

    /// Whether the notes of a vault find a path by its name. As in Obsidian, a vault includes those
    /// inside it. Notes outside of all vaults find only each other.
    pub(super) fn includes(&self, vault: Option<&str>, path: &str) -> bool {
        vault.map_or_else(|| self.of(path).is_none(), |vault| path.starts_with(vault))
    }
}

/// The folder that a scroll marks as a vault.
pub(super) fn marked_by(path: &str) -> Option<&str> {
    folders_above(path).find(|folder| {
        let rest = &path[folder.len()..];
        rest == MARKER || (rest.starts_with(SETTINGS) && rest.contains('/'))
    })
}

/// The root and all folders that contain a path, from the outermost, each with its slash.
pub(super) fn folders_above(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    std::iter::once("").chain(path.match_indices('/').map(|(at, _)| &path[..=at]))
}
