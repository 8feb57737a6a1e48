//! A change as clients receive it. It is formatted once for all watchers.

use bytes::Bytes;
use ranch_api::changes::{self, ChangeCause, ChangeOp};
use ranch_platform::shares::Share;
use ranch_proto::Coordinate;
use ranch_proto::coordinate::PATH_BYTES_MAX;
use ranch_proto::schema::{Attributes, Change, ChangeKind};

use super::Cursor;
use crate::forwarding::ForwardError;
use crate::http::date;
use crate::notes::version_info;

/// What ends a server-sent event.
const END: &[u8] = b"\n\n";

/// A formatted change.
#[derive(Debug)]
pub struct SharedChange {
    pub revision: u64,
    /// The cursor with which a watch continues after this change.
    pub cursor: Cursor,
    pub phext: String,
    pub coordinate: Coordinate,
    pub is_deletion: bool,
    /// Size of the text in bytes.
    pub length: u64,
    pub modified_ms: u64,
    pub cause: Option<ChangeCause>,
    /// Present if a file was written.
    pub media_type: Option<String>,
    /// The printed hash of the contents, if it is known.
    pub hash: Option<String>,
    pub attributes: Attributes,
    pub key_id: Option<String>,
    event: Bytes,
    /// Where the JSON begins in `event`.
    json_at: usize,
}

impl SharedChange {
    /// Formats a change. Its cursor is for a client that needs no deletions up to `listed`.
    ///
    /// # Errors
    /// [`ForwardError::InvalidReply`] if its coordinate or text is malformed.
    pub fn new(change: Change, listed: u64) -> Result<Self, ForwardError> {
        let malformed = |_| ForwardError::InvalidReply;
        let coordinate = Coordinate::from_key(&change.coordinate).map_err(malformed)?;
        let text = change.text.as_deref().map(std::str::from_utf8).transpose();
        let is_deletion = change.kind() == ChangeKind::ChangeDelete;
        let cursor = Cursor::new(change.revision, listed);
        let cause = ChangeCause::of(&change);
        let hash = version_info::printed_hash(&change.hash);
        let attributes = version_info::attributes(&change);
        // Of all operations, only a move writes without a cause: it updates links.
        let may_be_move = cause.map_or(!is_deletion, |cause| cause == ChangeCause::Move);
        let of_move = change.details.as_ref().filter(|_| may_be_move);
        let data = changes::Change {
            revision: change.revision,
            op: if is_deletion { ChangeOp::Delete } else { ChangeOp::Write },
            p: change.phext.as_str().into(),
            coordinate: coordinate.to_string(),
            bytes: change.length,
            modified: date::rfc3339(change.modified_ms),
            cause,
            folder_move: change.folder_move().map(Into::into),
            undo_at: of_move.and_then(|details| details.operation.checked_sub(1)),
            media_type: change.media_type().map(Into::into),
            hash: hash.clone(),
            mtime_ms: attributes.mtime_ms,
            executable: attributes.executable(),
            expires: change.expires,
            key_id: change.key_id().map(Into::into),
            cursor: cursor.listed().map(|_| cursor),
            text: text.map_err(|_| ForwardError::InvalidReply)?.map(Into::into),
        };
        let mut event = format!("event: change\nid: {cursor}\ndata: ").into_bytes();
        let json_at = event.len();
        // Neither writing to a Vec nor serializing this struct can fail.
        serde_json::to_writer(&mut event, &data).map_err(|_| ForwardError::InvalidReply)?;
        event.extend_from_slice(END);
        let event = event.into_boxed_slice().into();
        let media_type = change.media_type().map(str::to_owned);
        let key_id = change.key_id().map(str::to_owned);
        let Change { revision, phext, length, modified_ms, .. } = change;
        Ok(Self {
            revision,
            cursor,
            phext,
            coordinate,
            is_deletion,
            length,
            modified_ms,
            cause,
            media_type,
            hash,
            attributes,
            key_id,
            event,
            json_at,
        })
    }

    /// The change as a server-sent event.
    pub fn event(&self) -> &Bytes {
        &self.event
    }

    pub fn json(&self) -> &[u8] {
        &self.event[self.json_at..self.event.len() - END.len()]
    }

    /// Its size in bytes.
    pub fn size(&self) -> usize {
        self.event.len()
    }

    /// An estimate of its memory, in bytes.
    pub fn memory_bytes(&self) -> usize {
        // The names in the event are also stored in parsed form.
        2 * size_of::<Self>() + self.size() + self.size().min(PATH_BYTES_MAX)
    }

    /// Keeps a share of memory until the last watcher has sent the event.
    #[must_use]
    pub fn counted(self, share: Share) -> Self {
        Self { event: share.attach(self.event), ..self }
    }
}
