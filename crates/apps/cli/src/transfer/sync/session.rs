//! Connects to the ranch, opens the folder, and creates the engine that the arguments describe.

use std::cell::RefCell;
use std::fs;
use std::path::PathBuf;
use std::rc::Rc;

use ranch_connection::access::Access;
use ranch_connection::options::LocalArgs;
use ranch_http_client::{Http, api};
use ranch_proto::phext::{DEFAULT_PHEXT, PhextName};
use ranch_sync::{Deletions, Disk, Engine, Event, HttpRemote, Location, Options, State, SyncError};

use super::printer::Printer;
use super::{SyncArgs, SyncCommandError, asked, is_synced_folder, origin, turns};
use crate::account::secrets;
use crate::account::syncs::{Lease, restored_instance};
use crate::error::CliError;

pub struct Session {
    pub engine: Engine<Disk, HttpRemote>,
    pub remote: HttpRemote,
    /// The absolute path, without links.
    pub folder: PathBuf,
    pub access: Access,
    pub http: Http,
    /// `None` for a dry run, and if the key is not from a context.
    pub lease: Option<Lease>,
}

/// Fails once the user has logged out. With `follows_key`, a login with another key ends the wait.
pub async fn logged_out(lease: Option<&Lease>, follows_key: bool) -> Result<(), CliError> {
    let Some(lease) = lease else { return std::future::pending().await };
    if lease.ended(follows_key).await {
        return Err(SyncCommandError::LoggedOut { context: lease.context.clone() }.into());
    }
    Ok(())
}

impl Session {
    /// `has_asked` says that a watch was asked to release the folder.
    pub async fn open(
        args: &SyncArgs,
        has_asked: bool,
        report: Box<dyn FnMut(Event<'_>)>,
    ) -> Result<Self, CliError> {
        let phext = args.client.phext.as_deref().map(PhextName::parse).transpose();
        let phext = phext.map_err(|error| SyncCommandError::Phext { reason: error.to_string() })?;
        let access = origin::access(&args.folder, &args.client)?;
        let http = access.http()?;
        // A service may start before the network. The folder shows that the address has been right.
        let may_wait = args.watch && is_synced_folder(&args.folder);
        match api::identity(&if may_wait { http.without_retries() } else { http.clone() }).await {
            Err(error) if may_wait && error.is_transient() => {}
            checked => drop(checked.map_err(SyncError::from)?),
        }
        if !args.dry_run && !args.folder.exists() {
            fs::create_dir_all(&args.folder).map_err(CliError::file("create", &args.folder))?;
        }
        let mut disk = if args.dry_run {
            Disk::inspect(&args.folder)?
        } else {
            turns::open(&args.folder, has_asked).await?
        };
        if let Some(is_shared) = args.shared {
            disk.set_shared(is_shared)?;
        }
        let state = match State::load(&mut disk) {
            Err(SyncError::DamagedState) if args.reconnect && args.prefix.is_some() => {
                State::recover(&disk)
            }
            state => state?,
        };
        if args.status && state.location().is_none() {
            return Err(SyncCommandError::NeverSynced { folder: args.folder.clone() }.into());
        }
        let default = Location { phext: DEFAULT_PHEXT.to_owned(), prefix: String::new() };
        let last = state.location().cloned().unwrap_or(default);
        let location = Location {
            phext: phext.map_or(last.phext, PhextName::into_string),
            prefix: args.prefix.clone().unwrap_or(last.prefix),
        };
        let deletions = match () {
            () if args.allow_deletions => Deletions::Allow,
            () if args.undo_deletions => Deletions::Undo,
            () => Deletions::Guard,
        };
        let (folder, remote) =
            (disk.path().to_owned(), HttpRemote::new(http.clone(), location.clone(), args.watch));
        let secrets = secrets::known(&[args.client.key.as_ref()], &LocalArgs::default());
        let SyncArgs { dry_run, reconnect, .. } = *args;
        let is_prefix_guessed = args.prefix.is_none();
        let asked = asked::read(&folder);
        let context = access.context.clone().filter(|_| !dry_run);
        let lease = context.map(|name| Lease::new(name, access.key.clone(), &folder));
        let restored_instance = access.context.as_deref().and_then(restored_instance);
        let options = Options {
            location,
            is_prefix_guessed,
            dry_run,
            reconnect,
            restored_instance,
            deletions,
            asked,
            secrets,
        };
        let engine = Engine::new(disk, remote.clone(), state, options, report)?;
        Ok(Self { engine, remote, folder, access, http, lease })
    }

    /// Opens a session that prints its changes and its progress.
    pub async fn printing(
        args: &SyncArgs,
        has_asked: bool,
        printer: &Rc<RefCell<Printer>>,
    ) -> Result<Self, CliError> {
        let (events, meter) = (Rc::clone(printer), Rc::clone(printer));
        let print = move |event: Event<'_>| events.borrow_mut().event(event);
        let mut session = Self::open(args, has_asked, Box::new(print)).await?;
        session.engine.on_progress(move |progress| meter.borrow_mut().meter.show(progress));
        Ok(session)
    }
}
