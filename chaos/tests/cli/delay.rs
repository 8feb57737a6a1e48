//! Tests `ranch-chaos delay` as a measurement uses it.

use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

/// Starts two servers that return all bytes, and their relays. Returns the addresses of the relays.
async fn distant_echoes(options: &[&str]) -> (Child, Vec<String>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ranch-chaos"));
    command.arg("delay").args(options).stdin(Stdio::piped()).stdout(Stdio::piped());
    for _ in 0..2 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        command.arg(listener.local_addr().unwrap().to_string());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (mut from, mut to) = stream.split();
                tokio::io::copy(&mut from, &mut to).await.unwrap();
            }
        });
    }
    let mut relay = command.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(relay.stdout.take().unwrap()).lines();
    let first = lines.next_line().await.unwrap().unwrap();
    (relay, vec![first, lines.next_line().await.unwrap().unwrap()])
}

/// The time until `length` random bytes, and the end of the stream, have returned.
async fn echo_time(addr: &str, length: usize) -> Duration {
    let mut sent = vec![0; length];
    fastrand::Rng::with_seed(1).fill(&mut sent);
    let (mut from, mut to) = TcpStream::connect(addr).await.unwrap().into_split();
    let (mut returned, started) = (Vec::new(), Instant::now());
    let sending = async {
        to.write_all(&sent).await?;
        to.shutdown().await
    };
    tokio::try_join!(sending, from.read_to_end(&mut returned)).unwrap();
    assert!(returned == sent, "{} of {length} bytes returned, or others", returned.len());
    started.elapsed()
}

#[tokio::test]
async fn bytes_arrive_late_and_in_order() {
    let (mut relay, addrs) = distant_echoes(&["--round-trip-ms", "200", "--jitter-ms", "50"]).await;
    assert!(echo_time(&addrs[0], 1).await >= Duration::from_millis(200));
    echo_time(&addrs[1], 4 << 20).await;
    drop(relay.stdin.take());
    assert!(relay.wait().await.unwrap().success());
}

#[tokio::test]
async fn the_rate_is_limited() {
    let (_relay, addrs) = distant_echoes(&["--round-trip-ms", "0", "--rate", "1000000"]).await;
    assert!(echo_time(&addrs[0], 300_000).await >= Duration::from_millis(300));
}

#[tokio::test]
async fn a_delay_does_not_limit_the_rate() {
    let (_relay, addrs) = distant_echoes(&["--round-trip-ms", "200", "--jitter-ms", "50"]).await;
    // With a window of 64 KiB, this would take 25 s.
    assert!(echo_time(&addrs[0], 16 << 20).await < Duration::from_secs(10));
}
