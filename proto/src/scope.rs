//! Scopes: the scrolls of a tenant that a key may read and write.
//!
//! A rule selects the scrolls that a list request with the same phext and pattern returns, with one
//! exception. It never selects a scroll merely because an earlier version stored a matching path at
//! its coordinate.

mod exceptions;

use std::sync::Arc;

use crate::coordinate::{Coordinate, original_name};
use crate::pattern::{FolderOverlap, KeyRange, Pattern, PatternError};
use crate::schema::scope_rule::Access;
use crate::schema::{Change, FolderMove, KeyRecord, RangeOp, Role, ScopeRule, WriteExceptions};

pub use exceptions::drop_overruled;

/// Maximum rules of a scope. They are parsed for every request.
pub const RULES_MAX: usize = 64;

/// A set of scrolls; cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scope {
    /// `None` for all scrolls.
    rules: Option<Arc<[Rule]>>,
    /// The rules of each [`WriteExceptions`].
    exceptions: Option<Arc<[Vec<Exception>]>>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Exception {
    rule: Rule,
    is_writable: bool,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Rule {
    /// Empty for all phexts.
    phext: String,
    pattern: Pattern,
    /// The earlier meaning of an [upgraded](ScopeRule::upgrade) rule.
    old: Option<Pattern>,
}

impl ScopeRule {
    /// Whether the rule allows writes, if its key's role does.
    pub(crate) fn allows_writes(&self) -> bool {
        matches!(Access::try_from(self.access), Ok(Access::Unspecified | Access::Write))
    }
}

impl Rule {
    fn new(rule: &ScopeRule) -> Result<Self, PatternError> {
        let (pattern, old) = rule.patterns()?;
        Ok(Self { phext: rule.phext.clone(), pattern, old })
    }

    fn is_for(&self, phext: &str) -> bool {
        self.phext.is_empty() || self.phext == phext
    }

    fn selects(&self, at: &Coordinate) -> bool {
        let strictly = |pattern: &Pattern, at: &Coordinate| {
            pattern.matches(at) && !pattern.matches_by_accident(at)
        };
        let Some(old) = &self.old else { return strictly(&self.pattern, at) };
        // Earlier versions decided by the coordinate at which they stored a path.
        self.pattern.matches_legacy(at)
            && at.to_padded().as_ref().is_none_or(|at| strictly(old, at))
    }
}

impl KeyRecord {
    /// Whether the key is limited to a scope. The role encodes this, because routers that do not
    /// know scopes ignore the rules, but refuse a key with an unknown role.
    pub fn is_scoped(&self) -> bool {
        matches!(self.role(), Role::ScopedReadWrite | Role::ScopedReadOnly)
    }

    /// The rules of the scope that allow writes.
    pub fn write_rules(&self) -> impl Iterator<Item = &ScopeRule> {
        let may_write = self.role() == Role::ScopedReadWrite;
        self.scope.iter().filter(move |rule| may_write && rule.allows_writes())
    }
}

impl Change {
    /// The id of the key that made the change, if the shard has recorded one.
    pub fn key_id(&self) -> Option<&str> {
        self.details.as_ref().map(|details| details.key_id.as_str()).filter(|id| !id.is_empty())
    }

    /// The folder move that the change is part of, if the shard has recorded one.
    pub fn folder_move(&self) -> Option<&FolderMove> {
        self.details.as_ref()?.folder_move.as_deref()
    }
}

impl RangeOp {
    /// The scrolls that the operation may read, and those that it may change.
    pub fn scopes(&self) -> Result<(Scope, Scope), PatternError> {
        if self.read_scope.is_empty() {
            return Ok((Scope::ALL, Scope::ALL));
        }
        let writable = Scope::new(&self.write_scope)?.except(&self.write_exceptions)?;
        Ok((Scope::new(&self.read_scope)?, writable))
    }
}

impl Scope {
    pub const ALL: Self = Self { rules: None, exceptions: None };

    /// The scrolls that any of the rules selects; none without rules.
    pub fn new<'a>(rules: impl IntoIterator<Item = &'a ScopeRule>) -> Result<Self, PatternError> {
        let rules = rules.into_iter().map(Rule::new);
        Ok(Self { rules: Some(rules.collect::<Result<_, PatternError>>()?), exceptions: None })
    }

    /// The scrolls of a scope with rules that none of the exceptions protects.
    pub fn except(self, exceptions: &[WriteExceptions]) -> Result<Self, PatternError> {
        if exceptions.is_empty() {
            return Ok(self);
        }
        let parse = |given: &ScopeRule| {
            Rule::new(given).map(|rule| Exception { rule, is_writable: given.allows_writes() })
        };
        let lists = exceptions.iter().map(|it| it.rules.iter().map(parse).collect());
        let lists = lists.collect::<Result<Arc<[Vec<Exception>]>, PatternError>>()?;
        Ok(Self { exceptions: Some(lists), ..self })
    }

    /// Whether an exception may protect a scroll that this rule selects.
    pub fn has_exception_in(&self, rule: &ScopeRule) -> bool {
        let Ok(outer) = Rule::new(rule) else { return true };
        self.exceptions().flatten().any(|it| {
            !it.is_writable
                && (outer.phext.is_empty() || it.rule.is_for(&outer.phext))
                && it.rule.pattern.may_overlap(&outer.pattern)
        })
    }

    /// The scope of a request to a shard. No rules mean that the key is not limited to a scope.
    pub fn of_request(rules: &[ScopeRule]) -> Result<Self, PatternError> {
        if rules.is_empty() { Ok(Self::ALL) } else { Self::new(rules) }
    }

    pub fn is_all(&self) -> bool {
        self.rules.is_none()
    }

    /// Whether a scroll is in the scope. `coordinate` is encoded.
    pub fn contains(&self, phext: &str, coordinate: &[u8]) -> bool {
        if self.contains_phext(phext) {
            return true;
        }
        let Ok(coordinate) = Coordinate::from_key(coordinate) else { return false };
        let is_open = |list: &Vec<Exception>| {
            let first =
                list.iter().find(|it| it.rule.is_for(phext) && it.rule.selects(&coordinate));
            first.is_none_or(|it| it.is_writable)
        };
        self.rules(phext).any(|rule| rule.selects(&coordinate)) && self.exceptions().all(is_open)
    }

    /// As [`Scope::contains`], but a conflict copy also counts if its original is in the scope.
    pub fn contains_with_copies(&self, phext: &str, coordinate: &[u8]) -> bool {
        self.contains(phext, coordinate)
            || original_of(coordinate).is_some_and(|it| self.contains(phext, &it))
    }

    /// As [`Pattern::work`], for [`Scope::contains`].
    pub fn work(&self, path_bytes: usize) -> u64 {
        let of_rule = |rule: &Rule| match &rule.old {
            None => rule.pattern.work(path_bytes),
            // The earlier meaning parses the path again, and matches it three times.
            Some(old) => rule.pattern.work(path_bytes) + 4 * old.work(path_bytes),
        };
        let exceptions = self.exceptions().flatten().map(|it| &it.rule);
        self.all_rules().iter().chain(exceptions).map(of_rule).sum()
    }

    /// An estimate of the memory of the parsed rules, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let of_rule = |rule: &Rule| {
            let old = rule.old.as_ref().map_or(0, Pattern::memory_bytes);
            size_of::<Rule>() + rule.phext.len() + rule.pattern.memory_bytes() + old
        };
        self.all_rules().iter().map(of_rule).sum()
    }

    /// As [`Scope::narrow`], for all phexts at once. Each range comes with the phext of its rule,
    /// which is empty for all phexts. The ranges may overlap.
    pub fn narrow_by_rule(&self, ranges: &[KeyRange]) -> Vec<(&str, KeyRange)> {
        if self.is_all() {
            return ranges.iter().map(|range| ("", range.clone())).collect();
        }
        let mut narrowed = Vec::new();
        for rule in self.all_rules() {
            for own in rule.pattern.key_ranges() {
                let common = ranges.iter().filter_map(|range| intersect(range, &own));
                narrowed.extend(common.map(|range| (rule.phext.as_str(), range)));
            }
        }
        narrowed
    }

    /// Whether all scrolls of a phext are in the scope.
    pub fn contains_phext(&self, phext: &str) -> bool {
        self.is_all()
            || (self.rules(phext).any(|rule| rule.pattern == Pattern::ALL)
                && !self.exceptions().flatten().any(|it| it.rule.is_for(phext)))
    }

    /// Whether everything in both folders of a move is in the scope.
    pub fn contains_folders(&self, phext: &str, moved: &FolderMove) -> bool {
        let contains = |folder: &str| {
            let overlap = |rule: &Rule| rule.pattern.overlap_with_folder(folder);
            let covers = |rule: &Rule| rule.old.is_none() && overlap(rule) == FolderOverlap::Whole;
            let is_open = |list: &Vec<Exception>| {
                let rules = list.iter().filter(|it| it.rule.is_for(phext));
                let mut inner = rules.take_while(|it| !(it.is_writable && covers(&it.rule)));
                inner.all(|it| it.is_writable || overlap(&it.rule) == FolderOverlap::Nothing)
            };
            self.rules(phext).any(covers) && self.exceptions().all(is_open)
        };
        self.contains_phext(phext) || (contains(&moved.from) && contains(&moved.to))
    }

    /// Whether a change names a folder that a key with this scope must not learn of.
    pub fn hides_folder_move(&self, change: &Change) -> bool {
        change.folder_move().is_some_and(|moved| !self.contains_folders(&change.phext, moved))
    }

    /// Whether a path may lead to a scroll outside the scope, because earlier versions stored
    /// several paths at one coordinate.
    pub fn excludes_shared(&self, phext: &str, coordinate: &[u8]) -> bool {
        !self.is_all()
            && Coordinate::legacy_key(coordinate).is_some_and(|old| !self.contains(phext, &old))
    }

    /// Whether a pattern may select a scroll of the scope in `phext`, or in any phext if `phext` is
    /// empty.
    pub fn may_overlap(&self, phext: &str, pattern: &Pattern) -> bool {
        let Some(rules) = &self.rules else { return true };
        let is_about =
            |rule: &Rule| phext.is_empty() || rule.phext.is_empty() || rule.phext == phext;
        rules.iter().any(|rule| is_about(rule) && rule.pattern.may_overlap(pattern))
    }

    /// The parts of `ranges` that may contain scrolls of the scope. Both lists are in key order and
    /// without overlap.
    pub fn narrow(&self, phext: &str, ranges: Vec<KeyRange>) -> Vec<KeyRange> {
        if self.contains_phext(phext) {
            return ranges;
        }
        let mut own: Vec<_> =
            self.rules(phext).flat_map(|rule| rule.pattern.key_ranges()).collect();
        // Each range has all keys with a prefix, so two ranges are either nested or disjoint.
        own.sort_unstable();
        own.dedup_by(|later, first| later.0.starts_with(&first.0));
        let common =
            ranges.iter().flat_map(|range| own.iter().map(move |own| intersect(range, own)));
        common.flatten().collect()
    }

    fn all_rules(&self) -> &[Rule] {
        self.rules.as_deref().unwrap_or_default()
    }

    fn rules(&self, phext: &str) -> impl Iterator<Item = &Rule> {
        self.all_rules().iter().filter(move |rule| rule.is_for(phext))
    }

    fn exceptions(&self) -> impl Iterator<Item = &Vec<Exception>> {
        self.exceptions.as_deref().unwrap_or_default().iter()
    }
}

fn intersect(one: &KeyRange, other: &KeyRange) -> Option<KeyRange> {
    let first = (&one.0).max(&other.0);
    let past = one.1.iter().chain(&other.1).min();
    past.is_none_or(|past| first < past).then(|| (first.clone(), past.cloned()))
}

/// The encoded coordinate of the note from which a conflict copy was made.
fn original_of(coordinate: &[u8]) -> Option<Vec<u8>> {
    let copy = Coordinate::from_key(coordinate).ok()?;
    let path = copy.path()?;
    let (folder, name) = path.split_at(path.rfind('/').map_or(0, |at| at + 1));
    let original = Some(original_name(name)).filter(|it| it != name)?;
    Some(Coordinate::of_path(&format!("{folder}{original}")).ok()?.to_key())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(rules: &[(&str, &str)]) -> Scope {
        let rule = |&(phext, pattern): &(&str, &str)| ScopeRule {
            phext: phext.to_owned(),
            pattern: pattern.to_owned(),
            access: 0,
        };
        Scope::new(&rules.iter().map(rule).collect::<Vec<_>>()).unwrap()
    }

    fn key(text: &str) -> Vec<u8> {
        Coordinate::parse(text).unwrap().to_key()
    }

    #[test]
    fn a_scope_contains_what_any_rule_selects() {
        let rules = [("index", "agents/anna/"), ("", "shared"), ("index", "2.1"), ("own", "")];
        let scope = scope(&rules);
        for (phext, coordinate, expected) in [
            ("index", "agents/anna/todo", true),
            ("index", "agents/anna/2026/07 Notes.md", true),
            ("index", "agents/anna", false),
            ("index", "agents/annabel/todo", false),
            ("index", "agents/Anna/todo", false),
            ("other", "agents/anna/todo", false),
            ("other", "shared", true),
            ("other", "shared/plan", true),
            ("other", "shared.md", false),
            ("index", "2.1.5/1.1.1/1.1.1", true),
            ("index", "2.10.1/1.1.1/1.1.1", false),
            ("own", "anything", true),
        ] {
            assert_eq!(scope.contains(phext, &key(coordinate)), expected, "{phext} {coordinate}");
        }
        assert!(scope.contains_phext("own") && !scope.contains_phext("index"));
        assert!(!scope.contains("index", b"\xff"));
    }

    #[test]
    fn a_rule_does_not_select_neighbours_by_another_reading() {
        for (rule, coordinate, expected) in [
            ("example.com/", "example.com/inbox/todo", true),
            ("example.com/", "example.com.au/inbox/todo", false),
            ("example.com", "example.com.au/inbox/todo", false),
            ("example.com.au/", "example.com.au/inbox/todo", true),
            ("example.com.au/", "example.com.au/inbox/todo.md/1", true),
            ("example.com.au/inbox/", "example.com.au/inbox/todo", true),
            ("example.com.au/inbox/", "example.com.au/inbox.old/todo", false),
            ("agent.1/", "agent.1.1/x/y", false),
            ("agent.*", "agent.1.1/x/y", true),
            ("42/", "42/notes", true),
            ("42/", "42.1.1/1.1.1/1.1.1", false),
            ("42", "42.1.1/1.1.1/1.1.1", true),
            ("4.2.1/", "4.2.1/1.1.1/1.1.1", true),
            ("1", "1.2.1/1.1.1/1.1.1", true),
            ("1", "notes/todo", false),
            ("1.1", "README.md", false),
        ] {
            let found = scope(&[("", rule)]).contains("index", &key(coordinate));
            assert_eq!(found, expected, "{rule} {coordinate}");
        }
    }

    #[test]
    fn a_pattern_overlaps_unless_a_word_or_component_differs() {
        for (rule, pattern, expected) in [
            ("agents/anna/", "agents/anna/old/", true),
            ("agents/anna/", "agents", true),
            ("agents/anna/", "*", true),
            ("agents/anna/", "**/*.md", true),
            ("agents/anna/", "agents/a*", true),
            ("agents/anna/", "agents/b*", false),
            ("agents/anna/", "agents/bob/", false),
            ("agents/anna/", "2.1", false),
            ("1.1", "agents/bob/", true),
            ("2.1", "2.*.5/3", true),
            ("2.1", "2.2", false),
        ] {
            let (scope, parsed) = (scope(&[("index", rule)]), Pattern::from_wire(pattern).unwrap());
            assert_eq!(scope.may_overlap("index", &parsed), expected, "{rule} {pattern}");
            assert_eq!(scope.may_overlap("", &parsed), expected, "{rule} {pattern}");
            assert!(!scope.may_overlap("other", &parsed));
        }
    }

    #[test]
    fn a_key_without_rules_has_no_scrolls() {
        assert!(!scope(&[]).contains("index", &key("a")));
        assert!(Scope::of_request(&[]).unwrap().contains("index", &key("a")));
    }

    #[test]
    fn narrowed_ranges_are_ordered_and_have_the_scope() {
        let scope = scope(&[("", "b/"), ("", "a/x/"), ("", "a/"), ("", "3"), ("other", "c/")]);
        let ranges = scope.narrow("index", vec![(Vec::new(), None)]);
        assert!(ranges.windows(2).all(|two| two[0].1.as_ref().unwrap() <= &two[1].0));
        let is_read = |ranges: &[KeyRange], text| {
            let key = key(text);
            ranges.iter().any(|(first, past)| *first <= key && Some(&key) < past.as_ref())
        };
        for text in ["a/x/y", "a/y.md", "b/1", "3.1.1/1.1.1/1.1.1"] {
            assert!(is_read(&ranges, text), "{text}");
        }
        assert!(!is_read(&ranges, "c/d") && !is_read(&ranges, "4.1.1/1.1.1/1.1.1"));
        let within = scope.narrow("index", Pattern::parse("b/").unwrap().key_ranges());
        assert!(is_read(&within, "b/1") && !is_read(&within, "a/y.md"));
    }
}
