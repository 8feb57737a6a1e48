//! Maintains a copy of the checkout that contains all seeded bugs.
//!
//! Edits only insert text, at positions in the original file. Several bugs can therefore change the
//! same line, and none can destroy another's anchor.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Deserialize;

use super::{Bug, SWITCH};
use crate::error::HarnessError;
use crate::tool;

/// Stands for the condition that an edit's bug is on.
const PLACEHOLDER: &str = "$BUG";
/// Git ignores this file, which names the prebuilt `RocksDB`.
const CARGO_CONFIG: &str = ".cargo/config.toml";

/// A change to one place in a file. docs/contributing/recipes.md describes the keys.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Edit {
    file: String,
    find: String,
    below: Option<String>,
    replace: Option<String>,
    before: Option<String>,
    after: Option<String>,
}

struct Insertion {
    offset: usize,
    /// The other end of the anchor, which decides how edits at the same offset nest.
    other_end: usize,
    code: String,
}

impl Edit {
    fn insertions(&self, bug: &str, text: &str) -> Result<Vec<Insertion>, String> {
        let unique = self.below.as_ref().unwrap_or(&self.find);
        let matches: Vec<_> = text.match_indices(unique).collect();
        let [(from, _)] = matches[..] else {
            return Err(format!("`{unique}` must occur once, not {} times", matches.len()));
        };
        let missing = || format!("`{}` does not follow `{unique}`", self.find);
        let start = from + text[from..].find(&self.find).ok_or_else(missing)?;
        let end = start + self.find.len();
        let (before, after) = match (&self.replace, self.before.is_some() || self.after.is_some()) {
            (Some(code), false) => {
                (Some(format!("(if {PLACEHOLDER} {{ {code} }} else {{")), Some("})".to_owned()))
            }
            (None, true) => (self.before.clone(), self.after.clone()),
            _ => return Err("give either `replace`, or code for `before` or `after`".to_owned()),
        };
        let insertion = |(code, offset, other_end): (Option<String>, _, _)| {
            let code = code?.replace(PLACEHOLDER, &condition(bug, &self.file));
            Some(Insertion { offset, other_end, code })
        };
        Ok([(before, start, end), (after, end, start)].into_iter().filter_map(insertion).collect())
    }
}

fn has_extension(file: &str, extension: &str) -> bool {
    Path::new(file).extension().is_some_and(|it| it == extension)
}

/// Code that tests whether a bug is on, for a Rust file or a shell script.
pub fn condition(bug: &str, file: &str) -> String {
    if !has_extension(file, "rs") {
        return format!("[ \"${{{SWITCH}:-}}\" = {bug} ]");
    }
    format!(
        "({{ static ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new(); \
         *ON.get_or_init(|| std::env::var({SWITCH:?}).as_deref() == Ok({bug:?})) }})"
    )
}

/// The new text of each file that the bugs edit. An error names all edits that do not apply.
pub fn with_bugs(checkout: &Path, bugs: &[Bug]) -> Result<BTreeMap<String, String>, HarnessError> {
    let (mut files, mut faults) = (BTreeMap::new(), Vec::new());
    for Bug { name, manifest } in bugs {
        for edit in &manifest.edits {
            let read = fs::read_to_string(checkout.join(&edit.file)).map_err(|it| it.to_string());
            match read.and_then(|text| Ok((edit.insertions(name, &text)?, text))) {
                Ok((new, text)) => files.entry(&edit.file).or_insert((text, vec![])).1.extend(new),
                Err(fault) => faults.push(format!("{name}: {}: {fault}", edit.file)),
            }
        }
    }
    if !faults.is_empty() {
        return Err(HarnessError::Bugs { reason: format!("update these:\n{}", faults.join("\n")) });
    }
    let mut edited = BTreeMap::new();
    for (file, (mut text, mut insertions)) in files {
        // Inserting from the end keeps the remaining offsets valid.
        insertions.sort_by_key(|it| (std::cmp::Reverse(it.offset), it.other_end));
        for Insertion { offset, code, .. } in insertions {
            text.insert_str(offset, &format!(" {code} "));
        }
        edited.insert(file.clone(), text);
    }
    Ok(edited)
}

/// Passes the switch on wherever a file starts a process with an empty environment, or sshd.
fn keep_switch(file: &str, text: String) -> String {
    // In two parts, so that this file does not change itself.
    let (clear, sshd) = (concat!(".env_clear", "()"), concat!("SetEnv", " PATH=$PATH"));
    if has_extension(file, "rs") {
        let value = format!("std::env::var_os({SWITCH:?}).unwrap_or_default()");
        text.replace(clear, &format!("{clear}.env({SWITCH:?}, {value})"))
            .replace(sshd, &format!("{sshd} {SWITCH}=${SWITCH}"))
    } else if has_extension(file, "sh") || file.contains("/stand-ins/") {
        text.replace("env -i ", &format!("env -i {SWITCH}=\"${{{SWITCH}:-}}\" "))
    } else {
        text
    }
}

/// Creates or updates the copy in `scratch`, and returns its path. Both paths must be canonical.
pub fn update_copy(checkout: &Path, scratch: &Path, bugs: &[Bug]) -> Result<PathBuf, HarnessError> {
    let mut edited = with_bugs(checkout, bugs)?;
    let root = checkout.to_string_lossy();
    let args = ["-C", &root, "ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let listed = tool::run("git", &args)? + CARGO_CONFIG;
    let is_source = |path: PathBuf| path.is_file() && !path.starts_with(scratch);
    let files: BTreeSet<_> = listed.split('\0').filter(|it| is_source(checkout.join(it))).collect();
    let (copy, list) = (scratch.join("copy"), scratch.join("copied-files"));
    for file in fs::read_to_string(&list).unwrap_or_default().split('\0') {
        if !files.contains(file) {
            // The list also names files that were not copied.
            let _ = fs::remove_file(copy.join(file));
        }
    }
    for file in files {
        let copied = copy_file(checkout, &copy, file, edited.remove(file));
        copied.map_err(HarnessError::io(format!("copying {file} to {}", copy.display())))?;
    }
    fs::write(&list, listed).map_err(HarnessError::io(format!("writing {}", list.display())))?;
    Ok(copy)
}

fn copy_file(checkout: &Path, copy: &Path, file: &str, edited: Option<String>) -> io::Result<()> {
    let (from, to) = (checkout.join(file), copy.join(file));
    let bytes = match edited.or_else(|| fs::read_to_string(&from).ok()) {
        Some(text) => keep_switch(file, text).into_bytes(),
        None => fs::read(&from)?,
    };
    // Cargo compiles a file again if its modification time changes.
    if fs::read(&to).ok().as_ref() != Some(&bytes) {
        fs::create_dir_all(to.parent().unwrap_or(copy))?;
        fs::write(&to, bytes)?;
    }
    fs::set_permissions(to, from.metadata()?.permissions())
}
