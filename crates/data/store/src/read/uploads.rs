//! Reads of uploads.

use ranch_proto::schema::{ByteRange, GetUpload, UploadReply};
use ranch_proto::sizes::PIECE_BYTES;

use crate::db::read::view::View;
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::keys::ContentsKeys;
use crate::scrolls::contents::rows::{PartList, UploadRow, decode_row};

/// An upload, and the first bytes of the requested range if it has them.
pub(crate) fn upload(
    view: &View<'_>,
    keys: ContentsKeys<'_>,
    get: &GetUpload,
) -> Result<UploadReply, StateError> {
    let Some(upload) = view.read_row(&keys.upload(&get.upload), decode_row::<UploadRow>)? else {
        return Ok(UploadReply::default());
    };
    let ByteRange { start, end } = get.range.unwrap_or_default();
    let range = ByteRange { start, end: end.min(start.saturating_add(PIECE_BYTES as u64)) };
    let mut bytes = Vec::new();
    if upload.has(range) {
        let list = PartList { keys, number: upload.number, bytes: upload.received_bytes() };
        list.read(view, range, |piece| bytes.extend_from_slice(piece))?;
    }
    Ok(UploadReply { upload: Some(upload.to_wire()), bytes: bytes.into() })
}
