//! Converts a formula in TeX to nodes of the tree, which the explorer shows as `MathML`.
//!
//! The converter recurses without a limit, expands macros, and panics on some malformed tables. So
//! it gets only short formulas without macros, and a failure leaves the formula as its source.

use std::io::Cursor;
use std::panic::{AssertUnwindSafe, catch_unwind};

use pulldown_latex::config::DisplayMode;
use pulldown_latex::{Parser, ParserError, RenderConfig, Storage, write_mathml};
use serde_json::{Map, Value};

/// Maximum source of a formula, in bytes.
const SOURCE_BYTES_MAX: usize = 4 << 10;
/// Maximum commands and comments of a formula. Each can cost the converter a level of recursion.
const COMMANDS_MAX: usize = 256;
/// Maximum nesting of the elements of a formula.
const DEPTH_MAX: usize = 48;
/// Bytes of `MathML` that a byte of source may become.
pub(crate) const GROWTH_MAX: usize = 96;
/// Commands that define macros, whose expansion is not limited by the length of the source.
const DEFINITIONS: [&str; 6] =
    ["def", "let", "futurelet", "newcommand", "renewcommand", "providecommand"];
/// Elements that contain text.
const TOKENS: [&str; 4] = ["mi", "mn", "mo", "mtext"];

/// The elements of a formula, or `None` if it is invalid or too large. `room` is the number of
/// bytes that the `MathML` of all formulas of a note may still take.
pub(crate) fn convert(source: &str, is_block: bool, room: &mut usize) -> Option<Vec<Value>> {
    let is_definition = |rest: &str| {
        let name = rest.split(|it: char| !it.is_ascii_alphabetic()).next();
        name.is_some_and(|name| DEFINITIONS.contains(&name))
    };
    if source.len() > SOURCE_BYTES_MAX
        || source.matches(['\\', '%']).count() > COMMANDS_MAX
        || source.split('\\').skip(1).any(is_definition)
        || *room == 0
    {
        return None;
    }
    let mut output = Cursor::new(vec![0; (GROWTH_MAX * (source.len() + 1)).min(*room)].into());
    let written = catch_unwind(AssertUnwindSafe(|| write(source, is_block, &mut output)));
    let length = output.position() as usize;
    *room -= length;
    written.ok()??;
    read(str::from_utf8(&output.get_ref()[..length]).ok()?)
}

fn write(source: &str, is_block: bool, output: &mut Cursor<Box<[u8]>>) -> Option<()> {
    let storage = Storage::new();
    let events = Parser::new(source, &storage).collect::<Result<Vec<_>, _>>().ok()?;
    let display_mode = if is_block { DisplayMode::Block } else { DisplayMode::Inline };
    let config = RenderConfig { display_mode, ..RenderConfig::default() };
    write_mathml(output, events.into_iter().map(Ok::<_, ParserError>), config).ok()
}

/// The children of the element `math`. The converter's output is not XML: it escapes only the text
/// of `mtext`, and omits some spaces between attributes.
fn read(mathml: &str) -> Option<Vec<Value>> {
    let (_, mut rest) = mathml.strip_suffix("</math>")?.split_once('>')?;
    let mut open = vec![Vec::new()];
    while !rest.is_empty() {
        let tag;
        (tag, rest) = rest.strip_prefix('<')?.split_once('>')?;
        let (name, attributes) = tag.split_once(' ').unwrap_or((tag, ""));
        let node = if let Some(name) = name.strip_prefix('/') {
            open.pop().filter(|node: &Vec<Value>| node.first().is_some_and(|kind| kind == name))?
        } else {
            let mut node = vec![name.into()];
            node.extend(read_attributes(attributes));
            if TOKENS.contains(&name) {
                let text;
                (text, rest) = rest.split_once(&format!("</{name}>"))?;
                node.push(if name == "mtext" { unescape(text).into() } else { text.into() });
            } else if !tag.ends_with('/') {
                open.push(node);
                if open.len() > DEPTH_MAX {
                    return None;
                }
                continue;
            }
            node
        };
        open.last_mut()?.push(node.into());
    }
    open.pop().filter(|_| open.is_empty())
}

fn read_attributes(text: &str) -> Option<Value> {
    let (mut parts, mut attributes) = (text.split('"'), Map::new());
    while let (Some(name), Some(value)) = (parts.next(), parts.next()) {
        attributes.insert(name.trim_matches([' ', '=']).to_owned(), value.into());
    }
    (!attributes.is_empty()).then(|| attributes.into())
}

fn unescape(text: &str) -> String {
    let entities = [("&nbsp;", "\u{a0}"), ("&lt;", "<"), ("&gt;", ">"), ("&amp;", "&")];
    entities.iter().fold(text.to_owned(), |text, (entity, plain)| text.replace(entity, plain))
}
