//! Rule 9: a historical read shows the scroll as the last write up to the requested revision left
//! it. Its text is checked by rule 3.
//!
//! The client knew the requested revision, so all writes up to it had been committed.

use super::index::{Index, Scroll};
use super::violation::Violation;
use crate::history::Action;

/// Checks the historical reads of a scroll.
pub fn scroll(index: &Index<'_>, scroll: &Scroll, violations: &mut Vec<Violation>) {
    for &position in &scroll.operations {
        let read = &index.history[position];
        let Action::PastRead { at } = read.action else { continue };
        let Some(shown) = index.shown(read) else { continue };
        if shown > at {
            let scroll = scroll.name.clone();
            violations.push(Violation::PastTooNew { scroll, at, shown });
            continue;
        }
        let end = scroll.writes.partition_point(|&(revision, _)| revision <= at);
        // Parts of batches of unknown outcome do not have an exact revision.
        let mut exact = scroll.writes[..end]
            .iter()
            .rev()
            .filter(|(_, write)| index.revisions[*write].is_some());
        let Some(&(revision, last)) = exact.next() else { continue };
        let is_explained = if shown > 0 {
            revision <= shown
        } else {
            let returned_us = read.returned_us.unwrap_or(u64::MAX);
            index.history[last].action == Action::Delete
                || scroll.unknown_deletes_us.iter().any(|&sent_us| sent_us <= returned_us)
        };
        if !is_explained {
            let scroll = scroll.name.clone();
            violations.push(Violation::PastTooOld { scroll, at, shown, revision });
        }
    }
}
