//! The attributes and the hash of a version, as clients receive them.

use http::header::{HeaderMap, HeaderName, HeaderValue};
use ranch_proto::hex;
use ranch_proto::schema::{Attributes, Change, Scroll};

use crate::forwarding::request::body_hash;

const MTIME_HEADER: HeaderName = HeaderName::from_static("x-ranch-mtime-ms");
const EXECUTABLE_HEADER: HeaderName = HeaderName::from_static("x-ranch-executable");

/// The attributes of the version that a change has made.
pub fn attributes(change: &Change) -> Attributes {
    change.details.as_ref().and_then(|details| details.attributes).unwrap_or_default()
}

/// Prints the hash of a scroll or a change; `None` if it is unknown.
pub fn printed_hash(hash: &[u8]) -> Option<String> {
    (!hash.is_empty()).then(|| hex::encode(hash))
}

/// Adds the attributes and the hash to the headers of a download.
pub fn add_headers(headers: &mut HeaderMap, scroll: &Scroll) {
    let attributes = scroll.attributes.unwrap_or_default();
    if let Some(mtime_ms) = attributes.mtime_ms {
        headers.insert(MTIME_HEADER, mtime_ms.into());
    }
    if attributes.executable() {
        headers.insert(EXECUTABLE_HEADER, HeaderValue::from_static("true"));
    }
    if let Some(Ok(hash)) = printed_hash(&scroll.hash).map(HeaderValue::try_from) {
        headers.insert(body_hash::HEADER, hash);
    }
}
