//! The process that runs a command: its version, async runtime, signals and operating system.

pub mod build;
#[cfg(unix)]
pub(crate) mod interrupt;
pub mod platform;
pub mod runtime;
pub mod shutdown;
