//! HTTP itself: connections and their deadlines, bodies, headers and responses. hyper parses, and
//! nothing here knows the endpoints.

pub(crate) mod body;
pub(crate) mod client_timeouts;
pub(crate) mod connection;
pub(crate) mod connection_limit;
pub(crate) mod cors;
pub(crate) mod date;
pub(crate) mod departure;
pub(crate) mod entity_tag;
pub(crate) mod https;
pub(crate) mod linger;
pub(crate) mod loopback;
pub(crate) mod negotiate;
pub(crate) mod oversized_head;
pub(crate) mod pauses;
pub(crate) mod range;
pub(crate) mod request_log;
pub(crate) mod response;
pub(crate) mod sender;
pub(crate) mod stalls;
pub(crate) mod wakeups;
pub(crate) mod watched_body;

/// Maximum size of a text or parsed body that needs no share and is processed directly on an async
/// worker, in bytes.
pub const SMALL_BYTES: u64 = 32 << 10;
