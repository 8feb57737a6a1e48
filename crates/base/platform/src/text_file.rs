//! Decodes text files as editors and shells save them: in UTF-8 or UTF-16, with or without a byte
//! order mark. Everything that people edit is read with this module: `ranch.toml`, tenants files,
//! key files, and texts to import.

use std::borrow::Cow;

/// The byte order mark of UTF-8, which some editors write.
pub const UTF8_MARK: &[u8] = b"\xEF\xBB\xBF";

/// Why a file is not a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextFileError {
    /// The file has no byte order mark of another encoding, and is not valid UTF-8.
    #[error("it is not UTF-8 at byte {offset}; save it as UTF-8")]
    NotUtf8 {
        /// Offset of the first invalid byte.
        offset: usize,
    },
    /// The file looks like UTF-16, but is not valid UTF-16.
    #[error("it looks like UTF-16, but is damaged; save it as UTF-8")]
    NotUtf16,
}

/// An encoding of UTF-16.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Utf16 {
    /// The low byte comes first, as on Windows.
    LittleEndian,
    /// The high byte comes first.
    BigEndian,
}

impl Utf16 {
    /// The encoding whose byte order mark a file begins with; `None` without such a mark.
    #[must_use]
    pub fn marked(text: &[u8]) -> Option<Self> {
        match text {
            [0xFF, 0xFE, ..] => Some(Self::LittleEndian),
            [0xFE, 0xFF, ..] => Some(Self::BigEndian),
            _ => None,
        }
    }

    /// Detects UTF-16 in a file that has no byte order mark and begins with an ASCII character.
    fn unmarked(text: &[u8]) -> Option<Self> {
        match text {
            [first, 0, ..] if *first != 0 => Some(Self::LittleEndian),
            [0, second, ..] if *second != 0 => Some(Self::BigEndian),
            _ => None,
        }
    }

    fn decode(self, text: &[u8]) -> Result<String, TextFileError> {
        let (units, rest) = text.as_chunks::<2>();
        let units = units.iter().map(|&unit| match self {
            Self::LittleEndian => u16::from_le_bytes(unit),
            Self::BigEndian => u16::from_be_bytes(unit),
        });
        let decoded: Result<String, _> = char::decode_utf16(units).collect();
        match decoded {
            Ok(text) if rest.is_empty() => Ok(text),
            _ => Err(TextFileError::NotUtf16),
        }
    }
}

/// Decodes a file that begins with an ASCII character, as settings and keys do, and removes its
/// byte order mark.
pub fn decode(text: &[u8]) -> Result<Cow<'_, str>, TextFileError> {
    match Utf16::unmarked(text) {
        Some(encoding) => encoding.decode(text).map(Cow::Owned),
        None => decode_marked(text),
    }
}

/// Decodes a file that may begin with any character, also with NUL, and removes its byte order
/// mark. UTF-16 is recognized only by its mark.
pub fn decode_marked(text: &[u8]) -> Result<Cow<'_, str>, TextFileError> {
    if let Some(encoding) = Utf16::marked(text) {
        return encoding.decode(&text[2..]).map(Cow::Owned);
    }
    let mark = if text.starts_with(UTF8_MARK) { UTF8_MARK.len() } else { 0 };
    let text = std::str::from_utf8(&text[mark..]);
    text.map(Cow::Borrowed)
        .map_err(|error| TextFileError::NotUtf8 { offset: mark + error.valid_up_to() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "[Grüße]\r\n🐎";

    fn utf16(mark: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("{mark}{TEXT}").encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn decodes_all_encodings_with_and_without_marks() {
        let marked = format!("\u{feff}{TEXT}");
        assert_eq!(decode(TEXT.as_bytes()).unwrap(), TEXT);
        assert_eq!(decode(marked.as_bytes()).unwrap(), TEXT);
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(decode(&utf16("\u{feff}", bytes)).unwrap(), TEXT);
            assert_eq!(decode(&utf16("", bytes)).unwrap(), TEXT);
            assert_eq!(decode_marked(&utf16("\u{feff}", bytes)).unwrap(), TEXT);
        }
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode_marked(b"a\0b\0").unwrap(), "a\0b\0");
        // Only one mark is removed.
        assert_eq!(decode_marked("\u{feff}\u{feff}x".as_bytes()).unwrap(), "\u{feff}x");
    }

    #[test]
    fn damaged_files_are_errors() {
        assert_eq!(decode(b"ab\xff"), Err(TextFileError::NotUtf8 { offset: 2 }));
        assert_eq!(decode(b"\xEF\xBB\xBFa\xff"), Err(TextFileError::NotUtf8 { offset: 4 }));
        assert_eq!(decode(b"\xff\xfea"), Err(TextFileError::NotUtf16));
        assert_eq!(decode(b"\xff\xfe\x00\xd8"), Err(TextFileError::NotUtf16));
    }
}
