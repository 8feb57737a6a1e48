//! What only the log entries and rows of earlier releases need.
//!
//! No leader proposes such entries any more, but released data contains unapplied ones, and every
//! replica must compute the same rows from them. `tests/state_machines/released_logs.rs` pins those
//! rows. Any layer may call into this module; tidy rejects checks for old features elsewhere.

pub(crate) mod budgets;
pub(crate) mod change_backfill;
pub(crate) mod copies;
pub(crate) mod entries;
pub(crate) mod ranges;
pub(crate) mod rules;
pub(crate) mod shared_paths;
pub(crate) mod shares;
pub(crate) mod staged_texts;
pub(crate) mod tails;
