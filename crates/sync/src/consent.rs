//! The files that cross only with the consent of the folder's owner: private files, and programs.
//!
//! Consent is a rule with `!` in the ignore file, which is never synced. So nobody who can only
//! write scrolls can give it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use crate::gitignore::{self, Gitignore, Gitignores};
use crate::ignore::Ignore;
use crate::local::{Local, Scan, Surroundings};
use crate::names::{self, Naming};
use crate::patterns::{self, Patterns};
use crate::report::Problem;
use crate::selection::Selection;

/// Files and folders that commonly hold secrets. They are neither uploaded nor downloaded.
const PRIVATE: &str = "
    .env .env[._-]* .*.env .envrc !.env.example !.env.sample !.env.template
    .secret* .credentials* .netrc .npmrc .pypirc .pgpass .git-credentials .*_history
    .htpasswd .vault-token .s3cfg .my.cnf .dev.vars .yarnrc.yml
    .ssh .gnupg .aws .azure .kube .docker
    **/.config/gh **/.config/gcloud **/.config/rclone **/.config/ranch
    .mcp.json .claude.json **/.*/mcp.json **/.*/settings.local.json
    **/.*/plugins/*/* !**/.*/plugins/*/main.js !**/.*/plugins/*/manifest.json
    !**/.*/plugins/*/styles.css";

/// Places from which programs are started without a question. The sync uploads them, but changes
/// nothing in them. A vault can give its folder `.obsidian` any hidden name.
const PROGRAMS: &str = "
    **/.*/plugins **/.*/community-plugins.json
    .vscode .idea .zed .devcontainer .devcontainer.json .cargo
    .claude .codex .cursor .gemini .kiro .opencode .windsurf
    **/.*/hooks .githooks .husky .pre-commit-config.yaml .gitconfig **/.github/workflows
    .bashrc .bash_profile .profile .zshrc .zshenv .zprofile .vimrc **/.config/autostart
    .bin .venv **/.local/bin";

/// Visible places in which editors look for executable files, and start them.
const TOOLS: &str = "node_modules venv **/bin/python* gradlew mvnw";

#[expect(clippy::expect_used, reason = "the lists are constants, and the tests use them")]
static LISTS: LazyLock<[Patterns; 3]> = LazyLock::new(|| {
    [PRIVATE, PROGRAMS, TOOLS].map(|list| {
        let parsed = Patterns::parse(list.split_whitespace(), Naming::default(), |_, _| {});
        parsed.expect("the list is short")
    })
});

/// What the folder's own files say about which of its files are private.
#[derive(Debug)]
pub struct Consent {
    /// The name of the folder, with a `/`, if it is hidden. It counts as a part of each path.
    hidden_root: String,
    /// The `.gitignore` files above the folder, each with the path from there to the folder.
    outer: Vec<(String, Gitignore)>,
    pub inner: Gitignores,
    /// The new files that a `.gitignore` leaves out, each with the length of its listed prefix.
    pub gitignored: BTreeMap<String, usize>,
    /// The files of the folder that are private and lack consent.
    left_out: BTreeSet<String>,
}

impl Consent {
    pub fn new(local: &impl Local) -> Self {
        let Surroundings { name, gitignores } = local.surroundings();
        let parse = |(path, file)| (path, Gitignore::parse(file, local.naming()));
        Self {
            hidden_root: if names::is_hidden(&name) { name + "/" } else { String::new() },
            outer: gitignores.into_iter().map(parse).collect(),
            inner: Gitignores::default(),
            gitignored: BTreeMap::new(),
            left_out: BTreeSet::new(),
        }
    }

    /// Reads the `.gitignore` files that apply to a path. The questions about a path need them.
    pub fn prepare(&mut self, local: &impl Local, path: &str) {
        if names::is_hidden(path) {
            self.inner.load(local, path, true);
        }
    }

    /// Reads the selected `.gitignore` files again, and returns whether one has changed.
    pub fn refresh(&mut self, local: &impl Local, selection: &Selection) -> bool {
        let mut has_changed = self.inner.refresh(local, selection);
        if selection.contains("") {
            let outer = Self::new(local).outer;
            has_changed |= outer != self.outer;
            self.outer = outer;
        }
        has_changed
    }

    /// Removes the private entries from the result of a scan, and remembers them. Returns whether
    /// that has changed their number.
    pub fn leave_out(
        &mut self,
        local: &impl Local,
        ignore: &Ignore,
        scanned: &Selection,
        scan: &mut Scan,
    ) -> bool {
        let before = self.left_out.len();
        self.left_out.retain(|path| !scanned.contains(path));
        let mut admits = |path: &String| {
            self.prepare(local, path);
            let is_private = self.private_entry(Some(ignore), path).is_some();
            self.left_out.extend(is_private.then(|| path.clone()));
            !is_private
        };
        scan.files.retain(|(path, _)| admits(path));
        scan.skipped.retain(|(path, problem)| *problem != Problem::Link || admits(path));
        self.left_out.len() != before
    }

    /// The files that the scans have left out.
    pub fn left_out(&self) -> impl Iterator<Item = &str> {
        self.left_out.iter().map(String::as_str)
    }

    /// If a file is private and lacks consent: the file or folder that is private, and the notice.
    pub fn private<'a>(&self, ignore: &Ignore, path: &'a str) -> Option<(&'a str, Problem)> {
        let entry = self.private_entry(Some(ignore), path)?;
        Some((entry, Problem::Private { rule: patterns::exception_for(entry, entry != path) }))
    }

    /// Whether a file is private, with or without consent.
    pub fn is_private(&self, path: &str) -> bool {
        self.private_entry(None, path).is_some()
    }

    /// Checks that the ranch may give a file these contents, or may remove it for `None`.
    pub fn check_change(
        &self,
        ignore: &Ignore,
        path: &str,
        contents: Option<&[u8]>,
    ) -> Result<(), Problem> {
        if !self.concerns(path) {
            return Ok(());
        }
        let (rule, [_, programs, _]) = (|| patterns::exception_for(path, false), &*LISTS);
        if first_without_consent(Some(ignore), path, |it| self.is_in(programs, it)).is_some() {
            Err(Problem::Program { rule: rule() })
        } else if self.uncovers(path, contents) && !ignore.includes(path, false) {
            Err(Problem::Uncovers { rule: rule() })
        } else {
            Ok(())
        }
    }

    /// Checks that the ranch may give a file this executable bit.
    pub fn check_bit(&self, ignore: &Ignore, path: &str, is_set: bool) -> Result<(), Problem> {
        let [.., tools] = &*LISTS;
        let is_guarded = |entry: &str| names::is_hidden(entry) || self.is_in(tools, entry);
        if is_set && first_without_consent(Some(ignore), path, is_guarded).is_some() {
            return Err(Problem::Program { rule: patterns::exception_for(path, false) });
        }
        self.check_change(ignore, path, None)
    }

    /// Whether an editor may start a file by itself, if the file is executable.
    pub fn is_tool(&self, path: &str) -> bool {
        let [.., tools] = &*LISTS;
        names::prefixes_of(path).any(|entry| self.is_in(tools, entry))
    }

    /// Whether the contents of a path can need consent at all.
    pub fn concerns(&self, path: &str) -> bool {
        !self.hidden_root.is_empty() || names::is_hidden(path)
    }

    fn private_entry<'a>(&self, ignore: Option<&Ignore>, path: &'a str) -> Option<&'a str> {
        if !self.concerns(path) {
            return None;
        }
        let [private, ..] = &*LISTS;
        // A visible folder that git ignores may be synced, but its hidden entries need a rule that
        // names them or the folder.
        let mut is_in_listed_folder = false;
        first_without_consent(ignore, path, |entry| {
            is_in_listed_folder = (is_in_listed_folder || self.is_gitignored(entry, entry != path))
                && (names::is_hidden(entry) || !ignore.is_some_and(|it| it.includes(entry, true)));
            let is_listed = names::is_hidden(entry) && std::mem::take(&mut is_in_listed_folder);
            is_listed || self.is_in(private, entry)
        })
    }

    /// Whether a list has an entry in any spelling, or the original of this conflict copy.
    fn is_in(&self, list: &Patterns, entry: &str) -> bool {
        let path = format!("{}{entry}", self.hidden_root);
        let words = path.split('/').map(|word| names::canonical(&names::original_name(word)));
        list.lists(&words.collect::<Vec<_>>().join("/"), false)
    }

    fn is_gitignored(&self, entry: &str, is_folder: bool) -> bool {
        self.inner.any_lists(entry, is_folder)
            || self.outer.iter().any(|(way, it)| it.lists(&format!("{way}{entry}"), is_folder))
    }

    /// Whether the change of a `.gitignore` could let the sync upload a file that it leaves out.
    fn uncovers(&self, path: &str, contents: Option<&[u8]>) -> bool {
        let Some(folder) = gitignore::folder_of(path) else { return false };
        let Some(gitignore) = self.inner.get(folder) else { return false };
        let entries = self.gitignored.iter().filter_map(|(file, length)| {
            Some((file[..*length].strip_prefix(folder)?, *length < file.len()))
        });
        if gitignore.releases_any(contents.unwrap_or_default(), entries) {
            return true;
        }
        let mut below = self.left_out.iter().filter(|it| it.starts_with(folder));
        let covers_files = below.any(|file| {
            let inner = &file[folder.len()..];
            names::prefixes_of(inner).any(|entry| gitignore.lists(entry, entry != inner))
        });
        // A pattern with a hidden name also protects a file that does not exist yet.
        let weakened = gitignore.weakened_by(contents.unwrap_or_default());
        weakened.iter().any(|it| covers_files || (contents.is_some() && names::is_hidden(it)))
    }
}

/// The first folder of a path, or the file itself, that `is_guarded` and that no rule includes.
///
/// The rule must match the last hidden name of the guarded entry, or something below that name. So
/// `!.vscode/` includes `.vscode/mcp.json`, but `!notes/` does not include `notes/.env`.
fn first_without_consent<'a>(
    ignore: Option<&Ignore>,
    path: &'a str,
    mut is_guarded: impl FnMut(&str) -> bool,
) -> Option<&'a str> {
    let mut last_hidden = 0;
    names::prefixes_of(path).find(|entry| {
        if names::is_hidden(names::file_name(entry)) {
            last_hidden = entry.len();
        }
        let is_included = |ignore: &Ignore| {
            // A rule that includes the settings of a vault gives no consent to its plugins.
            let is_vault = |it: &str| it.len() < entry.len() && it.ends_with(".obsidian");
            names::prefixes_of(path)
                .filter(|it| it.len() >= last_hidden && !is_vault(it))
                .any(|it| ignore.includes(it, it != path))
        };
        is_guarded(entry) && !ignore.is_some_and(is_included)
    })
}
