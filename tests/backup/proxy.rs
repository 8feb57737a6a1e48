//! Proxies on loopback, between `ranch` and one S3 server.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The user and password that a tunnel requires, and their header.
pub const USER: &str = "ann:h%40y";
const AUTHORIZATION: &str = "Proxy-Authorization: Basic YW5uOmhAeQ==\r\n";

#[derive(Clone, Copy)]
pub enum Mode {
    /// Serves `CONNECT` to the server, and counts the tunnels.
    Tunnel,
    /// Relays requests, but changes a bit in the first text of scrolls. Counts such texts.
    FlipOnce,
}

pub struct Proxy {
    pub addr: SocketAddr,
    count: Arc<AtomicUsize>,
}

impl Proxy {
    pub async fn start(mode: Mode, server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self { addr: listener.local_addr().unwrap(), count: Arc::default() };
        let count = Arc::clone(&proxy.count);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let count = Arc::clone(&count);
                match mode {
                    Mode::Tunnel => tokio::spawn(tunnel(client, server, count)),
                    Mode::FlipOnce => tokio::spawn(flip_once(client, server, count)),
                };
            }
        });
        proxy
    }

    pub fn count(&self) -> usize {
        self.count.load(Relaxed)
    }
}

async fn tunnel(
    mut client: TcpStream,
    server: SocketAddr,
    count: Arc<AtomicUsize>,
) -> io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    if !head.starts_with(&format!("CONNECT {server} ")) || !head.contains(AUTHORIZATION) {
        return client.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await;
    }
    count.fetch_add(1, Relaxed);
    let mut server = TcpStream::connect(server).await?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

async fn flip_once(
    client: TcpStream,
    server: SocketAddr,
    count: Arc<AtomicUsize>,
) -> io::Result<()> {
    let (mut requests, mut to_client) = client.into_split();
    let (mut responses, mut to_server) = TcpStream::connect(server).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
    let mut bytes = Vec::with_capacity(64 << 10);
    while requests.read_buf(&mut bytes).await? > 0 {
        if let Some(at) = bytes.windows(7).position(|window| window == b"hay hay")
            && count.fetch_add(1, Relaxed) == 0
        {
            bytes[at] ^= 1;
        }
        to_server.write_all(&bytes).await?;
        bytes.clear();
    }
    Ok(())
}
