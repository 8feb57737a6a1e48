//! The history, indexed by token, revision, scroll and batch.

use std::collections::{BTreeMap, HashMap};

use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};

/// A position in the history.
pub type Position = usize;

/// The history and its indexes.
#[derive(Debug)]
pub struct Index<'a> {
    /// All operations, in no particular order.
    pub history: &'a [Operation],
    /// The write that carries each token.
    pub tokens: HashMap<&'a str, Position>,
    /// The revision of each write, by position, if an acknowledgement or a read revealed it.
    pub revisions: Vec<Option<u64>>,
    /// The write with each revision, by tenant and revision.
    pub owners: HashMap<(&'a str, u64), Position>,
    /// Whether each write certainly took effect, by position.
    pub happened: Vec<bool>,
    /// The operations of each scroll, by tenant and scroll.
    pub scrolls: BTreeMap<(&'a str, &'a str), Scroll>,
    /// The operations of each batch, by its id.
    pub batches: BTreeMap<u64, Vec<Position>>,
}

/// The operations on one scroll.
#[derive(Debug, Default)]
pub struct Scroll {
    /// `tenant.coordinate`.
    pub name: String,
    pub operations: Vec<Position>,
    /// The writes that certainly took effect, by revision.
    pub writes: Vec<(u64, Position)>,
    /// When deletes of unknown outcome were sent.
    pub unknown_deletes_us: Vec<u64>,
}

impl<'a> Index<'a> {
    /// Indexes a history, and reports tokens and revisions that belong to more than one write.
    pub fn build(history: &'a [Operation], violations: &mut Vec<Violation>) -> Self {
        let mut index = Self {
            history,
            tokens: HashMap::with_capacity(history.len()),
            revisions: vec![None; history.len()],
            owners: HashMap::with_capacity(history.len()),
            happened: vec![false; history.len()],
            scrolls: BTreeMap::new(),
            batches: BTreeMap::new(),
        };
        for (at, operation) in history.iter().enumerate() {
            index.enter(at, operation, violations);
        }
        index.infer_revisions();
        index.find_shared_revisions(violations);
        let inferred = index.infer_batch_writes();
        for (at, operation) in history.iter().enumerate() {
            let revision = index.revisions[at].or_else(|| inferred.get(&at).copied());
            let Some(revision) = revision.filter(|_| operation.action.is_write()) else { continue };
            index.happened[at] = true;
            if let Some(scroll) = index.scrolls.get_mut(&key(operation)) {
                scroll.writes.push((revision, at));
            }
        }
        for scroll in index.scrolls.values_mut() {
            scroll.writes.sort_unstable();
        }
        index
    }

    fn enter(&mut self, at: Position, operation: &'a Operation, violations: &mut Vec<Violation>) {
        if let Some(token) = operation.action.token()
            && self.tokens.insert(token, at).is_some()
        {
            let message =
                format!("the workload used token {token} twice, so this history proves nothing");
            violations.push(Violation::inconclusive(message));
        }
        if !operation.action.is_about_a_scroll() {
            return;
        }
        if let Some(batch) = operation.batch {
            self.batches.entry(batch.id).or_default().push(at);
        }
        let key = key(operation);
        let scroll = self.scrolls.entry(key).or_insert_with(|| Scroll {
            name: format!("{}.{}", key.0, key.1),
            ..Scroll::default()
        });
        scroll.operations.push(at);
        match &operation.outcome {
            Outcome::Acked { revision } if operation.action.is_write() => {
                self.revisions[at] = Some(*revision);
            }
            Outcome::Unknown { .. } if operation.action == Action::Delete => {
                scroll.unknown_deletes_us.push(operation.invoked_us);
            }
            _ => {}
        }
    }

    /// Infers revisions of writes with unknown outcome. The revision of a scroll is that of its
    /// last write, so a read whose last line comes from such a write reveals its revision. The
    /// answer to a repeated request does, too.
    fn infer_revisions(&mut self) {
        for operation in self.history {
            let (token, revision) = match (&operation.action, &operation.outcome) {
                (Action::Again(token), Outcome::Acked { revision }) => (token, *revision),
                (_, Outcome::Seen { revision: Some(revision), tokens, .. }) => {
                    let Some(last) = tokens.last() else { continue };
                    (last, *revision)
                }
                _ => continue,
            };
            let Some(&at) = self.tokens.get(token.as_str()) else { continue };
            let unknown = matches!(self.history[at].outcome, Outcome::Unknown { .. });
            if unknown && self.revisions[at].is_none() {
                self.revisions[at] = Some(revision);
            }
        }
    }

    /// If one write of an atomic batch took effect, all did, with nothing in between. So the
    /// batch's other writes use the known revision as their position among the writes of their
    /// scrolls.
    fn infer_batch_writes(&self) -> HashMap<Position, u64> {
        let mut inferred = HashMap::new();
        for parts in self.batches.values() {
            let atomic = parts.iter().all(|&at| self.history[at].batch.is_some_and(|b| b.atomic));
            let known = parts.iter().find_map(|&at| self.revisions[at]);
            if let (true, Some(known)) = (atomic, known) {
                let open = parts.iter().filter(|&&at| {
                    self.revisions[at].is_none()
                        && matches!(self.history[at].outcome, Outcome::Unknown { .. })
                });
                inferred.extend(open.map(|&at| (at, known)));
            }
        }
        inferred
    }

    fn find_shared_revisions(&mut self, violations: &mut Vec<Violation>) {
        for (at, operation) in self.history.iter().enumerate() {
            let Some(revision) = self.revisions[at] else { continue };
            let key = (operation.tenant.as_str(), revision);
            let Some(&first) = self.owners.get(&key) else {
                self.owners.insert(key, at);
                continue;
            };
            violations.push(shared_revision(
                key.0,
                revision,
                &self.describe(first),
                &self.describe(at),
            ));
        }
    }

    /// The revision that an answer shows, if it can be determined. For an answer without a
    /// revision, it is that of the last write shown. `Some(0)` means that the scroll did not exist.
    pub fn shown(&self, operation: &Operation) -> Option<u64> {
        let (revision, tokens) = match &operation.outcome {
            Outcome::Seen { revision, tokens, .. } => (revision, tokens),
            Outcome::Changed { revision, .. } | Outcome::Complete { revision } => {
                return Some(*revision);
            }
            _ => return None,
        };
        match (revision, tokens.last()) {
            (Some(revision), _) => Some(*revision),
            (None, None) => Some(0),
            (None, Some(last)) => self.revisions[*self.tokens.get(last.as_str())?],
        }
    }

    /// The revision that became known with the answer to a write; 0 for none. A write of unknown
    /// outcome may take effect after its answer, so it reveals nothing.
    pub fn known_revision(&self, at: Position) -> u64 {
        match self.history[at].outcome {
            Outcome::Unknown { .. } => 0,
            _ => self.revisions[at].unwrap_or(0),
        }
    }

    /// Whether it is unknown if, or at which revision, a write took effect.
    pub fn is_open(&self, at: Position) -> bool {
        let operation = &self.history[at];
        operation.action.is_write()
            && self.revisions[at].is_none()
            && matches!(operation.outcome, Outcome::Unknown { .. })
    }

    /// Describes an operation for a message.
    pub fn describe(&self, at: Position) -> String {
        let Operation { client, action, scroll, tenant, .. } = &self.history[at];
        match action {
            Action::Read | Action::StaleRead | Action::TextRead | Action::PastRead { .. } => {
                format!("client {client}'s read of {tenant}.{scroll}")
            }
            Action::Write(token) => format!("the write of {token} to {tenant}.{scroll}"),
            Action::Append(token) => format!("the append of {token} to {tenant}.{scroll}"),
            Action::Swap { token, expected } => {
                format!("the write of {token} to {tenant}.{scroll} at revision {expected}")
            }
            Action::Delete => format!("client {client}'s removal of {tenant}.{scroll}"),
            Action::Again(token) => format!("the repetition of {token} to {tenant}.{scroll}"),
            Action::Malformed(token) => format!("the malformed request with {token} of {tenant}"),
            Action::Measure => format!("the measuring of {tenant}"),
            Action::Search(token) => format!("the search for {token} by {tenant}"),
            Action::Watch | Action::Event => format!("watcher {client} of {tenant}"),
        }
    }
}

/// Two writes got the same revision.
pub fn shared_revision(tenant: &str, revision: u64, first: &str, second: &str) -> Violation {
    violation!(R3, "revision {revision} of tenant {tenant} was given to {first} and to {second}")
}

/// Tenant and scroll of an operation.
fn key(operation: &Operation) -> (&str, &str) {
    (&operation.tenant, &operation.scroll)
}
