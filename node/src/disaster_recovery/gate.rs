//! Holds back changes to the cluster metadata and to tenants' placement during a recovery.

use std::sync::Arc;

use ranch_proto::ShardError;
use ranch_store::MetaFeed;

use super::fence::Fence;

/// The handle for asking whether a recovery is in progress. It cannot start or advance one.
pub(crate) struct RecoveryGate {
    fence: Arc<Fence>,
    feed: Arc<MetaFeed>,
}

impl RecoveryGate {
    pub(crate) fn new(fence: Arc<Fence>, feed: Arc<MetaFeed>) -> Self {
        Self { fence, feed }
    }

    /// Whether the directory may lack changes that shards have seen, or the reverse.
    pub(crate) fn is_recovering(&self) -> bool {
        // Check the fence first: it stays pending until the directory has the reconciliation, so
        // this order leaves no gap between the two checks.
        self.fence.is_pending() || self.feed.directory().read().reconciliation().is_some()
    }

    /// Refuses changes of the directory between a restart of the meta group and the record of the
    /// recovery. Such a change would reuse the epoch of a lost one. A tenant that was created at
    /// this epoch would then share its generation with a lost one.
    pub(crate) fn check_epoch_may_rise(&self) -> Result<(), ShardError> {
        let directory = self.feed.directory();
        if self.fence.is_pending() && directory.read().reconciliation().is_none() {
            return Err(ShardError::unavailable("the cluster is completing a recovery"));
        }
        Ok(())
    }
}
