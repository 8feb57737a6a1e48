//! A ranch as a target, over HTTP/1.1. Each client keeps its connection open.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST, HeaderValue};
use http::{Method, Request, Uri};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use ranch_http_client::api::{Page, PhextClient};
use ranch_http_client::{Http, authorization};
use ranch_net::tls::{plain_stream, tls_stream, unbuffered};
use ranch_platform::host::TcpStream;
use ranch_platform::plural::counted;
use ranch_proto::api_key::Secret;
use ranch_proto::{Coordinate, Pattern};
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::load::{Plan, Target};
use super::seats::{Seat, seats};
use super::values::is_generated;
use super::{BenchArgs, BenchError};
use crate::error::CliError;

/// The phext with the scrolls.
const PHEXT: &str = "bench";
/// The endpoint for values that are not text. It needs a path instead of a coordinate.
const FILES: &str = "files";
/// Scrolls of that phext that are checked before it is overwritten.
const CHECKED_SCROLLS: u64 = 10;
/// Maximum time for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum URIs that are built in advance for each endpoint. Each takes about 200 bytes.
const PREPARED_URIS_MAX: u32 = 100_000;

/// What the clients of one router share.
struct Router {
    authority: String,
    /// For https://, the connector and the host name that the certificate must match.
    tls: Option<(TlsConnector, ServerName<'static>)>,
    host: HeaderValue,
    reads: Uris,
    writes: Uris,
    size: usize,
}

/// The URIs of the scrolls at one endpoint.
struct Uris {
    /// The path of the ranch's address.
    base: String,
    verb: &'static str,
    /// The URIs of the first scrolls, built in advance so that most loads spend no time on
    /// formatting.
    prepared: Vec<Uri>,
}

impl Uris {
    fn new(base: &Uri, verb: &'static str, keys: u32) -> Result<Self, String> {
        let base = base.path().trim_end_matches('/').to_owned();
        let uris = Self { base, verb, prepared: Vec::new() };
        let prepared = (0..keys.min(PREPARED_URIS_MAX)).map(|key| uris.get(key));
        Ok(Self { prepared: prepared.collect::<Result<_, _>>()?, ..uris })
    }

    fn get(&self, key: u32) -> Result<Uri, String> {
        if let Some(uri) = self.prepared.get(key as usize) {
            return Ok(uri.clone());
        }
        let at = if self.verb == FILES { format!("{key}.bin") } else { coordinate(key) };
        let uri = format!("{}/api/v2/{}/{at}?p={PHEXT}", self.base, self.verb);
        uri.parse::<Uri>().map_err(|error| error.to_string())
    }
}

pub struct RanchClient {
    router: Arc<Router>,
    /// The `Authorization` header of each tenant.
    authorizations: Arc<[HeaderValue]>,
    tenant: usize,
    /// `None` before the first request and after a failure.
    connection: Option<SendRequest<Full<Bytes>>>,
}

/// Creates all clients, and distributes them over the keys and the routers. A key given with
/// `--key` is checked first.
pub async fn clients(
    args: &BenchArgs,
    keys: &[Secret],
    plan: &Plan,
) -> Result<Vec<RanchClient>, CliError> {
    let verbs = if plan.values.are_text() { ["read", "write"] } else { [FILES; 2] };
    let mut routers = Vec::new();
    for url in args.ranch_urls() {
        let unusable = |reason: String| BenchError::Unusable { target: url.to_owned(), reason };
        routers.push(Router::new(args, url, verbs).map_err(unusable)?);
    }
    let headers = keys.iter().map(authorization).collect::<Result<Arc<[HeaderValue]>, _>>()?;
    let client = |seat: Seat| RanchClient {
        router: Arc::clone(&routers[seat.address]),
        authorizations: Arc::clone(&headers),
        tenant: seat.tenant,
        connection: None,
    };
    let clients = seats(args, routers.len()).map(client).collect();
    // Temporary tenants hold only what earlier rounds have written.
    if let Some(key) = &args.key {
        // Reports a wrong key as one error, instead of many failed requests.
        let http = args.admin.url.http(Some(key))?;
        check_tenant(&PhextClient { http, phext: Some(PHEXT.to_owned()), tenant: None }).await?;
    }
    Ok(clients)
}

/// Checks that the tenant has no other phext, and that a benchmark has written the first scrolls.
async fn check_tenant(scrolls: &PhextClient) -> Result<(), CliError> {
    if let Some(other) = scrolls.phexts().await?.iter().find(|name| *name != PHEXT) {
        return Err(BenchError::TenantInUse { example: format!("the phext {other}") }.into());
    }
    let page = Page { limit: CHECKED_SCROLLS, ..Page::default() };
    let listed = scrolls.list(&Pattern::ALL, &page).await?;
    for at in String::from_utf8_lossy(&listed).lines().flat_map(Coordinate::parse) {
        if let Some(text) = scrolls.read(&at).await?
            && !is_generated(&text)
        {
            return Err(BenchError::TenantInUse { example: at.to_string() }.into());
        }
    }
    Ok(())
}

impl Router {
    fn new(
        args: &BenchArgs,
        url: &str,
        [read, write]: [&'static str; 2],
    ) -> Result<Arc<Self>, String> {
        let http = Http::new(url, &args.admin.url.trust(), None);
        let http = http.map_err(|error| error.to_string())?;
        let base: Uri = http.base().parse().map_err(|_| "it is not a valid address".to_owned())?;
        let host = base.host().unwrap_or_default();
        let secure = base.scheme_str() == Some("https");
        let port = base.port_u16().unwrap_or(if secure { 443 } else { 80 });
        let authority = format!("{host}:{port}");
        let tls = secure.then(|| tls(args, host)).transpose()?;
        Ok(Arc::new(Self {
            host: HeaderValue::try_from(&authority).map_err(|error| error.to_string())?,
            authority,
            tls,
            reads: Uris::new(&base, read, args.keys_per_tenant())?,
            writes: Uris::new(&base, write, args.keys_per_tenant())?,
            size: args.size as usize,
        }))
    }
}

/// Coordinate of a scroll by its number, a hundred per section.
fn coordinate(key: u32) -> String {
    format!("1.1.1/1.1.1/1.{}.{}", 1 + key / 100, 1 + key % 100)
}

impl RanchClient {
    async fn request(&mut self, method: Method, uri: Uri, body: Bytes) -> Result<usize, String> {
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, self.exchange(method, uri, body)).await;
        let answer = answer.unwrap_or_else(|_| Err("timed out".to_owned()));
        if answer.is_err() {
            self.connection = None;
        }
        answer
    }

    async fn exchange(&mut self, method: Method, uri: Uri, body: Bytes) -> Result<usize, String> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        request.headers_mut().insert(HOST, self.router.host.clone());
        request.headers_mut().insert(AUTHORIZATION, self.authorizations[self.tenant].clone());
        let connection = self.connection().await?;
        connection.ready().await.map_err(|error| error.to_string())?;
        let sent = connection.send_request(request).await;
        let response = sent.map_err(|error| error.to_string())?;
        let status = response.status();
        let mut body = response.into_body();
        let mut length = 0;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| error.to_string())?;
            length += frame.data_ref().map_or(0, Bytes::len);
        }
        if status.is_success() { Ok(length) } else { Err(status.to_string()) }
    }

    async fn connection(&mut self) -> Result<&mut SendRequest<Full<Bytes>>, String> {
        let connection = match self.connection.take().filter(|open| !open.is_closed()) {
            Some(open) => open,
            None => connect(&self.router).await.map_err(|error| error.to_string())?,
        };
        Ok(self.connection.insert(connection))
    }
}

/// Creates a connector for TLS connections to `host`.
fn tls(args: &BenchArgs, host: &str) -> Result<(TlsConnector, ServerName<'static>), String> {
    let config = args.admin.url.trust().config().map_err(|error| error.to_string())?;
    let bare = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(bare).map_err(|error| error.to_string())?;
    Ok((TlsConnector::from(Arc::new(config)), name))
}

async fn connect(
    router: &Router,
) -> Result<SendRequest<Full<Bytes>>, Box<dyn std::error::Error + Send + Sync>> {
    let stream = TcpStream::from(tokio::net::TcpStream::connect(&router.authority).await?);
    stream.set_nodelay(true)?;
    let stream = match &router.tls {
        None => plain_stream(stream),
        Some((tls, name)) => {
            tls_stream(tls.connect(name.clone(), unbuffered(stream)).await?.into())
        }
    };
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task ends with the connection. Requests report its errors.
    tokio::spawn(connection);
    Ok(sender)
}

impl Target for RanchClient {
    fn name(&self) -> String {
        self.router.authority.clone()
    }

    fn set_tenant(&mut self, tenant: usize) {
        self.tenant = tenant;
    }

    async fn read(&mut self, key: u32) -> Result<(), String> {
        let uri = self.router.reads.get(key)?;
        let length = self.request(Method::GET, uri, Bytes::new()).await?;
        let expected = self.router.size;
        if length == expected {
            Ok(())
        } else {
            Err(format!("{}, not {expected}", counted(length, "byte")))
        }
    }

    async fn write(&mut self, key: u32, text: Bytes) -> Result<(), String> {
        let uri = self.router.writes.get(key)?;
        self.request(Method::PUT, uri, text).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::Coordinate;

    use super::*;

    #[test]
    fn every_number_has_its_own_coordinate() {
        let all: std::collections::BTreeSet<_> =
            (0..1_000).map(|key| Coordinate::parse(&coordinate(key)).unwrap()).collect();
        assert_eq!(all.len(), 1_000);
    }

    #[test]
    fn the_largest_number_of_scrolls_needs_little_memory() {
        let base = Uri::from_static("http://localhost/ranch/");
        let uris = Uris::new(&base, "read", u32::MAX).unwrap();
        assert_eq!(uris.prepared.len(), 100_000);
        for (key, place) in [(101, "1.2.2"), (u32::MAX - 1, "1.42949673.95")] {
            let expected = format!("/ranch/api/v2/read/1.1.1/1.1.1/{place}?p=bench");
            assert_eq!(uris.get(key).unwrap().to_string(), expected);
        }
    }
}
