//! A TCP connection with or without TLS.

use std::io;

use ranch_platform::host::TcpStream;
use tokio::io::AsyncBufReadExt as _;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

/// `Either` passes every read and write to the stream that it holds.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Without TLS.
pub fn plain_stream(stream: TcpStream) -> Stream {
    Either::Left(stream)
}

/// With TLS, after the handshake.
pub fn tls_stream(stream: TlsStream<TcpStream>) -> Stream {
    Either::Right(Box::new(stream))
}

pub fn tcp_of(stream: &mut Stream) -> &mut TcpStream {
    match stream {
        Either::Left(plain) => plain,
        Either::Right(tls) => tls.get_mut().0,
    }
}

/// Waits for the next byte without consuming it. `None` at the end of the stream.
pub(crate) async fn peek(stream: &mut Stream) -> io::Result<Option<u8>> {
    match stream {
        Either::Left(plain) => plain.peek().await,
        Either::Right(tls) => Ok(tls.fill_buf().await?.first().copied()),
    }
}
