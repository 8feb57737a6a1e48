//! The process that runs a command: its version, async runtime, signals and operating system.

pub mod build;
#[cfg(unix)]
pub(crate) mod interrupt;
pub(crate) mod platform;
pub mod runtime;
