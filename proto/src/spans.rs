//! The scrolls that a request may read or change. A job holds its spans, and only the requests
//! whose spans overlap them wait.
//!
//! Spans may include too many scrolls, but never too few. Replicas postpone commands by them, so
//! the spans of a command change only with the cluster version. See docs/decisions/038.

use bytes::Bytes;

use crate::Command;
use crate::command::Touches;
use crate::coordinate::Coordinate;
use crate::pattern::Pattern;
use crate::rename::Rename;
use crate::schema::{
    HeldSpans, Op, RangeOp, ReadRequest, ScopeRule, held_spans, range_op, read_request,
};

/// Maximum bytes of the addresses in spans. Beyond it, only their beginnings are kept.
const SCROLLS_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, Default)]
pub struct Spans {
    areas: Vec<Area>,
    /// Addresses or their beginnings, in order. None begins with another.
    scrolls: Vec<Bytes>,
}

/// The scrolls of a pattern.
#[derive(Clone, Debug)]
struct Area {
    /// Empty for all phexts.
    phext: String,
    pattern: Pattern,
    /// The beginnings of the encoded coordinates that may match.
    prefixes: Vec<Vec<u8>>,
    is_only_read: bool,
}

impl Spans {
    /// All scrolls of a tenant.
    #[must_use]
    pub fn all() -> Self {
        Self::of_pattern("", "", &[])
    }

    #[must_use]
    pub fn of_command(command: &Command) -> Self {
        match command.kind.rules().touches {
            // The restore of a backup drops the whole history.
            _ if command.policy.restoring => Self::all(),
            Touches::Nothing => Self::default(),
            Touches::All => Self::all(),
            Touches::Ops(ops) => Self::of_ops(ops),
            Touches::Range(range) => Self::of_range(range),
            Touches::Staged(commit) => match &commit.write {
                Some(write) => Self::of_ops([write]),
                None => commit.spans.as_ref().map_or_else(Self::all, Self::from_wire),
            },
        }
    }

    #[must_use]
    pub fn of_read(request: &ReadRequest) -> Self {
        use read_request::Kind;
        let one = |phext: &str, coordinate: &[u8]| Self::of_scrolls([(phext, coordinate)]);
        let many = |phext: &str, pattern: &str| Self::of_pattern(phext, pattern, &request.scope);
        match &request.kind {
            Some(Kind::Get(get)) => one(&get.phext, &get.coordinate),
            Some(Kind::Versions(list)) => one(&list.phext, &list.coordinate),
            Some(Kind::Version(get)) => one(&get.phext, &get.coordinate),
            Some(Kind::Many(gets)) => {
                Self::of_scrolls(gets.scrolls.iter().map(|get| (&*get.phext, &*get.coordinate)))
            }
            Some(Kind::Changes(list)) if list.marks_unfinished => Self::default(),
            Some(Kind::Changes(list)) => many(&list.phext, &list.pattern),
            Some(Kind::Scan(scan)) => many(&scan.phext, &scan.pattern),
            Some(Kind::Search(search)) => many(&search.phext, &search.pattern),
            Some(Kind::Counts(count)) => many(&count.phext, &count.pattern),
            Some(Kind::Differences(list)) => many(&list.phext, &list.pattern),
            Some(Kind::Measure(measure)) => many(&measure.phext, ""),
            Some(Kind::Phexts(list)) => many(&list.name, ""),
            // These read no scroll, or a version that the client already knows.
            Some(Kind::Part(_) | Kind::Upload(_) | Kind::Moment(_) | Kind::Operations(_)) => {
                Self::default()
            }
            Some(Kind::Parts(list)) => one(&list.phext, &list.coordinate),
            _ => Self::all(),
        }
    }

    #[must_use]
    pub fn of_ops<'a>(ops: impl IntoIterator<Item = &'a Op>) -> Self {
        Self::of_scrolls(ops.into_iter().map(|op| (&*op.phext, &*op.coordinate)))
    }

    fn of_range(op: &RangeOp) -> Self {
        if let Some(listed) = &op.listed {
            let ends = listed.moves.iter().flat_map(|it| [&it.source, &it.target]);
            return Self::of_scrolls(ends.map(|at| (&*op.phext, &**at)));
        }
        let is_transfer = matches!(op.kind(), range_op::Kind::Move | range_op::Kind::Copy);
        let rename = match Rename::from_wire(&op.from, &op.to) {
            // An erasure follows moves to any address.
            _ if op.kind() == range_op::Kind::EraseHistory => return Self::all(),
            _ if !is_transfer => return Self::of_pattern(&op.phext, &op.from, &op.read_scope),
            Ok(rename) => rename,
            Err(_) => return Self::all(),
        };
        let edits = op.links.iter().flat_map(|links| &links.edits);
        let mut spans = Self::of_scrolls(edits.map(|edit| (&*op.phext, &*edit.coordinate)));
        let is_only_read = op.kind() == range_op::Kind::Copy;
        // In a stored pattern, a star of a name would become a wildcard.
        let storable = |it: Pattern| if it.to_wire().contains('*') { Pattern::ALL } else { it };
        let sources = Area::within(&op.phext, storable(rename.pattern().clone()), &op.read_scope);
        spans.areas.extend(sources.into_iter().map(|area| Area { is_only_read, ..area }));
        for pattern in rename.target_patterns() {
            spans.areas.extend(Area::within(&op.to_phext, storable(pattern), &op.read_scope));
        }
        spans
    }

    fn of_pattern(phext: &str, pattern: &str, scope: &[ScopeRule]) -> Self {
        Self { areas: Area::within(phext, parse(pattern), scope), scrolls: Vec::new() }
    }

    /// The scrolls at these phexts and encoded coordinates, and those that their paths may share.
    fn of_scrolls<'a>(addresses: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Self {
        let mut scrolls = Vec::new();
        for (phext, coordinate) in addresses {
            let shared = Coordinate::legacy_key(coordinate);
            let coordinates = std::iter::once(coordinate).chain(shared.as_deref());
            scrolls.extend(coordinates.map(|at| Bytes::from(Self::address(phext, at))));
        }
        scrolls.sort_unstable();
        let mut length = scrolls.iter().map(Bytes::len).max().unwrap_or(0);
        loop {
            scrolls.dedup_by(|later, first| later.starts_with(first));
            if scrolls.iter().map(Bytes::len).sum::<usize>() <= SCROLLS_BYTES_MAX {
                return Self { areas: Vec::new(), scrolls };
            }
            length -= length.div_ceil(32);
            for scroll in &mut scrolls {
                scroll.truncate(length);
            }
        }
    }

    /// The form in which [`Spans::contains`] takes a phext and an encoded coordinate.
    #[must_use]
    pub fn address(phext: &str, coordinate: &[u8]) -> Vec<u8> {
        [phext.as_bytes(), &[0], coordinate].concat()
    }

    /// The spans without the scrolls that are only read.
    #[must_use]
    pub fn changed(&self) -> Self {
        let areas = self.areas.iter().filter(|area| !area.is_only_read).cloned().collect();
        Self { areas, scrolls: self.scrolls.clone() }
    }

    /// Whether the spans may have a scroll whose address begins with these bytes.
    #[must_use]
    pub fn contains(&self, address: &[u8]) -> bool {
        let next = self.scrolls.partition_point(|scroll| scroll[..] < *address);
        let mut neighbours = self.scrolls[next.saturating_sub(1)..].iter().take(2);
        neighbours.any(|scroll| are_nested(scroll, address))
            || self.areas.iter().any(|area| area.contains(address))
    }

    /// Whether some scroll may be in both spans.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let has_scroll_of = |areas: &[Area], other: &Self| {
            areas.iter().any(|area| other.scrolls.iter().any(|scroll| area.contains(scroll)))
        };
        have_nested(&self.scrolls, &other.scrolls)
            || has_scroll_of(&self.areas, other)
            || has_scroll_of(&other.areas, self)
            || self.areas.iter().any(|area| other.areas.iter().any(|other| area.overlaps(other)))
    }

    #[must_use]
    pub fn to_wire(&self) -> HeldSpans {
        let area = |area: &Area| held_spans::Area {
            phext: area.phext.clone(),
            pattern: area.pattern.to_wire(),
            is_only_read: area.is_only_read,
        };
        HeldSpans { areas: self.areas.iter().map(area).collect(), scrolls: self.scrolls.clone() }
    }

    #[must_use]
    pub fn from_wire(spans: &HeldSpans) -> Self {
        let area = |area: &held_spans::Area| Area {
            is_only_read: area.is_only_read,
            ..Area::new(&area.phext, parse(&area.pattern))
        };
        // A shard keeps the spans of ended jobs. A slice would keep its whole log buffer in memory.
        let scrolls = spans.scrolls.iter().map(|scroll| Bytes::copy_from_slice(scroll)).collect();
        Self { areas: spans.areas.iter().map(area).collect(), scrolls }
    }
}

impl Area {
    fn new(phext: &str, pattern: Pattern) -> Self {
        // Each range consists of the keys that begin with its lower bound.
        let prefixes = pattern.key_ranges().into_iter().map(|(first, _)| first).collect();
        Self { phext: phext.to_owned(), pattern, prefixes, is_only_read: false }
    }

    /// The areas that a pattern selects with a key that has this scope, or none.
    fn within(phext: &str, pattern: Pattern, scope: &[ScopeRule]) -> Vec<Self> {
        if scope.is_empty() || pattern != Pattern::ALL {
            return vec![Self::new(phext, pattern)];
        }
        let rules = scope.iter().filter(|rule| may_be_one_phext(phext, &rule.phext));
        rules.map(|rule| Self::new(phext.max(&rule.phext), parse(&rule.pattern))).collect()
    }

    fn contains(&self, address: &[u8]) -> bool {
        let Some(end) = address.iter().position(|byte| *byte == 0) else {
            return self.phext.is_empty() || self.phext.as_bytes().starts_with(address);
        };
        let coordinate = &address[end + 1..];
        let matches =
            |at: Coordinate| self.pattern.matches(&at) || self.pattern.matches_legacy(&at);
        (self.phext.is_empty() || self.phext.as_bytes() == &address[..end])
            && self.has_prefix_of(coordinate)
            && Coordinate::from_key(coordinate).map_or(true, matches)
    }

    fn overlaps(&self, other: &Self) -> bool {
        may_be_one_phext(&self.phext, &other.phext)
            && other.prefixes.iter().any(|prefix| self.has_prefix_of(prefix))
    }

    fn has_prefix_of(&self, coordinate: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| are_nested(prefix, coordinate))
    }
}

/// A pattern from a message. One that is malformed counts as matching everything.
fn parse(pattern: &str) -> Pattern {
    Pattern::from_wire(pattern).unwrap_or(Pattern::ALL)
}

fn may_be_one_phext(one: &str, other: &str) -> bool {
    one.is_empty() || other.is_empty() || one == other
}

/// Whether an address of one list begins with one of the other. Each list skips to the other's next
/// address, so the lists of different folders or phexts take only a few steps.
fn have_nested<'a>(mut low: &'a [Bytes], mut high: &'a [Bytes]) -> bool {
    while let Some(bound) = high.first() {
        let next = low.partition_point(|address| address < bound);
        if low[next.saturating_sub(1)..].iter().take(2).any(|address| are_nested(address, bound)) {
            return true;
        }
        (low, high) = (&high[1..], &low[next..]);
    }
    false
}

fn are_nested(one: &[u8], other: &[u8]) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scrolls<S: AsRef<str>>(paths: impl IntoIterator<Item = S>) -> Spans {
        let key = |path: S| Coordinate::parse(path.as_ref()).unwrap().to_key();
        let keys: Vec<_> = paths.into_iter().map(key).collect();
        Spans::of_scrolls(keys.iter().map(|key| ("index", &key[..])))
    }

    fn pattern(phext: &str, text: &str) -> Spans {
        Spans::of_pattern(phext, &Pattern::parse(text).unwrap().to_wire(), &[])
    }

    fn transfer(kind: range_op::Kind, from: &str, to: &str) -> Spans {
        let (from, to) = Rename::parse(from, to).unwrap().to_wire();
        let (kind, phext, to_phext) = (kind.into(), "index".to_owned(), "index".to_owned());
        let op = RangeOp { kind, phext, to_phext, from, to, ..RangeOp::default() };
        Spans::from_wire(&Spans::of_range(&op).to_wire())
    }

    #[test]
    fn a_move_has_its_sources_and_targets_and_no_neighbours() {
        for (from, to, path, expected) in [
            ("notes/", "old/2026/", "notes/a.md", true),
            ("notes/", "old/2026/", "old/2026/x/a.md", true),
            ("notes/", "old/2026/", "notes", false),
            ("notes/", "old/2026/", "notes.md", false),
            ("notes/", "old/2026/", "old/2025/a.md", false),
            ("a.md", "old", "old/a.md", true),
            ("a.md", "old/", "old/a.md", true),
            ("a.md", "old/", "old/b.md", false),
            ("notes/", "/", "anything", true),
            ("a*", "b*", "b*/x", true),
            ("./1.2", "b", "1.2/x", true),
            ("2.1", "7.7", "7.7.5/1.1.1/1.1.1", true),
            ("2.1", "7.7", "7.8.5/1.1.1/1.1.1", false),
            ("2", "cow", "cow.1.1/1.1.1/1.1.1", true),
        ] {
            let (spans, scroll) = (transfer(range_op::Kind::Move, from, to), scrolls([path]));
            let found = [spans.overlaps(&scroll), scroll.overlaps(&spans)];
            assert_eq!(found, [expected; 2], "{from} {to} {path}");
        }
    }

    #[test]
    fn lists_overlap_exactly_if_one_address_begins_with_another() {
        let texts = ["a", "aa", "aab", "ab", "b", "ba", "bb", "c"];
        let subset = |bits: u32| {
            let chosen = texts.iter().enumerate().filter(move |(at, _)| bits >> at & 1 == 1);
            chosen.map(|(_, text)| text.as_bytes())
        };
        let spans = |bits| {
            let mut scrolls: Vec<_> = subset(bits).map(Bytes::from_static).collect();
            scrolls.dedup_by(|later, first| later.starts_with(first));
            Spans { areas: Vec::new(), scrolls }
        };
        for (one, other) in (0..256).flat_map(|one| (0..256).map(move |other| (one, other))) {
            let expected = subset(one).any(|a| subset(other).any(|b| are_nested(a, b)));
            assert_eq!(spans(one).overlaps(&spans(other)), expected, "{one:b} {other:b}");
        }
    }

    #[test]
    fn spans_share_no_memory_with_their_message() {
        let message = scrolls(["a.md"]).to_wire();
        let spans = Spans::from_wire(&message);
        assert_eq!(spans.scrolls, message.scrolls);
        assert!(message.scrolls[0].is_unique());
    }

    #[test]
    fn a_copy_does_not_change_its_sources() {
        let spans = transfer(range_op::Kind::Copy, "a/", "b/");
        assert!(spans.overlaps(&scrolls(["a/x"])) && !spans.changed().overlaps(&scrolls(["a/x"])));
        assert!(spans.changed().overlaps(&scrolls(["b/x"])));
    }

    #[test]
    fn patterns_overlap_by_phext_and_folder() {
        let held = pattern("index", "notes/");
        for (phext, text, expected) in [
            ("index", "*", true),
            ("", "notes/x/", true),
            ("", "locks/", false),
            ("other", "*", false),
        ] {
            assert_eq!(held.overlaps(&pattern(phext, text)), expected, "{phext} {text}");
        }
        let held = pattern("index", "**/*.tmp");
        assert!(held.overlaps(&scrolls(["a/b.tmp"])) && !held.overlaps(&scrolls(["locks/b"])));
        assert!(Spans::all().overlaps(&held) && !Spans::all().overlaps(&Spans::default()));
    }

    #[test]
    fn many_addresses_are_shortened_to_their_beginnings() {
        let path = |n: usize| format!("{}/note {n:05} about hay.md", ["a", "z"][n % 2]);
        let spans = scrolls((0..10_000).map(path));
        assert!(spans.scrolls.iter().map(Bytes::len).sum::<usize>() <= SCROLLS_BYTES_MAX);
        assert!((0..10_000).step_by(37).all(|n| spans.overlaps(&scrolls([path(n)]))));
        assert!(spans.overlaps(&pattern("index", "z/")));
        assert!(!spans.overlaps(&scrolls(["locks/a", "a/other.md"])));
    }
}
