//! Programs that do one stage of a request with a library alone. Their processor time is a lower
//! bound for this stage in Ranch. `scripts/measure floor` runs and times them.

mod raft;
mod rows;
mod server;

use clap::Parser;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Size of a text, in bytes.
const TEXT_BYTES: usize = 1_024;

type Failure = Box<dyn std::error::Error>;

#[derive(Parser)]
enum Program {
    /// Answer reads and writes with hyper on a loopback port, and store nothing
    Http { port: u16 },
    /// Commit entries with openraft on three replicas in this process, without disks and sockets
    Raft { entries: u32 },
    /// Store the rows of writes in one database, with this many writes in each batch
    Write { writes: u64, batch: u64 },
    /// Read scrolls from one database
    Read { reads: u64 },
}

fn main() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match Program::parse() {
        Program::Http { port } => runtime.block_on(server::serve(port)),
        Program::Raft { entries } => runtime.block_on(raft::commit(entries)),
        Program::Write { writes, batch } => rows::Database::open()?.write(writes, batch),
        Program::Read { reads } => rows::Database::open()?.read(reads),
    }
}

/// Letters and digits, as `ranch bench` writes them.
fn random_text() -> Vec<u8> {
    (0..TEXT_BYTES).map(|_| fastrand::alphanumeric() as u8).collect()
}
