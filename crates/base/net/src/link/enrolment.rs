//! The connection on which a machine without a certificate asks to join. Anybody can open one, so
//! it carries a single request and never reaches the node's other services.

use std::io;
use std::time::Duration;

use prost::Message;
use ranch_platform::host::TcpStream;
use ranch_proto::join_token;
use ranch_proto::schema::{JoinReply, JoinRequest};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::connection::certificate_of;
use super::{JoinCallError, host_names};
use crate::tls::machine::{AcceptedKeys, JOIN_NAME};
use crate::tls::{CertificateId, MachineKey, TlsStream, explain_io, read_ahead};

const REQUEST_BYTES_MAX: u64 = 16 << 10;
const REPLY_BYTES_MAX: u64 = 4 << 20;
/// Maximum time to connect, or to transfer a message.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// The accepting side.
pub struct Enrolment {
    pub(super) stream: TlsStream,
    /// The key that the caller has proved to own.
    pub key: CertificateId,
}

impl Enrolment {
    pub async fn request(&mut self) -> io::Result<JoinRequest> {
        timeout(STEP_TIMEOUT, receive(&mut self.stream, REQUEST_BYTES_MAX)).await?
    }

    pub async fn reply(mut self, reply: &JoinReply) -> io::Result<()> {
        timeout(STEP_TIMEOUT, send(&mut self.stream, reply)).await?
    }

    /// Checks that this machine can connect to a new node's address.
    pub async fn call_back(addr: &str) -> io::Result<()> {
        connect(addr).await.map(drop)
    }
}

/// Sends a join request, but only if the node at `addr` has a key that the token names.
pub async fn enrol(
    addr: &str,
    key: &MachineKey,
    request: &JoinRequest,
) -> Result<JoinReply, JoinCallError> {
    let pinned = join_token::pinned_keys(&request.token).map(str::to_owned).collect();
    let answer = exchange(addr, key, AcceptedKeys::Pinned(pinned), |_| request.clone()).await;
    answer.map(|(_, reply)| reply)
}

/// Sends the peer at `addr` a request that is made for its key. Returns that key and the reply.
pub async fn introduce(
    addr: &str,
    key: &MachineKey,
    request: impl FnOnce(&str) -> JoinRequest,
) -> Result<(String, JoinReply), JoinCallError> {
    exchange(addr, key, AcceptedKeys::Joiners, request).await
}

async fn exchange(
    addr: &str,
    key: &MachineKey,
    accepted: AcceptedKeys,
    request: impl FnOnce(&str) -> JoinRequest,
) -> Result<(String, JoinReply), JoinCallError> {
    let exchange = async {
        let config = key.client(accepted).map_err(io::Error::other)?;
        let name = ServerName::try_from(JOIN_NAME).map_err(io::Error::other)?;
        let stream = read_ahead(connect(addr).await?);
        let stream = TlsConnector::from(config).connect(name, stream).await?;
        let mut stream = TlsStream::from(stream);
        let theirs = certificate_of(&stream)?.id.to_string();
        send(&mut stream, &request(&theirs)).await?;
        receive(&mut stream, REPLY_BYTES_MAX).await.map(|reply| (theirs, reply))
    };
    exchange.await.map_err(|error| match explain_io(&error) {
        Some(reason) => JoinCallError::Refused { reason },
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            JoinCallError::Unanswered { detail: "it cannot reach a majority".to_owned() }
        }
        None => JoinCallError::Unanswered { detail: format!("{error}; is the port open?") },
    })
}

async fn connect(addr: &str) -> io::Result<TcpStream> {
    timeout(STEP_TIMEOUT, host_names::connect(addr)).await?
}

/// A message ends where its sender closes the stream. TLS detects a truncation.
async fn send(stream: &mut TlsStream, message: &impl Message) -> io::Result<()> {
    stream.write_all(&message.encode_to_vec()).await?;
    stream.shutdown().await
}

async fn receive<M: Message + Default>(stream: &mut TlsStream, bytes_max: u64) -> io::Result<M> {
    let mut bytes = Vec::new();
    if stream.take(bytes_max + 1).read_to_end(&mut bytes).await? as u64 > bytes_max {
        return Err(io::Error::other("the message is too large"));
    }
    M::decode(bytes.as_slice()).map_err(io::Error::other)
}
