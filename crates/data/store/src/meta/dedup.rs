//! What the meta group remembers under a request id: the whole result.
//!
//! ```text
//! answer = length u32, MetaResult        big-endian
//! ```

use prost::Message;
use ranch_proto::schema::MetaResult;

use crate::db::apply::request_ids::{Answer, Size};

/// Maximum request ids to remember. The directory changes rarely.
pub(super) const IDS_MAX: usize = 4_096;

impl Answer for MetaResult {
    const HAS_STAMP: bool = false;

    fn encode(&self, row: &mut Vec<u8>) {
        // An answer has one record, which is small.
        row.extend_from_slice(&(self.encoded_len() as u32).to_be_bytes());
        row.extend_from_slice(&self.encode_to_vec());
    }

    fn decode(row: &mut &[u8]) -> Option<Self> {
        let (length, rest) = row.split_first_chunk()?;
        let (result, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        *row = rest;
        Message::decode(result).ok()
    }

    fn size(&self) -> Size {
        Size { ops: 1, bytes: 0 }
    }
}
