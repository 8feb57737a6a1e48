//! The error for a malformed database key, or for a malformed coordinate within one.

/// Why bytes are not a key of the expected kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key is too short.
    #[error("the key ends within its {part}")]
    Truncated {
        /// The incomplete part.
        part: &'static str,
    },
    /// The key is too long.
    #[error("the key has bytes after its {part}")]
    Overlong {
        /// The last part.
        part: &'static str,
    },
    /// A string is not UTF-8.
    #[error("the {part} in the key is not UTF-8")]
    NotUtf8 { part: &'static str },
    /// An unexpected or unknown kind.
    #[error("a key of kind {found:#04x} where {expected} was expected")]
    Kind {
        expected: &'static str,
        /// The actual kind.
        found: u8,
    },
    /// The group in a log key is not a valid group number.
    #[error("the group in the key is too large")]
    GroupTooLarge,
    /// Invalid encoding of a coordinate.
    #[error("malformed coordinate in a key: {fault}")]
    Coordinate {
        /// What is malformed.
        fault: &'static str,
    },
}
