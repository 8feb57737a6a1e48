//! Endpoints that change many scrolls: `move`, `moves`, `copy`, the recursive forms of `delete`
//! and `restore`, and the erasure of a history. Each makes an [`Operation`].

use http::StatusCode;
use http::header::HeaderValue;
use ranch_api::batch::BATCH_BYTES;
use ranch_api::ranges::{Moves, RangeReport};
use ranch_proto::phext::PhextName;

use crate::describe::{
    AT, Description, FLAG, IDEMPOTENCY_KEY, P, Parameter, Reply, STRING, json, query,
};
use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::request::params::{Query, path_argument};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::body::Incoming;
use crate::http::response::{self, Response};
use crate::notes::scrolls::{self, REVISION};
use crate::notes::steps::{Operation, Transfer};
use crate::notes::{past, preconditions};

/// A list of moves fits into one log entry. Short addresses take several times their bytes.
const MOVES_LIMIT: BodyLimit = BodyLimit { bytes: BATCH_BYTES as u64, memory: |bytes| 16 * bytes };

/// `move` and `copy`.
pub async fn transfer(
    call: &Call<'_>,
    caller: &Caller,
    transfer: Transfer,
) -> Result<Response, ApiError> {
    let phext = scrolls::phext(call.query)?;
    let given = |name| call.query.get(name).filter(|value| !value.is_empty());
    let to_phext = given("to_p").map(PhextName::parse).transpose()?.map(PhextName::into_string);
    // An empty `from` may be an unset variable, and must not select the whole phext.
    let is_whole = to_phext.is_some() && call.query.get("from").is_none();
    let from = given("from").or(is_whole.then_some("/")).ok_or(ApiError::BadParameter {
        field: "from",
        expected: "a scroll, a folder, a prefix of coordinates, or / for the whole phext",
    })?;
    let to = given("to");
    if to.is_none() && (to_phext.is_none() || call.query.get("to").is_some()) {
        let expected = "the new address, folder or prefix; it can be omitted with to_p";
        return Err(ApiError::BadParameter { field: "to", expected });
    }
    let overwrite = call.query.flag("overwrite")?;
    let operation = Operation::transfer(transfer, (phext, from), (to_phext, to), overwrite)?;
    respond(call, caller, operation.update_links(call.query.flag("update_links")?)?).await
}

/// `moves`.
pub async fn moves(call: &Call<'_>, caller: &Caller, body: Incoming) -> Result<Response, ApiError> {
    let phext = scrolls::phext(call.query)?;
    let parse = move |body: bytes::Bytes| match serde_json::from_slice(&body) {
        Ok(Moves { moves }) => Operation::moves(phext, &moves),
        Err(error) => Err(ApiError::BadJson { detail: error.to_string() }),
    };
    let body = body::read(call, Some(caller), body, MOVES_LIMIT).await?;
    let (operation, _share) = body.parse(call, parse).await?;
    respond(call, caller, operation?).await
}

/// `delete/{pattern}?recursive=true`.
pub async fn delete(call: &Call<'_>, caller: &Caller, pattern: &str) -> Result<Response, ApiError> {
    let (phext, erases) = (scrolls::phext(call.query)?, call.query.flag("erase")?);
    respond(call, caller, Operation::delete(phext, pattern, erases)?).await
}

/// `restore/{pattern}?recursive=true`.
pub async fn restore(
    call: &Call<'_>,
    caller: &Caller,
    pattern: &str,
) -> Result<Response, ApiError> {
    let (phext, at) = (past::phext_or_all(call.query)?, call.query.get("at").unwrap_or_default());
    let skip_lost = call.query.flag("skip_lost")?;
    let operation = Operation::restore(phext, pattern, at, skip_lost)?;
    let operation = operation.until(call.query.get("until"))?;
    let operation = operation.only_operation(call.query.flag("operation")?)?;
    respond(call, caller, operation.by(call.query.get("by"))?).await
}

/// `DELETE history/{c}`.
pub async fn erase_history(
    call: &Call<'_>,
    caller: &Caller,
    argument: &str,
) -> Result<Response, ApiError> {
    let recursive =
        call.query.get("recursive").map(|_| call.query.flag("recursive")).transpose()?;
    let (target, phext) = (path_argument(argument)?, scrolls::phext(call.query)?);
    respond(call, caller, Operation::erase_history(phext, &target, recursive)?).await
}

/// Whether a deletion or restore is recursive. If it is not, parameters such as `dry_run` are
/// rejected rather than ignored, because a dry run must never change a scroll.
pub fn is_recursive(query: &Query<'_>) -> Result<bool, ApiError> {
    if query.flag("recursive")? {
        return Ok(true);
    }
    let expected = "given with recursive=true";
    if let Some(field) = ["until", "by"].into_iter().find(|it| query.get(it).is_some()) {
        return Err(ApiError::BadParameter { field, expected });
    }
    for field in ["dry_run", "erase", "operation", "progress", "skip_lost"] {
        if query.flag(field)? {
            return Err(ApiError::BadParameter { field, expected });
        }
    }
    Ok(false)
}

async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    operation: Operation,
) -> Result<Response, ApiError> {
    preconditions::reject(call.headers, false)?;
    let expected = "omitted: it applies to a single scroll";
    if let Some(field) = ["ttl_s", "keep_ttl"].into_iter().find(|it| call.query.get(it).is_some()) {
        return Err(ApiError::BadParameter { field, expected });
    }
    let dry_run = call.query.flag("dry_run")?;
    let reports_progress = call.query.flag("progress")? && !dry_run;
    if reports_progress && !scrolls::has_idempotency_key(call) {
        let expected = "given with progress=true, so that the next request continues this one";
        return Err(ApiError::BadParameter { field: "Idempotency-Key", expected });
    }
    let report = operation.dry_run(dry_run).run(call, caller, reports_progress).await?;
    let status = if report.done { StatusCode::OK } else { StatusCode::ACCEPTED };
    let mut response = response::json(status, &report);
    response.headers_mut().insert(REVISION, HeaderValue::from(report.revision));
    Ok(response)
}

pub const RECURSIVE: Parameter =
    query("recursive", FLAG, "Take the argument as a pattern, and change all its scrolls.");
pub const ERASE_TOO: Parameter =
    query("erase", FLAG, "With `recursive`: also erase the history. Works on a full disk.");
pub const DRY_RUN: Parameter = query("dry_run", FLAG, "Check and count, and change nothing.");
pub const PROGRESS: Parameter =
    query("progress", FLAG, "Answer 202 after about a second. Needs an Idempotency-Key.");
pub const SKIP_LOST: Parameter =
    query("skip_lost", FLAG, "Leave out scrolls whose earlier text was erased or not kept.");
pub const UNTIL: Parameter =
    query("until", STRING, "With `recursive`: undo only the changes up to this moment.");
pub const ONLY_OPERATION: Parameter =
    query("operation", FLAG, "With `recursive`: undo only the operation whose `undo_at` is `at`.");
pub const CONTINUES: Reply = json::<RangeReport>(202, "Repeat the request to wait for the end.");
const REPORT: &[Reply] = &[json::<RangeReport>(200, "What was changed."), CONTINUES];
const FROM: Parameter =
    query("from", STRING, "A scroll and all below it, a folder, or a prefix of coordinates.");
const TO: Parameter =
    query("to", STRING, "What replaces `from`, or a folder with a slash at its end.");
const TO_P: Parameter =
    query("to_p", STRING, "The phext of the targets; the same phext if absent.");
const OVERWRITE: Parameter = query("overwrite", FLAG, "Replace existing scrolls.");
const UPDATE_LINKS: Parameter =
    query("update_links", FLAG, "Also change the Markdown links to the moved notes and in them.");
const ERASE_ALL: Parameter = query(
    "recursive",
    FLAG,
    "True for a pattern, false for one scroll. Required if the argument is also a folder.",
);

pub const MOVE: Description = Description::new(
    "Move or rename scrolls",
    &[P, FROM, TO, TO_P, OVERWRITE, UPDATE_LINKS, DRY_RUN, PROGRESS, IDEMPOTENCY_KEY],
    REPORT,
);

pub const MOVES: Description = Description::new(
    "Move single scrolls, all or none",
    &[P, DRY_RUN, PROGRESS, IDEMPOTENCY_KEY],
    REPORT,
)
.with_json::<Moves>();

pub const COPY: Description = Description::new(
    "Copy scrolls",
    &[P, FROM, TO, TO_P, OVERWRITE, DRY_RUN, PROGRESS, IDEMPOTENCY_KEY],
    REPORT,
);

pub const ERASE: Description = Description::new(
    "Erase the earlier versions of a scroll, or of all that match a pattern",
    &[AT, P, ERASE_ALL, PROGRESS, IDEMPOTENCY_KEY],
    REPORT,
);
