//! [`ShardError`], the error of all requests to a group, and its conversion to and from the
//! protobuf message [`Refusal`].

use std::fmt::Display;

use crate::ids::NodeId;
use crate::schema::{Refusal, refusal::Reason};

/// Why a request to a group failed.
///
/// After [`ShardError::Unknown`], the request may or may not have taken effect. All other variants
/// mean that it had no effect, so the caller may send it to another node with the same request id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShardError {
    /// The replica asked is not the leader.
    #[error("not the leader of this shard (leader: {leader:?}, term {term})")]
    NotLeader {
        /// The leader, if the replica knows it.
        leader: Option<NodeId>,
        /// The term in which `leader` leads.
        term: u64,
    },
    /// The node has no replica of the group.
    #[error("this node has no replica of the shard")]
    NoReplica,
    /// The group has no leader, or the node is starting, stopping or unreachable.
    #[error("the shard is not available: {detail}")]
    Unavailable { detail: String },
    /// The tenant is moving to or from this shard, or has left it.
    #[error("the tenant is moving to another shard")]
    Moving {
        /// This shard has never applied the command and never will, not even a retry of it.
        is_final: bool,
    },
    /// The request may have taken effect.
    #[error("the outcome is unknown: {detail}")]
    Unknown {
        /// What failed after the request was sent.
        detail: String,
    },
    /// Too many requests are waiting.
    #[error("too many requests are waiting: {detail}")]
    Overloaded {
        /// Which queue was full.
        detail: String,
    },
    /// The request is invalid. A retry does not help.
    #[error("the request is invalid: {detail}")]
    Invalid { detail: String },
    /// The key of the HTTP request has been revoked. A retry does not help.
    #[error("the key has been revoked")]
    KeyRevoked,
    /// The disk of a node that is needed for a majority is full.
    #[error("the disk of node {node} is full")]
    DiskFull { node: NodeId },
    /// The rest of such a disk is kept for smaller tenants.
    #[error("the tenant has used its share of the disk of node {node}")]
    DiskShareUsed { node: NodeId },
    /// The tenant exceeds its rate limit.
    #[error("the tenant exceeds its rate limit; try again in {retry_after_ms} ms")]
    RateLimited {
        /// Time until the next call is allowed.
        retry_after_ms: u32,
    },
    /// The tenant has reached its daily limit of calls.
    #[error("the tenant has no calls left today; try again in {retry_after_ms} ms")]
    CallsExhausted {
        /// Time until the next day.
        retry_after_ms: u32,
    },
}

impl ShardError {
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::Invalid { detail: detail.into() }
    }

    /// The request cannot be handled now and had no effect.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::Unavailable { detail: detail.into() }
    }

    /// The Raft instance of the replica has stopped.
    pub fn stopped(error: impl Display) -> Self {
        Self::Unavailable { detail: format!("the replica has stopped: {error}") }
    }
}

impl From<Refusal> for ShardError {
    fn from(refusal: Refusal) -> Self {
        let detail = refusal.detail;
        match Reason::try_from(refusal.reason) {
            Ok(Reason::NotLeader) => Self::NotLeader {
                leader: (refusal.leader != 0).then_some(NodeId(refusal.leader)),
                term: refusal.term,
            },
            Ok(Reason::NoReplica) => Self::NoReplica,
            Ok(Reason::Unavailable) => match refusal.moving {
                Some(is_final) => Self::Moving { is_final },
                None => Self::Unavailable { detail },
            },
            Ok(Reason::Overloaded) => Self::Overloaded { detail },
            Ok(Reason::Invalid) => Self::Invalid { detail },
            Ok(Reason::KeyRevoked) => Self::KeyRevoked,
            Ok(Reason::DiskFull) if refusal.is_disk_share => {
                Self::DiskShareUsed { node: NodeId(refusal.node) }
            }
            Ok(Reason::DiskFull) => Self::DiskFull { node: NodeId(refusal.node) },
            Ok(Reason::RateLimited) => Self::RateLimited { retry_after_ms: refusal.retry_after_ms },
            Ok(Reason::CallsExhausted) => {
                Self::CallsExhausted { retry_after_ms: refusal.retry_after_ms }
            }
            // An unknown reason guarantees nothing about the outcome.
            Ok(Reason::Unknown | Reason::Unspecified) | Err(_) => Self::Unknown { detail },
        }
    }
}

impl From<ShardError> for Refusal {
    fn from(error: ShardError) -> Self {
        let (reason, detail) = match error {
            ShardError::NotLeader { leader, term } => {
                return Self {
                    reason: Reason::NotLeader.into(),
                    leader: leader.map_or(0, |node| node.0),
                    term,
                    ..Self::default()
                };
            }
            ShardError::NoReplica => (Reason::NoReplica, String::new()),
            ShardError::Unavailable { detail } => (Reason::Unavailable, detail),
            ShardError::Moving { is_final } => {
                let reason = Reason::Unavailable.into();
                return Self { reason, moving: Some(is_final), ..Self::default() };
            }
            ShardError::Unknown { detail } => (Reason::Unknown, detail),
            ShardError::Overloaded { detail } => (Reason::Overloaded, detail),
            ShardError::Invalid { detail } => (Reason::Invalid, detail),
            ShardError::KeyRevoked => (Reason::KeyRevoked, String::new()),
            ShardError::DiskFull { node } => {
                let reason = Reason::DiskFull.into();
                return Self { reason, node: node.0, ..Self::default() };
            }
            ShardError::DiskShareUsed { node } => {
                return Self { is_disk_share: true, ..ShardError::DiskFull { node }.into() };
            }
            ShardError::RateLimited { retry_after_ms } => {
                let reason = Reason::RateLimited.into();
                return Self { reason, retry_after_ms, ..Self::default() };
            }
            ShardError::CallsExhausted { retry_after_ms } => {
                let reason = Reason::CallsExhausted.into();
                return Self { reason, retry_after_ms, ..Self::default() };
            }
        };
        Self { reason: reason.into(), detail, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_variants_convert_to_a_refusal_and_back() {
        let detail = || "why".to_owned();
        for error in [
            ShardError::NotLeader { leader: Some(NodeId(2)), term: 7 },
            ShardError::NotLeader { leader: None, term: 0 },
            ShardError::NoReplica,
            ShardError::KeyRevoked,
            ShardError::Unavailable { detail: detail() },
            ShardError::Unknown { detail: detail() },
            ShardError::Overloaded { detail: detail() },
            ShardError::Invalid { detail: detail() },
            ShardError::DiskFull { node: NodeId(3) },
            ShardError::DiskShareUsed { node: NodeId(3) },
            ShardError::RateLimited { retry_after_ms: 250 },
            ShardError::CallsExhausted { retry_after_ms: 86_400_000 },
            ShardError::Moving { is_final: false },
            ShardError::Moving { is_final: true },
        ] {
            assert_eq!(ShardError::from(Refusal::from(error.clone())), error);
        }
    }

    #[test]
    fn an_unknown_reason_means_an_unknown_outcome() {
        let refusal = Refusal { reason: 999, ..Refusal::default() };
        assert!(matches!(ShardError::from(refusal), ShardError::Unknown { .. }));
    }
}
