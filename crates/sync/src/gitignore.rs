//! The `.gitignore` files of a folder, and the files that they leave out.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind};
use std::sync::LazyLock;

use ranch_platform::text_file;

use crate::local::Local;
use crate::names::{self, GITIGNORE_FILE, Naming};
use crate::patterns::{self, Patterns};
use crate::selection::Selection;

/// Maximum bytes of a `.gitignore`, which anybody who may write scrolls can create.
pub const BYTES_MAX: u64 = 1 << 20;
/// Visible names that commonly hold secrets, if a `.gitignore` lists them.
const SENSITIVE_NAMES: &str = "
    *.env *.env.* env.json env.y*ml env.sh *.tfstate *.tfstate.* *.tfvars *.tfvars.json
    secret secrets secret[._-]* secrets[._-]* *[._-]secret *[._-]secrets *[._-]secret[._-]*
    *[._-]secrets[._-]* *credentials *credentials[._-]* credential.* creds creds.*
    password passwords password.* passwords.* *passwd token token.* tokens.json
    *[._-]token *[._-]token.* *apikey* *api[_-]key* keys.json *[._-]key.json auth.json
    *service*account*.json *kubeconfig* cookies.txt id_rsa id_dsa id_ecdsa id_ed25519
    *.pem *.key *.p8 *.p12 *.pfx *.ppk *.jks *.keystore *.kdbx *.ovpn
    database.yml local_settings.py local.settings.json local.properties wp-config.php";

#[expect(clippy::expect_used, reason = "the list is a constant, and the tests use it")]
static SENSITIVE: LazyLock<Patterns> = LazyLock::new(|| {
    let naming = Naming { ignores_case: true, is_windows: false };
    Patterns::parse(SENSITIVE_NAMES.split_whitespace(), naming, |_, _| {}).expect("it is short")
});

/// The `.gitignore` of each folder, by the folder's path, which is empty or ends with `/`.
#[derive(Debug, Default)]
pub struct Gitignores(BTreeMap<String, Gitignore>);

impl Gitignores {
    /// Adds the file at this path, if it is a `.gitignore`.
    pub fn add(&mut self, path: &str, naming: Naming, read: impl FnOnce() -> io::Result<Vec<u8>>) {
        if let Some(folder) = folder_of(path) {
            self.0.insert(folder.to_owned(), Gitignore::parse(read(), naming));
        }
    }

    /// Reads the files that apply to a path. Git reads none inside an ignored folder.
    pub(crate) fn load(&mut self, local: &impl Local, path: &str, enters_ignored: bool) {
        for folder in folders_with_slash(path) {
            if !self.0.contains_key(folder) {
                if !enters_ignored && self.ignores(folder.trim_end_matches('/'), true) {
                    return;
                }
                self.0.insert(folder.to_owned(), Gitignore::read(local, folder));
            }
        }
    }

    /// Reads the selected files again, and returns whether one has changed.
    pub(crate) fn refresh(&mut self, local: &impl Local, selection: &Selection) -> bool {
        let mut has_changed = false;
        for (folder, known) in &mut self.0 {
            if selection.contains(&format!("{folder}{GITIGNORE_FILE}")) {
                has_changed |= known.update(Gitignore::read(local, folder));
            }
        }
        has_changed
    }

    pub(crate) fn get(&self, folder: &str) -> Option<&Gitignore> {
        self.0.get(folder)
    }

    /// The file itself or its outermost folder, if git ignores it.
    pub(crate) fn ignored_entry<'a>(&self, path: &'a str) -> Option<&'a str> {
        names::prefixes_of(path).find(|entry| self.ignores(entry, *entry != path))
    }

    /// The listed file or folder, if the file is owner-only or commonly holds secrets.
    pub fn sensitive_entry<'a>(&self, path: &'a str, is_owner_only: bool) -> Option<&'a str> {
        let entry = names::prefixes_of(path).find(|entry| self.any_lists(entry, *entry != path))?;
        let has_name = || [entry, path].iter().any(|it| SENSITIVE.lists(it, false));
        (is_owner_only || has_name()).then_some(entry)
    }

    /// As in git, the innermost file with a matching pattern decides.
    fn ignores(&self, entry: &str, is_folder: bool) -> bool {
        let verdict = |folder: &str| self.get(folder)?.verdict(&entry[folder.len()..], is_folder);
        folders_with_slash(entry).rev().find_map(verdict) == Some(true)
    }

    /// For secrets, an inner file cannot take back what an outer one lists, because it may have
    /// come from the ranch.
    pub(crate) fn any_lists(&self, entry: &str, is_folder: bool) -> bool {
        folders_with_slash(entry).any(|folder| {
            self.get(folder).is_some_and(|it| it.lists(&entry[folder.len()..], is_folder))
        })
    }
}

/// The folder to which a file applies, if the file is a `.gitignore` in any spelling.
pub fn folder_of(path: &str) -> Option<&str> {
    let name = names::file_name(path);
    let is_gitignore = names::is_hidden(name) && names::canonical(name) == GITIGNORE_FILE;
    is_gitignore.then(|| &path[..path.len() - name.len()])
}

/// The empty path, `a/` and `a/b/` for `a/b/c`.
fn folders_with_slash(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    [""].into_iter().chain(names::folders_of(path).map(|folder| &path[..=folder.len()]))
}

#[derive(Debug)]
pub struct Gitignore {
    lines: Vec<String>,
    /// `None` if the file is unusable. It then lists every hidden or sensitive file.
    patterns: Option<Patterns>,
    naming: Naming,
}

impl Gitignore {
    /// Reads the file of a folder, whose path is empty or ends with `/`.
    pub fn read(local: &impl Local, folder: &str) -> Self {
        Self::parse(local.read_gitignore(folder), local.naming())
    }

    pub fn parse(file: io::Result<Vec<u8>>, naming: Naming) -> Self {
        let lines = match file {
            Ok(file) if file.len() as u64 <= BYTES_MAX => lines_of(&file),
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            _ => return Self { lines: vec!["*".to_owned()], patterns: None, naming },
        };
        let patterns = Patterns::parse(lines.iter().map(String::as_str), naming, |_, _| {}).ok();
        Self { lines, patterns, naming }
    }

    /// Replaces the file by a later version, and returns whether that differs.
    pub fn update(&mut self, later: Self) -> bool {
        std::mem::replace(self, later) != *self
    }

    pub fn lists(&self, path: &str, is_folder: bool) -> bool {
        self.patterns.as_ref().is_none_or(|patterns| patterns.lists(path, is_folder))
    }

    fn verdict(&self, path: &str, is_folder: bool) -> Option<bool> {
        self.patterns.as_ref()?.verdict(path, is_folder)
    }

    /// Whether another version of the file stops listing one of these files and folders, or adds
    /// an exception for one.
    pub fn releases_any<'a>(
        &self,
        other: &[u8],
        mut entries: impl Iterator<Item = (&'a str, bool)>,
    ) -> bool {
        let other = Self::parse(Ok(other.to_vec()), self.naming);
        entries.any(|(entry, is_folder)| {
            let (old, new) = (self.verdict(entry, is_folder), other.verdict(entry, is_folder));
            old != new && (old == Some(true) || new == Some(false))
        })
    }

    /// The patterns whose matches another version of the file may no longer list: those that it
    /// lacks, and the exceptions that it adds or moves behind other patterns.
    pub fn weakened_by(&self, other: &[u8]) -> Vec<String> {
        if self.lines.is_empty() {
            return Vec::new();
        }
        let other = lines_of(other);
        let (old, new) = (last_positions(&self.lines), last_positions(&other));
        let patterns = || old.iter().filter(|(line, _)| !line.starts_with('!'));
        let lacking = patterns().map(|(line, _)| *line).filter(|line| !new.contains_key(line));
        let stronger = new.iter().filter_map(|(line, now)| {
            let (exception, before) = (line.strip_prefix('!')?, old.get(line));
            let has_passed =
                |(other, at): (_, &usize)| Some(at) > before && new.get(other) < Some(now);
            (before.is_none() || patterns().any(has_passed)).then_some(exception)
        });
        lacking.chain(stronger).map(str::to_owned).collect()
    }
}

impl PartialEq for Gitignore {
    fn eq(&self, other: &Self) -> bool {
        self.lines == other.lines
    }
}

/// The patterns of a file. A comment in another encoding does not spoil them.
fn lines_of(file: &[u8]) -> Vec<String> {
    let text = text_file::decode_marked(file).unwrap_or_else(|_| String::from_utf8_lossy(file));
    let lines =
        text.trim_start_matches('\u{feff}').lines().filter(|line| patterns::is_pattern(line));
    lines.map(|line| line.trim_end().to_owned()).collect()
}

fn last_positions(lines: &[String]) -> HashMap<&str, usize> {
    lines.iter().map(String::as_str).zip(0..).collect()
}
