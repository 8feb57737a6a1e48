//! Counting calls: by the verb of their endpoint, and by day for daily limits.

use crate::schema::CallMethod;

/// Milliseconds per day.
pub const DAY_MS: u64 = 86_400_000;
/// Number of [`CallMethod`]s, which are numbered from 0 without gaps.
pub const METHODS: usize = 27;

/// All methods with their verbs, in numeric order.
const VERBS: [(CallMethod, &str); METHODS] = [
    (CallMethod::Unspecified, "other"),
    (CallMethod::Version, "version"),
    (CallMethod::Load, "load"),
    (CallMethod::Select, "select"),
    (CallMethod::Insert, "insert"),
    (CallMethod::Update, "update"),
    (CallMethod::Delete, "delete"),
    (CallMethod::Status, "status"),
    (CallMethod::Checksum, "checksum"),
    (CallMethod::Toc, "toc"),
    (CallMethod::Get, "get"),
    (CallMethod::Delta, "delta"),
    (CallMethod::JsonExport, "json-export"),
    (CallMethod::Where, "where"),
    (CallMethod::Query, "query"),
    (CallMethod::Read, "read"),
    (CallMethod::Write, "write"),
    (CallMethod::List, "list"),
    (CallMethod::Batch, "batch"),
    (CallMethod::Search, "search"),
    (CallMethod::Watch, "watch"),
    (CallMethod::History, "history"),
    (CallMethod::Restore, "restore"),
    (CallMethod::Phexts, "phexts"),
    (CallMethod::Seed, "seed"),
    (CallMethod::Fetch, "fetch"),
    (CallMethod::Mcp, "mcp"),
];

impl CallMethod {
    /// The verb in the endpoint's path; `other` for `Unspecified`.
    #[must_use]
    pub fn verb(self) -> &'static str {
        VERBS[self.index()].1
    }

    /// The method with a stored or received number; `Unspecified` for an unknown number.
    #[must_use]
    pub fn from_number(number: i32) -> Self {
        Self::try_from(number).unwrap_or(Self::Unspecified)
    }

    /// The index of the method in arrays of length [`METHODS`].
    #[must_use]
    pub fn index(self) -> usize {
        // Never fails, because numbers are not negative. A test below checks them.
        usize::try_from(self as i32).unwrap_or(0)
    }

    /// All methods in numeric order.
    pub fn all() -> impl Iterator<Item = Self> {
        VERBS.iter().map(|(method, _)| *method)
    }
}

/// The UTC day of a time in milliseconds since the Unix epoch, in days since the Unix epoch.
#[must_use]
pub fn day_of(ms: u64) -> u64 {
    ms / DAY_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_in_the_order_of_their_numbers_and_found_by_verb() {
        for ((index, number), (method, verb)) in (0..).zip(0..).zip(VERBS) {
            assert_eq!(method.index(), index, "{verb}");
            assert_eq!(CallMethod::from_number(number), method);
            assert_eq!(method.verb(), verb);
        }
        let next = i32::try_from(METHODS).unwrap();
        assert!(CallMethod::try_from(next).is_err(), "a method without a verb");
        assert_eq!(CallMethod::from_number(999), CallMethod::Unspecified);
    }
}
