//! How a path is escaped in a link, so that a new path is written like the one that it replaces.

use std::fmt::Write as _;
use std::ops::Range;

use percent_encoding::percent_decode_str;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spelling {
    pub(super) syntax: Syntax,
    /// The strings around the link, from the innermost.
    pub(super) quotes: Vec<Quotes>,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(super) enum Syntax {
    /// Has no escapes.
    Wiki,
    /// A Markdown link. `is_angled` means `<…>`, and `is_ascii` that it encodes other letters.
    Url { is_angled: bool, is_ascii: bool },
    /// The whole path of a scroll, from the root of the vault.
    Path,
    /// The same for a folder, without its last slash.
    Folder,
}

/// The quotes of a string around a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quotes {
    None,
    /// Single quotes of YAML, which are doubled within the string.
    Single,
    /// Single quotes of an expression in a base, with backslashes as escapes.
    Apostrophes,
    Double,
}

impl Spelling {
    pub(super) fn new(syntax: Syntax) -> Self {
        Self { syntax, quotes: Vec::new() }
    }

    pub(super) fn write(&self, path: &str) -> String {
        let Syntax::Url { is_angled, is_ascii } = self.syntax else {
            return self.quotes.iter().fold(path.to_owned(), |text, quotes| quotes.escape(text));
        };
        let (mut url, may_have_entity) = (String::new(), path.contains(';'));
        for letter in path.chars() {
            let is_encoded = match letter {
                '%' | '#' | ':' | '<' | '>' | '[' | ']' | '\\' | '|' | '"' | '`' | '$' => true,
                ' ' | '(' | ')' => !is_angled,
                '&' => may_have_entity,
                '\'' => self.quotes.contains(&Quotes::Single),
                _ => letter.is_control() || (is_ascii && !letter.is_ascii()),
            };
            if is_encoded {
                for byte in letter.encode_utf8(&mut [0; 4]).bytes() {
                    // Writing to a string cannot fail.
                    let _ = write!(url, "%{byte:02X}");
                }
            } else {
                url.push(letter);
            }
        }
        url
    }
}

impl Syntax {
    /// The path of a Markdown link, and its syntax. A malformed encoding counts as plain text.
    pub(super) fn of_destination(url: &str, is_angled: bool) -> (String, Self) {
        let is_escape = |rest: &str| {
            rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
        };
        let is_encoded = url.split('%').skip(1).all(is_escape);
        let decoded = percent_decode_str(url).decode_utf8().ok().filter(|_| is_encoded);
        let path = decoded.as_deref().unwrap_or(url).trim().to_owned();
        let is_ascii = url.is_ascii() && !path.is_ascii();
        (path, Self::Url { is_angled, is_ascii })
    }
}

impl Quotes {
    /// The quotes that are open after a part of a line of YAML.
    pub(super) fn after(mut self, line: &str, part: Range<usize>) -> Self {
        let (bytes, mut at) = (line.as_bytes(), part.start);
        while at < part.end {
            // An apostrophe within a word begins no string.
            let begins_value = || {
                let before = bytes[..at].trim_ascii_end().last();
                before.is_none_or(|byte| b":-[{,".contains(byte))
            };
            match (self, &bytes[at..]) {
                (Self::Single, [b'\'', b'\'', ..]) | (Self::Double, [b'\\', ..]) => at += 1,
                (Self::Single, [b'\'', ..]) | (Self::Double, [b'"', ..]) => self = Self::None,
                (Self::None, [b'\'', ..]) if begins_value() => self = Self::Single,
                (Self::None, [b'"', ..]) if begins_value() => self = Self::Double,
                _ => {}
            }
            at += 1;
        }
        self
    }

    fn escape(self, text: String) -> String {
        match self {
            Self::None => text,
            Self::Apostrophes => text.replace('\\', r"\\").replace('\'', r"\'"),
            Self::Single => text.replace('\'', "''"),
            Self::Double => text.replace('\\', r"\\").replace('"', "\\\""),
        }
    }

    pub(super) fn unescape(self, text: String) -> String {
        match self {
            Self::None => text,
            Self::Apostrophes => text.replace(r"\'", "'").replace(r"\\", "\\"),
            Self::Single => text.replace("''", "'"),
            Self::Double => text.replace("\\\"", "\"").replace(r"\\", "\\"),
        }
    }
}
