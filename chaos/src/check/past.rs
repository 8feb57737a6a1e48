//! Rule 9: a historical read shows the scroll as the last write up to the requested revision left
//! it. Its text is checked by rule 3.
//!
//! The client knew the requested revision, so all writes up to it had been committed. A batch that
//! runs as a job has not happened yet at the revision of another request between its own. Its size
//! makes a batch a job, whether or not it is atomic (decision 038).

use super::index::{Index, Position, Scroll};
use super::violation::{Violation, violation};
use crate::history::{Action, Outcome};

/// Checks the historical reads of a scroll.
pub fn scroll(index: &Index<'_>, scroll: &Scroll, violations: &mut Vec<Violation>) {
    let name = &scroll.name;
    for &position in &scroll.operations {
        let read = &index.history[position];
        let Action::PastRead { at } = read.action else { continue };
        let Some(shown) = index.shown(read) else { continue };
        if shown > at {
            violations.push(violation!(
                R2,
                "a read of {name} as it was at revision {at} showed revision {shown}"
            ));
            continue;
        }
        let end = scroll.writes.partition_point(|&(revision, _)| revision <= at);
        // Parts of batches of unknown outcome do not have an exact revision.
        let mut exact = scroll.writes[..end].iter().rev().filter(|(_, write)| {
            index.revisions[*write].is_some() && !may_end_after(index, *write, at)
        });
        let Some(&(revision, last)) = exact.next() else { continue };
        let is_explained = if shown > 0 {
            revision <= shown
        } else {
            let returned_us = read.returned_us.unwrap_or(u64::MAX);
            index.history[last].action == Action::Delete
                || scroll.unknown_deletes_us.iter().any(|&sent_us| sent_us <= returned_us)
        };
        if !is_explained {
            violations.push(violation!(
                R1,
                "a read of {name} as it was at revision {at} showed revision {shown}, not \
                 {revision}"
            ));
        }
    }
}

/// Whether a write belongs to a job that may have been unfinished when another request got a
/// revision.
fn may_end_after(index: &Index<'_>, write: Position, revision: u64) -> bool {
    let Some(batch) = index.history[write].batch.filter(|batch| batch.is_job) else { return false };
    let parts = &index.batches[&batch.id];
    let is_later = |&part: &Position| match index.revisions[part] {
        Some(own) => own > revision,
        None => matches!(index.history[part].outcome, Outcome::Unknown { .. }),
    };
    parts.iter().any(is_later) && !parts.iter().any(|&part| index.revisions[part] == Some(revision))
}
