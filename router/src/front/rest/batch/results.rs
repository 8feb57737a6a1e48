//! The response to a batch: one result for each operation, in order.

use bytes::Bytes;
use http::StatusCode;
use http::header::HeaderValue;
use ranch_proto::schema::{Attributes, Op, OpResult, op::Kind};

use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, ForwardError};
use crate::http::response::{JSON, Response};
use crate::notes::expiry;
use crate::notes::past;
use crate::notes::scrolls::{REVISION, UNDOABLE};

/// Becomes a `ranch_api::batch::OpResult` in the response, without a copy of its text.
#[derive(Debug, Default)]
pub struct Item {
    status: u16,
    revision: u64,
    text: Option<Bytes>,
    base64: Option<Bytes>,
    media_type: Option<String>,
    error: Option<String>,
    ttl_s: Option<u64>,
    attributes: Attributes,
    /// Whether it is a deletion that cannot be undone. A header reports this for the whole batch.
    is_final: bool,
}

#[derive(Debug, Default)]
pub struct Results {
    results: Vec<Item>,
    /// Highest revision among the writes.
    revision: Option<u64>,
}

impl Item {
    /// The result of a successful operation.
    pub fn done(op: &Op, result: OpResult) -> Result<Self, ApiError> {
        if matches!(op.kind(), Kind::Read | Kind::Touch) && result.revision == 0 {
            // The applied index of a stale read is reported once, for the whole response.
            let coordinate = past::printed(&op.coordinate)?;
            let none = ApiError::NoScroll { coordinate, applied: None };
            return Ok(Self::refused(&none, 0));
        }
        let (status, revision) = (StatusCode::OK.as_u16(), result.revision);
        let ttl_s = expiry::ttl_s(result.ttl_ms);
        let scroll_type =
            if op.kind() == Kind::Read { result.scroll_type() } else { op.scroll_type() };
        let media_type = scroll_type.media_type().map(str::to_owned);
        let (attributes, is_final) = (result.attributes.unwrap_or_default(), result.is_final);
        let (text, base64) = match media_type {
            Some(_) => (None, result.text),
            None => (result.text, None),
        };
        let error = None;
        Ok(Self { status, revision, text, base64, media_type, error, ttl_s, attributes, is_final })
    }

    /// The result of a failed operation. `found` is the scroll's current revision if a condition
    /// failed.
    pub fn refused(error: &ApiError, found: u64) -> Self {
        let status = error.status().as_u16();
        Self { status, revision: found, error: Some(error.message()), ..Self::default() }
    }
}

impl Results {
    /// Adds a result. `op` is `None` if the operation was invalid.
    pub fn add(&mut self, op: Option<&Op>, item: Item) {
        let changed = op.is_some_and(|op| op.kind() != Kind::Read) && item.error.is_none();
        if changed {
            self.revision = self.revision.max(Some(item.revision));
        }
        self.results.push(item);
    }

    pub fn respond(self) -> Result<Response, ForwardError> {
        let is_final = self.results.iter().any(|item| item.is_final);
        let mut out = Output::default();
        out.extend_from_slice(br#"{"results":["#);
        for (index, item) in self.results.into_iter().enumerate() {
            let Item {
                status, revision, text, base64, media_type, error, ttl_s, attributes, ..
            } = item;
            let comma = if index > 0 { "," } else { "" };
            out.extend_from_slice(
                format!(r#"{comma}{{"status":{status},"revision":{revision}"#).as_bytes(),
            );
            if let Some(ttl_s) = ttl_s {
                out.extend_from_slice(format!(r#","ttl_s":{ttl_s}"#).as_bytes());
            }
            if let Some(mtime_ms) = attributes.mtime_ms {
                out.extend_from_slice(format!(r#","mtime_ms":{mtime_ms}"#).as_bytes());
            }
            if attributes.executable() {
                out.extend_from_slice(br#","executable":true"#);
            }
            if text.is_some() {
                out.extend_from_slice(br#","text":"#);
                out.json_string(text.as_ref())?;
            }
            if let Some(media_type) = media_type {
                out.extend_from_slice(br#","media_type":"#);
                out.json_string(Some(&media_type.into()))?;
            }
            if let Some(bytes) = base64 {
                out.extend_from_slice(br#","base64":"#);
                out.json_base64(bytes);
            }
            if let Some(error) = error {
                out.extend_from_slice(br#","error":"#);
                out.json(&error)?;
            }
            out.push(b'}');
        }
        out.extend_from_slice(b"]}");
        let mut response = out.into_response(JSON);
        if let Some(revision) = self.revision {
            response.headers_mut().insert(REVISION, HeaderValue::from(revision));
        }
        if is_final {
            response.headers_mut().insert(UNDOABLE, HeaderValue::from_static("false"));
        }
        Ok(response)
    }
}
