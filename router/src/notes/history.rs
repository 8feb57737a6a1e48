//! Earlier versions of scrolls: lists of them, and their texts.
//!
//! If a scroll was moved, its history continues at its previous address; see [`moves`].

mod moves;

use bytes::Bytes;
use ranch_api::changes::ChangeCause;
use ranch_api::history::{Version, VersionOp, VersionOrigin};
use ranch_proto::Coordinate;
use ranch_proto::history_retention::parse_period;
use ranch_proto::schema::{
    Change, ChangeKind, GetVersion, ListVersions, ReadRequest, Scroll, VersionReply, VersionsReply,
    get_version::At, read_reply, read_request,
};

use crate::forwarding::request::params::Query;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::date;
use crate::notes::error::HistoryError;
use crate::notes::scrolls::ScrollAddress;
use crate::notes::source::Source;
use crate::notes::version_info;
use crate::notes::{authors, past};

/// Maximum versions on a page.
pub const VERSIONS_MAX: u64 = 1_000;

/// A version as clients receive it.
pub fn described(call: &Call<'_>, caller: &Caller, change: &Change) -> Version {
    let key_id = change.key_id();
    let key_label = key_id.and_then(|id| authors::label(call, caller, id));
    let op = match change.kind() {
        ChangeKind::ChangeAppend => VersionOp::Append,
        ChangeKind::ChangeDelete => VersionOp::Delete,
        ChangeKind::ChangeWrite | ChangeKind::ChangeUnspecified => VersionOp::Write,
    };
    let modified = date::rfc3339(change.modified_ms);
    let (p, c) = earlier_address(change).map(|at| (at.phext, at.coordinate.to_string())).unzip();
    let origin = change.details.as_ref().and_then(|details| details.origin.as_ref());
    let origin = origin.and_then(|origin| {
        let c = Coordinate::from_key(&origin.coordinate).ok()?.to_string();
        Some(VersionOrigin {
            p: origin.phext.clone(),
            coordinate: c.clone(),
            c,
            revision: origin.revision,
        })
    });
    let (revision, bytes, cause) = (change.revision, change.length, ChangeCause::of(change));
    let key_id = key_id.map(str::to_owned);
    let media_type = change.media_type().map(str::to_owned);
    let attributes = version_info::attributes(change);
    Version {
        revision,
        op,
        bytes,
        modified,
        media_type,
        hash: version_info::printed_hash(&change.hash),
        mtime_ms: attributes.mtime_ms,
        executable: attributes.executable(),
        dropped: change.is_dropped,
        cause,
        key_id,
        key_label,
        p,
        coordinate: c.clone(),
        c,
        origin,
    }
}

/// The address of a version from before a move.
fn earlier_address(version: &Change) -> Option<ScrollAddress> {
    let coordinate = Coordinate::from_key(&version.coordinate).ok()?;
    Some(ScrollAddress { phext: version.phext.clone(), coordinate })
}

/// A part of the text of a version.
#[derive(Clone)]
pub struct Part {
    /// Where the version is stored.
    pub address: ScrollAddress,
    pub version: Change,
    pub text: Bytes,
    /// Number of parts of the text, at least 1.
    pub parts: u32,
}

/// A version with its text.
pub struct CompleteVersion {
    pub version: Change,
    pub text: Bytes,
}

/// A page of the versions and deletions before revision `before`, newest first. If `before` is 0,
/// the page begins with the newest. A `limit` of 0 means the maximum. Versions from before a move
/// include their previous address.
pub async fn list(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    before: u64,
    limit: u32,
) -> Result<VersionsReply, ApiError> {
    let limit = if limit == 0 { VERSIONS_MAX as u32 } else { limit };
    let (phext, coordinate) = (address.phext.clone(), address.key());
    let list = ListVersions { phext, coordinate, before, limit, moves_until: Some(u64::MAX) };
    moves::page(call, caller, list).await
}

/// Whether the history has the version that the change with this revision has replaced or deleted.
pub async fn can_undo(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    revision: u64,
) -> bool {
    let page = list(call, caller, address, revision, 1).await.unwrap_or_default();
    page.versions.first().is_some_and(|it| it.kind() != ChangeKind::ChangeDelete && !it.is_dropped)
}

/// A page of the versions at one address. It can exceed the limit if the shard pauses among erased
/// versions.
pub(super) async fn list_at(
    call: &Call<'_>,
    caller: &Caller,
    mut list: ListVersions,
) -> Result<VersionsReply, ApiError> {
    let mut page = VersionsReply::default();
    loop {
        let reply = ask(call, caller, read_request::Kind::Versions(list.clone())).await?;
        let Some(read_reply::Kind::Versions(mut part)) = reply else {
            return Err(ApiError::InvalidReply);
        };
        page.versions.append(&mut part.versions);
        page.origins.append(&mut part.origins);
        page.erased.append(&mut part.erased);
        match page.erased.last() {
            Some(&oldest) if part.is_paused && page.versions.len() <= list.limit as usize => {
                list.before = oldest;
            }
            _ => {
                let more = part.more || part.is_paused;
                return Ok(VersionsReply { more, origin: part.origin, ..page });
            }
        }
    }
}

/// The text at the requested revision or time. A file is an error.
pub async fn find(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    follows_moves: bool,
) -> Result<CompleteVersion, ApiError> {
    let at = past::parse(call, caller, "at", call.query.get("at").unwrap_or_default()).await?;
    let first = if follows_moves {
        part(call, caller, address, at, 0).await?
    } else {
        part_at(call, caller, address, at, 0).await?
    };
    if first.version.media_type().is_some() {
        return Err(ApiError::IsFile);
    }
    complete(call, caller, first).await
}

/// Reads the other parts of a text or a file.
pub async fn complete(
    call: &Call<'_>,
    caller: &Caller,
    first: Part,
) -> Result<CompleteVersion, ApiError> {
    let Part { address, version, text, parts } = first;
    if parts <= 1 {
        return Ok(CompleteVersion { version, text });
    }
    let share = call.app.budget.text(caller.owner(), version.length).await?;
    let (coordinate, revision, length) = (address.key(), version.revision, version.length);
    let scroll =
        Scroll { coordinate, revision, length, parts, text: Some(text), ..Scroll::default() };
    let Some(text) = Source::new(call, caller)?.text(&address.phext, &scroll).await? else {
        let (coordinate, at) = (address.coordinate.to_string(), printed(At::Revision(revision)));
        return Err(HistoryError::VersionDropped { coordinate, at }.into());
    };
    Ok(CompleteVersion { version, text: share.attach(text) })
}

/// A part of the text that a scroll had at a revision or time. A version from before a move is
/// found only by its exact revision.
///
/// # Errors
/// If there was no text, or if the history does not have it any more.
pub async fn part(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    at: At,
    part: u32,
) -> Result<Part, ApiError> {
    let found = part_at(call, caller, address, at, part).await;
    let At::Revision(revision) = at else { return found };
    if !found.as_ref().is_err_and(HistoryError::is_missing_version) {
        return found;
    }
    let page = list(call, caller, address, revision.saturating_add(1), 1).await?;
    let has_text = |it: &&Change| it.revision == revision && it.kind() != ChangeKind::ChangeDelete;
    match page.versions.first().filter(has_text).and_then(earlier_address) {
        Some(earlier) => part_at(call, caller, &earlier, at, part).await,
        None => found,
    }
}

/// A part of the text that was at an address.
async fn part_at(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    at: At,
    part: u32,
) -> Result<Part, ApiError> {
    let (phext, coordinate) = (address.phext.clone(), address.key());
    let get = GetVersion { phext, coordinate, at: Some(at), part };
    let kind = read_request::Kind::Version(get);
    let Some(read_reply::Kind::Version(reply)) = ask(call, caller, kind).await? else {
        return Err(ApiError::InvalidReply);
    };
    let VersionReply { version, text, parts, dropped } = *reply;
    // The first part pinned the revision. The history may drop that version, but never changes it.
    let version = version.filter(|found| part == 0 || at == At::Revision(found.revision));
    version.map(|version| Part { address: address.clone(), version, text, parts }).ok_or_else(
        || {
            let (coordinate, moment) = (address.coordinate.to_string(), printed(at));
            if dropped || part > 0 {
                HistoryError::VersionDropped { coordinate, at: moment }.into()
            } else {
                HistoryError::NoVersion { coordinate, at: moment }.into()
            }
        },
    )
}

/// Asks the leader of the shard. Another replica may lack the version or have an older one.
async fn ask(
    call: &Call<'_>,
    caller: &Caller,
    kind: read_request::Kind,
) -> Result<Option<read_reply::Kind>, ForwardError> {
    let tenant = caller.tenant.clone();
    let request = ReadRequest { tenant, kind: Some(kind), files: true, ..ReadRequest::default() };
    Ok(call.app.forward.read(caller.shard, request).await?.kind)
}

/// Rejects `at` at an endpoint that returns only the present state. Such endpoints ignore other
/// unknown parameters, but if they ignored `at`, the client would mistake the response for an
/// earlier state.
pub fn reject_moment(query: &Query<'_>) -> Result<(), ApiError> {
    if query.get("at").is_none_or(str::is_empty) {
        return Ok(());
    }
    let expected = "omitted here: read, select, list, get, json-export and batch take it";
    Err(ApiError::BadParameter { field: "at", expected })
}

/// Checks only the syntax of a revision, time or age. [`past::parse`] gives a moment to read at.
pub fn moment(field: &'static str, given: &str) -> Result<At, ApiError> {
    let expected = "a revision, like 17, or a time, like 2026-01-02T03:04:05Z, or an age, like 10m";
    if let Ok(revision) = given.parse() {
        return Ok(At::Revision(revision));
    }
    if let Some(seconds) = parse_period(given) {
        return Ok(At::TimeMs(date::now_ms().saturating_sub(seconds.saturating_mul(1_000))));
    }
    // In a query, the + of an offset is a space unless it is escaped.
    let time = date::parse_rfc3339(&given.replace(' ', "+"));
    time.map(At::TimeMs).ok_or(ApiError::BadParameter { field, expected })
}

fn printed(at: At) -> String {
    match at {
        At::Revision(revision) => format!("revision {revision}"),
        At::TimeMs(ms) => date::rfc3339(ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_a_revision_or_a_time() {
        let parse = |query: &str| {
            moment("at", Query::parse(Some(query)).unwrap().get("at").unwrap_or_default()).ok()
        };
        let (before, age, after) = (date::now_ms(), parse("at=10m"), date::now_ms());
        assert!(matches!(age, Some(At::TimeMs(ms)) if (before..=after).contains(&(ms + 600_000))));
        assert_eq!(parse("at=17"), Some(At::Revision(17)));
        for time in ["1970-01-01T01:00:01Z", "1970-01-01T02:00:01+01:00"] {
            assert_eq!(parse(&format!("at={time}")), Some(At::TimeMs(3_601_000)), "{time}");
        }
        for bad in ["", "at=", "at=-1", "at=yesterday", "at=1970-01-01"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
