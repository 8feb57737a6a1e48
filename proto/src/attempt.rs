//! Compares the attempts of a request.

use crate::schema::Attempt;

impl Attempt {
    /// Whether this attempt is the same as `other`, or a later one. `None` if neither the client's
    /// numbers nor a common router show it.
    #[must_use]
    pub fn is_not_before(&self, other: &Self) -> Option<bool> {
        if self.number.min(other.number) > 0 && self.number != other.number {
            return Some(self.number > other.number);
        }
        (self.router == other.router).then_some(self.arrived_us >= other.arrived_us)
    }
}
