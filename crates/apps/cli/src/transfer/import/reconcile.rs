//! Compares a phext after an import with its files: no stored scroll may be missing, and scrolls
//! that the files lack are reported or deleted.

use std::collections::BTreeMap;

use ranch_http_client::ClientError;
use ranch_http_client::api::{Action, Entry, Op, PhextClient};
use ranch_proto::{Coordinate, Pattern};

use super::folder::Coverage;

/// The last numeric coordinate. Only scrolls at named coordinates are listed after it.
const LAST_NUMERIC: Coordinate = Coordinate::Numeric([u32::MAX; 9]);
/// Maximum scrolls that are deleted in one request.
const DELETED_AT_ONCE: usize = 2_000;

/// Contents of one phext according to its files.
#[derive(Default)]
pub struct FileContents {
    /// The file name that messages use for this phext.
    pub file: String,
    /// The keys of the scrolls that the ranch has not listed yet, and whether it must have them.
    scrolls: BTreeMap<Vec<u8>, bool>,
    /// Listed scrolls that no file names, by their keys, and whether the files would contain them.
    others: BTreeMap<Vec<u8>, (Entry, bool)>,
    /// Whether the files contain all scrolls at numeric coordinates.
    pub numeric: bool,
    /// Whether the files contain all scrolls at named coordinates.
    pub named: bool,
    /// If the files are a folder of texts, the scrolls that it describes.
    pub folder: Option<Coverage>,
    /// The folder's scrolls, if the import has listed them and has written nothing since.
    pub listing: Option<Vec<Entry>>,
    /// Whether the ranch has rejected a scroll. That scroll may be the replacement for one that the
    /// files lack.
    pub has_refused: bool,
}

/// Differences between a phext and its files.
#[derive(Debug, Default)]
pub struct Differences {
    /// Scrolls that the ranch acknowledged and does not list.
    pub missing: Vec<Coordinate>,
    /// Scrolls that the files lack, in order.
    pub others: Vec<Entry>,
}

impl FileContents {
    /// Adds a scroll of a file.
    pub fn add(&mut self, at: &Coordinate, is_stored: bool) {
        // A file may contain a coordinate several times.
        *self.scrolls.entry(at.to_key()).or_default() |= is_stored;
    }

    /// Whether the phext must be compared with the files at all.
    pub fn needs_comparison(&self) -> bool {
        self.numeric || self.named || self.scrolls.values().any(|is_stored| *is_stored)
    }

    /// Whether the files have no scroll.
    pub fn is_empty(&self) -> bool {
        self.scrolls.is_empty()
    }

    /// Whether the files would contain a scroll at this coordinate.
    fn covers(&self, at: &Coordinate, is_file: bool) -> bool {
        (if at.is_numeric() { self.numeric } else { self.named })
            && self.folder.as_ref().is_none_or(|folder| folder.contains(at, is_file))
    }

    /// Compares the files with the scrolls that the ranch lists.
    ///
    /// # Errors
    /// When the phext cannot be listed.
    pub async fn compare(mut self, scrolls: &PhextClient) -> Result<Differences, ClientError> {
        if let Some(listing) = self.listing.take() {
            for entry in listing {
                self.listed(entry);
            }
            return Ok(self.differences());
        }
        let pattern = self.folder.as_ref().map_or(Pattern::ALL, |folder| folder.scope.pattern());
        let last_numeric = LAST_NUMERIC.to_key();
        let has_numeric = self.scrolls.keys().next().is_some_and(|first| *first <= last_numeric);
        let mut after = (!self.numeric && !has_numeric).then(|| LAST_NUMERIC.to_string());
        loop {
            let page = scrolls.matching_entries(&pattern, after.as_deref(), None).await?;
            page.results.into_iter().for_each(|entry| self.listed(entry));
            after = page.next;
            if after.is_none() {
                return Ok(self.differences());
            }
        }
    }

    fn listed(&mut self, entry: Entry) {
        // A scroll whose coordinate this version cannot parse must not be deleted.
        let Ok(at) = Coordinate::parse(&entry.coordinate) else { return };
        let key = at.to_key();
        if self.scrolls.remove(&key).is_some() {
            return;
        }
        let is_covered = self.covers(&at, entry.media_type.is_some());
        if is_covered || Coordinate::is_padded_key(&key) {
            self.others.insert(key, (entry, is_covered));
        }
    }

    fn differences(self) -> Differences {
        let (mut missing, mut others) = (Vec::new(), self.others);
        for (key, is_stored) in self.scrolls {
            let Ok(at) = Coordinate::from_key(&key) else { continue };
            // Earlier cluster versions store and list some paths with padding.
            let padded = at.to_padded().and_then(|padded| others.remove(&padded.to_key()));
            if is_stored && padded.is_none() {
                missing.push(at);
            }
        }
        let others =
            others.into_values().filter_map(|(entry, is_covered)| is_covered.then_some(entry));
        Differences { missing, others: others.collect() }
    }
}

/// Deletes scrolls unless they have changed since they were listed, and calls `deleted` for each.
///
/// # Errors
/// When the ranch refuses.
pub async fn delete(
    scrolls: &PhextClient,
    entries: &[Entry],
    mut deleted: impl FnMut(&Entry),
) -> Result<(), ClientError> {
    for entries in entries.chunks(DELETED_AT_ONCE) {
        let ops = entries.iter().map(|entry| Op {
            if_rev: Some(entry.revision),
            ..Op::new(Action::Delete, entry.coordinate.clone())
        });
        let results = scrolls.change_many(&ops.collect::<Vec<_>>(), "deleting scrolls").await;
        let mut failure = None;
        for (entry, result) in entries.iter().zip(results) {
            match result {
                Ok(_) => deleted(entry),
                Err(error) if error.is_precondition() || error.is_not_found() => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(()), Err)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::text_folder::Scope;

    fn at(last: u32) -> Coordinate {
        Coordinate::Numeric([1, 1, 1, 1, 1, 1, 1, 1, last])
    }

    /// Coordinates of missing scrolls, and of those that the file lacks.
    fn compare(file: &[u32], listed: &[u32], numeric: bool) -> (Vec<Coordinate>, Vec<String>) {
        let mut contents = FileContents { numeric, ..FileContents::default() };
        for &n in file {
            contents.add(&at(n), true);
        }
        let entry =
            |coordinate: String| Entry { coordinate, size: 1, revision: 1, ..Entry::default() };
        for &n in listed {
            contents.listed(entry(at(n).to_string()));
        }
        contents.listed(entry("1.1/notes.todo.1/1.1.1".to_owned()));
        let Differences { missing, others } = contents.differences();
        (missing, others.into_iter().map(|entry| entry.coordinate).collect())
    }

    #[test]
    fn stored_scrolls_that_are_not_listed_are_missing() {
        assert_eq!(compare(&[1, 3, 3, 5], &[1, 2, 3, 4, 5, 6], false), (vec![], vec![]));
        assert_eq!(compare(&[1, 3, 5], &[2, 3], false).0, [at(1), at(5)]);
        assert_eq!(compare(&[1], &[], false).0, [at(1)]);
    }

    #[test]
    fn a_folder_lacks_only_scrolls_that_belong_to_it() {
        let folder = Some(Coverage::new(Scope::new("notes/", false)));
        let contents = FileContents { named: true, folder, ..FileContents::default() };
        let covers = |at: &str| contents.covers(&Coordinate::parse(at).unwrap(), false);
        assert!(covers("notes/2026/todo.md"));
        assert!(contents.covers(&Coordinate::parse("notes/photo").unwrap(), true));
        for other in ["todo.md", "notes/todo", "notes/.x/todo.md", "1.1.1/1.1.1/1.1.1"] {
            assert!(!covers(other), "{other}");
        }
    }

    #[test]
    fn reports_other_scrolls_only_if_the_files_are_complete() {
        let others = [at(2).to_string(), at(7).to_string()];
        assert_eq!(compare(&[1], &[1, 2, 7], true).1, others);
        assert!(compare(&[], &[7], false).1.is_empty());
    }
}
