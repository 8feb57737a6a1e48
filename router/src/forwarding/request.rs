//! A request as endpoints see it: its parameters and its body.

pub(crate) mod body;
pub(crate) mod body_hash;
pub(super) mod call;
pub(crate) mod context;
pub(crate) mod hash;
pub(crate) mod params;
pub(crate) mod retries;
pub(crate) mod spool;
pub(crate) mod trace;
