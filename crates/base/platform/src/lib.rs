//! What a process takes from its machine (sockets, threads, clocks and files), and small building
//! blocks for limiting and sharing it. Nothing here is stored or sent.

pub mod agreed_time;
pub mod atomic_file;
pub mod backoff;
pub mod boot_clock;
pub mod cgroup;
pub mod host;
pub mod node_ranking;
pub mod plural;
pub mod process;
pub mod rate_limiter;
pub mod round_trip;
pub mod shares;
pub mod tenant_cache;
pub mod text_file;
mod ticker;
pub mod window;

pub use ticker::ticker;
