//! Converts the scope of a key between JSON and its record.

use ranch_api::keys::{KeyRole, RuleRole, ScopeRule};
use ranch_proto::Pattern;
use ranch_proto::pattern::as_given;
use ranch_proto::phext::PhextName;
use ranch_proto::schema::{self, scope_rule::Access};
use ranch_proto::scope::{RULES_MAX, drop_overruled};
use serde::Deserialize as _;

use crate::forwarding::ApiError;

/// Validates the scope of a new key.
pub fn parse(rules: &[ScopeRule], role: KeyRole) -> Result<Vec<schema::ScopeRule>, ApiError> {
    let invalid = |reason: String| Err(ApiError::BadScope { reason });
    if role == KeyRole::Metrics {
        return invalid("a key for metrics reads no scrolls, so it cannot have a scope".to_owned());
    }
    if rules.is_empty() {
        let reason = r#"scope is empty: give a rule like {"in":"notes/"}, or omit scope"#;
        return invalid(reason.to_owned());
    }
    if rules.len() > RULES_MAX {
        return invalid(format!("scope has {} rules; the limit is {RULES_MAX}", rules.len()));
    }
    let rules = rules.iter().enumerate().map(|(index, rule)| {
        parse_rule(rule, role)
            .map_err(|fault| ApiError::BadScope { reason: format!("scope[{index}]{fault}") })
    });
    let mut rules = rules.collect::<Result<Vec<_>, _>>()?;
    if role == KeyRole::Rw {
        drop_overruled(&mut rules);
    }
    Ok(rules)
}

/// The error for a body whose scope is not a list of rules.
pub fn explain(body: &[u8]) -> Option<ApiError> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    let rule = r#"{"p":"index","in":"notes/","role":"ro"}"#;
    let reason = match body.get("scope")?.as_array() {
        None => format!("scope must be a list of rules like {rule}"),
        Some(rules) => {
            let index = rules.iter().position(|rule| ScopeRule::deserialize(rule).is_err())?;
            format!(
                "scope[{index}] must be an object like {rule}, without null or other members; \
                 the role is rw or ro"
            )
        }
    };
    Some(ApiError::BadScope { reason })
}

/// The caller prefixes the error message with the name of the rule.
pub fn parse_rule(rule: &ScopeRule, key_role: KeyRole) -> Result<schema::ScopeRule, String> {
    if rule.p.is_none() && rule.pattern.is_none() {
        return Err(" is empty: give `p`, `in` or both".to_owned());
    }
    if rule.p.as_deref() == Some("*") {
        return Err(".p cannot be a pattern: omit `p` for all phexts".to_owned());
    }
    let phext = rule.p.as_deref().map(PhextName::parse).transpose();
    let phext = phext.map_err(|error| format!(".p: {error}"))?;
    let mut stored = String::new();
    if let Some(text) = &rule.pattern {
        let pattern = Pattern::parse(text).map_err(|error| format!(".in: {error}"))?;
        // An unset variable in a script must not grant access to all scrolls.
        if pattern == Pattern::ALL && text != "*" {
            return Err(".in is empty: name a folder like notes/, or * for all scrolls".to_owned());
        }
        stored = pattern.to_wire();
    }
    let access = match rule.role {
        None => Access::Unspecified,
        Some(RuleRole::Ro) => Access::Read,
        Some(RuleRole::Rw) if key_role == KeyRole::Rw => Access::Write,
        Some(RuleRole::Rw) => return Err(".role is rw, but the role of the key is ro".to_owned()),
    };
    Ok(schema::ScopeRule {
        phext: phext.map_or_default(PhextName::into_string),
        pattern: stored,
        access: access.into(),
    })
}

/// A rule as it was given.
pub fn show(stored: &schema::ScopeRule) -> ScopeRule {
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let role = match stored.access() {
        Access::Unspecified => None,
        Access::Read => Some(RuleRole::Ro),
        Access::Write => Some(RuleRole::Rw),
    };
    ScopeRule { p: given(&stored.phext), pattern: given(as_given(&stored.pattern)), role }
}
