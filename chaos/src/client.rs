//! A simple client of the HTTP API: one keep-alive connection, one request at a time. It
//! distinguishes requests that cannot have arrived from requests of unknown outcome, as the checker
//! needs.

mod endpoint;
mod events;

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;

use crate::error::HarnessError;

pub use endpoint::Endpoint;
pub use events::{Event, EventStream};

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Why a request got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// No connection could be made, so nothing was sent.
    #[error("{addr} cannot be reached: {detail}")]
    NotSent { addr: SocketAddr, detail: String },
    /// The request was sent, completely or partly, but no complete answer came.
    #[error("{addr} gave no answer: {detail}")]
    Unanswered { addr: SocketAddr, detail: String },
}

/// A complete answer.
#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    /// The body as text, with invalid UTF-8 replaced.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// If it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The JSON body of a successful response to a request for `target`.
    pub(crate) fn parse<T: DeserializeOwned>(&self, target: &str) -> Result<T, HarnessError> {
        if self.status != 200 {
            return Err(self.unexpected(target));
        }
        serde_json::from_slice(&self.body).map_err(|error| HarnessError::UnexpectedResponse {
            asked: target.to_owned(),
            status: self.status,
            body: format!("{error} in {}", self.text()),
        })
    }

    pub(crate) fn unexpected(&self, target: &str) -> HarnessError {
        let (asked, status, body) = (target.to_owned(), self.status, self.text());
        HarnessError::UnexpectedResponse { asked, status, body }
    }

    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// A header field; empty if absent or not printable.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The revision of a write, from `X-Ranch-Revision`.
    pub fn revision(&self) -> Option<u64> {
        self.header("x-ranch-revision").parse().ok()
    }

    /// The revision of a scroll, from `ETag`.
    pub fn etag(&self) -> Option<u64> {
        self.header("etag").trim_matches('"').parse().ok()
    }
}

/// A client with one connection to one address, opened on the first request.
#[derive(Debug)]
pub struct Client {
    router: Endpoint,
    key: Option<String>,
    limit: Duration,
    link: Option<SendRequest<Full<Bytes>>>,
}

impl Client {
    /// A client that sends `key`, if any, with each request.
    pub fn new(addr: SocketAddr, key: Option<&str>) -> Self {
        Self::at(&addr.into(), key)
    }

    /// Like [`Self::new`], for a router that may use TLS or a path prefix.
    pub fn at(router: &Endpoint, key: Option<&str>) -> Self {
        let key = key.map(|key| format!("Bearer {key}"));
        Self { router: router.clone(), key, limit: Duration::from_secs(20), link: None }
    }

    /// Sets the maximum time to wait for an answer.
    #[must_use]
    pub fn with_limit(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Sends one request and reads the complete answer. `target` is the escaped path and query.
    ///
    /// # Errors
    /// [`ClientError::NotSent`] if it cannot have arrived, otherwise [`ClientError::Unanswered`].
    pub async fn send(
        &mut self,
        method: Method,
        target: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Response, ClientError> {
        let request = self.request(method, target, headers, body.into())?;
        let asked = timeout(self.limit, self.exchange(request)).await;
        let answer = asked.unwrap_or_else(|elapsed| Err(self.unanswered(&elapsed)));
        if answer.is_err() {
            self.link = None;
        }
        answer
    }

    pub async fn send_json(
        &mut self,
        method: Method,
        target: &str,
        body: &Value,
    ) -> Result<Response, ClientError> {
        self.send(method, target, &[("content-type", "application/json")], body.to_string()).await
    }

    /// Sends a request of the model, which has its own key.
    pub async fn send_for_model(
        &mut self,
        request: &ranch_model::Request,
    ) -> Result<ranch_model::Response, String> {
        let method = request.method.parse::<Method>().map_err(|error| error.to_string())?;
        let headers: Vec<_> =
            request.headers.iter().map(|(name, it)| (*name, it.as_str())).collect();
        let sent = self.send(method, &request.target, &headers, request.body.clone()).await;
        let response = sent.map_err(|error| error.to_string())?;
        let names = response.headers.keys().map(http::HeaderName::as_str);
        let headers =
            names.map(|name| (name.to_owned(), response.header(name).to_owned())).collect();
        Ok(ranch_model::Response { status: response.status, headers, body: response.body.into() })
    }

    /// Sends a request without additional header fields or body.
    pub async fn call(&mut self, method: Method, target: &str) -> Result<Response, ClientError> {
        self.send(method, target, &[], Bytes::new()).await
    }

    /// Sends a GET request.
    pub async fn get(&mut self, target: &str) -> Result<Response, ClientError> {
        self.call(Method::GET, target).await
    }

    /// `select`: the text at a coordinate.
    pub async fn select(&mut self, phext: &str, at: &str) -> Result<Response, ClientError> {
        self.get(&endpoint("select", phext, at)).await
    }

    /// `insert`: appends the text.
    pub async fn insert(
        &mut self,
        phext: &str,
        at: &str,
        text: impl Into<Bytes>,
    ) -> Result<Response, ClientError> {
        self.send(Method::POST, &endpoint("insert", phext, at), &[], text).await
    }

    /// `update`: replaces the text.
    pub async fn update(
        &mut self,
        phext: &str,
        at: &str,
        text: impl Into<Bytes>,
    ) -> Result<Response, ClientError> {
        self.send(Method::POST, &endpoint("update", phext, at), &[], text).await
    }

    /// `read/{c}`: the text with its revision, 404 when absent.
    pub async fn read(&mut self, phext: &str, at: &str) -> Result<Response, ClientError> {
        self.get(&resource("read", phext, at)).await
    }

    /// `write/{c}`: replaces the text.
    pub async fn write(
        &mut self,
        phext: &str,
        at: &str,
        text: impl Into<Bytes>,
    ) -> Result<Response, ClientError> {
        self.send(Method::PUT, &resource("write", phext, at), &[], text).await
    }

    /// `DELETE delete/{c}`: removes the scroll.
    pub async fn delete(&mut self, phext: &str, at: &str) -> Result<Response, ClientError> {
        self.call(Method::DELETE, &resource("delete", phext, at)).await
    }

    fn request(
        &self,
        method: Method,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, ClientError> {
        let target = format!("{}{target}", self.router.prefix);
        let mut request =
            Request::builder().method(method).uri(target).header("host", &self.router.authority);
        if let Some(key) = &self.key {
            request = request.header("authorization", key);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(Full::new(body)).map_err(|error| self.not_sent(&error))
    }

    async fn exchange(&mut self, request: Request<Full<Bytes>>) -> Result<Response, ClientError> {
        let kept = self.link.take().filter(|link| !link.is_closed());
        let fresh = kept.is_none();
        let mut link = match kept {
            Some(link) => link,
            None => self.connect().await?,
        };
        let mut sent = link.send_request(request.clone()).await;
        // The server may have closed a keep-alive connection before it received the request.
        if !fresh && sent.as_ref().is_err_and(hyper::Error::is_canceled) {
            link = self.connect().await?;
            sent = link.send_request(request).await;
        }
        let response = sent.map_err(|error| {
            if error.is_canceled() { self.not_sent(&error) } else { self.unanswered(&error) }
        })?;
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(|error| self.unanswered(&error))?.to_bytes();
        self.link = Some(link);
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body })
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, ClientError> {
        let stream = self.router.connect().await.map_err(|e| self.not_sent(&e))?;
        let (link, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|e| self.not_sent(&e))?;
        tokio::spawn(connection);
        Ok(link)
    }

    fn not_sent(&self, error: &dyn std::error::Error) -> ClientError {
        ClientError::NotSent { addr: self.router.addr, detail: error.to_string() }
    }

    fn unanswered(&self, error: &dyn std::error::Error) -> ClientError {
        ClientError::Unanswered { addr: self.router.addr, detail: error.to_string() }
    }
}

/// Escapes text for a path or a query value.
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Path and query of an SQ endpoint.
pub fn endpoint(verb: &str, phext: &str, at: &str) -> String {
    format!("/api/v2/{verb}?p={}&c={}", escape(phext), escape(at))
}

/// Path and query of a REST endpoint.
pub fn resource(verb: &str, phext: &str, at: &str) -> String {
    format!("/api/v2/{verb}/{}?p={}", escape(at), escape(phext))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\netag: \"7\"\r\n\r\nhi";

    /// Answers each connection with the given chunks, one per request, then closes it.
    async fn server(script: Vec<Vec<&'static [u8]>>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        tokio::spawn(async move {
            for answers in script {
                let (mut stream, _) = listener.accept().await.unwrap();
                for answer in answers {
                    let mut buffer = [0; 4096];
                    assert!(stream.read(&mut buffer).await.unwrap() > 0);
                    stream.write_all(answer).await.unwrap();
                }
            }
        });
        addr
    }

    #[tokio::test]
    async fn keeps_its_connection_and_makes_a_new_one_when_closed() {
        let addr = server(vec![vec![OK, OK], vec![OK]]).await;
        let mut client = Client::new(addr, Some("k"));
        for _ in 0..3 {
            let answer = client.read("p", "1.1.1/1.1.1/1.1.1").await.unwrap();
            assert_eq!((answer.status, answer.etag(), answer.text()), (200, Some(7), "hi".into()));
        }
    }

    #[tokio::test]
    async fn distinguishes_unsent_from_unanswered_requests() {
        let addr = server(vec![vec![b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhi"]]).await;
        let mut client = Client::new(addr, None);
        let cut = client.get("/").await.unwrap_err();
        assert!(matches!(cut, ClientError::Unanswered { .. }), "{cut}");

        let nobody = crate::layout::free_ports(1).unwrap()[0];
        let refused = Client::new(nobody, None).get("/").await.unwrap_err();
        assert!(matches!(refused, ClientError::NotSent { .. }), "{refused}");
    }

    #[test]
    fn escapes_paths_and_queries() {
        assert_eq!(endpoint("select", "a&b c", "x"), "/api/v2/select?p=a%26b%20c&c=x");
        assert_eq!(resource("read", "ü", "1.1/2"), "/api/v2/read/1.1/2?p=%C3%BC");
    }
}
