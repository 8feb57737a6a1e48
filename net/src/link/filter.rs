//! Network faults for tests.
//!
//! A link asks its [`LinkFilter`] before it connects, sends or receives. With the cargo feature
//! `faults`, a test can install a filter that drops or delays requests, drops replies, or cuts off
//! a peer. Without the feature, the filter allows everything and costs nothing.

#[cfg(feature = "faults")]
mod faults;
#[cfg(not(feature = "faults"))]
mod open;

#[cfg(feature = "faults")]
pub use faults::{Filter, Verdict};
#[cfg(feature = "faults")]
pub(super) use faults::{FilterSlot, LinkFilter, OutgoingQueue};
#[cfg(not(feature = "faults"))]
pub(super) use open::{FilterSlot, LinkFilter, OutgoingQueue};
