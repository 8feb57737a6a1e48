//! The commands of the `ranch` binary. As a library, they are compiled at the same time as the
//! other crates and not after them.
//!
//! Each command parses its arguments, calls a library and prints the result. An error is one
//! sentence on standard error and a non-zero exit status.

// The client uses only a part of the helpers. The build with all features reports unused code.
#![cfg_attr(not(feature = "server"), allow(dead_code))]

mod cli;

pub use cli::main;
