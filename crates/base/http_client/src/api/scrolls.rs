//! Reads and changes one scroll.

use std::fmt::Display;

use bytes::Bytes;
use http::{HeaderMap, Method};
use ranch_api::Contents;
use ranch_api::batch::{Action, Batch, Op};
use ranch_proto::Coordinate;

use super::{Attributes, PhextClient, resource};
use crate::{Call, ClientError};

/// Response to the deletion of a scroll that does not exist, or of an empty file.
const NOTHING_REMOVED: &[u8] = b"Removed 0 bytes";
pub(super) const NO_REVISION: &str = "the revision is missing";
const TEXT: &str = "text/plain; charset=utf-8";
/// The header of a response about a file.
pub(super) const MEDIA_TYPE: &str = "x-ranch-media-type";

/// A scroll with what a client needs to write it back.
#[derive(Debug)]
pub struct Scroll {
    pub contents: Contents,
    pub revision: u64,
    /// Seconds until it expires.
    pub ttl_s: Option<u64>,
    pub attributes: Attributes,
}

/// The response to a change of one scroll.
#[derive(Debug)]
pub struct Reply {
    /// A sentence, such as "Updated 3 bytes".
    pub text: Bytes,
    /// `None` if a proxy has removed the header.
    pub revision: Option<u64>,
    /// Whether the change has deleted a scroll that the history could not keep.
    pub is_final: bool,
    is_about_file: bool,
}

impl Reply {
    /// Whether a deletion has found a scroll.
    pub fn has_removed_scroll(&self) -> bool {
        self.text.trim_ascii() != NOTHING_REMOVED || self.is_about_file
    }
}

/// Precondition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// There is no scroll.
    Absent,
    /// The scroll has this revision.
    Revision(u64),
}

impl Precondition {
    /// The revision 0 stands for no scroll, as in a batch.
    pub fn of_revision(revision: u64) -> Self {
        if revision == 0 { Self::Absent } else { Self::Revision(revision) }
    }
}

impl Call {
    pub(super) fn only_if(self, condition: Option<Precondition>) -> Self {
        match condition {
            None => self,
            Some(Precondition::Absent) => self.with_header("if-none-match", "*"),
            Some(Precondition::Revision(it)) => self.with_header("if-match", format!("\"{it}\"")),
        }
    }
}

impl PhextClient {
    /// Reads the text or the file at `at`; `None` if there is none.
    pub async fn read(&self, at: &Coordinate) -> Result<Option<Bytes>, ClientError> {
        Ok(found(self.download(at, None).await)?.map(|(_, contents)| contents.bytes))
    }

    /// As [`PhextClient::read`], with the revision and the expiry.
    pub async fn read_current(&self, at: &Coordinate) -> Result<Option<Scroll>, ClientError> {
        found(self.read_scroll(at, None).await)
    }

    /// As [`PhextClient::read_current`], or as the scroll was at `moment`, a revision or a time.
    pub async fn read_scroll(
        &self,
        at: &Coordinate,
        moment: Option<&str>,
    ) -> Result<Scroll, ClientError> {
        let (headers, contents) = self.download(at, moment).await?;
        let malformed = || self.http.malformed(&format!("reading {at}"), NO_REVISION);
        let revision = revision_in(&headers).ok_or_else(malformed)?;
        let ttl_s = header(&headers, "x-ranch-ttl").and_then(|seconds| seconds.parse().ok());
        Ok(Scroll { contents, revision, ttl_s, attributes: Attributes::in_headers(&headers) })
    }

    pub(super) async fn download(
        &self,
        at: &Coordinate,
        moment: Option<&str>,
    ) -> Result<(HeaderMap, Contents), ClientError> {
        let call = |endpoint| {
            let call = self.call(Method::GET, &resource(endpoint, at), format!("reading {at}"));
            call.with_some("at", moment).with_hash()
        };
        let (headers, bytes) = match self.http.ask_with_headers(&call("read")).await {
            Err(error) if error.is_conflict() => self.http.ask_with_headers(&call("files")).await?,
            response => response?,
        };
        let media_type = header(&headers, MEDIA_TYPE).map(str::to_owned);
        Ok((headers, Contents { bytes, media_type }))
    }

    /// Replaces the scroll at `at` by a text.
    pub async fn write(
        &self,
        at: &Coordinate,
        text: Bytes,
        only_if: Option<Precondition>,
        pairs: &[(&str, &str)],
    ) -> Result<Reply, ClientError> {
        self.change(&self.text_call(at, text).only_if(only_if).with_all(pairs)).await
    }

    /// As [`PhextClient::write`], for a text or a file.
    pub async fn write_contents(
        &self,
        at: &Coordinate,
        contents: &Contents,
        only_if: Option<Precondition>,
        pairs: &[(&str, &str)],
    ) -> Result<Reply, ClientError> {
        self.change(&self.write_call(at, contents, only_if).with_all(pairs)).await
    }

    pub(super) fn write_call(
        &self,
        at: &impl Display,
        contents: &Contents,
        only_if: Option<Precondition>,
    ) -> Call {
        if contents.text().is_some() {
            return self.text_call(at, contents.bytes.clone()).only_if(only_if);
        }
        let call = self.call(Method::PUT, &resource("files", at), format!("writing the file {at}"));
        let call = call.with_some("media_type", contents.media_type.as_ref());
        call.with_body(contents.bytes.clone()).with_hash().only_if(only_if)
    }

    fn text_call(&self, at: &impl Display, text: Bytes) -> Call {
        let call = self.call(Method::PUT, &resource("write", at), format!("writing {at}"));
        call.with_header("content-type", TEXT).with_body(text).with_hash()
    }

    /// Appends to the scroll at `at`. With `new_line`, the text begins on a line of its own.
    pub async fn append(
        &self,
        at: &Coordinate,
        text: Bytes,
        new_line: bool,
        ttl_s: Option<u64>,
    ) -> Result<Reply, ClientError> {
        let call = self.call(Method::POST, "insert", format!("appending to {at}"));
        let call = call.with("c", at).with_some("ttl_s", ttl_s);
        let call = call.with_some("new_line", new_line.then_some(true));
        self.change(&call.with_header("content-type", TEXT).with_body(text).with_hash()).await
    }

    pub async fn delete(&self, at: &Coordinate) -> Result<Reply, ClientError> {
        self.change(&self.call(Method::DELETE, &resource("delete", at), format!("deleting {at}")))
            .await
    }

    /// Sets the seconds until a scroll expires.
    pub async fn touch(
        &self,
        at: &Coordinate,
        ttl_s: u64,
        if_revision: Option<u64>,
    ) -> Result<Reply, ClientError> {
        let what = format!("setting the expiry of {at}");
        let call = self.call(Method::POST, &resource("touch", at), what).with("ttl_s", ttl_s);
        self.change(&call.only_if(if_revision.map(Precondition::Revision))).await
    }

    /// Creates a scroll that expires, and returns its revision; `None` if the scroll exists.
    pub async fn claim(
        &self,
        at: &Coordinate,
        text: &str,
        ttl_s: u64,
    ) -> Result<Option<u64>, ClientError> {
        let write = Op::new(Action::Write(Contents::new(text.to_owned())), at.to_string());
        let ops = &[Op { if_rev: Some(0), ttl_s: Some(ttl_s), ..write }];
        let batch = Batch { ops, atomic: true, files: false };
        match self.send(batch, None, &format!("locking {at}")).await {
            Err(error) if error.is_precondition() => Ok(None),
            results => Ok(results?.pop().transpose()?.map(|written| written.revision)),
        }
    }

    /// Deletes a scroll if it has this revision.
    pub async fn release(&self, at: &Coordinate, revision: u64) -> Result<(), ClientError> {
        let call = self.call(Method::DELETE, &resource("delete", at), format!("unlocking {at}"));
        self.change(&call.only_if(Some(Precondition::Revision(revision)))).await.map(drop)
    }

    pub(super) async fn change(&self, call: &Call) -> Result<Reply, ClientError> {
        let (headers, text) = self.http.ask_with_headers(call).await?;
        let is_about_file = headers.contains_key(MEDIA_TYPE);
        let is_final = headers.get("x-ranch-undoable").is_some_and(|value| value == "false");
        Ok(Reply { text, revision: revision_in(&headers), is_final, is_about_file })
    }
}

/// The revision of the scroll that a request has read or written.
pub(super) fn revision_in(headers: &HeaderMap) -> Option<u64> {
    // Proxies that compress responses make tags weak.
    let tag = header(headers, "etag").map(|tag| tag.trim_start_matches("W/").trim_matches('"'));
    header(headers, "x-ranch-revision").or(tag)?.parse().ok()
}

/// Returns `None` if Ranch says that the object does not exist.
pub(super) fn found<T>(response: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match response {
        Err(error) if error.is_not_found() => Ok(None),
        response => response.map(Some),
    }
}

pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
