//! An HTTP request that can be sent several times.

use std::fmt::Display;

use bytes::Bytes;
use http::Method;
use serde::Serialize;

use crate::{Timing, percent_encode};

pub(crate) const JSON: &str = "application/json";
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

#[derive(Clone)]
#[must_use]
pub struct Call {
    pub method: Method,
    /// Path with its query, relative to the router's address.
    pub path: String,
    /// Headers in addition to the key.
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
    /// Purpose for error messages, as in "reading 1.1.1/1.1.1/1.1.1".
    pub what: String,
    /// Whether the request may change something. By default, all but GET do.
    pub changes: bool,
    /// Kept by [`Attempts`](crate::Attempts).
    pub timing: Timing,
}

impl Call {
    pub fn new(method: Method, path: String, what: String) -> Self {
        let (changes, timing) = (method != Method::GET, Timing::default());
        Self { method, path, headers: Vec::new(), body: Bytes::new(), what, changes, timing }
    }

    pub fn get(path: impl Into<String>, what: impl Into<String>) -> Self {
        Self::new(Method::GET, path.into(), what.into())
    }

    pub fn post(path: impl Into<String>, what: impl Into<String>) -> Self {
        Self::new(Method::POST, path.into(), what.into())
    }

    pub fn delete(path: impl Into<String>, what: impl Into<String>) -> Self {
        Self::new(Method::DELETE, path.into(), what.into())
    }

    /// Adds a parameter to the query.
    pub fn with(mut self, name: &str, value: impl Display) -> Self {
        let separator = if self.path.contains('?') { "&" } else { "?" };
        self.path.extend([separator, name, "=", &percent_encode(&value.to_string())]);
        self
    }

    /// Adds a parameter to the query if it has a value.
    pub fn with_some(self, name: &str, value: Option<impl Display>) -> Self {
        value.into_iter().fold(self, |call, value| call.with(name, value))
    }

    /// The percent-encoded tenant for which an administrator sends the request.
    pub(crate) fn tenant(&self) -> Option<&str> {
        self.path.split(['?', '&']).skip(1).find_map(|pair| pair.strip_prefix("tenant="))
    }

    pub(crate) fn has_idempotency_key(&self) -> bool {
        self.headers.iter().any(|(name, _)| *name == IDEMPOTENCY_KEY)
    }

    pub fn with_all(self, pairs: &[(&str, &str)]) -> Self {
        pairs.iter().fold(self, |call, (name, value)| call.with(name, value))
    }

    /// Sets a header, and replaces an earlier value.
    pub fn with_header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.retain(|(earlier, _)| *earlier != name);
        self.headers.push((name, value.into()));
        self
    }

    pub fn with_body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    pub fn with_json(self, body: &impl Serialize) -> Self {
        // Only a map whose keys are not strings has no JSON, and no request has such a map.
        let body = serde_json::to_vec(body).unwrap_or_default();
        self.with_header("content-type", JSON).with_body(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_encoded() {
        let call = Call::get("/get", "").with_some("at", None::<u64>).with("p", "a b&c?");
        assert_eq!(call.with_all(&[("c", "1.1/2")]).path, "/get?p=a%20b%26c%3F&c=1.1%2F2");
    }
}
