//! Plants private notes in a git repository, and runs real git commands between the syncs.
//! The [tenant](super::tenant::Tenant::assert_public) fails if a note arrives.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;

use ranch_sync::names::{self, IGNORE_FILE, STATE_FOLDER};
use ranch_sync::{Disk, Local as _};

use super::World;
use super::folder::{DiskFolder, Folder as _};
use crate::protection::suggested;

const COMMANDS: [&str; 10] = [
    "add -A; commit -m all",
    "add -A; reset -- .ranchignore; commit -m notes",
    "stash",
    "stash -u",
    "stash -u",
    "stash pop",
    "clean -fd",
    "checkout -f main",
    "checkout -f old",
    "reset --hard HEAD~",
];
/// The names that tools give to a copy of the file with the stem `@` and the extension `$`.
pub const COPIES: [&str; 9] = [
    "@$.orig",
    "@$.bak",
    "@$~HEAD",
    "@_BACKUP_123$",
    "@ (conflicted copy)$",
    "@.sync-conflict-20270101-120000-ABC$",
    "@ 1$",
    "@ - Copy (2)$",
    "@ copy$.orig",
];
/// Files that can list a private note.
const RULE_FILES: [&str; 5] =
    [IGNORE_FILE, IGNORE_FILE, "d/.ranchignore", ".gitignore", ".git/info/exclude"];

/// Runs commands that are separated by `; `, and returns whether all have succeeded.
pub fn git(folder: &Path, commands: &str) -> bool {
    commands.split("; ").all(|words| {
        let mut git = Command::new("git");
        git.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        git.args(["-c", "user.name=test", "-c", "user.email=test@example.invalid"]);
        git.args(["-c", "maintenance.auto=false"]).env("GIT_CONFIG_NOSYSTEM", "1");
        git.args(words.split(' ')).current_dir(folder).output().unwrap().status.success()
    })
}

impl World<DiskFolder> {
    pub fn work_with_git(self: &Rc<Self>, turns: usize) {
        let folder = &self.machines[0].folder;
        self.write(0, "first.md", b"first");
        assert!(git(folder.path(), "init -b main; add -A; commit -m first; branch old"));
        assert!(git(folder.path(), "clone . ../other"));
        if self.happens(300) {
            // No sync sees this rule, as none of release 0.7.0 has remembered it.
            self.tenant.borrow_mut().secrets.push(b"stashed;".to_vec());
            self.write(0, "stashed.md", b"stashed;");
            assert!(git(folder.path(), "add -A; commit -m stashed"));
            folder.set_ignore_file("stashed.md\n");
            self.run_git("stash -u");
            self.sync_everything();
        }
        for turn in 0..turns {
            match self.pick(0..10).unwrap() {
                0 | 1 => self.plant_note(turn),
                2 => self.write(0, &format!("note{turn}.md"), format!("note {turn}").as_bytes()),
                3 => self.edit_note(),
                4 => self.pull_changes(turn),
                _ => self.run_git(self.pick(COMMANDS).unwrap()),
            }
            if self.happens(500) {
                self.sync_everything();
            }
        }
        // The rules that the sync suggests must release everything.
        folder.set_ignore_file("");
        let _ = fs::remove_file(folder.path().join("d/.ranchignore"));
        let outcome = self.sync_everything();
        assert!(outcome.problems.keys().all(|path| !path.starts_with("note")));
        self.tenant.borrow_mut().secrets.clear();
        folder.set_ignore_file(&suggested(&outcome));
        let accepted = folder.path().join(STATE_FOLDER).join(IGNORE_FILE);
        fs::copy(folder.path().join(IGNORE_FILE), accepted).unwrap();
        assert!(self.sync_everything().problems.is_empty());
        let mut files = folder.files();
        files.remove(IGNORE_FILE);
        assert_eq!(files, self.tenant.borrow().files());
    }

    fn sync_everything(self: &Rc<Self>) -> ranch_sync::Outcome {
        if self.happens(500) {
            self.stop(0);
        }
        let folder = &self.machines[0].folder;
        if let Err(error) = Disk::inspect(folder.path()).unwrap().read_ignore_file() {
            assert!(error.to_string().contains("git may have added !"), "{error}");
            self.note(format!("0: remove the exceptions: {error}"));
            let rules = fs::read_to_string(folder.path().join(IGNORE_FILE)).unwrap();
            let kept = rules.split_inclusive('\n').filter(|it| !it.starts_with('!'));
            folder.set_ignore_file(&kept.collect::<String>());
        }
        self.touch(0, "");
        self.sync(0).unwrap()
    }

    fn run_git(&self, commands: &str) {
        let has_worked = git(self.machines[0].folder.path(), commands);
        self.note(format!("0: git {commands}: {has_worked}"));
    }

    /// The owner later edits and moves a `diary`. Another computer renames a `letter`.
    fn plant_note(self: &Rc<Self>, turn: usize) {
        let name = self.pick(["diary#.md", "letter#.txt", "letter#.png", "diary#.pem"]).unwrap();
        let name = name.replace('#', &turn.to_string());
        let (path, rule) = if self.happens(500) {
            (format!("d/{name}"), name)
        } else {
            (format!("d/own{turn}/{name}"), format!("own{turn}/"))
        };
        let marker = format!("planted {turn};");
        self.tenant.borrow_mut().secrets.push(marker.clone().into_bytes());
        self.write(0, &path, marker.repeat(4).as_bytes());
        if let Some((stem, extension)) = path.split_once('.').filter(|_| self.happens(400)) {
            let copy = self.pick(COPIES).unwrap().replace('$', &format!(".{extension}"));
            self.write(0, &copy.replace('@', stem), marker.repeat(5).as_bytes());
        }
        let file = self.machines[0].folder.path().join(self.pick(RULE_FILES).unwrap());
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, fs::read_to_string(&file).unwrap_or_default() + &rule + "\n").unwrap();
        self.note(format!("0: plant {path}, listed in {}", file.display()));
        self.sync_everything();
    }

    fn edit_note(self: &Rc<Self>) {
        self.sync_everything();
        let folder = &self.machines[0].folder;
        let mut files = folder.files();
        files.retain(|path, _| path.contains("diary"));
        let Some((path, text)) = self.pick(files) else { return };
        if self.happens(500) {
            assert!(folder.save(&path, &[&text[..], b" more"].concat(), self.happens(500)));
        }
        self.rename(0, &path, &format!(".trash/{}", names::file_name(&path)));
        self.sync_everything();
    }

    /// Another computer drops the committed rules, releases a note, or renames one.
    fn pull_changes(&self, turn: usize) {
        let folder = &self.machines[0].folder;
        let (other, mut files) = (folder.path().with_file_name("other"), folder.files());
        assert!(git(&other, "fetch ../vault HEAD; reset --hard FETCH_HEAD"));
        files.retain(|path, _| path.contains("letter") && !path.contains(' '));
        files.retain(|path, _| other.join(path).exists());
        let change = match self.pick(files.into_keys()).filter(|_| self.happens(600)) {
            Some(path) if self.happens(400) => {
                fs::write(other.join(IGNORE_FILE), format!("!{path}\n")).unwrap();
                format!("add {IGNORE_FILE}")
            }
            Some(path) => format!("mv {path} letter-moved{turn}.md"),
            None => "rm --ignore-unmatch .gitignore .ranchignore d/.ranchignore".to_owned(),
        };
        assert!(git(&other, &format!("{change}; commit --allow-empty -m other")));
        self.note(format!("another computer: git {change}"));
        self.run_git("pull --ff-only ../other HEAD");
    }
}
