//! The ignore rules that git sees in a folder, and those that the ranch has or has had.
//! The ignore files of inner folders are read along with them.
//!
//! A `.gitignore` in the ranch applies before it is downloaded. A rule that a download removes
//! keeps applying. So a change in the ranch can only make the rules list more.

use std::collections::BTreeMap;
use std::hash::{Hash as _, Hasher};

use super::memory::Withdrawal;
use super::rule_file::{RuleFile, exclusions, is_weakened};
use super::typos;
use crate::local::{Local, RuleSource};
use crate::names::{self, GITIGNORE_FILE, IGNORE_FILE, Naming};
use crate::patterns::exception_for;
use crate::selection::Selection;

/// Maximum [withdrawals](Withdrawal) in one folder. Each slows down the decisions about its files.
const WITHDRAWALS_MAX: usize = 200;

/// Which rules count for a file.
#[derive(Clone, Copy, Debug)]
pub struct Query {
    /// An unusable file lists a private path, and no inner file takes it back.
    pub is_private: bool,
    /// Whether catch-all rules count in the folder's `.gitignore`, and in the files outside.
    pub own_catch_alls: bool,
    pub outer_catch_alls: bool,
}

impl Query {
    pub const WIDEST: Self =
        Self { is_private: true, own_catch_alls: true, outer_catch_alls: true };
}

/// The rule that lists an entry.
#[derive(Debug)]
pub struct Listing<'a> {
    pub file: &'a RuleFile,
    pub index: usize,
    /// Whether git no longer lists the entry, because of a change from the ranch.
    pub is_withdrawn: bool,
    /// See [`RuleFile::typo`].
    pub typo: Option<String>,
}

/// All maps are by the path of a folder, which is empty or ends with `/`.
#[derive(Debug, Default)]
pub struct GitRules {
    pub naming: Naming,
    /// The files on this computer. The last one has the highest precedence.
    local: BTreeMap<String, Vec<RuleFile>>,
    /// The ignore files of inner folders, and the misnamed files.
    inner: BTreeMap<String, Vec<RuleFile>>,
    /// The top ignore file, for its mistyped rules.
    top: Option<RuleFile>,
    /// The scrolls that are not downloaded yet, with their revisions.
    incoming: BTreeMap<String, (u64, RuleFile)>,
    /// The versions before and after each withdrawal, by [`GitRules::key`].
    withdrawn: BTreeMap<String, Vec<[RuleFile; 2]>>,
}

impl GitRules {
    pub fn new(naming: Naming) -> Self {
        Self { naming, ..Self::default() }
    }

    pub fn set_top(&mut self, local: &impl Local, text: &str) {
        let (name, contents) = (IGNORE_FILE.to_owned(), Some(text.as_bytes().to_vec()));
        let source = RuleSource { name, base: local.name(), contents, ..RuleSource::default() };
        self.top = Some(RuleFile::parse(source, self.naming, false)).filter(RuleFile::is_usable);
    }

    /// Loads the rules for a file that exists, and [tells](RuleFile::note_entry) them about it.
    pub fn note_file(&mut self, local: &impl Local, path: &str) {
        self.load(local, path);
        self.note_path(path);
    }

    /// Tells the rules that are loaded about a file that exists.
    pub fn note_path(&mut self, path: &str) {
        for folder in folders_with_slash(path) {
            let files = [self.local.get_mut(folder), self.inner.get_mut(folder)];
            let incoming = self.incoming.get_mut(folder).map(|it| &mut it.1);
            let top = self.top.as_mut().filter(|_| folder.is_empty());
            let inner = &path[folder.len()..];
            for file in files.into_iter().flatten().flatten().chain(incoming).chain(top) {
                names::prefixes_of(inner).for_each(|it| file.note_entry(it, it != inner));
            }
        }
    }

    /// Hashes the loaded files that apply to an entry.
    pub fn hash_rules(&self, entry: &str, hasher: &mut impl Hasher) {
        for folder in folders_with_slash(entry) {
            let files = [&self.local, &self.inner].into_iter().filter_map(|it| it.get(folder));
            let incoming = self.incoming.get(folder).map(|(_, file)| file);
            files.flatten().chain(incoming).for_each(|file| file.source.hash(hasher));
        }
    }

    pub fn set_withdrawals<'a>(&mut self, withdrawals: impl Iterator<Item = &'a Withdrawal>) {
        self.withdrawn.clear();
        withdrawals.for_each(|withdrawal| self.add_withdrawal(withdrawal));
    }

    /// The rule with which a repository ignores the synced folder as a whole, such as `vault/`.
    pub fn rule_against_folder(&self) -> Option<(&RuleFile, usize)> {
        self.local.get("")?.iter().rev().find_map(|file| Some((file, file.rule_against_folder()?)))
    }

    /// Reads the files that apply to a path.
    pub fn load(&mut self, local: &impl Local, path: &str) {
        for folder in folders_with_slash(path) {
            if !self.local.contains_key(folder) {
                self.read(local, folder);
            }
        }
    }

    /// Reads the files again that apply to a selection, and returns whether one has changed.
    pub fn refresh(&mut self, local: &impl Local, selection: &Selection) -> bool {
        let applies = |it: &&String| it.is_empty() || selection.touches(it.trim_end_matches('/'));
        let mut has_changed = false;
        for folder in self.local.keys().filter(applies).cloned().collect::<Vec<_>>() {
            has_changed |= self.read(local, &folder);
        }
        has_changed
    }

    /// Reads the files of one folder, and returns whether one has changed.
    pub fn read(&mut self, local: &impl Local, folder: &str) -> bool {
        let others = local.read_other_rules(folder).into_iter();
        let (mut sources, inner): (Vec<_>, Vec<_>) =
            others.partition(|it| it.meant_name == Some(GITIGNORE_FILE));
        sources.extend(local.read_git_rules(folder));
        let known = self.local.entry(folder.to_owned()).or_default();
        if sources.iter().eq(known.iter().map(|file| &file.source))
            && inner.iter().eq(self.inner.get(folder).into_iter().flatten().map(|it| &it.source))
        {
            return false;
        }
        let parse = |source| RuleFile::parse(source, self.naming, folder.is_empty());
        *known = sources.into_iter().map(parse).collect();
        self.inner.remove(folder);
        if !inner.is_empty() {
            self.inner.insert(folder.to_owned(), inner.into_iter().map(parse).collect());
        }
        true
    }

    /// The entries of a path that an inner ignore file lists, or that a mistyped rule of any ignore
    /// file means. An unusable file lists everything.
    pub fn listings<'a>(&self, path: &'a str) -> Vec<(&'a str, Listing<'_>)> {
        let mut listings = Vec::new();
        for folder in folders_with_slash(path) {
            let top = self.top.as_ref().filter(|_| folder.is_empty());
            for file in top.into_iter().chain(self.inner.get(folder).into_iter().flatten()) {
                for entry in names::prefixes_of(path).filter(|it| it.len() > folder.len()) {
                    let (inner, is_folder) = (&entry[folder.len()..], entry != path);
                    let unusable = (!file.is_usable()).then_some((true, usize::MAX));
                    if let Some((true, index)) = file.find(inner, is_folder, true).or(unusable) {
                        let typo = file.typo(inner, is_folder);
                        listings.push((entry, Listing { file, index, is_withdrawn: false, typo }));
                    }
                }
            }
        }
        listings
    }

    /// The rules without `!` of the inner ignore files, as the top one would have to write them.
    pub fn inner_rules(&self) -> Vec<String> {
        let mut rules = Vec::new();
        for (folder, files) in &self.inner {
            let Some(file) = files.iter().find(|it| it.source.meant_name.is_none()) else {
                continue;
            };
            let start = exception_for(folder.trim_end_matches('/'), true);
            for rule in exclusions(file.source.contents.as_deref().unwrap_or_default()) {
                let depth = if rule.trim_end_matches('/').contains('/') { "" } else { "**/" };
                let rest = rule.trim_start_matches("./").trim_start_matches('/');
                rules.push(format!("{}{depth}{rest}", &start[1..]));
            }
        }
        rules
    }

    /// Drops the incoming files but those with these revisions. Returns whether there were any.
    pub fn retain_incoming(&mut self, revisions: &BTreeMap<&str, u64>) -> bool {
        let before = self.incoming.len();
        self.incoming.retain(|folder, (known, _)| revisions.get(folder.as_str()) == Some(&*known));
        self.incoming.len() < before
    }

    pub fn has_incoming(&self, folder: &str) -> bool {
        self.incoming.contains_key(folder)
    }

    pub fn add_incoming(&mut self, folder: &str, revision: u64, mut file: RuleFile) {
        file.source.name += " in the ranch";
        self.incoming.insert(folder.to_owned(), (revision, file));
    }

    /// Parses the `.gitignore` of a folder.
    pub fn parse(&self, folder: &str, contents: Option<Vec<u8>>) -> RuleFile {
        let ignores_case =
            self.local.get("").into_iter().flatten().find_map(|it| it.source.ignores_case);
        let source = RuleSource { ignores_case, ..RuleSource::gitignore(folder, contents) };
        RuleFile::parse(source, self.naming, folder.is_empty())
    }

    /// The `.gitignore` of a folder on this computer.
    pub fn own_file(&self, folder: &str) -> Option<&RuleFile> {
        self.local
            .get(folder)?
            .last()
            .filter(|it| !it.source.is_outer && it.source.meant_name.is_none())
    }

    /// Whether the top `.gitignore` has a catch-all rule on either side.
    pub fn has_catch_all(&self) -> bool {
        let incoming = self.incoming.get("").map(|(_, file)| file);
        incoming.into_iter().chain(self.own_file("")).any(RuleFile::has_catch_all)
    }

    /// What to remember before the ranch replaces the `.gitignore` of a folder by this one.
    pub fn withdrawal(
        &self,
        folder: &str,
        new: &RuleFile,
        catches_all: bool,
    ) -> Option<Withdrawal> {
        let old = self.own_file(folder).map_or_default(|file| file.lines(catches_all));
        let new = new.lines(catches_all);
        let (folder, before, after) = (folder.to_owned(), old.join("\n"), new.join("\n"));
        is_weakened(old, new).then_some(Withdrawal { folder, before, after, origin: None })
    }

    /// What to remember so that the rules for a folder's contents also apply under its new name.
    /// The rules of its own `.gitignore` files move with it.
    pub fn renamed(&self, from: &str, to: &str) -> Vec<Withdrawal> {
        let mut withdrawals = Vec::new();
        for folder in folders_with_slash(from) {
            let removed = self.withdrawals(folder).iter().map(|[old, new]| (old, new.lines(true)));
            let incoming = self.incoming.get(folder).map(|(_, file)| file);
            let present = self.local.get(folder).into_iter().flatten().chain(incoming);
            for (file, kept) in present.map(|it| (it, &[][..])).chain(removed) {
                let RuleSource { name, way, base, .. } = &file.source;
                let old = format!("{way}{}", &from[folder.len()..]);
                let moved = |line: &String| {
                    let rule = typos::within(line, base, &old).filter(|_| !kept.contains(line));
                    rule.unwrap_or_default()
                };
                // The empty lines keep the numbers of the others.
                let before = file.lines(true).iter().map(moved).collect::<Vec<_>>().join("\n");
                if !exclusions(before.as_bytes()).is_empty() {
                    let origin = Some(format!("{name} (for {from}/)"));
                    let (folder, after) = (format!("{to}/"), String::new());
                    withdrawals.push(Withdrawal { folder, before, after, origin });
                }
            }
        }
        withdrawals
    }

    pub fn has_room_for_withdrawal(&self, folder: &str) -> bool {
        self.withdrawals(folder).len() < WITHDRAWALS_MAX
    }

    pub fn add_withdrawal(&mut self, Withdrawal { folder, before, after, origin }: &Withdrawal) {
        let parse = |text: &String| {
            let mut source = RuleSource::gitignore(folder, Some(text.clone().into_bytes()));
            source.name = origin.clone().unwrap_or(source.name);
            RuleFile::parse(source, self.naming, false)
        };
        let (key, versions) = (self.key(folder), [before, after].map(parse));
        self.withdrawn.entry(key).or_default().push(versions);
    }

    /// The rule that lists an entry, regardless of the entry's folders.
    pub fn find(&self, entry: &str, is_folder: bool, query: Query) -> Option<Listing<'_>> {
        let withdrawn = |folder: &str| {
            self.withdrawals(folder).iter().find_map(|versions| {
                let [before, after] = find_in_both(versions, &entry[folder.len()..], is_folder);
                let (_, index) = before.filter(|it| it.0 && !after.is_some_and(|it| it.0))?;
                Some(Listing { file: &versions[0], index, is_withdrawn: true, typo: None })
            })
        };
        let after_download = || self.find_as_git(entry, is_folder, query, true);
        self.find_as_git(entry, is_folder, query, false)
            .or_else(|| (!self.incoming.is_empty()).then(after_download)?)
            .or_else(|| folders_with_slash(entry).find_map(withdrawn))
    }

    /// The innermost file with a matching rule decides, unless it has an exception from the ranch.
    fn find_as_git(
        &self,
        entry: &str,
        is_folder: bool,
        query: Query,
        is_after_download: bool,
    ) -> Option<Listing<'_>> {
        let mut is_withdrawn = false;
        for folder in folders_with_slash(entry).rev() {
            let inner = &entry[folder.len()..];
            let incoming = self.incoming.get(folder).filter(|_| is_after_download).map(|it| &it.1);
            let local = self.local.get(folder).into_iter().flatten().rev();
            let local = local.filter(|file| incoming.is_none() || file.source.is_outer);
            let adds_exception = |versions: &[RuleFile; 2]| {
                let found = find_in_both(versions, inner, is_folder);
                matches!(found, [None | Some((true, _)), Some((false, _))])
            };
            for file in incoming.into_iter().chain(local) {
                let is_outer = file.source.is_outer;
                let catches_all =
                    if is_outer { query.outer_catch_alls } else { query.own_catch_alls };
                match file.find(inner, is_folder, catches_all) {
                    Some((true, index)) => {
                        let typo = file.typo(inner, is_folder);
                        return Some(Listing { file, index, is_withdrawn, typo });
                    }
                    None if file.is_too_large() || (query.is_private && !file.is_usable()) => {
                        return Some(Listing { file, index: usize::MAX, is_withdrawn, typo: None });
                    }
                    None => {}
                    Some(_) if query.is_private => {}
                    Some(_) if !is_outer && self.withdrawals(folder).iter().any(adds_exception) => {
                        is_withdrawn = true;
                    }
                    Some(_) => return None,
                }
            }
        }
        None
    }

    fn withdrawals(&self, folder: &str) -> &[[RuleFile; 2]] {
        if self.withdrawn.is_empty() {
            return &[];
        }
        self.withdrawn.get(&self.key(folder)).map_or_default(Vec::as_slice)
    }

    /// If the disk ignores case, a scroll can change the spelling of a folder.
    fn key(&self, folder: &str) -> String {
        if self.naming.ignores_case { names::folded(folder) } else { folder.to_owned() }
    }
}

fn find_in_both(
    versions: &[RuleFile; 2],
    entry: &str,
    is_folder: bool,
) -> [Option<(bool, usize)>; 2] {
    versions.each_ref().map(|file| file.find(entry, is_folder, true))
}

/// The empty path, `a/` and `a/b/` for `a/b/c`.
fn folders_with_slash(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    [""].into_iter().chain(names::folders_of(path).map(|folder| &path[..=folder.len()]))
}
