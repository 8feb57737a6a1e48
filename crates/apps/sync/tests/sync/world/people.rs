//! Random edits by the users of the two folders and by a client of the API. Each edit adds a token
//! that exists nowhere else, so a lost edit shows as a missing token.

use ranch_sync::remote::Attributes;
use ranch_sync::{Damage, names};

use super::folder::Files;
use super::{Machine, Syncable, World, is_special};
use crate::notes::{canvas, markdown, tokens};

/// Few names, so that edits collide. They differ only in case, or are both a file and a folder.
const NAMES: [&str; 17] = [
    "a.md",
    "b.md",
    "A.md",
    "d",
    "d/a.md",
    "d/b.md",
    "D/c.md",
    "d/e/a.md",
    "e/a.md",
    "é ü.md",
    "aux.md",
    "x:y.txt",
    "data.json",
    "photo.png",
    "plan.markdown",
    "d/plan.markdown",
    "board.canvas",
];
/// Paths that only the API can write.
const DANGEROUS_NAMES: [&str; 4] = ["../x", ".git/hooks/x", ".ranch-sync/state", "d/.GIT/config"];
const FOLDERS: [&str; 4] = ["d", "D", "e", "f/g"];
pub const LOCK: &str = "locks/job";
/// The author who uses the API.
pub const CLIENT: usize = 2;

/// How people edit a file. A rename does not change that.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Lines,
    Note,
    Canvas,
}

impl Format {
    pub fn of(path: &str) -> Self {
        match path.rsplit('.').next() {
            Some("markdown") => Self::Note,
            Some("canvas") => Self::Canvas,
            _ => Self::Lines,
        }
    }
}

fn lines(contents: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    contents.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(<[u8]>::to_vec)
}

impl<F: Syncable> World<F> {
    pub(super) fn pick<T>(
        &self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    ) -> Option<T> {
        self.random.borrow_mut().choice(items)
    }

    pub fn edit(&self) {
        let who = if self.has_one_author.get() { 0 } else { self.pick(0..3).unwrap() };
        if self.has_secrets.get() && self.happens(300) {
            return self.endanger_secrets(who);
        }
        let mut files = match who {
            CLIENT => self.tenant.borrow().files(),
            _ => self.machines[who].folder.files(),
        };
        let special: Files = files.extract_if(.., |path, _| is_special(path)).collect();
        let name = self.pick(NAMES).unwrap();
        let path = self.pick(files.keys()).map_or(name, String::as_str);
        match self.pick(0..21).unwrap() {
            20 if files.contains_key(path) => self.set_bit(who, path, &files[path]),
            0..=4 => self.change(who, name, &files),
            5..=12 => self.change(who, path, &files),
            13 | 14 if files.contains_key(path) => self.replace(who, path, &files, None),
            15 => self.replace(who, path, &files, Some(b"")),
            16 | 17 if Format::of(path) != Format::of(name) => {
                self.change(who, "plan.markdown", &files);
            }
            16 | 17 => self.rename(who, path, name),
            18 => {
                let (from, to) = (self.pick(FOLDERS).unwrap(), self.pick(FOLDERS).unwrap());
                // Only `endanger_secrets` knows when a sync has seen a secret, so that it may move.
                if !special.keys().any(|it| names::is_inside(it, from)) && self.happens(600) {
                    return self.move_folder(who, from, to);
                }
                let inside = |path: &&String| names::folders_of(path).any(|it| it == from);
                for path in files.keys().filter(inside) {
                    self.rename(who, path, &format!("{to}{}", &path[from.len()..]));
                }
            }
            _ if who != CLIENT => {}
            _ if self.happens(300) => {
                self.tenant.borrow_mut().ttl_s.insert(LOCK.to_owned(), 300);
                self.change_lines(who, LOCK, &files);
            }
            _ if self.happens(500) => {
                self.change_lines(who, self.pick(DANGEROUS_NAMES).unwrap(), &files);
            }
            _ => {
                self.note("the history is dropped".to_owned());
                self.tenant.borrow_mut().drop_history();
            }
        }
    }

    fn change(&self, who: usize, path: &str, files: &Files) {
        let old = files.get(path).map_or("".into(), |it| String::from_utf8_lossy(it));
        let new = match Format::of(path) {
            Format::Lines => return self.change_lines(who, path, files),
            Format::Canvas => canvas::edit(&mut self.author.borrow_mut(), &old),
            Format::Note => {
                let new = markdown::edit(&mut self.author.borrow_mut(), &old);
                let (mut places, found) = (self.places.borrow_mut(), markdown::places(&new));
                // Nobody moves a token, so each must stay where it was written.
                if found.iter().any(|(token, at)| places.get(token).is_some_and(|it| it != at)) {
                    return;
                }
                places.extend(found);
                new
            }
        };
        self.replace(who, path, files, Some(new.as_bytes()));
    }

    /// Inserts a line, or replaces one by a line of the same length.
    fn change_lines(&self, who: usize, path: &str, files: &Files) {
        let mut line = self.author.borrow_mut().token().into_bytes();
        line.extend((path == "photo.png").then_some(0xff));
        let mut all: Vec<_> = files.get(path).map_or_default(|it| lines(it).collect());
        let place = if self.happens(400) {
            all.len()
        } else {
            self.random.borrow_mut().usize(..=all.len())
        };
        if place < all.len() && self.happens(500) {
            all.remove(place);
        }
        all.insert(place, line);
        let mut contents = all.join(&b'\n');
        contents.extend(self.happens(800).then_some(b'\n'));
        self.replace(who, path, files, Some(&contents));
    }

    pub(super) fn replace(&self, who: usize, path: &str, files: &Files, contents: Option<&[u8]>) {
        match (who, contents) {
            (CLIENT, _) => drop(self.tenant.borrow_mut().put(path, contents)),
            (_, None) => self.machines[who].folder.delete(path),
            (_, Some(it)) if self.machines[who].folder.save(path, it, self.happens(500)) => {}
            _ => return,
        }
        self.note(format!("{who}: set {path} to {:?}", contents.map(String::from_utf8_lossy)));
        self.touch(who, path);
        let [old, new] = [files.get(path).map(Vec::as_slice), contents]
            .map(|contents| tokens(contents.unwrap_or_default()));
        let mut live = self.live_tokens.borrow_mut();
        live.retain(|token| !old.contains(token) || new.contains(token));
        live.extend(&new - &old);
    }

    fn set_bit(&self, who: usize, path: &str, contents: &[u8]) {
        let attributes = Attributes { mtime_ms: None, executable: Some(self.happens(600)) };
        match self.machines.get(who) {
            Some(machine) => machine.folder.set_attributes(path, attributes),
            None => drop(self.tenant.borrow_mut().put_with(path, Some(contents), attributes)),
        }
        self.note(format!("{who}: give {path} {attributes:?}"));
        self.touch(who, path);
    }

    /// Writes a file or scroll. The tokens that this overwrites still count as live.
    pub fn write(&self, who: usize, path: &str, contents: &[u8]) {
        if who == CLIENT {
            self.tenant.borrow_mut().put(path, Some(contents));
        } else {
            assert!(self.machines[who].folder.save(path, contents, true));
        }
        self.touch(who, path);
    }

    pub fn write_damage(&self, who: usize, path: &str, damage: Damage, earlier: &[u8]) {
        let contents = match damage {
            Damage::Emptied => Vec::new(),
            Damage::Zeroed => vec![0; earlier.len()],
            Damage::Unreadable => earlier.iter().map(|byte| byte.wrapping_mul(37) | 0x80).collect(),
            Damage::SetBack => earlier.to_vec(),
        };
        self.write(who, path, &contents);
    }

    pub(super) fn rename(&self, who: usize, from: &str, to: &str) {
        let is_done = if let Some(Machine { folder, .. }) = self.machines.get(who) {
            folder.files().contains_key(from) && folder.move_file(from, to)
        } else {
            self.tenant.borrow_mut().rename(from, to).is_ok()
        };
        if is_done {
            self.note(format!("{who}: rename {from} to {to}"));
            self.touch(who, from);
            self.touch(who, to);
        }
    }

    pub fn move_folder(&self, who: usize, from: &str, to: &str) {
        let is_done = match self.machines.get(who) {
            Some(machine) => machine.folder.move_folder(from, to),
            None => self.tenant.borrow_mut().rename(&format!("{from}/"), &format!("{to}/")).is_ok(),
        };
        if is_done {
            self.note(format!("{who}: rename the folder {from} to {to}"));
            if let Some(has_renamed) = self.renamed_folders.borrow_mut().get_mut(who) {
                *has_renamed = true;
            }
            self.touch(who, from);
            self.touch(who, to);
        }
    }

    /// Reports a change to a watching sync.
    pub fn touch(&self, who: usize, path: &str) {
        if let Some(machine) = self.machines.get(who) {
            machine.edited.borrow_mut().add(path);
        }
    }
}
