//! `ranch sync --why PATH`: the rule that decides whether one file is synced.
//!
//! The answer comes from a dry run, so it includes the rules that are only in the ranch so far.

use std::cell::RefCell;
use std::path::{Component, Path};
use std::rc::Rc;

use ranch_sync::{Asked, Event, Explanation, Problem, names};
use ranch_terminal::text;
use serde_json::json;

use super::printer::{self, change_line};
use super::session::Session;
use super::{SyncArgs, SyncCommandError};
use crate::error::CliError;
use crate::output;
use crate::process::platform;

/// For a folder, the answer is about a note with this name in it.
const NEW_NOTE: &str = "new note.md";

pub async fn run(args: &SyncArgs, given: &Path) -> Result<(), CliError> {
    let path = inner_path(&args.folder, given)
        .ok_or_else(|| SyncCommandError::Outside { path: given.to_owned() })?;
    let change = Rc::new(RefCell::new(None));
    let (found, wanted) = (Rc::clone(&change), path.clone());
    let collect = move |event: Event<'_>| {
        let fields = json!(event);
        if ["path", "from", "to"].iter().any(|field| fields[*field] == wanted.as_str()) {
            let line = change_line(event);
            found.replace(Some(line.split_whitespace().collect::<Vec<_>>().join(" ")));
        }
    };
    let mut engine = Session::open(args, false, Box::new(collect)).await?.engine;
    let is_undecided = match ranch_sync::sync_once(&mut engine).await {
        Ok(_) => false,
        Err(error) if Asked::of(std::slice::from_ref(&error)).is_some() => true,
        Err(error) => return Err(error.into()),
    };
    let (state, reason, rule) = match engine.explain(&path) {
        Explanation::Ignored { rule, is_stored } => {
            let note = if is_stored { ", but the ranch has a scroll at its path" } else { "" };
            let reason = format!("it is neither uploaded nor downloaded{note}");
            (("ignored", "ignored"), reason, Some(rule))
        }
        Explanation::Held { problem, rule } => {
            let note =
                if matches!(problem, Problem::Exposed(_)) { "no longer synced; " } else { "" };
            (printer::kind(&problem), format!("{note}{problem}"), rule)
        }
        Explanation::Synced { exists, consent, despite } => {
            let mut reason = match change.take() {
                Some(change) if is_undecided => format!("after your decision (--status): {change}"),
                Some(change) => format!("next: {change}"),
                None if exists => "both sides are in step".to_owned(),
                None => "there is no such file yet, and no rule would leave it out".to_owned(),
            };
            if despite.is_some() {
                reason += "; git ignores it, but the ranch has it already";
            }
            (("synced", "synced"), reason, despite.or(consent))
        }
    };
    let mut lines = vec![format!("{}: {path}: {reason}", state.1)];
    lines.extend(rule.as_ref().map(|rule| format!("rule: {rule}")));
    let text: Vec<_> = lines.iter().map(|line| text::escaped(line)).collect();
    let answer = json!({"path": path, "kind": state.0, "message": reason, "rule": rule});
    output::report(&answer, &text.join("\n"))
}

/// Accepts a path within the folder, or one that the shell has completed. Returns `None` for a path
/// outside the folder.
fn inner_path(folder: &Path, given: &Path) -> Option<String> {
    let from_here = || {
        // Only the parent is resolved, because the file itself may be a symbolic link.
        let parent = given.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new("."));
        let full = platform::resolved(parent).ok()?.join(given.file_name()?);
        Some(full.strip_prefix(platform::resolved(folder).ok()?).ok()?.to_owned())
    };
    let is_inner = given.is_relative() && folder.join(given).symlink_metadata().is_ok();
    let inner = if is_inner { None } else { from_here() }.unwrap_or_else(|| given.to_owned());
    let is_folder = folder.join(&inner).symlink_metadata().is_ok_and(|it| it.is_dir())
        || given.to_string_lossy().ends_with(std::path::is_separator);
    let mut words = Vec::new();
    for component in inner.components() {
        match component {
            Component::Normal(word) => words.push(word.to_string_lossy()),
            Component::CurDir => {}
            _ => {
                return from_here()
                    .filter(|it| *it != inner)
                    .and_then(|it| inner_path(folder, &it));
            }
        }
    }
    words.extend(is_folder.then(|| NEW_NOTE.into()));
    Some(names::normalized(&words.join("/")).into_owned())
}
