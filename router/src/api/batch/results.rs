//! The response to a batch: one result for each operation, in order.

use bytes::Bytes;
use http::StatusCode;
use http::header::HeaderValue;
use ranch_proto::Coordinate;
use ranch_proto::schema::{Op, OpResult, op::Kind};
use serde::{Serialize, Serializer};

use crate::api::scrolls::REVISION;
use crate::error::ApiError;
use crate::http::response::{self, Response};
use crate::large::Share;

#[derive(Debug, Serialize)]
pub struct Item {
    status: u16,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Debug, Default, Serialize)]
pub struct Results {
    results: Vec<Item>,
    /// Highest revision among the writes.
    #[serde(skip)]
    revision: Option<u64>,
}

impl Item {
    /// The result of a successful operation.
    ///
    /// # Errors
    /// [`ApiError::InvalidReply`] for a text that is not UTF-8.
    pub fn done(op: &Op, result: OpResult) -> Result<Self, ApiError> {
        if op.kind() == Kind::Read && result.revision == 0 {
            let coordinate =
                Coordinate::from_key(&op.coordinate).map_err(|_| ApiError::InvalidReply)?;
            // The response as a whole has the applied index of a stale read.
            let coordinate = coordinate.to_string();
            let none = ApiError::NoScroll { coordinate, applied: None };
            return Ok(Self::refused(&none, 0));
        }
        if result.text.as_ref().is_some_and(|text| std::str::from_utf8(text).is_err()) {
            return Err(ApiError::InvalidReply);
        }
        let (status, revision) = (StatusCode::OK.as_u16(), result.revision);
        Ok(Self { status, revision, text: result.text.map(Text), error: None })
    }

    /// The result of a failed operation. `found` is the scroll's revision if that is the reason.
    pub fn refused(error: &ApiError, found: u64) -> Self {
        let status = error.status().as_u16();
        Self { status, revision: found, text: None, error: Some(error.to_string()) }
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

    /// The response. `share` covers the memory of its texts.
    pub fn respond(self, share: Option<Share>) -> Response {
        let mut response = response::json(StatusCode::OK, &self);
        if let Some(revision) = self.revision {
            response.headers_mut().insert(REVISION, HeaderValue::from(revision));
        }
        response.body_mut().share = share;
        response
    }
}

/// A text that is valid UTF-8.
#[derive(Debug)]
struct Text(Bytes);

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        // `Item::done` has checked it.
        to.serialize_str(std::str::from_utf8(&self.0).unwrap_or_default())
    }
}
