//! Permits requests from web pages of other origins (the Fetch standard's CORS protocol).

use http::StatusCode;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, HeaderMap, HeaderValue, VARY,
};

use crate::http::response::{self, Response};

const METHODS: HeaderValue = HeaderValue::from_static("GET, POST, PUT, PATCH, DELETE, OPTIONS");
const ACCEPTED: HeaderValue = HeaderValue::from_static(
    "Authorization, Content-Type, X-SQ-API-Key, Idempotency-Key, If-Match, If-None-Match, \
     If-Modified-Since, If-Unmodified-Since, Range, If-Range, Last-Event-ID, \
     MCP-Protocol-Version, Mcp-Session-Id, Mcp-Method, Mcp-Name, X-Ranch-Hash, X-Ranch-Size, \
     X-Ranch-Attempt, Content-Encoding",
);
const EXPOSED: HeaderValue = HeaderValue::from_static(
    "ETag, Retry-After, X-Request-Id, X-Ranch-Revision, X-Ranch-Stored-At, X-Ranch-Applied, \
     X-Ranch-Omitted, X-Ranch-TTL, X-Ranch-Media-Type, Accept-Ranges, Content-Range, \
     X-Ranch-Merged, Content-Disposition, Mcp-Session-Id, X-Ranch-Hash, X-Ranch-Mtime-Ms, \
     X-Ranch-Executable, X-Ranch-Size, Accept-Encoding, X-Ranch-Undoable, X-Ranch-Error",
);
const DAY: HeaderValue = HeaderValue::from_static("86400");
const ANY: HeaderValue = HeaderValue::from_static("*");
const ORIGIN: HeaderValue = HeaderValue::from_static("Origin");

/// Origins whose web pages may send requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cors {
    Any,
    /// Only these, as browsers write them: `https://example.org`.
    Listed(Vec<HeaderValue>),
}

/// An invalid origin in the configuration.
#[derive(Debug, thiserror::Error)]
#[error("the origin {origin:?} in cors_origins is invalid: write it like https://example.org")]
pub struct OriginError {
    /// As configured.
    pub origin: String,
}

impl Cors {
    /// Parses the configured list. `*` anywhere in it allows any origin.
    ///
    /// # Errors
    /// An entry with characters that a header cannot contain.
    pub fn new(origins: &[String]) -> Result<Self, OriginError> {
        if origins.iter().any(|origin| origin == "*") {
            return Ok(Self::Any);
        }
        let values = origins.iter().map(|origin| {
            let value = origin.trim_end_matches('/').as_bytes().try_into();
            value.map_err(|_| OriginError { origin: origin.clone() })
        });
        Ok(Self::Listed(values.collect::<Result<_, _>>()?))
    }

    /// Whether pages of `origin` may send requests. Other programs send no origin.
    pub fn permits(&self, origin: Option<&HeaderValue>) -> bool {
        match (self, origin) {
            (Self::Listed(origins), Some(origin)) => origins.contains(origin),
            _ => true,
        }
    }

    /// Adds the CORS headers for `origin` to a response. If `origin` is not on the configured list,
    /// the header names the first listed origin, which the browser treats as a refusal.
    pub fn mark(&self, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
        match self {
            Self::Any => {
                headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, ANY);
            }
            Self::Listed(origins) => {
                let listed = origins.iter().find(|listed| Some(*listed) == origin);
                if let Some(allowed) = listed.or(origins.first()) {
                    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed.clone());
                }
                headers.append(VARY, ORIGIN);
            }
        }
        if origin.is_some() {
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
        }
    }
}

/// Responds to a preflight. It needs no key, because browsers send none.
pub fn preflight() -> Response {
    let mut response = response::empty(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, ACCEPTED);
    headers.insert(ACCESS_CONTROL_MAX_AGE, DAY);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(cors: &Cors, origin: Option<&str>) -> Option<String> {
        let mut headers = HeaderMap::new();
        let origin = origin.map(|origin| origin.parse().unwrap());
        cors.mark(origin.as_ref(), &mut headers);
        headers.get(ACCESS_CONTROL_ALLOW_ORIGIN).map(|value| value.to_str().unwrap().to_owned())
    }

    #[test]
    fn listed_origins_are_echoed_and_others_are_not() {
        let list = ["https://a.example".to_owned(), "https://b.example/".to_owned()];
        let cors = Cors::new(&list).unwrap();
        assert_eq!(allowed(&cors, Some("https://b.example")).unwrap(), "https://b.example");
        assert_eq!(allowed(&cors, Some("https://c.example")).unwrap(), "https://a.example");
        assert_eq!(allowed(&cors, None).unwrap(), "https://a.example");
        assert!(cors.permits(Some(&"https://b.example".parse().unwrap())) && cors.permits(None));
        assert!(!cors.permits(Some(&"https://c.example".parse().unwrap())));
        assert_eq!(allowed(&Cors::Any, Some("https://c.example")).unwrap(), "*");
        assert_eq!(allowed(&Cors::new(&[]).unwrap(), Some("https://c.example")), None);
    }

    #[test]
    fn an_impossible_origin_is_refused_by_name() {
        let error = Cors::new(&["https://a\n".to_owned()]).unwrap_err();
        assert!(error.to_string().contains("https://a"), "{error}");
    }
}
