//! Tells from its contents whether a new version of a file looks like an accident.

use crate::merge;

/// Number of bytes at the beginning of a file that are searched for control characters.
const SAMPLE_BYTES: usize = 1_024;
/// The beginnings of UTF-16 and of common binary formats, with their offsets.
const SIGNATURES: [(usize, &[u8]); 18] = [
    (0, b"\xff\xfe"),
    (0, b"\xfe\xff"),
    (0, b"\x89PNG"),
    (0, b"\xff\xd8\xff"),
    (0, b"GIF8"),
    (0, b"II*\0"),
    (0, b"MM\0*"),
    (0, b"%PDF"),
    (0, b"PK\x03\x04"),
    (0, b"\x1f\x8b"),
    (0, b"\xd0\xcf\x11\xe0"),
    (0, b"SQLite"),
    (0, b"RIFF"),
    (0, b"OggS"),
    (0, b"fLaC"),
    (0, b"ID3"),
    (0, b"\x1a\x45\xdf\xa3"),
    (4, b"ftyp"),
];

/// How a file has lost its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("was emptied")]
    Emptied,
    #[error("was filled with zeros")]
    Zeroed,
    #[error("was replaced by unreadable bytes")]
    Unreadable,
    #[error("was set back to an earlier version")]
    SetBack,
}

impl Damage {
    /// Judges the contents that replace another version. `is_earlier` says that the file has had
    /// them before.
    pub(crate) fn of(contents: &[u8], was_readable: bool, is_earlier: bool) -> Option<Self> {
        match (was_readable, is_readable(contents)) {
            _ if merge::is_blank(contents) => Some(Self::Emptied),
            _ if contents.iter().all(|byte| *byte == 0) => Some(Self::Zeroed),
            (true, false) => Some(Self::Unreadable),
            // The earlier version repairs the file.
            (false, true) => None,
            _ => is_earlier.then_some(Self::SetBack),
        }
    }
}

/// Whether a file is a text in any encoding, or begins like a known format.
pub fn is_readable(contents: &[u8]) -> bool {
    let sample = &contents[..contents.len().min(SAMPLE_BYTES)];
    let has_signature = |(offset, signature): &(usize, &[u8])| {
        sample.get(*offset..).is_some_and(|rest| rest.starts_with(signature))
    };
    let is_control = |byte: &&u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    let controls = sample.iter().filter(is_control).count();
    match () {
        () if SIGNATURES.iter().any(has_signature) => true,
        () if merge::is_blank(contents) || contents.contains(&0) => false,
        () if str::from_utf8(contents).is_ok() => 4 * controls < sample.len(),
        // One in nine random bytes is a control character.
        () => controls == 0 && sample.iter().any(u8::is_ascii_whitespace),
    }
}
