//! The part of a folder that must be scanned again.

use std::collections::BTreeSet;

use crate::names;

/// Maximum paths of a selection. A larger one selects everything.
const PATHS_MAX: usize = 10_000;

/// Paths, each with everything below it.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    is_all: bool,
    paths: BTreeSet<String>,
}

impl Selection {
    pub const ALL: Self = Self { is_all: true, paths: BTreeSet::new() };

    /// Adds a path. The empty path is the whole folder.
    pub fn add(&mut self, path: &str) {
        if path.is_empty() || self.paths.len() >= PATHS_MAX {
            *self = Self::ALL;
        } else if !self.is_all {
            self.paths.insert(path.to_owned());
        }
    }

    pub fn extend(&mut self, other: &Self) {
        if other.is_all {
            *self = Self::ALL;
        }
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
        self.contains(path)
            || self.paths.range(format!("{path}/")..format!("{path}0")).next().is_some()
    }
}
