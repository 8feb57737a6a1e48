//! Waits for changes of this router's directory, which follows that of the meta group with a short
//! delay.

use std::time::Duration;

use ranch_proto::{Directory, Shards};

use crate::forwarding::forward::{Forward, ForwardError};

/// Maximum wait for a change that the meta group has made, or for the directory of a new router.
pub(crate) const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait until the directory has caught up with the meta group.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the directory has every change that was acknowledged before this call.
pub(crate) async fn catch_up<S: Shards>(
    shards: &S,
    forward: &Forward<S>,
) -> Result<(), ForwardError> {
    let epoch = Box::pin(forward.current_epoch()).await?;
    let is_current = wait_for_directory(shards, CATCH_UP_TIMEOUT, |it| it.epoch >= epoch).await;
    if is_current { Ok(()) } else { Err(ForwardError::Unavailable) }
}

/// Waits until `condition` holds for the directory. Returns false after `timeout`.
pub(crate) async fn wait_for_directory<S: Shards>(
    shards: &S,
    timeout: Duration,
    condition: impl Fn(&Directory) -> bool,
) -> bool {
    let mut epochs = shards.epochs();
    let wait = async {
        while !condition(&shards.directory().read()) {
            if epochs.changed().await.is_err() {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(timeout, wait).await.unwrap_or(false)
}
