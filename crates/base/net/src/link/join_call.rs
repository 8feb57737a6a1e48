//! The call by which a new node asks a ranch to add it.

use ranch_proto::schema::{JoinReply, JoinRequest};

use super::dial::Dialer;
use super::task::{LinkError, client_on};
use crate::tls::Security;

/// Why the call got no reply.
#[derive(Debug, thiserror::Error)]
pub enum JoinCallError {
    /// One side uses TLS and the other does not.
    #[error("{reason}")]
    TlsMismatch {
        /// Which side uses it.
        reason: String,
    },
    /// One side refuses the other because of its certificate or version. A retry does not help.
    #[error("{reason}")]
    Refused {
        /// The message of the side that refused.
        reason: String,
    },
    /// A temporary failure. A retry may succeed.
    #[error("{detail}")]
    Unanswered { detail: String },
}

impl From<LinkError> for JoinCallError {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::TlsMismatch { reason } => Self::TlsMismatch { reason },
            LinkError::Refused { reason } | LinkError::Untrusted { reason } => {
                Self::Refused { reason }
            }
            LinkError::Stream { status } => {
                Self::Unanswered { detail: status.message().to_owned() }
            }
            error => Self::Unanswered { detail: error.to_string() },
        }
    }
}

/// Asks the node at `addr` to add a node to its ranch. With TLS, the node at `addr` must belong to
/// the ranch that the certificate in `security` is for.
pub async fn ask_to_join(
    addr: &str,
    security: &Security,
    request: JoinRequest,
) -> Result<JoinReply, JoinCallError> {
    let channel = Dialer::new(security.clone()).dial_any(addr).await?;
    let reply = client_on(&channel).join(request).await;
    Ok(reply.map_err(|status| channel.explain(status))?.into_inner())
}
