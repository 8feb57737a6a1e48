//! Lists in tool results: `{"results":[…],"next":…}`, cut off at the size limit of a result. `next`
//! is the value of `after` for the next page.

use ranch_proto::schema::Attributes;
use rmcp::model::{CallToolResult, ContentBlock};
use serde::Serialize;
use serde_json::Value;

use super::super::RESULT_BYTES_MAX;

/// A list that is being built.
#[derive(Default)]
pub struct Items {
    json: String,
    /// The position of the last item, for `next`.
    last: Option<Value>,
}

/// The hash and the attributes of a listed scroll, as far as it has them.
#[derive(Serialize)]
pub struct Details {
    #[serde(skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mtime_ms: Option<i64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    executable: bool,
}

impl Details {
    pub fn new(hash: Option<String>, attributes: Attributes) -> Self {
        Self { hash, mtime_ms: attributes.mtime_ms, executable: attributes.executable() }
    }
}

impl Items {
    /// Adds an item, unless the answer would become too long. The first one always fits.
    pub fn add(&mut self, place: impl Into<Value>, item: &impl Serialize) -> bool {
        // Serializing fails only for maps with non-string keys, and there are none.
        let item = serde_json::to_string(item).unwrap_or_default();
        if self.last.is_some() {
            if self.json.len() + item.len() > RESULT_BYTES_MAX {
                return false;
            }
            self.json.push_str(",\n");
        }
        self.json.push_str(&item);
        self.last = Some(place.into());
        true
    }

    pub fn bytes(&self) -> usize {
        self.json.len()
    }

    pub fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    /// Builds the result. `more` is true if the list continues.
    pub fn finish(self, more: bool) -> CallToolResult {
        CallToolResult::success(vec![ContentBlock::text(self.into_json(more))])
    }

    /// A complete answer, with the revision up to which it is complete.
    pub fn finish_at(self, revision: u64) -> CallToolResult {
        let json = format!("{{\"results\":[{}],\"next\":null,\"revision\":{revision}}}", self.json);
        CallToolResult::success(vec![ContentBlock::text(json)])
    }

    /// The answer as JSON.
    pub fn into_json(self, more: bool) -> String {
        let next = serde_json::json!(self.last.filter(|_| more));
        format!("{{\"results\":[{}],\"next\":{next}}}", self.json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_end_at_the_size_of_an_answer() {
        let mut items = Items::default();
        assert_eq!(Items::default().into_json(false), r#"{"results":[],"next":null}"#);
        assert!(items.add("a", &"x".repeat(RESULT_BYTES_MAX * 2)), "there would be no progress");
        assert!(!items.add("b", &"x"));
        let json: serde_json::Value = serde_json::from_str(&items.into_json(true)).unwrap();
        assert_eq!(json["next"], "a");
    }
}
