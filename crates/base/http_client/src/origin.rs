//! Tells the responses of Ranch from those of proxies, login pages and other servers.
//!
//! Every release sends `X-Request-Id`. Some proxies add this header to their own responses, so the
//! status and the body count, too.
//!
//! Only a response from Ranch counts as success, or as "missing".

use std::time::Duration;

use http::header::{CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::response::Parts;
use http::{HeaderMap, StatusCode};
use serde_json::Value;

use crate::{Call, ClientError, retry_after};

/// Beginning of the type of Ranch's problem documents.
const PROBLEM_TYPE: &str = "urn:ranch:error:";
/// Maximum characters of a response that an error quotes.
const DETAIL_CHARS_MAX: usize = 400;
/// The code of a write that may have been applied.
pub const OUTCOME_UNKNOWN: &str = "outcome-unknown";
/// The code with which a router says that it reaches no leader.
pub const UNAVAILABLE: &str = "unavailable";

/// Whether the headers can be those of Ranch. It sends HTML only as a stored file.
pub fn has_headers_of_ranch(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| name.as_str().starts_with("x-ranch-"))
        || (headers.contains_key("x-request-id") && !is_html(headers))
}

fn is_html(headers: &HeaderMap) -> bool {
    header(headers, CONTENT_TYPE.as_str()).to_ascii_lowercase().starts_with("text/html")
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The error for a response that is not a success of Ranch. `url` is the address of the router.
pub fn error_of(url: &str, call: &Call, head: &Parts, body: &[u8]) -> ClientError {
    let (status, headers, what) = (head.status, &head.headers, call.what.clone());
    let text = String::from_utf8_lossy(body);
    let problem: Value = serde_json::from_slice(body).unwrap_or_default();
    let name = problem["type"].as_str().and_then(|kind| kind.strip_prefix(PROBLEM_TYPE));
    let name = name.or(Some(header(headers, "x-ranch-error")).filter(|name| !name.is_empty()));
    let first_line = text.lines().next().unwrap_or_default();
    let mut detail = printable(problem["detail"].as_str().unwrap_or(first_line));
    let retry_after_s = header(headers, RETRY_AFTER.as_str()).trim().parse::<u32>().ok();
    let is_page = is_html(headers);
    let is_marked = header(headers, "cache-control") == "no-store";
    let is_of_ranch = name.is_some()
        || match status.as_u16() {
            ..400 | 502 | 504 | 508.. => false,
            // The router sends these before it has a request to give an id to.
            400 | 408 | 414 | 431 => {
                has_headers_of_ranch(headers) || (!is_page && (is_marked || body.is_empty()))
            }
            // Only a release that is too old sends this without a code.
            404 => has_headers_of_ranch(headers) && is_marked && problem.is_null(),
            429 | 503 => has_headers_of_ranch(headers) && retry_after_s.is_some(),
            _ => has_headers_of_ranch(headers),
        };
    if !is_of_ranch {
        if status.is_redirection() {
            detail = printable(redirect_target(header(headers, LOCATION.as_str()), &call.path));
        } else if is_page {
            detail = printable(title(&text).unwrap_or_default());
        }
        let url = url.to_owned();
        let pause = retry_after(headers).unwrap_or_default();
        let retry_after_s = pause.as_secs().try_into().unwrap_or(u32::MAX);
        return ClientError::Foreign { what, url, status, detail, is_page, retry_after_s };
    }
    let code = name.unwrap_or_default().to_owned();
    match status {
        StatusCode::NOT_FOUND if name.is_none_or(|name| name == "not-found") => {
            ClientError::Unsupported { what }
        }
        StatusCode::TOO_MANY_REQUESTS => {
            let wait = Duration::from_secs(retry_after_s.unwrap_or(1).max(1).into());
            ClientError::RateLimited { what, detail, wait }
        }
        // The user of a command has no idempotency key, so the advice to use it is omitted.
        _ if code == OUTCOME_UNKNOWN => {
            ClientError::Refused { what, status, detail: "outcome: unknown".to_owned(), code }
        }
        _ => ClientError::Refused { what, status, detail, code },
    }
}

/// The address to use instead of the router's. It has no query, which may hold a secret.
fn redirect_target<'a>(location: &'a str, path: &str) -> &'a str {
    let target = location.split('?').next().unwrap_or_default();
    target.strip_suffix(path.split('?').next().unwrap_or_default()).unwrap_or(target)
}

fn title(html: &str) -> Option<&str> {
    Some(html.split_once("<title>")?.1.split('<').next()?.trim())
}

fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(DETAIL_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: (&str, &str) = ("x-request-id", "1");
    const HTML: (&str, &str) = ("content-type", "text/html; charset=utf-8");
    const LATER: (&str, &str) = ("retry-after", "1");

    fn error(status: u16, headers: &[(&str, &str)], body: &str) -> ClientError {
        let mut response = http::Response::builder().status(status);
        for (name, value) in headers {
            response = response.header(*name, *value);
        }
        let (head, ()) = response.body(()).unwrap().into_parts();
        error_of("http://h", &Call::get("/read/x?p=a", "reading x"), &head, body.as_bytes())
    }

    #[test]
    fn only_a_404_of_ranch_means_that_something_is_missing() {
        let problem = r#"{"type":"urn:ranch:error:no-key","detail":"no such key"}"#;
        assert!(error(404, &[], problem).is_not_found());
        assert!(error(404, &[("x-ranch-error", "no-scroll")], "any text").is_not_found());
        let no_route = r#"{"type":"urn:ranch:error:not-found","detail":"Not Found"}"#;
        for body in ["no scroll at x", no_route] {
            let error = error(404, &[ID, ("cache-control", "no-store")], body);
            assert!(matches!(error, ClientError::Unsupported { .. }), "{error}");
        }
        for (headers, body) in [
            (&[][..], "no scroll at x"),
            (&[ID], "404 page not found"),
            (&[ID], ""),
            (&[ID], r#"{"detail":"gone"}"#),
            (&[ID, HTML], "Not Found"),
        ] {
            let error = error(404, headers, body);
            assert!(matches!(error, ClientError::Foreign { .. }), "{error}");
        }
    }

    #[test]
    fn a_proxy_can_request_a_pause_until_a_date_on_its_own_clock() {
        let now = ("date", "Sat, 01 Jan 2000 12:00:00 GMT");
        for (until, seconds) in [
            ("Sat, 01 Jan 2000 12:00:08 GMT", 8),
            ("Sat, 01 Jan 2000 11:00:00 GMT", 0),
            ("8", 8),
            ("soon", 0),
        ] {
            let error = error(503, &[now, ("retry-after", until)], "");
            assert_eq!(error.requested_wait().as_secs(), seconds, "{until}");
        }
    }

    #[test]
    fn errors_of_ranch_become_one_sentence() {
        let refused = |status, body| error(status, &[ID, LATER], body).to_string();
        assert_eq!(refused(412, "it has changed\nmore"), "reading x: 412 it has changed");
        assert_eq!(refused(409, r#"{"detail":"taken"}"#), "reading x: 409 taken");
        assert!(refused(401, "Unauthorized").contains("key is not valid"));
        assert_eq!(refused(413, ""), "reading x: 413 Payload Too Large");
        let unknown = error(503, &[("x-ranch-error", OUTCOME_UNKNOWN)], "use the Idempotency-Key");
        assert!(unknown.may_have_applied() && !unknown.to_string().contains("Key"));
    }

    #[test]
    fn errors_of_others_name_their_cause() {
        let moved = [ID, ("location", "https://h/read/x?token=secret")];
        for (error, expected) in [
            (error(200, &[ID, HTML], "<title>\nSign in</title>"), "200 OK (\"Sign in\")"),
            (error(301, &moved, ""), "redirects to \"https://h\""),
            (error(400, &[], "upstream rejects the path"), "upstream rejects"),
            (error(413, &[HTML], "<html>"), "raise its limit"),
            (error(503, &[ID], "no healthy upstream"), "no healthy upstream"),
        ] {
            assert!(matches!(error, ClientError::Foreign { .. }), "{error}");
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
