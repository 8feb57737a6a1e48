//! `batch`: many operations in one request. A batch that only reads is a consistent read of its
//! shard. An atomic batch is one command, applied in one step. Other batches may be [`split`].

mod error;
mod reads;
mod request;
mod results;
mod split;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ranch_platform::shares::Share;
use ranch_proto::phext::PhextName;
use ranch_proto::schema::{GetScroll, Idempotency, Op, OpResult, OpStatus, Scroll, op::Kind};
use ranch_proto::{Command, Coordinate, RequestId, media_type};

use crate::describe::{Description, IDEMPOTENCY_KEY, P, STALE, json};
use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES;
use crate::forwarding::forward::{ForwardError, Permissions};
use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::request::hash::hash;
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::body::Incoming;
use crate::http::response::{self, Response};
use crate::notes::files;
use crate::notes::scrolls;
use crate::notes::scrolls::{content_of, delimiter_in};
use crate::notes::source::Source;
use crate::notes::{attributes, expiry};

use error::BatchError;
use request::{Request, RequestedOp};
use results::{Item, Results};

/// Maximum operations.
const OPS_MAX: usize = 10_000;
/// Minimum bytes of an operation in JSON.
const OP_JSON_BYTES_MIN: u64 = 14;
/// Memory of an operation with its copies and its result, besides its strings, in bytes.
const OP_BYTES: u64 = 800;
/// Each string is in memory up to three times: in the body, in the parser's buffer if it has
/// escapes, and in its operation.
const LIMIT: BodyLimit = BodyLimit {
    bytes: 16 << 20,
    memory: |length| 3 * length + (length / OP_JSON_BYTES_MIN).min(OPS_MAX as u64) * OP_BYTES,
};

/// A validated batch.
struct Batch {
    /// Each operation for the shard, or why it is refused.
    ops: Vec<Result<Op, ApiError>>,
    atomic: bool,
    /// Whether reads return files.
    files: bool,
    /// Hash of the operations if there is an idempotency key.
    content: Bytes,
}

pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
) -> Result<Response, ApiError> {
    let checker = Checker {
        phext: call.query.get("p").map(str::to_owned),
        text_max: call.app.options.scroll_max_bytes,
        file_max: call.app.options.file_max_bytes,
        may_write: caller.may_write,
        permissions: call.app.forward.permissions(caller.shard)?,
        has_key: scrolls::has_idempotency_key(call),
    };
    let body = body::read(call, Some(caller), body, LIMIT).await?;
    let length = body.bytes.len() as u64;
    let (batch, mut share) = body.parse(call, move |body| checker.batch(body)).await?;
    let batch = batch?;
    let held = 2 * length + batch.ops.len() as u64 * OP_BYTES;
    share.shrink_to(held);
    let is_read = |op: &Op| op.kind() == Kind::Read;
    let mut pages = None;
    if batch.sent().any(is_read) {
        pages = Some(call.app.budget.pages(caller.owner(), PAGE_MEMORY_BYTES).await?);
    }
    let mut response = if batch.sent().all(is_read) {
        read_all(call, caller, &batch, &mut share, held).await?
    } else if call.query.get("at").is_some() {
        let expected = "omitted unless all operations are reads";
        return Err(ApiError::BadParameter { field: "at", expected });
    } else {
        execute_writes(call, caller, &batch).await?
    };
    for share in pages.into_iter().chain([share]) {
        response.body_mut().hold(share);
    }
    Ok(response)
}

/// Validates operations.
struct Checker {
    /// Default phext for operations that do not name one.
    phext: Option<String>,
    text_max: u64,
    file_max: u64,
    may_write: bool,
    /// The key's scope, checked here so that only the forbidden operations fail. `Forward` would
    /// refuse the whole batch.
    permissions: Option<Permissions>,
    has_key: bool,
}

impl Checker {
    fn batch(&self, body: Bytes) -> Result<Batch, ApiError> {
        let Request { ops, atomic, files } = Request::parse(&body, OPS_MAX)?;
        drop(body);
        if ops.iter().any(|op| op.kind != Kind::Read) && !self.may_write {
            return Err(ApiError::ReadOnlyKey);
        }
        let ops = ops.into_iter().map(|op| self.op(op, files).and_then(|op| self.in_scope(op)));
        let mut batch = Batch { ops: ops.collect(), atomic, files, content: Bytes::new() };
        batch.refuse_if_atomic()?;
        if self.has_key {
            let each: Vec<Bytes> = batch.sent().map(content_of).collect();
            let flags = u8::from(atomic) | u8::from(files) << 1;
            batch.content = hash([b"batch", &[flags], &each.concat()]);
        }
        Ok(batch)
    }

    fn in_scope(&self, op: Op) -> Result<Op, ApiError> {
        let scope = self.permissions.as_ref().map(|permissions| permissions.scope(op.kind()));
        if scope.is_some_and(|scope| !scope.contains(&op.phext, &op.coordinate)) {
            return Err(ForwardError::OutOfScope.into());
        }
        Ok(op)
    }

    fn op(&self, mut given: RequestedOp, reads_files: bool) -> Result<Op, ApiError> {
        if given.kind != Kind::Read {
            let name = given.p.as_deref().or(self.phext.as_deref());
            scrolls::check_changed_phexts([("p", name), ("", None)], false)?;
        }
        // As in a query, an empty name counts as absent in a read.
        let phext = given
            .p
            .as_deref()
            .into_iter()
            .chain(self.phext.as_deref())
            .find(|name| !name.is_empty());
        let phext = phext.map(PhextName::parse).transpose()?;
        let missing = |field| ApiError::BadParameter { field, expected: "given" };
        let coordinate = Coordinate::parse(given.c.as_ref().ok_or_else(|| missing("c"))?)?;
        let (text, media_type) = self.contents(&mut given, &coordinate)?;
        let ttl_ms = match (given.kind, given.ttl_s) {
            (Kind::Touch, None) => return Err(missing("ttl_s")),
            (Kind::Read | Kind::Delete, Some(_)) => {
                let expected = "omitted, except for write, append and touch";
                return Err(ApiError::BadParameter { field: "ttl_s", expected });
            }
            (_, Some(ttl_s)) => Some(expiry::ttl_ms(ttl_s)?),
            (_, None) => None,
        };
        if given.keep_ttl && (ttl_ms.is_some() || !matches!(given.kind, Kind::Write | Kind::Append))
        {
            let expected = "omitted, except for write and append without ttl_s";
            return Err(ApiError::BadParameter { field: "keep_ttl", expected });
        }
        let attributes = attributes::new(given.mtime_ms, given.executable)?;
        if attributes.is_some() && given.kind != Kind::Write {
            let field = if given.mtime_ms.is_some() { "mtime_ms" } else { "executable" };
            return Err(ApiError::BadParameter { field, expected: "omitted, except for write" });
        }
        if given.new_line && given.kind != Kind::Append {
            let expected = "omitted, except for append";
            return Err(ApiError::BadParameter { field: "new_line", expected });
        }
        // Writing an empty text deletes the scroll.
        let removes = given.kind == Kind::Write && text.is_empty() && media_type.is_none();
        Ok(Op {
            kind: if removes { Kind::Delete } else { given.kind }.into(),
            phext: phext.unwrap_or_default().into_string(),
            coordinate: coordinate.to_key().into(),
            text: text.into(),
            if_revision: given.if_rev,
            ttl_ms,
            keeps_expiry: given.keep_ttl,
            new_line: given.new_line,
            media_type: media_type.unwrap_or_default(),
            attributes: attributes.filter(|_| !removes),
            reads_files: reads_files && given.kind == Kind::Read,
            ..Op::default()
        })
    }

    /// Takes the bytes of an operation, and their media type if they become a file.
    fn contents(
        &self,
        given: &mut RequestedOp,
        coordinate: &Coordinate,
    ) -> Result<(Vec<u8>, Option<String>), ApiError> {
        let bad = |field, expected| Err(ApiError::BadParameter { field, expected });
        let is_encoded = given.base64.is_some();
        let bytes = match (given.kind, given.text.take(), given.base64.take()) {
            _ if given.media_type.is_some() && !is_encoded => {
                return bad("media_type", "omitted, except with base64");
            }
            (Kind::Write, None, Some(encoded)) => match BASE64_STANDARD.decode(encoded) {
                Ok(bytes) => bytes,
                Err(_) => return bad("base64", "Base64 with padding, on one line (RFC 4648)"),
            },
            (_, _, Some(_)) => return bad("base64", "omitted, except for write without text"),
            (Kind::Write | Kind::Append, Some(text), None) => text.into_bytes(),
            (Kind::Write | Kind::Append, None, None) => return bad("text", "given"),
            (_, Some(_), None) => return bad("text", "omitted, except for write and append"),
            (_, None, None) => Vec::new(),
        };
        if bytes.len() as u64 > self.text_max {
            return Err(ApiError::ScrollTooLarge { limit: self.text_max });
        }
        if !is_encoded || (given.media_type.is_none() && media_type::is_text(&bytes)) {
            return delimiter_in(&bytes).map_or(Ok((bytes, None)), Err);
        }
        files::check_size(bytes.len() as u64, self.file_max)?;
        let given = given.media_type.as_deref();
        let given = given.map(|given| files::parse_type("media_type", given));
        Ok((bytes, Some(files::type_at(coordinate, given.transpose()?)?)))
    }
}

impl Batch {
    /// Refuses an atomic batch if any of its operations is invalid.
    fn refuse_if_atomic(&self) -> Result<(), ApiError> {
        let failed =
            self.ops.iter().enumerate().find_map(|(at, op)| Some((at, op.as_ref().err()?)));
        match failed {
            Some((at, error)) if self.atomic => Err(error.clone().of_op(at)),
            _ => Ok(()),
        }
    }

    /// The valid operations, which go to the shard.
    fn sent(&self) -> impl Iterator<Item = &Op> {
        self.ops.iter().flatten()
    }

    /// The response, from one outcome for each valid operation.
    fn respond(&self, outcomes: Vec<Result<OpResult, ApiError>>) -> Result<Response, ApiError> {
        let mut outcomes = outcomes.into_iter();
        let mut results = Results::default();
        for (at, op) in self.ops.iter().enumerate() {
            let item = match op {
                Err(error) => Item::refused(error, 0),
                Ok(op) => match outcomes.next().ok_or(ApiError::InvalidReply)? {
                    Ok(result) => Item::done(op, result)?,
                    Err(error) if self.atomic && error.fails_a_batch() => {
                        return Err(error.of_op(at));
                    }
                    Err(error) => Item::refused(&error, error.revision_found()),
                },
            };
            results.add(op.as_ref().ok(), item);
        }
        Ok(results.respond()?)
    }
}

/// Executes a batch that only reads.
async fn read_all(
    call: &Call<'_>,
    caller: &Caller,
    batch: &Batch,
    share: &mut Share,
    held: u64,
) -> Result<Response, ApiError> {
    let source = Source::as_of(call, caller).await?.with_files();
    let get = |op: &Op| GetScroll { phext: op.phext.clone(), coordinate: op.coordinate.clone() };
    let addresses: Vec<_> = batch.sent().map(get).collect();
    if addresses.is_empty() {
        return batch.respond(Vec::new());
    }
    let snapshot = reads::read(&source, &addresses, share, held, batch.files).await?;
    let outcomes = batch.sent().zip(snapshot.scrolls).map(|(op, scroll)| read_outcome(op, scroll));
    let mut response = batch.respond(outcomes.collect())?;
    response::mark_stale(&mut response, snapshot.applied);
    Ok(response)
}

fn read_outcome(op: &Op, scroll: Option<Scroll>) -> Result<OpResult, ApiError> {
    let found = scroll.as_ref().map_or(0, |scroll| scroll.revision);
    if op.if_revision.is_some_and(|wanted| wanted != found) {
        return Err(ApiError::Changed { found });
    }
    if scroll.iter().any(Scroll::is_file) && !op.reads_files {
        return Err(ApiError::IsFile);
    }
    Ok(OpResult {
        media_type: scroll.as_ref().map_or_default(|scroll| scroll.media_type.clone()),
        status: OpStatus::OpOk.into(),
        revision: found,
        bytes: scroll.as_ref().map_or(0, |scroll| scroll.length),
        ttl_ms: scroll.as_ref().map_or(0, |scroll| scroll.ttl_ms),
        attributes: scroll.as_ref().and_then(|scroll| scroll.attributes),
        text: scroll.and_then(|scroll| scroll.text),
        is_final: false,
    })
}

/// Executes a batch that writes.
async fn execute_writes(
    call: &Call<'_>,
    caller: &Caller,
    batch: &Batch,
) -> Result<Response, ApiError> {
    let mut idempotency = scrolls::idempotency(call, &caller.tenant, || batch.content.clone())?;
    let keeps_reads = batch.sent().any(|op| op.kind() == Kind::Read);
    if keeps_reads && idempotency.is_none() {
        let (key, content) = (RequestId::random_bytes(), RequestId::random_bytes());
        idempotency = Some(Idempotency { key, content });
    }
    let command = || {
        let new = if batch.atomic { Command::atomic } else { Command::independent };
        new(&caller.tenant, batch.sent().cloned().collect()).with_idempotency(idempotency.clone())
    };
    let mut results = split::execute(call, caller, command()).await?;
    if keeps_reads && lacks_texts(batch, &results) {
        // A retry by request id finds no texts if the tenant has moved since, or if the command was
        // sent in parts. A new command finds them by the idempotency key.
        let again = Box::pin(split::execute(call, caller, command())).await;
        results = again.map_err(|_| ForwardError::OutcomeUnknown)?;
    }
    // These statuses refer to the command as a whole.
    match results.iter().flatten().next().map(OpResult::status) {
        Some(OpStatus::OpKeyReused) => return Err(ApiError::KeyReused),
        Some(OpStatus::OpTenantGone) => return Err(ApiError::Unauthorized),
        Some(OpStatus::OpKeptReadsFull) => return Err(BatchError::KeptReadsFull.into()),
        Some(OpStatus::OpUndoFull) => return Err(ApiError::UndoFull),
        _ => {}
    }
    let failed = first_failure(&results);
    let outcomes = batch.sent().zip(results).enumerate().map(|(at, (op, result))| {
        let result = result?;
        match outcome(op, &result) {
            Ok(()) => Ok(result),
            // The other operations were aborted because of the failed one.
            Err(_) if failed.is_some_and(|failed| failed != at) && batch.atomic => Ok(result),
            Err(error) => Err(error),
        }
    });
    batch.respond(outcomes.collect())
}

fn first_failure(results: &[split::Outcome]) -> Option<usize> {
    let mut statuses = results.iter().flatten().map(OpResult::status);
    statuses.position(|status| !matches!(status, OpStatus::OpOk | OpStatus::OpAborted))
}

/// Whether these are the results of a retry, without all texts that the first attempt has read.
fn lacks_texts(batch: &Batch, results: &[split::Outcome]) -> bool {
    let is_rolled_back = batch.atomic && first_failure(results).is_some();
    let mut pairs = batch.sent().zip(results.iter().flatten());
    let lacks_text = |error: ApiError| matches!(error.part(), Some(BatchError::ChangedSince));
    !is_rolled_back && pairs.any(|(op, result)| outcome(op, result).is_err_and(lacks_text))
}

/// Maps the result of an operation in a command to an error.
fn outcome(op: &Op, result: &OpResult) -> Result<(), ApiError> {
    let reads = op.kind() == Kind::Read;
    match result.status() {
        OpStatus::OpTooLarge if reads => {
            Err(BatchError::BatchReadsTooMuch { limit: ranch_proto::sizes::WHOLE_MAX }.into())
        }
        // A retry whose first text has been erased, or was read before cluster version 8.
        OpStatus::OpAborted => Err(BatchError::ChangedSince.into()),
        OpStatus::OpOk if reads && result.revision > 0 && result.text.is_none() => {
            Err(BatchError::ChangedSince.into())
        }
        _ => scrolls::check(result),
    }
}

pub const EXECUTE: Description = Description::new(
    "Execute many operations, all or none unless `atomic` is false",
    &[P, super::past::AS_OF, STALE, IDEMPOTENCY_KEY],
    &[json::<ranch_api::batch::Results>(200, "A result for each operation, in order.")],
)
.with_json::<Request>();
