//! R7: a router restarts or stops without failing a request, although its clients never retry.

use std::io::{ErrorKind, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ranch_chaos::layout::free_ports;
use ranch_chaos::{Client, Ranch};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Signal, kill_process};
use tokio::net::UnixDatagram;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::support::{BINARY, LIMIT, extra_router, path, pid_of, small_ranch, wait_for_status};

const PASS_SOCKET: &str = "exec 3<&0 </dev/null; export LISTEN_PID=$$ LISTEN_FDS=1; exec \"$@\"";

/// Starts a router as systemd does, with the socket from its store.
fn start(ranch: &Ranch, addr: SocketAddr, stored: Option<&OwnedFd>) -> Child {
    let mut command = Command::new("/bin/sh");
    match stored {
        Some(socket) => command.args(["-c", PASS_SOCKET]).stdin(socket.try_clone().unwrap()),
        None => command.args(["-c", "exec \"$@\""]),
    };
    command.args(["sh", BINARY, "router", "--config", path(ranch.config()), "--listen"]);
    command.arg(addr.to_string()).env_clear().env("NOTIFY_SOCKET", ranch.dir().join("notify"));
    command.kill_on_drop(true).spawn().unwrap()
}

/// Expects a message to the service manager, and returns the socket that comes with it.
async fn expect(manager: &UnixDatagram, message: &str) -> Option<OwnedFd> {
    let (mut text, mut space) = ([0; 64], [MaybeUninit::uninit(); 64]);
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = manager.async_io(tokio::io::Interest::READABLE, || {
        let text = &mut [IoSliceMut::new(&mut text)];
        Ok(recvmsg(manager, text, &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes)
    });
    let length = timeout(LIMIT, received).await.unwrap().unwrap();
    assert_eq!(String::from_utf8_lossy(&text[..length]), message);
    let Some(RecvAncillaryMessage::ScmRights(mut sockets)) = control.drain().next() else {
        return None;
    };
    sockets.next()
}

/// Restarts a router as the units in `deploy/` prescribe, and waits until it serves.
async fn restart(ranch: &Ranch, manager: &UnixDatagram, router: &mut Child, addr: SocketAddr) {
    kill_process(pid_of(router), Signal::INT).unwrap();
    let stored = expect(manager, "FDSTORE=1\nFDNAME=port").await.expect("a socket");
    assert!(timeout(LIMIT, router.wait()).await.unwrap().unwrap().success());
    *router = start(ranch, addr, Some(&stored));
    expect(manager, "FDSTOREREMOVE=1\nFDNAME=port").await;
    drop(stored);
    wait_for_status(Client::new(addr, None), "/health/serving", 200, LIMIT).await;
}

fn assert_refused(addr: SocketAddr) {
    assert_eq!(TcpStream::connect(addr).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn the_port_stays_open_only_during_a_restart() {
    let (ranch, key) = small_ranch("will").await;
    let manager = UnixDatagram::bind(ranch.dir().join("notify")).unwrap();
    let [addr, other] = free_ports(2).unwrap()[..] else { panic!("two ports") };
    let mut router = start(&ranch, addr, None);
    wait_for_status(Client::new(addr, None), "/health/serving", 200, LIMIT).await;
    let (is_over, client) = (AtomicBool::new(false), || Client::new(addr, Some(&key)));
    let write = async |keeps_alive: bool, pause_ms: u64| {
        let mut writer = client();
        while !is_over.load(Relaxed) {
            assert_eq!(writer.update("p", "1.1.1/1.1.1/1.1.1", "hay").await.unwrap().status, 200);
            if !keeps_alive {
                writer = client();
            }
            sleep(Duration::from_millis(pause_ms)).await;
        }
    };
    let restarts = async {
        for _ in 0..2 {
            let mut poller = client();
            assert_eq!(poller.get("/api/v2/watch?p=quiet&wait=0").await.unwrap().status, 200);
            let poll = poller.get("/api/v2/watch?p=quiet&wait=300");
            let (answer, ()) = tokio::join!(poll, restart(&ranch, &manager, &mut router, addr));
            assert_eq!(answer.unwrap().status, 200);
        }
        is_over.store(true, Relaxed);
    };
    tokio::join!(write(false, 5), write(true, 5), write(true, 1_500), restarts);

    restart(&ranch, &manager, &mut router, other).await;
    assert_refused(addr);
    restart(&ranch, &manager, &mut router, other).await;
    router.kill().await.unwrap();
    assert_refused(other);
}

#[tokio::test]
async fn a_stop_is_announced_only_to_a_balancer() {
    let (ranch, key) = small_ranch("will").await;
    let (mut router, addr) = extra_router(&ranch, &[]);
    router.start().unwrap();
    wait_for_status(Client::new(addr, Some(&key)), "/health/serving?padding=x", 200, LIMIT).await;
    assert!(router.stop(LIMIT).await.unwrap().success());
    assert!(!router.log().contains("balancer"));

    router.start().unwrap();
    wait_for_status(Client::new(addr, None), "/health/serving", 200, LIMIT).await;
    let asked = Instant::now();
    let balancer = async {
        wait_for_status(Client::new(addr, None), "/health/serving", 503, LIMIT).await;
        // HAProxy's defaults take this long to give up on a server.
        while asked.elapsed() < Duration::from_secs(6) {
            let written = Client::new(addr, Some(&key)).write("p", "note", "hay").await.unwrap();
            assert_eq!((written.status, written.header("connection")), (200, "close"));
            sleep(Duration::from_millis(50)).await;
        }
    };
    let (stopped, ()) = tokio::join!(router.stop(LIMIT), balancer);
    assert!(stopped.unwrap().success());
    assert_refused(addr);
}
