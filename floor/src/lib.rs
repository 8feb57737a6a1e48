//! The programs are in the binary. This library exists only so that the package can enable its own
//! feature in builds with tests.
