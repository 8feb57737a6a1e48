//! The open tenant: one that programs on this machine use without a key, as with SQ.
//!
//! Web pages can also send requests to this machine, through the browser of its user. A page of
//! another origin is recognized by the headers that browsers add. A page whose host name resolves
//! to this machine (DNS rebinding) has the same origin, so the request's host must also be a
//! loopback name or address.

use http::header::{HeaderName, ORIGIN, REFERER};
use http::request::Parts;

use crate::forwarding::auth::{self, Identity};
use crate::forwarding::{ApiError, App};
use crate::http::connection::Peer;
use crate::http::loopback;

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Identifies the sender of a request without a key.
///
/// # Errors
/// [`ApiError::Unauthorized`], unless a tenant is open to this request.
pub fn identify(app: &App, peer: Peer, request: &Parts) -> Result<Identity, ApiError> {
    match &app.options.open_tenant {
        Some(tenant) if peer.is_local && is_own(request) && !auth::has_key(&request.headers) => {
            auth::without_key(&app.directory().read(), tenant)
        }
        _ => Err(ApiError::Unauthorized),
    }
}

/// Whether a request is from a program on this machine, or from a page that this router served.
fn is_own(request: &Parts) -> bool {
    let (headers, host) = (&request.headers, loopback::host(request));
    let is_same_site = headers
        .get(SEC_FETCH_SITE)
        .is_none_or(|site| matches!(site.as_bytes(), b"same-origin" | b"none"));
    let is_same_origin =
        [ORIGIN, REFERER].iter().flat_map(|name| headers.get_all(name)).all(|url| {
            let origin = url.to_str().ok().and_then(|url| url.split_once("://"));
            origin.is_some_and(|(_, rest)| rest.split('/').next() == host)
        });
    loopback::is_unproxied(request) && is_same_site && is_same_origin
}

#[cfg(test)]
mod tests {
    use http::{Request, Version};

    use super::*;

    fn is_accepted(headers: &[(&str, &str)]) -> bool {
        let mut request = Request::builder();
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        is_own(&request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn programs_and_own_pages_are_accepted() {
        for headers in [
            &[][..],
            &[("host", "localhost:1337")],
            &[("host", "127.0.0.1:1337"), ("user-agent", "curl/8")],
            &[("host", "[::1]:1337")],
            &[("host", "localhost:1337"), ("sec-fetch-site", "none")],
            &[
                ("host", "127.0.0.1:1337"),
                ("sec-fetch-site", "same-origin"),
                ("origin", "http://127.0.0.1:1337"),
                ("referer", "http://127.0.0.1:1337/"),
            ],
        ] {
            assert!(is_accepted(headers), "{headers:?}");
        }
    }

    #[test]
    fn pages_of_others_and_proxies_are_refused() {
        for headers in [
            &[("host", "localhost:1337"), ("origin", "https://example.org")][..],
            &[("host", "localhost:1337"), ("origin", "null")],
            &[("host", "localhost:1337"), ("origin", "http://localhost:8080")],
            &[("host", "localhost:1337"), ("referer", "https://example.org/page")],
            &[("host", "localhost:1337"), ("sec-fetch-site", "cross-site")],
            &[("host", "localhost:1337"), ("sec-fetch-site", "same-site")],
            &[("host", "example.org:1337"), ("sec-fetch-site", "same-origin")],
            &[("host", "localhost.example.org")],
            &[("host", "localhost:1337"), ("x-forwarded-for", "192.0.2.1")],
        ] {
            assert!(!is_accepted(headers), "{headers:?}");
        }
        let by_nginx =
            Request::builder().version(Version::HTTP_10).header("host", "127.0.0.1:1337");
        assert!(!is_own(&by_nginx.body(()).unwrap().into_parts().0));
    }
}
