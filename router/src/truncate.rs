//! Limits the length of texts that quote a client, in errors and log lines.

use std::borrow::Cow;

/// Maximum bytes of an error message.
pub const MESSAGE_BYTES_MAX: usize = 2_000;

/// The text, or its beginning and end if it is longer than `bytes_max`. The end of a message often
/// has the remedy.
pub fn truncate(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return text.into();
    }
    let start = &text[..text.floor_char_boundary(bytes_max / 2)];
    let end = &text[text.ceil_char_boundary(text.len() - bytes_max / 4)..];
    format!("{start}…{end}").into()
}
