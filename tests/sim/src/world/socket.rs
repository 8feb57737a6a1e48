//! The sockets through which processes use the simulated network.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Buf as _;
use ranch_platform::host::{Listener, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::World;
use super::network::{Backlog, EndId, Kind, State};
use super::process::Process;
use crate::cluster::Host;
use crate::counters::Counter;

struct SimulatedListener {
    world: &'static World,
    addr: SocketAddr,
}

struct SimulatedSocket {
    world: &'static World,
    id: EndId,
}

pub(super) fn listen(process: &Process, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
    let mut network = process.world.network.lock();
    if addr.ip() != process.host.ip() {
        return Err(ErrorKind::AddrNotAvailable.into());
    }
    if network.listeners.contains_key(&addr) {
        return Err(ErrorKind::AddrInUse.into());
    }
    network.listeners.insert(addr, Backlog::default());
    Ok(Box::new(SimulatedListener { world: process.world, addr }))
}

pub(super) async fn connect(process: &Process, addr: SocketAddr) -> io::Result<Box<dyn Socket>> {
    let (world, to) = (process.world, Host::at(addr.ip()).ok_or(ErrorKind::HostUnreachable)?);
    let id = world.network.lock().connect(process.host, to, addr);
    let socket = SimulatedSocket { world, id };
    let connected = poll_fn(|cx| {
        let end = &mut world.network.lock().ends[id];
        match end.state {
            State::Connecting => wait(&mut end.writer, cx),
            state => Poll::Ready(state == State::Open),
        }
    });
    if !connected.await {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    Ok(Box::new(socket))
}

fn wait<T>(waker: &mut Option<Waker>, cx: &Context<'_>) -> Poll<T> {
    *waker = Some(cx.waker().clone());
    Poll::Pending
}

impl Listener for SimulatedListener {
    fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Box<dyn Socket>> {
        let mut network = self.world.network.lock();
        let Some(backlog) = network.listeners.get_mut(&self.addr) else { return Poll::Pending };
        match backlog.ends.pop_front() {
            Some(id) => Poll::Ready(Box::new(SimulatedSocket { world: self.world, id })),
            None => wait(&mut backlog.acceptor, cx),
        }
    }
}

impl Drop for SimulatedListener {
    fn drop(&mut self) {
        let mut network = self.world.network.lock();
        for id in network.listeners.remove(&self.addr).unwrap_or_default().ends {
            network.close(id);
        }
    }
}

impl Socket for SimulatedSocket {
    fn peer_addr(&self) -> SocketAddr {
        self.world.network.lock().ends[self.id ^ 1].addr
    }

    fn poll_peek(&self, cx: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
        let end = &mut self.world.network.lock().ends[self.id];
        match end.received.front() {
            Some(bytes) => Poll::Ready(Ok(bytes.first().copied())),
            None if end.has_received_all => Poll::Ready(Ok(None)),
            None if end.state != State::Open => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            None => wait(&mut end.reader, cx),
        }
    }

    fn is_read_closed(&self) -> io::Result<bool> {
        let end = &self.world.network.lock().ends[self.id];
        if end.state != State::Open {
            return Err(ErrorKind::ConnectionReset.into());
        }
        Ok(end.has_received_all)
    }
}

impl AsyncRead for SimulatedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Process::count(Counter::SocketPolls, 1);
        ready!(self.poll_peek(cx))?;
        let mut network = self.world.network.lock();
        let (received, before) = (&mut network.ends[self.id].received, buffer.filled().len());
        while let Some(bytes) = received.front_mut().filter(|_| buffer.remaining() > 0) {
            let count = bytes.len().min(buffer.remaining());
            buffer.put_slice(&bytes[..count]);
            bytes.advance(count);
            if bytes.is_empty() {
                received.pop_front();
            }
        }
        let peer = &mut network.ends[self.id ^ 1];
        peer.unread_bytes = peer.unread_bytes.saturating_sub(buffer.filled().len() - before);
        peer.writer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimulatedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut network = self.world.network.lock();
        let room = network.room(self.id);
        let end = &mut network.ends[self.id];
        if end.state != State::Open || end.has_sent_all {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        if room == 0 {
            return wait(&mut end.writer, cx);
        }
        let mut bytes = Vec::new();
        for slice in slices {
            bytes.extend_from_slice(&slice[..slice.len().min(room - bytes.len())]);
        }
        let count = bytes.len();
        if count > 0 {
            end.unread_bytes += count;
            Process::count(Counter::Messages, 1);
            Process::count(Counter::SentBytes, count as u64);
            network.send(self.id, Kind::Data(bytes.into()));
        }
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut network = self.world.network.lock();
        if !std::mem::replace(&mut network.ends[self.id].has_sent_all, true) {
            network.send(self.id, Kind::Finish);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimulatedSocket {
    fn drop(&mut self) {
        self.world.network.lock().close(self.id);
    }
}
