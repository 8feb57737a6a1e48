//! HTTPS: the certificate, and the response to clients that use plain HTTP.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ranch_net::tls::{
    Certificate, Expiry, HasExpiry, Reloadable, Stream, TlsError, certificates, private_key,
    provider, tls_stream, unbuffered,
};
use ranch_platform::agreed_time;
use ranch_platform::host::TcpStream;
use tokio::io::AsyncWriteExt as _;
use tokio_rustls::rustls::server::ServerConfig;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{Error, InconsistentKeys};
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::http::linger::Linger;

/// The supported protocols, the preferred one first.
const ALPN: [&[u8]; 2] = [b"h2", b"http/1.1"];
/// Type of the first record of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;
/// The response to a client that uses plain HTTP.
const PLAIN_REFUSED: &[u8] = b"HTTP/1.1 400 Bad Request\r\n\
    content-type: text/plain; charset=utf-8\r\n\
    cache-control: no-store\r\nconnection: close\r\ncontent-length: 44\r\n\r\n\
    this is HTTPS: use https:// instead of http:";
/// Maximum wait until that client closes the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A certificate for clients, ready for use.
pub struct Https {
    config: Arc<ServerConfig>,
    expiries: [Expiry; 1],
    /// What the router presents, beginning with its own certificate.
    pub(crate) chain: Vec<Certificate>,
}

/// The certificate of a router, reloaded when its files change.
pub type HttpsFiles = Reloadable<Https>;

impl Https {
    /// Reads a certificate and its key.
    ///
    /// # Errors
    /// If a file is missing or invalid, or if the certificate and the key do not match.
    pub fn open(cert: &Path, key: &Path) -> Result<Arc<HttpsFiles>, TlsError> {
        let (cert, key) = (cert.to_owned(), key.to_owned());
        let paths = vec![cert.clone(), key.clone()];
        Reloadable::open(paths, move |texts| Self::make(&cert, &key, texts)).map(Arc::new)
    }

    fn make(cert: &Path, key: &Path, texts: &[Vec<u8>]) -> Result<Self, TlsError> {
        let text = |index: usize| texts.get(index).map_or_default(Vec::as_slice);
        let chain = certificates(cert, text(0))?;
        let private = private_key(key, text(1))?;
        // A router must start with a wrong clock. The status reports an expired certificate.
        if agreed_time::is_agreed() {
            chain[0].check_validity(cert)?;
        }
        let not_after_s = chain[0].not_after_s;
        let provider = provider();
        let unusable =
            |error: &Error| TlsError::Unusable { path: key.to_owned(), detail: error.to_string() };
        let ders = chain.iter().map(|certificate| certificate.der.clone()).collect();
        let own =
            CertifiedKey::from_der(ders, private, &provider).map_err(|error| match error {
                Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                    TlsError::KeyMismatch { cert: cert.to_owned(), key: key.to_owned() }
                }
                error => unusable(&error),
            })?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        config.alpn_protocols = ALPN.map(<[u8]>::to_vec).to_vec();
        let expiries = [Expiry { of: "https", not_after_s }];
        Ok(Self { config: Arc::new(config), expiries, chain })
    }

    /// Does the TLS handshake with a client.
    ///
    /// # Errors
    /// If the handshake fails. A client that uses plain HTTP has got a response.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Stream> {
        if stream.peek().await?.is_some_and(|first| first != TLS_HANDSHAKE) {
            refuse_plain_http(stream).await;
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the client uses plain HTTP"));
        }
        // A client's connection is not read ahead, because the router peeks at its socket.
        let stream = unbuffered(stream);
        let agreed = TlsAcceptor::from(Arc::clone(&self.config)).accept(stream).await?;
        Ok(tls_stream(TlsStream::from(agreed)))
    }
}

impl HasExpiry for Https {
    fn expiries(&self) -> &[Expiry] {
        &self.expiries
    }
}

/// Best effort: a client that is gone needs no response.
async fn refuse_plain_http(mut stream: TcpStream) {
    if stream.write_all(PLAIN_REFUSED).await.is_err() || stream.shutdown().await.is_err() {
        return;
    }
    let mut linger = Linger::new();
    let rest = std::future::poll_fn(|cx| linger.poll(&mut stream, cx));
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, rest).await;
}
