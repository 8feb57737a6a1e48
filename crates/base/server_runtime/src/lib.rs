//! The allocator and logging of nodes and routers. Linking this crate installs the allocator.
//!
//! Both run for every request, so they cannot live in the barely optimized `ranch` crate.

pub mod logging;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
