//! Lets one store pull a snapshot from another, over a link that can break.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;

use prost::Message as _;
use ranch_proto::schema::{SnapshotAnswer, SnapshotQuery};
use ranch_raft::StateMachine as _;
use ranch_store::{
    SnapshotFault, SnapshotHandle, SnapshotLink, SnapshotServer, StateError, StateStore,
    pull_snapshot,
};

use crate::support::*;

pub const RESERVE: u64 = 1 << 20;

/// Sees each answer with the bytes that are left, and returns whether it arrives.
type Filter<'a> = Box<dyn Fn(&mut SnapshotAnswer, Option<u64>) -> bool + 'a>;

pub struct Link<'a> {
    pub server: SnapshotServer<'a>,
    pub filter: Filter<'a>,
    pub free_bytes: u64,
    /// Bytes in both directions.
    pub sent: Cell<u64>,
    pub left: Cell<Option<u64>>,
    queries: RefCell<VecDeque<SnapshotQuery>>,
    answers: RefCell<VecDeque<SnapshotAnswer>>,
}

impl<'a> Link<'a> {
    pub fn to(source: &'a StateStore) -> Self {
        Self {
            server: SnapshotServer::open(source, GROUP).unwrap().compress_while(&|| true),
            filter: Box::new(|_, _| true),
            free_bytes: 1 << 50,
            sent: Cell::default(),
            left: Cell::default(),
            queries: RefCell::default(),
            answers: RefCell::default(),
        }
    }

    /// Breaks the link after this many bytes of rows.
    pub fn breaking_after(self, bytes: u64) -> Self {
        let first = Cell::new(None);
        let filter = move |_: &mut SnapshotAnswer, left: Option<u64>| {
            first.set(first.get().or(left));
            first.get().zip(left).is_none_or(|(first, left)| first - left < bytes)
        };
        Self { filter: Box::new(filter), ..self }
    }

    pub fn receive(&self, target: &Arc<StateStore>) -> Result<SnapshotHandle, SnapshotFault> {
        let received =
            pull_snapshot(target, GROUP, self.server.meta().clone(), self, Arc::default());
        received.map_err(|error| match error {
            StateError::Snapshot(fault) => fault,
            error => panic!("{error}"),
        })
    }

    /// Returns the bytes that were sent.
    pub fn install(&self, target: &mut Replica) -> u64 {
        let (received, meta) = (self.receive(target.store()), self.server.meta());
        let received = received.unwrap_or_else(|fault| panic!("the snapshot was refused: {fault}"));
        block_on(target.machine().install_snapshot(meta, received)).unwrap();
        target.next = meta.last.unwrap().index + 1;
        self.sent.get()
    }
}

impl SnapshotLink for Link<'_> {
    fn ask(&self, query: SnapshotQuery) {
        self.sent.update(|sent| sent + query.encoded_len() as u64);
        self.queries.borrow_mut().push_back(query);
    }

    fn answer(&self) -> Option<SnapshotAnswer> {
        let mut answers = self.answers.borrow_mut();
        if answers.is_empty() {
            let mut send = |answer| {
                answers.push_back(answer);
                true
            };
            self.server.answer(&self.queries.borrow_mut().pop_front()?, &mut send).unwrap();
        }
        let mut answer = answers.pop_front()?;
        self.sent.update(|sent| sent + answer.encoded_len() as u64);
        (self.filter)(&mut answer, self.left.get()).then_some(answer)
    }

    fn free_bytes(&self) -> u64 {
        self.free_bytes
    }

    fn reserve_bytes(&self) -> u64 {
        RESERVE
    }

    fn set_left_bytes(&self, bytes: u64) {
        self.left.set(Some(bytes));
    }
}

/// Gives `target` the rows of `source`. Returns the bytes that were sent.
#[track_caller]
pub fn pull(source: &Replica, target: &mut Replica) -> u64 {
    let sent = Link::to(source.store()).install(target);
    assert_eq!(target.rows(), source.rows(), "the replicas differ after a snapshot");
    sent
}

pub fn copy_of(source: &Replica) -> Replica {
    let mut copy = Replica::new();
    pull(source, &mut copy);
    copy
}
