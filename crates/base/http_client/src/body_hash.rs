//! `X-Ranch-Hash`, by which both sides detect a body that was damaged on the way.

use http::response::Parts;
use http::{Method, StatusCode};
use xxhash_rust::xxh3::xxh3_128;

use crate::{Call, ClientError, Http};

pub(crate) const HEADER: &str = "x-ranch-hash";

fn hash(body: &[u8]) -> String {
    format!("{:032x}", xxh3_128(body))
}

impl Call {
    /// Has the router verify the present body, and state the hash of its response.
    pub fn with_hash(self) -> Self {
        let hash = hash(&self.body);
        self.with_header(HEADER, hash)
    }
}

impl Http {
    /// Compares a whole response body with the hash in its header, if it has one.
    pub fn check_hash(&self, call: &Call, head: &Parts, body: &[u8]) -> Result<(), ClientError> {
        let is_whole = head.status == StatusCode::OK && call.method != Method::HEAD;
        match head.headers.get(HEADER) {
            Some(expected) if is_whole && *expected != hash(body) => Err(self.damaged(&call.what)),
            _ => Ok(()),
        }
    }

    /// The error for bytes that differ from their hash. Another attempt may succeed.
    pub(crate) fn damaged(&self, what: &str) -> ClientError {
        self.broken(what, &std::io::Error::other("the bytes were damaged on the way"))
    }
}
