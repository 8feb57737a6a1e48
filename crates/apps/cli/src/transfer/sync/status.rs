//! `ranch sync --status`: whether a folder is in step, what waits, and its conflict copies.
//!
//! The answer comes from a dry run, which takes no lock. So it works while another sync runs.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

use ranch_platform::plural::{counted, counted_as};
use ranch_sync::{Event, Outcome, names};
use ranch_terminal::{notice, text};
use serde_json::{Value, json};

use super::printer::{self, change_line, despite_git_line, problem_json, problem_line};
use super::session::Session;
use super::turns::Signal;
use super::{SyncArgs, asked, service};
use crate::error::CliError;
use crate::output;

pub async fn run(args: &SyncArgs) -> Result<(), CliError> {
    let (background, background_line) = background(&args.folder);
    // The line matters most when the ranch is out of reach.
    let failed = |error: CliError| {
        notice(background_line);
        error
    };
    let changes = Rc::new(RefCell::new(Vec::new()));
    let collected = Rc::clone(&changes);
    let collect =
        move |event: Event<'_>| collected.borrow_mut().push((json!(event), change_line(event)));
    let mut engine = Session::open(args, false, Box::new(collect)).await.map_err(failed)?.engine;
    let (outcome, stop) = match ranch_sync::sync_once(&mut engine).await {
        Ok(outcome) => (Some(outcome), None),
        Err(error) if error.needs_decision() => (None, Some(error)),
        Err(error) => return Err(failed(error.into())),
    };
    asked::record(&args.folder, stop.as_slice());
    let (waiting, mut lines): (Vec<Value>, Vec<String>) = changes.take().into_iter().unzip();
    let mut problems = engine.stopped_files();
    problems.extend(outcome.as_ref().map_or_else(|| engine.problems(), |it| it.problems.clone()));
    let copies: Vec<_> = engine.conflict_copies().collect();
    let despite_git = engine.synced_despite_git();
    let location = &engine.options().location;
    let obstacles = obstacles(outcome.as_ref(), waiting.len());
    let status = json!({
        "in_step": obstacles.is_empty(),
        "background": background,
        "phext": location.phext,
        "prefix": location.prefix,
        "files": outcome.as_ref().map(|outcome| outcome.files),
        "waiting": waiting,
        "problems": problems.iter().map(|(path, it)| problem_json(path, it)).collect::<Value>(),
        "conflict_copies": copies.iter().map(|copy| copy_json(copy)).collect::<Value>(),
        "git_ignored": despite_git,
        "stopped": stop.as_ref().map(ToString::to_string),
    });
    let verdict = match &outcome {
        Some(outcome) if obstacles.is_empty() => {
            let left_out = match problems.values().filter(|it| it.is_protection()).count() {
                0 => String::new(),
                count => format!("; {} left out", counted_as(count, "path is", "paths are")),
            };
            format!("in step with {location}: {}{left_out}", counted(outcome.files, "file"))
        }
        _ => format!("not in step with {location}: {}", obstacles.join(", ")),
    };
    lines.insert(0, verdict);
    lines.extend(problems.iter().map(|(path, problem)| problem_line(path, problem)));
    lines.extend(despite_git.iter().map(|(path, rule)| despite_git_line(path, rule)));
    lines.extend(copies.iter().map(|copy| format!("conflict copy: {}", text::escaped(copy))));
    lines.push(background_line.to_owned());
    output::report(&status, &lines.join("\n"))?;
    match stop {
        Some(error) => Err(error.into()),
        None => outcome.as_ref().map_or(Ok(()), printer::check_complete),
    }
}

/// Whether a service or another watch keeps the folder in sync, in JSON and in words.
fn background(folder: &Path) -> (&'static str, &'static str) {
    match () {
        () if Signal::Watching.is_raised(folder) => ("running", "background sync: running"),
        () if Signal::Syncing.is_raised(folder) => {
            ("busy", "background sync: a single sync is running")
        }
        () if service::is_installed(folder) => {
            ("stopped", "background sync: installed, but not running; --install restarts it")
        }
        () => ("none", "background sync: not running; --install starts a service"),
    }
}

/// Why the folder is not in step. A sync without an outcome has stopped.
fn obstacles(outcome: Option<&Outcome>, changes: usize) -> Vec<String> {
    let failed = outcome.map_or(0, Outcome::held);
    let obstacles = [
        outcome.is_none().then(|| "the sync needs your decision".to_owned()),
        (changes > 0).then(|| counted_as(changes, "change waits", "changes wait")),
        (failed > 0).then(|| format!("{} cannot be synced", counted(failed, "path"))),
    ];
    obstacles.into_iter().flatten().collect()
}

fn copy_json(copy: &str) -> Value {
    let name = names::file_name(copy);
    let folder = &copy[..copy.len() - name.len()];
    json!({"path": format!("{folder}{}", names::original_name(name)), "copy": copy})
}
