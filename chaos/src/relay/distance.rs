//! One connection of a relay to a distant server. It passes the bytes of any protocol on, later and
//! in their order. The relay acknowledges bytes at once, so TCP's slow start and its window play no
//! part, and only the round trips of the protocol itself cost time.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::Instant;

use super::{Direction, End, Shared};

/// Maximum bytes in transit in one direction of a connection: 850 MiB/s at a round trip of 150 ms.
const WINDOW_BYTES_MAX: usize = 64 << 20;
/// Maximum reads whose bytes are in transit in one direction of a connection.
const PIECES_MAX: usize = 1 << 16;
/// Maximum bytes of one read.
const PIECE_BYTES_MAX: usize = 256 << 10;
/// Time for which the bytes of a connection queue at a link with a limited rate.
const QUEUE_TIME: Duration = Duration::from_millis(50);
/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);

/// The network between a relay's clients and its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Distance {
    /// The shortest round trip. Each direction takes half of it.
    pub round_trip: Duration,
    /// Maximum random time that is added to a round trip.
    pub jitter: Duration,
    /// Bytes per second in each direction, for all connections together.
    pub bytes_per_s: Option<u64>,
}

/// Bytes in transit.
struct Piece<'a> {
    bytes: Vec<u8>,
    due: Instant,
    _room: SemaphorePermit<'a>,
}

impl Distance {
    /// Maximum bytes in transit. With a limited rate, further bytes wait at their sender.
    fn window_bytes(self) -> usize {
        let time = (self.round_trip + self.jitter) / 2 + QUEUE_TIME;
        let carried = |rate: u64| (u128::from(rate) * time.as_millis()).div_ceil(1_000) as usize;
        self.bytes_per_s.map_or(WINDOW_BYTES_MAX, carried).clamp(1, WINDOW_BYTES_MAX)
    }

    fn one_way(self) -> Duration {
        (self.round_trip + self.jitter.mul_f64(fastrand::f64())) / 2
    }
}

pub(super) async fn serve(
    shared: Arc<Shared>,
    distance: Distance,
    mut client: TcpStream,
) -> io::Result<End> {
    let mut server = TcpStream::connect(shared.server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::try_join!(
        forward(&shared, distance, Direction::ToServer, from_client, to_server),
        forward(&shared, distance, Direction::ToClient, from_server, to_client),
    )?;
    Ok(End::Closed)
}

/// Forwards one direction until its sender has closed it, and all bytes have arrived.
async fn forward(
    shared: &Shared,
    distance: Distance,
    direction: Direction,
    mut from: ReadHalf<'_>,
    to: WriteHalf<'_>,
) -> io::Result<()> {
    let window = &Semaphore::new(distance.window_bytes());
    let (pieces, in_transit) = mpsc::channel(PIECES_MAX);
    let accept = async move {
        // Several pieces fit into the window, so that the link is never idle.
        let mut buffer = vec![0; distance.window_bytes().div_ceil(8).min(PIECE_BYTES_MAX)];
        // After a reset, the bytes in transit still arrive.
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let room = window.acquire_many(length as u32).await.map_err(io::Error::other)?;
            let carried = |rate| shared.reserve(direction, length, rate);
            let due = distance.bytes_per_s.map_or_else(Instant::now, carried) + distance.one_way();
            let piece = Piece { bytes: buffer[..length].to_vec(), due, _room: room };
            if pieces.send(piece).await.is_err() {
                break;
            }
        }
        Ok::<_, io::Error>(())
    };
    tokio::try_join!(accept, deliver(in_transit, to)).map(drop)
}

/// Writes each piece when it is due. Small pieces that are due together share one system call.
async fn deliver(mut in_transit: mpsc::Receiver<Piece<'_>>, to: WriteHalf<'_>) -> io::Result<()> {
    let mut to = BufWriter::with_capacity(PIECE_BYTES_MAX / 4, to);
    while let Some(piece) = in_transit.recv().await {
        // A timer of an idle runtime fires a tick late, so the first deadline is a tick early.
        for deadline in [piece.due - TICK, piece.due] {
            if Instant::now() < piece.due {
                to.flush().await?;
                tokio::time::sleep_until(deadline).await;
            }
        }
        to.write_all(&piece.bytes).await?;
        if in_transit.is_empty() {
            to.flush().await?;
        }
    }
    to.shutdown().await
}
