//! The rules of a scope on the command line: `[PHEXT:]PATTERN[:ro|:rw]`, or JSON as in the API.

use ranch_api::keys::{RuleRole, ScopeRule};

/// The rules in one `--scope`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules(pub Vec<ScopeRule>);

/// The router validates names and patterns.
pub fn parse(text: &str) -> Result<Rules, String> {
    let json = text.trim_start();
    let rules = if json.starts_with('[') {
        serde_json::from_str(json)
    } else if json.starts_with('{') {
        serde_json::from_str(json).map(|rule| vec![rule])
    } else {
        Ok(vec![parse_short(text)])
    };
    let rules: Vec<ScopeRule> = rules.map_err(|error| format!("malformed scope: {error}"))?;
    if rules.is_empty() || rules.iter().any(|rule| rule.pattern.as_deref() == Some("")) {
        return Err("the scope is empty: name a folder like notes/, or * for all scrolls".into());
    }
    Ok(Rules(rules))
}

fn parse_short(text: &str) -> ScopeRule {
    let (rest, role) = match text.rsplit_once(':') {
        Some((rest, "ro")) => (rest, Some(RuleRole::Ro)),
        Some((rest, "rw")) => (rest, Some(RuleRole::Rw)),
        _ => (text, None),
    };
    // The text before the colon names a phext only if it has no slash.
    let (p, pattern) = match rest.split_once(':') {
        Some((phext, pattern)) if !phext.contains('/') => (Some(phext.to_owned()), pattern),
        _ => (None, rest),
    };
    ScopeRule { p, pattern: Some(pattern.to_owned()), role }
}

/// Rules as `--scope` accepts them, separated by blanks.
pub fn show(rules: &[ScopeRule]) -> String {
    let show = |rule: &ScopeRule| {
        let pattern = rule.pattern.as_deref().unwrap_or("*");
        let phext = rule.p.as_ref().map_or_default(|phext| format!("{phext}:"));
        let suffix = match rule.role {
            Some(RuleRole::Ro) => ":ro",
            Some(RuleRole::Rw) => ":rw",
            None => "",
        };
        let short = format!("{phext}{pattern}{suffix}");
        let meant = ScopeRule { pattern: Some(pattern.to_owned()), ..rule.clone() };
        let is_clear = !short.contains(' ') && parse(&short) == Ok(Rules(vec![meant]));
        if is_clear { short } else { serde_json::json!(rule).to_string() }
    };
    rules.iter().map(show).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rules_are_shown_as_they_are_given() {
        for (text, expected) in [
            ("agents/anna/", json!({"in": "agents/anna/"})),
            ("index:agents/anna/", json!({"p": "index", "in": "agents/anna/"})),
            ("shared/:ro", json!({"in": "shared/", "role": "ro"})),
            ("journal:*:rw", json!({"p": "journal", "in": "*", "role": "rw"})),
            ("log/12:30/", json!({"in": "log/12:30/"})),
            (r#"{"in":"a:b/"}"#, json!({"in": "a:b/"})),
            (r#"{"in":"My notes/"}"#, json!({"in": "My notes/"})),
        ] {
            let Rules(rules) = parse(text).unwrap();
            assert_eq!((json!(rules), show(&rules).as_str()), (json!([expected]), text));
        }
        assert_eq!(parse(r#" [{"p":"a"},{"in":"b/"}]"#).unwrap().0.len(), 2);
    }

    #[test]
    fn empty_and_malformed_scopes_are_errors() {
        for text in ["", ":ro", "index:", "[]", "[{", r#"{"on":"a/"}"#, r#"{"in":null}"#] {
            assert!(parse(text).unwrap_err().contains("scope"), "{text}");
        }
    }
}
