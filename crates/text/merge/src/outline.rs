//! Finds the parent of each line of Markdown: its heading, list item, table, quote or code block.
//!
//! Any indentation makes a line a child, also one that is too small for the standard, because its
//! author means that. One pass suffices, and deep nesting needs no recursion.

use super::before;

/// The level of a line without indentation. Headings have the levels below it.
const MARGIN: usize = 7;
/// The level of a line that can have no children.
const INNERMOST: usize = usize::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Blank,
    Heading,
    /// A thematic break, or the line under a heading.
    Rule,
    /// The children of an item are indented by the width of its marker.
    Item {
        marker_width: u32,
    },
    Quote,
    /// A row of a table.
    Row,
    /// The first line of a code block, formula or comment.
    Fence,
    /// The further lines of such a block.
    Verbatim,
    Text,
}

#[derive(Clone, Copy)]
pub struct Line {
    pub kind: Kind,
    /// The parent is the closest line above with a lower level.
    pub level: usize,
    pub parent: Option<usize>,
}

/// The lines of a note without its properties.
pub struct Body<'a> {
    pub texts: Vec<&'a str>,
    pub lines: Vec<Line>,
}

impl<'a> Body<'a> {
    pub fn new(texts: Vec<&'a str>) -> Self {
        Self { lines: outline(&texts), texts }
    }
}

fn outline(texts: &[&str]) -> Vec<Line> {
    let mut lines: Vec<Line> = Vec::with_capacity(texts.len());
    // The last line that can be a parent, and the mark that ends the block which it has begun.
    let (mut last, mut fence) = (None, None);
    for (index, text) in texts.iter().enumerate() {
        if let Some(mark) = fence {
            fence = fence.filter(|_| !ends_block(text, mark));
            lines.push(Line { kind: Kind::Verbatim, level: INNERMOST, parent: last });
            continue;
        }
        fence = closing_mark(text);
        let (kind, level) = classify(text, lines.last(), texts.get(index + 1).copied());
        let kind = if kind == Kind::Text && fence.is_some() { Kind::Fence } else { kind };
        if kind == Kind::Blank {
            lines.push(Line { kind, level: INNERMOST, parent: None });
            continue;
        }
        let line = if let Some(parent) = continued(&lines).filter(|_| kind == Kind::Text) {
            Line { kind, level: INNERMOST, parent: Some(parent) }
        } else {
            let mut ancestors = std::iter::successors(last, |it: &usize| lines[*it].parent);
            Line { kind, level, parent: ancestors.find(|it| lines[*it].level < level) }
        };
        lines.push(line);
        last = Some(index);
    }
    lines
}

/// The item, quote or row that a text after these lines would continue, even without indentation.
fn continued(lines: &[Line]) -> Option<usize> {
    let last = lines.last()?;
    let index = if last.kind == Kind::Text { last.parent? } else { lines.len() - 1 };
    matches!(lines[index].kind, Kind::Item { .. } | Kind::Quote | Kind::Row).then_some(index)
}

/// The kind and the level of a line outside of verbatim blocks.
fn classify(text: &str, previous: Option<&Line>, next: Option<&str>) -> (Kind, usize) {
    let (content, indent) = (text.trim(), width(before(text, text.trim_start())));
    let title = content.trim_start_matches('#');
    let hashes = content.len() - title.len();
    let kind = match content.chars().next() {
        None => Kind::Blank,
        Some('#') if indent < 2 && hashes < MARGIN && ends_marker(title) => {
            return (Kind::Heading, hashes);
        }
        Some('>') => Kind::Quote,
        Some('|') => Kind::Row,
        _ if content.len() > 1 && content.chars().all(|it| "-=*_ ".contains(it)) => Kind::Rule,
        _ => match (after_marker(content), next.and_then(underlined_level)) {
            (Some(rest), _) => Kind::Item { marker_width: (content.len() - rest.len()) as u32 },
            (None, Some(level)) if indent == 0 => return (Kind::Heading, level),
            (None, _) => Kind::Text,
        },
    };
    // The first line of a table or quote is the parent of the others.
    if matches!(kind, Kind::Quote | Kind::Row) && previous.is_some_and(|it| it.kind == kind) {
        return (kind, MARGIN + 1 + width(before(text, unquoted(text))));
    }
    (kind, MARGIN + indent)
}

/// The level of the heading that this line underlines.
fn underlined_level(text: &str) -> Option<usize> {
    let consists_of = |mark: char| text.trim_end().chars().all(|it| it == mark);
    let index = ['=', '-'].into_iter().position(consists_of)?;
    (text.trim_end().len() > 1).then_some(index + 1)
}

/// The text after the marker of a list item.
fn after_marker(content: &str) -> Option<&str> {
    let after_number = content.trim_start_matches(|it: char| it.is_ascii_digit());
    let rest = if after_number.len() < content.len() {
        after_number.strip_prefix(['.', ')'])
    } else {
        content.strip_prefix(['-', '*', '+'])
    };
    rest.filter(|rest| ends_marker(rest))
}

fn ends_marker(rest: &str) -> bool {
    rest.chars().next().is_none_or(char::is_whitespace)
}

fn unquoted(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '>'])
}

/// The number of columns, with a tab stop at every fourth.
fn width(margin: &str) -> usize {
    margin.chars().fold(0, |column, it| if it == '\t' { column / 4 * 4 + 4 } else { column + 1 })
}

/// If a line begins a verbatim block, the mark that ends this block.
fn closing_mark(text: &str) -> Option<&str> {
    let content = after_marker(unquoted(text)).unwrap_or(unquoted(text)).trim();
    for character in ['`', '~'] {
        let info = content.trim_start_matches(character);
        if content.len() - info.len() >= 3 && !info.contains(character) {
            return Some(before(content, info));
        }
    }
    let mut pairs = [("$$", "$$"), ("%%", "%%"), ("<!--", "-->")].into_iter();
    pairs.find_map(|(begin, end)| (!content.strip_prefix(begin)?.contains(end)).then_some(end))
}

fn ends_block(text: &str, mark: &str) -> bool {
    if !mark.starts_with(['`', '~']) {
        return text.contains(mark);
    }
    let rest = unquoted(text).strip_prefix(mark);
    rest.is_some_and(|rest| rest.trim_start_matches(['`', '~']).trim().is_empty())
}
