//! An HTTP client over hyper, and raw bytes over a socket for requests that hyper refuses to send.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client as Pool;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A client with one key.
pub struct Client {
    pool: Pool<HttpConnector, Full<Bytes>>,
    addr: SocketAddr,
    headers: Vec<(&'static str, String)>,
}

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// A complete response.
#[derive(Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Client {
    pub fn new(addr: SocketAddr, key: &str) -> Self {
        Self::build(addr, key, false)
    }

    /// A client that speaks HTTP/2 from the start.
    pub fn http2(addr: SocketAddr, key: &str) -> Self {
        Self::build(addr, key, true)
    }

    fn build(addr: SocketAddr, key: &str, http2: bool) -> Self {
        let pool = Pool::builder(TokioExecutor::new()).http2_only(http2).build_http();
        let headers = match key {
            "" => Vec::new(),
            key => vec![("authorization", format!("Bearer {key}"))],
        };
        Self { pool, addr, headers }
    }

    /// The same client with one more header.
    pub fn with(&self, name: &'static str, value: &str) -> Self {
        let mut headers = self.headers.clone();
        headers.push((name, value.to_owned()));
        Self { pool: self.pool.clone(), addr: self.addr, headers }
    }

    pub async fn send(&self, method: Method, path: &str, body: impl Into<Bytes>) -> Reply {
        self.try_send(method, path, body).await.unwrap()
    }

    /// Sends a request. Returns an error if the response is incomplete.
    pub async fn try_send(
        &self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<Reply, Error> {
        let (parts, body) = self.begin(method, path, body).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        Ok(Reply { status: parts.status, headers: parts.headers, body })
    }

    /// Sends a request, and returns the response when it begins.
    pub async fn begin(
        &self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<Response<Incoming>, Error> {
        let uri = format!("http://{}{path}", self.addr);
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.body(Full::new(body.into()))?;
        let answer = tokio::time::timeout(Duration::from_secs(20), self.pool.request(request));
        Ok(answer.await??)
    }

    pub async fn get(&self, path: &str) -> Reply {
        self.send(Method::GET, path, "").await
    }

    pub async fn post(&self, path: &str, body: impl Into<Bytes>) -> Reply {
        self.send(Method::POST, path, body).await
    }

    pub async fn delete(&self, path: &str) -> Reply {
        self.send(Method::DELETE, path, "").await
    }
}

impl Reply {
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// Checks the status, and shows the body if it differs.
    #[track_caller]
    pub fn with_status(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}", String::from_utf8_lossy(&self.body));
        self
    }

    /// Checks the status, and that the text contains these words.
    #[track_caller]
    pub fn says(&self, status: u16, words: &str) {
        assert!(self.status == status && self.text().contains(words), "{self:?}");
    }

    /// Checks status and text together.
    pub fn is(&self, status: u16, text: &str) {
        assert_eq!((self.status.as_u16(), self.text()), (status, text));
    }
}

/// The body of a response with server-sent events.
pub struct EventStream {
    body: Incoming,
    rest: String,
}

impl EventStream {
    pub async fn open(client: &Client, method: Method, path: &str, body: String) -> Self {
        let answer = client.begin(method, path, body).await.unwrap();
        assert_eq!(answer.status(), 200, "{path}");
        assert_eq!(answer.headers()["content-type"], "text/event-stream");
        Self { body: answer.into_body(), rest: String::new() }
    }

    /// The lines of the next event; `None` at the end.
    pub async fn next(&mut self, timeout: Duration) -> Option<String> {
        loop {
            if let Some(end) = self.rest.find("\n\n") {
                return Some(self.rest.drain(..end + 2).collect());
            }
            let frame = tokio::time::timeout(timeout, self.body.frame()).await.unwrap();
            let piece = frame?.unwrap().into_data().unwrap();
            self.rest.push_str(std::str::from_utf8(&piece).unwrap());
        }
    }
}

/// Sends a request such as `GET list` or `PUT write/notes/todo the text`.
pub async fn send(client: &Client, request: &str) -> Reply {
    let mut words = request.splitn(3, ' ');
    let method: Method = words.next().unwrap().parse().unwrap();
    let path = format!("/api/v2/{}", words.next().unwrap());
    client.send(method, &path, words.next().unwrap_or_default().to_owned()).await
}

/// As [`send`], for a request that must succeed.
pub async fn succeed(client: &Client, request: &str) -> Reply {
    let reply = send(client, request).await;
    assert_eq!(reply.status, 200, "{request}: {}", reply.text());
    reply
}

/// Sends raw bytes, and reads until the router closes the connection.
pub async fn raw(addr: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    read_to_end(&mut stream).await
}

/// Reads until the router closes the connection.
pub async fn read_to_end(stream: &mut TcpStream) -> String {
    let mut answer = Vec::new();
    let read = stream.read_to_end(&mut answer);
    tokio::time::timeout(Duration::from_secs(20), read).await.unwrap().unwrap();
    String::from_utf8(answer).unwrap()
}
