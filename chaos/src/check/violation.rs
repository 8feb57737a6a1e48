//! Violations that a history can show, and the promises that they break.

use std::fmt;

use crate::scenario::Promise;

/// A broken promise, with the operation or scroll that shows it. Scrolls are named
/// `tenant.coordinate`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// `None` if the history is inconclusive.
    pub(crate) promise: Option<Promise>,
    pub(crate) message: String,
}

/// A [`Violation`] of a promise, with a formatted message.
macro_rules! violation {
    ($promise:ident, $($message:tt)+) => {
        $crate::check::Violation {
            promise: Some($crate::scenario::Promise::$promise),
            message: format!($($message)+),
        }
    };
}
pub(super) use violation;

impl Violation {
    /// A flaw of the history itself, which therefore proves no promise.
    pub(super) fn inconclusive(message: String) -> Self {
        Self { promise: None, message }
    }

    /// Whether this violation breaks `promise`. An inconclusive history breaks all promises.
    pub fn concerns(&self, promise: Promise) -> bool {
        self.promise.is_none_or(|broken| broken == promise)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(promise) = self.promise {
            write!(f, "{promise:?}: ")?;
        }
        f.write_str(&self.message)
    }
}
