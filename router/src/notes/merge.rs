//! Writes that name the revision on which their text is based. If the scroll has changed since, the
//! router merges the two texts.
//!
//! Shards see only conditional writes. So a conflict changes nothing, and a write that arrives
//! during the merge causes another merge.
//!
//! A merge runs within its tenant's share of the router.

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue};
use ranch_merge::{TEXT_BYTES_MAX, as_text, memory_bytes};
use ranch_proto::ScrollType;
use ranch_proto::schema::{Op, OpResult, get_version::At, op::Kind};
use tokio::time::Instant;

use super::preconditions::{Alternatives, NO_REVISION};
use super::scrolls::{self, ScrollAddress};
use super::{attributes, history};
use crate::describe::{NUMBER, Parameter, query};
use crate::forwarding::request::hash::hash;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::body::Incoming;
use crate::http::response::Response;
use crate::notes::error::{HistoryError, MergeConflict};

pub const MERGE_BASE: Parameter =
    query("merge_base", NUMBER, "The revision that was edited. Later changes are merged in.");
/// Says that the stored text is the result of a merge.
const MERGED: HeaderName = HeaderName::from_static("x-ranch-merged");
/// A merge may take the router's memory divided by this number, which fits into a tenant's share.
const MEMORY_DIVISOR: u64 = 5;

const OVERLAP: &str = "the changes conflict";
const NO_BASE: &str = "the history does not have the base revision";
const NO_TEXT: &str = "one version is deleted, or is not a text";
const TOO_LARGE: &str = "the texts are too large to merge";

pub struct Written {
    pub result: OpResult,
    pub is_merged: bool,
}

/// Serves `write/{c}?merge_base=`.
pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
    body: Incoming,
) -> Result<Response, ApiError> {
    let (base, attributes) = (call.query.number("merge_base")?, attributes::of_query(call)?);
    let text = scrolls::text(call, caller, body).await?;
    let kind = if text.is_empty() { Kind::Delete } else { Kind::Write };
    let (op, _) = scrolls::requested_op(call, kind, address.phext.clone(), &address.coordinate)?;
    if base.is_none() || op.if_revision.is_some() {
        let expected = "a revision, given without If-Match and If-None-Match";
        return Err(ApiError::BadParameter { field: "merge_base", expected });
    }
    let attributes = attributes.filter(|_| kind == Kind::Write);
    let op = Op { text, if_revision: base, attributes, ..op };
    let Written { result, is_merged } = write(call, caller, &address, op).await?;
    let sentence = |bytes| format!("Updated {} bytes", if kind == Kind::Write { bytes } else { 0 });
    let scroll_type = if kind == Kind::Write { ScrollType::Text } else { result.scroll_type() };
    let mut response =
        scrolls::changed(caller, &address.coordinate, &result, scroll_type, sentence);
    if is_merged {
        response.headers_mut().insert(MERGED, HeaderValue::from_static("true"));
    }
    Ok(response)
}

/// Applies a write whose `if_revision` is its base.
pub async fn write(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    op: Op,
) -> Result<Written, ApiError> {
    let apply = |op, idempotency| scrolls::apply(call, caller, op, Alternatives::None, idempotency);
    let mut idempotency =
        scrolls::idempotency_of(call, caller, &op, None, &Alternatives::None).await?;
    let mut refusal = match apply(op.clone(), idempotency.clone()).await {
        Ok(result) => return Ok(Written { result, is_merged: false }),
        Err(error) => error,
    };
    // A merged write has its own identity, so a retry learns that its first attempt was merged.
    if let Some(idempotency) = &mut idempotency {
        idempotency.content = hash([&idempotency.content[..], b"merged"]);
    }
    let deadline = Instant::now() + call.app.options.request_deadline;
    while let ApiError::Changed { found } = refusal {
        if Instant::now() >= deadline {
            return Err(ForwardError::Unavailable.into());
        }
        let outcome = match merged(call, caller, address, &op, found).await {
            Ok(merged) => apply(merged, idempotency.clone()).await,
            Err(error) => Err(error),
        };
        match outcome {
            Ok(result) => return Ok(Written { result, is_merged: true }),
            Err(error) => refusal = error,
        }
    }
    let may_be_retry = refusal == ApiError::KeyReused || refusal.part::<MergeConflict>().is_some();
    if idempotency.is_none() || !may_be_retry {
        return Err(refusal);
    }
    // No scroll has this revision, so only a known idempotency key succeeds.
    let probe = Op { text: Bytes::new(), if_revision: Some(NO_REVISION), ..op };
    match apply(probe, idempotency).await {
        Err(ApiError::Changed { .. }) => Err(refusal),
        repeated => Ok(Written { result: repeated?, is_merged: true }),
    }
}

/// The write that combines `op` with the version at the revision `found`.
async fn merged(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    op: &Op,
    found: u64,
) -> Result<Op, ApiError> {
    let conflict = |reason| ApiError::from(MergeConflict { found, reason });
    if found == 0 || op.text.is_empty() {
        return Err(conflict(NO_TEXT));
    }
    if op.text.len() > TEXT_BYTES_MAX {
        return Err(conflict(TOO_LARGE));
    }
    let base = text_at(call, caller, address, op.if_revision()).await?.map_err(conflict)?;
    let current = text_at(call, caller, address, found).await?.map_err(conflict)?;
    let versions = [base, op.text.clone(), current];
    let (budget, owner, measured) = (&call.app.budget, caller.owner(), versions.clone());
    let measure = move || measured.iter().map(|text| memory_bytes(text)).sum::<u64>();
    let memory = budget.compute(owner, versions.iter().map(Bytes::len).sum(), measure).await?;
    if memory > call.app.options.memory_bytes / MEMORY_DIVISOR {
        return Err(conflict(TOO_LARGE));
    }
    let mut share = budget.text(owner, memory).await?;
    let path = address.coordinate.name().into_owned();
    let merge = move || {
        let [base, local, remote] = versions.each_ref().map(|text| as_text(text));
        // Writing an empty text would delete the scroll, which neither side has asked for.
        let text =
            ranch_merge::merge(&path, [base?, local?, remote?]).filter(|it| !it.is_empty())?;
        share.shrink_to(text.capacity() as u64);
        Some(share.attach(text.into()))
    };
    let text = budget.on_thread(owner, merge).await?.ok_or_else(|| conflict(OVERLAP))?;
    Ok(Op { text, if_revision: Some(found), ..op.clone() })
}

/// The text with exactly this revision, or the reason why it cannot be merged.
async fn text_at(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    revision: u64,
) -> Result<Result<Bytes, &'static str>, ApiError> {
    let read = async {
        let first = history::part(call, caller, address, At::Revision(revision), 0).await?;
        let version = &first.version;
        Ok::<_, ApiError>(if version.revision != revision {
            Err(NO_BASE)
        } else if version.media_type().is_some() && version.length > 0 {
            // An empty note is stored as a file.
            Err(NO_TEXT)
        } else if version.length > TEXT_BYTES_MAX as u64 {
            Err(TOO_LARGE)
        } else if first.parts > 1 {
            Ok(history::complete(call, caller, first).await?.text)
        } else {
            Ok(call.app.budget.text(caller.owner(), version.length).await?.attach(first.text))
        })
    };
    match read.await {
        Err(error) if HistoryError::is_missing_version(&error) => Ok(Err(NO_BASE)),
        outcome => outcome,
    }
}
