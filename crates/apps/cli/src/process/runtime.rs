//! Runs a command on an async runtime.
//!
//! Commands arrive boxed. Each crate and codegen unit that polls an unboxed future compiles its own
//! copy, including everything that the future awaits.

use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::Builder;

use crate::error::CliError;

pub type CommandFuture = Pin<Box<dyn Future<Output = Result<(), CliError>>>>;

/// Runs a command on this thread. Does not wait for a blocked read of standard input afterwards.
pub fn run(command: CommandFuture) -> Result<(), CliError> {
    run_on(&mut Builder::new_current_thread(), command, Duration::ZERO)
}

/// Runs a command, then gives the runtime's threads `shutdown_timeout` to finish.
#[inline(never)]
pub fn run_on(
    builder: &mut Builder,
    command: CommandFuture,
    shutdown_timeout: Duration,
) -> Result<(), CliError> {
    let runtime = builder.enable_all().build().map_err(|source| CliError::Runtime { source })?;
    let result = runtime.block_on(command);
    runtime.shutdown_timeout(shutdown_timeout);
    result
}
