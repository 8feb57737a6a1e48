//! A TCP connection with or without TLS.

use std::io;

use ranch_platform::host::TcpStream;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio_util::either::Either;

/// Size of the buffer in front of TLS on a connection between processes, in bytes.
const READ_AHEAD_BYTES: usize = 32 << 10;

/// TLS on a socket that may be [read ahead](read_ahead).
pub type TlsStream = tokio_rustls::TlsStream<BufReader<TcpStream>>;

/// `Either` passes every read and write to the stream that it holds.
pub type Stream = Either<TcpStream, Box<TlsStream>>;

/// Without TLS.
pub fn plain_stream(stream: TcpStream) -> Stream {
    Either::Left(stream)
}

/// With TLS, after the handshake.
pub fn tls_stream(stream: TlsStream) -> Stream {
    Either::Right(Box::new(stream))
}

/// Prepares a socket for TLS, which would otherwise make a system call for every 4 KiB.
pub(crate) fn read_ahead(stream: TcpStream) -> BufReader<TcpStream> {
    BufReader::with_capacity(READ_AHEAD_BYTES, stream)
}

/// Prepares a socket for TLS without reading ahead, so that a peek at the socket sees every unread
/// byte. Each read bypasses a buffer of one byte.
pub fn unbuffered(stream: TcpStream) -> BufReader<TcpStream> {
    BufReader::with_capacity(1, stream)
}

pub fn tcp_of(stream: &mut Stream) -> &mut TcpStream {
    match stream {
        Either::Left(plain) => plain,
        Either::Right(tls) => tls.get_mut().0.get_mut(),
    }
}

/// Waits for the next byte without consuming it. `None` at the end of the stream.
pub(crate) async fn peek(stream: &mut Stream) -> io::Result<Option<u8>> {
    match stream {
        Either::Left(plain) => plain.peek().await,
        Either::Right(tls) => Ok(tls.fill_buf().await?.first().copied()),
    }
}
