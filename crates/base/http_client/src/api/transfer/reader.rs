//! Streams one version of a scroll. After a failure, the next request names the revision and the
//! offset, so it also works if the scroll has been replaced or moved.

use std::ops::Range;

use bytes::Bytes;
use http::{Method, StatusCode};

use super::super::scrolls::header;
use super::super::{PhextClient, resource};
use super::check::Check;
use super::{Metadata, SMALL_BYTES};
use crate::{Attempts, Body, Call, ClientError};

pub struct Reader {
    client: PhextClient,
    at: String,
    revision: u64,
    /// The bytes that are still to come from the ranch.
    left: Range<u64>,
    /// The size of the version, if it is known.
    size: Option<u64>,
    /// The response in progress, with the offset of its next byte.
    response: Option<(Body, u64)>,
    /// All bytes of a small version.
    whole: Option<Bytes>,
    check: Check,
}

impl PhextClient {
    /// Reads a range of a revision, without verifying it.
    pub fn reader(&self, at: &str, revision: u64, range: Range<u64>) -> Reader {
        let (client, at) = (self.clone(), at.to_owned());
        let check = Check::Nothing;
        Reader { client, at, revision, left: range, size: None, response: None, whole: None, check }
    }

    /// Begins to read a text or a file, now or as it was at `moment`, a revision or a time. The
    /// metadata is missing if a proxy has removed headers. The reader verifies the bytes before it
    /// returns the last ones.
    pub async fn open(
        &self,
        at: &str,
        moment: Option<&str>,
    ) -> Result<(Option<Metadata>, Reader), ClientError> {
        let call = self.call(Method::GET, &resource("files", at), format!("reading {at}"));
        let call = call.with_some("at", moment).with_hash();
        let mut attempts = Attempts::new(&self.http, &call);
        loop {
            match Box::pin(self.open_once(at, &call)).await {
                Ok(opened) => return Ok(opened),
                Err(error) => attempts.retry(error).await?,
            }
        }
    }

    async fn open_once(
        &self,
        at: &str,
        call: &Call,
    ) -> Result<(Option<Metadata>, Reader), ClientError> {
        let (mut head, mut body) = self.http.ask_once(call).await?.into_parts();
        if head.headers.contains_key("content-encoding") && Metadata::of(&head.headers).is_none() {
            // A proxy has compressed the response, and removed its length.
            drop(body);
            let plain = call.clone().with_header("accept-encoding", "identity");
            (head, body) = self.http.ask_once(&plain).await?.into_parts();
        }
        let metadata = Metadata::of(&head.headers);
        let reader = if let Some(large) = metadata.as_ref().filter(|it| it.size > SMALL_BYTES) {
            let check = Check::of(self, at, large.revision, large.hash.as_deref()).await?;
            let response = Some((body, 0));
            Reader {
                response,
                check,
                ..self.reader(at, large.revision, 0..large.size).of_size(large.size)
            }
        } else {
            let whole = self.http.whole(body, &call.what).await?;
            self.http.check_hash(call, &head, &whole)?;
            Reader { whole: Some(whole), ..self.reader(at, 0, 0..0) }
        };
        Ok((metadata, reader))
    }
}

impl Reader {
    /// Lets the reader request a whole version without a range, so that it can be compressed.
    #[must_use]
    pub(super) fn of_size(self, size: u64) -> Self {
        Self { size: Some(size), ..self }
    }

    /// The next bytes; `None` at the end. Each call has the whole patience of the client.
    pub async fn piece(&mut self) -> Result<Option<Bytes>, ClientError> {
        if self.left.is_empty() {
            return Ok(self.whole.take());
        }
        let piece = self.receive_patiently().await?;
        self.check.update(&piece);
        if self.left.is_empty() && !self.check.has_passed() {
            return Err(self.client.http.damaged(&format!("reading {}", self.at)));
        }
        Ok(Some(piece))
    }

    async fn receive_patiently(&mut self) -> Result<Bytes, ClientError> {
        let mut error = match self.receive().await {
            Ok(piece) => return Ok(piece),
            Err(error) => error,
        };
        let http = self.client.http.clone();
        let mut attempts = Attempts::new(&http, &self.call());
        loop {
            attempts.retry(error).await?;
            error = match self.receive().await {
                Ok(piece) => return Ok(piece),
                Err(error) => error,
            };
        }
    }

    /// Reads all remaining bytes into memory.
    pub async fn read_to_end(mut self) -> Result<Bytes, ClientError> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.piece().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.into())
    }

    async fn receive(&mut self) -> Result<Bytes, ClientError> {
        let (mut body, mut offset) = match self.response.take() {
            Some(response) => response,
            None => Box::pin(self.request()).await?,
        };
        let (http, what) = (&self.client.http, format!("reading {}", self.at));
        while let Some(piece) = http.piece(&mut body, &what).await? {
            let start = offset;
            offset += piece.len() as u64;
            if offset > self.left.start {
                let wanted = self.left.start - start..offset.min(self.left.end) - start;
                self.left.start = start + wanted.end;
                if self.size == Some(offset) {
                    // Reading the gzip trailer keeps the connection. The hash verifies the bytes.
                    let _ = Box::pin(http.piece(&mut body, &what)).await;
                }
                self.response = Some((body, offset));
                return Ok(piece.slice(wanted.start as usize..wanted.end as usize));
            }
        }
        Err(http.broken(&what, &std::io::Error::other("the response was cut off")))
    }

    async fn request(&self) -> Result<(Body, u64), ClientError> {
        let (http, call) = (&self.client.http, self.call());
        let (head, body) = http.ask_once(&call).await?.into_parts();
        // A proxy may ignore the range.
        if head.status != StatusCode::PARTIAL_CONTENT {
            return Ok((body, 0));
        }
        let range = header(&head.headers, "content-range").unwrap_or_default();
        if !range.starts_with(&format!("bytes {}-", self.left.start)) {
            return Err(http.malformed(&call.what, "it has another range of bytes"));
        }
        Ok((body, self.left.start))
    }

    fn call(&self) -> Call {
        let (path, what) = (resource("files", &self.at), format!("reading {}", self.at));
        let call = self.client.call(Method::GET, &path, what).with("at", self.revision);
        if self.size.is_some_and(|size| self.left == (0..size)) {
            return call;
        }
        call.with_header("range", format!("bytes={}-{}", self.left.start, self.left.end - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_server;

    const CUT: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nhor";

    async fn read(answers: Vec<&'static str>) -> Result<Bytes, ClientError> {
        let http = test_server::start(answers).await.with_patience(crate::PATIENCE);
        PhextClient { http, phext: None, tenant: None }.reader("a", 1, 0..6).read_to_end().await
    }

    #[tokio::test]
    async fn continues_at_its_offset_even_if_a_proxy_ignores_the_range() {
        let rest =
            "HTTP/1.1 206 Part\r\nconnection: close\r\ncontent-range: bytes 3-5/6\r\n\r\nses";
        let all = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nhorses";
        assert_eq!(read(vec![CUT, rest]).await.unwrap(), "horses");
        assert_eq!(read(vec![CUT, CUT, all]).await.unwrap(), "horses");
        read(vec![rest]).await.unwrap_err();
    }
}
