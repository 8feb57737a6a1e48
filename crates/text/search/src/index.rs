//! An inverted index that tells a search which texts it need not read.
//!
//! The index never produces results itself. It selects texts for a [`crate::Scan`], and supplies
//! the ranking statistics of all other texts, so the page is the same as with a scan of all texts.
//! For a question, it supplies the same frequencies as a scan.
//!
//! An index is a list of immutable segments. A changed text is marked as removed in its segment and
//! added to a new one. Segments are merged by indexing their texts again. The format has no
//! version, because an index does not outlive its process.
//!
//! A long text that can grow is listed in [sections](segment::Section). Appends change only its
//! last window, so only the section with that window is replaced. The sections of a text are in the
//! order of the segments, and a search adds up their counts.

mod builder;
mod entry;
mod filter;
mod lookup;
mod member;
mod outline;
mod positions;
mod question;
mod segment;
mod selection;
mod sparse;

use std::io;

pub use builder::SegmentBuilder;
pub(crate) use entry::PAST_MARKS;
pub(crate) use filter::Filter;
use member::Member;
pub(crate) use outline::filter_of_regex;
use segment::TextInfo;
pub use segment::{Segment, Storage};
pub use selection::{Scope, SelectedText, Selection};

/// Minimum number of small segments that are merged at a time.
const MERGED_MIN: usize = 4;

/// Why an index cannot be used any more.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// The storage of a segment failed.
    #[error("cannot read the search index: {0}")]
    Read(#[from] io::Error),
    /// The storage returned bytes that differ from those written.
    #[error("the search index is damaged")]
    Damaged,
}

/// An index of texts. Clones share their segments, and change independently.
#[derive(Clone, Debug, Default)]
pub struct Index {
    members: Vec<Member>,
}

impl Index {
    /// Adds texts whose keys the index does not have.
    pub fn add(&mut self, segment: Segment) {
        self.members.push(Member::new(segment));
    }

    /// Removes the text of a key, if there is one.
    pub fn remove(&mut self, key: &[u8]) {
        self.truncate(key, 0);
    }

    /// The source that [`SegmentBuilder::add_growing`] was given for a text, if the text is long
    /// enough for [`Index::remove_end`] to keep some of it.
    pub fn source(&self, key: &[u8]) -> Option<u64> {
        self.last_head(key).map(|(source, _)| source)
    }

    /// Removes a text that has grown, except for the sections that appends cannot change. Returns
    /// their bytes. [`SegmentBuilder::add_growing`] must then add the rest.
    pub fn remove_end(&mut self, key: &[u8]) -> u64 {
        self.truncate(key, u32::MAX);
        self.last_head(key).map_or(0, |(_, head)| head.bytes.into())
    }

    fn last_head(&self, key: &[u8]) -> Option<(u64, &TextInfo)> {
        self.members.iter().rev().find_map(|member| member.last_head(key))
    }

    fn truncate(&mut self, key: &[u8], kept_bytes: u32) {
        self.members.retain_mut(|member| {
            member.truncate(key, kept_bytes);
            member.totals.texts > 0 || !member.sections.is_empty()
        });
    }

    /// Number of texts.
    pub fn texts(&self) -> u64 {
        self.members.iter().map(|member| member.totals.texts).sum()
    }

    /// Whether [`Index::split_for_merge`] finds texts to index again.
    pub fn needs_merge(&self) -> bool {
        self.members.iter().any(self.merge_rule())
    }

    /// The index without the segments that should be merged, and the sorted keys of their texts.
    pub fn split_for_merge(&self) -> (Self, Vec<&[u8]>) {
        let is_merged = self.merge_rule();
        let (merged, kept): (Vec<_>, Vec<_>) = self.members.iter().partition(|one| is_merged(one));
        let mut kept = Self { members: kept.into_iter().cloned().collect() };
        let mut keys = Vec::new();
        for member in merged {
            keys.extend(member.keys());
            // The later sections of a text are indexed again too, so that they stay behind.
            for head in member.sections.iter().filter(|section| section.is_head()) {
                keys.push(member.segment.key_of(head));
                kept.truncate(member.segment.key_of(head), head.range.start);
            }
        }
        keys.sort_unstable();
        keys.dedup();
        (kept, keys)
    }

    /// A small segment is merged with all smaller segments when they together reach its size. So a
    /// text is indexed a logarithmic number of times.
    fn merge_rule(&self) -> impl Fn(&Member) -> bool {
        let small = self.members.iter().filter(|member| !member.segment.is_full);
        let mut sizes: Vec<_> = small.map(Member::cost).collect();
        sizes.sort_unstable();
        let (mut sum, mut largest) = (0, 0);
        for (number, size) in (1..).zip(sizes) {
            if number >= MERGED_MIN && size <= sum {
                largest = size;
            }
            sum += size;
        }
        move |member| {
            let is_small = !member.segment.is_full && member.cost() <= largest;
            is_small || member.is_mostly_removed()
        }
    }
}
