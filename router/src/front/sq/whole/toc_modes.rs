//! `toc?mode=`: parts of a table of contents as JSON, for clients that show a phext level by level.
//! They contain only numeric coordinates.
//!
//! | mode | answer |
//! |---|---|
//! | `children` | the next component, or the next three with `step=3`, with scrolls and bytes |
//! | `summary` | scrolls and bytes |
//! | `scrolls` | coordinates and bytes |
//! | `matches` | the same for scrolls whose components equal `at`; `scale` is their number |
//!
//! `at` has the first components, or for `matches` with `scale=3` the last three.

use http::StatusCode;
use ranch_platform::shares::Share;
use ranch_proto::Coordinate;
use ranch_proto::schema::measure_phext::Subject;
use ranch_proto::schema::{CountScrolls, ScanScrolls, Scroll, ScrollCount};
use serde::Serialize;
use serde_json::json;

use super::measure::measure;
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::front::sq::error::SqError;
use crate::http::response::{self, JSON, Response};
use crate::notes::pages::{self, Pages};
use crate::notes::scroll_counts;
use crate::notes::source::Source;

/// Components of a coordinate.
const COMPONENTS: usize = 9;
/// Maximum children in a response.
const CHILDREN_MAX: usize = 100_000;

#[derive(Serialize)]
struct Children<'a> {
    mode: &'a str,
    at: &'a [u64],
    step: usize,
    #[serde(rename = "children")]
    list: Vec<Child<'a>>,
}

#[derive(Serialize)]
struct Child<'a> {
    value: &'a [u32],
    scrolls: u64,
    bytes: u64,
}

/// Answers `toc?mode=…`. The caller handles an empty mode and `full`.
pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    phext: String,
    mode: &str,
) -> Result<Response, ApiError> {
    let at = components(call.query.get("at").unwrap_or_default())?;
    let parse_choice = |name, default, allowed: &[usize], expected| {
        let given = call.query.get(name).map(str::trim).filter(|text| !text.is_empty());
        let number = given.map_or(Some(default), |text| text.parse().ok());
        let number = number.filter(|number| allowed.contains(number));
        number.ok_or(ApiError::BadParameter { field: name, expected })
    };
    match mode {
        "summary" => {
            let (scrolls, bytes) = summary(call, caller, phext, &at).await?;
            let summary = json!({"mode": mode, "at": at, "scrolls": scrolls, "bytes": bytes});
            Ok(response::json(StatusCode::OK, &summary))
        }
        "children" => {
            let step = parse_choice("step", 1, &[1, 3], "1 or 3")?;
            let depth = at.len() + step;
            if depth > COMPONENTS {
                let expected = "at most 9 components together with step";
                return Err(ApiError::BadParameter { field: "at", expected });
            }
            let (counts, share) = counts(call, caller, phext, &at, depth).await?;
            let children = counts.iter().map(|(coordinate, count)| Child {
                value: &coordinate[at.len()..depth],
                scrolls: count.scrolls,
                bytes: count.bytes,
            });
            let children = Children { mode, at: &at, step, list: children.collect() };
            let mut response = response::json(StatusCode::OK, &children);
            response.body_mut().hold(share);
            Ok(response)
        }
        "scrolls" => list(call, caller, phext, pattern(&at), mode, &at, None).await,
        "matches" => {
            let scale = parse_choice("scale", at.len(), &[3, 6, 9], "3, 6 or 9")?;
            if scale != at.len() {
                let expected = "as many components as scale says";
                return Err(ApiError::BadParameter { field: "at", expected });
            }
            let mut pattern = pattern(&at);
            if scale == 3 {
                pattern = pattern.map(|end| format!("*/*/{end}"));
            }
            list(call, caller, phext, pattern, mode, &at, Some(scale)).await
        }
        _ => Err(ApiError::BadParameter {
            field: "mode",
            expected: "full, children, summary, scrolls or matches",
        }),
    }
}

/// Parses the beginning of a coordinate.
fn components(text: &str) -> Result<Vec<u64>, ApiError> {
    let bad = ApiError::BadParameter { field: "at", expected: "up to 9 numbers like 1.1.2/3.5" };
    let parts = text.split(['/', ';', '.']).map(str::trim).filter(|part| !part.is_empty());
    let numbers: Result<Vec<u64>, _> = parts.map(str::parse).collect();
    numbers.ok().filter(|numbers| numbers.len() <= COMPONENTS).ok_or(bad)
}

/// The pattern of coordinates that begin like this; `None` if no coordinate can.
fn pattern(at: &[u64]) -> Option<String> {
    let is_valid = |component: &u64| (1..=u32::MAX.into()).contains(component);
    at.iter().all(is_valid).then(|| super::pattern_of(at))
}

/// The number and the bytes of the scrolls below `at`.
async fn summary(
    call: &Call<'_>,
    caller: &Caller,
    phext: String,
    at: &[u64],
) -> Result<(u64, u64), ApiError> {
    if pattern(at).is_none() {
        return Ok((0, 0));
    }
    let source = Source::new(call, caller)?;
    let prefix = at.iter().map(|component| *component as u32).collect();
    let (size, _) = measure(&source, &phext, Subject::Numeric, prefix).await?;
    Ok((size.scrolls, size.bytes))
}

/// Counts the scrolls below `at`, grouped by their first components. Each count includes one
/// coordinate of its group.
async fn counts(
    call: &Call<'_>,
    caller: &Caller,
    phext: String,
    at: &[u64],
    components: usize,
) -> Result<(Vec<([u32; COMPONENTS], ScrollCount)>, Share), ApiError> {
    let Some(pattern) = pattern(at) else {
        return Ok((Vec::new(), call.app.budget.empty_text(caller.owner())));
    };
    let components = components as u32;
    let request = CountScrolls { phext, pattern, components, ..CountScrolls::default() };
    let source = Source::new(call, caller)?;
    let counts = scroll_counts::count(&source, request, CHILDREN_MAX).await?;
    if counts.next.is_some() {
        let reason = format!("there are more than {CHILDREN_MAX} children; name more components");
        return Err(SqError::BadQuery { reason }.into());
    }
    let numeric = counts.list.into_iter().filter_map(|count| {
        match Coordinate::from_key(&count.last).map(|last| last.numeric()) {
            Ok(Some(coordinate)) => Some(Ok((coordinate, count))),
            Ok(None) => None,
            Err(_) => Some(Err(ForwardError::InvalidReply.into())),
        }
    });
    Ok((numeric.collect::<Result<_, ApiError>>()?, counts.share))
}

/// `{"mode":"scrolls","at":[…],"scrolls":[{"coord":"…","bytes":N},…],"count":N}`.
async fn list(
    call: &Call<'_>,
    caller: &Caller,
    phext: String,
    pattern: Option<String>,
    mode: &str,
    at: &[u64],
    scale: Option<usize>,
) -> Result<Response, ApiError> {
    let limit = pattern.is_none().then_some(0);
    let pattern = pattern.unwrap_or_default();
    let scan = ScanScrolls { phext, pattern, numeric_only: true, ..ScanScrolls::default() };
    let scale = scale.map_or_default(|scale| format!(r#""scale":{scale},"#));
    let head = format!(r#"{{"mode":"{mode}",{scale}"at":{},"{mode}":["#, json!(at));
    let element = |scroll: &Scroll, coordinate: String, out: &mut Output| {
        let element = format!(r#"{{"coord":"{coordinate}","bytes":{}}}"#, scroll.length);
        out.extend_from_slice(element.as_bytes());
        Ok(())
    };
    let tail = |count, _| format!(r#"],"count":{count}}}"#);
    pages::respond(Pages::new(call, caller, scan, limit)?, JSON, head, element, tail).await
}
