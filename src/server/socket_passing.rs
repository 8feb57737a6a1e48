//! Passes the listening socket of a router under `ranch up`. The parent opens it once and passes it
//! to each router, so that no connection is refused while a new router replaces an old one.
//!
//! Standard input of such a router is a socket. The parent sends the listening socket over it, and
//! the router sends back one byte when it serves. When the parent exits, the router reads the end
//! of the stream.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

const SPACE: usize = rustix::cmsg_space!(ScmRights(1));

/// Sends a listening socket to the process at the other end of `socket`.
pub fn send(socket: &UnixStream, listener: &TcpListener) -> io::Result<()> {
    send_message(socket, "l", &[listener.as_fd()])
}

/// Sends a text together with at most one socket.
pub fn send_message(socket: impl AsFd, text: &str, sockets: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !sockets.is_empty() && !control.push(SendAncillaryMessage::ScmRights(sockets)) {
        return Err(io::Error::other("a socket does not fit its message"));
    }
    sendmsg(socket, &[IoSlice::new(text.as_bytes())], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Receives the listening socket from the parent on standard input.
pub fn receive() -> io::Result<TcpListener> {
    receive_from(io::stdin())
}

fn receive_from(socket: impl AsFd) -> io::Result<TcpListener> {
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let mut bytes = [IoSliceMut::new(&mut byte)];
    recvmsg(socket, &mut bytes, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let sockets = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
        _ => None,
    });
    let socket = sockets.ok_or_else(|| io::Error::other("received no socket from `ranch up`"))?;
    let listener = TcpListener::from(socket);
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Notifies the parent that this router serves.
pub fn notify_serving() {
    // `StopSignals::next_or_parent_exit` notices if the parent has exited.
    let _ = rustix::io::write(io::stdin(), b"s");
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn a_connection_waits_while_the_socket_is_passed_on() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        send(&ours, &listener).unwrap();
        let taken = receive_from(&theirs).unwrap();
        let _client = TcpStream::connect(addr).unwrap();
        drop(listener);
        taken.set_nonblocking(false).unwrap();
        let (_, from) = taken.accept().unwrap();
        assert!(from.ip().is_loopback());
        drop(ours);
        assert!(receive_from(&theirs).is_err(), "there is only one socket");
    }
}
