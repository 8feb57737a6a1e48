//! Waits for changes of this router's directory, which follows that of the meta group with a short
//! delay.

use std::time::Duration;

use ranch_proto::directory::SharedDirectory;
use ranch_proto::schema::{reply, request};
use ranch_proto::{Directory, GroupId, Shards};

use super::{Forward, ForwardError, RequestKind, invalid_reply};

/// Maximum wait for a change that the meta group has made, or for the directory of a new router.
pub const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait until the directory has caught up with the meta group.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

impl<S: Shards> Forward<S> {
    /// This router's copy of the directory.
    pub fn directory(&self) -> &SharedDirectory {
        self.shards.directory()
    }

    /// Waits until the directory has every change that was acknowledged before this call.
    pub async fn catch_up(&self) -> Result<(), ForwardError> {
        let epoch = Box::pin(self.current_epoch()).await?;
        let is_current = self.wait_for_directory(CATCH_UP_TIMEOUT, |it| it.epoch >= epoch).await;
        if is_current { Ok(()) } else { Err(ForwardError::Unavailable) }
    }

    /// An epoch of the directory that includes every change acknowledged before.
    async fn current_epoch(&self) -> Result<u64, ForwardError> {
        let request = super::request(GroupId::META, request::Body::Members(true));
        match self.send_with_retries(request, RequestKind::Read, self.deadline).await? {
            reply::Body::Members(members) => Ok(members.epoch),
            _ => Err(invalid_reply(GroupId::META)),
        }
    }

    /// Waits until `condition` holds for the directory. Returns false after `timeout`.
    pub async fn wait_for_directory(
        &self,
        timeout: Duration,
        condition: impl Fn(&Directory) -> bool,
    ) -> bool {
        let mut epochs = self.shards.epochs();
        let wait = async {
            while !condition(&self.directory().read()) {
                if epochs.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(timeout, wait).await.unwrap_or(false)
    }
}
