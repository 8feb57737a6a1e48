//! Names of phexts.

/// The phext that a request uses if it names no phext.
pub const DEFAULT_PHEXT: &str = "index";
/// Maximum length of a name, in bytes.
pub const PHEXT_NAME_BYTES_MAX: usize = 200;

/// A valid name of a phext: 1 to 200 bytes without `/`, `\`, `..` and control characters. Keys rely
/// on names without NUL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct PhextName(String);

/// Why a text is not a valid name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PhextNameError {
    /// The text looks like an attempt to access other directories. Routers answer 403 instead of
    /// 400.
    #[error("Forbidden: Invalid phext path")]
    Traversal,
    /// The text is malformed.
    #[error("malformed phext name: {fault}")]
    Invalid { fault: PhextNameFault },
}

/// Why a name is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PhextNameFault {
    #[error("it is empty")]
    Empty,
    /// The name is longer than [`PHEXT_NAME_BYTES_MAX`].
    #[error("it has {bytes} bytes, more than {PHEXT_NAME_BYTES_MAX}")]
    TooLong {
        /// The length in bytes.
        bytes: usize,
    },
    /// The name contains a control character.
    #[error("it holds a control character")]
    Control,
}

impl PhextName {
    /// Checks a name.
    ///
    /// # Errors
    /// [`PhextNameError::Traversal`] if the text contains `/`, `\` or `..`. Otherwise
    /// [`PhextNameError::Invalid`] if it is empty, too long, or contains control characters.
    pub fn parse(text: &str) -> Result<Self, PhextNameError> {
        if text.contains(['/', '\\']) || text.contains("..") {
            return Err(PhextNameError::Traversal);
        }
        let fault = if text.is_empty() {
            PhextNameFault::Empty
        } else if text.len() > PHEXT_NAME_BYTES_MAX {
            PhextNameFault::TooLong { bytes: text.len() }
        } else if text.contains(char::is_control) {
            PhextNameFault::Control
        } else {
            return Ok(Self(text.to_owned()));
        };
        Err(PhextNameError::Invalid { fault })
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Converts the name to a string without copying it.
    #[must_use]
    pub fn into_string(self) -> String {
        self.0
    }
}

impl Default for PhextName {
    fn default() -> Self {
        Self(DEFAULT_PHEXT.to_owned())
    }
}

impl AsRef<str> for PhextName {
    fn as_ref(&self) -> &str {
        &self.0
    }
}
