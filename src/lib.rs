//! The commands of the `ranch` binary. They form a library, so that cargo can compile them in
//! parallel with the other crates instead of after them.
//!
//! Each command parses its arguments, calls a library and prints the result. An error is one
//! sentence on standard error and a non-zero exit status.

// The client uses only a part of the helpers. The build with all features reports unused code.
#![cfg_attr(not(feature = "server"), allow(dead_code))]

mod cli;

pub use cli::main;
