//! Tells a node that is silent from one with which communication fails.
//!
//! A recovery may remove only silent nodes. A process that accepts a connection may be serving,
//! whatever goes wrong afterwards, unless its certificate is revoked: its thief will not stop it.

use std::io::ErrorKind;
use std::time::Duration;

use ranch_proto::schema::{ProbeReply, ProbeRequest};
use tokio::time::timeout;

use super::dial::Dialer;
use super::host_names;
use super::task::{LinkError, client_on};

/// Time after which an address that accepts no connection counts as silent. It allows for one lost
/// packet, which the kernel sends again after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Maximum wait for the reply of a process that has accepted a connection.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// What is at an address.
#[derive(Debug)]
pub enum Presence {
    /// No process accepts connections, no route leads there, or the name does not resolve.
    Silent,
    /// A node has replied. It need not be the expected one.
    Reply(Box<ProbeReply>),
    /// The probe has failed for this reason.
    Failure(String),
}

pub(super) async fn at(dialer: &Dialer, addr: &str, request: ProbeRequest) -> Presence {
    match timeout(CONNECT_TIMEOUT, host_names::connect(addr)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) if !is_silence(error.kind()) => {
            return Presence::Failure(format!("cannot connect to {addr}: {error}"));
        }
        Ok(Err(_)) | Err(_) => return Presence::Silent,
    }
    let probe = async {
        let channel = dialer.dial_any(addr).await?;
        client_on(&channel).probe(request).await.map_err(|status| channel.explain(status))
    };
    let reason = match timeout(REPLY_TIMEOUT, probe).await {
        Ok(Ok(reply)) => return Presence::Reply(Box::new(reply.into_inner())),
        Ok(Err(LinkError::Revoked)) => return Presence::Silent,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it does not reply in time".to_owned(),
    };
    Presence::Failure(format!("a process accepts connections at {addr} ({reason})"))
}

fn is_silence(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::ConnectionRefused
            | ErrorKind::TimedOut
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::NotFound
    )
}
