//! Splits the YAML of properties into [members](super::members): mappings, lists and texts that
//! are indented, and simple lists in brackets. Any other value is merged only as a whole.
//!
//! A value begins after the `:` or `-` of its member, and ends with a line break.

use ranch_front_matter::{Block, Entry};

use super::members::{self, Container, Member, Shape};
use super::{before, lines, pick};

pub fn merge(versions: [&str; 3]) -> Option<String> {
    if let Some(text) = pick(versions) {
        return Some(text.to_owned());
    }
    if versions.into_iter().any(has_anchor) {
        return None;
    }
    // After a line break, a document has the form of a value.
    let [base, local, remote] = versions.map(|text| format!("\n{text}"));
    let merged = members::merge(parse, Some(&base), &local, &remote)?;
    merged.strip_prefix('\n').map(str::to_owned)
}

/// Other members can refer to a value with an anchor, so they cannot be merged separately.
fn has_anchor(text: &str) -> bool {
    let words = text.split(|it: char| it.is_whitespace() || "[{,".contains(it));
    words.filter_map(|word| word.strip_prefix('&')).any(|it| it.starts_with(char::is_alphanumeric))
}

fn parse(value: &str) -> Option<Container<'_>> {
    let (first_line, rest) = value.split_once('\n')?;
    match first_line.trim_start().chars().next() {
        None | Some('#') => parse_block(value, rest.strip_prefix("---\n").unwrap_or(rest)),
        Some('[') if rest.is_empty() => parse_inline_list(value),
        Some('|' | '>') => parse_block_text(value, rest),
        Some(_) => None,
    }
}

/// Splits a value that ends with the lines `text`.
fn parse_block_text<'a>(value: &'a str, text: &'a str) -> Option<Container<'a>> {
    let shape = Shape::BlockText { indent: text.len() - text.trim_start_matches(' ').len() };
    let mut container = Container { shape, open: before(value, text), ..Container::default() };
    for value in lines(text) {
        container.push(Member { key: None, lead: "", value })?;
    }
    Some(container)
}

/// Splits a value that ends with the lines `block`.
fn parse_block<'a>(value: &'a str, block: &'a str) -> Option<Container<'a>> {
    let Block { entries, rest, .. } = Block::split(block).filter(|it| it.is_regular)?;
    let mut container =
        Container { open: before(value, block), close: rest, ..Container::default() };
    for Entry { indent, key, text, value } in entries {
        container.shape =
            if key.is_some() { Shape::Mapping { indent } } else { Shape::BlockList { indent } };
        // Obsidian ignores the case of keys.
        let key = key.map(|key| key.to_lowercase());
        container.push(Member { key, lead: before(text, value), value })?;
    }
    Some(container)
}

fn parse_inline_list(value: &str) -> Option<Container<'_>> {
    let rest = value.trim_start().strip_prefix('[')?;
    let items = rest.trim_end().strip_suffix(']')?.trim_end();
    let (open, close) = (before(value, rest), &rest[items.len()..]);
    let mut container = Container { shape: Shape::InlineList, open, members: Vec::new(), close };
    for item in items.split(',').filter(|_| !items.is_empty()) {
        let value = Some(item.trim_start()).filter(|value| is_simple(value.trim_end()))?;
        container.push(Member { key: None, lead: before(item, value), value })?;
    }
    Some(container)
}

/// Whether a text between two commas is a whole item, and not a part of a nested or quoted one.
fn is_simple(item: &str) -> bool {
    let mut quotes = ['"', '\''].into_iter();
    match quotes.find_map(|quote| item.strip_prefix(quote)?.strip_suffix(quote)) {
        Some(inner) => !inner.contains(['"', '\'', '\\']),
        None => !item.is_empty() && !item.contains(['"', '\'', '[', ']', '{', '}', '#', ':']),
    }
}
