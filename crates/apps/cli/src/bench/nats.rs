//! The key-value store of NATS `JetStream` as a target, with one bucket for each tenant. Implements
//! only the request-reply part of the protocol. Reads go to the leader of the bucket, which does
//! not confirm that it still leads.

use std::io::{self, Write as _};
use std::time::Duration;

use bytes::Bytes;
use ranch_platform::plural::counted;
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::load::Target;
use super::seats::{Seat, seats};
use super::{BenchArgs, BenchError};

/// Maximum time for a reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum bytes of a line or a message. NATS allows no more.
const BYTES_MAX: u64 = 64 << 20;
/// Maximum replicas of a bucket, as many as a shard has.
const REPLICAS_MAX: usize = 3;

/// One client with its own connection.
pub struct NatsClient {
    url: String,
    bucket: String,
    size: usize,
    /// `None` before the first request and after a failure.
    connection: Option<Connection>,
}

/// Creates the buckets, and distributes the clients over them and over the addresses.
pub async fn clients(args: &BenchArgs) -> Result<Vec<NatsClient>, BenchError> {
    let client = |Seat { tenant, address }| NatsClient {
        url: args.nats_url[address].clone(),
        bucket: bucket(tenant),
        size: args.size as usize,
        connection: None,
    };
    for tenant in 0..args.tenants.unwrap_or(1) as usize {
        let mut creator = client(Seat { tenant, address: 0 });
        let created = creator.create_bucket(args.nats_url.len().min(REPLICAS_MAX)).await;
        created.map_err(|reason| BenchError::Unusable { target: creator.name(), reason })?;
    }
    Ok(seats(args, args.nats_url.len()).map(client).collect())
}

fn bucket(tenant: usize) -> String {
    format!("ranch-bench-{tenant}")
}

/// The fields of a reply that are checked.
#[derive(Deserialize)]
struct Reply<'a> {
    error: Option<ApiError>,
    #[serde(borrow)]
    message: Option<StoredMessage<'a>>,
}

#[derive(Deserialize)]
struct ApiError {
    description: String,
}

#[derive(Deserialize)]
struct StoredMessage<'a> {
    /// The value in Base64.
    data: &'a str,
}

impl NatsClient {
    /// Creates the bucket. Also succeeds if it exists.
    async fn create_bucket(&mut self, replicas: usize) -> Result<(), String> {
        let bucket = &self.bucket;
        let stream = json!({
            "name": format!("KV_{bucket}"),
            "subjects": [format!("$KV.{bucket}.>")],
            "max_msgs_per_subject": 1,
            "storage": "file",
            "discard": "new",
            "num_replicas": replicas,
        });
        let subject = format!("$JS.API.STREAM.CREATE.KV_{bucket}");
        self.call(&subject, stream.to_string().as_bytes()).await.map(drop)
    }

    async fn call(&mut self, subject: &str, payload: &[u8]) -> Result<Reply<'_>, String> {
        let exchange = async {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => Connection::open(&self.url).await?,
            };
            connection.request(subject, payload).await.map(|()| connection)
        };
        let answered = tokio::time::timeout(REPLY_TIMEOUT, exchange).await;
        let answered = answered.map_err(|_| "no reply; is JetStream enabled?")?;
        let connection = self.connection.insert(answered.map_err(|error| error.to_string())?);
        match serde_json::from_slice(&connection.buffer).map_err(|error| error.to_string())? {
            Reply { error: Some(error), .. } => Err(error.description),
            reply => Ok(reply),
        }
    }
}

impl Target for NatsClient {
    fn name(&self) -> String {
        self.url.clone()
    }

    fn set_tenant(&mut self, tenant: usize) {
        self.bucket = bucket(tenant);
    }

    async fn read(&mut self, key: u32) -> Result<(), String> {
        let (bucket, size) = (&self.bucket, self.size);
        let subject = format!("$JS.API.STREAM.MSG.GET.KV_{bucket}");
        let query = format!(r#"{{"last_by_subj":"$KV.{bucket}.{key}"}}"#);
        let message = self.call(&subject, query.as_bytes()).await?.message;
        let length = message.map_or(0, |found| found.data.trim_end_matches('=').len() * 3 / 4);
        if length == size {
            Ok(())
        } else {
            Err(format!("{}, not {size}", counted(length, "byte")))
        }
    }

    async fn write(&mut self, key: u32, text: Bytes) -> Result<(), String> {
        let subject = format!("$KV.{}.{key}", self.bucket);
        self.call(&subject, &text).await.map(drop)
    }
}

struct Connection {
    stream: BufReader<TcpStream>,
    /// The subject of all replies.
    inbox: String,
    buffer: Vec<u8>,
}

impl Connection {
    async fn open(url: &str) -> io::Result<Self> {
        let mut stream = TcpStream::connect(url.trim_start_matches("nats://")).await?;
        stream.set_nodelay(true)?;
        let inbox = format!("_INBOX.{:016x}", fastrand::u64(..));
        let greeting = format!("CONNECT {{\"verbose\":false}}\r\nSUB {inbox} 1\r\n");
        stream.write_all(greeting.as_bytes()).await?;
        Ok(Self { stream: BufReader::new(stream), inbox, buffer: Vec::new() })
    }

    /// Sends a request, and leaves its reply in the buffer.
    async fn request(&mut self, subject: &str, payload: &[u8]) -> io::Result<()> {
        self.buffer.clear();
        write!(self.buffer, "PUB {subject} {} {}\r\n", self.inbox, payload.len())?;
        self.buffer.extend_from_slice(payload);
        self.buffer.extend_from_slice(b"\r\n");
        self.stream.write_all(&self.buffer).await?;
        loop {
            let mut line = String::new();
            (&mut self.stream).take(BYTES_MAX).read_line(&mut line).await?;
            let mut words = line.split_whitespace();
            match (words.next(), words.next_back().and_then(|bytes| bytes.parse::<u64>().ok())) {
                (Some("MSG"), Some(bytes @ ..=BYTES_MAX)) => {
                    // A line break follows the message.
                    self.buffer.resize(bytes as usize + 2, 0);
                    return self.stream.read_exact(&mut self.buffer).await.map(drop);
                }
                (Some("PING"), _) => self.stream.write_all(b"PONG\r\n").await?,
                (Some("INFO"), _) => {}
                (Some(_), _) => return Err(io::Error::other(format!("{:.200}", line.trim()))),
                (None, _) => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replies_are_checked_and_pings_answered() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("nats://{}", listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            for reply in [
                r#"{"seq":1}"#,
                r#"{"message":{"data":"b2F0cw=="}}"#,
                r#"{"message":{"data":"aGF5"}}"#,
                r#"{"error":{"description":"no message found"}}"#,
            ] {
                let lines = format!("INFO {{}}\r\nPING\r\nMSG i 1 {}\r\n{reply}\r\n", reply.len());
                stream.write_all(lines.as_bytes()).await.unwrap();
            }
            let mut received = String::new();
            stream.read_to_string(&mut received).await.unwrap();
            received
        });
        let mut client = NatsClient { url, bucket: "b".to_owned(), size: 4, connection: None };
        assert_eq!(client.write(7, "oats".into()).await, Ok(()));
        assert_eq!(client.read(7).await, Ok(()));
        assert_eq!(client.read(7).await.unwrap_err(), "3 bytes, not 4");
        assert_eq!(client.read(8).await.unwrap_err(), "no message found");
        drop(client);
        let received = server.await.unwrap();
        assert!(received.contains("PUB $KV.b.7 ") && received.contains(" 4\r\noats\r\nPONG\r\n"));
    }
}
