//! Finds the steps that would take a file from a program that is writing to it.
//!
//! Such a program would go on writing to the old version in the trash. Its file is still uploaded,
//! unless it is an `SQLite` database, whose copy is consistent only while it is closed and its
//! journals are empty. Journals never cross, because they corrupt any other version of their
//! database. See <https://sqlite.org/howtocorrupt.html>.

use std::collections::BTreeMap;

use crate::local::Local;
use crate::names;
use crate::plan::Action;
use crate::report::Problem;
use crate::trees::Trees;

const SIGNATURE: &[u8] = b"SQLite format 3\0";
/// The size of a database is a multiple of this number of bytes.
const PAGE_BYTES_MIN: u64 = 512;
/// These also identify a database that is encrypted, empty or missing.
const EXTENSIONS: [&str; 4] = ["db", "db3", "sqlite", "sqlite3"];
/// What a database's name gains in the names of its logs, and of its shared index.
const LOGS: [&str; 2] = ["-wal", "-journal"];
const INDEX: &str = "-shm";

pub fn is_sqlite(contents: &[u8]) -> bool {
    contents.starts_with(SIGNATURE)
}

/// The file on which a step depends.
#[derive(Clone, Copy)]
enum Subject<'a> {
    File(&'a str),
    Database(&'a str),
    JournalOf(&'a str),
}

/// The paths that must wait, each with the reason.
pub fn find<'a>(
    local: &impl Local,
    trees: &Trees,
    steps: impl Iterator<Item = (&'a Action, &'a str)>,
) -> BTreeMap<&'a str, Problem> {
    let steps = steps
        .filter_map(|(action, path)| Some((action, path, subject(local, trees, action, path)?)));
    let steps: Vec<_> = steps.collect();
    let files = steps.iter().map(|(.., subject)| match *subject {
        Subject::File(it) | Subject::Database(it) | Subject::JournalOf(it) => it,
    });
    let open = local.being_written(&files.collect::<Vec<_>>());
    let mut held = BTreeMap::new();
    for (action, path, subject) in steps {
        let problem = match (subject, action) {
            (Subject::File(it), _) if open.contains(it) => Problem::InUse,
            (Subject::Database(it) | Subject::JournalOf(it), _) if open.contains(it) => {
                Problem::DatabaseInUse
            }
            // Earlier releases sync journals. These go when their database is replaced.
            (Subject::JournalOf(_), Action::DeleteRemote) => continue,
            (Subject::JournalOf(it), Action::RemoveLocal) if trees.get(it).has_remote_change() => {
                continue;
            }
            (Subject::Database(it) | Subject::JournalOf(it), _) if has_log(local, it) => {
                Problem::UnfinishedDatabase
            }
            (Subject::JournalOf(_), _) => Problem::Journal,
            _ => continue,
        };
        held.extend(action.source().map(|from| (from, problem.clone())));
        held.insert(path, problem);
    }
    held
}

fn subject<'a>(
    local: &impl Local,
    trees: &Trees,
    action: &'a Action,
    path: &'a str,
) -> Option<Subject<'a>> {
    let takes_file = match action {
        Action::Upload | Action::DeleteRemote => false,
        Action::Download
        | Action::RemoveLocal
        | Action::Evict
        | Action::SetAside
        | Action::MoveLocal { .. } => true,
        _ => return None,
    };
    let path = action.source().unwrap_or(path);
    let is_database = |path: &str| {
        let has_pages =
            trees.get(path).local.is_some_and(|it| it.size.is_multiple_of(PAGE_BYTES_MIN));
        names::has_extension(path, &EXTENSIONS) || (has_pages && has_signature(local, path))
    };
    // A scroll shows whether it is a database only after its download.
    let is_unknown = |path: &str| {
        let row = trees.get(path);
        row.local.is_none() && row.remote.is_some_and(|it| it.size.is_multiple_of(PAGE_BYTES_MIN))
    };
    let owner = LOGS.into_iter().chain([INDEX]).find_map(|suffix| path.strip_suffix(suffix));
    match owner {
        Some(it) if is_database(it) || has_signature(local, it) || is_unknown(it) => {
            Some(Subject::JournalOf(it))
        }
        _ if *action != Action::DeleteRemote && is_database(path) => Some(Subject::Database(path)),
        _ => (takes_file && trees.get(path).local.is_some()).then_some(Subject::File(path)),
    }
}

fn has_signature(local: &impl Local, path: &str) -> bool {
    is_sqlite(&local.read_start(path, SIGNATURE.len()))
}

/// Whether a log has changes, even if it is ignored. A finished one is empty, or begins with zeros.
fn has_log(local: &impl Local, database: &str) -> bool {
    let starts = LOGS.map(|suffix| local.read_start(&format!("{database}{suffix}"), 1));
    starts.iter().flatten().any(|byte| *byte != 0)
}
