//! `ranch sync`: its arguments and questions. The crate `ranch-sync` does the work.

mod origin;
mod printer;
mod progress;
mod service;
mod status;
mod vault;

use std::cell::RefCell;
use std::fs;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use clap::Args;
use ranch_platform::plural::{counted, counted_as};
use ranch_proto::Coordinate;
use ranch_proto::coordinate::PATH_MARK;
use ranch_proto::phext::{DEFAULT_PHEXT, PhextName};
use ranch_sync::{
    Deletions, Disk, Engine, Event, FolderKind, HttpRemote, Location, Options, Side, State, Status,
    SyncError, names, own_data,
};

use crate::connection::options::{ClientArgs, LocalArgs, local_path};
use crate::connection::secrets;
use crate::error::{CliError, CommandError, FAILURE, NO_RESTART};
use crate::output;
use crate::process::shutdown::StopSignals;
use crate::scrolls::windows_paths;
use printer::Printer;
use service::ServiceError;
pub use service::supervisor;

/// Arguments of `ranch sync`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch sync vault notes/            sync the folder with the scrolls below notes/
  ranch sync vault --dry-run         show what the next sync would do
  ranch sync vault --status          show pending changes and conflict copies
  ranch sync vault --watch           keep syncing as files and scrolls change
  ranch sync vault --install         keep syncing in the background, even after a restart
  ranch sync copy notes/ --init      create the folder, and download the scrolls

Changes to different lines, properties or JSON members are merged. Otherwise, your version becomes a
conflict copy next to the file. Removed and replaced files stay in FOLDER/.ranch-sync/trash for 30
days. FOLDER/.ranchignore lists files to leave out, in .gitignore syntax.

Ranch keys and data directories are never uploaded. Private files such as .env, and downloads of
programs such as plugins, need a rule with ! in .ranchignore, which the first run shows.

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
    /// Show whether the folder is in sync, with its pending changes and conflict copies. Changes
    /// nothing, and works even while another sync runs.
    #[arg(long, conflicts_with_all = ["watch", "dry_run", "init", "reconnect"])]
    #[arg(conflicts_with_all = ["allow_deletions", "undo_deletions"])]
    status: bool,
    /// Start with a folder that is missing or empty, even though it may be an unmounted disk.
    #[arg(long, conflicts_with = "dry_run")]
    init: bool,
    /// Apply changes to the other side, even if a large share of the files was deleted, emptied,
    /// made unreadable or rolled back.
    #[arg(long, visible_alias = "allow-changes", conflicts_with = "undo_deletions")]
    allow_deletions: bool,
    /// Restore the files that were deleted on one side since the last sync, and those whose changes
    /// stopped the sync.
    #[arg(long, visible_alias = "undo-changes")]
    undo_deletions: bool,
    /// Continue with another tenant, prefix or phext, or with a restored tenant. Deletes nothing,
    /// and keeps both versions of files that differ.
    #[arg(long)]
    reconnect: bool,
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
    args.dry_run |= args.status;
    let phext = args.client.phext.as_deref().map(PhextName::parse).transpose();
    let phext = phext.map_err(|error| SyncCommandError::Phext { reason: error.to_string() })?;
    let is_missing = check_folder(&args).await?;
    let access = origin::access(&args.folder, &args.client)?;
    let http = access.http()?;
    // A service may start before the network. The folder shows that the address has been right.
    let may_wait = args.watch && is_synced_folder(&args.folder);
    match HttpRemote::check(&if may_wait { http.without_retries() } else { http.clone() }).await {
        Err(error) if may_wait && error.is_transient() => {}
        checked => checked?,
    }
    if is_missing {
        fs::create_dir_all(&args.folder).map_err(CliError::file("create", &args.folder))?;
    }
    let mut disk =
        if args.dry_run { Disk::inspect(&args.folder)? } else { Disk::open(&args.folder)? };
    let state = match State::load(&mut disk) {
        Err(SyncError::DamagedState) if args.reconnect && args.prefix.is_some() => State::default(),
        state => state?,
    };
    if args.status && state.location().is_none() {
        return Err(SyncCommandError::NeverSynced { folder: args.folder }.into());
    }
    let default = Location { phext: DEFAULT_PHEXT.to_owned(), prefix: String::new() };
    let last = state.location().cloned().unwrap_or(default);
    let location = Location {
        phext: phext.map_or(last.phext, PhextName::into_string),
        prefix: args.prefix.clone().unwrap_or(last.prefix),
    };
    let deletions = match () {
        () if args.allow_deletions => Deletions::Allow(usize::MAX),
        () if args.undo_deletions => Deletions::Undo,
        () => Deletions::Guard,
    };
    let (folder, remote) =
        (disk.path().to_owned(), HttpRemote::new(http.clone(), location.clone(), args.watch));
    let secrets = secrets::known(&[args.client.key.as_ref()], &LocalArgs::default());
    let SyncArgs { dry_run, reconnect, .. } = args;
    let is_prefix_guessed = args.prefix.is_none();
    let options = Options { location, is_prefix_guessed, dry_run, reconnect, deletions, secrets };
    if args.status {
        return status::run(disk, remote, state, options).await;
    }
    let printer = Rc::new(RefCell::new(Printer::default()));
    let events = Rc::clone(&printer);
    let print = move |event: Event<'_>| events.borrow_mut().event(event);
    let mut engine = Engine::new(disk, remote.clone(), state, options, print)?;
    let meter = Rc::clone(&printer);
    engine.on_progress(move |progress| meter.borrow_mut().meter.show(progress));
    if !args.watch {
        let outcome = loop {
            match ranch_sync::sync_once(&mut engine).await {
                Ok(outcome) => break outcome,
                Err(error) => ask_about(error, &mut engine.options).await?,
            }
        };
        if !dry_run {
            origin::remember(&folder, &access)?;
            vault::mark(http, folder, engine.options.location.clone()).await;
        }
        return printer.borrow_mut().finish(&outcome, &engine.options);
    }
    let mut signals = StopSignals::new().map_err(|source| CliError::Runtime { source })?;
    let mut is_remembered = false;
    loop {
        let options = engine.options.clone();
        let mut report = |status: Status<'_>| {
            if matches!(status, Status::Synced(_) | Status::Transferring(_))
                && !std::mem::replace(&mut is_remembered, true)
            {
                tokio::spawn(vault::mark(http.clone(), folder.clone(), options.location.clone()));
                if let Err(error) = origin::remember(&folder, &access) {
                    output::notice(&format!("warning: {error}"));
                }
            }
            printer.borrow_mut().status(&status, &options);
        };
        let error = tokio::select! {
            error = ranch_sync::watch(&mut engine, &folder, &remote, &mut report) => error,
            () = signals.next() => return Ok(()),
        };
        tokio::select! {
            answer = ask_about(error, &mut engine.options) => answer?,
            () = signals.next() => return Ok(()),
        }
    }
}

fn is_synced_folder(folder: &Path) -> bool {
    folder.join(names::STATE_FOLDER).is_dir()
}

/// Whether a sync has run to its end, and has failed only for some paths.
fn is_incomplete(error: &CliError) -> bool {
    let CliError::Command { error, .. } = error else { return false };
    matches!(error.downcast_ref(), Some(SyncCommandError::Incomplete { .. }))
}

/// Returns whether the folder must be created.
async fn check_folder(args: &SyncArgs) -> Result<bool, CliError> {
    own_data::check(&args.folder)?;
    let (kind, folder) = (FolderKind::of(&args.folder)?, args.folder.clone());
    if !is_synced_folder(&folder)
        && let Some(parent) = Disk::synced_parent(&folder)
    {
        return Err(SyncCommandError::Nested { folder, parent }.into());
    }
    let (question, error) = match kind {
        FolderKind::Usable => return Ok(false),
        FolderKind::Missing => ("does not exist. Create it?", SyncCommandError::Missing { folder }),
        FolderKind::MaybeUnmounted => (
            "is empty, and may be the mount point of a missing disk. Download into it?",
            SyncCommandError::MaybeUnmounted { folder },
        ),
    };
    let question = format!("{} {question}", args.folder.display());
    if args.init || (!args.dry_run && confirm(&question).await) {
        return Ok(kind == FolderKind::Missing);
    }
    Err(error.into())
}

/// Lets the user allow a mass change. Returns all other errors.
async fn ask_about(error: SyncError, options: &mut Options) -> Result<(), CliError> {
    match question_about(&error) {
        Some((question, count)) if !options.dry_run && confirm(&question).await => {
            let allowed =
                if let Deletions::Allow(allowed) = options.deletions { allowed } else { 0 };
            options.deletions = Deletions::Allow(allowed.max(count));
            Ok(())
        }
        _ => Err(error.into()),
    }
}

/// The question about a mass change, and the number of files that it covers.
fn question_about(error: &SyncError) -> Option<(String, usize)> {
    let (question, count) = match error {
        SyncError::ManyDeletions { side, count, total, recent, example } => {
            let (gone, kept) =
                if *side == Side::Local { ("ranch", "folder") } else { ("folder", "ranch") };
            let after = match *recent {
                0 => String::new(),
                recent => format!(", after {}", counted(recent, "recent deletion")),
            };
            let question = format!(
                "{count} of {}, such as {example}, are gone from the {gone}{after}. Delete them in \
                 the {kept}, too?",
                counted(*total, "file")
            );
            (question, *count)
        }
        SyncError::ManyOverwrites(found) => {
            (format!("{found}. Repeat these changes?"), found.count)
        }
        _ => return None,
    };
    Some((output::escaped(&question).into_owned(), count))
}

/// Asks a question if a person can answer it. The default is no.
async fn confirm(question: &str) -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return false;
    }
    output::notice(&format!("{question} [y/N]"));
    // Another thread waits for the answer, so that a signal still ends the command.
    let line = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await;
    let Ok(Some(Ok(answer))) = line else { return false };
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
