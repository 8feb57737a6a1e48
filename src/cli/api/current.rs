//! Reads a scroll together with the metadata that a client needs to write it back.

use bytes::Bytes;
use http::header::ETAG;
use http_body_util::BodyExt as _;
use ranch_proto::Coordinate;
use serde::de::Error as _;

use super::super::http::{Call, ClientError};
use super::{PhextClient, resource};

pub struct CurrentScroll {
    pub text: Bytes,
    pub revision: u64,
    pub expires: bool,
}

impl PhextClient {
    /// `None` if there is no scroll.
    pub async fn read_current(
        &self,
        at: &Coordinate,
    ) -> Result<Option<CurrentScroll>, ClientError> {
        let call =
            Call::get(self.endpoint_path(&resource("read", at), &[]), format!("reading {at}"));
        let (head, body) = match self.http.ask(&call).await {
            Err(error) if error.is_not_found() => return Ok(None),
            response => response?.into_parts(),
        };
        // Proxies that compress responses make tags weak.
        let tag = head.headers.get(ETAG).and_then(|tag| tag.to_str().ok()).unwrap_or_default();
        let revision = tag.trim_start_matches("W/").trim_matches('"').parse().ok();
        let revision = revision.ok_or_else(|| {
            self.http.unexpected(&call.what, &serde_json::Error::custom("no revision in ETag"))
        })?;
        let text = body.collect().await.map_err(|error| self.http.broken(&call.what, &error))?;
        let expires = head.headers.contains_key("x-ranch-ttl");
        Ok(Some(CurrentScroll { text: text.to_bytes(), revision, expires }))
    }
}
