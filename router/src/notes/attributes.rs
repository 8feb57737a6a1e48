//! What a file system knows about a scroll besides its contents: the time of modification, and
//! whether it is executable.

use std::ops::RangeInclusive;

use ranch_proto::schema::Attributes;

use crate::describe::{FLAG, Parameter, query};
use crate::forwarding::{ApiError, Call};

/// The years 1 to 9999, which the dates of all clients can represent, in milliseconds.
const MTIMES_MS: RangeInclusive<i64> = -62_135_596_800_000..=253_402_300_799_999;
const INVALID_MTIME: ApiError = ApiError::BadParameter {
    field: "mtime_ms",
    expected: "a whole number of milliseconds since 1970, within the years 1 to 9999",
};

/// Checks the attributes of a write; `None` if it has none.
pub fn new(
    mtime_ms: Option<i64>,
    executable: Option<bool>,
) -> Result<Option<Attributes>, ApiError> {
    if mtime_ms.is_some_and(|mtime_ms| !MTIMES_MS.contains(&mtime_ms)) {
        return Err(INVALID_MTIME);
    }
    Ok(Some(Attributes { mtime_ms, executable }).filter(|given| *given != Attributes::default()))
}

/// The attributes in the parameters of a write.
pub fn of_query(call: &Call<'_>) -> Result<Option<Attributes>, ApiError> {
    let mtime_ms = call.query.get("mtime_ms").map(str::parse::<i64>).transpose();
    let executable = call.query.get("executable").map(|_| call.query.flag("executable"));
    new(mtime_ms.map_err(|_| INVALID_MTIME)?, executable.transpose()?)
}

pub const MTIME_MS: Parameter = query(
    "mtime_ms",
    r#"{"type":"integer"}"#,
    "The file's time of modification, in milliseconds since the Unix epoch.",
);
pub const EXECUTABLE: Parameter =
    query("executable", FLAG, "Whether the file is executable; unchanged if absent.");
