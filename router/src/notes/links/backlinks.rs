//! Finds the notes that link to a scroll. Like a move, it asks the shard for scrolls by their link
//! keys, and parses the notes among them. It sees only the scrolls in the key's scope.

use std::sync::Arc;

use ranch_markdown::links::{Format, Target, keys};
use ranch_proto::schema::{GetScroll, ScanScrolls, Scroll};
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::plan::{NAME_MEMORY, NOTE_BYTES_MAX, text_of};
use super::{PAGE_BYTES, PAGE_NOTES, PLANNING_TIMEOUT, decode, read_texts};
use crate::forwarding::ApiError;
use crate::notes::scrolls::ScrollAddress;
use crate::notes::source::Source;

/// Maximum notes in a response.
const RESULTS_MAX: usize = 500;
/// Maximum context on each side of a link's beginning, in bytes.
const CONTEXT_BYTES_MAX: usize = 200;

#[derive(Serialize, ToSchema)]
pub struct Backlinks {
    /// Up to 500 notes, in the order of their addresses.
    results: Vec<Backlink>,
    /// False if further notes may link to the scroll.
    complete: bool,
}

#[derive(Serialize, ToSchema)]
struct Backlink {
    coordinate: String,
    /// Up to 200 bytes of the line before the path of the note's first link to the scroll.
    before: String,
    /// Up to 200 bytes of the line from that path on.
    after: String,
}

impl Backlinks {
    pub async fn find(source: Source, address: ScrollAddress) -> Result<Self, ApiError> {
        let (source, deadline) = (source.with_files(), Instant::now() + PLANNING_TIMEOUT);
        let (budget, owner) = (source.budget(), source.owner());
        let get = GetScroll { phext: address.phext.clone(), coordinate: address.key() };
        // The first part of a long note has its front matter.
        let own = source.scroll(get).await?.0.filter(|it| !it.is_file());
        let own = own.and_then(|it| it.text).unwrap_or_default();
        let (phext, at) = (address.phext, address.coordinate);
        let parse = move || Target::new(&at, &String::from_utf8_lossy(&own));
        let mut target = budget.on_thread(owner, parse).await?;

        let (of_names, of_notes): (Vec<u32>, Vec<u32>) =
            target.keys().into_iter().partition(|key| keys::is_of_name(*key));
        let (mut unread, mut memory, mut bytes) = (Vec::new(), budget.empty_text(owner), 0_u64);
        for (link_keys, reads) in [(of_names, false), (of_notes, true)] {
            let scan = ScanScrolls { phext: phext.clone(), link_keys, ..ScanScrolls::default() };
            let mut pages = source.pages(scan, None);
            while let Some(page) = pages.try_next().await? {
                for scroll in page.scrolls {
                    let at = decode(&scroll.coordinate)?;
                    target.record(&at);
                    bytes += NAME_MEMORY.0 + scroll.coordinate.len() as u64 * NAME_MEMORY.1;
                    // The scan also finds all of a vault's settings, such as large plugins.
                    let is_note = !scroll.is_file() && Format::of(&at).is_some();
                    if reads && is_note && scroll.length <= NOTE_BYTES_MAX {
                        unread.push((scroll.coordinate, scroll.length));
                    }
                }
                budget.grow(&mut memory, bytes, bytes).await?;
            }
        }

        let (target, mut unread) = (Arc::new(target), unread.into_iter().peekable());
        let mut results: Vec<Backlink> = Vec::new();
        while unread.peek().is_some() && results.len() <= RESULTS_MAX && Instant::now() < deadline {
            let (mut page, mut size) = (Vec::new(), 0_u64);
            while let Some((coordinate, length)) = unread.next_if(|note| {
                page.is_empty() || (page.len() < PAGE_NOTES && size + note.1 <= PAGE_BYTES)
            }) {
                size += length;
                page.push(GetScroll { phext: phext.clone(), coordinate });
            }
            let notes = read_texts(&source, &page).await?;
            let (notes, parser_bytes) = budget.on_thread(owner, move || measure(notes)).await?;
            let (share, target) = (budget.text(owner, parser_bytes).await?, Arc::clone(&target));
            let parse = move || {
                let found = notes.iter().filter_map(|note| Backlink::of(&target, note));
                (found.collect::<Vec<_>>(), share)
            };
            results.extend(budget.on_thread(owner, parse).await?.0);
        }
        let complete = unread.peek().is_none() && results.len() <= RESULTS_MAX;
        results.truncate(RESULTS_MAX);
        Ok(Self { results, complete })
    }
}

impl Backlink {
    fn of(target: &Target, note: &Scroll) -> Option<Self> {
        let (at, text) = (decode(&note.coordinate).ok()?, text_of(note));
        let (before, after) = text.split_at_checked(target.find(&at, text)?)?;
        let start = before.ceil_char_boundary(before.len().saturating_sub(CONTEXT_BYTES_MAX));
        let end = after.floor_char_boundary(CONTEXT_BYTES_MAX);
        Some(Self {
            coordinate: at.to_string(),
            before: before[start..].rsplit('\n').next()?.to_owned(),
            after: after[..end].lines().next()?.to_owned(),
        })
    }
}

/// The notes that are not too complex to parse, and the memory for the most complex one.
fn measure(mut notes: Vec<Scroll>) -> (Vec<Scroll>, u64) {
    let mut most = 0_u64;
    notes.retain(|note| {
        let format = decode(&note.coordinate).ok().and_then(|at| Format::of(&at));
        let bytes = format.and_then(|format| format.memory_bytes(text_of(note)));
        most = most.max(bytes.unwrap_or(0));
        bytes.is_some()
    });
    (notes, most)
}
