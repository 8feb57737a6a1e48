//! Builds a tree from the events of the YAML parser.
//!
//! Aliases are not expanded, and the parser limits the nesting. So time and memory are linear in
//! the size of the text, which is limited too.

use std::borrow::Cow;
use std::ops::Range;

use saphyr_parser::{Event, Parser, ScalarStyle};

/// Maximum YAML that is parsed, in bytes. The parser needs about 200 bytes for each token.
pub(crate) const YAML_BYTES_MAX: usize = 64 << 10;

pub(crate) enum Kind<'a> {
    Scalar { text: Cow<'a, str>, is_plain: bool },
    Sequence,
    Mapping,
    Alias,
}

pub(crate) struct Node<'a> {
    pub(crate) kind: Kind<'a>,
    /// Its bytes in the text, which may include a trailing comment.
    pub(crate) range: Range<usize>,
    /// Items, or alternating keys and values.
    pub(crate) children: Vec<Self>,
}

/// Returns `None` unless the text is one valid document.
pub(crate) fn parse(yaml: &str) -> Option<Node<'_>> {
    if yaml.len() > YAML_BYTES_MAX {
        return None;
    }
    // The parser counts characters.
    let offsets: Vec<_> = yaml.char_indices().map(|(at, _)| at).collect();
    let offset = |index: usize| offsets.get(index).copied().unwrap_or(yaml.len());
    let (mut open, mut documents) = (Vec::<Node<'_>>::new(), Vec::new());
    for event in Parser::new_from_str(yaml) {
        let (event, span) = event.ok()?;
        let range = offset(span.start.index())..offset(span.end.index());
        let node = |kind| Node { kind, range: range.clone(), children: Vec::new() };
        let complete = match event {
            Event::Scalar(text, style, ..) => {
                node(Kind::Scalar { text, is_plain: style == ScalarStyle::Plain })
            }
            Event::Alias(_) => node(Kind::Alias),
            Event::SequenceStart(..) | Event::MappingStart(..) => {
                let is_mapping = matches!(event, Event::MappingStart(..));
                open.push(node(if is_mapping { Kind::Mapping } else { Kind::Sequence }));
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                open.pop().map(|it| Node { range: it.range.start..range.end, ..it })?
            }
            _ => continue,
        };
        open.last_mut().map_or(&mut documents, |parent| &mut parent.children).push(complete);
    }
    documents.pop().filter(|_| documents.is_empty())
}

/// A text without its quotes, if it has any, and without indentation.
pub(crate) fn unquoted(source: &str) -> String {
    let text = source.trim();
    let inner = ['"', '\''].into_iter().find_map(|it| text.strip_prefix(it)?.strip_suffix(it));
    match inner.and_then(|_| parse(text)) {
        Some(Node { kind: Kind::Scalar { text, .. }, .. }) => text.into_owned(),
        _ => inner.unwrap_or(text).lines().map(str::trim).collect::<Vec<_>>().join("\n"),
    }
}
