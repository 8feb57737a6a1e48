//! The changes that a watcher wants and may see.

use std::collections::BTreeSet;
use std::sync::Arc;

use ranch_proto::schema::{Change, ChangeKind, FolderMove};
use ranch_proto::scope::Scope;
use ranch_proto::{Coordinate, Pattern};

/// Work to find a filter and to record its verdict, in the unit of [`Pattern::work`].
const TEST_WORK: u64 = 100;
/// Memory of a filter in its feed, in bytes.
const FILTER_BYTES: usize = 1 << 10;
/// Memory of a prefix besides its bytes.
const PREFIX_BYTES: usize = 200;

/// A phext and the beginning of encoded coordinates. An empty phext stands for all phexts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix(pub(super) Arc<[u8]>);

impl Prefix {
    pub fn new(phext: &str, coordinate: &[u8]) -> Self {
        // No name of a phext contains a NUL.
        Self([phext.as_bytes(), &[0], coordinate].concat().into())
    }
}

/// Selects the changes that have one of its prefixes, match its pattern, and are in its scope.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Filter {
    pub(super) prefixes: BTreeSet<Prefix>,
    pattern: Pattern,
    scope: Scope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Selected,
    Unrelated,
    /// Only the shard can tell.
    Unknown,
}

impl Filter {
    /// Selects the scrolls of a pattern in a phext, or in all phexts if `phext` is empty.
    pub fn of_pattern(phext: &str, pattern: Pattern, scope: Scope) -> Self {
        let ranges = scope.narrow_by_rule(&pattern.key_ranges());
        // Each range consists of the keys that begin with its lower bound.
        let prefixes = ranges.into_iter().filter_map(|(of_rule, (first, _))| {
            let common = if phext.is_empty() { of_rule } else { phext };
            (of_rule.is_empty() || of_rule == common).then(|| Prefix::new(common, &first))
        });
        let prefixes = prefixes.collect();
        Self { prefixes, pattern, scope }
    }

    /// Selects the scrolls that have any of these prefixes.
    pub fn of_prefixes(prefixes: BTreeSet<Prefix>, scope: Scope) -> Self {
        Self { prefixes, pattern: Pattern::ALL, scope }
    }

    pub fn pattern(&self) -> &Pattern {
        &self.pattern
    }

    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    pub fn memory_bytes(&self) -> usize {
        let prefixes: usize = self.prefixes.iter().map(|it| PREFIX_BYTES + it.0.len()).sum();
        FILTER_BYTES + prefixes + self.pattern.memory_bytes() + self.scope.memory_bytes()
    }

    /// The most work that [`Filter::test`] takes.
    pub(super) fn work(&self, change: &Change) -> u64 {
        let bytes = change.coordinate.len();
        let of_folders = |it: &FolderMove| self.scope.work(it.from.len() + it.to.len());
        let of_scope = self.scope.work(bytes) + change.folder_move().map_or(0, of_folders);
        TEST_WORK + self.pattern.work(bytes) + of_scope
    }

    /// Tests a change that has one of the prefixes. `at` is its decoded coordinate.
    pub(super) fn test(&self, change: &Change, at: &Coordinate) -> Verdict {
        if !self.scope.contains(&change.phext, &change.coordinate) {
            Verdict::Unrelated
        } else if self.pattern.matches(at) {
            // All watchers share the formatted change, so this one needs its own from the shard.
            if self.scope.hides_folder_move(change) { Verdict::Unknown } else { Verdict::Selected }
        } else if change.kind() == ChangeKind::ChangeDelete && self.pattern.matches_legacy(at) {
            // A scroll that was stored before exact paths can have several paths.
            Verdict::Unknown
        } else {
            Verdict::Unrelated
        }
    }
}
