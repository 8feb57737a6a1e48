//! Prepares a text with bare CR line ends for the readers of front matter.
//!
//! Those readers split at LF only, because link keys and passage hashes depend on their results.

use std::borrow::Cow;

/// Replaces each CR that no LF follows by an LF. All offsets stay the same.
pub fn with_line_feeds(text: &str) -> Cow<'_, str> {
    let mut converted = Cow::Borrowed(text);
    for (at, _) in text.match_indices('\r').filter(|(at, _)| !text[at + 1..].starts_with('\n')) {
        converted.to_mut().replace_range(at..=at, "\n");
    }
    converted
}
