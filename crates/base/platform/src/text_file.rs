//! Decodes text files as editors and shells save them: in UTF-8, or in UTF-16 with a byte order
//! mark. Everything that people edit is read with this module: `ranch.toml`, tenants files, key
//! files, and texts to import. No result has the mark.

use std::borrow::Cow;
use std::path::Path;
use std::{fs, io};

use encoding_rs::{Encoding, UTF_8};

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
    /// The file has the byte order mark of UTF-16, but is not valid UTF-16.
    #[error("it looks like UTF-16, but is damaged; save it as UTF-8")]
    NotUtf16,
    /// Settings or a key contain NUL.
    #[error("it has NUL bytes, as UTF-16 without a byte order mark does; save it as UTF-8")]
    Nul,
}

/// Decodes a text that may contain any character.
pub fn decode_contents(bytes: &[u8]) -> Result<Cow<'_, str>, TextFileError> {
    match UTF_8.decode(bytes) {
        (text, _, false) => Ok(text),
        (_, encoding, true) if encoding == UTF_8 => {
            Err(TextFileError::NotUtf8 { offset: Encoding::utf8_valid_up_to(bytes) })
        }
        _ => Err(TextFileError::NotUtf16),
    }
}

/// Decodes settings or a key, which never contain NUL.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextFileError> {
    let text = decode_contents(bytes)?;
    if text.contains('\0') { Err(TextFileError::Nul) } else { Ok(text) }
}

/// Decodes a text, and replaces what is invalid with U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Reads and [decodes](decode) a file with settings or a key.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(decode(&fs::read(path)?).map_err(io::Error::other)?.into_owned())
}

/// The length of the byte order mark with which a file begins; 0 if it has none.
#[must_use]
pub fn mark_bytes(bytes: &[u8]) -> usize {
    Encoding::for_bom(bytes).map_or(0, |(_, length)| length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "[Grüße]\r\n🐎";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn the_mark_names_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        assert_eq!(decode(TEXT.as_bytes()).unwrap(), TEXT);
        assert_eq!(decode(marked.as_bytes()).unwrap(), TEXT);
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(decode(&utf16(&marked, bytes)).unwrap(), TEXT);
            assert_eq!(decode(&utf16("[cluster]", bytes)), Err(TextFileError::Nul));
        }
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode_contents(b"a\0b\0").unwrap(), "a\0b\0");
        // Only one mark is removed.
        assert_eq!(decode("\u{feff}\u{feff}x".as_bytes()).unwrap(), "\u{feff}x");
    }

    #[test]
    fn damaged_files_are_errors() {
        assert_eq!(decode(b"ab\xff"), Err(TextFileError::NotUtf8 { offset: 2 }));
        assert_eq!(decode(b"\xEF\xBB\xBFa\xff"), Err(TextFileError::NotUtf8 { offset: 4 }));
        assert_eq!(decode(b"\xff\xfea"), Err(TextFileError::NotUtf16));
        assert_eq!(decode(b"\xff\xfe\x00\xd8"), Err(TextFileError::NotUtf16));
    }
}
