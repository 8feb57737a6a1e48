//! One connection of a relay. It forwards requests and responses concurrently, because a server may
//! respond before a request has ended. Clients must not pipeline requests.

use std::io;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use super::head::Head;
use super::{Direction, End, Fault, Shared};

/// Maximum bytes that are forwarded at once.
const PIECE_BYTES: usize = 16 << 10;

type Reader<'a> = BufReader<ReadHalf<'a>>;

struct Connection {
    shared: Arc<Shared>,
    /// The fault of the last request, until its response begins.
    pending: Mutex<Option<Fault>>,
}

/// Why the relay has stopped forwarding requests.
enum Stop {
    Closed,
    /// The relay sends this response itself.
    Respond(String),
    Tunnel,
}

pub(super) async fn serve(shared: Arc<Shared>, mut client: TcpStream) -> io::Result<End> {
    let mut server = TcpStream::connect(shared.server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let connection = Connection { shared, pending: Mutex::default() };
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    let from_client = BufReader::with_capacity(PIECE_BYTES, from_client);
    let stop = tokio::select! {
        stop = connection.forward_requests(from_client, to_server) => stop?,
        end = connection.forward_responses(from_server, to_client) => return end,
    };
    match stop {
        Stop::Closed => {}
        Stop::Respond(response) => {
            client.write_all(response.as_bytes()).await?;
            client.shutdown().await?;
            // Closing with unread bytes would reset the connection, and destroy the response.
            tokio::io::copy(&mut client, &mut tokio::io::sink()).await?;
        }
        Stop::Tunnel => {
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await?;
        }
    }
    Ok(End::Closed)
}

impl Connection {
    async fn forward_requests(
        &self,
        mut client: Reader<'_>,
        mut server: WriteHalf<'_>,
    ) -> io::Result<Stop> {
        while let Some(head) = Head::read(&mut client).await? {
            let fault = self.shared.select(&head);
            if let Some(stop) = self.intercept(&fault, &head) {
                return Ok(stop);
            }
            if let Fault::Latency(delay) = fault {
                tokio::time::sleep(delay).await;
            }
            *self.pending.lock() = Some(fault.clone());
            self.send(Direction::ToServer, &mut server, head.text.as_bytes()).await?;
            if let Fault::CutRequest(bytes) = fault {
                self.shared.hit();
                self.forward(&fault, &mut client, &mut server, bytes).await?;
                break;
            }
            if head.header("transfer-encoding").is_some() {
                self.forward_chunks(&fault, &mut client, &mut server).await?;
            } else {
                let length = head.content_length().unwrap_or(0);
                self.forward(&fault, &mut client, &mut server, length).await?;
            }
        }
        Ok(Stop::Closed)
    }

    /// What the relay does instead of forwarding a request, if anything.
    fn intercept(&self, fault: &Fault, head: &Head) -> Option<Stop> {
        let stop = match fault {
            Fault::Tunnel(user) => {
                let expected = format!("Basic {}", BASE64_STANDARD.encode(user));
                if head.method != "CONNECT"
                    || head.target != self.shared.server.to_string()
                    || head.header("proxy-authorization") != Some(&expected)
                {
                    return Some(Stop::Respond(page("407 Proxy Authentication Required", "")));
                }
                Stop::Tunnel
            }
            _ => Stop::Respond(proxy_response(fault, head)?),
        };
        self.shared.hit();
        Some(stop)
    }

    /// Forwards `left` bytes of a request's body.
    async fn forward(
        &self,
        fault: &Fault,
        client: &mut Reader<'_>,
        server: &mut WriteHalf<'_>,
        mut left: u64,
    ) -> io::Result<()> {
        while left > 0 {
            let mut piece = vec![0; left.min(PIECE_BYTES as u64) as usize];
            match client.read(&mut piece).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                length => piece.truncate(length),
            }
            if let Fault::Flip(text) = fault {
                self.flip(&mut piece, text);
            }
            self.send(Direction::ToServer, server, &piece).await?;
            left -= piece.len() as u64;
        }
        Ok(())
    }

    /// Changes a bit of a text, the first time that it passes.
    fn flip(&self, piece: &mut [u8], text: &str) {
        if let Some(at) = find(piece, text.as_bytes())
            && self.shared.hit() == 0
        {
            piece[at] ^= 1;
        }
    }

    /// Forwards a chunked body without trailers.
    async fn forward_chunks(
        &self,
        fault: &Fault,
        client: &mut Reader<'_>,
        server: &mut WriteHalf<'_>,
    ) -> io::Result<()> {
        loop {
            let mut line = String::new();
            client.read_line(&mut line).await?;
            let length = u64::from_str_radix(line.trim_end(), 16).map_err(io::Error::other)?;
            server.write_all(line.as_bytes()).await?;
            // A line break follows each chunk.
            self.forward(fault, client, server, length + 2).await?;
            if length == 0 {
                return Ok(());
            }
        }
    }

    async fn forward_responses(
        &self,
        mut server: ReadHalf<'_>,
        mut client: WriteHalf<'_>,
    ) -> io::Result<End> {
        let (mut buffer, mut left, mut flipped) = (vec![0; PIECE_BYTES], u64::MAX, None);
        loop {
            let length = server.read(&mut buffer).await?;
            if length == 0 {
                return Ok(End::Closed);
            }
            let piece = &mut buffer[..length];
            let begun = self.pending.lock().take();
            if let Some(fault) = begun {
                left = u64::MAX;
                if let Some(end) = self.hold_response(&fault).await {
                    return Ok(end);
                }
                if let Fault::CutResponse(bytes) = fault {
                    let head = find(piece, b"\r\n\r\n").map_or(length, |at| at + 4);
                    left = bytes.saturating_add(head as u64);
                }
                flipped = if let Fault::FlipResponse(text) = fault { Some(text) } else { None };
            }
            if let Some(text) = &flipped {
                self.flip(piece, text);
            }
            let passed = &piece[..left.min(length as u64) as usize];
            self.send(Direction::ToClient, &mut client, passed).await?;
            if passed.len() < length {
                self.shared.hit();
                return Ok(End::Closed);
            }
            left -= length as u64;
        }
    }

    /// Applies a fault to a response that begins. Returns `None` if the response is forwarded.
    async fn hold_response(&self, fault: &Fault) -> Option<End> {
        use Fault::{Crash, DropResponse, Latency, Rate, Stall};
        if matches!(fault, Rate(_) | Latency(_) | Stall | DropResponse | Crash) {
            self.shared.hit();
        }
        match fault {
            Latency(delay) => tokio::time::sleep(*delay).await,
            Stall => std::future::pending().await,
            DropResponse => return Some(End::Closed),
            Crash => return Some(End::Crashed),
            _ => {}
        }
        None
    }

    async fn send(
        &self,
        direction: Direction,
        to: &mut WriteHalf<'_>,
        bytes: &[u8],
    ) -> io::Result<()> {
        self.shared.carry(direction, bytes.len()).await;
        if self.shared.breaks_with(bytes.len()) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        to.write_all(bytes).await
    }
}

/// The response of a proxy with this fault, if it responds itself. Some proxies add a request id,
/// as Ranch does, so some of these responses have one.
fn proxy_response(fault: &Fault, head: &Head) -> Option<String> {
    const ID: &str = "x-request-id: 1\r\n";
    Some(match fault {
        Fault::BodyLimit(_) => page("413 Request Entity Too Large", ""),
        Fault::BadGateway => page("502 Bad Gateway", ""),
        Fault::TooManyRequests => page("429 Too Many Requests", &format!("{ID}retry-after: 1\r\n")),
        Fault::Redirect => {
            let (host, target) = (head.header("host").unwrap_or_default(), &head.target);
            page("301 Moved Permanently", &format!("{ID}location: https://{host}{target}\r\n"))
        }
        Fault::LoginPage => response("200 OK", ID, "text/html", &html("Sign in")),
        Fault::NotFound => response("404 Not Found", ID, "text/plain", "404 page not found\n"),
        _ => return None,
    })
}

fn page(status: &str, headers: &str) -> String {
    response(status, headers, "text/html", &html(status))
}

fn html(title: &str) -> String {
    format!("<html>\n<head><title>{title}</title></head>\n<body><h1>{title}</h1></body>\n</html>\n")
}

fn response(status: &str, headers: &str, content_type: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\n{headers}connection: close\r\ncontent-type: {content_type}\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}
