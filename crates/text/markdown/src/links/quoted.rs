//! Reads a quoted string of JSON, of YAML or of an expression, and knows where each of its
//! characters is in the source. So a link in the string can be replaced without any other change.

use super::find::Link;
use super::spelling::Quotes;

pub(super) struct Quoted {
    /// Without quotes and escapes.
    pub(super) text: String,
    /// The position in the source after the closing quote.
    pub(super) end: usize,
    quotes: Quotes,
    /// Pairs of an offset in `text` and one in the source: at the start, and after each escape.
    anchors: Vec<(usize, usize)>,
}

impl Quoted {
    /// The string whose opening quote is at `start`; `None` if it is not closed.
    pub(super) fn read(source: &str, start: usize, quotes: Quotes) -> Option<Self> {
        let closing = if quotes == Quotes::Double { '"' } else { '\'' };
        let escape = if quotes == Quotes::Single { '\'' } else { '\\' };
        let (mut text, mut at) = (String::new(), start + 1);
        let mut anchors = vec![(0, at)];
        loop {
            let plain = source[at..].find([closing, escape])?;
            text.push_str(&source[at..at + plain]);
            at += plain;
            let rest = &source[at..];
            let (letter, length) = match rest.strip_prefix('\\') {
                Some(escaped) => unescape(escaped)?,
                None if quotes == Quotes::Single && rest.starts_with("''") => ('\'', 1),
                None => return Some(Self { text, end: at + 1, quotes, anchors }),
            };
            text.push(letter);
            at += 1 + length;
            anchors.push((text.len(), at));
        }
    }

    /// Converts a link in [`Quoted::text`] to a link in the source.
    pub(super) fn in_source(&self, mut link: Link) -> Link {
        link.range = self.position(link.range.start)..self.position(link.range.end);
        link.spelling.quotes.push(self.quotes);
        link
    }

    fn position(&self, offset: usize) -> usize {
        let next = self.anchors.partition_point(|(in_text, _)| *in_text <= offset);
        let (in_text, in_source) = self.anchors[next - 1];
        in_source + offset - in_text
    }
}

/// The character that the text after a backslash stands for, and the length of that text.
fn unescape(rest: &str) -> Option<(char, usize)> {
    let number = |start: usize, digits: usize| {
        u32::from_str_radix(rest.get(start..start + digits)?, 16).ok()
    };
    let code = |digits| Some((char::from_u32(number(1, digits)?)?, 1 + digits));
    let surrogates = || {
        let low = number(7, 4).filter(|_| rest.get(5..7) == Some("\\u"))?;
        let units = [number(1, 4)? as u16, low as u16];
        Some((char::decode_utf16(units).next()?.ok()?, 11))
    };
    let first = rest.chars().next()?;
    let known = match first {
        'n' => Some(('\n', 1)),
        'r' => Some(('\r', 1)),
        't' => Some(('\t', 1)),
        'x' => code(2),
        'u' => code(4).or_else(surrogates),
        'U' => code(8),
        _ => None,
    };
    Some(known.unwrap_or((first, first.len_utf8())))
}
