//! The ignore file, in the syntax of `.gitignore`. It applies to files and to scrolls.

use std::sync::LazyLock;

use ranch_api::secrets::Secrets;
use ranch_platform::text_file;

use crate::error::SyncError;
use crate::name_table::TABLE;
use crate::names::{self, IGNORE_FILE, Naming};
use crate::patterns::{self, Patterns};

/// The temporary files, for disks that respect case and that ignore it. These rules come first, so
/// `!` overrides them.
static DEFAULTS: [LazyLock<Patterns>; 2] = [
    LazyLock::new(|| Patterns::built_in(TABLE.temporary.iter().map(String::as_str), false)),
    LazyLock::new(|| Patterns::built_in(TABLE.temporary.iter().map(String::as_str), true)),
];

#[derive(Debug)]
pub struct Ignore {
    text: String,
    defaults: &'static Patterns,
    ignored: Patterns,
    /// The rules with `!` that name an entry in particular, without their `!`.
    included: Patterns,
    /// The rules with `!` whose last name has no wildcard, without their `!`.
    named: Patterns,
    /// All rules with `!`, without their `!`.
    exceptions: Patterns,
    /// The file's rules without `!`.
    exclusions: Patterns,
}

impl Ignore {
    /// If the disk ignores case, so do the rules. Otherwise, a scroll could change the case of an
    /// ignored folder, and the next scan would upload the folder.
    pub fn parse(file: &[u8], naming: Naming) -> Result<Self, SyncError> {
        let invalid = |line, reason| SyncError::IgnoreFile { line, reason };
        let text =
            text_file::decode_contents(file).map_err(|error| invalid(1, error.to_string()))?;
        if text.contains('\0') {
            return Err(invalid(1, "the file is not text; save it as UTF-8".to_owned()));
        }
        let mut first_error = None;
        let ignored = Patterns::parse(patterns::lines(&text), naming, |at, reason| {
            first_error.get_or_insert(invalid(at + 1, reason));
        });
        if let Some(error) = first_error {
            return Err(error);
        }
        let too_large = |error: ignore::Error| invalid(1, error.to_string());
        let select = |pick: fn(&str) -> Option<&str>| {
            let lines = patterns::lines(&text).map(|line| pick(line).unwrap_or_default());
            Patterns::parse(lines, naming, |_, _| {}).map_err(too_large)
        };
        Ok(Self {
            defaults: &DEFAULTS[usize::from(naming.ignores_case)],
            ignored: ignored.map_err(too_large)?,
            included: select(|line| line.strip_prefix('!').filter(|it| is_specific(it)))?,
            named: select(|line| line.strip_prefix('!').filter(|it| patterns::ends_with_name(it)))?,
            exceptions: select(|line| line.strip_prefix('!').filter(|it| it.trim_end() != "*/"))?,
            exclusions: select(|line| (!line.starts_with('!')).then_some(line))?,
            text: text.to_string(),
        })
    }

    /// Whether a rule with `!` asks for a file, although another rule leaves out `entry`, which is
    /// the file or one of its folders.
    ///
    /// In an allow list such as `*` and `!*.json`, the `!` only takes back the other rule. There, a
    /// rule must name the entry, or something in it.
    fn overrides(&self, path: &str, entry: &str) -> bool {
        names::prefixes_of(path).any(|it| {
            let is_folder = it != path;
            self.exceptions.lists(it, is_folder)
                && (!self.exclusions.lists(it, is_folder)
                    || (it.len() >= entry.len() && self.includes(it, is_folder)))
        })
    }

    /// The secrets that keep a file from being uploaded. Only a rule that names the file itself
    /// waives any: a user who releases a folder or `*.md` does not think of credentials.
    pub fn secrets_for(&self, path: &str, all: &Secrets) -> Secrets {
        if self.named.lists(path, false) { all.without_guesses() } else { all.clone() }
    }

    /// Whether a file, or one of its folders, is ignored.
    pub fn contains(&self, path: &str) -> bool {
        names::folders_of(path).any(|folder| self.matches(folder, true))
            || self.matches(path, false)
    }

    /// Whether an entry is ignored, given that its folders are not.
    pub fn matches(&self, path: &str, is_folder: bool) -> bool {
        let found = self.ignored.find(path, is_folder);
        found.map_or_else(|| self.defaults.lists(path, is_folder), |(is_listed, _)| is_listed)
    }

    /// Whether an entry has the name of a temporary one.
    pub fn is_temporary(&self, path: &str, is_folder: bool) -> bool {
        self.defaults.lists(path, is_folder)
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The file or the outermost folder that the owner's rules list, with its rule.
    pub(crate) fn listing<'a>(&self, path: &'a str) -> Option<(&'a str, String)> {
        names::prefixes_of(path).find_map(|entry| {
            let (_, index) = self.ignored.find(entry, entry != path).filter(|found| found.0)?;
            Some((entry, self.cite(index)?))
        })
    }

    /// The built-in rule that ignores a file or one of its folders.
    pub(crate) fn default_against(&self, path: &str) -> Option<String> {
        let entry = names::prefixes_of(path).find(|entry| self.matches(entry, *entry != path))?;
        let (_, index) = self.defaults.find(entry, entry != path)?;
        Some(format!("built in:{}", TABLE.temporary.get(index)?))
    }

    /// The rule with `!` that matches a file or one of its folders.
    pub(crate) fn rule_for(&self, path: &str) -> Option<String> {
        let found = names::prefixes_of(path).filter_map(|it| self.exceptions.find(it, it != path));
        self.cite(found.last()?.1)
    }

    fn cite(&self, index: usize) -> Option<String> {
        let line = patterns::lines(&self.text).nth(index)?;
        Some(format!("{IGNORE_FILE}:{}:{line}", index + 1))
    }

    /// Whether the owner has released a file that is left out because of `entry`, which is the file
    /// or one of its folders. A hidden file needs a rule that names it or one of its folders.
    pub(crate) fn releases(&self, path: &str, entry: &str) -> bool {
        if !names::is_hidden(names::gitignore_folder(path).unwrap_or(path)) {
            self.overrides(path, entry)
        } else if names::is_hidden(entry) {
            self.first_without_consent(path, |it| it == entry).is_none()
        } else {
            self.names(path, entry)
        }
    }

    /// Whether a rule with `!` names `entry`, or something between it and the file.
    pub(crate) fn names(&self, path: &str, entry: &str) -> bool {
        names::prefixes_of(path).any(|it| it.len() >= entry.len() && self.includes(it, it != path))
    }

    /// The first folder of a path, or the file itself, that `is_guarded` and that no rule includes.
    ///
    /// The rule must match the last hidden name of the guarded entry, or something below that name.
    /// So `!.vscode/` includes `.vscode/mcp.json`, but `!notes/` does not include `notes/.env`.
    pub(crate) fn first_without_consent<'a>(
        &self,
        path: &'a str,
        is_guarded: impl Fn(&str) -> bool,
    ) -> Option<&'a str> {
        let mut last_hidden = 0;
        names::prefixes_of(path).find(|entry| {
            if names::is_hidden(names::file_name(entry)) {
                last_hidden = entry.len();
            }
            // A rule that includes the settings of a vault gives no consent to its plugins.
            let is_vault = |it: &str| it.len() < entry.len() && it.ends_with(".obsidian");
            let mut named =
                names::prefixes_of(path).filter(|it| it.len() >= last_hidden && !is_vault(it));
            is_guarded(entry) && !named.any(|it| self.includes(it, it != path))
        })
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
    names::is_hidden(pattern) || !names::file_name(pattern).replace("\\*", "").contains('*')
}
