//! Scrolls as lines of JSON. Exports and archives use them for scrolls that phext text cannot hold:
//! files, texts at named coordinates, expiring scrolls, and those that would need gigabytes of
//! delimiters.

mod long_line;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ranch_proto::Coordinate;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Number, json};

use super::payload::{Payload, temporary_file_error};
use crate::error::CliError;
pub use long_line::read as read_line;

/// File with the scrolls of all phexts in an archive.
pub const ARCHIVE_FILE: &str = "named-scrolls.jsonl";
/// Suffix of the file that an export writes beside `NAME.phext`.
pub const EXPORT_SUFFIX: &str = ".named-scrolls.jsonl";
/// Suffix of files with phext text.
pub const PHEXT_SUFFIX: &str = ".phext";
/// Bytes of a large file that are encoded at once. A multiple of three needs no padding.
const ENCODED_BYTES: u64 = 3 << 18;

/// One scroll, as it is read.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line {
    /// The phext, unless the file is for a single one.
    pub p: Option<String>,
    /// The coordinate.
    pub c: String,
    pub text: Option<String>,
    /// The bytes of a file, instead of a text.
    pub base64: Option<String>,
    pub media_type: Option<String>,
    #[serde(default, deserialize_with = "whole_number")]
    pub mtime_ms: Option<i64>,
    #[serde(default)]
    pub executable: bool,
    #[serde(default, deserialize_with = "whole_number")]
    pub ttl_s: Option<u64>,
}

/// Many programs write a whole number as `86400.0`, which prints as `86400`.
fn whole_number<'de, D: Deserializer<'de>, T: FromStr>(input: D) -> Result<Option<T>, D::Error> {
    let Some(number) = Option::<Number>::deserialize(input)? else { return Ok(None) };
    let float = number.as_f64().filter(|_| number.is_f64());
    let text = float.map_or_else(|| number.to_string(), |it| it.to_string());
    let error = |_| D::Error::custom(format!("{number} is not a whole number in the valid range"));
    text.parse().map(Some).map_err(error)
}

/// One scroll, as it is written.
#[derive(Serialize)]
struct Written<T> {
    c: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    mtime_ms: Option<i64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    executable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_s: Option<u64>,
    #[serde(flatten)]
    contents: T,
}

/// Passes the line of a scroll, without its phext, to `write`. A large file takes several calls.
pub fn write_line(
    at: &Coordinate,
    payload: &Payload,
    mut write: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    if payload.source.in_memory().is_some() {
        let mut line = encode(at, payload, payload.contents().map_err(temporary_file_error)?)?;
        line.push(b'\n');
        return write(&line);
    }
    let mut start = encode(at, payload, json!({"media_type": payload.media_type}))?;
    start.pop();
    start.extend_from_slice(br#","base64":""#);
    write(&start)?;
    for offset in (0..payload.size()).step_by(ENCODED_BYTES as usize) {
        let piece = payload.source.read(offset..payload.size().min(offset + ENCODED_BYTES));
        write(BASE64_STANDARD.encode(piece.map_err(temporary_file_error)?).as_bytes())?;
    }
    write(b"\"}\n")
}

fn encode(at: &Coordinate, of: &Payload, contents: impl Serialize) -> Result<Vec<u8>, CliError> {
    let (mtime_ms, executable) = (of.attributes.mtime_ms, of.attributes.executable == Some(true));
    let (c, ttl_s) = (at.to_string(), of.ttl_s);
    let line = serde_json::to_vec(&Written { c, mtime_ms, executable, ttl_s, contents });
    line.map_err(|error| CliError::Output { source: error.into() })
}

/// Whether the name of a file says that it has phext text.
pub fn is_phext(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default();
    without_suffix(name.as_encoded_bytes(), PHEXT_SUFFIX).is_some()
}

/// A file name without its suffix. The suffix is matched case-insensitively, as on Windows.
pub fn without_suffix<'a>(name: &'a [u8], suffix: &str) -> Option<&'a [u8]> {
    let (stem, end) = name.split_at_checked(name.len().checked_sub(suffix.len())?)?;
    end.eq_ignore_ascii_case(suffix.as_bytes()).then_some(stem)
}

/// The file beside an exported phext, for the scrolls that phext text cannot hold.
pub fn second_file(file: &Path) -> PathBuf {
    let name = file.file_name().unwrap_or_default();
    let mut name = match file.file_stem() {
        Some(stem) if is_phext(file) && stem != name => stem.to_owned(),
        // The name consists of the suffix alone.
        _ if is_phext(file) => OsString::new(),
        _ => name.to_owned(),
    };
    name.push(EXPORT_SUFFIX);
    file.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_beside_an_export_is_named_after_it() {
        for (file, expected) in [
            ("a/journal.phext", "a/journal.named-scrolls.jsonl"),
            ("a.b.phext", "a.b.named-scrolls.jsonl"),
            ("copy", "copy.named-scrolls.jsonl"),
            ("a/.phext", "a/.named-scrolls.jsonl"),
            ("COPY.PHEXT", "COPY.named-scrolls.jsonl"),
        ] {
            assert_eq!(second_file(Path::new(file)), Path::new(expected));
        }
    }
}
