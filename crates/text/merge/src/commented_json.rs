//! Merges JSON with comments and trailing commas, in which editors keep their settings.
//!
//! A comment belongs to its line, so the texts are merged by lines. The result counts only if it
//! has the data that a merge by [members](super::members) gives without the comments.

use serde_json::Value;

use super::{all, json, merge_lines};

/// A text as plain JSON, without white space between its tokens.
struct Plain {
    text: String,
    has_trailing_comma: bool,
}

pub fn merge(versions: [&str; 3]) -> Option<String> {
    let (merged, [base, local, remote]) = (merge_lines(versions)?, all(versions.map(plain))?);
    let (found, wanted) = (plain(&merged)?, json::merge([&base.text, &local.text, &remote.text])?);
    let value = |text: &str| serde_json::from_str::<Value>(text).ok();
    // A key that appears twice does not show in the value, but in the length.
    let has_same_data = value(&found.text)? == value(&wanted)? && found.text.len() == wanted.len();
    let allows_trailing_comma = local.has_trailing_comma || remote.has_trailing_comma;
    (has_same_data && (allows_trailing_comma || !found.has_trailing_comma)).then_some(merged)
}

/// Returns `None` if a string or a comment does not end.
fn plain(mut rest: &str) -> Option<Plain> {
    let mut plain = Plain { text: String::new(), has_trailing_comma: false };
    while let Some(first) = rest.chars().next() {
        if let Some(comment) = rest.strip_prefix("//") {
            rest = comment.split_once('\n').map_or("", |(_, after)| after);
        } else if let Some(comment) = rest.strip_prefix("/*") {
            rest = comment.split_once("*/")?.1;
        } else {
            let length = if first == '"' { string_length(rest)? } else { first.len_utf8() };
            if matches!(first, '}' | ']') && plain.text.ends_with(',') {
                plain.text.pop();
                plain.has_trailing_comma = true;
            }
            plain.text.push_str(rest[..length].trim_ascii());
            rest = &rest[length..];
        }
    }
    Some(plain)
}

/// The bytes of the string at the beginning of a text, with its quotation marks.
fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    let end = text.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map(|end| end + 2)
}
