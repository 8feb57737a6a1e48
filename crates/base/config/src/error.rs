//! Errors of reading a configuration.

use std::fmt;
use std::path::{Path, PathBuf};

/// Why a configuration cannot be used. Every message names the key or file and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read the configuration {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// The text is not TOML, or a value has the wrong type.
    #[error("{location}: {detail}")]
    Malformed {
        /// Where the parser failed.
        location: Location,
        detail: String,
    },
    /// The file is JSON. SQ takes its tenants file with `--config`.
    #[error(
        "the configuration {} is JSON, not TOML; pass a tenants file with `--tenants`",
        path.display()
    )]
    Json { path: PathBuf },
    /// An unknown section or key.
    #[error("{location}: unknown {subject}; {remedy}")]
    Unknown {
        /// The position of the unknown name.
        location: Location,
        /// What is unknown, such as "key `shard` in [cluster]".
        subject: String,
        /// A suggestion.
        remedy: String,
    },
    /// An environment variable whose value does not have the type of its key.
    #[error("invalid value `{value}` of the environment variable {variable}: {detail}")]
    Environment {
        variable: String,
        value: String,
        /// What is wrong with the value.
        detail: String,
    },
    /// A value that breaks a rule.
    #[error("{key} is {value}, but {rule}")]
    Invalid {
        /// Section and key, such as `[cluster] shards`.
        key: String,
        value: String,
        rule: String,
    },
}

/// Whether a text begins like a JSON object, or a list of objects. No TOML document does.
pub(super) fn looks_like_json(text: &str) -> bool {
    let text = text.trim_start();
    text.strip_prefix('[').unwrap_or(text).trim_start().starts_with('{')
}

/// A line of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// `None` if the text did not come from a file.
    pub file: Option<PathBuf>,
    /// Counted from 1; `None` if the parser reported no position.
    pub line: Option<usize>,
}

impl Location {
    /// The line with the byte at `offset` of `text`.
    pub(super) fn at(text: &str, offset: Option<usize>) -> Self {
        let before = |offset: usize| text.as_bytes().iter().take(offset);
        let line = offset.map(|offset| 1 + before(offset).filter(|&&b| b == b'\n').count());
        Self { file: None, line }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.file {
            Some(file) => write!(f, "{}", file.display())?,
            None => f.write_str("configuration")?,
        }
        self.line.map_or(Ok(()), |line| write!(f, " line {line}"))
    }
}

impl ConfigError {
    pub(super) fn from_toml(text: &str, error: &toml::de::Error) -> Self {
        let location = Location::at(text, error.span().map(|span| span.start));
        Self::Malformed { location, detail: error.message().trim().to_owned() }
    }

    /// Adds the name of the file that the text came from.
    pub(super) fn in_file(mut self, path: &Path) -> Self {
        if let Self::Malformed { location, .. } | Self::Unknown { location, .. } = &mut self {
            location.file = Some(path.to_owned());
        }
        self
    }

    pub(super) fn invalid(
        key: impl Into<String>,
        value: impl fmt::Display,
        rule: impl Into<String>,
    ) -> Self {
        Self::Invalid { key: key.into(), value: format!("`{value}`"), rule: rule.into() }
    }
}
