//! Errors of forwarded requests, with messages for clients.

use crate::forwarding::accounting::budget::BudgetExhausted;
use crate::http::response::BodyError;

/// When to retry after a full disk, in seconds. The disk is checked many times in between.
const DISK_FULL_S: u32 = 5;

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// No replica responded in time; nothing was done.
    #[error("the ranch cannot answer at the moment; nothing was done, try again")]
    Unavailable,
    /// Too many requests are waiting; nothing was done.
    #[error("too many requests are waiting; nothing was done, try again in a moment")]
    Overloaded,
    /// The request would not fit into the router even if it were alone; nothing was done.
    #[error(
        "this request needs a router with at least {needed_mb} MiB of memory; nothing was done. \
         Raise [limits] memory_mb, of which an embedded router gets a quarter"
    )]
    TooLittleMemory {
        /// The memory limit that the router needs, in MiB.
        needed_mb: u32,
    },
    /// A write that may or may not have taken effect.
    #[error(
        "outcome: unknown; the write may or may not take effect: \
         read first, or retry with the Idempotency-Key it had"
    )]
    OutcomeUnknown,
    /// The shard refused the request as invalid; nothing was done.
    #[error("the shard refused this request as invalid; nothing was done")]
    Invalid,
    /// The scope of the key does not allow the request; nothing was done. The message must not
    /// depend on the scrolls outside the scope.
    #[error("Forbidden: the scope of this key does not allow this request; nothing was done")]
    OutOfScope,
    /// The disk of a required node is full; nothing was done.
    #[error(
        "the disk of {} is full; nothing was stored, try again when there is room{}",
        machine(*node),
        if *node == 0 { String::new() } else { format!(". {FREEING}") }
    )]
    DiskFull {
        /// The node; 0 for this router's own machine.
        node: u32,
    },
    /// The rest of a required node's disk is kept for smaller tenants; nothing was done.
    #[error(
        "the disk of {} is full for a tenant of this size; nothing was stored, try again when \
         there is room. {FREEING}",
        if *node == 0 { "a node".to_owned() } else { machine(*node) }
    )]
    DiskShareUsed {
        /// The node; 0 if it is unknown.
        node: u32,
    },
    /// A read or restore of an earlier state that the history no longer has completely.
    #[error(
        "the history does not have all scrolls as they were then; nothing was changed. Choose a \
         later revision or time, or use a backup"
    )]
    HistoryDropped,
    /// The reply does not match the request.
    #[error("a shard sent an invalid reply; see the log of the router")]
    InvalidReply,
    /// The tenant exceeds its rate; nothing was done.
    #[error("Too Many Requests: this tenant calls faster than it may; try again in {} s",
        seconds(*retry_after_ms))]
    RateLimited {
        /// Milliseconds until the next call is allowed.
        retry_after_ms: u32,
    },
    /// The tenant has no calls left today; nothing was done.
    #[error("Too Many Requests: this tenant has no calls left today; try again in {} s",
        seconds(*retry_after_ms))]
    CallsExhausted {
        /// Milliseconds until the next day begins.
        retry_after_ms: u32,
    },
    /// The shard has no room to record this attempt for the tenant; nothing was done.
    #[error(
        "Too Many Requests: this tenant has sent too many refused writes or bulk operations; \
         nothing was done. Stop the client that sends them, and try again in 1 s"
    )]
    TooManyRefusals,
}

/// Whole seconds, rounded up, so that nobody retries too early.
fn seconds(ms: u32) -> u32 {
    ms.div_ceil(1_000).max(1)
}

const FREEING: &str = "To free space, delete a folder together with its history: `ranch delete -r \
                       FOLDER --erase` (recursive=true&erase=true)";

fn machine(node: u32) -> String {
    if node == 0 { "this router".to_owned() } else { format!("node {node}") }
}

impl ForwardError {
    /// Whether the tenant is over its rate or its calls per day.
    #[must_use]
    pub fn is_over_limit(self) -> bool {
        matches!(self, Self::RateLimited { .. } | Self::CallsExhausted { .. })
    }

    /// When to retry, in seconds, if the error says so.
    #[must_use]
    pub fn retry_after_s(self) -> Option<u32> {
        match self {
            Self::RateLimited { retry_after_ms } | Self::CallsExhausted { retry_after_ms } => {
                Some(seconds(retry_after_ms))
            }
            Self::TooManyRefusals => Some(1),
            Self::DiskFull { .. } | Self::DiskShareUsed { .. } => Some(DISK_FULL_S),
            _ => None,
        }
    }
}

impl From<BudgetExhausted> for ForwardError {
    fn from(_: BudgetExhausted) -> Self {
        Self::Overloaded
    }
}

impl From<ForwardError> for BodyError {
    fn from(error: ForwardError) -> Self {
        Self { reason: error.to_string() }
    }
}
