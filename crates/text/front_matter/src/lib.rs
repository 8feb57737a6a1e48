//! The only reader of front matter: for the search, the explorer, links and the sync's merge.
//!
//! People write invalid YAML, such as `title: Hay: a guide`. So a [`Block`] is first split by its
//! indentation, and the YAML parser reads each entry separately. A mistake affects only its entry.

mod block;
mod node;
mod properties;

pub use block::{Block, Entry};
pub use properties::{Property, Value, properties};

/// The parts of a note.
#[derive(Clone, Copy, Debug)]
pub struct Note<'a> {
    /// The two `---` lines around the front matter, if the note has any.
    pub delimiters: Option<(&'a str, &'a str)>,
    pub yaml: &'a str,
    pub body: &'a str,
}

impl<'a> Note<'a> {
    /// Splits a text without a byte order mark. Link keys and passage hashes depend on the result,
    /// so all releases must agree on it.
    pub fn split(text: &'a str) -> Self {
        let is_delimiter = |line: &&str| line.trim_end() == "---";
        let mut lines = text.split_inclusive('\n');
        if let Some(first) = lines.next().filter(is_delimiter) {
            let mut end = first.len();
            for line in lines {
                if is_delimiter(&line) {
                    let (yaml, body) = (&text[first.len()..end], &text[end + line.len()..]);
                    return Self { delimiters: Some((first, line)), yaml, body };
                }
                end += line.len();
            }
        }
        Self { delimiters: None, yaml: "", body: text }
    }
}
