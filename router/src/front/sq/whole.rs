//! Endpoints for a whole phext: its text, table of contents, size, checksum and JSON form, the
//! difference from a list of checksums, and queries. Responses are made page by page. The size of a
//! text is known before its first byte is sent.

mod delta;
mod fetch;
mod listing;
mod measure;
mod query;
pub(crate) mod text;
mod toc_modes;

use ranch_api::phext::{
    ExportedScroll, FetchedScroll, KnownScroll, QueriedScroll, ScrollHash, Seed,
};
use ranch_proto::phext::checksum_hex;
use ranch_proto::schema::{PhextSize, ScanScrolls, Scroll};
use ranch_proto::{Coordinate, hex};

use crate::describe::{
    self, Description, P, S, SCROLL, STALE, json, query as parameter, reply, text as plain,
};
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::body::Incoming;
use crate::http::response::{self, JSON, Response, TEXT};
use crate::notes::Notes;
use crate::notes::history;
use crate::notes::pages::{self, Pages};
use crate::notes::past::AS_OF;
use crate::notes::scrolls;
use crate::notes::source::Source;

/// The phext, for an endpoint that cannot read the past.
fn current_phext(call: &Call<'_>) -> Result<String, ApiError> {
    let phext = scrolls::phext(call.query)?;
    history::reject_moment(call.query)?;
    Ok(phext)
}

/// Lines of the form `* C: first line`, with `...` where more follows.
pub async fn toc(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let mode = call.query.get("mode");
    // With a `mode`, the parameter `at` is a partial coordinate, not a moment.
    let phext = if mode.is_some() { scrolls::phext(call.query)? } else { current_phext(call)? };
    let mode = mode.unwrap_or_default().trim().to_ascii_lowercase();
    if !matches!(mode.as_str(), "" | "full") {
        return toc_modes::respond(call, caller, phext, &mode).await;
    }
    let scan = ScanScrolls { phext, whole_lines: true, ..ScanScrolls::default() };
    // SQ shows an empty phext as a single empty scroll.
    let tail = |count, _| match count {
        0 => format!("* {}: \n", Coordinate::ORIGIN),
        _ => String::new(),
    };
    let line = |scroll: &Scroll, coordinate: String, out: &mut Output| {
        if !scroll.is_file() {
            out.extend_from_slice(format!("* {coordinate}: ").as_bytes());
            match &scroll.text {
                Some(long_line) => out.text(long_line.clone()),
                None => out.extend_from_slice(scroll.first_line.as_bytes()),
            }
            out.extend_from_slice(if scroll.more_lines { b"...\n" } else { b"\n" });
        }
        Ok(())
    };
    pages::respond(Pages::new(call, caller, scan, None)?, TEXT, String::new(), line, tail).await
}

pub async fn json_export(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let phext = scrolls::phext(call.query)?;
    let scan = ScanScrolls { phext, texts: true, ..ScanScrolls::default() };
    let pages = Source::as_of(call, caller).await?.pages(scan, None);
    let element = |scroll: &Scroll, coordinate: String, out: &mut Output| {
        write_text("coord", &coordinate, Some(scroll), out)
    };
    pages::respond(pages, JSON, "[".to_owned(), element, |_, _| "]".to_owned()).await
}

/// Writes `{"NAME":"COORDINATE","scroll":"TEXT"}`. A missing scroll has an empty text.
fn write_text(
    name: &str,
    coordinate: &str,
    scroll: Option<&Scroll>,
    out: &mut Output,
) -> Result<(), ForwardError> {
    let coordinate = serde_json::Value::from(coordinate);
    out.extend_from_slice(format!(r#"{{"{name}":{coordinate},"scroll":"#).as_bytes());
    out.json_string(scroll.and_then(|scroll| scroll.text.as_ref()))?;
    out.push(b'}');
    Ok(())
}

/// The checksum of every scroll, which clients compare with the texts that they have.
pub async fn seed(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let phext = current_phext(call)?;
    let scan = ScanScrolls { phext, hashes: Some(true), ..ScanScrolls::default() };
    let head = r#"{"algorithm":"xxh3_128","hashes":["#.to_owned();
    let element = |scroll: &Scroll, coordinate: String, out: &mut Output| {
        out.json(&ScrollHash { coordinate, hash: hex::encode(&scroll.hash) })
    };
    let tail = |count, _| format!(r#"],"scrolls":{count}}}"#);
    pages::respond(Pages::new(call, caller, scan, None)?, JSON, head, element, tail).await
}

pub async fn delta(call: &Call<'_>, caller: &Caller, body: Incoming) -> Result<Response, ApiError> {
    delta::respond(call, caller, current_phext(call)?, body).await
}

pub async fn query(call: &Call<'_>, caller: &Caller, body: Incoming) -> Result<Response, ApiError> {
    query::respond(call, caller, current_phext(call)?, body).await
}

pub async fn fetch(call: &Call<'_>, caller: &Caller, body: Incoming) -> Result<Response, ApiError> {
    fetch::respond(call, caller, current_phext(call)?, body).await
}

pub async fn get(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let phext = scrolls::phext(call.query)?;
    Ok(text::open(call, caller, phext).await?.into_response())
}

pub async fn checksum(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
) -> Result<Response, ApiError> {
    let phext = current_phext(call)?;
    let (checksum, applied) = measure::checksum(call, caller, notes, &phext).await?;
    let mut response = response::text(checksum_hex(checksum.value));
    text::mark_omitted(&mut response, checksum.omitted);
    response::mark_stale(&mut response, applied);
    Ok(response)
}

/// The pattern of the coordinates that begin with these components.
fn pattern_of<T: ToString>(components: impl IntoIterator<Item = T>) -> String {
    let mut pattern = String::new();
    for (index, component) in components.into_iter().enumerate() {
        match index {
            0 => {}
            3 | 6 => pattern.push('/'),
            _ => pattern.push('.'),
        }
        pattern.push_str(&component.to_string());
    }
    pattern
}

pub async fn status(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let phext = current_phext(call)?;
    let (PhextSize { scrolls: count, bytes, .. }, applied) =
        measure::size_of_text(&Source::new(call, caller)?, &phext).await?;
    let mut response = response::text(format!(
        "Hosting: {phext}.phext\nConnection ID: {}\nPhext Size: {bytes}\nScrolls: {count}",
        call.connection
    ));
    response::mark_stale(&mut response, applied);
    Ok(response)
}

pub const GET: Description =
    Description::new("Read a phext as text", &[P, AS_OF, STALE], &[plain("The phext text.")]);

pub const TOC: Description = Description::new(
    "Show the table of contents",
    &[
        P,
        parameter(
            "mode",
            r#"{"type":"string","enum":["full","children","summary","scrolls","matches"]}"#,
            "What to show of the phext (default: `full`).",
        ),
        parameter("at", describe::STRING, "The first components, such as `1.1.2/3`."),
        parameter("step", describe::NUMBER, "For `children`: components to group by, 1 or 3."),
        parameter("scale", describe::NUMBER, "For `matches`: 9, 6 or, for the last three, 3."),
        STALE,
    ],
    &[reply(
        200,
        &[("text/plain", describe::TEXT_OR_JSON), ("application/json", describe::OBJECT)],
        "`* C: first line`; JSON with a mode other than `full`.",
    )],
);

pub const CHECKSUM: Description = Description::new(
    "Calculate the XXH3-128 of the phext text",
    &[P, STALE],
    &[plain("32 hex digits.")],
);

pub const STATUS: Description =
    Description::new("Show the number and size of scrolls", &[P, STALE], &[plain("Four lines.")]);

pub const JSON_EXPORT: Description = Description::new(
    "Read all scrolls as JSON",
    &[P, AS_OF, STALE],
    &[json::<Vec<ExportedScroll>>(200, "Scrolls, in order.")],
);

pub const SEED: Description = Description::new(
    "List the checksums of all scrolls",
    &[P, STALE],
    &[json::<Seed>(200, "Checksums, in order.")],
);

pub const FETCH_ONE: Description = Description::new(
    "Read a scroll unless the client has it",
    &[
        P,
        parameter("c", describe::STRING, "The coordinate."),
        parameter("h", describe::STRING, "The checksum of the client's text."),
        parameter("has", describe::STRING, "`1` if the client has the text."),
        STALE,
    ],
    &[json::<FetchedScroll>(200, "The scroll, or that it is unchanged.")],
);

pub const FETCH_MANY: Description = Description::new(
    "Read the scrolls that the client lacks",
    &[P, STALE],
    &[json::<Vec<FetchedScroll>>(200, "The same for each scroll.")],
)
.with_json::<Vec<KnownScroll>>();

pub const DELTA: Description = Description::new(
    "Compare with a list",
    &[P, S, STALE],
    &[plain("Phext text of the scrolls that differ.")],
)
.with_body(SCROLL);

pub const QUERY: Description = Description::new(
    "Read a range and a set",
    &[
        P,
        parameter("from", describe::STRING, "First coordinate of a range."),
        parameter("to", describe::STRING, "Last coordinate of the range."),
        parameter("set", describe::STRING, "Coordinates separated by commas; if absent, the body."),
        parameter("limit", describe::NUMBER, "Maximum results."),
        STALE,
    ],
    &[json::<Vec<QueriedScroll>>(200, "The scrolls, in order.")],
)
.with_body(SCROLL);
