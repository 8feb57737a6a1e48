//! How a client reaches one router: at a fixed address, so that it never fails over unnoticed.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use http::Uri;
use ranch_http_client::Trust;
use ranch_platform::host::TcpStream;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

#[derive(Clone, Debug)]
pub struct Endpoint {
    pub addr: SocketAddr,
    /// The `Host` header.
    pub(super) authority: String,
    /// The path below which a reverse proxy serves the API.
    pub(super) prefix: String,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
}

impl From<SocketAddr> for Endpoint {
    fn from(addr: SocketAddr) -> Self {
        Self { addr, authority: addr.to_string(), prefix: String::new(), tls: None }
    }
}

impl Endpoint {
    /// One endpoint for each address of the URL's host.
    pub async fn resolve(url: &str, trust: &Trust) -> io::Result<Vec<Self>> {
        let url: Uri = url.parse().map_err(io::Error::other)?;
        let authority = url.authority().ok_or_else(|| io::Error::other("it has no host"))?;
        let host = authority.host().trim_matches(['[', ']']);
        let mut tls = None;
        if url.scheme_str() == Some("https") {
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            tls = Some((Arc::new(trust.config().map_err(io::Error::other)?), name));
        }
        let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
        let endpoint = |addr| Self {
            addr,
            authority: authority.to_string(),
            prefix: url.path().trim_end_matches('/').to_owned(),
            tls: tls.clone(),
        };
        Ok(tokio::net::lookup_host((host, port)).await?.map(endpoint).collect())
    }

    pub(super) async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(&[self.addr]).await?;
        stream.set_nodelay(true)?;
        let Some((config, name)) = self.tls.clone() else { return Ok(Box::new(stream)) };
        Ok(Box::new(Box::pin(TlsConnector::from(config).connect(name, stream)).await?))
    }
}
