//! Conditional requests (RFC 9110, section 13). The entity tag of a scroll is its revision.
//!
//! A precondition is either evaluated or rejected. The exceptions are those that the RFC tells a
//! server to ignore, and that protect no data: `If-Modified-Since` where there is no date to
//! compare, and `If-Range` where there is no range.
//!
//! The dispatcher rejects preconditions unless the route declares that it handles them. The shard
//! checks the revision in the same step as the write.

use core::fmt::NumBuffer;

use http::header::{
    HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH,
    IF_UNMODIFIED_SINCE,
};

use crate::forwarding::{ApiError, Call, Caller};
use crate::http::date;
use crate::http::entity_tag::EntityTag;
use crate::notes::history;
use crate::notes::scrolls::ScrollAddress;

/// No scroll has this revision.
pub const NO_REVISION: u64 = u64::MAX;
/// Maximum revisions in a condition. Each may cost a round trip to the shard.
const REVISIONS_MAX: usize = 16;

const BAD_IF_MATCH: ApiError =
    ApiError::BadParameter { field: "If-Match", expected: "one revision, like \"42\" or 42" };
const BAD_IF_NONE_MATCH: ApiError =
    ApiError::BadParameter { field: "If-None-Match", expected: "* (the scroll must be absent)" };
/// Only an intact history can tell the versions of one second apart, and a new leader's clock may
/// be behind. So a date could let a write replace a version that its client has not seen.
const DATE_IN_A_WRITE: ApiError = ApiError::BadParameter {
    field: "If-Unmodified-Since",
    expected: "replaced by If-Match with the ETag: a scroll can change twice within a second",
};

/// The further revisions that a write accepts. A shard compares a single revision, atomically with
/// the write. If it finds one of these instead, the router sends the write again with that one.
#[derive(Debug, PartialEq, Eq)]
pub enum Alternatives {
    None,
    /// The other revisions in `If-Match`.
    Listed(Vec<u64>),
    /// `If-Match: *`
    AnyScroll,
}

impl Alternatives {
    /// Whether the condition also holds at this revision, which is 0 if there is no scroll.
    pub fn accept(&self, revision: u64) -> bool {
        match self {
            Self::None => false,
            Self::Listed(revisions) => revisions.contains(&revision),
            Self::AnyScroll => revision != 0,
        }
    }

    /// The bytes that distinguish requests under one idempotency key. Shards store their hash, so
    /// they must not change between versions.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::None => Vec::new(),
            Self::Listed(revisions) => revisions.iter().flat_map(|it| it.to_be_bytes()).collect(),
            Self::AnyScroll => b"*".to_vec(),
        }
    }
}

/// A revision as an entity tag: `"42"`.
pub fn etag(revision: u64) -> HeaderValue {
    // Digits and quotes are always valid in a header.
    HeaderValue::from_maybe_shared(
        ["\"", revision.format_into(&mut NumBuffer::new()), "\""].concat(),
    )
    .unwrap_or(HeaderValue::from_static(""))
}

/// The revision that a write first asks the shard for, and its alternatives. 0 means that the
/// scroll must not exist.
///
/// # Errors
/// [`ApiError::BadParameter`] for a malformed or unsupported condition.
pub fn for_write(headers: &HeaderMap) -> Result<(Option<u64>, Alternatives), ApiError> {
    let has_none_match = headers.contains_key(IF_NONE_MATCH);
    if headers.contains_key(IF_MATCH) {
        // `If-Match` overrides `If-Unmodified-Since` (section 13.1.4).
        let (first, alternatives) = if_match(headers)?;
        return if has_none_match {
            Err(BAD_IF_NONE_MATCH)
        } else {
            Ok((Some(first), alternatives))
        };
    }
    if headers.contains_key(IF_UNMODIFIED_SINCE) {
        return Err(DATE_IN_A_WRITE);
    }
    if has_none_match && !is_wildcard(headers, IF_NONE_MATCH) {
        return Err(BAD_IF_NONE_MATCH);
    }
    Ok((has_none_match.then_some(0), Alternatives::None))
}

fn if_match(headers: &HeaderMap) -> Result<(u64, Alternatives), ApiError> {
    if is_wildcard(headers, IF_MATCH) {
        return Ok((NO_REVISION, Alternatives::AnyScroll));
    }
    let revisions = EntityTag::list(headers, IF_MATCH).map(|tag| match tag {
        EntityTag::Quoted(opaque) => Some(revision(opaque).unwrap_or(NO_REVISION)),
        EntityTag::Bare(digits) => revision(digits),
        EntityTag::Any => None,
    });
    let revisions: Option<Vec<u64>> = revisions.take(REVISIONS_MAX + 1).collect();
    let mut revisions = revisions.filter(|all| all.len() <= REVISIONS_MAX).ok_or(BAD_IF_MATCH)?;
    revisions.reverse();
    let first = revisions.pop().ok_or(BAD_IF_MATCH)?;
    Ok((
        first,
        if revisions.is_empty() { Alternatives::None } else { Alternatives::Listed(revisions) },
    ))
}

/// Evaluates the preconditions of a read in the order of section 13.2.2, for the version that the
/// response describes. Returns whether the response is 304.
///
/// # Errors
/// [`ApiError::Changed`] if `If-Match` or `If-Unmodified-Since` does not hold.
pub async fn is_not_modified(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    revision: u64,
    modified_ms: u64,
) -> Result<bool, ApiError> {
    let headers = call.headers;
    let has_changed =
        |since_s| Box::pin(has_changed(call, caller, address, revision, modified_ms, since_s));
    let is_other = if headers.contains_key(IF_MATCH) {
        !lists(headers, IF_MATCH, revision)
    } else if let Some(since_s) = seconds(headers, IF_UNMODIFIED_SINCE) {
        has_changed(since_s).await?
    } else {
        false
    };
    if is_other {
        return Err(ApiError::Changed { found: revision });
    }
    if headers.contains_key(IF_NONE_MATCH) {
        return Ok(lists(headers, IF_NONE_MATCH, revision));
    }
    let Some(since_s) = seconds(headers, IF_MODIFIED_SINCE) else { return Ok(false) };
    Ok(!has_changed(since_s).await?)
}

/// Whether a version is newer than the one that a client knows by its date. If the history has an
/// earlier change in the same second, the client may mean that one.
async fn has_changed(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    revision: u64,
    modified_ms: u64,
    since_s: u64,
) -> Result<bool, ApiError> {
    if modified_ms / 1000 != since_s {
        return Ok(modified_ms / 1000 > since_s);
    }
    let earlier = history::list(call, caller, address, revision, 1).await?.versions;
    Ok(earlier.first().is_some_and(|previous| previous.modified_ms / 1000 >= since_s))
}

/// Rejects the preconditions of a request whose target has neither an entity tag nor a date.
/// `is_safe` says that the request is a GET or HEAD that only reads. It may then have the
/// conditions that hold for every such target: `If-Match: *`, and tags in `If-None-Match`.
pub fn reject(headers: &HeaderMap, is_safe: bool) -> Result<(), ApiError> {
    let is_unsupported = if is_safe {
        (headers.contains_key(IF_MATCH) && !is_wildcard(headers, IF_MATCH))
            || EntityTag::list(headers, IF_NONE_MATCH).any(|tag| tag == EntityTag::Any)
    } else {
        headers.contains_key(IF_MATCH) || headers.contains_key(IF_NONE_MATCH)
    };
    let field = if is_unsupported {
        "If-Match or If-None-Match"
    } else if headers.contains_key(IF_UNMODIFIED_SINCE) {
        "If-Unmodified-Since"
    } else {
        return Ok(());
    };
    let expected = if is_safe {
        "omitted: only read/ and files/ support it"
    } else {
        "omitted: it applies to a single scroll"
    };
    Err(ApiError::BadParameter { field, expected })
}

/// Whether a header has `*`, and no tag.
fn is_wildcard(headers: &HeaderMap, name: HeaderName) -> bool {
    let mut tags = EntityTag::list(headers, name).peekable();
    tags.peek().is_some() && tags.all(|tag| tag == EntityTag::Any)
}

fn lists(headers: &HeaderMap, name: HeaderName, current: u64) -> bool {
    EntityTag::list(headers, name).any(|tag| match tag {
        EntityTag::Any => true,
        EntityTag::Quoted(opaque) | EntityTag::Bare(opaque) => revision(opaque) == Some(current),
    })
}

fn revision(opaque: &str) -> Option<u64> {
    opaque.parse().ok().filter(|_| opaque.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The date in a header, in seconds since the Unix epoch. The RFC requires a server to ignore
/// anything but one valid date.
fn seconds(headers: &HeaderMap, name: HeaderName) -> Option<u64> {
    let mut lines = headers.get_all(name).into_iter();
    let only = lines.next().filter(|_| lines.next().is_none())?;
    date::parse_http(only.to_str().ok()?).map(|ms| ms / 1000)
}
