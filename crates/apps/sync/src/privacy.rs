//! The one decision whether a file stays on this computer (R20). A sync and an import share it,
//! and `router/explorer/ignores.js` repeats it for a folder without a memory.
//!
//! [`Privacy::decide`] is pure. It asks the ignore files, then git's [rules](git) and the built-in
//! names, and then the [memory]. A copy shares the verdict of its original. Only the owner's `!`
//! rule in the ignore file, which is never synced, releases a file. A [mistyped](typos) rule holds
//! back what it evidently means.
//! See docs/decisions/083-privacy.md.

pub(crate) mod git;
pub(crate) mod known_folders;
pub(crate) mod memory;
pub(crate) mod rule_file;
pub(crate) mod typos;

use std::collections::HashSet;
use std::sync::LazyLock;

use crate::ignore::Ignore;
use crate::local::{Local, RuleSource};
use crate::name_table::TABLE;
use crate::names::{self, GITIGNORE_FILE, IGNORE_FILE};
use crate::patterns::{self, Patterns, exception_for};
use crate::report::Problem;
use git::{GitRules, Listing, Query};
use memory::{Kind, Memory, Withdrawal};
use rule_file::RuleFile;

/// Files and folders that commonly hold secrets.
const PRIVATE: &str = "
    .env .env[._-]* .*.env .envrc !.env.example !.env.sample !.env.template
    .secret* .credentials* .netrc .npmrc .pypirc .pgpass .git-credentials .*_history
    .htpasswd .vault-token .s3cfg .my.cnf .dev.vars .yarnrc.yml
    .ssh .gnupg .aws .azure .kube .docker
    **/.config/gh **/.config/gcloud **/.config/rclone **/.config/ranch
    .mcp.json .claude.json **/.*/mcp.json **/.*/settings.local.json
    **/.*/plugins/*/* !**/.*/plugins/*/main.js !**/.*/plugins/*/manifest.json
    !**/.*/plugins/*/styles.css";

static PRIVATE_NAMES: LazyLock<Patterns> =
    LazyLock::new(|| Patterns::built_in(PRIVATE.split_whitespace(), false));
static SENSITIVE_NAMES: LazyLock<Patterns> = LazyLock::new(|| {
    Patterns::built_in(TABLE.secret_names.iter().flat_map(|it| it.split(' ')), true)
});

/// What is known about a file or scroll, apart from its path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Facts {
    pub is_synced: bool,
    /// See [`Row::is_exempt`](crate::trees::Row::is_exempt).
    pub is_exempt: bool,
    pub is_owner_only: bool,
    /// Why the file was left out before, under this or another path.
    pub earlier: Option<Kind>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The name is one of [`PRIVATE`].
    Name,
    /// These have the [rule](rule_file::RuleFile::cite).
    IgnoreFile(String),
    Gitignore(String),
    OuterRule(String),
    WithdrawnRule(String),
    /// See [`Memory::has_foreign_catch_all`].
    ForeignCatchAll(String),
    /// The rule's file is too large or unreadable, so it may list anything.
    UnusableRules(String),
    /// The rule does not list the file as it is written. See [`RuleFile::typo`].
    Mistyped {
        rule: String,
        typo: String,
        is_git: bool,
    },
    /// The file is meant to be an ignore file, so it names what is private.
    Misnamed,
    Remembered,
    /// The file is named like a [copy](names::copied_from) of this one.
    Copy(String),
}

/// Why a file is left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Bytes of the path that make up the file or folder to which the reason applies.
    pub entry_bytes: usize,
    pub reason: Reason,
    /// A private path is synced in neither direction. At other paths, scrolls are downloaded.
    pub is_private: bool,
    /// What to remember about the file. If nothing, and unless it is private, a sync compares it
    /// with its scroll.
    pub kind: Option<Kind>,
}

#[derive(Debug)]
pub(crate) struct Privacy {
    pub ignore: Ignore,
    pub git: GitRules,
    pub memory: Memory,
    /// The last result of [`GitRules::inner_rules`].
    inner_rules: Vec<String>,
    /// The rules that the ignore files no longer have. They keep applying to new files.
    lost_rules: Option<RuleFile>,
    /// The name of the folder, with a `/`, if it is hidden. It counts as a part of each path.
    hidden_root: String,
    /// If false, git's rules apply only to private files.
    follows_git: bool,
}

impl Privacy {
    pub fn new(local: &impl Local, ignore: Ignore, memory: Memory, follows_git: bool) -> Self {
        let name = local.name();
        let hidden_root = if names::is_hidden(&name) { name + "/" } else { String::new() };
        let mut git = GitRules::new(local.naming());
        git.set_top(local, ignore.text());
        let (inner_rules, lost_rules) = (Vec::new(), None);
        let mut privacy =
            Self { ignore, git, memory, inner_rules, lost_rules, hidden_root, follows_git };
        privacy.remember_rules(local);
        privacy.git.load(local, "");
        privacy
    }

    pub fn set_ignore(&mut self, local: &impl Local, ignore: Ignore) {
        self.git.set_top(local, ignore.text());
        self.ignore = ignore;
        self.remember_rules(local);
    }

    /// Call this between the [loading](GitRules::load) of rules and the decisions that need them.
    pub fn remember_inner_rules(&mut self, local: &impl Local) {
        let rules = self.git.inner_rules();
        if rules != self.inner_rules {
            self.inner_rules = rules;
            self.remember_rules(local);
        }
    }

    /// Leaves out in a folder what was left out before it was renamed on this computer.
    pub fn follow_folder(&mut self, local: &impl Local, from: &str, to: &str) {
        let inside = format!("{from}/");
        self.git.load(local, &inside);
        let is_whole = |it: &Verdict| match it.reason {
            Reason::ForeignCatchAll(_) | Reason::UnusableRules(_) => false,
            _ => it.entry_bytes <= from.len() || self.memory.folder_around(&inside).is_some(),
        };
        // A trash holds folders that were synced, and its rule says nothing about them.
        let kind = if names::is_in_trash(&inside) {
            self.memory.kind_at(&inside).filter(|_| names::is_in_trash(from))
        } else {
            self.decide_for_new_note(&inside).filter(is_whole).and_then(|it| it.kind)
        };
        match kind {
            Some(kind) => self.memory.mark_folder(to, kind),
            None if names::is_in_trash(&inside) && !names::is_in_trash(from) => return,
            None => {}
        }
        self.extend_rules(local, from, to);
    }

    /// Decides about a note that no rule means by its name. `folder` ends with `/`.
    pub fn decide_for_new_note(&self, folder: &str) -> Option<Verdict> {
        self.decide(&format!("{folder}{}", rule_file::ANY_NOTE), Facts::default())
    }

    /// Makes the rules for a folder's contents apply under its new name too. If the ranch renames
    /// the folder, its ignore file stays behind.
    pub fn extend_rules(&mut self, local: &impl Local, from: &str, to: &str) {
        let (new, base) = (exception_for(to, true), local.name());
        let renamed = |rule: &String| {
            let rule = typos::within(rule, &base, from)?;
            let (mark, rest) = rule.split_once('/')?;
            Some(format!("{mark}{}{rest}", &new[1..]))
        };
        // The present rules come last and in their order, so that their exceptions still apply.
        let present = rule_file::lines_of(self.ignore.text().as_bytes());
        let lost = self.memory.rules.iter().filter(|rule| !present.contains(rule));
        let present = present.iter().filter(|line| patterns::is_pattern(line));
        let rules = lost.chain(present).filter_map(renamed);
        let mut rules: Vec<_> = rules.skip_while(|rule| rule.starts_with('!')).collect();
        rules.retain(|rule| !self.memory.rules.contains(rule));
        let earlier = self.memory.withdrawals.iter().filter_map(|it| {
            let inner = it.folder.strip_prefix(from).filter(|it| it.starts_with('/'))?;
            Some(Withdrawal { folder: format!("{to}{inner}"), ..it.clone() })
        });
        let mut withdrawals: Vec<_> = earlier.chain(self.git.renamed(from, to)).collect();
        withdrawals.retain(|it| !self.memory.withdrawals.contains(it));
        if !rules.is_empty() || !withdrawals.is_empty() {
            self.memory.rules.extend(rules);
            self.memory.withdrawals.extend(withdrawals);
            self.remember_rules(local);
        }
    }

    fn remember_rules(&mut self, local: &impl Local) {
        let mut present = rule_file::exclusions(self.ignore.text().as_bytes());
        present.extend_from_slice(&self.inner_rules);
        let mut known: HashSet<_> = self.memory.rules.iter().cloned().collect();
        let rules = present.iter().cloned().chain(local.shelved_rules());
        self.memory.rules.extend(rules.filter(|rule| known.insert(rule.clone())));
        let present: HashSet<_> = present.into_iter().collect();
        let mut lost = self.memory.rules.clone();
        lost.retain(|rule| !present.contains(rule));
        let source = RuleSource::gitignore("", Some(lost.join("\n").into_bytes()));
        self.lost_rules =
            (!lost.is_empty()).then(|| RuleFile::parse(source, self.git.naming, true));
        // A rule with `!` for a `.gitignore` accepts its earlier changes too.
        let is_accepted =
            |folder: &str| self.ignore.includes(&format!("{folder}{GITIGNORE_FILE}"), false);
        self.git
            .set_withdrawals(self.memory.withdrawals.iter().filter(|it| !is_accepted(&it.folder)));
    }

    /// Decides about a path whose git rules are [loaded](GitRules::load). `None` lets it cross.
    pub fn decide(&self, path: &str, file: Facts) -> Option<Verdict> {
        let own = self.decide_alone(path, file);
        let has_rule = own.as_ref().is_some_and(|it| it.reason != Reason::Remembered);
        if has_rule || file.is_synced {
            return own;
        }
        self.decide_as_copy(path, file).or(own)
    }

    /// The verdict of the file whose copy this one is, by its name.
    pub fn decide_as_copy(&self, path: &str, file: Facts) -> Option<Verdict> {
        names::copied_from(path).find_map(|(entry, original)| {
            let facts = Facts { earlier: self.memory.kind_at(&original), ..Facts::default() };
            let kind = self.decide_alone(&original, facts)?.kind.max(file.earlier)?;
            let (entry_bytes, reason) = (entry.len(), Reason::Copy(original));
            (kind > Kind::Shared && !self.is_released(path, entry, kind)).then_some(Verdict {
                entry_bytes,
                reason,
                is_private: kind >= Kind::Private,
                kind: Some(kind),
            })
        })
    }

    fn decide_alone(&self, path: &str, file: Facts) -> Option<Verdict> {
        let (entry, reason, kind) = match self.ask_ignore_files(path) {
            Some((entry, reason)) => {
                let is_overruled = self.ignore.rule_for(path).is_some();
                let kind = if is_overruled { Kind::Strict } else { Kind::Private };
                (entry, reason, kind)
            }
            None => self.ask_rules(path, file).or_else(|| self.ask_memory(path, file))?,
        };
        let is_private = kind >= Kind::Private;
        let kind = match reason {
            _ if file.earlier == Some(Kind::Shared) && names::is_in_trash(path) => file.earlier,
            Reason::ForeignCatchAll(_) if file.is_synced => file.earlier,
            _ => file.earlier.max(Some(kind)),
        };
        Some(Verdict { entry_bytes: entry.len(), reason, is_private, kind })
    }

    fn ask_ignore_files<'a>(&self, path: &'a str) -> Option<(&'a str, Reason)> {
        if let Some((entry, rule)) = self.ignore.listing(path) {
            return Some((entry, Reason::IgnoreFile(rule)));
        }
        let is_held = |entry| !self.is_released(path, entry, Kind::Strict);
        let listings = self.git.listings(path).into_iter();
        let listings = listings.filter(|(entry, it)| it.typo.is_none() || is_held(*entry));
        let Some((entry, listing)) = listings.min_by_key(|(_, it)| it.typo.is_some()) else {
            let meant = typos::meant_name(names::file_name(path), self.git.naming);
            return (meant == Some(IGNORE_FILE) && is_held(path))
                .then_some((path, Reason::Misnamed));
        };
        let rule = listing.file.cite(listing.index);
        Some(match listing.typo {
            Some(typo) => (entry, Reason::Mistyped { rule, typo, is_git: false }),
            None => (entry, Reason::IgnoreFile(rule)),
        })
    }

    /// What git's rules and the built-in names say.
    fn ask_rules<'a>(&self, path: &'a str, file: Facts) -> Option<(&'a str, Reason, Kind)> {
        let is_listed = |entry| self.git.find(entry, entry != path, Query::WIDEST).is_some();
        let is_listed = !file.is_exempt && names::prefixes_of(path).any(is_listed);
        let folder_rule = self.git.rule_against_folder().filter(|_| !file.is_exempt);
        if !is_listed && folder_rule.is_none() && !self.is_guarded(path) {
            return None;
        }
        // A `.gitignore` that lists itself must still be able to change.
        let rules_folder = names::gitignore_folder(path);
        let is_hidden = names::is_hidden(rules_folder.unwrap_or(path));
        let is_suspect = file.earlier >= Some(Kind::Private) || self.has_secret_name(path);
        let is_restricted = file.is_owner_only
            && rules_folder.is_none()
            && !(file.is_synced && names::is_document(path))
            && file.earlier != Some(Kind::Shared);
        let is_private = is_suspect || is_restricted || is_hidden;
        if is_listed
            && (is_private || (self.follows_git && !file.is_synced))
            && let Some((entry, reason)) = self.find_rule(path, is_private, is_suspect || is_hidden)
            && (is_private
                || rules_folder.is_none()
                || !matches!(reason, Reason::ForeignCatchAll(_)))
        {
            // A folder of an earlier release syncs the other files of an ignored folder.
            let entry = if self.follows_git || is_hidden { entry } else { path };
            return Some((entry, reason, if is_private { Kind::Private } else { Kind::Ignored }));
        }
        if let Some(entry) = self.ignore.first_without_consent(path, |it| self.is_private_name(it))
        {
            return Some((entry, Reason::Name, Kind::Private));
        }
        let (rules, index) = folder_rule?;
        (self.is_named_private(path) && !self.ignore.releases(path, path))
            .then(|| (path, Reason::OuterRule(rules.cite(index)), Kind::Private))
    }

    /// Whether the file, its folder or its pattern was left out earlier, and is not released.
    fn ask_memory<'a>(&self, path: &'a str, file: Facts) -> Option<(&'a str, Reason, Kind)> {
        // The memory of a folder stops no file that its rule would not stop.
        let folder = (self.memory.folder_around(path))
            .filter(|(_, kind)| !file.is_exempt && (*kind >= Kind::Private || !file.is_synced));
        let by_lost_rule = || {
            let rules = self.lost_rules.as_ref().filter(|_| !file.is_synced)?;
            // A rule such as `*` would stop the folder for good, so any new ignore file ends it.
            let catches_all = self.ignore.text().trim_ascii().is_empty();
            let lists = |it: &&str| rules.find(it, *it != path, catches_all).is_some_and(|it| it.0);
            let entry = names::prefixes_of(path).find(lists);
            Some((entry?, Kind::Private))
        };
        let folder = folder.or_else(by_lost_rule);
        let kind = file.earlier.max(folder.map(|it| it.1)).filter(|kind| *kind != Kind::Shared)?;
        let folder = folder.filter(|it| kind != Kind::Strict || it.1 == kind);
        let entry = folder.filter(|_| !self.is_named_private(path)).map_or(path, |it| it.0);
        (!self.is_released(path, entry, kind)).then_some((entry, Reason::Remembered, kind))
    }

    fn is_released(&self, path: &str, entry: &str, kind: Kind) -> bool {
        self.ignore.releases(path, entry)
            && (kind != Kind::Strict || self.ignore.names(path, entry))
    }

    /// Whether a file is named like a secret, or has a hidden name itself.
    pub fn is_named_private(&self, path: &str) -> bool {
        self.has_secret_name(path)
            || (names::is_hidden(names::file_name(path)) && names::gitignore_folder(path).is_none())
    }

    /// Whether a file, or one of its folders, is named like a secret.
    fn has_secret_name(&self, path: &str) -> bool {
        names::prefixes_of(path)
            .any(|entry| self.is_private_name(entry) || SENSITIVE_NAMES.lists(entry, false))
    }

    fn is_private_name(&self, entry: &str) -> bool {
        self.is_guarded(entry) && self.is_in(&PRIVATE_NAMES, entry)
    }

    /// The rule or the built-in name behind a verdict.
    pub fn cite(&self, path: &str, verdict: &Verdict) -> Option<String> {
        if verdict.reason != Reason::Name {
            return verdict.rule().map(Into::into);
        }
        let (_, index) = PRIVATE_NAMES.find(&self.canonical(verdict.entry(path)), false)?;
        Some(format!("built in:{}", PRIVATE.split_whitespace().nth(index)?))
    }

    /// The outermost entry of a path that git lists, and that the owner has not released.
    ///
    /// A repository that ignores the whole folder says nothing about the notes in it. So its
    /// catch-all rules apply only to a file whose name `is_suspect`.
    fn find_rule<'a>(
        &self,
        path: &'a str,
        is_private: bool,
        is_suspect: bool,
    ) -> Option<(&'a str, Reason)> {
        let own_catch_alls = !self.memory.has_foreign_catch_all;
        let narrow = Query { is_private, own_catch_alls, outer_catch_alls: false };
        let wide = Query { is_private, own_catch_alls: true, outer_catch_alls: is_suspect };
        [(narrow, false), (wide, true)].into_iter().find_map(|(query, is_catch_all)| {
            let (entry, Listing { file, index, is_withdrawn, typo }) = names::prefixes_of(path)
                .filter_map(|entry| Some((entry, self.git.find(entry, entry != path, query)?)))
                .find(|(entry, _)| !self.ignore.releases(path, entry))?;
            if let Some(typo) = typo {
                let rule = file.cite(index);
                return Some((entry, Reason::Mistyped { rule, typo, is_git: true }));
            }
            let reason = match () {
                () if !file.is_usable() => Reason::UnusableRules,
                () if file.source.is_outer => Reason::OuterRule,
                () if is_catch_all => Reason::ForeignCatchAll,
                () if is_withdrawn => Reason::WithdrawnRule,
                () => Reason::Gitignore,
            };
            Some((entry, reason(file.cite(index))))
        })
    }

    /// Whether a file would be private without its owner's consent.
    pub fn needs_consent(&self, path: &str) -> bool {
        let is_private = |entry| {
            self.is_in(&PRIVATE_NAMES, entry)
                || self.git.find(entry, entry != path, Query::WIDEST).is_some()
        };
        self.is_guarded(names::gitignore_folder(path).unwrap_or(path))
            && names::prefixes_of(path).any(is_private)
    }

    /// Whether a path is hidden, or is in a hidden folder. The lists of names have only such paths.
    pub fn is_guarded(&self, path: &str) -> bool {
        !self.hidden_root.is_empty() || names::is_hidden(path)
    }

    /// Whether a list has an entry in any spelling, or the original of this conflict copy.
    pub fn is_in(&self, list: &Patterns, entry: &str) -> bool {
        list.lists(&self.canonical(entry), false)
    }

    fn canonical(&self, entry: &str) -> String {
        let path = format!("{}{entry}", self.hidden_root);
        let words = path.split('/').map(|word| names::canonical(&names::original_name(word)));
        words.collect::<Vec<_>>().join("/")
    }
}

impl Verdict {
    /// The file itself, or the folder because of which it is left out.
    pub fn entry<'a>(&self, path: &'a str) -> &'a str {
        &path[..self.entry_bytes]
    }

    /// The folder to remember, if the rule leaves out every new file in it.
    pub fn folder<'a>(&self, path: &'a str) -> Option<&'a str> {
        let entry = self.entry(path);
        let covers_all = match self.reason {
            Reason::IgnoreFile(_) | Reason::Mistyped { is_git: false, .. } => true,
            Reason::ForeignCatchAll(_)
            | Reason::UnusableRules(_)
            | Reason::Remembered
            | Reason::Copy(_) => false,
            _ => !self.is_private || names::is_hidden(entry),
        };
        (covers_all && entry != path && self.kind > Some(Kind::Shared)).then_some(entry)
    }

    pub fn is_by_ignore_file(&self) -> bool {
        matches!(self.reason, Reason::IgnoreFile(_))
    }

    /// The git rule or the mistyped rule that has decided, if one has.
    pub fn rule(&self) -> Option<&str> {
        use Reason::{ForeignCatchAll, Gitignore, OuterRule, UnusableRules, WithdrawnRule};
        match &self.reason {
            Gitignore(it)
            | OuterRule(it)
            | WithdrawnRule(it)
            | ForeignCatchAll(it)
            | UnusableRules(it)
            | Reason::Mistyped { rule: it, .. } => Some(it),
            _ => None,
        }
    }

    pub fn problem(&self, path: &str) -> Problem {
        let entry = self.entry(path);
        let rule = exception_for(entry, entry != path);
        let cause = match &self.reason {
            Reason::IgnoreFile(it) => return Problem::Ignored { rule: it.clone() },
            Reason::Remembered => return Problem::Remembered { rule },
            Reason::Mistyped { rule: line, typo, .. } => {
                let cause = format!("`{line}` seems to mean it, but {typo}");
                return Problem::Mistyped { cause, rule };
            }
            Reason::Misnamed => {
                let cause = format!("rename it to {IGNORE_FILE}, so that its rules apply");
                return Problem::Mistyped { cause, rule };
            }
            Reason::Copy(it) => format!("it may be a copy of {it}, which is left out"),
            Reason::WithdrawnRule(it) => format!("{it} listed it until a change from the ranch"),
            Reason::ForeignCatchAll(it) => format!("a rule from the ranch lists it ({it})"),
            Reason::Name => return Problem::Private { rule },
            _ if self.is_private && names::is_hidden(entry) => return Problem::Private { rule },
            Reason::OuterRule(it) => format!("git ignores it ({it})"),
            Reason::UnusableRules(it) => format!("it may be listed in {it}"),
            Reason::Gitignore(_) => "a .gitignore lists it".to_owned(),
        };
        Problem::Gitignored { cause, rule }
    }
}
