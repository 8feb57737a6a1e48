//! Recovery from the loss of a majority: `ranch recover`. See docs/decisions/036.
//!
//! 1. Every survivor refuses the lost nodes permanently ([`fence`]). A group without a majority can
//!    then never elect a leader, so its most advanced replica stays the same.
//! 2. The survivors report their logs ([`survey`]), from which a pure function makes the [`plan`].
//! 3. If the meta group has lost its majority, it restarts from its most advanced replica. The
//!    operator requests this on a stopped node ([`offline`]).
//! 4. The leader of the meta group records the plan in the directory ([`coordinator`]).
//! 5. Each shard without a majority restarts from the replica that its record names ([`restart`]).
//! 6. The leader of the meta group makes the directory and the shards agree on where each tenant
//!    lives ([`reconcile`]).
//!
//! Each step can be repeated.

pub(crate) mod coordinator;
pub(crate) mod fence;
pub(crate) mod offline;
mod plan;
pub(crate) mod reconcile;
mod repairs;
pub(crate) mod restart;
pub(crate) mod survey;
