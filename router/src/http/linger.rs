//! Lingering close. If a socket is closed with unread bytes, the connection is reset, and the reset
//! can destroy the response on its way. So after the response, a limited amount of incoming bytes
//! is read and discarded for a limited time.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ranch_platform::host::TcpStream;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep};

/// Maximum bytes that are discarded: twice the largest body.
const BYTES_MAX: usize = 128 << 20;
/// Maximum total time, and maximum wait for the next byte.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes read at once.
const BUFFER: usize = 64 << 10;

/// A connection whose remaining bytes are discarded.
pub struct Linger {
    end: Instant,
    timer: Pin<Box<Sleep>>,
    left: usize,
    buffer: Vec<u8>,
}

impl Linger {
    pub fn new() -> Self {
        let now = Instant::now();
        Self {
            end: now + TOTAL_TIMEOUT,
            timer: Box::pin(tokio::time::sleep_until(now + IDLE_TIMEOUT)),
            left: BYTES_MAX,
            buffer: vec![0; BUFFER],
        }
    }

    /// Ready when the client has closed the connection or failed, or when a limit is reached.
    pub fn poll(&mut self, stream: &mut TcpStream, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if self.timer.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            let mut buffer = ReadBuf::new(&mut self.buffer);
            if ready!(Pin::new(&mut *stream).poll_read(cx, &mut buffer)).is_err() {
                return Poll::Ready(());
            }
            let read = buffer.filled().len();
            self.left = self.left.saturating_sub(read);
            if read == 0 || self.left == 0 {
                return Poll::Ready(());
            }
            self.timer.as_mut().reset(self.end.min(Instant::now() + IDLE_TIMEOUT));
        }
    }
}
