//! The merge of JSON and YAML: members are matched by their keys or ids, and copied byte for byte.
//!
//! A parser splits one level of a value, and only values that both sides have changed are split.

use std::collections::HashMap;

use super::alignment::{Alignment, Fate};
use super::sequence::{self, Join};
use super::{BASE, LOCAL, PIECES_MAX, REMOTE, all, pick, stretches};

/// Maximum levels that are split. Each level reads its text again.
const DEPTH_MAX: usize = 32;

/// The members of two containers can be mixed only if these have the same shape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    /// A value that is missing or blank.
    #[default]
    Empty,
    Object,
    Array,
    Mapping {
        indent: usize,
    },
    BlockList {
        indent: usize,
    },
    InlineList,
    /// A text after `|` or `>`, whose members are its lines.
    BlockText {
        indent: usize,
    },
}

/// A value with members. Its text is `open`, the members with their separators, and `close`.
#[derive(Default)]
pub struct Container<'a> {
    pub shape: Shape,
    pub open: &'a str,
    pub members: Vec<Member<'a>>,
    pub close: &'a str,
}

pub struct Member<'a> {
    /// Its name or id, if it has one.
    pub key: Option<String>,
    /// All that precedes the value: white space, comments and the name.
    pub lead: &'a str,
    pub value: &'a str,
}

impl<'a> Container<'a> {
    /// Returns `None` if the container has too many members for a merge.
    pub fn push(&mut self, member: Member<'a>) -> Option<()> {
        (self.members.len() < PIECES_MAX).then(|| self.members.push(member))
    }
}

/// Splits a value. Returns `None` if it has no members, or a syntax that the parser does not know.
pub type Parser = for<'a> fn(&'a str) -> Option<Container<'a>>;

/// The versions of one member.
type Match<'a> = [Option<&'a Member<'a>>; 3];

/// Merges the versions of a value, which both sides may also have created.
pub fn merge(parse: Parser, base: Option<&str>, local: &str, remote: &str) -> Option<String> {
    let mut writer = Writer { parse, merged: String::new() };
    writer.value(base, [local, remote], 0)?;
    Some(writer.merged)
}

struct Writer {
    parse: Parser,
    merged: String,
}

impl Writer {
    fn value(&mut self, base: Option<&str>, sides: [&str; 2], depth: usize) -> Option<()> {
        if let Some(value) = pick([base, Some(sides[0]), Some(sides[1])]) {
            self.merged.extend(value);
            return Some(());
        }
        let [local, remote] = sides.map(self.parse);
        let base = base.map_or_else(|| Some(Container::default()), self.parse);
        let containers = all([base, local, remote])?;
        let [base_shape, shape, remote_shape] = containers.each_ref().map(|it| it.shape);
        let is_new = base_shape == Shape::Empty;
        if depth == DEPTH_MAX || shape != remote_shape || (base_shape != shape && !is_new) {
            return None;
        }
        let members = containers.each_ref().map(|it| it.members.as_slice());
        let matches = if members.into_iter().flatten().any(|member| member.key.is_some()) {
            match_by_key(members, shape)?
        } else if is_new && shape == Shape::Array {
            // Nothing says that the two arrays are parts of one list.
            return None;
        } else {
            match_by_position(members, shape)?
        };
        self.merged.push_str(pick_layout(containers.each_ref().map(|it| it.open))?);
        let has_commas = matches!(shape, Shape::Object | Shape::Array | Shape::InlineList);
        let mut separator = "";
        for versions in matches {
            if !is_removed(versions)? {
                self.merged.push_str(separator);
                self.member(versions, depth)?;
                separator = if has_commas { "," } else { "" };
            }
        }
        self.merged.push_str(pick_layout(containers.each_ref().map(|it| it.close))?);
        Some(())
    }

    fn member(&mut self, [base, local, remote]: Match<'_>, depth: usize) -> Option<()> {
        let (local, remote) = (local.or(remote)?, remote.or(local)?);
        let leads = [base.map_or("", |it| it.lead), local.lead, remote.lead];
        self.merged.push_str(pick_layout(leads)?);
        self.value(base.map(|it| it.value), [local.value, remote.value], depth + 1)
    }
}

/// Returns `None` if one side has removed a member that the other side has changed.
fn is_removed(versions: Match<'_>) -> Option<bool> {
    match versions {
        [Some(base), Some(kept), None] | [Some(base), None, Some(kept)] => {
            let is_same = kept.value == base.value && visible(kept.lead) == visible(base.lead);
            is_same.then_some(true)
        }
        [_, local, remote] => Some(local.is_none() && remote.is_none()),
    }
}

/// Like [`pick`], but white space alone causes no conflict.
fn pick_layout(texts: [&str; 3]) -> Option<&str> {
    pick(texts).or_else(|| {
        let wanted = pick(texts.map(visible))?;
        Some(texts[if visible(texts[REMOTE]) == wanted { REMOTE } else { LOCAL }])
    })
}

fn visible(text: &str) -> String {
    text.split_whitespace().collect()
}

/// Matches members with the same key, wherever each side has moved them. Returns `None` unless all
/// members of a version have different keys.
fn match_by_key<'a>(members: [&'a [Member<'a>]; 3], shape: Shape) -> Option<Vec<Match<'a>>> {
    let keys: [Vec<&str>; 3] =
        all(members.map(|members| members.iter().map(|it| it.key.as_deref()).collect()))?;
    let by_key = all([BASE, LOCAL, REMOTE].map(|version| {
        let found: HashMap<_, _> = keys[version].iter().copied().zip(members[version]).collect();
        (found.len() == keys[version].len()).then_some(found)
    }))?;
    if shape == Shape::Array {
        let is_shared = |key: &&str| by_key.iter().all(|members| members.contains_key(key));
        let orders: [Vec<_>; 3] =
            keys.each_ref().map(|it| it.iter().copied().filter(is_shared).collect());
        // Two swaps of neighbours can look like two moves that cancel each other.
        stretches::align(orders.each_ref().map(Vec::as_slice), |_, _| Some(0))?;
    }
    let aligned = |side: usize| Some((side, Alignment::of(&keys[BASE], &keys[side])?));
    let sides = [aligned(REMOTE)?, aligned(LOCAL)?];
    let (mut matches, mut gaps) = (Vec::new(), HashMap::new());
    for gap in 0..=keys[BASE].len() {
        let (mut placed, mut staying) = (Vec::new(), keys[BASE].get(gap).copied());
        for (side, alignment) in &sides {
            let fate = alignment.fates.get(gap).copied();
            let added = alignment.insertions[gap].clone().chain(fate.and_then(Fate::edit));
            placed.extend(added.map(|index| keys[*side][index]));
            // A member that a side has moved goes to its new place.
            staying.take_if(|key| {
                !fate.is_some_and(Fate::is_kept) && by_key[*side].contains_key(*key)
            });
        }
        for key in placed.into_iter().chain(staying) {
            let versions = by_key.each_ref().map(|members| members.get(key).copied());
            match gaps.insert(key, gap) {
                None => matches.push(versions),
                // The order of an array has a meaning, and the sides disagree about it.
                Some(other) if other != gap && shape == Shape::Array => return None,
                Some(_) => {}
            }
        }
    }
    Some(matches)
}

/// Matches the elements of a list without ids, like the lines of a text.
fn match_by_position<'a>(members: [&'a [Member<'a>]; 3], shape: Shape) -> Option<Vec<Match<'a>>> {
    let values = members.map(|members| members.iter().map(|it| it.value).collect::<Vec<_>>());
    // The position of a number usually has a meaning, as in a point or a colour.
    let has_numbers = values.iter().flatten().any(|value| value.trim().parse::<f64>().is_ok());
    let can_join = !has_numbers && !matches!(shape, Shape::BlockText { .. });
    let join = |_, _, shared| can_join.then_some(Join { shared, is_local_first: false });
    let mut pieces = sequence::merge(values.each_ref().map(Vec::as_slice), |_, _| Some(0), join)?;
    // Lists of properties are sets, so a tag that both sides have added at one place is kept once.
    if matches!(shape, Shape::BlockList { .. } | Shape::InlineList) && !has_numbers {
        let mut authors = HashMap::new();
        pieces.retain(|piece| {
            if piece.origins[BASE].is_some() {
                authors = HashMap::new();
                return true;
            }
            *authors.entry(piece.text).or_insert(piece.authors) == piece.authors
        });
    }
    let matches = pieces.iter().map(|piece| {
        [BASE, LOCAL, REMOTE].map(|it| piece.origins[it].map(|index| &members[it][index]))
    });
    Some(matches.collect())
}
