//! The scopes of keys from earlier versions.
//!
//! A rule from before `Feature::LiteralPaths` must not gain access through that feature. It selects
//! only what both meanings of its pattern select.

use crate::pattern::{self, Pattern, PatternError};
use crate::schema::ScopeRule;

/// Precedes the pattern of an [upgraded](ScopeRule::upgrade) rule. Earlier versions reject it.
const UPGRADED_MARK: char = '\u{4}';
/// A pattern that matches nothing, because the first arm of a coordinate has three components.
const NO_COORDINATE: &str = "1.1.1.1;";

impl ScopeRule {
    /// Adapts a rule of a key to a cluster with `Feature::LiteralPaths`, for requests to shards.
    pub fn upgrade(&mut self) {
        if !self.pattern.is_empty() && !self.is_literal() {
            self.pattern.insert(0, UPGRADED_MARK);
        }
    }

    /// The rule's pattern, and its earlier meaning if the rule is [upgraded](Self::upgrade).
    pub(crate) fn patterns(&self) -> Result<(Pattern, Option<Pattern>), PatternError> {
        let Some(text) = self.pattern.strip_prefix(UPGRADED_MARK) else {
            return Ok((Pattern::from_wire(&self.pattern)?, None));
        };
        let old = Pattern::from_wire(text)?;
        // A text that is no longer valid selects nothing.
        Ok((Pattern::parse(text).or_else(|_| Pattern::parse(NO_COORDINATE))?, Some(old)))
    }

    /// Whether the pattern needs `Feature::LiteralPaths`.
    pub fn is_literal(&self) -> bool {
        pattern::is_literal(&self.pattern)
    }

    /// Whether the rule is older than `Feature::LiteralPaths`, and a new rule with the same text
    /// may select other scrolls or be rejected.
    pub fn changes_meaning(&self) -> bool {
        if self.is_literal() || self.pattern == "*" {
            return false;
        }
        if self.pattern.is_empty() {
            return self.phext.is_empty();
        }
        // A starting router asks this about all keys, so the pattern is not parsed.
        let text = &self.pattern;
        let first = text.trim_start_matches('/').split('/').next().unwrap_or_default();
        let is_name = first.contains(char::is_alphabetic) && !first.contains(['.', '*']);
        let is_folder =
            text.ends_with('/') && !text.contains('*') && first.matches('.').count() != 2;
        text.contains([';', '%']) || !(is_name || is_folder)
    }
}
