//! The properties of a note. As in Obsidian, a value is a text or a list of texts. Anything else,
//! such as a nested mapping or `[[Note]]`, stays as it was written.

use crate::block::{Block, Entry};
use crate::node::{Kind, Node, YAML_BYTES_MAX, parse, unquoted};

#[derive(Debug, PartialEq, Eq)]
pub enum Value {
    Text(String),
    List(Vec<String>),
}

#[derive(Debug)]
pub struct Property<'a> {
    pub name: String,
    pub value: Value,
    /// The value as it was written. It may end with a comment.
    pub source: &'a str,
    /// The name and the value as they were written, if they are valid YAML that cannot hide another
    /// property. Nested values can, and so can unquoted text that spans several lines.
    pub unambiguous: Option<&'a str>,
}

/// The properties in their order, including duplicates. Returns `None` if the front matter is not
/// a mapping, or exceeds 64 KiB.
pub fn properties(yaml: &str) -> Option<Vec<Property<'_>>> {
    if yaml.len() > YAML_BYTES_MAX {
        return None;
    }
    let block = Block::split(yaml);
    // Only the parser can split a mapping in braces.
    if !block.as_ref().is_some_and(|block| block.is_regular)
        && let Some(all) = mapping(yaml)
    {
        return Some(all);
    }
    block?.entries.into_iter().map(property).collect()
}

fn property(entry: Entry<'_>) -> Option<Property<'_>> {
    let (name, source) = (entry.key?, entry.value);
    // In `tags: #hay` and `- #hay`, YAML sees a comment where the author means a tag.
    let has_tag = source.lines().any(|line| {
        let tag = line.trim_start_matches([' ', '\t', '-']).strip_prefix('#');
        tag.is_some_and(|tag| tag.starts_with(char::is_alphanumeric))
    });
    let is_incomplete = |property: &Property<'_>| match &property.value {
        Value::Text(text) => has_tag && text.is_empty(),
        Value::List(items) => has_tag && items.iter().any(String::is_empty),
    };
    let parsed = mapping(entry.text).filter(|all| all.len() == 1).and_then(|mut all| all.pop());
    let guessed = || Property { name, value: guess(source), source, unambiguous: None };
    Some(parsed.filter(|it| !is_incomplete(it)).unwrap_or_else(guessed))
}

fn mapping(yaml: &str) -> Option<Vec<Property<'_>>> {
    let root = parse(yaml).filter(|root| matches!(root.kind, Kind::Mapping))?;
    let source_of = |node: &Node<'_>| yaml.get(node.range.clone()).unwrap_or_default();
    let text = |node: &Node<'_>| match &node.kind {
        Kind::Scalar { text, .. } => text.trim_end().to_owned(),
        _ => unquoted(source_of(node)),
    };
    let is_simple = |node: &Node<'_>| match node.kind {
        Kind::Scalar { is_plain, .. } => !is_plain || !source_of(node).contains(['\n', '\r']),
        _ => false,
    };
    let pairs = root.children.as_chunks::<2>().0.iter().map(|[key, node]| {
        let source = source_of(node);
        let items = &node.children;
        // The range of a list without indentation begins with its first item, not with the dash.
        let is_link = is_wiki_link(source)
            && items.first().is_some_and(|first| first.range.start > node.range.start);
        let (value, is_flat) = if matches!(node.kind, Kind::Sequence) && !is_link {
            (Value::List(items.iter().map(text).collect()), items.iter().all(is_simple))
        } else {
            (Value::Text(text(node)), is_simple(node))
        };
        let unambiguous = yaml.get(key.range.start..node.range.end).filter(|_| is_flat);
        // The range of an empty value is the range of a nearby token.
        let source = if value == Value::Text(String::new()) { "" } else { source };
        Property { name: text(key), value, source, unambiguous }
    });
    Some(pairs.collect())
}

/// What the author of an invalid value probably means.
fn guess(source: &str) -> Value {
    let is_list = |block: &Block<'_>| block.entries.first().is_some_and(|it| it.key.is_none());
    let bracketed = source.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if let Some(block) = Block::split(source).filter(is_list) {
        Value::List(block.entries.iter().map(|item| unquoted(item.value)).collect())
    } else if let Some(items) = bracketed.filter(|_| !is_wiki_link(source.trim())) {
        Value::List(items.split(',').map(unquoted).collect())
    } else {
        Value::Text(unquoted(source))
    }
}

fn is_wiki_link(source: &str) -> bool {
    source.starts_with("[[") && !source.starts_with("[[[")
}
