//! Decides whether a restore in place changes one address.
//!
//! Any scroll that expires may be a lock, which a restore must neither end nor bring back. After a
//! loss, neither the tenant nor its backup has everything, so the restore removes nothing.

use ranch_proto::schema::BackupScroll;

use crate::restore::has_expired;

#[derive(Clone, Copy)]
pub struct Rules {
    /// Whether to treat scrolls that expire like all others.
    pub include_expiring: bool,
    /// Whether to write only scrolls that the tenant lacks, or has in an older version.
    pub only_adds: bool,
    /// What the expiry clock of the backup would show now.
    pub clock_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The scroll is written or deleted.
    Restored,
    Unchanged,
    /// It stays as it is, because it may be a lock.
    Expiring,
    /// It stays as it is, because the backup has nothing newer.
    Newer,
    /// It stays as it is, but was recreated, as by an append to a lost scroll. So only the
    /// backup has the earlier text.
    Conflict,
}

impl Rules {
    /// `stored` is the scroll in the backup, and `current` that of the tenant.
    pub fn outcome(self, stored: Option<&BackupScroll>, current: Option<&BackupScroll>) -> Outcome {
        if stored.zip(current).is_some_and(|(stored, current)| is_equal(stored, current)) {
            return Outcome::Unchanged;
        }
        let is_newer = |current: &BackupScroll| {
            stored.is_none_or(|stored| {
                current.revision >= stored.revision || current.modified_ms > stored.modified_ms
            })
        };
        let expires = |scroll: &BackupScroll| scroll.expires_ms > 0;
        if let Some(current) = current.filter(|current| self.only_adds && is_newer(current)) {
            let is_conflict = stored
                .is_some_and(|stored| !expires(stored) && current.created_ms > stored.modified_ms);
            return if is_conflict { Outcome::Conflict } else { Outcome::Newer };
        }
        let may_be_lock = match (stored, current) {
            // After a loss, a scroll is missing because it was lost, not because it was released.
            (Some(stored), None) if self.only_adds => has_expired(stored, self.clock_ms),
            // A lock has an expiry from its creation. This scroll has existed since the backup, so
            // it can be a lock only if it had an expiry in the backup.
            (Some(stored), Some(current)) if stored.created_ms == current.created_ms => {
                expires(stored)
            }
            _ => stored.is_some_and(expires) || current.is_some_and(expires),
        };
        if may_be_lock && !self.include_expiring { Outcome::Expiring } else { Outcome::Restored }
    }
}

fn is_equal(stored: &BackupScroll, current: &BackupScroll) -> bool {
    // Keep a later deadline: it comes from a renewal or from an earlier restore.
    let is_expiry_kept = match (stored.expires_ms, current.expires_ms) {
        (0, current_ms) => current_ms == 0,
        (stored_ms, current_ms) => current_ms >= stored_ms,
    };
    stored.has_same_contents(current)
        && stored.media_type == current.media_type
        && attributes_of(stored) == attributes_of(current)
        && is_expiry_kept
}

/// The time of modification of a scroll, and whether it is executable.
pub fn attributes_of(scroll: &BackupScroll) -> (Option<i64>, bool) {
    let attributes = scroll.attributes.unwrap_or_default();
    (attributes.mtime_ms, attributes.executable())
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Conflict, Expiring, Newer, Restored, Unchanged};
    use super::*;

    const RULES: Rules = Rules { include_expiring: false, only_adds: false, clock_ms: 100 };

    /// A scroll whose text and time follow from its revision.
    fn scroll(created_ms: u64, revision: u64, expires_ms: u64) -> BackupScroll {
        let (text, modified_ms) = (revision.to_string().into(), revision);
        BackupScroll { revision, created_ms, modified_ms, text, expires_ms, ..Default::default() }
    }

    #[test]
    fn an_expiry_differs_unless_it_is_equal_or_was_extended() {
        for (stored, current, differs) in
            [(0, 0, false), (5, 5, false), (5, 6, false), (5, 4, true), (5, 0, true), (0, 5, true)]
        {
            let found = !is_equal(&scroll(1, 1, stored), &scroll(1, 1, current));
            assert_eq!(found, differs, "{stored}, {current}");
        }
    }

    #[test]
    fn no_lock_ends_or_returns_unless_that_is_requested() {
        let (lock, note) = (Some(scroll(1, 1, 200)), Some(scroll(1, 1, 0)));
        let later_lock = Some(scroll(2, 2, 300));
        for (case, stored, current, expected) in [
            ("acquired", &None, &later_lock, Expiring),
            ("released", &lock, &None, Expiring),
            ("another holder", &lock, &later_lock, Expiring),
            ("renewed", &lock, &Some(scroll(1, 1, 300)), Unchanged),
            ("in the place of a note", &note, &later_lock, Expiring),
            ("a note that has got an expiry", &note, &Some(scroll(1, 2, 300)), Restored),
        ] {
            let (stored, current) = (stored.as_ref(), current.as_ref());
            assert_eq!(RULES.outcome(stored, current), expected, "{case}");
            let forced = Rules { include_expiring: true, ..RULES }.outcome(stored, current);
            assert_eq!(forced == Restored, expected != Unchanged, "{case}");
        }
    }

    #[test]
    fn after_a_loss_the_newer_version_wins_and_nothing_is_deleted() {
        let (old, new) = (Some(scroll(1, 1, 0)), Some(scroll(1, 2, 0)));
        for (stored, current, expected) in [
            (&old, &None, Restored),
            (&new, &old, Restored),
            (&old, &new, Newer),
            (&None, &old, Newer),
            (&old, &Some(scroll(2, 2, 0)), Conflict),
            (&Some(scroll(1, 1, 200)), &None, Restored),
            (&Some(scroll(1, 1, 50)), &None, Expiring),
        ] {
            let found =
                Rules { only_adds: true, ..RULES }.outcome(stored.as_ref(), current.as_ref());
            assert_eq!(found, expected, "{stored:?}, {current:?}");
        }
    }
}
