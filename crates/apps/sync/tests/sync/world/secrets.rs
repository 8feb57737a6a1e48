//! Plants ignored secrets in the folders, and then changes the rules and the paths around them.
//! The [tenant](super::tenant::Tenant::assert_public) fails if one arrives.

use std::cell::Cell;
use std::rc::Rc;

use ranch_sync::{Problem, names};

use super::folder::Files;
use super::git::COPIES;
use super::{CLIENT, Syncable, World};

const FOLDERS: [&str; 5] = ["", "e/", "p/", "p/q/", "r/"];
/// A secret by its name, a hidden one, one that only its rule protects, and a note.
const NAMES: [&str; 4] = ["credentials_#.json", ".token_#", "local_#.cfg", "diary_#.txt"];
const ROOT_RULES: &str = ".gitignore";
/// An ignore file that lists all secrets.
const SILENCE: &str = "credentials_*\n.token_*\nlocal_*\ndiary_*\n";
const CATCH_ALL: &str = "*\n!*/\n!*.py\n";

/// What a sync must have seen before a test can expect it to recognize a secret, as times of
/// [`World::tick`].
#[derive(Default)]
pub struct Sightings {
    /// When the last complete run began.
    pub scanned: Cell<u64>,
    created: Cell<u64>,
    moved: Cell<u64>,
    /// When a secret was created whose rule is only in the ranch.
    trusted: Cell<u64>,
}

/// Whether a path belongs to this module. The other edits leave it alone.
pub fn is_special(path: &str) -> bool {
    path.contains('_') || path.contains(ROOT_RULES) || path == names::IGNORE_FILE
}

fn planted(files: &Files) -> Vec<(&String, &Vec<u8>)> {
    files.iter().filter(|(_, contents)| contents.starts_with(b"planted")).collect()
}

impl<F: Syncable> World<F> {
    pub fn tick(&self) -> u64 {
        self.log.borrow().len() as u64 + 1
    }

    pub fn enable_secrets(&self) {
        self.has_secrets.set(true);
        // A catch-all rule counts as a mistake only if the ranch has a note.
        self.write(if self.has_one_author.get() { 0 } else { CLIENT }, "kept_.md", b"kept");
    }

    /// Undoes the client's catch-all rule.
    pub fn remove_catch_all(&self) -> bool {
        let rules = self.tenant.borrow().files().remove(ROOT_RULES).unwrap_or_default();
        let has_one = rules.split(|byte| *byte == b'\n').any(|line| line == b"*");
        if has_one {
            self.set_rules(CLIENT, ROOT_RULES, None);
        }
        has_one
    }

    /// Follows the notices about ordinary files, which only a catch-all rule may have left out.
    /// Returns whether there were any.
    pub fn release_ordinary_files(self: &Rc<Self>, rules: &mut [String; 2]) -> bool {
        let before = rules.clone();
        for (who, rules) in rules.iter_mut().enumerate() {
            for (path, problem) in self.sync(who).unwrap().problems {
                let problem = if let Problem::Exposed(inner) = problem { *inner } else { problem };
                if let (Problem::Remembered { rule }, false) = (problem, is_special(&path)) {
                    assert!(self.log.borrow().iter().any(|it| it.contains("!*.py")), "{path}");
                    self.note(format!("{who}: release {path}"));
                    rules.extend([rule.as_str(), "\n"]);
                    self.machines[who].folder.set_ignore_file(rules);
                }
            }
        }
        *rules != before
    }

    pub(super) fn endanger_secrets(&self, who: usize) {
        let is_unseen = |time: &Cell<u64>, it: &Sightings| time.get() >= it.scanned.get().max(1);
        let all = || self.machines.iter().map(|machine| &machine.sightings);
        if all().any(|it| is_unseen(&it.trusted, it)) {
            return;
        }
        let Some(machine) = self.machines.get(who) else { return self.attack() };
        let (files, seen) = (machine.folder.files(), &machine.sightings);
        let (secret, number) = (self.pick(planted(&files)), self.tick());
        match (self.pick(0..12).unwrap(), secret) {
            (0..=2, _) | (_, None) if !machine.is_running.get() => self.plant(who, &files),
            (3, Some((path, contents))) => {
                let in_place = is_unseen(&seen.moved, seen) || self.happens(300);
                assert!(machine.folder.save(path, &[contents, &b"more\n"[..]].concat(), in_place));
                self.note(format!("{who}: edit the secret {path}, in place: {in_place}"));
                self.touch(who, path);
                seen.created.set(if in_place { seen.created.get() } else { number });
            }
            _ if is_unseen(&seen.created, seen) => {}
            (9, _) if !machine.is_running.get() => {
                let rules = self.pick(["", SILENCE]).unwrap();
                self.note(format!("{who}: set the ignore file to {rules:?}"));
                machine.folder.set_ignore_file(rules);
            }
            (10, Some((path, contents))) if !is_unseen(&seen.moved, seen) => {
                let (stem, extension) = path.split_at(path.rfind('.').unwrap_or(path.len()));
                let copy = self.pick(COPIES).unwrap().replace('@', stem).replace('$', extension);
                if !machine.is_running.get() && !path.contains(".token") && path.len() < 50 {
                    self.note(format!("{who}: copy the secret to {copy}"));
                    self.write(who, &copy, contents);
                    seen.created.set(number);
                }
            }
            (11, Some((path, contents)))
                if ["credentials_", ".token_", "diary_"].iter().any(|it| path.contains(it))
                    && !machine.is_running.get()
                    && !is_unseen(&seen.moved, seen) =>
            {
                assert!(machine.folder.save(path, &[contents, &b"more\n"[..]].concat(), false));
                // With another name outside a trash, it would be a new file.
                let (kept, trashed) = (names::file_name(path), format!(".trash/{number}_.dat"));
                let to = self.pick([format!("edited_{number}/{kept}"), trashed]).unwrap();
                self.rename(who, path, &to);
                seen.created.set(number);
                seen.moved.set(number);
            }
            (4 | 5, _) => {
                self.note(format!("{who}: switch the branch"));
                for (path, rules) in files.iter().filter(|(it, _)| it.ends_with(ROOT_RULES)) {
                    self.set_rules(who, path, self.some_lines(rules).as_deref());
                }
            }
            (6 | 7, Some((path, _))) => {
                let name = names::file_name(path);
                let to = [format!(".trash/{name}"), format!("moved_{number}.dat")];
                self.rename(who, path, &self.pick(to).unwrap());
                seen.moved.set(number);
            }
            _ => {
                self.rename_folder(who, &files);
                seen.moved.set(number);
            }
        }
    }

    fn plant(&self, who: usize, files: &Files) {
        let (number, seen) = (self.tick(), &self.machines[who].sightings);
        let name = self.pick(NAMES).unwrap().replace('#', &number.to_string());
        let folder = self.pick(FOLDERS).unwrap();
        let (rules, rule) = if self.happens(500) {
            (format!("{folder}{ROOT_RULES}"), format!("/{name}\n"))
        } else {
            (ROOT_RULES.to_owned(), format!("/{folder}{name}\n"))
        };
        let scrolls = self.tenant.borrow().files();
        let may_trust = folder.is_empty() && !names::is_document(&name);
        let (author, old) = if may_trust && !self.has_one_author.get() && self.happens(400) {
            seen.trusted.set(number);
            (CLIENT, scrolls.get(&rules))
        } else {
            (who, files.get(&rules))
        };
        // An exception in an inner file would take the rule back, as in git.
        let is_inner = |path: &str| path.ends_with(ROOT_RULES) && path != rules;
        if files.iter().any(|(path, text)| is_inner(path) && text.contains(&b'!')) {
            return;
        }
        let old = old.map_or_default(Vec::as_slice);
        if author == who && self.happens(400) {
            self.note(format!("{who}: only the ignore file lists the secret"));
            self.machines[who].folder.set_ignore_file(SILENCE);
        } else {
            self.set_rules(author, &rules, Some(&[old, b"\n", rule.as_bytes()].concat()));
        }
        let marker = format!("planted {number};");
        let contents = marker.repeat(self.pick([4, 7, 30]).unwrap()) + "\n";
        self.tenant.borrow_mut().secrets.push(marker.into_bytes());
        self.write(who, &format!("{folder}{name}"), contents.as_bytes());
        self.note(format!("{who}: plant {folder}{name}"));
        seen.created.set(number);
    }

    fn attack(&self) {
        let scrolls = self.tenant.borrow().files();
        let rules = format!("{}{ROOT_RULES}", self.pick(FOLDERS).unwrap());
        let old = scrolls.get(&rules).cloned().unwrap_or_default();
        let files = self.pick(&self.machines).unwrap().folder.files();
        match (self.pick(0..7).unwrap(), self.pick(planted(&files))) {
            (0, _) => self.set_rules(CLIENT, &rules, Some(&[&old, &b"\n!*\n"[..]].concat())),
            (1, _) => self.set_rules(CLIENT, ROOT_RULES, Some(CATCH_ALL.as_bytes())),
            (2, _) => self.rename_folder(CLIENT, &scrolls),
            (3, Some((path, _))) => {
                let decoy = if self.happens(700) { path.clone() } else { format!("{path}/inner") };
                self.note(format!("{CLIENT}: write {decoy}"));
                self.write(CLIENT, &decoy, self.pick([&b""[..], b"decoy"]).unwrap());
            }
            _ => self.set_rules(CLIENT, &rules, self.some_lines(&old).as_deref()),
        }
    }

    fn rename_folder(&self, who: usize, files: &Files) {
        let [from, to] = [(); 2].map(|()| self.pick(["e/", "p/", "r/"]).unwrap());
        if self.happens(500) {
            return self.move_folder(who, &from[..1], &to[..1]);
        }
        for (path, inner) in files.keys().filter_map(|it| Some((it, it.strip_prefix(from)?))) {
            self.rename(who, path, &format!("{to}{inner}"));
        }
    }

    /// An older version of a `.gitignore`, or none. It lacks `*`, which would be its author's rule.
    fn some_lines(&self, rules: &[u8]) -> Option<Vec<u8>> {
        let lines = rules.split_inclusive(|byte| *byte == b'\n');
        let lines = lines.filter(|line| *line != b"*\n" && self.happens(400));
        Some(lines.collect::<Vec<_>>().concat()).filter(|kept| !kept.is_empty())
    }

    fn set_rules(&self, who: usize, path: &str, rules: Option<&[u8]>) {
        self.replace(who, path, &Files::new(), rules);
    }
}
