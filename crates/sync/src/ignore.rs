//! The ignore file, in the syntax of `.gitignore`. It applies to files and to scrolls.

use ranch_platform::text_file;

use crate::error::SyncError;
use crate::names::{self, Naming};
use crate::patterns::Patterns;

/// Temporary files of editors and operating systems, and the marker of a vault. These rules come
/// first, so `!` overrides them.
const DEFAULTS: &str = r".DS_Store
._*
Thumbs.db
desktop.ini
lost+found/
*~
.*.sw[a-p]
.#*
\#*#
~$*
.~lock.*#
.goutputstream-*
*___jb_???___
*.crswap
.ranch-vault";

#[derive(Debug)]
pub struct Ignore {
    text: String,
    ignored: Patterns,
    /// The rules with `!` that count as [consent](crate::consent), without their `!`.
    included: Patterns,
}

impl Ignore {
    /// If the disk ignores case, so do the rules. Otherwise, a scroll could change the case of an
    /// ignored folder, and the next scan would upload the folder.
    pub fn parse(file: &[u8], naming: Naming) -> Result<Self, SyncError> {
        let invalid = |line, reason| SyncError::IgnoreFile { line, reason };
        let text = text_file::decode_marked(file).map_err(|error| invalid(1, error.to_string()))?;
        let mut first_error = None;
        let ignored =
            Patterns::parse(DEFAULTS.lines().chain(text.lines()), naming, |at, reason| {
                first_error.get_or_insert(invalid(at + 1 - DEFAULTS.lines().count(), reason));
            });
        if let Some(error) = first_error {
            return Err(error);
        }
        let exceptions = text.lines().filter_map(|line| line.strip_prefix('!'));
        let included = Patterns::parse(exceptions.filter(|it| is_specific(it)), naming, |_, _| {});
        let too_large = |error: ignore::Error| invalid(1, error.to_string());
        let (ignored, included) = (ignored.map_err(too_large)?, included.map_err(too_large)?);
        Ok(Self { text: text.into_owned(), ignored, included })
    }

    /// Whether a file, or one of its folders, is ignored.
    pub fn contains(&self, path: &str) -> bool {
        names::folders_of(path).any(|folder| self.matches(folder, true))
            || self.matches(path, false)
    }

    /// Whether an entry is ignored, given that its folders are not.
    pub fn matches(&self, path: &str, is_folder: bool) -> bool {
        self.ignored.lists(path, is_folder)
    }

    /// Whether a rule with `!` asks for this entry in particular.
    pub(crate) fn includes(&self, path: &str, is_folder: bool) -> bool {
        self.included.lists(path, is_folder)
    }
}

impl PartialEq for Ignore {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// Whether a pattern has a hidden name, or ends with a name without `*`. People write `!*/` or
/// `!*.json` without thinking of secrets or programs.
fn is_specific(pattern: &str) -> bool {
    let pattern = pattern.trim_end().trim_end_matches('/');
    let pattern = pattern.strip_prefix("./").unwrap_or(pattern);
    names::is_hidden(pattern) || !names::file_name(pattern).contains('*')
}
