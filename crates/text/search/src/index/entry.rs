//! The form in which the dictionary of a segment lists a token.
//!
//! ```text
//! entry = token [0x01 accents] [0x00]      the last byte marks a token of the text's name
//! ```
//! So all entries of a token are adjacent, and precede those of longer tokens.

use crate::tokens::Token;

const NAME_MARK: u8 = 0;
const ACCENTS_MARK: u8 = 1;
/// Greater than any byte that follows a token in its entries.
pub(crate) const PAST_MARKS: u8 = 2;

#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) token: &'a [u8],
    pub(super) accents: &'a [u8],
    pub(super) is_name: bool,
}

impl<'a> Entry<'a> {
    /// Replaces the contents of `out` by the entry of a token.
    pub(super) fn encode(token: &Token<'_>, is_name: bool, out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(token.bytes);
        if !token.accents.is_empty() {
            out.push(ACCENTS_MARK);
            out.extend_from_slice(token.accents);
        }
        out.extend(is_name.then_some(NAME_MARK));
    }

    #[inline]
    pub(super) fn decode(entry: &'a [u8]) -> Self {
        let name = entry.strip_suffix(&[NAME_MARK]);
        let mut parts = name.unwrap_or(entry).splitn(2, |&byte| byte == ACCENTS_MARK);
        let (token, accents) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        Self { token, accents, is_name: name.is_some() }
    }
}
