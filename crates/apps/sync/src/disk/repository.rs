//! The git repository around a folder: its configuration, and its versions of the ignore file.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};

use xxhash_rust::xxh3::xxh3_64;

use crate::error::SyncError;
use crate::names::{IGNORE_FILE, STATE_FOLDER};
use crate::patterns;
use crate::privacy::rule_file::{exclusions, lines_of, lost_catch_all, new_exceptions};

pub const GIT: &str = ".git";
/// Time for which git's answer is used, so that not every scan starts a process.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);

/// The settings `core.excludesFile` and `core.ignorecase`.
#[derive(Clone)]
pub struct Settings {
    pub excludes_file: Option<PathBuf>,
    pub ignores_case: bool,
}

/// The settings of each repository, by its top folder.
#[derive(Default)]
pub struct GitSettings(RefCell<HashMap<PathBuf, (Instant, Settings)>>);

impl GitSettings {
    pub fn of(&self, top: &Path) -> Settings {
        let mut answers = self.0.borrow_mut();
        answers.retain(|_, (time, _)| time.elapsed() < ANSWER_AGE_MAX);
        let ask = || {
            let setting = git(top, &["config", "--path", "--get", "core.excludesFile"]);
            let file = setting.map(|line| top.join(line.trim_end_matches('\n')));
            // The crate knows git's default, and finds a plain setting if git is not installed.
            let excludes_file = file.or_else(ignore::gitignore::gitconfig_excludes_path);
            let case = git(top, &["config", "--bool", "--get", "core.ignorecase"]);
            let ignores_case = case.is_some_and(|it| it.trim_end() == "true");
            (Instant::now(), Settings { excludes_file, ignores_case })
        };
        answers.entry(top.to_owned()).or_insert_with(ask).1.clone()
    }
}

/// The output of git in a folder, if it succeeds.
fn git(folder: &Path, words: &[&str]) -> Option<String> {
    let (mut command, top) = (Command::new("git"), top_of(folder)?);
    // Without these, git would disregard a repository that belongs to another user.
    command.env("GIT_DIR", own_dir(top)).env("GIT_WORK_TREE", top);
    // A partial clone must not use the network.
    command.env("GIT_NO_LAZY_FETCH", "1");
    // The repository must not name a program for git to start.
    command.arg("-C").arg(folder).args(["-c", "core.fsmonitor="]).args(words);
    #[cfg(windows)]
    {
        const CREATE_NO_WINDOW: u32 = 0x0800_0000;
        std::os::windows::process::CommandExt::creation_flags(&mut command, CREATE_NO_WINDOW);
    }
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The lines that some commits add to the ignore file; `None` if git fails.
fn added_lines(folder: &Path, commits: &[&str]) -> Option<String> {
    // The repository must neither hide lines, nor name a program for git to start.
    let log = "log --ignore-missing --full-history --no-follow --root -m -p --format= --text \
               --no-color --no-textconv --no-ext-diff --no-show-signature";
    let words = log.split(' ').chain(commits.iter().copied()).chain(["--", IGNORE_FILE]);
    // The NULs are those of UTF-16.
    let patches =
        git(folder, &words.collect::<Vec<_>>())?.replace(['\0', '\u{feff}', '\u{fffd}'], "");
    let added = patches.lines().filter(|line| !line.starts_with("+++ "));
    Some(added.filter_map(|line| line.strip_prefix('+')).collect::<Vec<_>>().join("\n"))
}

/// The lines that the owner has just committed. Git cannot have written the ignore file from these
/// commits, because the file is older, and no other command has moved `HEAD` since.
fn own_lines(folder: &Path) -> Option<String> {
    let saved = folder.join(IGNORE_FILE).metadata().and_then(|it| it.modified()).ok()?;
    let saved_s = saved.duration_since(UNIX_EPOCH).ok()?.as_secs();
    let log = "log --walk-reflogs -100 --no-show-signature --date=unix --format=%H,%gd,%gs";
    let entries = git(folder, &log.split(' ').collect::<Vec<_>>())?;
    let own = entries.lines().map_while(|entry| {
        let (commit, rest) = entry.split_once(",HEAD@{")?;
        let (time_s, _) = rest.split_once('}').filter(|it| it.1.starts_with(",commit"))?;
        (time_s.parse::<u64>().ok()? >= saved_s).then_some(commit)
    });
    let words: Vec<_> = ["--no-walk"].into_iter().chain(own).collect();
    if words.len() > 1 { added_lines(folder, &words) } else { None }
}

/// The rules without `!` that git has set aside, in a stash or on another local branch.
pub fn shelved_rules(folder: &Path) -> Vec<String> {
    // Starting git takes as long as scanning a thousand files.
    let has = |name| top_of(folder).is_some_and(|top| common_dir(top).join(name).exists());
    let list = || git(folder, &["rev-list", "--walk-reflogs", "refs/stash"]);
    let stashes =
        (has("logs/refs/stash") || has("reftable")).then(list).flatten().unwrap_or_default();
    let commits: Vec<_> = stashes.lines().chain(["--branches", "--not", "HEAD"]).collect();
    exclusions(added_lines(folder, &commits).unwrap_or_default().as_bytes())
}

/// Checks that git cannot have added a rule with `!` to the `accepted` version of the file, or
/// removed a rule such as `*`, which the sync does not apply once the file has other contents.
pub fn check_exceptions(folder: &Path, accepted: &[u8], file: &[u8]) -> Result<(), SyncError> {
    let mut rules = new_exceptions(accepted, file, |it| folder.join(it).is_dir());
    let has_commits = top_of(folder).is_some_and(|top| own_dir(top).join("index").exists());
    let lost = lost_catch_all(accepted, file);
    if (rules.is_empty() && lost.is_none()) || !has_commits {
        return Ok(());
    }
    let (path, commits) =
        (folder.join(IGNORE_FILE), ["--all", "--reflog", "FETCH_HEAD", "MERGE_HEAD"]);
    // The log does not show what git has written to the target of a link.
    let known = added_lines(folder, &commits).filter(|_| !path.is_symlink());
    let own = own_lines(folder).unwrap_or_default();
    // Only ASCII reads the same in all encodings.
    let ascii = |line: &str| line.trim_end().replace(|it: char| !it.is_ascii_graphic(), "");
    let may_be_from_git = |line: &str| {
        let count =
            |text: &str| patterns::lines(text).filter(|it| ascii(it) == ascii(line)).count();
        // In UTF-16, the bytes of other characters can look like ASCII.
        let is_garbled = file.contains(&0) && !line.is_ascii();
        is_garbled || known.as_deref().is_none_or(|it| count(it) > count(&own))
    };
    rules.retain(|rule| may_be_from_git(rule));
    let reason = if !rules.is_empty() {
        format!(
            "git may have added {}, which can release private files. Remove what you do not want. \
             To accept the rest, copy {IGNORE_FILE} into {STATE_FOLDER}",
            rules.join(" and ")
        )
    } else if let Some(rule) = lost
        && lines_of(file).iter().any(|line| may_be_from_git(line))
    {
        format!(
            "git may have removed the rule {rule}, which can release private files. Restore it. To \
             accept the change, copy {IGNORE_FILE} into {STATE_FOLDER}"
        )
    } else {
        return Ok(());
    };
    Err(SyncError::file("use", &path)(io::Error::other(reason)))
}

pub fn top_of(folder: &Path) -> Option<&Path> {
    folder.ancestors().find(|it| it.join(GIT).exists())
}

/// In a worktree or a submodule, `.git` is a file that leads to the repository.
fn own_dir(top: &Path) -> PathBuf {
    follow(top, GIT, "gitdir:").unwrap_or_else(|| top.join(GIT))
}

/// The folder that all worktrees of a repository share.
pub fn common_dir(top: &Path) -> PathBuf {
    let own = own_dir(top);
    follow(&own, "commondir", "").and_then(|it| dunce::canonicalize(it).ok()).unwrap_or(own)
}

/// The path that a file names after a prefix.
fn follow(base: &Path, file: &str, prefix: &str) -> Option<PathBuf> {
    let file = Some(base.join(file)).filter(|file| file.is_file())?;
    Some(base.join(fs::read_to_string(file).ok()?.strip_prefix(prefix)?.trim()))
}

/// The directory and the name of a folder's [spare journal](super::spare) in its repository.
pub fn spare_file(folder: &Path) -> Option<(PathBuf, String)> {
    let top = top_of(folder)?;
    let way = xxh3_64(folder.strip_prefix(top).ok()?.as_os_str().as_encoded_bytes());
    let own = dunce::canonicalize(own_dir(top)).ok()?;
    let is_synced = own.strip_prefix(folder).is_ok_and(|inner| !inner.starts_with(GIT));
    (own.is_dir() && !is_synced).then(|| (own, format!("ranch-sync-{way:016x}")))
}
