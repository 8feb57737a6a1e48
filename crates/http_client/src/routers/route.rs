//! One way to reach a router, with its own connection pool.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;
use serde::Deserialize;
use tokio::time::timeout;

use super::shared_task::SharedTask;
use crate::compression::Negotiation;
use crate::silence::Connector;
use crate::{ClientError, Proxy, root_cause, trust};

/// Maximum duration of a health probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a health summary, in bytes.
const HEALTH_BYTES_MAX: usize = 1 << 20;

pub struct Route {
    /// The URL as the user gave it. Its host is the name that TLS verifies.
    pub base: String,
    /// Which of the host's addresses to use. Without one, each connection resolves the host.
    pub(super) addr: Option<SocketAddr>,
    /// Whether this route has failed while another one works.
    pub(super) verdict: SharedTask<bool>,
    pub(crate) negotiation: Negotiation,
    has_answered: AtomicBool,
    pool: Pool,
}

enum Pool {
    Direct(Box<Client<HttpsConnector<Connector>, Full<Bytes>>>),
    /// With the proxy's name for messages.
    Tunnelled(Box<Client<HttpsConnector<Tunnel<Connector>>, Full<Bytes>>>, String),
}

/// The part of `/health` that says which nodes a router reaches.
#[derive(Deserialize)]
struct Health {
    nodes: usize,
    nodes_up: usize,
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
        let negotiation = Negotiation::default();
        Arc::new(Self { base: base.to_owned(), addr, verdict, negotiation, has_answered, pool })
    }

    pub async fn send(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, Error> {
        let response = match &self.pool {
            Pool::Direct(client) => client.request(request),
            Pool::Tunnelled(client, _) => client.request(request),
        };
        response.await.inspect(|_| self.has_answered.store(true, Ordering::Relaxed))
    }

    pub fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    /// Whether the router answers and reaches a majority of the nodes. The probe has no key, so it
    /// neither counts against a tenant's limits nor fails because of them.
    pub(super) async fn is_healthy(&self) -> bool {
        let health = timeout(PROBE_TIMEOUT, self.health()).await.ok().flatten();
        health.is_some_and(|health| health.nodes_up > health.nodes / 2)
    }

    async fn health(&self) -> Option<Health> {
        let request = Request::get(format!("{}/health", self.base)).body(Full::default()).ok()?;
        let body = self.send(request).await.ok()?.into_body();
        let body = Limited::new(body, HEALTH_BYTES_MAX).collect().await.ok()?;
        serde_json::from_slice(&body.to_bytes()).ok()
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
