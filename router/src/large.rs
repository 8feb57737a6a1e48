//! Memory for large texts. A request that receives or assembles one first takes a share of the
//! budget that is as large as the text, and holds it until the text has been sent. So the memory of
//! a router is limited, however many clients there are. Requests beyond it wait, and get a 503
//! after a while.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Texts and bodies up to this size, in bytes, need no share.
pub const SMALL_BYTES: u64 = 1 << 20;
/// Size of the units in which shares are counted, in bytes.
const UNIT: u64 = 64 << 10;

/// The memory that all requests share.
#[derive(Debug)]
pub struct Budget {
    units: Arc<Semaphore>,
    units_max: u32,
    wait_max: Duration,
}

/// No memory became free in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no memory for a large text became free in time")]
pub struct BudgetExhausted;

/// A part of the budget, returned when it is dropped.
#[derive(Debug)]
pub struct Share {
    _held: OwnedSemaphorePermit,
}

impl Budget {
    /// A budget of `bytes`. Requests wait for a share for at most `wait_max`.
    pub fn new(bytes: u64, wait_max: Duration) -> Self {
        let units_max = u32::try_from(bytes / UNIT).unwrap_or(u32::MAX).max(1);
        Self { units: Arc::new(Semaphore::new(units_max as usize)), units_max, wait_max }
    }

    /// Takes a share for a text of `bytes`. For a text larger than the budget, takes the whole
    /// budget.
    ///
    /// # Errors
    /// [`BudgetExhausted`] if none becomes free in time.
    pub async fn take(&self, bytes: u64) -> Result<Share, BudgetExhausted> {
        let units = u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.units_max);
        let taking = Arc::clone(&self.units).acquire_many_owned(units);
        match tokio::time::timeout(self.wait_max, taking).await {
            Ok(Ok(held)) => Ok(Share { _held: held }),
            // The semaphore is never closed.
            Ok(Err(_)) | Err(_) => Err(BudgetExhausted),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn limits_the_memory_in_use() {
        let budget = Budget::new(4 * UNIT, Duration::from_millis(20));
        let half = budget.take(2 * UNIT).await.unwrap();
        let one = budget.take(1).await.unwrap();
        assert_eq!(budget.take(2 * UNIT).await.unwrap_err(), BudgetExhausted);
        drop(half);
        drop(budget.take(3 * UNIT).await.unwrap());
        assert_eq!(budget.take(u64::MAX).await.unwrap_err(), BudgetExhausted);
        drop(one);
        budget.take(u64::MAX).await.unwrap();
    }
}
