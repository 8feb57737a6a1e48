//! Finds the paths of links in a note, with their positions. The parser decides what is a link, so
//! formulas, escaped brackets and code other than a base have none.

use std::ops::Range;

use pulldown_cmark::{CodeBlockKind, Event, LinkType, Parser, Tag, TagEnd};
use ranch_proto::Coordinate;

use super::base;
use super::names::Names;
use super::spelling::{Quotes, Spelling, Syntax};
use crate::syntax::{self, OPTIONS};

/// The ends of the fences that begin a base within a note.
const BASE_FENCES: [&str; 2] = ["```base", "~~~base"];
/// Maximum length of a name's end that a wiki link spells like a heading, in bytes.
const NAME_END_BYTES_MAX: usize = 256;

/// A link to a scroll or a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The bytes of the path in the text, without a heading or label.
    pub range: Range<usize>,
    /// The path, without escapes.
    pub path: String,
    pub(super) spelling: Spelling,
}

pub(super) fn has_links(text: &str) -> bool {
    ["[[", "](", "]:"].iter().chain(&BASE_FENCES).any(|mark| text.contains(mark))
}

/// The links of a note and of its properties, in order. URLs and links to its own headings are
/// omitted.
pub fn find(text: &str) -> Vec<Link> {
    let (note, offset) = syntax::split(text);
    let mut links = Vec::new();
    let mut line_start = offset - note.delimiters.map_or(0, |(_, end)| note.yaml.len() + end.len());
    for line in note.yaml.split_inclusive('\n') {
        // An indented line would be code.
        let content = line.trim_start();
        if has_links(content) {
            let (mut quotes, mut scanned) = (Quotes::None, 0);
            for mut link in in_markdown(content) {
                quotes = quotes.after(content, scanned..link.range.start);
                scanned = link.range.start;
                (link.path, link.spelling.quotes) = (quotes.unescape(link.path), vec![quotes]);
                links.push(link.shifted(line_start + line.len() - content.len()));
            }
        }
        line_start += line.len();
    }
    links.extend(in_markdown(note.body).into_iter().map(|link| link.shifted(offset)));
    links
}

impl Link {
    /// A link whose path is at `start` without escapes; `None` if the path is empty.
    pub(super) fn at(start: usize, path: &str, syntax: Syntax) -> Option<Self> {
        let (range, spelling) = (start..start + path.len(), Spelling::new(syntax));
        (!path.is_empty()).then(|| Self { range, path: path.to_owned(), spelling })
    }

    /// The numeric coordinate that the link names.
    pub(super) fn coordinate(&self) -> Option<Coordinate> {
        Coordinate::parse(&self.path).ok().filter(Coordinate::is_numeric)
    }

    /// The wiki link that includes the heading in its path, as `[[C# tips]]` may be meant.
    pub(super) fn with_heading(&self, text: &str) -> Option<Self> {
        let rest = text.get(self.range.end..).filter(|_| self.spelling.syntax == Syntax::Wiki)?;
        let end = rest.bytes().take(NAME_END_BYTES_MAX).position(|it| b"]|\\/".contains(&it))?;
        let (heading, after) = (rest[..end].trim_end(), &rest[end..]);
        let is_whole = ["]]", "|", "\\|"].iter().any(|mark| after.starts_with(mark));
        (is_whole && heading.trim_start().starts_with('#')).then(|| Self {
            range: self.range.start..self.range.end + heading.len(),
            path: format!("{}{heading}", self.path),
            spelling: self.spelling.clone(),
        })
    }

    /// Includes the heading in the path if the link leads to a scroll only with it.
    pub(super) fn complete(&mut self, text: &str, names: &Names, folder: &str) {
        if let Some(whole) = self.with_heading(text)
            && names.resolve(&whole.path, folder).is_some()
            && names.resolve(&self.path, folder).is_none()
        {
            *self = whole;
        }
    }

    fn shifted(self, offset: usize) -> Self {
        Self { range: self.range.start + offset..self.range.end + offset, ..self }
    }
}

fn in_markdown(text: &str) -> Vec<Link> {
    let hidden = syntax::hide_prices(text);
    let parser = Parser::new_ext(&hidden, OPTIONS);
    let definitions = parser.reference_definitions().iter();
    let mut links: Vec<_> = definitions
        .filter_map(|(_, definition)| {
            let label_end = unescaped(text, definition.span.start, |byte| byte == b']');
            destination(text, label_end + "]:".len(), &definition.dest)
        })
        .collect();
    let (mut open, mut content_end) = (Vec::new(), 0);
    for (event, range) in parser.into_offset_iter() {
        match event {
            Event::Start(
                Tag::Link { link_type, dest_url, .. } | Tag::Image { link_type, dest_url, .. },
            ) => {
                open.push((link_type, dest_url));
                content_end = range.start;
                continue;
            }
            Event::End(TagEnd::Link | TagEnd::Image) => links.extend(match open.pop() {
                Some((LinkType::WikiLink { .. }, target)) => wiki(text, range.start, &target),
                Some((LinkType::Inline, target)) => text
                    .get(content_end..range.end)
                    .and_then(|rest| rest.find("]("))
                    .and_then(|at| destination(text, content_end + at + "](".len(), &target)),
                _ => None,
            }),
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) if &*info == "base" => {
                let block = &text[range.clone()];
                if BASE_FENCES.iter().any(|fence| block.contains(fence)) {
                    links.extend(base::find(block).into_iter().map(|it| it.shifted(range.start)));
                }
            }
            _ => {}
        }
        content_end = range.end;
    }
    links.sort_by_key(|link| link.range.start);
    // The parser lets some malformed links overlap.
    links.dedup_by(|later, earlier| later.range.start < earlier.range.end);
    links
}

/// The wiki link or embed that begins at `start`.
fn wiki(text: &str, start: usize, target: &str) -> Option<Link> {
    let target = syntax::show_prices(target);
    let start = start + text[start..].find("[[")? + "[[".len();
    let (path, _) = target.split_once('#').unwrap_or((&target, ""));
    // In a table, the bar before the label is escaped.
    let path = path.strip_suffix('\\').unwrap_or(path).trim_end();
    let range = start + path.len() - path.trim_start().len()..start + path.len();
    let path = path.trim_start();
    Link::at(range.start, path, Syntax::Wiki).filter(|_| text.get(range) == Some(path))
}

/// The Markdown link whose destination follows `after`. `target` is what the parser has made of it.
fn destination(text: &str, after: usize, target: &str) -> Option<Link> {
    let target = syntax::show_prices(target);
    let (path, _) = target.split_once('#').unwrap_or((&target, ""));
    let has_scheme = path.split('/').next().is_some_and(|first| first.contains(':'));
    if path.trim().is_empty() || has_scheme || path.starts_with("//") {
        return None;
    }
    let mut rest = text.get(after..)?.trim_start_matches([' ', '\t']);
    if rest.starts_with(['\r', '\n']) {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', '>']);
    }
    let is_angled = rest.starts_with('<');
    let (start, mut depth) = (text.len() - rest.len() + usize::from(is_angled), 0);
    let end = unescaped(text, start, |byte| {
        depth += i32::from(byte == b'(') - i32::from(byte == b')');
        if is_angled { byte == b'>' } else { byte <= b' ' || depth < 0 }
    });
    let source = text.get(start..end)?;
    // `&#40;` is a character, and does not begin a heading.
    let heading = source.match_indices('#').find(|(at, _)| !source[..*at].ends_with('&'));
    let range = start..heading.map_or(end, |(at, _)| start + at);
    let (path, syntax) = Syntax::of_destination(path, is_angled);
    Some(Link { range, path, spelling: Spelling::new(syntax) })
}

/// The position of the first byte from `start` on that ends something and is not escaped, or the
/// end of the text.
fn unescaped(text: &str, start: usize, mut is_end: impl FnMut(u8) -> bool) -> usize {
    let (bytes, mut at) = (text.as_bytes(), start);
    while at < bytes.len() && !is_end(bytes[at]) {
        let escapes = bytes[at] == b'\\' && bytes.get(at + 1).is_some_and(u8::is_ascii_punctuation);
        at += 1 + usize::from(escapes);
    }
    at
}
