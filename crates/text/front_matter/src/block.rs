//! Splits an indented mapping or list into its entries, even if their values are invalid YAML.

use crate::node::unquoted;

/// One level of YAML. Its text consists of the texts of its entries, and `rest`.
#[derive(Debug)]
pub struct Block<'a> {
    pub entries: Vec<Entry<'a>>,
    /// The comments and blank lines after the last entry.
    pub rest: &'a str,
    /// Whether all entries have the same kind and indentation, with no stray lines between them.
    pub is_regular: bool,
}

/// A key with its value, or a list item.
#[derive(Debug)]
pub struct Entry<'a> {
    pub indent: usize,
    /// `None` for a list item.
    pub key: Option<String>,
    /// All its lines, including the comments and blank lines above it.
    pub text: &'a str,
    /// The end of `text`, after the `:` or `-`.
    pub value: &'a str,
}

impl<'a> Block<'a> {
    /// Returns `None` if the text begins with neither a key nor a list item.
    pub fn split(text: &'a str) -> Option<Self> {
        let (mut entries, mut is_regular) = (Vec::<Entry<'_>>::new(), true);
        // The end of the current line, and the end of the last entry.
        let (mut offset, mut end) = (0, 0);
        for line in text.split_inclusive('\n') {
            offset += line.len();
            let content = line.trim_start();
            let indent = line.len() - content.len();
            let item = content.strip_prefix('-').filter(|rest| begins_with_space(rest));
            let shape = entries.last().map(|last| (last.indent, last.key.is_some()));
            let is_nested = shape.is_some_and(|(own, has_key)| {
                indent > own || (indent == own && has_key && item.is_some())
            });
            if content.is_empty() || (content.starts_with('#') && !is_nested) {
                continue;
            }
            let start = || item.map(|rest| (None, rest)).or_else(|| split_key(content));
            if let Some((key, rest)) = (!is_nested).then(start).flatten() {
                is_regular &= shape.is_none_or(|shape| shape == (indent, key.is_some()));
                entries.push(Entry { indent, key, text: &text[end..offset], value: rest });
            } else {
                is_regular &= is_nested;
                let last = entries.last_mut()?;
                last.text = &text[end - last.text.len()..offset];
                last.value = &text[end - last.value.len()..offset];
            }
            end = offset;
        }
        Some(Self { entries, rest: &text[end..], is_regular })
    }
}

/// The key with which a line begins, and the text after its colon.
fn split_key(line: &str) -> Option<(Option<String>, &str)> {
    let (key, rest) = match line.chars().next()? {
        quote @ ('"' | '\'') => {
            let (key, rest) = line.split_at(line[1..].find(quote)? + 2);
            (key, rest.trim_start().strip_prefix(':')?)
        }
        '?' | '[' | '{' | '*' | '!' | '|' | '>' | '%' => return None,
        _ => {
            let mut parts = line.match_indices(':').map(|(at, _)| (&line[..at], &line[at + 1..]));
            parts.find(|(_, rest)| begins_with_space(rest))?
        }
    };
    Some((Some(unquoted(key)), rest))
}

fn begins_with_space(text: &str) -> bool {
    text.starts_with(char::is_whitespace)
}
