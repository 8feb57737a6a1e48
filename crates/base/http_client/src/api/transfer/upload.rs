//! Uploads in parts. The hash of the contents names the upload, so a client needs no state to
//! continue one.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::{Method, StatusCode};
use ranch_api::Contents;
use ranch_api::uploads::UploadState;
use ranch_platform::plural::counted;
use ranch_proto::{RequestId, hex};
use tokio::time::Instant;

use super::super::{Attributes, Precondition, Reply, resource};
use super::parts;
use super::request_size::RequestSize;
use super::source::{Hasher, changed};
use super::{SMALL_BYTES, Source, TransferError, Transfers};
use crate::call::JSON;
use crate::{Attempts, Call, ClientError};

/// Maximum bytes that one request copies from the base.
const COPIED_BYTES_MAX: u64 = 64 << 20;
/// Bytes that a router is assumed to check in a second, when it commits an upload.
const CHECKED_BYTES_PER_S: u64 = 4 << 20;
/// Factor by which the requests of [`Transfers::send`] are shorter than those of other uploads.
const BACKGROUND_BREVITY: u32 = 4;
/// Attempts of an upload that the ranch has dropped.
const ATTEMPTS: u32 = 3;

/// A write of a text or a file.
#[derive(Clone, Copy)]
pub struct Upload<'a> {
    pub at: &'a str,
    pub source: &'a Source,
    /// As in [`Contents`].
    pub media_type: Option<&'a str>,
    pub attributes: Attributes,
    pub only_if: Option<Precondition>,
    /// Further parameters of the write, such as `ttl_s`.
    pub pairs: &'a [(&'a str, &'a str)],
    /// The scroll that probably has most parts already, if it is not the one at `at`.
    pub base: Option<&'a str>,
}

impl<'a> Upload<'a> {
    pub fn new(at: &'a str, source: &'a Source) -> Self {
        let attributes = Attributes::default();
        Self { at, source, media_type: None, attributes, only_if: None, pairs: &[], base: None }
    }

    fn refusal(&self, status: StatusCode, detail: &str) -> TransferError {
        let (what, detail) = (format!("writing {}", self.at), detail.to_owned());
        ClientError::refused(what, status, detail).into()
    }
}

impl Transfers {
    /// Stores contents, and calls `progress` with the number of bytes that the ranch has of them.
    pub async fn upload(
        &self,
        upload: Upload<'_>,
        progress: impl Fn(u64),
    ) -> Result<Reply, TransferError> {
        let reply = if upload.source.size() > SMALL_BYTES {
            Box::pin(self.upload_in_parts(upload, &progress)).await?
        } else {
            Box::pin(self.upload_whole(upload)).await?
        };
        progress(upload.source.size());
        Ok(reply)
    }

    async fn upload_whole(&self, upload: Upload<'_>) -> Result<Reply, TransferError> {
        let Upload { at, source, media_type, attributes, only_if, pairs, .. } = upload;
        let bytes = source.read(0..source.size())?;
        let contents = Contents { bytes, media_type: media_type.map(str::to_owned) };
        let call = self.client.write_call(&at, &contents, only_if).with_attributes(attributes);
        Ok(self.client.change(&call.with_all(pairs)).await?)
    }

    async fn upload_in_parts(
        &self,
        upload: Upload<'_>,
        progress: &impl Fn(u64),
    ) -> Result<Reply, TransferError> {
        let mut sender = Sender::plan(self, upload).await?;
        for _ in 1..ATTEMPTS {
            match sender.store(progress).await {
                // The upload was evicted, or another process has committed it. In that case, the
                // new plan copies all parts, under a name that no third process can end.
                Err(TransferError::Client(error)) if error.is_conflict() => {
                    let next = Box::pin(Sender::plan(self, upload)).await?;
                    if next.hash != sender.hash {
                        return Err(changed().into());
                    }
                    sender = Sender { name: hex::encode(&RequestId::random_bytes()), ..next };
                }
                // Its bytes were damaged on the way or in an earlier attempt.
                Err(TransferError::Client(error)) if has_other_hash(&error) => {}
                stored => return stored,
            }
        }
        sender.store(progress).await
    }

    /// Sends the bytes of an upload, and returns their hash for [`Transfers::commit`]. Its requests
    /// are short, so that few bytes wait in the buffers of a slow link.
    pub async fn send(
        &self,
        upload: Upload<'_>,
        progress: impl Fn(u64),
    ) -> Result<String, TransferError> {
        let mut sender =
            Sender { brevity: BACKGROUND_BREVITY, ..Sender::plan(self, upload).await? };
        let mut sent = Box::pin(sender.send(&progress)).await;
        for _ in 1..ATTEMPTS {
            if matches!(&sent, Err(TransferError::Client(error)) if error.is_conflict()) {
                sent = Box::pin(sender.send(&progress)).await;
            }
        }
        sender.conclude(sent).await.map(|()| sender.hash)
    }

    /// Stores the contents that were sent with this hash. After a conflict, send them again.
    pub async fn commit(&self, upload: Upload<'_>, hash: &str) -> Result<Reply, ClientError> {
        self.commit_named(upload, hash, hash).await
    }

    async fn commit_named(
        &self,
        upload: Upload<'_>,
        name: &str,
        hash: &str,
    ) -> Result<Reply, ClientError> {
        let Upload { at, source, media_type, attributes, only_if, pairs, .. } = upload;
        let call = self.upload_call(Method::PUT, "files", at, name).with("hash", hash);
        let call = call.with_some("media_type", media_type).with_attributes(attributes);
        let mut client = self.client.clone();
        client.http =
            client.http.held_for(Duration::from_secs(source.size() / CHECKED_BYTES_PER_S));
        client.change(&call.only_if(only_if).with_all(pairs)).await
    }

    /// Checks that the ranch accepts new bytes for a scroll now, without changing it.
    pub async fn check_writable(&self, at: &str) -> Result<(), ClientError> {
        let call = self.upload_call(Method::PUT, "uploads", at, "check").with("size", 0);
        self.client.http.ask_bytes(&Call { changes: false, ..call }).await?;
        self.abandon(at, "check").await;
        Ok(())
    }

    /// Frees the tenant's quota of an upload that cannot succeed.
    pub async fn abandon(&self, at: &str, name: &str) {
        // If this fails, the upload expires.
        let _ =
            self.client.http.ask_once(&self.upload_call(Method::DELETE, "uploads", at, name)).await;
    }

    fn upload_call(&self, method: Method, endpoint: &str, at: &str, name: &str) -> Call {
        let call = self.client.call(method, &resource(endpoint, at), format!("writing {at}"));
        call.with("upload", name)
    }
}

/// One or more consecutive parts.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    range: Range<u64>,
    /// The offset of the same bytes in the base, if it has them.
    in_base: Option<u64>,
}

impl Span {
    fn length(&self) -> u64 {
        self.range.end - self.range.start
    }

    fn end_in_base(&self) -> Option<u64> {
        self.in_base.map(|start| start + self.length())
    }

    fn is_in(&self, state: &UploadState) -> bool {
        state.received.iter().any(|it| it.start <= self.range.start && self.range.end <= it.end)
    }

    /// What the next request sends or copies: the first missing parts of one kind.
    fn next(parts: &[Self], state: &UploadState, sent_bytes_max: u64) -> Option<Self> {
        let mut missing = parts.iter().filter(|part| !part.is_in(state));
        let mut span = missing.next()?.clone();
        let bytes_max = if span.in_base.is_some() { COPIED_BYTES_MAX } else { sent_bytes_max };
        for part in missing {
            let follows = part.range.start == span.range.end && part.in_base == span.end_in_base();
            if !follows || span.length() + part.length() > bytes_max {
                break;
            }
            span.range.end = part.range.end;
        }
        Some(span)
    }
}

fn has_other_hash(commit_error: &ClientError) -> bool {
    commit_error.status() == Some(StatusCode::UNPROCESSABLE_ENTITY)
}

fn received_bytes(state: &UploadState) -> u64 {
    state.received.iter().map(|it| it.end.saturating_sub(it.start)).sum()
}

/// How an attempt to send all missing parts has ended.
enum Pass {
    Complete,
    /// All requests have succeeded, but no response has shown all bytes.
    Unconfirmed,
    /// The first request that has failed, with its span if it had one.
    Failed(Option<Span>, ClientError),
}

/// An upload in progress.
struct Sender<'a> {
    transfers: &'a Transfers,
    upload: Upload<'a>,
    hash: String,
    name: String,
    parts: Vec<Span>,
    base_revision: Option<u64>,
    /// Factor by which requests are shorter than usual.
    brevity: u32,
}

impl<'a> Sender<'a> {
    /// Cuts the contents, and finds their parts in the base.
    async fn plan(transfers: &'a Transfers, upload: Upload<'a>) -> Result<Self, TransferError> {
        if upload.source.size() > transfers.size_max() {
            let limit = counted(transfers.file_max_bytes, "byte");
            let detail = format!("it exceeds the limit of {limit} for a file");
            return Err(upload.refusal(StatusCode::PAYLOAD_TOO_LARGE, &detail));
        }
        let base = transfers.client.stored_parts(upload.base.unwrap_or(upload.at), None).await?;
        // The commit would fail, after all bytes were sent in vain.
        if let (Some(condition), Some(current), None) = (upload.only_if, &base, upload.base)
            && condition != Precondition::Revision(current.revision)
        {
            let detail = format!("the scroll has revision {}", current.revision);
            return Err(upload.refusal(StatusCode::PRECONDITION_FAILED, &detail));
        }
        let known = || base.iter().flat_map(|base| &base.parts);
        let digests: HashMap<_, _> = known().map(|(at, digest)| (at.start, *digest)).collect();
        let offsets: HashMap<_, _> =
            known().rev().map(|(at, digest)| (*digest, at.start)).collect();
        let (mut hasher, mut spans) = (Hasher::default(), Vec::<Span>::new());
        parts::cut(upload.source, |offset, part| {
            hasher.update(part);
            let in_base = base.as_ref().and_then(|_| {
                // Of equal parts, the one that continues the last match saves a request.
                let (digest, next) =
                    (parts::digest(part), spans.last().and_then(Span::end_in_base));
                let next = next.filter(|next| digests.get(next) == Some(&digest));
                next.or(offsets.get(&digest).copied())
            });
            spans.push(Span { range: offset..offset + part.len() as u64, in_base });
        })
        .await?;
        let base_revision = base.map(|base| base.revision);
        let hash = hasher.finish();
        Ok(Self {
            transfers,
            upload,
            name: hash.clone(),
            hash,
            parts: spans,
            base_revision,
            brevity: 1,
        })
    }

    async fn store(&mut self, progress: &impl Fn(u64)) -> Result<Reply, TransferError> {
        let stored = Box::pin(self.send_and_commit(progress)).await;
        self.conclude(stored).await
    }

    async fn send_and_commit(&mut self, progress: &impl Fn(u64)) -> Result<Reply, TransferError> {
        Box::pin(self.send(progress)).await?;
        match Box::pin(self.transfers.commit_named(self.upload, &self.name, &self.hash)).await {
            Err(error) if has_other_hash(&error) && self.upload.source.hash()? != self.hash => {
                Err(changed().into())
            }
            reply => Ok(reply?),
        }
    }

    /// Sends what the ranch lacks. Only failures without progress in between use up the patience.
    async fn send(&mut self, progress: &impl Fn(u64)) -> Result<(), TransferError> {
        let (transfers, question) = (self.transfers, self.put(0));
        let http = &transfers.client.http;
        let mut attempts = Attempts::new(http, &question);
        let (mut size, mut most_bytes) = (RequestSize::new(self.brevity), 0);
        loop {
            let bytes_before = most_bytes;
            let report = |bytes: u64| {
                most_bytes = most_bytes.max(bytes);
                progress(bytes);
            };
            let pass = self.send_missing(&mut size, bytes_before, report).await?;
            if most_bytes > bytes_before {
                attempts = Attempts::new(http, &question);
            }
            let (span, error) = match pass {
                Pass::Complete => return Ok(()),
                Pass::Unconfirmed => continue,
                Pass::Failed(span, error) => (span, error),
            };
            let is_copy = span.as_ref().is_some_and(|span| span.in_base.is_some());
            let sent_bytes = span.filter(|_| !is_copy).map_or(0, |span| span.length());
            if error.is_too_large() && size.refused(sent_bytes) {
                continue;
            }
            if is_copy && !error.is_transient() && !error.is_conflict() {
                // The history has dropped the base meanwhile.
                for part in &mut self.parts {
                    part.in_base = None;
                }
                continue;
            }
            if sent_bytes > 0 && !matches!(error, ClientError::RateLimited { .. }) {
                size.failed();
            }
            attempts.retry(error).await?;
        }
    }

    /// Asks the ranch what it has, and sends each other part once. After a failure, it still waits
    /// for the running requests, because their bytes would compete with those of the next pass.
    async fn send_missing(
        &self,
        size: &mut RequestSize,
        known_bytes: u64,
        mut progress: impl FnMut(u64),
    ) -> Result<Pass, TransferError> {
        let (question, began) = (self.put(0), Instant::now());
        let mut state = match self.ask_once(&question).await {
            Ok(state) => state,
            Err(error) => return Ok(Pass::Failed(None, error)),
        };
        self.check_not_dropped(&state, known_bytes)?;
        size.set_delay(began.elapsed());
        let (mut unsent, mut running, mut failed) =
            (&self.parts[..], FuturesUnordered::new(), None);
        loop {
            progress(received_bytes(&state));
            while failed.is_none()
                && running.len() < size.at_once()
                && let Some(span) = Span::next(unsent, &state, size.bytes())
            {
                unsent = &unsent[unsent.partition_point(|it| it.range.start < span.range.end)..];
                let (call, in_flight) = (self.request(&span)?, running.len() + 1);
                let known_bytes = received_bytes(&state);
                running.push(async move {
                    let began = Instant::now();
                    let reply = self.ask_once(&call).await;
                    (span, reply, known_bytes, in_flight, began.elapsed())
                });
            }
            let Some((span, reply, known_bytes, in_flight, took)) = running.next().await else {
                break;
            };
            match reply {
                Ok(now) if !span.is_in(&now) => {
                    let http = &self.transfers.client.http;
                    return Err(http.malformed(&question.what, "sent bytes are missing").into());
                }
                Ok(now) => {
                    self.check_not_dropped(&now, known_bytes)?;
                    if span.in_base.is_none() {
                        size.succeeded(span.length(), in_flight, took);
                    }
                    // Responses can overtake each other.
                    state = std::cmp::max_by_key(state, now, received_bytes);
                }
                Err(error) => failed = failed.or(Some(Pass::Failed(Some(span), error))),
            }
        }
        let is_complete = self.parts.iter().all(|part| part.is_in(&state));
        Ok(failed.unwrap_or(if is_complete { Pass::Complete } else { Pass::Unconfirmed }))
    }

    /// An upload only grows. If it has shrunk, the request has begun a new one with its name.
    fn check_not_dropped(&self, now: &UploadState, known_bytes: u64) -> Result<(), TransferError> {
        if received_bytes(now) < known_bytes {
            let detail = "the ranch has dropped the upload; nothing was changed";
            return Err(self.upload.refusal(StatusCode::CONFLICT, detail));
        }
        Ok(())
    }

    async fn ask_once(&self, call: &Call) -> Result<UploadState, ClientError> {
        let http = &self.transfers.client.http;
        let body = http.whole(http.ask_once(call).await?.into_body(), &call.what).await?;
        serde_json::from_slice(&body).map_err(|error| http.unexpected(&call.what, &error))
    }

    /// A request without bytes, which begins the upload if necessary.
    fn put(&self, offset: u64) -> Call {
        let call = self.transfers.upload_call(Method::PUT, "uploads", self.upload.at, &self.name);
        let call = call.with("size", self.upload.source.size()).with("offset", offset);
        // No scroll changes before the commit.
        Call { changes: false, ..call.with_header("accept", JSON) }
    }

    fn request(&self, span: &Span) -> std::io::Result<Call> {
        let call = self.put(span.range.start);
        let Some(offset) = span.in_base else {
            return Ok(call.with_body(self.upload.source.read(span.range.clone())?));
        };
        let call = call.with("from", self.upload.base.unwrap_or(self.upload.at));
        let call = call.with_some("from_revision", self.base_revision);
        Ok(call.with("from_offset", offset).with("length", span.length()))
    }

    /// Abandons the upload after an error that a later attempt would have, too.
    async fn conclude<T>(&self, result: Result<T, TransferError>) -> Result<T, TransferError> {
        match &result {
            Ok(_) => {}
            Err(TransferError::Client(error)) if error.is_transient() => {}
            Err(_) => self.transfers.abandon(self.upload.at, &self.name).await,
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use ranch_api::uploads::ByteRange;

    use super::*;

    #[test]
    fn a_request_takes_consecutive_missing_parts_of_one_kind() {
        let in_base = [None, None, None, Some(0), Some(10), Some(0), None, None, None];
        let part =
            |(number, in_base): (u64, _)| Span { range: number * 10..number * 10 + 10, in_base };
        let parts: Vec<_> = (0..).zip(in_base).map(part).collect();
        let (mut arrived, mut spans) = (UploadState::default(), Vec::new());
        arrived.received.push(ByteRange { start: 70, end: 80 });
        while let Some(span) = Span::next(&parts, &arrived, 25) {
            spans.push((span.range.start, span.range.end, span.in_base));
            arrived.received.push(ByteRange { start: span.range.start, end: span.range.end });
        }
        let copies = [(30, 50, Some(0)), (50, 60, Some(0))];
        let expected = [[(0, 20, None), (20, 30, None)], copies, [(60, 70, None), (80, 90, None)]];
        assert_eq!(spans, expected.concat());
    }
}
