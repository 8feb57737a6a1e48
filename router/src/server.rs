//! The listener: accepts connections up to a limit, and closes them in an orderly way at shutdown.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt as _, OptionFuture};
use ranch_net::link::Listener;
use ranch_platform::host::TcpStream;
use ranch_proto::Shards;
use ranch_proto::shards::AnyShards;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::control_plane::{ControlPlane, StartControlPlane};
use crate::dispatch::Router;
use crate::forwarding::App;
use crate::forwarding::accounting::call_accounting;
use crate::forwarding::auth::confirmations;
use crate::http::client_timeouts::Timeouts;
use crate::http::connection::{Protocol, slow_head_response};
use crate::http::connection_limit::ConnectionLimit;
use crate::http::cors::OriginError;
use crate::http::pauses::Pauses;
use crate::options::Options;

/// Wait after a failure to accept, which is usually due to a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// At shutdown, responses carry `Connection: close` for this long. Then idle connections are
/// closed.
const CLOSE_NOTICE_TIME: Duration = Duration::from_secs(1);

/// Before a restart, the maximum time for which open connections may send one more request.
const RESTART_NOTICE_TIME: Duration = Duration::from_secs(5);

/// The time for which a router serves after it has announced its stop to load balancers.
const STOP_NOTICE_TIME: Duration = Duration::from_secs(10);

/// At shutdown, the maximum wait for the control plane, which may be sending a notification.
const CONTROL_PLANE_TIME: Duration = Duration::from_secs(2);

/// After a pause, the time that the runtime gets to see the connections that the kernel has queued.
const BACKLOG_TIME: Duration = Duration::from_millis(50);

/// The most connections that the kernel queues for a listener, by Linux's default.
const BACKLOG_MAX: u32 = 4_096;

/// A set of connections, each of which holds a receiver.
type Drain = watch::Sender<()>;

/// How a router stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// It stops accepting connections immediately.
    Now,
    /// Its port stays open for the next process. Clients wait from the router's last accept until
    /// that process serves, so the router first ends its open connections.
    Restart,
    /// If it is behind a load balancer, it first serves with a failing `/health/serving`.
    Announce,
}

impl Stop {
    /// Gives notice. Returns the maximum time for which the router still accepts connections.
    fn give_notice(self, control: &dyn ControlPlane) -> Option<Duration> {
        match self {
            Self::Restart => Some(RESTART_NOTICE_TIME),
            Self::Announce if control.announce_stop() => {
                tracing::info!("the router stops in {STOP_NOTICE_TIME:?}, and tells its balancer");
                Some(STOP_NOTICE_TIME)
            }
            Self::Announce | Self::Now => None,
        }
    }
}

/// Why a router cannot run.
#[derive(Debug, thiserror::Error)]
pub enum RouterError {
    /// The options contain an invalid origin.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// A tenant is open to requests without a key, and other machines could send them.
    #[error(
        "[router] open_tenant opens a tenant without a key, so the router must listen on a \
         loopback address, not on {addr}"
    )]
    OpenTenant {
        /// The address of the router.
        addr: SocketAddr,
    },
    /// The system has no room for another thread.
    #[error("the router cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
}

/// Serves HTTP on `listener` until `shutdown` is ready. Then the router accepts no connections,
/// gives running requests at most [`Options::drain_timeout`] to finish, and aborts the rest.
///
/// # Errors
/// If the options are invalid, or do not fit the address. An error in a connection ends only that
/// connection.
pub async fn serve(
    listener: impl Into<Listener>,
    shards: Arc<impl Shards>,
    options: Options,
    control: StartControlPlane,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), RouterError> {
    let shutdown = std::pin::pin!(shutdown.map(|()| Stop::Now));
    serve_any(listener.into(), AnyShards::new(shards), options, control, shutdown).await
}

/// Like [`serve`], but without type parameters, so that the caller's crate compiles none of it.
/// `shutdown` says how the router stops.
#[inline(never)]
pub fn serve_any<'a>(
    listener: Listener,
    shards: AnyShards,
    options: Options,
    control: StartControlPlane,
    shutdown: Pin<&'a mut (dyn Future<Output = Stop> + Send + 'a)>,
) -> Pin<Box<dyn Future<Output = Result<(), RouterError>> + Send + 'a>> {
    Box::pin(accept_until(listener, shards, options, control, shutdown))
}

async fn accept_until(
    listener: Listener,
    shards: AnyShards,
    options: Options,
    control: StartControlPlane,
    mut shutdown: Pin<&mut (dyn Future<Output = Stop> + Send + '_)>,
) -> Result<(), RouterError> {
    if options.open_tenant.is_some()
        && let Ok(addr) = listener.local_addr()
        && !addr.ip().to_canonical().is_loopback()
    {
        return Err(RouterError::OpenTenant { addr });
    }
    let router = Arc::new(Router::new(Arc::new(shards), options, control)?);
    let app = router.background.clone();
    let pauses = Pauses::watch().map_err(RouterError::Thread)?;
    let port = listener.local_addr().map_or(0, |addr| addr.port());
    let protocol = Arc::new(protocol(&app, port, Arc::clone(&pauses)));
    let limit = ConnectionLimit::new(app.options.max_connections, app.budget.read_buffers.clone());
    let mut drain = Drain::default();
    let mut connections = JoinSet::new();
    let counting = tokio::spawn(call_accounting::run(app.clone()));
    let confirming = tokio::spawn(confirmations::run(app.clone()));
    let resources = [app.budget.essentials(), vec![limit.identified.clone()]].concat();
    let relieving = tokio::spawn(app.budget.stalls.clone().run(resources));
    let busy = Arc::new(tokio::sync::Mutex::new(()));
    let controlling = tokio::spawn(run_control_plane(Arc::clone(&router), Arc::clone(&busy)));
    let (stopping, stop) = watch::channel(());
    let mut arrived = None;
    // Connections count as older than a pause until all that the kernel had queued are accepted.
    let (mut earlier_pauses, mut backlog, mut accepted) = (0, None, 0_u32);
    // The kind of stop and the end of its notice, and the connections that are older than that.
    let (mut notice, mut notified) = (None, Drain::default());
    while !matches!(notice, Some((Stop::Restart, _)))
        || notified.receiver_count() > 0
        || arrived.is_some()
    {
        let notice_over = OptionFuture::from(notice.map(|(_, end)| sleep_until(end)));
        let backlog_seen = OptionFuture::from(backlog.map(|(_, seen)| sleep_until(seen)));
        let may_accept = arrived.is_none() && (backlog.is_none() || accepted <= BACKLOG_MAX);
        tokio::select! {
            biased;
            kind = &mut shutdown, if notice.is_none() && arrived.is_none() => {
                // A client that gets `Connection: close` with a response does not reuse the
                // connection. Closing one without this notice could lose a request on its way.
                protocol.end();
                let Some(time) = kind.give_notice(&*router.control) else { break };
                notice = Some((kind, Instant::now() + time));
                notified = std::mem::take(&mut drain);
            }
            Some(()) = notice_over, if arrived.is_none() => break,
            () = pauses.ended() => {
                (backlog, accepted) = (Some((pauses.count(), Instant::now() + BACKLOG_TIME)), 0);
            }
            stream = accept(&listener), if may_accept => {
                (arrived, accepted) = (Some(stream), accepted.saturating_add(1));
            }
            Some(()) = backlog_seen, if arrived.is_none() => {
                earlier_pauses = backlog.take().map_or(earlier_pauses, |(count, _)| count);
                // The older connections can no longer change anything, so their clients must
                // connect again.
                connections.spawn(close_all(std::mem::take(&mut drain)));
            }
            slot = limit.slot(), if arrived.is_some() => {
                let Some(stream) = arrived.take() else { continue };
                let (router, protocol) = (Arc::clone(&router), Arc::clone(&protocol));
                let (watcher, mut stop, slot) = (drain.subscribe(), stop.clone(), Arc::new(slot));
                connections.spawn(async move {
                    let begun = tokio::select! {
                        begun = protocol.begin(stream) => begun,
                        // The client has sent no request yet.
                        _ = stop.changed() => None,
                        _ = slot.evicted() => None,
                    };
                    if let Some(accepted) = begun {
                        protocol.serve(accepted, router, slot, watcher, earlier_pauses).await;
                    }
                });
            }
            Some(ended) = connections.join_next() => report(&ended),
        }
    }
    drop(listener);
    app.stop();
    connections.spawn(close_all(notified));
    let _ = tokio::time::timeout(CLOSE_NOTICE_TIME, all_ended(&mut connections)).await;
    drop(stopping);
    let drained = futures_util::future::join(close_all(drain), all_ended(&mut connections));
    if tokio::time::timeout(app.options.drain_timeout, drained).await.is_err() {
        tracing::warn!(connections = connections.len(), "aborted requests that were still running");
    }
    connections.shutdown().await;
    counting.abort();
    confirming.abort();
    relieving.abort();
    let _idle = tokio::time::timeout(CONTROL_PLANE_TIME, busy.lock()).await;
    controlling.abort();
    call_accounting::send_pending(&app).await;
    Ok(())
}

async fn run_control_plane(router: Arc<Router>, busy: Arc<tokio::sync::Mutex<()>>) {
    router.control.run(&router.background, &busy).await;
}

/// Tells connections to close after their running requests, and waits until they have.
async fn close_all(drain: Drain) {
    drain.send_replace(());
    drain.closed().await;
}

async fn all_ended(connections: &mut JoinSet<()>) {
    while connections.join_next().await.is_some() {}
}

fn protocol(app: &App, port: u16, pauses: Arc<Pauses>) -> Protocol {
    let timeouts = Timeouts {
        head: app.options.head_timeout,
        idle: app.options.idle_timeout,
        write: app.options.body_timeout,
        too_slow: slow_head_response(&app.cors),
    };
    let https = app.options.https.as_ref().map(|https| Arc::clone(&https.0));
    let (metrics, stalls) = (Arc::clone(&app.metrics), app.budget.stalls.clone());
    Protocol::new(port, timeouts, https, metrics, pauses, stalls)
}

fn report(ended: &Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "serving a connection failed");
    }
}

async fn accept(listener: &Listener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok(stream) => {
                // If this fails, responses only take longer.
                let _ = stream.set_nodelay(true);
                if let Some(stream) = stream.real() {
                    ranch_net::limit_unsent_bytes(stream, ranch_net::HTTP_UNSENT_BYTES_MAX);
                }
                return stream;
            }
            Err(error) => {
                tracing::warn!(%error, "could not accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
