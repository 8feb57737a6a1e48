//! Replays the requests of a folder client on a model, and compares it with what was read. No I/O.
//!
//! 1. Each request gets the same status as in the model, and changes the same number of scrolls.
//! 2. A read of the phext at any revision between two requests shows the result of the earlier
//!    requests.
//! 3. No read sees an intermediate state of an operation on up to 10,000 scrolls.
//! 4. During a larger move, no scroll is missing or doubled.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use ranch_proto::range::ATOMIC_SCROLLS_MAX;

use crate::history::GONE;
use crate::verdict::Verdict;

/// The hash of each text, by path.
type Model = BTreeMap<String, u64>;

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

    fn of_model(model: &Model) -> Self {
        Self::of(model.iter().map(|(path, text)| (path, *text)))
    }
}

pub fn hash(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Combines a verdict on R3 (every write is applied once) with the results of these clients.
#[must_use]
pub fn judge(histories: &[FolderHistory], verdict: Verdict) -> Verdict {
    let violation = |it: &FolderHistory| Some(format!("{}: {}", it.phext, it.check().err()?));
    let broken: Vec<_> = histories.iter().filter_map(violation).collect();
    let steps = histories.iter().flat_map(|history| &history.steps);
    let done = steps.filter(|step| step.scrolls > 0 && !matches!(step.request, Request::Write(_)));
    let (count, large) = (done.clone().count(), done.filter(|step| step.is_large()).count());
    match verdict {
        Verdict::Broken(earlier) => Verdict::Broken([earlier, broken].concat()),
        _ if !broken.is_empty() => Verdict::Broken(broken),
        Verdict::Kept(_) if large == 0 => {
            Verdict::NotShown("no operation on a folder took several steps".to_owned())
        }
        Verdict::Kept(text) => {
            Verdict::Kept(format!("{text}; {count} operations on folders, {large} in steps"))
        }
        other @ Verdict::NotShown(_) => other,
    }
}

impl Step {
    fn is_large(&self) -> bool {
        self.scrolls > ATOMIC_SCROLLS_MAX.into()
    }
}

impl FolderHistory {
    /// Finds the first violation.
    fn check(&self) -> Result<(), String> {
        // The models after the latest steps, and the digests before and after all steps.
        let (mut models, mut digests) = (vec![Model::new()], vec![Digest::default()]);
        for (number, step) in self.steps.iter().enumerate() {
            let mut model = models.last().cloned().unwrap_or_default();
            let is_gone = matches!(step.request, Request::Restore { .. }) && step.status == GONE;
            let expected =
                if is_gone { (GONE, 0) } else { apply(&step.request, &mut model, &models) };
            if (step.status, step.scrolls) != expected {
                let found = (step.status, step.scrolls);
                return Err(format!(
                    "step {number} had status and count {found:?}, not {expected:?}"
                ));
            }
            digests.push(Digest::of_model(&model));
            models.drain(..models.len().saturating_sub(8));
            models.push(model);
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
                (false, "is within an atomic operation")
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

/// Applies a request to `model`. Returns the expected status and the number of changed scrolls.
fn apply(request: &Request, model: &mut Model, earlier: &[Model]) -> (u16, u64) {
    let below = |model: &Model, folder: &str| -> Vec<(String, u64)> {
        let prefix = format!("{folder}/");
        let named =
            |(path, text): (&String, &u64)| Some((path.strip_prefix(&prefix)?.into(), *text));
        model.iter().filter_map(named).collect()
    };
    let changed = match request {
        Request::Write(scrolls) => {
            model.extend(scrolls.iter().cloned());
            scrolls.len()
        }
        Request::Transfer { from, to, overwrite, is_move } => {
            let scrolls = below(model, from);
            let exists = |(name, _): &(String, u64)| model.contains_key(&format!("{to}/{name}"));
            if scrolls.is_empty() {
                return (404, 0);
            }
            if !overwrite && scrolls.iter().any(exists) {
                return (409, 0);
            }
            for (name, text) in &scrolls {
                model.insert(format!("{to}/{name}"), *text);
                if *is_move {
                    model.remove(&format!("{from}/{name}"));
                }
            }
            scrolls.len()
        }
        Request::Delete(folder) => {
            let scrolls = below(model, folder);
            for (name, _) in &scrolls {
                model.remove(&format!("{folder}/{name}"));
            }
            scrolls.len()
        }
        Request::Restore { back } => {
            let wanted = earlier.iter().rev().nth(*back).cloned().unwrap_or_default();
            let paths: BTreeSet<_> = wanted.keys().chain(model.keys()).collect();
            let changed =
                paths.iter().filter(|path| wanted.get(**path) != model.get(**path)).count();
            *model = wanted;
            changed
        }
    };
    (200, changed as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(scrolls: &[(&str, u64)]) -> Digest {
        Digest::of_model(&scrolls.iter().map(|(path, text)| ((*path).to_owned(), *text)).collect())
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
        finds("5 is within an atomic", |it| it.snapshots[0].revision = 5);
        finds("8 differs", |it| it.snapshots[1].digest = digest(&[("b/x", 2), ("b/y", 1)]));
        finds("not read after revision 12", |it| it.snapshots.truncate(2));
    }
}
