//! `ranch sync`: its arguments and questions. The crate `ranch-sync` does the work.

mod asked;
mod origin;
mod printer;
mod progress;
mod service;
mod session;
mod status;
mod turns;
mod vault;
mod watch;
mod why;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use clap::Args;
use ranch_connection::options::{ClientArgs, local_path};
use ranch_platform::plural::{counted, counted_as};
use ranch_proto::Coordinate;
use ranch_proto::coordinate::PATH_MARK;
use ranch_sync::{Asked, Deletions, Disk, FolderKind, Side, State, SyncError, names, own_data};
use ranch_terminal::text;

use crate::error::{CliError, CommandError, FAILURE, NO_RESTART};
use crate::prompt::confirm;
use crate::scrolls::windows_paths;
use printer::Printer;
use service::ServiceError;
pub use service::supervisor;
use session::{Session, logged_out};
use turns::Signal;

/// Arguments of `ranch sync`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch sync vault notes/            sync the folder with the scrolls below notes/
  ranch sync vault --dry-run         show what the next sync would do
  ranch sync vault --status          show pending changes and conflict copies
  ranch sync vault --why todo.md     show why one file is or is not synced
  ranch sync vault --watch           keep syncing as files and scrolls change
  ranch sync vault --install         keep syncing in the background, even after a restart
  ranch sync copy notes/ --init      create the folder, and download the scrolls

Changes to different lines, properties or JSON members are merged. Otherwise, your version becomes a
conflict copy next to the file. Removed and replaced files stay in FOLDER/.ranch-sync/trash for 30
days. FOLDER/.ranchignore lists files to leave out, in .gitignore syntax.

Ranch keys and data directories are never uploaded. Git-ignored files, private files such as .env,
and downloads of programs such as plugins need a ! rule in .ranchignore, which the first run shows.
So does any file that was left out earlier, even after a rename or without its rule.

A watch holds a mass deletion, and syncs the rest. To answer, run a second sync with --allow-changes
or --undo-changes. The answer covers only the question that was last shown.

With --json, each line is an object for one event.

The exit status is 1 if a file could not be synced, and 78 if you must decide how to continue.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct SyncArgs {
    /// Folder on this machine.
    #[arg(value_parser = local_path())]
    folder: PathBuf,
    /// Folder in the phext, or / for the whole phext [default: as in the last sync, else / if one
    /// side is empty].
    #[arg(value_parser = parse_prefix)]
    prefix: Option<String>,
    /// Keep running, and sync each change as it happens.
    #[arg(long, conflicts_with = "dry_run")]
    watch: bool,
    /// Sync once, and then keep syncing in a background service: a systemd user unit, a launchd
    /// agent or a scheduled task. Needs a context from `ranch login`.
    #[arg(long, conflicts_with_all = ["watch", "dry_run", "status"])]
    install: bool,
    /// Stop and remove the folder's background service. The files are kept.
    #[arg(long, conflicts_with_all = ["install", "watch", "dry_run", "status", "init"])]
    #[arg(conflicts_with_all = ["allow_deletions", "undo_deletions", "reconnect"])]
    uninstall: bool,
    /// Show what would change, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Show whether the folder is in sync and a background sync is running, with pending changes
    /// and conflict copies. Changes nothing.
    #[arg(long, conflicts_with_all = ["watch", "dry_run", "init", "reconnect"])]
    #[arg(conflicts_with_all = ["allow_deletions", "undo_deletions"])]
    status: bool,
    /// Show whether a file in the folder is synced, and which rule decides that. Changes nothing.
    #[arg(long, value_name = "PATH", value_parser = local_path())]
    #[arg(conflicts_with_all = ["watch", "install", "uninstall", "dry_run", "status", "init"])]
    #[arg(conflicts_with_all = ["allow_deletions", "undo_deletions", "reconnect"])]
    why: Option<PathBuf>,
    /// Start with a folder that is missing or empty, even though it may be an unmounted disk.
    #[arg(long, conflicts_with = "dry_run")]
    init: bool,
    /// Apply changes to the other side, even if a large share of the files was deleted, emptied,
    /// made unreadable or rolled back.
    #[arg(long, visible_alias = "allow-changes", conflicts_with = "undo_deletions")]
    allow_deletions: bool,
    /// Restore the files that were deleted on one side since the last sync, and those whose changes
    /// wait for a decision.
    #[arg(long, visible_alias = "undo-changes")]
    undo_deletions: bool,
    /// Continue with another tenant, prefix or phext, or with a restored tenant. Deletes nothing,
    /// and keeps both versions of files that differ.
    #[arg(long)]
    reconnect: bool,
    /// Let other accounts read new files, as far as the umask allows. The folder remembers this
    /// [default: only you can read them].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    #[arg(conflicts_with_all = ["dry_run", "status", "why", "uninstall"])]
    shared: Option<bool>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, thiserror::Error)]
enum SyncCommandError {
    #[error(
        "there is no folder {}: check its name, and that its disk is mounted. To create it, add \
         --init",
        folder.display()
    )]
    Missing { folder: PathBuf },
    #[error(
        "{} is empty and has never been synced, so it may be the mount point of a missing disk. To \
         download into it, add --init",
        folder.display()
    )]
    MaybeUnmounted { folder: PathBuf },
    #[error(
        "{} is inside the synced folder {}: run `ranch sync` for that folder",
        folder.display(),
        parent.display()
    )]
    Nested { folder: PathBuf, parent: PathBuf },
    #[error("--phext: {reason}")]
    Phext { reason: String },
    #[error(
        "{} has never been synced: --dry-run shows what the first sync would do",
        folder.display()
    )]
    NeverSynced { folder: PathBuf },
    #[error("--why: {} is not in the folder: name a path such as notes/todo.md", path.display())]
    Outside { path: PathBuf },
    #[error(
        "the sync has stopped, because its context {context} was removed: `ranch login ADDRESS \
         --name {context}` stores it again"
    )]
    LoggedOut { context: String },
    #[error("{} not synced, see above", counted_as(*count, "path is", "paths are"))]
    Incomplete { count: usize },
}

impl CommandError for SyncCommandError {}

impl CommandError for own_data::OwnDataError {}

impl CommandError for SyncError {
    fn exit_status(&self) -> u8 {
        if self.needs_decision() { NO_RESTART } else { FAILURE }
    }
}

/// Converts a folder of scrolls to the beginning of their paths.
fn parse_prefix(text: &str) -> Result<String, String> {
    windows_paths::parse_target(text)?;
    let literal = text.strip_prefix(PATH_MARK);
    let folder = literal.unwrap_or(text).trim_matches('/');
    match folder {
        // An empty argument may be an unset variable.
        _ if text.trim().is_empty() => Err("it is empty; / stands for the whole phext".to_owned()),
        "" => Ok(String::new()),
        _ if literal.is_none() && folder.contains('*') => {
            Err("expected a folder such as notes/, without wildcards".to_owned())
        }
        _ => match Coordinate::of_path(folder) {
            Ok(_) => Ok(format!("{}/", names::normalized(folder))),
            Err(error) => Err(error.to_string()),
        },
    }
}

pub async fn run(args: SyncArgs) -> Result<(), CliError> {
    if args.uninstall {
        return service::uninstall(&args.folder).await;
    }
    if !args.install {
        return Box::pin(sync(args)).await;
    }
    if origin::access(&args.folder, &args.client)?.context.is_none() {
        return Err(ServiceError::NoContext.into());
    }
    service::install(&args.folder.clone(), Box::pin(sync(args))).await
}

async fn sync(mut args: SyncArgs) -> Result<(), CliError> {
    args.dry_run |= args.status || args.why.is_some();
    check_folder(&args).await?;
    if let Some(path) = &args.why {
        return Box::pin(why::run(&args, path)).await;
    }
    match () {
        () if args.status => Box::pin(status::run(&args)).await,
        () if args.watch => Box::pin(watch::run(args)).await,
        () => Box::pin(sync_once(&args)).await,
    }
}

async fn sync_once(args: &SyncArgs) -> Result<(), CliError> {
    let has_answer = args.allow_deletions || args.undo_deletions || args.reconnect;
    let borrows_folder = !args.dry_run
        && Signal::Watching.is_raised(&args.folder)
        && (has_answer || stored_state(&args.folder).is_some_and(|state| state.has_question()));
    let (printer, mut confirmed) = (Rc::new(RefCell::new(Printer::default())), None);
    loop {
        let turn =
            if borrows_folder { Some(Signal::Answering.raise(&args.folder).await?) } else { None };
        let Session { mut engine, folder, access, http, lease, .. } =
            Session::printing(args, borrows_folder, &printer).await?;
        if let Some(asked) = confirmed.take() {
            let mut options = engine.options().clone();
            (options.deletions, options.asked) = (Deletions::Allow, Some(asked));
            engine.set_options(options);
        }
        let result = tokio::select! {
            result = ranch_sync::sync_once(&mut engine) => result,
            result = logged_out(lease.as_ref(), false) => return result,
        };
        let options = engine.options().clone();
        match result {
            Ok(outcome) => {
                if !args.dry_run {
                    asked::update(&folder, &[]);
                    origin::remember(&folder, &access)?;
                    vault::mark(http, folder, options.location.clone()).await;
                }
                return printer.borrow_mut().finish(&outcome, &options);
            }
            Err(error) => {
                let questions = std::slice::from_ref(&error);
                // The preview of an answer must not change what that answer covers.
                if !(args.dry_run && has_answer) {
                    asked::record(&folder, questions);
                }
                // A watch continues while the user thinks.
                drop((engine, turn, lease));
                match question_about(&error) {
                    Some(question) if !args.dry_run && confirm(&question).await => {}
                    _ => return Err(error.into()),
                }
                if !is_synced_folder(&args.folder) {
                    return Err(SyncError::FolderGone { folder }.into());
                }
                confirmed = Asked::of(questions);
            }
        }
    }
}

/// The folder's state, if it is readable. This takes no lock.
fn stored_state(folder: &Path) -> Option<State> {
    Disk::inspect(folder).and_then(|mut disk| State::load(&mut disk)).ok()
}

fn is_synced_folder(folder: &Path) -> bool {
    folder.join(names::STATE_FOLDER).is_dir()
}

/// Whether a sync has run to its end, and has failed only for some paths.
fn is_incomplete(error: &CliError) -> bool {
    let CliError::Command { error, .. } = error else { return false };
    matches!(error.downcast_ref(), Some(SyncCommandError::Incomplete { .. }))
}

/// Checks that the folder may be synced, or created.
async fn check_folder(args: &SyncArgs) -> Result<(), CliError> {
    own_data::check(&args.folder)?;
    let (kind, folder) = (FolderKind::of(&args.folder)?, args.folder.clone());
    if !is_synced_folder(&folder)
        && let Some(parent) = Disk::synced_parent(&folder)
    {
        return Err(SyncCommandError::Nested { folder, parent }.into());
    }
    let (question, error) = match kind {
        FolderKind::Usable => return Ok(()),
        FolderKind::Missing => ("does not exist. Create it?", SyncCommandError::Missing { folder }),
        FolderKind::MaybeUnmounted => (
            "is empty, and may be the mount point of a missing disk. Download into it?",
            SyncCommandError::MaybeUnmounted { folder },
        ),
    };
    let question = format!("{} {question}", args.folder.display());
    if args.init || (!args.dry_run && confirm(&question).await) {
        return Ok(());
    }
    Err(error.into())
}

/// The question about a mass change.
fn question_about(error: &SyncError) -> Option<String> {
    let question = match error {
        SyncError::ManyDeletions { side, count, total, recent, example, .. } => {
            let (gone, kept) =
                if *side == Side::Local { ("ranch", "folder") } else { ("folder", "ranch") };
            let after = match *recent {
                0 => String::new(),
                recent => format!(", after {}", counted(recent, "recent deletion")),
            };
            format!(
                "{count} of {}, such as {example}, are gone from the {gone}{after}. Delete them in \
                 the {kept}, too?",
                counted(*total, "file")
            )
        }
        SyncError::ManyOverwrites(found) => format!("{found}. Repeat these changes?"),
        SyncError::ManyReverts { count, total, example, .. } => format!(
            "Another key has reverted {count} of {} in the ranch, such as {example}. Apply that \
             revert in the folder?",
            counted(*total, "file")
        ),
        _ => return None,
    };
    Some(text::escaped(&question).into_owned())
}
