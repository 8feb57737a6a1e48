//! Long work of a state machine, which runs on a thread of the tokio runtime.

/// Runs `work` without delaying the other tasks of this thread.
///
/// Use it for large commands and waits only: moving the other tasks to another thread takes longer
/// than a small command.
#[expect(
    clippy::disallowed_methods,
    reason = "the work borrows the state machine, so it cannot move to another thread"
)]
pub(crate) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    use tokio::runtime::{Handle, RuntimeFlavor};
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Without a multi-threaded runtime, no other thread could take over the tasks.
        _ => work(),
    }
}
