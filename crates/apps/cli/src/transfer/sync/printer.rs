//! Prints what a sync does: as lines of text, or as one JSON object for each event.

use std::collections::{BTreeMap, BTreeSet};

use ranch_http_client::before_request_id;
use ranch_platform::plural::{counted, counted_as};
use ranch_sync::{Event, Options, Outcome, Problem, Side, Status, SyncError, exception_for, names};
use ranch_terminal::{notice, text};
use serde_json::{Value, json};

use super::SyncCommandError;
use super::progress::Meter;
use crate::error::CliError;
use crate::output;

/// Maximum paths that a run names for one kind of problem.
const PROBLEMS_NAMED: usize = 20;
/// The remedy for private files that were uploaded earlier.
const EXPOSED: &str = "others may have read what is already in the ranch, so replace any \
                       secrets. `ranch delete PATH` and `ranch history PATH --erase` remove a \
                       scroll, and your file stays. If you never uploaded the file, somebody \
                       else wrote its scroll: check with `ranch history PATH`";
const HOW_TO_ANSWER: &str = "Run a second sync with that option; this one keeps running";

#[derive(Default)]
pub struct Printer {
    pub meter: Meter,
    /// The numbers of the current run.
    changes: usize,
    conflicts: usize,
    has_removed: bool,
    /// The problems that the last run of a watch has had. They are not printed again.
    problems: BTreeMap<String, Problem>,
    /// The git-ignored files whose transfer a watch has already pointed out.
    despite_git: BTreeSet<String>,
    /// The error for whose end a watch waits.
    waiting_for: Option<String>,
    /// The questions of the last run.
    questions: Vec<String>,
    has_begun: bool,
}

impl Printer {
    pub fn event(&mut self, event: Event<'_>) {
        self.changes += 1;
        self.conflicts += usize::from(matches!(event, Event::Conflict { .. }));
        self.has_removed |= matches!(event, Event::Deleted { side: Side::Local, .. });
        // A closed output must not interrupt the sync.
        self.meter.above(|| drop(output::event(&event, &change_line(event))));
    }

    fn print_problems(&mut self, outcome: &Outcome, options: &Options) {
        let mut counts = BTreeMap::<String, usize>::new();
        let new = outcome.problems.iter().filter(|(path, it)| self.problems.get(*path) != Some(it));
        let new: Vec<_> = new.collect();
        if output::is_json() {
            for (path, problem) in &new {
                print_json(&problem_json(path, problem));
            }
        }
        let is_named_before = outcome.repeats_last_run && !options.dry_run;
        let (repeated, new): (Vec<_>, Vec<_>) =
            new.into_iter().partition(|(_, problem)| is_named_before && problem.is_named_once());
        for (path, problem) in &new {
            let group = match problem {
                Problem::Exposed(_) => "already in the ranch; --status names all".to_owned(),
                Problem::Gitignored { .. } => {
                    "a .gitignore lists them; --status names all".to_owned()
                }
                Problem::Remembered { .. } => "left out earlier; --status names all".to_owned(),
                Problem::Mistyped { .. } => "a rule is mistyped; --status names all".to_owned(),
                _ => problem.to_string(),
            };
            let count = counts.entry(group).or_default();
            *count += usize::from(!matches!(problem, Problem::Secret(_)));
            if *count <= PROBLEMS_NAMED {
                notice(&problem_line(path, problem));
            }
        }
        for (problem, count) in counts.iter().filter(|(_, count)| **count > PROBLEMS_NAMED) {
            let more = format!("and {} more: {problem}", count - PROBLEMS_NAMED);
            notice(&text::escaped(&more));
        }
        let ignored =
            repeated.iter().filter(|(_, it)| matches!(it, Problem::Gitignored { .. })).count();
        let private = repeated.iter().filter(|(_, it)| it.lacks_consent()).count() - ignored;
        for (what, count) in
            [("private files and programs", private), ("paths in .gitignore", ignored)]
        {
            if count > 0 {
                notice(&format!("{what} that are still left out: {count}; --dry-run names them"));
            }
        }
        if new.iter().any(|(_, problem)| matches!(problem, Problem::Exposed(_))) {
            notice(EXPOSED);
        }
        self.problems.clone_from(&outcome.problems);
        self.print_despite_git(outcome);
        let questions: Vec<_> = outcome.questions.iter().map(ToString::to_string).collect();
        for question in questions.iter().filter(|it| !self.questions.contains(it)) {
            let text = format!("held: {}. {HOW_TO_ANSWER}", text::escaped(question));
            announce(&json!({"event": "question", "message": question}), &text);
        }
        self.questions = questions;
    }

    fn print_despite_git(&mut self, outcome: &Outcome) {
        let files = outcome.despite_git.iter();
        let new: Vec<_> =
            files.filter(|(path, _)| self.despite_git.insert((*path).clone())).collect();
        for (path, rule) in new.iter().take(PROBLEMS_NAMED) {
            notice(&despite_git_line(path, rule));
        }
        if new.len() > PROBLEMS_NAMED {
            let count = new.len() - PROBLEMS_NAMED;
            notice(&format!("and {count} more git-ignored files; --status names all"));
        }
    }

    pub fn finish(&mut self, outcome: &Outcome, options: &Options) -> Result<(), CliError> {
        self.meter.end();
        self.print_problems(outcome, options);
        if outcome.withheld > 0 {
            let paths = counted_as(outcome.withheld, "path is", "paths are");
            notice(&format!("{paths} held back, so the folder is not in step"));
        }
        let (changes, conflicts) =
            (counted(self.changes, "change"), counted(self.conflicts, "conflict"));
        let text = if options.dry_run {
            format!("dry run: {changes}, {conflicts}; nothing was changed")
        } else {
            format!("{}: {changes}, {conflicts}", in_step(outcome, options))
        };
        announce(&self.done(outcome, options), &text);
        if self.has_removed && !options.dry_run {
            output::advice(&format!("deleted files are in {}/trash", names::STATE_FOLDER));
        }
        check_complete(outcome)
    }

    /// The event for the end of a run.
    fn done(&self, outcome: &Outcome, options: &Options) -> Value {
        json!({
            "event": "done", "files": outcome.files, "changes": self.changes,
            "conflicts": self.conflicts, "dry_run": options.dry_run,
        })
    }

    /// Says once why a watch cannot sync.
    pub fn wait(&mut self, error: &SyncError) {
        let message = error.to_string();
        if self.waiting_for.as_deref().map(before_request_id) != Some(before_request_id(&message)) {
            let event = json!({"event": "waiting", "message": message});
            announce(&event, &format!("waiting: {message}"));
            if error.holds_folder() {
                output::advice(HOW_TO_ANSWER);
            }
        }
        self.waiting_for = Some(message);
    }

    pub fn status(&mut self, status: &Status<'_>, options: &Options) {
        if !matches!(status, Status::Transferring(_)) {
            self.meter.end();
        }
        match status {
            Status::Transferring(outcome) => self.print_problems(outcome, options),
            Status::Synced(outcome) => {
                self.print_problems(outcome, options);
                let was_waiting = self.waiting_for.take().is_some();
                let done = self.done(outcome, options);
                if !std::mem::replace(&mut self.has_begun, true) || was_waiting {
                    announce(&done, &format!("{}; watching", in_step(outcome, options)));
                } else if self.changes > 0 && output::is_json() {
                    print_json(&done);
                }
                (self.changes, self.conflicts) = (0, 0);
            }
            Status::Waiting(error) => self.wait(error),
            Status::Polling(reason) => announce(
                &json!({"event": "polling", "message": reason}),
                &format!("cannot watch the folder ({reason}), so it is scanned every second"),
            ),
        }
    }
}

/// Prints an event whose text is a notice.
fn announce(event: &Value, text: &str) {
    if output::is_json() { print_json(event) } else { notice(text) }
}

fn print_json(event: &Value) {
    // A closed output must not interrupt the sync.
    let _ = output::json_line(event);
}

fn in_step(outcome: &Outcome, options: &Options) -> String {
    let files = counted_as(outcome.files, "file is", "files are");
    format!("{files} in step with {}", options.location)
}

/// Fails if a path could not be synced.
pub fn check_complete(outcome: &Outcome) -> Result<(), CliError> {
    match outcome.errors() {
        0 => Ok(()),
        count => Err(SyncCommandError::Incomplete { count }.into()),
    }
}

pub fn change_line(event: Event<'_>) -> String {
    let place = |side| if side == Side::Local { "here" } else { "there" };
    let (verb, paths) = match event {
        Event::Uploaded { path } => ("upload".to_owned(), path.to_owned()),
        Event::Downloaded { path } => ("download".to_owned(), path.to_owned()),
        Event::Merged { path } => ("merge".to_owned(), path.to_owned()),
        Event::Conflict { path, copy } => {
            ("conflict".to_owned(), format!("{path}: your version is {copy}"))
        }
        Event::Deleted { side, path } => (format!("delete {}", place(side)), path.to_owned()),
        Event::Moved { side, from, to } => {
            (format!("move {}", place(side)), format!("{from} -> {to}"))
        }
    };
    format!("{verb:<12}  {}", text::escaped(&paths))
}

pub fn problem_line(path: &str, problem: &Problem) -> String {
    text::escaped(&format!("{}: {path}: {problem}", kind(problem).1)).into_owned()
}

pub fn despite_git_line(path: &str, rule: &str) -> String {
    let line = format!(
        "synced although git ignores it ({rule}): {path}: the ranch has it, so your edits are \
         uploaded. To stop that, add this line to {}: {}",
        names::IGNORE_FILE,
        &exception_for(path, false)[1..]
    );
    text::escaped(&line).into_owned()
}

pub fn problem_json(path: &str, problem: &Problem) -> Value {
    let (kind, message) = (kind(problem).0, problem.to_string());
    json!({"event": "problem", "path": path, "kind": kind, "message": message})
}

/// The kind of a problem, in JSON and in words.
pub fn kind(problem: &Problem) -> (&'static str, &'static str) {
    match problem {
        Problem::Exposed(_) => ("exposed", "already in the ranch"),
        _ if problem.is_protection() => ("left_out", "left out"),
        _ if problem.is_error() => ("not_synced", "not synced"),
        _ => ("skipped", "skipped"),
    }
}
