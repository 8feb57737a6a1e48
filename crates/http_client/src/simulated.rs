//! Sends requests over the network of a simulation, which the connectors of hyper cannot reach.

use std::io;

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use ranch_platform::host::TcpStream;

/// Uses a new connection. The URL must have an IP address and a port.
pub(crate) async fn send(mut request: Request<Full<Bytes>>) -> io::Result<Response<Incoming>> {
    let url = std::mem::take(request.uri_mut());
    let host = url.authority().map_or("", |authority| authority.as_str());
    *request.uri_mut() = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    request.headers_mut().insert(HOST, host.parse().map_err(io::Error::other)?);
    let stream = TcpStream::connect(&[host.parse().map_err(io::Error::other)?]).await?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    tokio::spawn(connection);
    sender.send_request(request).await.map_err(io::Error::other)
}
