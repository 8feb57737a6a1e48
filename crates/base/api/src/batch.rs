//! `batch`: many operations in one request, and their results.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Contents;

/// Bytes of contents that clients put into one batch. The ranch stores a command up to this size as
/// one log entry.
pub const BATCH_BYTES: usize = 448 << 10;

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Batch<'a> {
    pub ops: &'a [Op],
    pub atomic: bool,
    /// Whether reads return files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub files: bool,
}

#[derive(Debug, Serialize)]
pub struct Op {
    #[serde(flatten)]
    pub action: Action,
    /// The phext, if it is not that of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p: Option<String>,
    pub c: String,
    /// The revision that the scroll must have; 0 if it must not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub if_rev: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_ttl: bool,
    /// For a write: the time of modification, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtime_ms: Option<i64>,
    /// For a write; `None` keeps the flag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub executable: Option<bool>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "op", rename_all = "lowercase")]
pub enum Action {
    Read,
    Write(Contents),
    Delete,
}

impl Op {
    pub fn new(action: Action, c: String) -> Self {
        let (mtime_ms, executable) = (None, None);
        Self {
            action,
            p: None,
            c,
            if_rev: None,
            ttl_s: None,
            keep_ttl: false,
            mtime_ms,
            executable,
        }
    }

    /// The purpose for error messages, as in "writing notes/todo".
    pub fn describe(&self) -> String {
        let verb = match self.action {
            Action::Read => "reading",
            Action::Write(_) => "writing",
            Action::Delete => "deleting",
        };
        format!("{verb} {}", self.c)
    }
}

/// Groups items into batches of up to `count_max` items and [`BATCH_BYTES`], in their order. A
/// larger item gets a batch of its own.
pub fn batches<T>(
    items: impl IntoIterator<Item = T>,
    count_max: usize,
    size: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut batch = vec![items.next()?];
        let mut bytes = size(&batch[0]);
        while batch.len() < count_max
            && bytes <= BATCH_BYTES
            && let Some(item) = items.next_if(|item| bytes + size(item) <= BATCH_BYTES)
        {
            bytes += size(&item);
            batch.push(item);
        }
        Some(batch)
    })
}

#[derive(Debug, Deserialize, ToSchema)]
pub struct Results {
    pub results: Vec<OpResult>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
pub struct OpResult {
    pub status: u16,
    pub revision: u64,
    #[schema(nullable = false)]
    pub text: Option<String>,
    /// The bytes of a file that was read.
    #[schema(nullable = false)]
    pub base64: Option<String>,
    /// Present if a file was read or written.
    #[schema(nullable = false)]
    pub media_type: Option<String>,
    #[schema(nullable = false)]
    pub error: Option<String>,
    /// Seconds until the scroll expires.
    #[schema(nullable = false)]
    pub ttl_s: Option<u64>,
    /// The time of modification of a scroll that was read, in milliseconds since the Unix epoch.
    #[schema(nullable = false)]
    pub mtime_ms: Option<i64>,
    #[serde(default)]
    pub executable: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_keep_the_order_and_respect_the_limits() {
        let sizes = [1, 2, 9 * BATCH_BYTES, BATCH_BYTES, 3, BATCH_BYTES - 3, 1, 0, 0, 0];
        let found: Vec<_> = batches(sizes, 3, |size| *size).collect();
        assert_eq!(found.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1, 2, 3, 1]);
        assert_eq!(found.concat(), sizes);
    }
}
