//! Converts Markdown to a tree in JSON, from which the explorer builds elements. The tree contains
//! no markup: HTML in a text stays text. `docs/reference/markdown.md` lists the kinds of nodes.

use pulldown_cmark::utils::TextMergeWithOffset;
use pulldown_cmark::{Alignment, CodeBlockKind, Event, LinkType, Parser, Tag};
use ranch_front_matter::{self as front_matter, Property};
use serde_json::{Value, json};

use crate::formula;
use crate::syntax::{self, Complexity, MARK_MEMORY_BYTES, OPTIONS};

/// Maximum nesting of nodes. Deeper content belongs to the innermost node that is kept.
const DEPTH_MAX: usize = 32;
/// Maximum [`Complexity`] of a text that is parsed.
const MARKS_MAX: u64 = 80_000;
/// Memory for one byte of text, in bytes. JSON escaping needs up to six bytes, in a vector that
/// grows by doubling.
const TEXT_MEMORY_BYTES: u64 = 16;
/// Maximum `MathML` of one text, in bytes. Further formulas stay source.
const MATHML_BYTES_MAX: usize = 1 << 20;
/// Memory for one byte of `MathML`, in bytes: the output, and the elements of one formula.
const MATHML_MEMORY_BYTES: u64 = 8;

/// The memory that [`to_json`] needs, in bytes.
pub fn memory_bytes(complexity: Complexity) -> u64 {
    let text_bytes = complexity.bytes * TEXT_MEMORY_BYTES;
    if complexity.marks > MARKS_MAX {
        return text_bytes;
    }
    let formula_bytes = mathml_bytes(complexity) as u64 * MATHML_MEMORY_BYTES;
    text_bytes + complexity.marks * MARK_MEMORY_BYTES + formula_bytes
}

/// The size that the `MathML` of all formulas of a text may have.
fn mathml_bytes(complexity: Complexity) -> usize {
    let bytes = if complexity.has_dollar { complexity.bytes as usize } else { 0 };
    (bytes * formula::GROWTH_MAX).min(MATHML_BYTES_MAX)
}

/// `{"nodes":[…]}`. A node is a string, or an array of its kind, an optional object with its
/// attributes, and its children. A text that is too complex becomes one node of the kind `source`.
/// The member `properties` has the names and values of readable front matter.
pub fn to_json(text: &str, complexity: Complexity) -> Vec<u8> {
    let json = br#"{"nodes":["#.to_vec();
    let mut tree = Tree { json, depth: 0, mathml_room: mathml_bytes(complexity) };
    let mut properties = None;
    if complexity.marks > MARKS_MAX {
        tree.leaf("source", text);
    } else {
        let (note, offset) = syntax::split(text);
        if note.delimiters.is_some() {
            tree.leaf("front", note.yaml);
            properties = front_matter::properties(note.yaml);
        }
        let body = syntax::hide_prices(note.body);
        let events = Parser::new_ext(&body, OPTIONS).into_offset_iter();
        for (event, range) in TextMergeWithOffset::new(events) {
            tree.add(event, offset + range.start);
        }
    }
    tree.json.push(b']');
    if let Some(properties) = properties {
        tree.json.extend_from_slice(br#","properties":["#);
        for Property { name, value, .. } in properties {
            match value {
                front_matter::Value::Text(text) => tree.value(&(name, text)),
                front_matter::Value::List(items) => tree.value(&(name, items)),
            }
        }
        tree.json.push(b']');
    }
    tree.json.push(b'}');
    tree.json.shrink_to_fit();
    tree.json
}

/// Writes the tree without recursion.
struct Tree {
    json: Vec<u8>,
    /// Open nodes, including those beyond [`DEPTH_MAX`].
    depth: usize,
    /// Bytes of `MathML` that further formulas may take.
    mathml_room: usize,
}

impl Tree {
    fn add(&mut self, event: Event<'_>, offset: usize) {
        match event {
            Event::Start(tag) => {
                let (kind, attributes) = describe(tag);
                self.open(kind, attributes);
            }
            Event::End(_) => self.close(),
            Event::Text(text) | Event::Html(text) | Event::InlineHtml(text) => self.text(&text),
            Event::InlineMath(tex) => self.formula(&tex, false),
            Event::DisplayMath(tex) => self.formula(&tex, true),
            Event::Code(text) => self.leaf("code", &text),
            Event::FootnoteReference(label) => self.leaf("ref", &label),
            Event::SoftBreak => self.text("\n"),
            Event::HardBreak => self.empty("br", None),
            Event::Rule => self.empty("hr", None),
            Event::TaskListMarker(done) => {
                self.empty("task", Some(json!({ "done": done, "offset": offset })));
            }
        }
    }

    fn formula(&mut self, tex: &str, is_block: bool) {
        if self.depth >= DEPTH_MAX {
            return self.text(tex);
        }
        self.open("math", Some(json!({ "tex": tex, "block": is_block })));
        for element in formula::convert(tex, is_block, &mut self.mathml_room).unwrap_or_default() {
            self.value(&element);
        }
        self.close();
    }

    fn open(&mut self, kind: &str, attributes: Option<Value>) {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return;
        }
        self.separate();
        self.json.push(b'[');
        self.text(kind);
        if let Some(attributes) = attributes {
            self.value(&attributes);
        }
    }

    fn close(&mut self) {
        if self.depth <= DEPTH_MAX {
            self.json.push(b']');
        }
        self.depth = self.depth.saturating_sub(1);
    }

    fn empty(&mut self, kind: &str, attributes: Option<Value>) {
        self.open(kind, attributes);
        self.close();
    }

    fn leaf(&mut self, kind: &str, text: &str) {
        self.open(kind, None);
        self.text(text);
        self.close();
    }

    fn text(&mut self, text: &str) {
        self.value(&syntax::show_prices(text));
    }

    fn value(&mut self, value: &impl serde::Serialize) {
        self.separate();
        // Writing strings and JSON values to a vector cannot fail.
        let _ = serde_json::to_writer(&mut self.json, value);
    }

    fn separate(&mut self) {
        if self.json.last() != Some(&b'[') {
            self.json.push(b',');
        }
    }
}

/// The kind and the attributes of a node.
fn describe(tag: Tag<'_>) -> (&'static str, Option<Value>) {
    let link = |link_type: LinkType, target: &str| {
        let scheme = if link_type == LinkType::Email { "mailto:" } else { "" };
        let target = syntax::show_prices(target);
        let is_wiki = matches!(link_type, LinkType::WikiLink { .. });
        Some(json!({ "target": format!("{scheme}{target}"), "wiki": is_wiki }))
    };
    match tag {
        Tag::Paragraph => ("p", None),
        Tag::Heading { level, .. } => ("heading", Some(json!({ "level": level as u8 }))),
        Tag::BlockQuote(_) => ("blockquote", None),
        Tag::CodeBlock(CodeBlockKind::Fenced(info)) => ("pre", Some(json!({ "info": &*info }))),
        Tag::CodeBlock(CodeBlockKind::Indented) => ("pre", None),
        Tag::HtmlBlock => ("html", None),
        Tag::List(Some(start)) => ("ol", Some(json!({ "start": start }))),
        Tag::List(None) => ("ul", None),
        Tag::Item => ("li", None),
        Tag::FootnoteDefinition(label) => ("footnote", Some(json!({ "label": &*label }))),
        Tag::Table(columns) => {
            let align: Vec<_> = columns.into_iter().map(alignment).collect();
            ("table", Some(json!({ "align": align })))
        }
        Tag::TableHead | Tag::TableRow => ("tr", None),
        Tag::TableCell => ("td", None),
        Tag::Emphasis => ("em", None),
        Tag::Strong => ("strong", None),
        Tag::Strikethrough => ("del", None),
        Tag::Link { link_type, dest_url, .. } => ("link", link(link_type, &dest_url)),
        Tag::Image { link_type, dest_url, .. } => ("image", link(link_type, &dest_url)),
        // The other tags occur only with parser options that are disabled.
        _ => ("span", None),
    }
}

fn alignment(alignment: Alignment) -> &'static str {
    match alignment {
        Alignment::None => "start",
        Alignment::Left => "left",
        Alignment::Center => "center",
        Alignment::Right => "right",
    }
}
