//! Evaluates the `Accept` and `Accept-Encoding` headers.

use http::HeaderMap;
use http::header::{ACCEPT, ACCEPT_ENCODING, HeaderName, HeaderValue};

/// The only content coding, and the names that clients may use for it.
pub const GZIP: HeaderValue = HeaderValue::from_static("gzip");
pub const GZIP_NAMES: [&str; 2] = ["gzip", "x-gzip"];

/// Whether the client lists a JSON type explicitly. Only then do endpoints that respond in text
/// send errors as `application/problem+json`. `*/*`, which curl sends by default, does not count.
pub fn asks_for_json(headers: &HeaderMap) -> bool {
    any_range(headers, |range| {
        let json = |subtype: &str| subtype == "json" || subtype.ends_with("+json");
        range.split_once('/').is_some_and(|(kind, subtype)| kind == "application" && json(subtype))
    })
}

/// Whether the client accepts JSON at all. `version` depends on this.
pub fn admits_json(headers: &HeaderMap) -> bool {
    asks_for_json(headers) || any_range(headers, |range| matches!(range, "*/*" | "application/*"))
}

/// Whether the client lists HTML explicitly, as browsers do when they open a page.
pub fn asks_for_html(headers: &HeaderMap) -> bool {
    any_range(headers, |range| range == "text/html")
}

/// Whether the client accepts gzip, and does not rank an unencoded response higher.
pub fn prefers_gzip(headers: &HeaderMap) -> bool {
    let weight_of = |names: &[&str]| {
        let found = weighted(headers, ACCEPT_ENCODING).find(|it| names.contains(&it.0.as_str()));
        found.map(|(_, weight)| weight)
    };
    let weight = |names: &[&str]| weight_of(names).or_else(|| weight_of(&["*"])).unwrap_or(0.0);
    let gzip = weight(&GZIP_NAMES);
    gzip > 0.0 && gzip >= weight(&["identity"])
}

fn any_range(headers: &HeaderMap, wanted: impl Fn(&str) -> bool) -> bool {
    weighted(headers, ACCEPT).any(|(range, weight)| weight > 0.0 && wanted(&range))
}

/// The members of a list in lower case, each with its `q`.
fn weighted(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = (String, f32)> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(|item| {
        let mut parts = item.split(';').map(|part| part.trim().to_ascii_lowercase());
        let member = parts.next().unwrap_or_default();
        let weight = parts.find_map(|part| part.strip_prefix("q=")?.trim().parse().ok());
        (member, weight.unwrap_or(1.0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_json_type_requests_json() {
        for (accept, asks, admits) in [
            ("application/json", true, true),
            ("text/html, Application/JSON;q=0.9", true, true),
            ("application/problem+json", true, true),
            ("application/json;q=0", false, false),
            ("*/*", false, true),
            ("application/*", false, true),
            ("text/plain", false, false),
            ("text/json-ish", false, false),
            ("", false, false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]);
            assert_eq!(asks_for_json(&headers), asks, "{accept}");
            assert_eq!(admits_json(&headers), admits, "{accept}");
        }
        assert!(!admits_json(&HeaderMap::new()));
    }
}
