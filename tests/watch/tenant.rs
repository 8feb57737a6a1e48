//! A tenant in the real state machine, and a model of all states that it has had.

use std::collections::BTreeMap;

use prost::Message as _;
use ranch_proto::command::{OpList, Policy};
use ranch_proto::schema::{
    ChangesReply, GetVersion, ListChanges, LogId, Op, OpResult, OpStatus, Restored, RestoredTotals,
    ScopeRule, ShardEntry, entry::Payload, get_version::At, op::Kind,
};
use ranch_proto::versions::FORMATS;
use ranch_proto::{Command, CommandKind, Coordinate, GroupId};
use ranch_raft::Entry;
use ranch_store::{ApplyResult, ShardReader, StateMachine, StateOptions, StateStore};

const TENANT: &str = "will";
pub const PHEXT: &str = "index";
/// A quota with which the history keeps a few versions, in bytes.
const SMALL_QUOTA: u64 = 2_000;
/// Revisions that a restore skips.
const RESTORE_GAP: u64 = 1_000_000;

/// Revision and text of each scroll, by path.
pub type State = BTreeMap<String, (u64, String)>;

/// What the history keeps after a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    All,
    Little,
    Nothing,
}

enum Event {
    Write(String, String),
    Delete(String),
    /// A purge or a restore.
    Replace(State),
}

pub struct Tenant {
    machine: StateMachine,
    reader: ShardReader,
    next_index: u64,
    pub generation: u64,
    /// With their revisions, in order.
    events: Vec<(u64, Event)>,
    _dir: tempfile::TempDir,
}

impl Tenant {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        let (machine, reader) = StateMachine::shard(&store, GroupId(1)).unwrap();
        Self { machine, reader, next_index: 0, generation: 1, events: Vec::new(), _dir: dir }
    }

    pub fn page(&self, list: &ListChanges) -> ChangesReply {
        self.page_within(&[], list)
    }

    pub fn page_within(&self, scope: &[ScopeRule], list: &ListChanges) -> ChangesReply {
        self.reader.within(scope).unwrap().changes(TENANT, list, false).unwrap()
    }

    pub fn revision(&self) -> u64 {
        self.reader.usage(TENANT).unwrap().revision
    }

    pub fn state_at(&self, revision: u64) -> State {
        let mut state = State::new();
        for (at, event) in self.events.iter().take_while(|(at, _)| *at <= revision) {
            match event {
                Event::Write(path, text) => drop(state.insert(path.clone(), (*at, text.clone()))),
                Event::Delete(path) => drop(state.remove(path)),
                Event::Replace(new) => state.clone_from(new),
            }
        }
        state
    }

    pub fn deletions_after(&self, revision: u64) -> usize {
        let later = self.events.iter().filter(|(at, _)| *at > revision);
        later.filter(|(_, event)| matches!(event, Event::Delete(_))).count()
    }

    pub fn history_covers(&self, revision: u64) -> bool {
        let Op { phext, coordinate, .. } = op(Kind::Read, "never/written", "");
        let get = GetVersion { phext, coordinate, at: Some(At::Revision(revision)), part: 0 };
        !self.reader.version(TENANT, &get).unwrap().dropped
    }

    /// Applies operations as one command.
    pub fn change(&mut self, changes: &[(Kind, &str)], history: History) {
        let (mut state, mut last) = (self.state_at(u64::MAX), self.revision());
        let text = format!("{};", self.next_index);
        let op = |&(kind, path)| op(kind, path, if kind == Kind::Delete { "" } else { &text });
        let policy = Policy {
            quota_bytes: (history == History::Little).then_some(SMALL_QUOTA),
            drop_history: history == History::Nothing,
            ..Policy::default()
        };
        let results = self.run(CommandKind::ops(changes.iter().map(op).collect(), false), policy);
        for (&(kind, path), OpResult { revision, .. }) in changes.iter().zip(results) {
            // The deletion of a scroll that does not exist is no change.
            if revision <= last {
                continue;
            }
            last = revision;
            let old = state.remove(path).filter(|_| kind == Kind::Append).unwrap_or_default();
            if kind == Kind::Delete {
                self.events.push((revision, Event::Delete(path.to_owned())));
            } else {
                let text = old.1 + &text;
                state.insert(path.to_owned(), (revision, text.clone()));
                self.events.push((revision, Event::Write(path.to_owned(), text)));
            }
        }
    }

    /// Purges the tenant. A new one gets its id.
    pub fn purge(&mut self) {
        self.run(CommandKind::Purge, Policy::default());
        self.generation += 1;
        self.events.push((self.last_used() + 1, Event::Replace(State::new())));
    }

    pub fn restore(&mut self, backup: &State) {
        self.purge();
        let ops = backup.iter().map(|(path, (revision, text))| Op {
            restored: Some(Restored { revision: *revision, created_ms: 1, modified_ms: 1 }),
            ..op(Kind::Write, path, text)
        });
        let restoring = Policy { restoring: true, ..Policy::default() };
        self.run(CommandKind::ops(ops.collect(), false), restoring);
        let revision = self.last_used() + RESTORE_GAP;
        let totals = Some(Box::new(RestoredTotals { revision, last_write_ms: 1 }));
        self.run(CommandKind::Ops(OpList { totals, ..OpList::default() }), restoring);
        self.events.push((revision, Event::Replace(backup.clone())));
    }

    fn last_used(&self) -> u64 {
        self.events.last().map_or(0, |(revision, _)| *revision)
    }

    fn run(&mut self, kind: CommandKind, policy: Policy) -> Vec<OpResult> {
        let command =
            Command { policy, ..Command::request(TENANT, kind).for_generation(self.generation) };
        let index = self.next_index;
        self.next_index += 1;
        let entry = ShardEntry {
            version: FORMATS.max,
            stamp_ms: index + 1,
            commands: vec![command],
            clock: None,
        };
        let entry = Entry {
            log_id: LogId { term: 1, leader: 1, index },
            payload: Payload::Normal(entry.encode_to_vec().into()),
        };
        let applied = self.machine.replay([entry]).unwrap().remove(0);
        let ApplyResult::Commands(mut results) = applied else { panic!("{applied}") };
        let results = results.remove(0).results;
        assert!(results.iter().all(|result| result.status() == OpStatus::OpOk), "{results:?}");
        results
    }
}

fn op(kind: Kind, path: &str, text: &str) -> Op {
    Op {
        kind: kind.into(),
        phext: PHEXT.to_owned(),
        coordinate: Coordinate::parse(path).unwrap().to_key().into(),
        text: text.to_owned().into(),
        ..Op::default()
    }
}
