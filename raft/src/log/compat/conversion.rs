//! Decides when a log is converted to segments: a small one as soon as the cluster version allows
//! it, a large one at the next start, because all writes wait for the copy.

use std::sync::atomic::Ordering::Relaxed;

use ranch_proto::host;
use tokio::sync::oneshot;

use crate::log::directory::fits;
use crate::log::engine::EngineError;
use crate::log::queue::Write;
use crate::log::store::Shared;

/// Maximum bytes of a log that is converted while it is in use.
const ONLINE_BYTES_MAX: usize = 4 << 20;

/// Allows the conversion to segments. Only the first call after a start has an effect.
pub(in crate::log) fn allow(shared: &Shared) -> Result<(), EngineError> {
    if !shared.awaits_conversion.swap(false, Relaxed) {
        return Ok(());
    }
    shared.directory.allow_conversion()?;
    let is_small = fits(&**shared.engine.read(), ONLINE_BYTES_MAX)?;
    if is_small {
        return convert(shared);
    }
    tracing::info!("the log will be converted to segment files at the next start");
    Ok(())
}

/// Completes a conversion that an earlier process has allowed or begun.
pub(in crate::log) fn resume(shared: &Shared) -> Result<(), EngineError> {
    if !shared.awaits_conversion.load(Relaxed) {
        shared.directory.remove_database()?;
    } else if shared.directory.allows_conversion() {
        shared.awaits_conversion.store(false, Relaxed);
        shared.directory.allow_conversion()?;
        convert(shared)?;
    }
    Ok(())
}

fn convert(shared: &Shared) -> Result<(), EngineError> {
    let (done, converted) = oneshot::channel();
    // A closed queue drops the sender, which leaves the conversion to the next start.
    let _ = shared.queue.push(Write::Convert { done });
    match host::block_on(converted) {
        Ok(Ok(database)) => {
            drop(database);
            tracing::info!("converted the log to segment files");
            Ok(shared.directory.remove_database()?)
        }
        Ok(Err(error)) => {
            shared.directory.allow_conversion()?;
            Err(error)
        }
        Err(_) => Ok(()),
    }
}
