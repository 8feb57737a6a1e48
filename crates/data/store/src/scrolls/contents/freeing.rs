//! Frees the parts of dropped contents, a limited number in each entry.
//!
//! Dropped contents form a stack through their rows. A queue in a range of keys would make each
//! step skip the tombstones of all earlier ones.

use ranch_platform::host;
use ranch_proto::job::step_work;

use super::Contents;
use super::rows::{LIST_ROW_COST, ListedPart, MISCOUNTED, PartCount, PartList};
use crate::db::read::meter::ROW_WORK;
use crate::error::StateError;
use crate::keys::Kind;

/// Maximum parts that one entry frees. Each contents count like one further part.
pub(crate) fn entry_parts_max() -> u64 {
    (step_work() / (3 * ROW_WORK)).max(2)
}

impl Contents<'_> {
    /// Frees parts until none is left, or `freed` has reached the limit of an entry.
    pub(crate) fn free(&mut self, freed: &mut u64) -> Result<(), StateError> {
        while self.totals.next_to_free > 0 && *freed < entry_parts_max() {
            *freed += 1 + self.free_next(entry_parts_max() - *freed)?;
        }
        if self.totals.is_erasing && self.totals.next_to_free == 0 {
            self.mark_for_erasure();
        }
        Ok(())
    }

    /// Makes the node erase freed bytes from its files. This is repeated after the parts that are
    /// not free yet, and after each of the present uploads that no write adopts.
    pub(crate) fn erase_from_files(&mut self) {
        if self.totals.uploads > 0 {
            self.totals.erased_uploads_until = self.totals.last_number;
        }
        self.mark_for_erasure();
    }

    /// Marks all rows that can have held freed bytes or their hashes.
    fn mark_for_erasure(&mut self) {
        use Kind::{AppendedChunk, BodyPart, ListedPart, Part, PartCount};
        self.totals.is_erasing = self.totals.next_to_free > 0;
        if self.totals.last_number > 0 {
            for kind in [BodyPart, AppendedChunk, Part, PartCount, Kind::Contents, ListedPart] {
                self.batch.mark_for_erasure(self.keys.bounds(kind));
            }
        }
    }

    /// Frees up to `limit` parts of the contents on top of the stack, and returns their number.
    fn free_next(&mut self, limit: u64) -> Result<u64, StateError> {
        let number = self.totals.next_to_free;
        let row = self.row(number)?;
        let (list, mut parts) =
            (PartList { keys: self.keys, number, bytes: row.bytes }, Vec::new());
        list.for_each(&*self.rows, row.freed_to, |start, part| {
            parts.push((start + part.length, part));
            Ok((parts.len() as u64) < limit.min(row.parts))
        })?;
        let freed_to = parts.last().ok_or(MISCOUNTED)?.0;
        for (end, part) in &parts {
            self.rows.delete(self.keys.listed_part(number, *end), self.batch);
            self.unlist(part)?;
        }
        let count = parts.len() as u64;
        if count == row.parts {
            self.totals.next_to_free = row.next_to_free;
        } else {
            host::reached("contents are freed in several entries");
        }
        let bytes: u64 = parts.iter().map(|(_, part)| part.length).sum();
        self.update(number, |row| {
            (row.bytes, row.parts) = (row.bytes.checked_sub(bytes)?, row.parts - count);
            row.freed_to = freed_to;
            Some(())
        })?;
        Ok(count)
    }

    /// Counts one list row less for a part, and deletes the part after the last one.
    fn unlist(&mut self, part: &ListedPart) -> Result<(), StateError> {
        let count = self.count(&part.name)?.ok_or(MISCOUNTED)?;
        self.totals.stored_bytes -= LIST_ROW_COST;
        if count.lists > 1 {
            self.put_count(&part.name, PartCount { lists: count.lists - 1, ..count });
            return Ok(());
        }
        self.rows.delete(self.keys.part_count(&part.name), self.batch);
        self.totals.stored_bytes -= count.length;
        if count.is_lent {
            self.totals.lent_bytes -= count.length;
        } else {
            self.rows.delete(self.keys.part(&part.name), self.batch);
        }
        Ok(())
    }
}
