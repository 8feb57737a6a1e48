//! Keeps a router's port open while systemd restarts its process, so that new connections wait in
//! the kernel's queue. The old process puts its sockets into the service's file descriptor store,
//! and the new one takes them out.
//!
//! The store is empty while a router runs. So if a router crashes or stays down, its clients are
//! refused instead of left waiting. The units empty the store if the new process fails before that.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use listenfd::ListenFd;
use ranch_net::link::Listener;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::process::{self, ServerError};
use super::socket_passing;

/// The variable with the address of the service manager.
pub const MANAGER_VARIABLE: &str = "NOTIFY_SOCKET";
/// Maximum time for which connections wait until the new process starts its router.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum wait until the service manager takes a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that the service manager gets to close its copies of the sockets.
const RELEASE_TIME: Duration = Duration::from_millis(250);

/// The sockets of the previous process, if there are any. Dropping this closes them.
pub struct KeptPort(Arc<Mutex<Vec<TcpListener>>>);

impl KeptPort {
    /// Takes the sockets from the service manager.
    pub fn take() -> Self {
        let (mut passed, mut sockets) = (ListenFd::from_env(), Vec::new());
        for index in 0..passed.len() {
            let Ok(Some(socket)) = passed.take_tcp_listener(index) else { continue };
            match socket.set_nonblocking(true).and_then(|()| TcpListener::from_std(socket)) {
                Ok(socket) => sockets.push(socket),
                Err(error) => tracing::warn!(%error, "cannot use the previous router's socket"),
            }
        }
        if sockets.is_empty() {
            return Self(Arc::default());
        }
        notify("FDSTOREREMOVE=1\nFDNAME=port", None);
        let sockets = Arc::new(Mutex::new(sockets));
        let unclaimed = Arc::downgrade(&sockets);
        tokio::spawn(async move {
            sleep(START_TIMEOUT).await;
            if let Some(sockets) = unclaimed.upgrade() {
                sockets.lock().await.clear();
            }
        });
        Self(sockets)
    }

    /// Listens on `addr`, which is configured by `key`, and closes the sockets of other addresses.
    /// Also returns whether clients may be waiting already.
    pub async fn listen(
        self,
        addr: &str,
        key: &str,
        has_tls: bool,
    ) -> Result<(Listener, bool), ServerError> {
        let sockets = std::mem::take(&mut *self.0.lock().await);
        let was_kept = !sockets.is_empty();
        let mut bound = Listener::rebind(addr, has_tls, sockets).await;
        // The new address may overlap with the previous one.
        if was_kept && bound.as_ref().is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
            sleep(RELEASE_TIME).await;
            bound = Listener::bind(addr, has_tls).await;
        }
        Ok((bound.map_err(|source| process::listen_error(addr, key, source))?, was_kept))
    }
}

/// Leaves the sockets to the next process. Returns false if no service manager has got them.
pub fn keep(listener: &Listener) -> bool {
    let sockets = listener.sockets();
    let store = |socket: &TcpListener| notify("FDSTORE=1\nFDNAME=port", Some(socket.as_fd()));
    sockets.iter().all(|socket| socket.real().is_some_and(store))
}

/// Sends a message to the service manager, see `sd_notify(3)`. Returns whether it was sent.
fn notify(message: &str, socket: Option<BorrowedFd<'_>>) -> bool {
    let Some(manager) = std::env::var_os(MANAGER_VARIABLE) else { return false };
    connect(&manager)
        .and_then(|manager| socket_passing::send_message(manager, message, socket.as_slice()))
        .inspect_err(|error| tracing::warn!(%error, "cannot notify the service manager"))
        .is_ok()
}

fn connect(manager: &OsStr) -> io::Result<UnixDatagram> {
    let addr = match manager.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(manager)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.connect_addr(&addr)?;
    Ok(socket)
}
