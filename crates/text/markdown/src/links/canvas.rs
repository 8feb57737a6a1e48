//! Finds the links of a canvas (<https://jsoncanvas.org/spec/1.0/>): the paths of its files and
//! background pictures, and the links in the Markdown of its cards.

use super::find::{self, Link};
use super::quoted::Quoted;
use super::spelling::{Quotes, Syntax};
use crate::syntax::Complexity;

pub(super) fn find(text: &str) -> Vec<Link> {
    let mut links = Vec::new();
    for (name, value) in string_members(text) {
        let inner = match name.as_str() {
            "file" | "background" => Link::at(0, &value.text, Syntax::Path).into_iter().collect(),
            "text" if find::has_links(&value.text) => find::find(&value.text),
            _ => Vec::new(),
        };
        links.extend(inner.into_iter().map(|link| value.in_source(link)));
    }
    links
}

pub(super) fn marks_of_largest_card(text: &str) -> u64 {
    let marks = string_members(text).map(|(_, value)| Complexity::of(value.text.as_bytes()).marks);
    marks.max().unwrap_or(0)
}

/// The names and values of the members of all objects, if the value is a string.
fn string_members(json: &str) -> impl Iterator<Item = (String, Quoted)> {
    let (mut at, mut previous) = (0, String::new());
    std::iter::from_fn(move || {
        loop {
            let start = at + json[at..].find('"')?;
            let is_value = json[at..start].trim() == ":";
            let string = Quoted::read(json, start, Quotes::Double)?;
            at = string.end;
            if is_value {
                return Some((std::mem::take(&mut previous), string));
            }
            previous = string.text;
        }
    })
}
