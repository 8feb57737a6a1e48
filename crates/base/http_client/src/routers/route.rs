//! One way to reach a router, with its own connection pool.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;

use super::Probe;
use super::shared_task::SharedTask;
use crate::compression::Negotiation;
use crate::silence::Connector;
use crate::timing::Outgoing;
use crate::{ClientError, Proxy, root_cause, trust};

pub struct Route {
    /// The URL as the user gave it. Its host is the name that TLS verifies.
    pub base: String,
    /// Which of the host's addresses to use. Without one, each connection resolves the host.
    pub(super) addr: Option<SocketAddr>,
    /// Whether this route has failed a probe that another one passes.
    pub(super) verdict: SharedTask<Probe, bool>,
    pub(crate) negotiation: Negotiation,
    /// Whether a login has recently asked this router for news.
    pub(crate) was_asked: AtomicBool,
    has_answered: AtomicBool,
    pool: Pool,
}

enum Pool {
    Direct(Box<Client<HttpsConnector<Connector>, Outgoing>>),
    /// With the proxy's name for messages.
    Tunnelled(Box<Client<HttpsConnector<Tunnel<Connector>>, Outgoing>>, String),
}

impl Route {
    pub(super) fn new(
        base: &str,
        tls: &ClientConfig,
        addr: Option<SocketAddr>,
        proxy: Option<&Proxy>,
    ) -> Arc<Self> {
        let https = HttpsConnectorBuilder::new().with_tls_config(tls.clone());
        let https = https.https_or_http().enable_http1();
        let (client, connector) = (Client::builder(TokioExecutor::new()), Connector::new(addr));
        let pool = match proxy {
            Some(proxy) => {
                let tunnel = https.wrap_connector(proxy.tunnel(connector));
                Pool::Tunnelled(Box::new(client.build(tunnel)), proxy.to_string())
            }
            None => Pool::Direct(Box::new(client.build(https.wrap_connector(connector)))),
        };
        let (verdict, has_answered) = (SharedTask::default(), AtomicBool::new(false));
        let (base, negotiation) = (base.to_owned(), Negotiation::default());
        let was_asked = AtomicBool::new(false);
        Arc::new(Self { base, addr, verdict, negotiation, was_asked, has_answered, pool })
    }

    pub async fn send(&self, request: Request<Outgoing>) -> Result<Response<Incoming>, Error> {
        let response = match &self.pool {
            Pool::Direct(client) => client.request(request),
            Pool::Tunnelled(client, _) => client.request(request),
        };
        response.await.inspect(|_| self.has_answered.store(true, Ordering::Relaxed))
    }

    pub fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    pub fn error(&self, what: &str, error: &Error) -> ClientError {
        let (url, mut reason) = (self.base.clone(), root_cause(error));
        if !error.is_connect() {
            return self.broken(what, reason);
        }
        if let Some(reason) = trust::tls_error(error) {
            return ClientError::Untrusted { url, reason };
        }
        if let Pool::Tunnelled(_, proxy) = &self.pool {
            reason = format!("{reason}, through the proxy {proxy}; see HTTPS_PROXY and NO_PROXY");
        }
        ClientError::Unreachable { url, reason }
    }

    pub fn broken(&self, what: &str, reason: String) -> ClientError {
        ClientError::Broken { url: self.base.clone(), what: what.to_owned(), reason }
    }

    pub fn timed_out(&self, what: &str, timeout: Duration) -> ClientError {
        let (url, what) = (self.base.clone(), what.to_owned());
        ClientError::TimedOut { url, what, seconds: timeout.as_secs() }
    }
}
