//! The rules of the meta group: what each command changes in the cluster metadata.
//!
//! A [`Planner`] checks a command against the directory, and returns a [`Plan`] with the records to
//! put or remove, or a [`Refusal`]. Both depend only on the directory, the command and its stamp,
//! so all replicas get the same ones. `compat` keeps the rules of earlier cluster versions.
//!
//! Deliberately absent: I/O, clocks and randomness. `ranch-store` writes the records, and
//! recognizes repeated commands.

mod compat;
mod in_memory;
mod plan;
mod planner;

pub use compat::as_stored;
pub use in_memory::apply_to_directory;
pub use plan::{Plan, Refusal};
pub use planner::Planner;
