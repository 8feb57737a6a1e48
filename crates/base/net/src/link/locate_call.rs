//! The call by which members find each other after their addresses have changed.

use std::time::Duration;

use ranch_proto::schema::{LocateReply, LocateRequest, ProbeReply, ProbeRequest};

use super::dial::Dialer;
use super::task::client_on;
use crate::tls::Security;

/// Maximum time for the whole call.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Round-trip time for which connecting allows.
const ROUND_TRIP: Duration = Duration::from_millis(300);

/// A member that has answered at an address.
#[derive(Debug, Default)]
pub struct Located {
    pub addr: String,
    pub probe: ProbeReply,
    /// Empty if the caller was removed.
    pub reply: LocateReply,
}

impl Located {
    /// Whether it serves as the node `id`. Another machine with that id and `generation` is then a
    /// copy.
    #[must_use]
    pub fn is_original(&self, id: u32, generation: u64) -> bool {
        let LocateReply { moved, is_waiting, is_copy, .. } = &self.reply;
        let theirs = moved.iter().find(|it| it.id == id).map_or(0, |it| it.generation);
        self.probe.node == id && !is_waiting && !is_copy && theirs >= generation
    }
}

/// Calls whichever member is at `addr`, as the node `caller`. A stranger fails the TLS handshake.
pub async fn locate(
    addr: String,
    security: &Security,
    caller: u32,
    request: LocateRequest,
) -> Option<Located> {
    let call = async {
        let dialer = Dialer::new(security.clone()).with_round_trip(Some(ROUND_TRIP));
        let mut client = client_on(&dialer.dial_any(&addr).await.ok()?);
        let probe = ProbeRequest { node: caller, wants_members: true, ..ProbeRequest::default() };
        let probe = client.probe(probe).await.ok()?.into_inner();
        let reply = match client.locate(request).await {
            Ok(reply) => reply.into_inner(),
            Err(_) if probe.removed => LocateReply::default(),
            Err(_) => return None,
        };
        Some(Located { addr, probe, reply })
    };
    tokio::time::timeout(TIMEOUT, Box::pin(call)).await.ok()?
}
