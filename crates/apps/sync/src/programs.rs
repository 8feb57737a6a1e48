//! The files through which a change from the ranch could start a program on this computer.
//!
//! They change only with consent: a rule with `!` in the ignore file, which is never synced.

use std::sync::LazyLock;

use crate::names;
use crate::patterns::{Patterns, exception_for};
use crate::privacy::Privacy;
use crate::report::Problem;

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

static LISTS: LazyLock<[Patterns; 2]> =
    LazyLock::new(|| [PROGRAMS, TOOLS].map(|it| Patterns::built_in(it.split_whitespace(), false)));

/// Checks that the ranch may change or remove a file.
pub fn check_change(privacy: &Privacy, path: &str) -> Result<(), Problem> {
    let [programs, _] = &*LISTS;
    check(privacy, path, |entry| privacy.is_guarded(entry) && privacy.is_in(programs, entry))
}

/// Checks that the ranch may give a file this executable bit.
pub fn check_bit(privacy: &Privacy, path: &str, is_set: bool) -> Result<(), Problem> {
    let [_, tools] = &*LISTS;
    check(privacy, path, |it| is_set && (names::is_hidden(it) || privacy.is_in(tools, it)))?;
    check_change(privacy, path)
}

/// Whether an editor may start a file by itself, if the file is executable.
pub fn is_tool(privacy: &Privacy, path: &str) -> bool {
    let [_, tools] = &*LISTS;
    names::prefixes_of(path).any(|entry| privacy.is_in(tools, entry))
}

fn check(privacy: &Privacy, path: &str, is_guarded: impl Fn(&str) -> bool) -> Result<(), Problem> {
    match privacy.ignore.first_without_consent(path, is_guarded) {
        Some(_) => Err(Problem::Program { rule: exception_for(path, false) }),
        None => Ok(()),
    }
}
