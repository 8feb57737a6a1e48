//! What state machines need to apply entries, and to report how far they are.

pub(crate) mod applied;
pub(crate) mod apply_barrier;
pub(super) mod apply_times;
pub(crate) mod component;
pub(crate) mod large_command_permit;
pub(crate) mod machine;
pub(crate) mod progress;
pub(crate) mod request_ids;
pub(crate) mod run_blocking;
