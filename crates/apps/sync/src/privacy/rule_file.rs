//! One file of git's ignore rules, such as a `.gitignore` or `.git/info/exclude`.

use ranch_platform::text_file;

use super::typos::Typos;
use crate::local::RuleSource;
use crate::names::{self, Naming};
use crate::patterns::{self, Patterns, is_exclusion};

/// Maximum bytes of a `.gitignore`, which anybody who may write scrolls can create.
pub const BYTES_MAX: u64 = 1 << 20;
/// A name that nobody chooses.
pub const ANY_NOTE: &str = "=any note=.md";
/// A note and a folder with such names. A rule that lists one is a catch-all.
const PROBES: [(&str, bool); 2] = [(ANY_NOTE, false), ("=any folder=", true)];
/// Maximum catch-all rules that are looked for with each probe. Each takes one pass over the file.
const CATCH_ALLS_MAX: usize = 4;

#[derive(Debug)]
pub struct RuleFile {
    pub source: RuleSource,
    lines: Vec<String>,
    /// `None` if the file is unreadable or too large.
    all: Option<Patterns>,
    /// The lines and patterns without catch-all rules such as `*`, if the file has any.
    specific: Option<(Vec<String>, Patterns)>,
    typos: Option<Typos>,
}

impl RuleFile {
    /// Only a file that applies to the whole synced folder (`is_top`) can have catch-all rules.
    pub fn parse(source: RuleSource, naming: Naming, is_top: bool) -> Self {
        let contents = source.contents.as_deref().filter(|it| it.len() as u64 <= BYTES_MAX);
        let ignores_case = naming.ignores_case || source.ignores_case == Some(true);
        let naming = Naming { ignores_case, ..naming };
        let is_in_repository = source.ignores_case.is_some();
        let compile = |lines: &[String]| {
            let lines = lines.iter().map(String::as_str);
            if is_in_repository {
                // Git matches nothing with `./`, and that reading must not take a rule back.
                let lines = lines.map(|it| if it.starts_with("!./") { "" } else { it });
                return Patterns::of_git(lines, naming, |_, _| {}).ok();
            }
            Patterns::parse(lines, naming, |_, _| {}).ok()
        };
        let lines = contents.map_or_default(lines_of);
        let all = contents.and_then(|_| compile(&lines));
        let mut file = Self { source, lines, all, specific: None, typos: None };
        for (probe, is_folder) in PROBES.repeat(if is_top { CATCH_ALLS_MAX } else { 0 }) {
            if let Some((true, index)) = file.find(probe, is_folder, false) {
                let mut rest = file.lines(false).to_vec();
                rest[index].clear();
                file.specific = compile(&rest).map(|patterns| (rest, patterns));
            }
        }
        file.typos = Typos::of(&file.lines, &file.source.base, is_in_repository);
        file
    }

    /// Records that an entry exists, so that the rule that lists it counts as correct.
    pub fn note_entry(&mut self, entry: &str, is_folder: bool) {
        if let Some((true, index)) = self.find_exact(entry, is_folder, true)
            && let Some(typos) = &mut self.typos
        {
            typos.working.insert(index);
        }
        if is_folder
            && names::file_name(entry).eq_ignore_ascii_case(&self.source.base)
            && let Some(typos) = &mut self.typos
        {
            typos.namesakes.insert(format!("{}{entry}", self.source.way));
        }
    }

    pub fn is_usable(&self) -> bool {
        self.all.is_some()
    }

    /// Git follows such a file, so any path may be listed. It does not follow an unreadable one.
    pub fn is_too_large(&self) -> bool {
        self.source.contents.is_some() && !self.is_usable()
    }

    /// The rule that lists the synced folder itself, or a folder above it.
    pub fn rule_against_folder(&self) -> Option<usize> {
        let patterns = self.all.as_ref()?;
        let mut found =
            names::folders_of(&self.source.way).filter_map(|it| patterns.find(it, true));
        found.find(|(is_listed, _)| *is_listed).map(|(_, index)| index)
    }

    pub fn has_catch_all(&self) -> bool {
        self.specific.is_some()
    }

    /// Whether the last rule that matches an entry lists it, and the index of that rule's line.
    /// A [mistyped](Self::typo) rule counts too, and a misnamed file releases nothing.
    pub fn find(&self, entry: &str, is_folder: bool, catches_all: bool) -> Option<(bool, usize)> {
        let exact = self.find_exact(entry, is_folder, catches_all);
        if let Some((true, _)) = exact {
            return exact;
        }
        let lists_probe = |index: usize| {
            PROBES.iter().any(|it| self.find_typo(it.0, it.1).is_some_and(|it| it.0 == index))
        };
        let meant = self.find_typo(entry, is_folder).map(|it| (true, it.0)).filter(|(_, index)| {
            exact.is_none_or(|it| it.1 <= *index) && (catches_all || !lists_probe(*index))
        });
        meant.or(exact.filter(|_| self.source.meant_name.is_none()))
    }

    /// What is wrong with the rule that [lists](Self::find) an entry, if anything.
    pub fn typo(&self, entry: &str, is_folder: bool) -> Option<String> {
        if let Some(name) = self.source.meant_name {
            return Some(format!("the file with that rule needs the name {name}"));
        }
        let is_exact = self.find_exact(entry, is_folder, true).is_some_and(|it| it.0);
        Some(match &self.find_typo(entry, is_folder).filter(|_| !is_exact)?.1 {
            Some(rule) => format!("the rule for that is `{rule}`"),
            None => "it differs in upper and lower case".to_owned(),
        })
    }

    fn find_typo(&self, entry: &str, is_folder: bool) -> Option<&(usize, Option<String>)> {
        let typos = self.typos.as_ref()?;
        let reading = typos.find(&format!("{}{entry}", self.source.way), is_folder)?;
        let head = reading.1.as_deref().and_then(|rule| self.lines[reading.0].strip_suffix(rule));
        let is_correct =
            head.is_some_and(|it| typos.namesakes.contains(it.trim_start_matches('/')));
        (!is_correct).then_some(reading)
    }

    fn find_exact(&self, entry: &str, is_folder: bool, catches_all: bool) -> Option<(bool, usize)> {
        let specific = self.specific.as_ref().filter(|_| !catches_all).map(|(_, it)| it);
        let patterns = specific.or(self.all.as_ref())?;
        if self.source.way.is_empty() {
            return patterns.find(entry, is_folder);
        }
        patterns.find(&format!("{}{entry}", self.source.way), is_folder)
    }

    /// A rule in the form of `git check-ignore -v`: `.gitignore:3:*.log`.
    pub fn cite(&self, index: usize) -> String {
        match self.lines.get(index) {
            Some(line) => format!("{}:{}:{line}", self.source.name, index + 1),
            None => format!("{}, which is unreadable or too large", self.source.name),
        }
    }

    pub fn lines(&self, catches_all: bool) -> &[String] {
        self.specific.as_ref().filter(|_| !catches_all).map_or(&self.lines, |(lines, _)| lines)
    }
}

/// Whether a later version of a file may list less: it drops or reorders rules, or adds exceptions.
pub fn is_weakened(old: &[String], new: &[String]) -> bool {
    let mut old = old.iter().filter(|line| patterns::is_pattern(line)).peekable();
    let added: Vec<_> = new.iter().filter(|line| old.next_if_eq(line).is_none()).collect();
    old.peek().is_some() || added.iter().any(|line| line.starts_with('!'))
}

/// The rules with `!` that a file has gained, or that may release more because it has lost a rule.
///
/// An earlier rule counts too: it hides a folder from the `!`, or makes the file an allow list.
pub fn new_exceptions(old: &[u8], new: &[u8], is_folder: impl Fn(&str) -> bool) -> Vec<String> {
    let (old, new) = (lines_of(old), lines_of(new));
    let is_known = |at: usize| {
        let Some(old_at) = old.iter().rposition(|it| *it == new[at]) else { return false };
        old.iter().enumerate().filter(|(_, rule)| is_exclusion(rule)).all(|(index, rule)| {
            let is_later = index > old_at;
            let is_unrelated = |path: &str| {
                let may_be_inside = is_later && (new[at].ends_with('/') || is_folder(path));
                !may_be_inside && !may_list(rule, path)
            };
            let rest = if is_later { &new[at..] } else { new.as_slice() };
            rest.contains(rule) || only_path(&new[at]).is_some_and(is_unrelated)
        })
    };
    let gained = new.iter().enumerate().filter(|(at, it)| it.starts_with('!') && !is_known(*at));
    gained.map(|(_, rule)| rule.clone()).collect()
}

/// A catch-all rule that only the old version of a file has.
pub fn lost_catch_all(old: &[u8], new: &[u8]) -> Option<String> {
    let kept = exclusions(new);
    let catches_all = |rule: &str| PROBES.iter().any(|(probe, _)| may_list(rule, probe));
    exclusions(old).into_iter().find(|rule| !kept.contains(rule) && catches_all(rule))
}

/// The path of a rule with `!` that can match no other, like those that a sync suggests.
fn only_path(exception: &str) -> Option<&str> {
    let pattern = exception.strip_prefix('!')?.trim_end_matches('/');
    let is_literal = pattern.contains('/') && !pattern.contains(['*', '?', '[', '\\']);
    is_literal.then_some(pattern.trim_start_matches("./").trim_start_matches('/'))
}

/// Whether a rule lists a path or one of its folders, on any kind of disk.
fn may_list(rule: &str, path: &str) -> bool {
    let naming = Naming { ignores_case: true, is_windows: false };
    let Ok(parsed) = Patterns::parse([rule], naming, |_, _| {}) else { return true };
    names::prefixes_of(&names::normalized(path)).any(|entry| parsed.lists(entry, true))
}

/// The rules without `!` in a file.
pub fn exclusions(file: &[u8]) -> Vec<String> {
    lines_of(file).into_iter().filter(|line| is_exclusion(line)).collect()
}

/// A comment in another encoding does not spoil the rules.
pub fn lines_of(file: &[u8]) -> Vec<String> {
    let text = text_file::decode_lossy(file);
    patterns::lines(text.trim_start_matches('\u{feff}')).map(|it| it.trim_end().into()).collect()
}
