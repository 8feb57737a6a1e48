//! Two folders and a tenant, with people who edit them. Between any two steps of a sync, somebody
//! can edit, the other folder can sync, and the sync can fail or crash.

mod faulty;
pub mod folder;
pub mod git;
pub mod history;
mod memory;
mod people;
mod secrets;
pub mod tenant;

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use ranch_sync::names::Naming;
use ranch_sync::{
    Deletions, Disk, Engine, Explanation, Local, Options, Outcome, Selection, State, SyncError,
};

use crate::notes::markdown::Places;
use crate::notes::{Author, Tokens};
use faulty::{FaultyLocal, FaultyRemote};
use folder::{DiskFolder, Folder};
pub use memory::MemoryFolder;
pub use people::{CLIENT, Format, LOCK};
use secrets::Sightings;
pub use secrets::is_special;
use tenant::Tenant;

/// Maximum times that a sync waits for a part of a transfer.
const POLLS_MAX: usize = 100_000;

/// Chances at each step of a sync, in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub struct Chances {
    pub edit: u32,
    pub other_sync: u32,
    pub error: u32,
    pub crash: u32,
}

/// A folder that a sync can open.
pub trait Syncable: Folder + 'static {
    type Local: Local;
    fn create(naming: Naming) -> Self;
    fn open(&self) -> Self::Local;
}

impl Syncable for MemoryFolder {
    type Local = Self;

    fn create(naming: Naming) -> Self {
        Self::new(naming)
    }

    fn open(&self) -> Self {
        self.clone()
    }
}

impl Syncable for DiskFolder {
    type Local = Disk;

    fn create(_: Naming) -> Self {
        Self::new()
    }

    fn open(&self) -> Disk {
        Disk::open(self.path()).unwrap()
    }
}

type Session<F> = Engine<FaultyLocal<F>, FaultyRemote<F>>;

pub struct Machine<F: Syncable> {
    pub folder: F,
    /// The process of a watching sync, between its runs.
    session: RefCell<Option<Session<F>>>,
    /// The paths that were edited since the last run began.
    edited: RefCell<Selection>,
    is_running: Cell<bool>,
    has_crashed: Cell<bool>,
    /// Without them, as on Windows, a sync gets no ids of files and folders.
    pub has_inodes: Cell<bool>,
    sightings: Sightings,
}

pub struct World<F: Syncable> {
    pub machines: [Machine<F>; 2],
    pub tenant: RefCell<Tenant>,
    pub random: RefCell<fastrand::Rng>,
    pub chances: Cell<Chances>,
    /// The requests that syncs have sent.
    pub requests: Cell<usize>,
    /// The files that scans have examined.
    pub examined: Cell<usize>,
    /// The number of steps after which a sync crashes.
    pub steps_left: Cell<Option<usize>>,
    /// The number of steps after which a single one fails.
    pub steps_until_error: Cell<Option<usize>>,
    /// Whether only the first folder is edited.
    pub has_one_author: Cell<bool>,
    has_secrets: Cell<bool>,
    /// Whether each computer's user has renamed a folder, and not just its files.
    pub renamed_folders: RefCell<[bool; 2]>,
    /// Tokens that somebody has written, and that nobody has deleted or overwritten.
    pub live_tokens: RefCell<Tokens>,
    /// Where the tokens of structured notes were written.
    pub places: RefCell<Places>,
    author: RefCell<Author>,
    pub log: Rc<RefCell<Vec<String>>>,
}

impl<F: Syncable> World<F> {
    /// The second folder has the given naming.
    pub fn new(seed: u64, naming: Naming) -> Rc<Self> {
        let machine = |naming| Machine {
            folder: F::create(naming),
            session: RefCell::new(None),
            edited: RefCell::default(),
            is_running: Cell::new(false),
            has_crashed: Cell::new(false),
            has_inodes: Cell::new(true),
            sightings: Sightings::default(),
        };
        Rc::new(Self {
            machines: [Naming::default(), naming].map(machine),
            tenant: RefCell::default(),
            random: RefCell::new(fastrand::Rng::with_seed(seed)),
            chances: Cell::default(),
            requests: Cell::new(0),
            examined: Cell::new(0),
            steps_left: Cell::new(None),
            steps_until_error: Cell::new(None),
            has_one_author: Cell::new(false),
            has_secrets: Cell::new(false),
            renamed_folders: RefCell::default(),
            live_tokens: RefCell::default(),
            places: RefCell::default(),
            author: RefCell::new(Author::new(!seed)),
            log: Rc::default(),
        })
    }

    pub fn happens(&self, thousandths: u32) -> bool {
        self.random.borrow_mut().u32(..1_000) < thousandths
    }

    pub fn note(&self, line: String) {
        self.log.borrow_mut().push(line);
    }

    /// Runs a sync in a new process.
    pub fn sync_with(self: &Rc<Self>, who: usize, options: Options) -> Result<Outcome, SyncError> {
        self.stop(who);
        let result = self.run(who, options, None);
        self.stop(who);
        result
    }

    /// Runs a sync that allows all deletions, in the process of the last one if that still exists.
    pub fn sync(self: &Rc<Self>, who: usize) -> Result<Outcome, SyncError> {
        self.sync_deciding(who, Deletions::Allow)
    }

    pub fn sync_deciding(
        self: &Rc<Self>,
        who: usize,
        deletions: Deletions,
    ) -> Result<Outcome, SyncError> {
        self.run(who, Options { deletions, ..Options::default() }, None)
    }

    /// Runs a sync as a watch does. Its transfers get this number of turns, and may remain.
    pub fn sync_promptly(self: &Rc<Self>, who: usize, turns: usize) -> Result<Outcome, SyncError> {
        self.run(who, Options::default(), Some(turns))
    }

    /// Asks the process of the last sync.
    pub fn explain(&self, who: usize, path: &str) -> Explanation {
        self.machines[who].session.borrow_mut().as_mut().unwrap().explain(path)
    }

    pub fn stop(&self, who: usize) {
        self.machines[who].session.take();
    }

    fn run(
        self: &Rc<Self>,
        who: usize,
        options: Options,
        turns: Option<usize>,
    ) -> Result<Outcome, SyncError> {
        let machine = &self.machines[who];
        let mut session = machine.session.take().unwrap_or_else(|| self.start(who));
        session.set_options(options);
        session.invalidate(&machine.edited.take());
        session.forget_failures();
        self.note(format!("{who}: sync"));
        machine.is_running.set(true);
        let began = self.tick();
        let result = complete(async {
            let Some(turns) = turns else { return session.run().await };
            let outcome = session.run_promptly().await?;
            for _ in 0..turns {
                session.continue_transfers().await?;
            }
            Ok(outcome)
        });
        machine.is_running.set(false);
        if result.is_ok() && !machine.has_crashed.get() {
            machine.sightings.scanned.set(began);
        }
        self.note(format!("{who}: {result:?}"));
        if !machine.has_crashed.take() {
            machine.session.replace(Some(session));
        }
        result
    }

    fn start(self: &Rc<Self>, who: usize) -> Session<F> {
        let mut local = self.machines[who].folder.open();
        let state = State::load(&mut local).unwrap();
        let log = Rc::clone(&self.log);
        let report = move |event: ranch_sync::Event<'_>| {
            log.borrow_mut().push(format!("{who}:   {event:?}"));
        };
        let (local, remote) = faulty::wrap(local, Rc::downgrade(self), who);
        Engine::new(local, remote, state, Options::default(), report).unwrap()
    }

    /// Lets things happen before a step of a sync. Returns false if the step fails.
    fn step(self: &Rc<Self>, who: usize) -> bool {
        let (chances, machine) = (self.chances.get(), &self.machines[who]);
        if machine.has_crashed.get() {
            return false;
        }
        if self.happens(chances.edit) {
            self.edit();
        }
        if !self.machines[1 - who].is_running.get() && self.happens(chances.other_sync) {
            self.sync_despite_faults(1 - who);
        }
        let steps_left = self.steps_left.take();
        self.steps_left.set(steps_left.and_then(|it| it.checked_sub(1)));
        if self.happens(chances.crash) || steps_left == Some(0) {
            self.note(format!("{who}: crash"));
            machine.has_crashed.set(true);
        }
        let until_error = self.steps_until_error.take();
        self.steps_until_error.set(until_error.and_then(|it| it.checked_sub(1)));
        !machine.has_crashed.get() && !self.happens(chances.error) && until_error != Some(0)
    }

    /// Runs a sync that may fail, but only because of an injected fault or of the guard.
    pub fn sync_despite_faults(self: &Rc<Self>, who: usize) {
        let deletions = if self.happens(300) { Deletions::Guard } else { Deletions::Allow };
        let turns = self.happens(400).then(|| self.random.borrow_mut().usize(..8));
        match self.run(who, Options { deletions, ..Options::default() }, turns) {
            Ok(_) => {}
            Err(SyncError::ManyDeletions { .. } | SyncError::ManyOverwrites(_)) => {
                assert_eq!(deletions, Deletions::Guard);
            }
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
    }
}

/// Runs a future that waits only in order to let others work.
fn complete<T>(future: impl Future<Output = T>) -> T {
    let (mut future, mut context) = (pin!(future), Context::from_waker(Waker::noop()));
    let poll = |_| match future.as_mut().poll(&mut context) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    };
    (0..POLLS_MAX).find_map(poll).expect("the sync ends")
}
