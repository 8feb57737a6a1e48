//! Replays the requests of a folder client on the model, and compares it with what was read.
//!
//! 1. Each request gets the same status as in the model, and changes the same number of scrolls.
//! 2. A read of the phext at any revision between two requests shows the result of the earlier
//!    requests.
//! 3. No read sees an intermediate state of an operation on up to 10,000 scrolls. Other clients can
//!    get revisions between its own, at which it has not happened yet (decision 038).
//! 4. During a larger move, no scroll is missing or doubled.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use ranch_model::op::{
    Access, Action, Content, FolderChange, Lifetime, Moment, Phext, Place, Selection, Transfer,
    Verb,
};
use ranch_model::spec::names::Address;
use ranch_model::spec::{Change, Tenant, expiry::Span};
use ranch_model::{Environment, Op, Setup};
use ranch_proto::range::ATOMIC_SCROLLS_MAX;

use crate::history::GONE;
use crate::verdict::Verdict;

/// The model has a tenant for each client, so the name of its phext does not matter.
const PHEXT: Phext = "folders";

/// The hash of each text, by path.
type Scrolls = BTreeMap<String, u64>;

/// What one client has done to its phext, and what was read meanwhile and afterwards.
#[derive(Clone, Debug)]
pub struct FolderHistory {
    pub phext: String,
    pub steps: Vec<Step>,
    pub snapshots: Vec<Snapshot>,
}

#[derive(Clone, Debug)]
pub enum Request {
    /// An atomic batch: paths, and the hashes of their texts.
    Write(Vec<(String, u64)>),
    Transfer {
        from: &'static str,
        to: &'static str,
        overwrite: bool,
        is_move: bool,
    },
    Delete(&'static str),
    /// Undoes a number of the latest steps.
    Restore {
        back: usize,
    },
}

/// A request with its response. For a refused request, the numbers are 0.
#[derive(Clone, Debug)]
pub struct Step {
    pub request: Request,
    pub status: u16,
    pub scrolls: u64,
    pub undo_at: u64,
    pub revision: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    pub revision: u64,
    pub digest: Digest,
}

/// Summarizes all scrolls of a phext.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    scrolls: u64,
    /// Sum of the hashes of all texts. A move does not change it.
    texts: u64,
    /// Sum of the hashes of all paths with their texts.
    places: u64,
}

impl Digest {
    pub fn of<'a>(scrolls: impl Iterator<Item = (&'a String, u64)>) -> Self {
        scrolls.fold(Self::default(), |sum, (path, text)| Self {
            scrolls: sum.scrolls + 1,
            texts: sum.texts.wrapping_add(text),
            places: sum.places.wrapping_add(hash(&(path, text))),
        })
    }

    fn of_scrolls(scrolls: &Scrolls) -> Self {
        Self::of(scrolls.iter().map(|(path, text)| (path, *text)))
    }
}

pub fn hash(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Combines a verdict on R3 (every write is applied once) with the results of these clients.
pub fn judge(histories: &[FolderHistory], verdict: Verdict) -> Verdict {
    let violation = |it: &FolderHistory| Some(format!("{}: {}", it.phext, it.check().err()?));
    let broken: Vec<_> = histories.iter().filter_map(violation).collect();
    let steps = histories.iter().flat_map(|history| &history.steps);
    let done = steps.filter(|step| step.scrolls > 0 && !matches!(step.request, Request::Write(_)));
    let (count, large) = (done.clone().count(), done.filter(|step| step.is_large()).count());
    verdict.and(if !broken.is_empty() {
        Verdict::Broken(broken)
    } else if large == 0 {
        Verdict::NotShown("no operation on a folder took several steps".to_owned())
    } else {
        Verdict::Kept(format!("{count} operations on folders, {large} in steps"))
    })
}

impl Step {
    fn is_large(&self) -> bool {
        self.scrolls > ATOMIC_SCROLLS_MAX.into()
    }
}

impl FolderHistory {
    /// Finds the first violation.
    fn check(&self) -> Result<(), String> {
        // The scrolls after the latest steps, and the digests before and after all steps.
        let (mut states, mut digests) = (vec![Scrolls::new()], vec![Digest::default()]);
        for (number, step) in self.steps.iter().enumerate() {
            let mut scrolls = states.last().cloned().unwrap_or_default();
            let is_gone = matches!(step.request, Request::Restore { .. }) && step.status == GONE;
            let expected =
                if is_gone { (GONE, 0) } else { predict(&step.request, &mut scrolls, &states)? };
            if (step.status, step.scrolls) != expected {
                let found = (step.status, step.scrolls);
                return Err(format!(
                    "step {number} had status and count {found:?}, not {expected:?}"
                ));
            }
            digests.push(Digest::of_scrolls(&scrolls));
            states.drain(..states.len().saturating_sub(8));
            states.push(scrolls);
        }
        let last = self.steps.iter().map(|step| step.revision).max().unwrap_or(0);
        if self.snapshots.last().is_none_or(|snapshot| snapshot.revision < last) {
            return Err(format!("it was not read after revision {last}"));
        }
        self.snapshots.iter().try_for_each(|snapshot| self.check_snapshot(*snapshot, &digests))
    }

    fn check_snapshot(&self, snapshot: Snapshot, digests: &[Digest]) -> Result<(), String> {
        let Snapshot { revision, digest } = snapshot;
        let next = self.steps.iter().position(|step| step.revision > revision);
        let before = digests[next.unwrap_or(self.steps.len())];
        let (is_right, what) = match next.map(|next| &self.steps[next]) {
            Some(step) if step.undo_at < revision && !step.is_large() => {
                (digest == before, "shows changes of an unfinished atomic operation")
            }
            Some(step) if step.undo_at < revision => {
                let is_move = matches!(step.request, Request::Transfer { is_move: true, .. });
                let is_kept = (digest.scrolls, digest.texts) == (before.scrolls, before.texts);
                (!is_move || is_kept, "has missing or doubled scrolls during a move")
            }
            _ => (digest == before, "differs from what the requests have left"),
        };
        if is_right { Ok(()) } else { Err(format!("revision {revision} {what}")) }
    }
}

/// Applies a request to `scrolls`. Returns the expected status and the number of changed scrolls.
///
/// A tenant of the model keeps all its changes, which would fill the memory in a long run. So each
/// request gets a new tenant, with only the states that it needs.
fn predict(
    request: &Request,
    scrolls: &mut Scrolls,
    earlier: &[Scrolls],
) -> Result<(u16, u64), String> {
    let (mut tenant, mut accesses) =
        (Tenant::new(&Setup::default(), &Environment::default()), Vec::new());
    if let Request::Restore { back } = request {
        let wanted = earlier.iter().rev().nth(*back).cloned().unwrap_or_default();
        accesses.extend(wanted.keys().map(|path| access(path, Verb::Delete)));
        perform(&mut tenant, batch(wanted.iter().map(write).collect()))?;
    }
    let action = action_of(request, Moment::Revision(tenant.revision()));
    accesses.extend(scrolls.iter().map(write));
    perform(&mut tenant, batch(accesses))?;

    let before = tenant.revision();
    let status = perform(&mut tenant, action)?;
    *scrolls = tenant.scrolls().filter_map(path_and_hash).collect();
    // A move writes and deletes each scroll.
    let is_move = matches!(request, Request::Transfer { is_move: true, .. });
    Ok((status, (tenant.revision() - before) / if is_move { 2 } else { 1 }))
}

/// Performs an action in the model, and returns its status.
fn perform(tenant: &mut Tenant, action: Action) -> Result<u16, String> {
    let (op, time) = (Op::new(action), Span { start_ms: 0, end_ms: 0 });
    let expected = tenant.expect(&op, time)?;
    let Some(response) = expected.success else { return Ok(expected.refusals[0]) };
    tenant.apply(&op, time, response, expected.effect);
    Ok(200)
}

/// A request in the terms of the model. A restore returns to `at`.
fn action_of(request: &Request, at: Moment) -> Action {
    let change = match *request {
        Request::Write(ref scrolls) => {
            return batch(scrolls.iter().map(|(path, hash)| write((path, hash))).collect());
        }
        Request::Transfer { from, to, overwrite, is_move } => FolderChange::Transfer(Transfer {
            is_move,
            phext: PHEXT,
            from: format!("{from}/"),
            to_phext: PHEXT,
            to: format!("{to}/"),
            overwrites: overwrite,
            updates_links: false,
        }),
        Request::Delete(folder) => {
            FolderChange::Delete { phext: PHEXT, pattern: format!("{folder}/") }
        }
        Request::Restore { .. } => FolderChange::Restore {
            selection: Selection::everything(),
            at,
            until: None,
            by: None,
            skips_lost: false,
        },
    };
    Action::Folder { change, is_dry_run: false }
}

fn batch(accesses: Vec<Access>) -> Action {
    Action::Batch { accesses, is_atomic: true, reads_files: false, at: None }
}

fn access(path: &str, verb: Verb) -> Access {
    let place = Place { phext: PHEXT, address: Address::Path(path.to_owned()) };
    Access { place, verb, condition: Vec::new() }
}

/// In the model, the hash of a text stands for the text.
fn write((path, hash): (&String, &u64)) -> Access {
    access(path, Verb::Write(Content::text(&hash.to_string()), Lifetime::Default))
}

fn path_and_hash(scroll: &Change) -> Option<(String, u64)> {
    let hash = scroll.content.as_ref()?.as_text().parse().ok()?;
    Some((scroll.place.address.name().to_owned(), hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(scrolls: &[(&str, u64)]) -> Digest {
        Digest::of_scrolls(
            &scrolls.iter().map(|(path, text)| ((*path).to_owned(), *text)).collect(),
        )
    }

    /// Two scrolls are written and moved, a second move fails, and the first is undone.
    fn history() -> FolderHistory {
        let step = |request, status, scrolls, undo_at, revision| Step {
            request,
            status,
            scrolls,
            undo_at,
            revision,
        };
        let moving = || Request::Transfer { from: "a", to: "b", overwrite: false, is_move: true };
        let steps = vec![
            step(Request::Write(vec![("a/x".into(), 1), ("a/y".into(), 2)]), 200, 2, 0, 2),
            step(moving(), 200, 2, 3, 7),
            step(moving(), 404, 0, 0, 0),
            step(Request::Restore { back: 2 }, 200, 4, 8, 12),
        ];
        let (first, moved) = (digest(&[("a/x", 1), ("a/y", 2)]), digest(&[("b/x", 1), ("b/y", 2)]));
        let snapshots = [(3, first), (8, moved), (12, first)];
        let snapshots = snapshots.map(|(revision, digest)| Snapshot { revision, digest }).into();
        FolderHistory { phext: "p".into(), steps, snapshots }
    }

    #[test]
    fn each_violation_is_found() {
        assert_eq!(history().check(), Ok(()));
        let finds = |expected: &str, spoil: fn(&mut FolderHistory)| {
            let mut history = history();
            spoil(&mut history);
            let violation = history.check().unwrap_err();
            assert!(violation.contains(expected), "{violation}");
        };
        finds("step 1 had status and count (404, 2)", |it| it.steps[1].status = 404);
        finds("step 3 had status and count (200, 2)", |it| it.steps[3].scrolls = 2);
        finds("8 differs", |it| it.snapshots[1].digest = digest(&[("b/x", 2), ("b/y", 1)]));
        finds("not read after revision 12", |it| it.snapshots.truncate(2));
    }

    #[test]
    fn an_atomic_operation_is_invisible_before_its_last_revision() {
        let check_during_move = |scrolls| {
            let mut history = history();
            history.snapshots[0] = Snapshot { revision: 5, digest: digest(scrolls) };
            history.check()
        };
        assert_eq!(check_during_move(&[("a/x", 1), ("a/y", 2)]), Ok(()));
        let violation = Err("revision 5 shows changes of an unfinished atomic operation".into());
        assert_eq!(check_during_move(&[("b/x", 1), ("a/y", 2)]), violation);
        assert_eq!(check_during_move(&[("b/x", 1), ("b/y", 2)]), violation);
    }
}
