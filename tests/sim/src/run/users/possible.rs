//! What a user may find in data that nobody else changes. Pure.

use std::fmt::Debug;

use crate::run::failure::{Failure, ensure};

/// One value, or several after changes whose outcomes are unknown.
pub struct Possible<T>(Vec<T>);

impl<T: Clone + Debug + PartialEq> Possible<T> {
    pub fn new(value: T) -> Self {
        Self(vec![value])
    }

    /// The value, if only one is possible.
    pub fn certain(&self) -> Option<&T> {
        self.0.first().filter(|_| self.0.len() == 1)
    }

    /// Records a change that may have been applied.
    pub fn add(&mut self, value: T) {
        self.0.push(value);
    }

    /// Checks what a call has shown. From then on, no earlier change may take effect.
    pub fn observe(&mut self, what: &str, seen: T) -> Result<(), Failure> {
        ensure(self.0.contains(&seen), || {
            format!("R3: {what} is {seen:?}, but the user's calls have left {:?}", self.0)
        })?;
        self.0 = vec![seen];
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_unknown_outcome_must_not_appear_after_a_read_without_it() {
        let mut quota = Possible::new(1);
        quota.add(2);
        assert_eq!(quota.certain(), None);
        assert!(quota.observe("the quota", 3).is_err());
        quota.observe("the quota", 1).unwrap();
        assert_eq!(quota.certain(), Some(&1));
        assert!(quota.observe("the quota", 2).is_err());
    }
}
