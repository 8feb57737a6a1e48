//! Earlier states of a tenant: the parameters `at` and `until`.
//!
//! A time is converted to a revision once. All pages are then read at this revision, so they show
//! one state while the tenant keeps changing.
//!
//! Shards read a future revision as the present. But such a number is usually a Unix time or a
//! date, so every moment from a client passes [`check_reached`] first.

use bytes::Bytes;
use ranch_api::ranges::Effect;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{Difference, ListChanges, ResolveMoment, read_reply, read_request};

use crate::describe::{Parameter, query};
use crate::forwarding::request::params::Query;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::date;
use crate::notes::error::HistoryError;
use crate::notes::scrolls;
use crate::notes::source::Source;
use crate::notes::{history, pages, watcher};

/// Maximum lead of a client's clock over the router's, in milliseconds.
const CLOCK_LEAD_MS_MAX: u64 = 300_000;

impl Source {
    /// A reader for the tenant's state at the moment in `at`, or for its current state if there is
    /// no `at`.
    pub async fn as_of(call: &Call<'_>, caller: &Caller) -> Result<Self, ApiError> {
        let source = Self::new(call, caller)?;
        let Some(moment) = moment(call, caller).await? else { return Ok(source) };
        let revision = source.resolve(moment).await?.ok_or(ForwardError::HistoryDropped)?;
        Ok(source.pinned(revision))
    }

    /// The tenant's revision at a moment; `None` if the history does not reach back to it.
    pub async fn resolve(&self, at: At) -> Result<Option<u64>, ForwardError> {
        let moment = match at {
            At::Revision(revision) => ResolveMoment { revision, time_ms: None },
            At::TimeMs(time_ms) => ResolveMoment { revision: 0, time_ms: Some(time_ms) },
        };
        // A replica that lags would answer with its own last revision.
        let leader = self.clone().pinned(0);
        match leader.ask(read_request::Kind::Moment(moment)).await {
            Ok((Some(read_reply::Kind::Revision(revision)), _)) => Ok(Some(revision)),
            Ok(_) => Err(ForwardError::InvalidReply),
            Err(ForwardError::HistoryDropped) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The moment in `at`, if there is one.
pub async fn moment(call: &Call<'_>, caller: &Caller) -> Result<Option<At>, ApiError> {
    let Some(given) = call.query.get("at").filter(|at| !at.is_empty()) else { return Ok(None) };
    parse(call, caller, "at", given).await.map(Some)
}

/// Parses the revision, time or age in the parameter `field`, and refuses a future revision.
pub async fn parse(
    call: &Call<'_>,
    caller: &Caller,
    field: &'static str,
    given: &str,
) -> Result<At, ApiError> {
    let at = history::moment(field, given)?;
    if let At::Revision(revision) = at {
        Box::pin(check_reached(call, caller, field, revision)).await?;
    }
    Ok(at)
}

/// Refuses a restore to a future time, which would change nothing. Such a time is usually a local
/// time without its offset.
pub fn check_restorable(at: At) -> Result<(), ApiError> {
    if matches!(at, At::TimeMs(ms) if ms > date::now_ms().saturating_add(CLOCK_LEAD_MS_MAX)) {
        let expected = "in the past: check the time's offset from UTC, or write an age like 10m";
        return Err(ApiError::BadParameter { field: "at", expected });
    }
    Ok(())
}

/// Refuses a revision that the tenant has not reached. The leader decides even for a stale read,
/// because only it knows every revision that a client may have received.
pub async fn check_reached(
    call: &Call<'_>,
    caller: &Caller,
    field: &'static str,
    revision: u64,
) -> Result<(), ApiError> {
    // The reply has no changes. With `marks_unfinished`, the read does not wait for a job.
    let request =
        ListChanges { after: u64::MAX, limit: 1, marks_unfinished: true, ..ListChanges::default() };
    let last = watcher::read_changes(call.app, caller, request).await?.revision;
    if revision > last {
        Err(HistoryError::FutureRevision { field, revision, last }.into())
    } else {
        Ok(())
    }
}

/// The phext in `p`; empty for `*`, which stands for all phexts.
pub fn phext_or_all(query: &Query<'_>) -> Result<String, ApiError> {
    if query.get("p") == Some("*") { Ok(String::new()) } else { scrolls::phext(query) }
}

pub fn effect(scroll: &Difference) -> Effect {
    match (scroll.before, scroll.after) {
        (None, _) => Effect::Created,
        (_, None) => Effect::Deleted,
        _ => Effect::Replaced,
    }
}

/// Prints an encoded coordinate from a shard.
pub fn printed(coordinate: &Bytes) -> Result<String, ForwardError> {
    Ok(pages::decode(coordinate)?.to_string())
}

pub const MOMENT: &str = r#"{"type":"string","examples":["17","2026-01-02T03:04:05Z","10m"]}"#;
pub const AS_OF: Parameter = query("at", MOMENT, "Read as of this revision, time or age.");
