//! The tools that write. Each write takes effect in one command, with the condition that the agent
//! gives, if any. A text replaces a file only if the agent gives that file's revision.

use bytes::Bytes;
use futures_util::FutureExt as _;
use ranch_api::secrets::Secrets;
use ranch_proto::api_key::Secret;
use ranch_proto::schema::{GetScroll, Op, OpResult, op::Kind};
use rmcp::model::{CallToolResult, ContentBlock};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Excerpt, ToolError, lookalikes};
use crate::forwarding::auth::{self, Caller};
use crate::forwarding::request::hash::hash;
use crate::forwarding::{ApiError, Call, ForwardError};
use crate::http::SMALL_BYTES;
use crate::notes::error::MergeConflict;
use crate::notes::expiry::{self, Lifetime};
use crate::notes::history;
use crate::notes::merge::{self, Written};
use crate::notes::preconditions::{Alternatives, NO_REVISION};
use crate::notes::scrolls::{self, ScrollAddress};
use crate::notes::source::{Source, reading_bytes};

const DELETED: &str = "The empty text has deleted the scroll. To undo this, find its last revision \
                       with scroll_history, read it with read_scroll, and write it again.";
const FILE_DELETED: &str = "The empty text has deleted the file. restore_scrolls brings it back.";
const DELETED_FOR_GOOD: &str =
    "The empty text has deleted the scroll. The history has not kept it, so this cannot be undone.";
const MERGED: &str = "The scroll also has changes by others. Read it before you replace it again.";
const NOTHING_DELETED: &str = "Nothing was deleted: there is no scroll at this coordinate.";
/// Maximum conditional attempts of a write for which the agent has given no condition.
const CONDITIONAL_ATTEMPTS_MAX: u32 = 3;

/// Arguments of `write_scroll`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Write {
    phext: Option<String>,
    coordinate: String,
    text: String,
    if_revision: Option<u64>,
    merge: Option<bool>,
    ttl_s: Option<u64>,
}

/// Arguments of `append_scroll`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Append {
    phext: Option<String>,
    coordinate: String,
    text: String,
    new_line: Option<bool>,
    if_revision: Option<u64>,
    ttl_s: Option<u64>,
}

/// Arguments of `edit_scroll`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Edit {
    phext: Option<String>,
    coordinate: String,
    old_text: String,
    new_text: String,
    if_revision: Option<u64>,
}

#[derive(Serialize)]
struct WriteOutput<'a> {
    phext: &'a str,
    coordinate: String,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_s: Option<u64>,
    /// Only for an empty text: whether there was a scroll.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    merged: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<&'static str>,
}

pub async fn write_scroll(
    call: &Call<'_>,
    caller: &Caller,
    Write { phext, coordinate, text, if_revision, merge, ttl_s }: Write,
) -> Result<CallToolResult, ToolError> {
    let address = super::address(phext.as_deref(), &coordinate)?;
    // Writing an empty text deletes the scroll.
    let kind = if text.is_empty() { Kind::Delete } else { Kind::Write };
    let lifetime = Lifetime::new(ttl_s)?;
    let text = without_secret(call, caller, text).await?;
    let op = op(call, &address, kind, text, if_revision, lifetime)?;
    let outcome = match (merge, if_revision) {
        (Some(true), Some(_)) => Box::pin(merge::write(call, caller, &address, op)).await,
        (Some(true), None) => {
            let detail = "`merge` needs the `if_revision` that you have read".to_owned();
            return Err(ToolError::Arguments { detail });
        }
        (_, None) if kind == Kind::Write && !address.coordinate.is_numeric() => {
            Box::pin(write_unless_file(call, caller, op)).await
        }
        _ => apply(call, caller, op, None).await,
    };
    respond(call, caller, &address, kind, outcome).await
}

/// Applies a write without a condition. A file that is not empty counts as a failed condition.
async fn write_unless_file(call: &Call<'_>, caller: &Caller, op: Op) -> Result<Written, ApiError> {
    // The revision that the router adds is no part of the request, because a repeat finds another.
    let idempotency = scrolls::idempotency(call, &caller.tenant, || scrolls::content_of(&op))?;
    let source = Source::new(call, caller)?.with_files();
    let get = [GetScroll { phext: op.phext.clone(), coordinate: op.coordinate.clone() }];
    let mut attempts = 0;
    loop {
        attempts += 1;
        let found = source.many(&get, 1).await?.0.pop().flatten();
        let if_revision = match found {
            // The shard refuses this, unless an earlier attempt has used the idempotency key.
            Some(file) if file.is_file() && file.length > 0 => Some(NO_REVISION),
            // Other writers could keep a conditional write from ever succeeding.
            _ if attempts > CONDITIONAL_ATTEMPTS_MAX => None,
            other => Some(other.map_or(0, |text| text.revision)),
        };
        let op = Op { if_revision, ..op.clone() };
        match scrolls::apply(call, caller, op, Alternatives::None, idempotency.clone()).await {
            Err(ApiError::Changed { .. }) if if_revision.is_some_and(|it| it != NO_REVISION) => {}
            outcome => return outcome.map(|result| Written { result, is_merged: false }),
        }
    }
}

pub async fn append_scroll(
    call: &Call<'_>,
    caller: &Caller,
    Append { phext, coordinate, text, new_line, if_revision, ttl_s }: Append,
) -> Result<CallToolResult, ToolError> {
    let address = super::address(phext.as_deref(), &coordinate)?;
    let new_line = new_line.unwrap_or(false);
    if text.is_empty() {
        return Err(ToolError::Arguments { detail: "`text` is empty".to_owned() });
    }
    let lifetime = Lifetime::new(ttl_s)?;
    let text = without_secret(call, caller, text).await?;
    let op = Op { new_line, ..op(call, &address, Kind::Append, text, if_revision, lifetime)? };
    let outcome = apply(call, caller, op, None).await;
    respond(call, caller, &address, Kind::Append, outcome).await
}

pub async fn edit_scroll(
    call: &Call<'_>,
    caller: &Caller,
    edit: Edit,
) -> Result<CallToolResult, ToolError> {
    let address = super::address(edit.phext.as_deref(), &edit.coordinate)?;
    let edit = Edit { new_text: without_secret(call, caller, edit.new_text).await?, ..edit };
    let outcome = apply_edit(call, caller, &address, &edit).await;
    let is_done = outcome.as_ref().is_ok_and(|result| result.is_error != Some(true));
    if is_done || !scrolls::has_idempotency_key(call) {
        return outcome;
    }
    // The edit may fail because an earlier attempt has made it. No scroll has this revision, so the
    // write succeeds only if the shard knows the idempotency key.
    let probe = op(call, &address, Kind::Write, String::new(), Some(u64::MAX), Lifetime::KEPT)?;
    match apply(call, caller, probe, Some(&edit)).await {
        Ok(first) => respond(call, caller, &address, Kind::Write, Ok(first)).await,
        // Until the shard has seen the key, the refusal does not hold for earlier attempts.
        Err(error @ ApiError::Forward(_))
            if !matches!(outcome, Err(ToolError::Api(ApiError::Forward(_)))) =>
        {
            Err(error.into())
        }
        Err(_) => outcome,
    }
}

impl Edit {
    /// Identifies the edit under an idempotency key. The new text cannot, because a repeated edit
    /// begins with the result of the first one.
    fn identity(&self) -> Bytes {
        let Self { phext, coordinate, old_text, new_text, if_revision } = self;
        let target = format!("edit {phext:?} {coordinate:?} {if_revision:?}");
        hash([target.as_bytes(), old_text.as_bytes(), new_text.as_bytes()])
    }
}

async fn apply_edit(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    edit: &Edit,
) -> Result<CallToolResult, ToolError> {
    let Edit { old_text, new_text, if_revision, .. } = edit;
    let source = Source::new(call, caller)?.with_files();
    // Reads can find a scroll through an alias of its coordinate, but writes cannot.
    let is_alias = address.coordinate.is_alias();
    let stored = address.key();
    let deadline = Instant::now() + call.app.options.request_deadline;
    let budget = &call.app.budget;
    let (mut copy, mut has_waited) = (budget.empty_text(caller.owner()), false);
    loop {
        let get = GetScroll { phext: address.phext.clone(), coordinate: stored.clone() };
        let found = match source.scroll(get).await?.0 {
            Some(scroll) if scroll.is_file() => return Err(ApiError::IsFile.into()),
            Some(scroll) => source.whole(&address.phext, scroll).await?,
            None => None,
        };
        let revision = found.as_ref().map_or(0, |found| found.revision);
        if if_revision.is_some_and(|expected| expected != revision) {
            let changed = Err(ApiError::Changed { found: revision });
            return respond(call, caller, address, Kind::Write, changed).await;
        }
        let Some(text) = found.filter(|found| !found.is_file()).map(|found| found.text) else {
            let coordinate = address.coordinate.to_string();
            return Err(ApiError::NoScroll { coordinate, applied: None }.into());
        };
        let text = text.unwrap_or_default();
        let length = (text.len() + new_text.len()) as u64;
        if length > SMALL_BYTES {
            // An edit needs the same total memory, whether or not it has to read the text again.
            let bytes = if has_waited { length } else { reading_bytes(length) };
            let Some(grown) = budget.grow(&mut copy, bytes, bytes).now_or_never() else {
                // Edits that kept their texts while they wait could all wait for each other.
                drop(text);
                budget.grow(&mut copy, length, length + reading_bytes(length)).await?;
                has_waited = true;
                continue;
            };
            grown?;
        }
        let text = std::str::from_utf8(&text).map_err(|_| ForwardError::InvalidReply)?;
        let edited = replace(text, old_text, new_text)?;
        let kind = if edited.is_empty() { Kind::Delete } else { Kind::Write };
        let op = op(call, address, kind, edited, Some(revision), Lifetime::KEPT)?;
        match apply(call, caller, op, Some(edit)).await {
            Err(ApiError::Changed { found: 0 }) if is_alias => {
                let detail = "separate the arms of `coordinate` with /".to_owned();
                return Err(ToolError::Arguments { detail });
            }
            // Another client has changed the scroll, perhaps in another passage, so try again. In
            // each round, one of the competing editors succeeds.
            Err(ApiError::Changed { .. }) if if_revision.is_none() => {}
            outcome => return respond(call, caller, address, kind, outcome).await,
        }
        if Instant::now() >= deadline {
            return Err(ForwardError::Unavailable.into());
        }
    }
}

/// Refuses a text with a credential. Agents read files and environments, and are not the owners of
/// the keys in them.
async fn without_secret(
    call: &Call<'_>,
    caller: &Caller,
    text: String,
) -> Result<String, ToolError> {
    let secrets = Secrets::knowing(auth::presented_keys(call.headers).map(Secret::new));
    let length = text.len();
    let search = move || match secrets.in_text(text.as_bytes()) {
        Some(finding) => Err(finding),
        None => Ok(text),
    };
    let searched = call.app.budget.compute(caller.owner(), length, search).await;
    searched.map_err(ApiError::from)?.map_err(|finding| ToolError::Secret { finding })
}

/// Replaces the only occurrence of a passage. Models write LF also where the text has CRLF. If the
/// passage occurs only with CRLF, or all lines end with it, the new text gets these line ends, too.
fn replace(text: &str, old: &str, new: &str) -> Result<String, ToolError> {
    let crlf_count = text.matches("\r\n").count();
    // A passage with CR shows that the agent chooses the line ends itself.
    let needs_crlf = !old.contains('\r') && crlf_count == text.matches('\n').count();
    if crlf_count == 0 || (!needs_crlf && text.contains(old)) {
        return replace_exactly(text, old, new);
    }
    let with_crlf = |lines: &str| lines.replace("\r\n", "\n").replace('\n', "\r\n");
    replace_exactly(text, &with_crlf(old), &with_crlf(new)).map_err(|error| match error {
        ToolError::NoPassage if old.contains('\n') => ToolError::NoPassageWithCrlf,
        other => other,
    })
}

fn replace_exactly(text: &str, old: &str, new: &str) -> Result<String, ToolError> {
    let Some(first) = old.chars().next() else {
        return Err(ToolError::Arguments { detail: "`old_text` is empty".to_owned() });
    };
    let at = text.find(old).ok_or_else(|| match lookalikes::in_text(text, old) {
        Some(hint) => ToolError::SimilarPassage { hint },
        None => ToolError::NoPassage,
    })?;
    // Occurrences may overlap.
    if text[at + first.len_utf8()..].contains(old) {
        return Err(ToolError::SeveralPassages);
    }
    Ok([&text[..at], new, &text[at + old.len()..]].concat())
}

fn op(
    call: &Call<'_>,
    address: &ScrollAddress,
    kind: Kind,
    text: String,
    if_revision: Option<u64>,
    Lifetime { ttl_ms, keeps_expiry }: Lifetime,
) -> Result<Op, ApiError> {
    let limit = call.app.options.scroll_max_bytes;
    if text.len() as u64 > limit {
        return Err(ApiError::ScrollTooLarge { limit });
    }
    if let Some(error) = scrolls::delimiter_in(text.as_bytes()) {
        return Err(error);
    }
    let (phext, text) = (address.phext.clone(), text.into());
    Ok(Op {
        kind: kind.into(),
        phext,
        coordinate: address.key(),
        text,
        if_revision,
        ttl_ms,
        keeps_expiry,
        ..Op::default()
    })
}

/// Applies an operation. Under an idempotency key, the `edit` that has caused it identifies it.
async fn apply(
    call: &Call<'_>,
    caller: &Caller,
    op: Op,
    edit: Option<&Edit>,
) -> Result<Written, ApiError> {
    let content = || match edit {
        Some(edit) => edit.identity(),
        None => scrolls::content_of(&op),
    };
    let idempotency = scrolls::idempotency(call, &caller.tenant, content)?;
    let result = scrolls::apply(call, caller, op, Alternatives::None, idempotency).await?;
    Ok(Written { result, is_merged: false })
}

/// The answer to a write: the new revision or, if the condition does not hold, the current text, so
/// that the agent can merge its changes into it at once.
async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    kind: Kind,
    outcome: Result<Written, ApiError>,
) -> Result<CallToolResult, ToolError> {
    match outcome {
        Ok(Written { result, is_merged: merged }) => {
            let OpResult { revision, bytes, ttl_ms, .. } = result;
            let coordinate = address.coordinate.to_string();
            let is_file = result.is_file();
            let deleted = (kind == Kind::Delete).then_some(bytes > 0 || is_file);
            let is_lost =
                deleted == Some(true) && !history::can_undo(call, caller, address, revision).await;
            let note = deleted.map(|deleted| match deleted {
                true if is_lost => DELETED_FOR_GOOD,
                true if is_file => FILE_DELETED,
                true => DELETED,
                false => NOTHING_DELETED,
            });
            let note = note.or(merged.then_some(MERGED));
            let phext = &address.phext;
            let ttl_s = expiry::ttl_s(ttl_ms);
            let written = WriteOutput { phext, coordinate, revision, ttl_s, deleted, merged, note };
            // Serializing fails only for maps with non-string keys.
            let written = serde_json::to_string(&written).unwrap_or_default();
            return Ok(CallToolResult::success(vec![ContentBlock::text(written)]));
        }
        Err(error)
            if matches!(error, ApiError::Changed { .. })
                || error.part::<MergeConflict>().is_some() =>
        {
            call.app.metrics.error(error.kind());
        }
        Err(error) => return Err(error.into()),
    }
    let current = Excerpt::read(call, caller, address, None).await?;
    let advice = match &current {
        Some(current) if current.media_type().is_some() => {
            "Nothing was written: the scroll is a file. Its properties follow."
        }
        Some(current) if current.next().is_some() => {
            "Nothing was written: the scroll has changed. Only the beginning of its current text \
             follows. Use edit_scroll, or read the rest with read_scroll before you write again."
        }
        Some(_) => {
            "Nothing was written: the scroll has changed. Merge your change into its current text, \
             which follows, and write again with its revision."
        }
        None => "Nothing was written: there is no scroll. Write again with `if_revision` 0.",
    };
    let mut content = vec![ContentBlock::text(advice)];
    content.extend(current.into_iter().flat_map(Excerpt::into_content));
    Ok(CallToolResult::error(content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_a_passage_that_occurs_once() {
        assert_eq!(replace("a b c", "b", "ü").unwrap(), "a ü c");
        assert_eq!(replace("a b c", " b c", "").unwrap(), "a");
        assert!(matches!(replace("a b c", "d", ""), Err(ToolError::NoPassage)));
        assert!(matches!(replace("a b a", "a", ""), Err(ToolError::SeveralPassages)));
        assert!(matches!(replace("äää", "ää", ""), Err(ToolError::SeveralPassages)));
        assert!(matches!(replace("a", "", "b"), Err(ToolError::Arguments { .. })));
    }

    #[test]
    fn line_feeds_match_crlf() {
        assert_eq!(replace("a\r\nb\r\n", "b", "b\nc").unwrap(), "a\r\nb\r\nc\r\n");
        assert_eq!(replace("a\r\nb\r\n", "\nb", "").unwrap(), "a\r\n");
        assert_eq!(replace("a\r\nb", "a\r\n", "a\n").unwrap(), "a\nb");
        assert!(matches!(replace("a\r\nb", "c", ""), Err(ToolError::NoPassage)));
        assert_eq!(replace("a\r\nb\r\nc", "a\nb", "x\ny\r\nz").unwrap(), "x\r\ny\r\nz\r\nc");
        assert_eq!(replace("a\r\nb a\nb", "a\nb", "x\ny").unwrap(), "a\r\nb x\ny");
        assert!(matches!(replace("a\r\nb a\r\nb", "a\nb", ""), Err(ToolError::SeveralPassages)));
        assert!(matches!(replace("a\r\nb\nc", "a\nb\nc", ""), Err(ToolError::NoPassageWithCrlf)));
    }
}
