//! Logs one line for each request, with the id that the client also receives. It never contains a
//! key, a query or a body. A path that contains a key is hidden.

use std::time::Instant;

use bytes::Bytes;
use http::header::HeaderName;
use http::{HeaderMap, Method, Uri};
use ranch_config::REQUEST_LOG;
use ranch_proto::RequestId;

use crate::http::connection::Peer;
use crate::truncate::truncate;

/// The header with the request id, in both requests and responses.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Maximum length of an id from a client.
const ID_MAX: usize = 64;
/// Maximum bytes of the method and of the path in a line.
const METHOD_BYTES_MAX: usize = 16;
const PATH_BYTES_MAX: usize = 512;
/// The prefix of all keys that a cluster creates.
const KEY_START: &str = "pmb-";

/// The log line of a request. It is written when it is dropped, after the response has been sent.
#[derive(Debug)]
pub struct RequestLine {
    pub id: Bytes,
    pub method: Method,
    /// Only the path is logged.
    pub uri: Uri,
    pub status: u16,
    /// Bytes of the answer's body sent so far.
    pub bytes: u64,
    /// The tenant whose call it is.
    pub tenant: Option<String>,
    /// Empty without a valid key.
    pub key_id: Bytes,
    pub peer: Peer,
    /// When the head of the request had been read.
    pub started: Instant,
}

impl Drop for RequestLine {
    fn drop(&mut self) {
        let path = self.uri.path();
        let path = if holds_key(path) { "(hidden: a key is in it)" } else { path };
        tracing::info!(
            target: REQUEST_LOG,
            id = str::from_utf8(&self.id).unwrap_or_default(),
            method = &*truncate(self.method.as_str(), METHOD_BYTES_MAX),
            path = &*truncate(path, PATH_BYTES_MAX),
            status = self.status,
            bytes = self.bytes,
            us = self.started.elapsed().as_micros() as u64,
            tenant = self.tenant.as_deref().unwrap_or("-"),
            connection = self.peer.connection,
            key = str::from_utf8(&self.key_id).ok().filter(|id| !id.is_empty()),
            client = self.peer.address.map(tracing::field::display),
            "request"
        );
    }
}

/// The id of a request: the one from the client if it is short and plain, otherwise a new one.
pub fn id_of(headers: &HeaderMap) -> Bytes {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let given = headers.get(REQUEST_ID).filter(|id| {
        (1..=ID_MAX).contains(&id.len())
            && id.as_bytes().iter().copied().all(plain)
            && id.to_str().is_ok_and(|id| !holds_key(id))
    });
    given.map_or_else(|| hex(RequestId::random()), |id| Bytes::copy_from_slice(id.as_bytes()))
}

fn holds_key(text: &str) -> bool {
    text.contains(KEY_START)
}

fn hex(id: RequestId) -> Bytes {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = [0; 32];
    for (pair, byte) in text.as_chunks_mut::<2>().0.iter_mut().zip(id.0) {
        pair[0] = DIGITS[usize::from(byte >> 4)];
        pair[1] = DIGITS[usize::from(byte & 15)];
    }
    Bytes::from_owner(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_paths_are_truncated() {
        let lines = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(lines.reopen().unwrap()).finish();
        let line = RequestLine {
            id: Bytes::from_static(b"1"),
            method: "M".repeat(9_000).parse().unwrap(),
            uri: format!("/{}", "x".repeat(60_000)).parse().unwrap(),
            status: 401,
            bytes: 0,
            tenant: None,
            key_id: Bytes::new(),
            peer: Peer { connection: 1, address: None, is_local: true, listening_port: 1337 },
            started: Instant::now(),
        };
        tracing::subscriber::with_default(subscriber, || drop(line));
        let logged = std::fs::read_to_string(lines.path()).unwrap();
        assert!(logged.contains("x…x") && logged.len() < 1_000, "{}", logged.len());
    }

    #[test]
    fn keeps_only_short_and_plain_ids_from_clients() {
        let with = |id: &str| {
            let value = http::HeaderValue::from_bytes(id.as_bytes()).unwrap();
            id_of(&[(REQUEST_ID, value)].into_iter().collect())
        };
        let longest = "x".repeat(ID_MAX);
        for id in ["a", "Trace-1.2_3", &longest] {
            assert_eq!(with(id), id);
        }
        for id in ["", "a b", "a\"b", "ä", &"x".repeat(ID_MAX + 1), "pmb-v1-0123"] {
            let made = with(id);
            assert!(made.len() == 32 && made != id, "{id:?}");
        }
        assert_ne!(id_of(&HeaderMap::new()), id_of(&HeaderMap::new()));
    }
}
