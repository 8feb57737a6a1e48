//! Provides the contents for the target of a move, copy or restore, without copying them.
//!
//! A text that consists of contents shares these. Any other text gets new contents, which list its
//! parts and its own rows. Its owner stays as it is, and may still append to its last chunk.

use bytes::Bytes;
use ranch_proto::parts::{self, PART_BYTES_MIN};
use ranch_proto::sizes::{FIRST_LINE_MAX, INLINE_MAX};

use super::rows::ListedPart;
use super::{Contents, hashed};
use crate::error::StateError;
use crate::keys;
use crate::scrolls::batch_scrolls::UploadedText;
use crate::scrolls::stored_text::StoredText;
use crate::value::TextRows;

/// Size up to which a text is read to compute its missing hash, in bytes.
const HASHED_BYTES_MAX: usize = 2 * PART_BYTES_MIN;

impl Contents<'_> {
    /// Contents with the bytes of a text, which has this hash if that is known. They have a further
    /// holder, which the caller must release.
    pub(crate) fn share(
        &mut self,
        text: StoredText<'_>,
        hash: Option<u128>,
        is_file: bool,
    ) -> Result<UploadedText, StateError> {
        let (contents, hash) = if let Some(number) = text.whole_contents() {
            self.hold(number)?;
            (number, hash.or(self.row(number)?.known_hash()))
        } else {
            let is_hashed = hash.is_none() && text.length as usize <= HASHED_BYTES_MAX;
            let hash = if is_hashed { Some(text.hash(&*self.rows)?) } else { hash };
            (self.list_rows(text, hash)?, hash)
        };
        // The header of a file has no first line.
        let start_bytes = if is_file { 0 } else { 2 * FIRST_LINE_MAX as u64 };
        let start = UploadedText::start_of(&text.read(&*self.rows, 0..start_bytes)?);
        Ok(UploadedText {
            rows: TextRows { since: 0, written: text.length, contents },
            hash,
            start,
        })
    }

    /// Adds contents that list the rows of a text, and returns their number.
    fn list_rows(&mut self, text: StoredText<'_>, hash: Option<u128>) -> Result<u64, StateError> {
        let (length, mut listed) = (u64::from(text.length), Vec::new());
        if let Some(list) = text.part_list()? {
            list.for_each(&*self.rows, 0, |start, part| {
                let is_within = start + part.length <= length;
                listed.extend(is_within.then_some(part));
                Ok(is_within)
            })?;
        }
        listed.extend(text.pieces(0..length).take_while(|piece| piece.is_complete_row).map(
            |piece| ListedPart {
                name: keys::part_name(&piece.key),
                length: piece.in_row.len() as u64,
            },
        ));
        let size = |parts: &[ListedPart]| parts.iter().map(|part| part.length).sum::<u64>();
        if size(&listed) < length {
            // Otherwise, each append before a move would add a tiny part to the list.
            listed.pop_if(|last| last.length <= INLINE_MAX);
        }
        let rest = text.read(&*self.rows, size(&listed)..length)?;
        let shared = listed.into_iter().map(|part| (part, Bytes::new()));
        let number = self.totals.take_number();
        self.begin(number, hash);
        self.extend(number, 0, shared.chain(parts::cut(rest.into()).map(hashed)))?;
        Ok(number)
    }
}
