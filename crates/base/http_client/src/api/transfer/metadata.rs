//! What a ranch knows about a version besides its bytes.

use http::{HeaderMap, Method};

use super::super::scrolls::{MEDIA_TYPE, header, revision_in};
use super::super::{Attributes, Entry, PhextClient, resource};
use crate::{Call, ClientError, body_hash};

/// A version of a scroll without its bytes.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    pub revision: u64,
    pub size: u64,
    /// As [`Source::hash`](super::Source::hash); `None` if the ranch does not know it.
    pub hash: Option<String>,
    /// Present if it is a file.
    pub media_type: Option<String>,
    pub attributes: Attributes,
    /// Seconds until it expires.
    pub ttl_s: Option<u64>,
}

impl Metadata {
    /// Parses the headers of a whole version; `None` if its revision or its size is missing.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        Some(Self {
            revision: revision_in(headers)?,
            size: header(headers, "content-length")?.parse().ok()?,
            hash: header(headers, body_hash::HEADER).map(str::to_owned),
            media_type: header(headers, MEDIA_TYPE).map(str::to_owned),
            attributes: Attributes::in_headers(headers),
            ttl_s: header(headers, "x-ranch-ttl").and_then(|seconds| seconds.parse().ok()),
        })
    }
}

impl From<&Entry> for Metadata {
    fn from(entry: &Entry) -> Self {
        Self {
            revision: entry.revision,
            size: entry.size,
            hash: entry.hash.clone(),
            media_type: entry.media_type.clone(),
            attributes: Attributes::stored(entry.mtime_ms, entry.executable),
            ttl_s: entry.ttl_s,
        }
    }
}

impl PhextClient {
    /// Describes the current version of a scroll; `None` if there is none.
    pub async fn metadata(&self, at: &str) -> Result<Option<Metadata>, ClientError> {
        self.metadata_at(at, None).await
    }

    /// As [`PhextClient::metadata`], now or at `moment`, a revision or a time.
    pub async fn metadata_at(
        &self,
        at: &str,
        moment: Option<&str>,
    ) -> Result<Option<Metadata>, ClientError> {
        let call = self.call(Method::HEAD, &resource("files", at), format!("reading {at}"));
        let call = Call { changes: false, ..call.with_some("at", moment) };
        match self.http.ask(&call).await {
            Err(error) if error.is_not_found() => Ok(None),
            response => {
                let missing = || self.http.malformed(&call.what, "the revision or size is missing");
                Metadata::of(response?.headers()).map(Some).ok_or_else(missing)
            }
        }
    }
}
