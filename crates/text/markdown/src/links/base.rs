//! Finds the links of a base (<https://help.obsidian.md/bases/syntax>): the strings in its
//! expressions that name a note, a file or a folder.
//!
//! The text before a string says what the string means. Other strings may name a note, too, so a
//! move also looks for the old name in the rest of the text.

use super::find::Link;
use super::quoted::Quoted;
use super::spelling::{Quotes, Syntax};

/// What precedes a string that is a link, apart from white space.
const OPENINGS: [(&[&str], Syntax); 15] = [
    (&["link", "("], Syntax::Wiki),
    (&["file", "("], Syntax::Wiki),
    (&["image", "("], Syntax::Wiki),
    (&["hasLink", "("], Syntax::Wiki),
    (&["linksTo", "("], Syntax::Wiki),
    (&["file.links.contains", "("], Syntax::Wiki),
    (&["file.path", "=="], Syntax::Path),
    (&["file.path", "!="], Syntax::Path),
    (&["inFolder", "("], Syntax::Folder),
    (&["file.folder", "=="], Syntax::Folder),
    (&["file.folder", "!="], Syntax::Folder),
    (&["file.folder.startsWith", "("], Syntax::Folder),
    (&["file.folder.contains", "("], Syntax::Folder),
    (&["file.path.startsWith", "("], Syntax::Folder),
    (&["file.path.contains", "("], Syntax::Folder),
];

pub(super) fn find(text: &str) -> Vec<Link> {
    scan(text, true)
}

/// The links of an expression, or of YAML, whose expressions are in quotes or not.
fn scan(text: &str, is_yaml: bool) -> Vec<Link> {
    let (mut links, mut at, mut depth) = (Vec::new(), 0, 0_u32);
    while let Some(found) = text[at..].find(['"', '\'', '(', ')', '#', '\n']) {
        let (before, rest) = text.split_at(at + found);
        at = before.len() + 1;
        let follows =
            |is_wanted: fn(char) -> bool| before.chars().next_back().is_some_and(is_wanted);
        match rest.as_bytes()[0] {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b'\n' => depth = 0,
            b'#' if is_yaml && !follows(|letter| !letter.is_whitespace()) => {
                at = before.len() + rest.find('\n').unwrap_or(rest.len());
            }
            // An apostrophe within a word begins no string.
            quote @ (b'"' | b'\'') if !follows(char::is_alphanumeric) => {
                let is_scalar = is_yaml && depth == 0 && begins_scalar(before);
                let quotes = match quote {
                    b'"' => Quotes::Double,
                    _ if is_scalar => Quotes::Single,
                    _ => Quotes::Apostrophes,
                };
                let Some(string) = Quoted::read(text, before.len(), quotes) else { break };
                let inner = if is_scalar {
                    in_scalar(&string.text)
                } else if is_yaml && ends_plain_scalar(&string.text) {
                    Vec::new()
                } else {
                    in_string(&string.text, before).into_iter().collect()
                };
                links.extend(inner.into_iter().map(|link| string.in_source(link)));
                at = string.end;
            }
            _ => {}
        }
    }
    links
}

/// Whether a quote after this text begins a string of YAML, and not one of an expression.
fn begins_scalar(before: &str) -> bool {
    let last = before.trim_end_matches([' ', '\t']).chars().next_back();
    last.is_none_or(|last| "\n-:[{,".contains(last))
}

/// Whether a text would end a value of YAML that has no quotes.
fn ends_plain_scalar(text: &str) -> bool {
    text.contains(": ") || text.contains(" #")
}

fn in_scalar(scalar: &str) -> Vec<Link> {
    in_string(scalar, "").map_or_else(|| scan(scalar, false), |link| vec![link])
}

/// The link that a string is, given the text before it.
fn in_string(string: &str, before: &str) -> Option<Link> {
    let bracketed = string.trim_start_matches('!').strip_prefix("[[");
    if let Some(rest) = bracketed.filter(|rest| rest.ends_with("]]")) {
        let target = rest.split("]]").next()?;
        return Link::at(string.len() - rest.len(), without_heading(target), Syntax::Wiki);
    }
    let (_, syntax) = OPENINGS.iter().find(|(words, _)| ends_with_words(before, words))?;
    let path = match syntax {
        Syntax::Wiki if string.contains("://") => return None,
        Syntax::Wiki => without_heading(string),
        _ => string.trim_end_matches('/'),
    };
    Link::at(0, path, *syntax)
}

fn without_heading(target: &str) -> &str {
    target.split(['#', '|']).next().unwrap_or_default().trim_end()
}

fn ends_with_words(text: &str, words: &[&str]) -> bool {
    let rest = words.iter().rev().try_fold(text, |text, word| text.trim_end().strip_suffix(*word));
    rest.is_some_and(|rest| !rest.ends_with(char::is_alphanumeric))
}
