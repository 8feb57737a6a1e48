//! Searches for one order of all requests of a team that explains every response. No I/O.
//!
//! An operation on a folder changes many scrolls at once, so the search cannot check each scroll by
//! itself. Every request has a known outcome, because its client repeats it until it has one.

use std::collections::HashSet;

use ranch_chaos::check::search::order::{Interval, SearchOutcome, search};

use super::model::Effect;

/// Maximum configurations of a search. Stale reads during operations in steps can need millions.
const SEARCH_BUDGET: u64 = 12_000_000;

/// A request or an observation of one client.
#[derive(Clone, Debug)]
pub struct Record {
    pub start: Start,
    pub returned_us: u64,
    pub effect: Effect,
    /// The revision of the last scroll that the request has written, if the response names it.
    pub written: Option<u64>,
}

/// The earliest moment of an effect.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    /// The time at which the request was first sent.
    Sent(u64),
    /// A stale read may show an old state, but that includes all writes up to this revision.
    AfterRevision(u64),
    /// The same for a watch, whose state includes no later write.
    AtRevision(u64),
}

/// Returns the violation, if the records have one.
pub fn check(records: &[Record]) -> Result<(), String> {
    let mut timed: Vec<_> = records.iter().map(|it| (invoked_us(it, records), it)).collect();
    timed.sort_by_key(|(invoked_us, record)| (*invoked_us, record.returned_us));
    // A lagging replica shows one state many times. The search has no room for all copies.
    let mut shown = HashSet::new();
    timed.retain(|&(invoked_us, record)| {
        matches!(record.start, Start::Sent(_)) || shown.insert((invoked_us, &record.effect))
    });
    let intervals: Vec<_> = timed
        .iter()
        .map(|&(invoked_us, record)| Interval {
            invoked_us,
            due_us: Some(due_us(record, records)),
            only_reads: record.effect.only_reads(),
        })
        .collect();
    let apply = |at: usize, state| timed[at].1.effect.apply(state);
    match search(&intervals, apply, SEARCH_BUDGET) {
        SearchOutcome::Found => Ok(()),
        SearchOutcome::GaveUp => Err("the search for an order of a team is too long".to_owned()),
        SearchOutcome::Stuck { at } => {
            Err(format!("R2: no order of a team's requests explains {:?}", timed[at].1))
        }
    }
}

fn invoked_us(record: &Record, all: &[Record]) -> u64 {
    match record.start {
        Start::Sent(us) => us,
        Start::AfterRevision(revision) | Start::AtRevision(revision) => {
            let included = all.iter().filter_map(|other| match (other.start, other.written) {
                (Start::Sent(us), Some(written)) if written <= revision => Some(us),
                _ => None,
            });
            included.max().unwrap_or(0)
        }
    }
}

/// The earlier a state is due, the sooner the search notices an order that does not explain it.
fn due_us(record: &Record, all: &[Record]) -> u64 {
    let Start::AtRevision(revision) = record.start else { return record.returned_us };
    let later = all.iter().filter(|other| other.written.is_some_and(|written| written > revision));
    later.map(|other| other.returned_us).fold(record.returned_us, u64::min)
}

#[cfg(test)]
mod tests {
    use super::super::model::{FolderChange, FolderVerb, SLOTS, Scroll, Scrolls, Verb, slot};
    use super::*;

    const MOVE: FolderChange =
        FolderChange { from: 0, verb: FolderVerb::Move { to: 1 }, overwrites: true };
    const BEFORE: &[(&str, u32)] = &[("a/n0", 1), ("a/n1", 2)];
    const HALF: &[(&str, u32)] = &[("b/n0", 1), ("a/n1", 2)];
    const AFTER: &[(&str, u32)] = &[("b/n0", 1), ("b/n1", 2)];

    fn record((sent_us, returned_us): (u64, u64), effect: Effect) -> Record {
        Record { start: Start::Sent(sent_us), returned_us, effect, written: None }
    }

    fn scrolls(listed: &[(&str, u32)]) -> Scrolls {
        let mut scrolls = Scrolls::default();
        for (path, bytes) in listed {
            scrolls[slot(path).unwrap()] = Scroll::of(*bytes);
        }
        scrolls
    }

    fn show(times: (u64, u64), listed: &[(&str, u32)]) -> Record {
        record(times, Effect::Show(0..SLOTS, scrolls(listed)))
    }

    fn access(path: &str, verb: Verb) -> Vec<(usize, Verb)> {
        vec![(slot(path).unwrap(), verb)]
    }

    fn atomic_move() -> Record {
        record((10, 50), Effect::Folder { change: MOVE, scrolls: 2 })
    }

    /// Whether an order explains the records after a batch that has written [`BEFORE`].
    fn is_explained(records: &[Record]) -> bool {
        let writes = Effect::Batch(vec![(0, Verb::Write(1)), (1, Verb::Write(2))], None);
        let first = Record { written: Some(2), ..record((2, 5), writes) };
        let result = check(&[&[first], records].concat());
        result.inspect_err(|error| assert!(error.starts_with("R2: "), "{error}")).is_ok()
    }

    #[test]
    fn readers_see_a_move_at_one_moment() {
        assert!(is_explained(&[atomic_move(), show((20, 25), BEFORE), show((30, 35), AFTER)]));
        assert!(!is_explained(&[atomic_move(), show((20, 25), AFTER), show((30, 35), BEFORE)]));
        assert!(!is_explained(&[atomic_move(), show((20, 25), HALF)]));
        assert!(!is_explained(&[atomic_move(), show((60, 65), BEFORE)]));
    }

    #[test]
    fn a_write_during_a_move_is_moved_or_stays() {
        let write = record((20, 25), Effect::Batch(access("a/n0", Verb::Write(7)), None));
        let ends_with =
            |listed| is_explained(&[atomic_move(), write.clone(), show((60, 65), listed)]);
        assert!(ends_with(&[("b/n0", 7), ("b/n1", 2)]));
        assert!(ends_with(&[("a/n0", 7), ("b/n0", 1), ("b/n1", 2)]));
        assert!(!ends_with(AFTER), "the write is lost");
    }

    #[test]
    fn the_revision_of_a_write_elsewhere_has_no_half_of_a_move() {
        let shows = |listed: &[(&str, u32)]| {
            let listed = Some(scrolls(&[listed, &[("outside/n0", 7)]].concat()));
            let write = Effect::Batch(access("outside/n0", Verb::Write(7)), listed);
            is_explained(&[atomic_move(), record((20, 25), write)])
        };
        assert!(shows(BEFORE) && shows(AFTER) && !shows(HALF));
    }

    #[test]
    fn a_lock_has_one_holder_and_moves_with_its_deadline() {
        let claim = || access("c/n0", Verb::Claim(3));
        let won = record((10, 20), Effect::Batch(claim(), None));
        let refused = record((10, 20), Effect::RefusedBatch(claim()));
        assert!(is_explained(&[won.clone(), refused.clone()]));
        assert!(!is_explained(&[won.clone(), won]) && !is_explained(&[refused]));

        let renewal = record((20, 25), Effect::Touch { slot: 0, expires: true, has_found: true });
        let shows = |expires| {
            let mut moved = scrolls(AFTER);
            moved[slot("b/n0").unwrap()].expires = Some(expires);
            let list = record((60, 65), Effect::Show(0..SLOTS, moved));
            is_explained(&[atomic_move(), renewal.clone(), list])
        };
        assert!(shows(true) && !shows(false));
    }

    #[test]
    fn a_watcher_may_lag_but_not_behind_its_revision() {
        let watched = |revision, listed| {
            let start = Start::AfterRevision(revision);
            is_explained(&[atomic_move(), Record { start, ..show((0, 90), listed) }])
        };
        assert!(watched(2, BEFORE) && watched(6, AFTER) && !watched(4, HALF));
        let write = record((60, 65), Effect::Batch(access("c/n0", Verb::Write(7)), None));
        let late = Record { start: Start::AfterRevision(7), ..show((0, 90), BEFORE) };
        assert!(!is_explained(&[atomic_move(), Record { written: Some(7), ..write }, late]));
    }

    #[test]
    fn a_series_changes_as_many_scrolls_as_it_reports() {
        let series = |changed: u8, is_cancelled, last| {
            let (client, change) = (0, MOVE);
            let steps = (0..changed).map(|changed| Effect::SeriesStep { client, change, changed });
            let effects =
                steps.chain([Effect::SeriesEnd { client, change, changed, is_cancelled }]);
            let mut records: Vec<_> = effects.map(|effect| record((10, 50), effect)).collect();
            records.extend([show((20, 25), HALF), show((60, 65), last)]);
            is_explained(&records)
        };
        assert!(series(2, false, AFTER) && series(1, true, HALF));
        assert!(!series(1, false, HALF), "it has left a scroll");
        assert!(!series(1, true, AFTER), "it has continued after its end");
    }

    #[test]
    fn conflicting_series_do_not_interleave() {
        let series = |client, verb, changed: u8| {
            let change = FolderChange { verb, ..MOVE };
            let steps =
                (0..changed).map(move |changed| Effect::SeriesStep { client, change, changed });
            let end = Effect::SeriesEnd { client, change, changed, is_cancelled: false };
            steps.chain([end]).map(|effect| record((10, 50), effect))
        };
        let both = |(first, changed), (second, also), shown| {
            let records = series(0, first, changed).chain(series(1, second, also));
            is_explained(&records.chain([show((20, 25), shown)]).collect::<Vec<_>>())
        };
        let [move_b, move_c] = [1, 2].map(|to| FolderVerb::Move { to });
        let [copy_b, copy_c] = [1, 2].map(|to| FolderVerb::Copy { to });
        assert!(both((move_b, 2), (move_c, 0), HALF));
        assert!(!both((move_b, 1), (move_c, 1), HALF), "the folder is split");
        assert!(!both((move_b, 2), (copy_c, 1), HALF), "the copy has half of the folder");
        let copying = &[("a/n0", 1), ("a/n1", 2), ("b/n0", 1), ("c/n0", 1)][..];
        assert!(both((copy_b, 2), (copy_c, 2), copying), "copies may share their source");
    }
}
