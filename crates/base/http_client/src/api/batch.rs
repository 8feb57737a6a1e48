//! `batch`: many operations that succeed or fail independently of each other.
//!
//! Callers fill a batch up to [`BATCH_BYTES`]. If the ranch or a proxy refuses it anyway, its
//! halves are sent, so that one scroll does not make the others fail.

use http::{Method, StatusCode};
use ranch_api::Contents;
use ranch_api::batch::{Action, BATCH_BYTES, Batch, Op, OpResult, Results};

use super::scrolls::NO_REVISION;
use super::{Attributes, PhextClient, Precondition, Scroll};
use crate::ClientError;

type OpResults = Vec<Result<OpResult, ClientError>>;

impl PhextClient {
    /// Reads scrolls, now or as of a revision. A scroll fails by itself if it is missing, if the
    /// key may not read it, or if it [is too large](ClientError::is_too_large) for a batch.
    pub async fn read_many(
        &self,
        reads: &[Op],
        as_of: Option<&str>,
        what: &str,
    ) -> Result<Vec<Result<Scroll, ClientError>>, ClientError> {
        let mut results = Vec::with_capacity(reads.len());
        self.execute(reads, as_of, what, &mut results).await?;
        let decode = |result: OpResult| {
            let attributes = Attributes::stored(result.mtime_ms, result.executable);
            let OpResult { revision, text, base64, media_type, ttl_s, .. } = result;
            let contents = Contents::from_json(text, base64.as_deref(), media_type);
            let contents = contents.ok_or_else(|| self.http.malformed(what, "no contents"))?;
            Ok(Scroll { contents, revision, ttl_s, attributes })
        };
        Ok(results.into_iter().map(|result| result.and_then(decode)).collect())
    }

    /// Writes and deletes scrolls, and returns their revisions. After a failure that concerns all
    /// scrolls, such as an outage, the remaining operations fail with the same error.
    pub async fn change_many(&self, ops: &[Op], what: &str) -> Vec<Result<u64, ClientError>> {
        let mut results = Vec::with_capacity(ops.len());
        if let Err(error) = self.execute(ops, None, what, &mut results).await {
            results.resize_with(ops.len(), || Err(error.clone()));
        }
        results.into_iter().map(|result| Ok(result?.revision)).collect()
    }

    /// Adds a result for each operation, until a request fails for a reason other than its scrolls.
    async fn execute(
        &self,
        ops: &[Op],
        as_of: Option<&str>,
        what: &str,
        results: &mut OpResults,
    ) -> Result<(), ClientError> {
        let reads = ops.iter().all(|op| op.action == Action::Read);
        // Any other refusal of reads is about the whole request, such as its revision.
        let is_divisible = |error: &ClientError| {
            if reads { error.is_too_large() } else { error.is_about_content() }
        };
        let mut parts = vec![ops];
        while let Some(part) = parts.pop() {
            let sent = match part {
                [] => continue,
                [op @ Op { action: Action::Write(contents), .. }]
                    if contents.bytes.len() > BATCH_BYTES =>
                {
                    self.write_large(op, contents).await
                }
                ops => self.send(Batch { ops, atomic: false, files: reads }, as_of, what).await,
            };
            match sent {
                Ok(sent) => results.extend(sent),
                Err(error) if !is_divisible(&error) => return Err(error),
                Err(error) if part.len() == 1 => results.push(Err(error)),
                Err(_) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
            }
        }
        Ok(())
    }

    /// Sends one batch, and converts the status of each failed operation to an error.
    pub(super) async fn send(
        &self,
        batch: Batch<'_>,
        as_of: Option<&str>,
        what: &str,
    ) -> Result<OpResults, ClientError> {
        let mut call = self.call(Method::POST, "batch", what).with_some("at", as_of);
        call.changes = batch.ops.iter().any(|op| op.action != Action::Read);
        let Results { results } = self.http.ask_json(&call.with_json(&batch).with_hash()).await?;
        if results.len() != batch.ops.len() {
            return Err(self.http.malformed(what, "not one result for each operation"));
        }
        let check = |(op, result): (&Op, OpResult)| match StatusCode::from_u16(result.status) {
            Ok(status) if status.is_success() => Ok(result),
            Ok(status) => {
                let detail = result.error.unwrap_or_default();
                Err(ClientError::refused(op.describe(), status, detail))
            }
            Err(_) => Err(self.http.malformed(what, "a status is invalid")),
        };
        Ok(batch.ops.iter().zip(results).map(check).collect())
    }

    /// Sends the contents as the body of a request, which may be much larger than a batch.
    async fn write_large(&self, op: &Op, contents: &Contents) -> Result<OpResults, ClientError> {
        let client = self.in_phext(op.p.as_deref());
        let call = client.write_call(&op.c, contents, op.if_rev.map(Precondition::of_revision));
        let call = call.with_some("ttl_s", op.ttl_s);
        let call = call.with_some("keep_ttl", op.keep_ttl.then_some(true));
        let attributes = Attributes { mtime_ms: op.mtime_ms, executable: op.executable };
        let call = call.with_attributes(attributes);
        let reply = match self.change(&call).await {
            Err(error) if error.is_precondition() => return Ok(vec![Err(error)]),
            reply => reply?,
        };
        let revision =
            reply.revision.ok_or_else(|| self.http.malformed(&call.what, NO_REVISION))?;
        Ok(vec![Ok(OpResult { revision, ..OpResult::default() })])
    }
}
