//! The part of a folder that must be scanned again.

use std::collections::BTreeSet;

use crate::names;

/// Maximum paths of a selection. A larger one selects everything.
const PATHS_MAX: usize = 10_000;

/// Paths, each with everything below it.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    is_all: bool,
    /// The paths at which something has happened. They matter even if everything is selected.
    paths: BTreeSet<String>,
}

impl Selection {
    pub const ALL: Self = Self { is_all: true, paths: BTreeSet::new() };

    /// Adds a path. The empty path is the whole folder.
    pub fn add(&mut self, path: &str) {
        if path.is_empty() || self.paths.len() >= PATHS_MAX {
            *self = Self { is_all: true, paths: [String::new()].into() };
        } else if !self.paths.contains("") {
            self.paths.insert(path.to_owned());
        }
    }

    pub fn extend(&mut self, other: &Self) {
        self.is_all |= other.is_all;
        other.paths.iter().for_each(|path| self.add(path));
    }

    pub fn is_empty(&self) -> bool {
        !self.is_all && self.paths.is_empty()
    }

    pub fn contains(&self, path: &str) -> bool {
        self.is_all || names::prefixes_of(path).any(|prefix| self.paths.contains(prefix))
    }

    /// Whether a scan must look at an entry: it is selected, or a folder on the way to a selected
    /// path.
    pub fn touches(&self, path: &str) -> bool {
        self.is_all || self.reports(path)
    }

    /// Whether something has happened at, above or below a path, perhaps an edit in place.
    pub fn reports(&self, path: &str) -> bool {
        !self.paths.is_empty()
            && (names::prefixes_of(path).chain([""]).any(|it| self.paths.contains(it))
                || self.paths.range(format!("{path}/")..format!("{path}0")).next().is_some())
    }
}
