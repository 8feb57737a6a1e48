//! Counts scrolls by the beginning of their coordinates: numeric ones by their first components,
//! all others by the next folder below a prefix.

use crate::KeyError;
use crate::coordinate::{Coordinate, PATH_MARK, normalized_path};
use crate::pattern::Pattern;
use crate::schema::ScrollCount;

/// The word of a pattern that matches any word.
const ANY_WORD: &str = "*";

/// What a counter needs to know of a scroll.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CountedScroll {
    /// Size of the text, in bytes.
    pub length: u64,
    /// Revision of the last write.
    pub revision: u64,
    /// Time of the last write, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
}

/// Counts scrolls that come in key order.
///
/// The scrolls of a folder follow each other, with one exception: a path such as `agent.1.1/x` is
/// stored apart from named coordinates in `agent.1.1/`. Such a folder has two counts, which the
/// caller sums.
#[derive(Debug, Default)]
pub struct ScrollCounter {
    /// Number of components by which numeric coordinates are counted. 0 counts all scrolls
    /// together.
    components: usize,
    /// The words of the prefix.
    prefix: Vec<String>,
    counts: Vec<ScrollCount>,
    /// The key prefix of the scrolls that belong to the current count, if it is known.
    current: Option<Vec<u8>>,
    /// Key of the last scroll.
    last: Vec<u8>,
}

impl ScrollCounter {
    /// Counts the scrolls that match `pattern`. `components` is at most 9.
    #[must_use]
    pub fn new(pattern: &Pattern, components: u32) -> Self {
        let pattern = pattern.to_string();
        let literal = pattern.strip_prefix(PATH_MARK);
        let prefix = normalized_path(literal.unwrap_or(&pattern));
        let prefix = prefix.strip_suffix(ANY_WORD).filter(|_| literal.is_none()).unwrap_or(&prefix);
        let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
        let words = prefix.split('/').filter(|word| !word.is_empty());
        Self {
            components: components as usize,
            prefix: words.map(str::to_owned).collect(),
            ..Self::default()
        }
    }

    /// Counts a scroll with this encoded coordinate, and returns the number of counts so far.
    ///
    /// # Errors
    /// If the key is malformed.
    pub fn add(&mut self, key: &[u8], scroll: CountedScroll) -> Result<usize, KeyError> {
        if !self.current.as_ref().is_some_and(|start| key.starts_with(start)) {
            self.find(key)?;
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        if let Some(count) = self.counts.last_mut() {
            count.scrolls += 1;
            count.bytes += scroll.length;
            count.revision = count.revision.max(scroll.revision);
            count.modified_ms = count.modified_ms.max(scroll.modified_ms);
        }
        Ok(self.counts.len())
    }

    /// The counts, in key order.
    #[must_use]
    pub fn finish(mut self) -> Vec<ScrollCount> {
        self.end_count();
        self.counts
    }

    /// Ensures that the last count is the one to which the scroll with this key belongs.
    fn find(&mut self, key: &[u8]) -> Result<(), KeyError> {
        if self.components == 0 {
            self.current = Some(Vec::new());
            self.begin(String::new(), false);
            return Ok(());
        }
        let coordinate = Coordinate::from_key(key)?;
        self.current = Coordinate::numeric_key_start(key, self.components).map(<[u8]>::to_vec);
        let text = coordinate.name();
        let (name, folder) = if coordinate.is_numeric() {
            let mut ends = text.match_indices(['.', '/']).map(|(end, _)| end);
            let end = ends.nth(self.components - 1).unwrap_or(text.len());
            (text[..end].to_owned(), false)
        } else {
            self.folder_of(&text).map_or_else(|| (coordinate.to_string(), false), |it| (it, true))
        };
        if self.counts.last().is_none_or(|count| count.name != name) {
            self.begin(name, folder);
        }
        Ok(())
    }

    /// The words of a path up to the first one after the prefix, if others follow.
    fn folder_of(&self, path: &str) -> Option<String> {
        let mut prefix = self.prefix.iter();
        let mut end = 0;
        for word in path.split('/') {
            end += word.len() + 1;
            if prefix.next().is_none_or(|expected| expected != ANY_WORD && expected != word) {
                break;
            }
        }
        path.get(..end).map(str::to_owned)
    }

    fn begin(&mut self, name: String, folder: bool) {
        self.end_count();
        self.counts.push(ScrollCount { name, folder, ..ScrollCount::default() });
    }

    fn end_count(&mut self) {
        if let Some(count) = self.counts.last_mut() {
            count.last = self.last.clone().into();
        }
    }
}
