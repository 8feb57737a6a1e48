//! The loads of the loud tenant: the data that each needs, and the requests that it sends. Bodies
//! are built beforehand, so that the clients take little processor time from the ranch.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::tenant::{LoudTenant, random_text};
use super::traffic::{Request, Traffic};
use super::{Neighbour, folders, patterns, tenant_move};
use crate::client::{escape, resource};
use crate::error::HarnessError;

const BATCH_OPERATIONS: u32 = 9_000;
pub(super) const NOTE_BYTES: usize = 200;
const LARGE_SCROLL_BYTES: usize = 900_000;
const LARGEST_SCROLL_MIB: usize = 64;
const SMALL_WRITERS: u64 = 256;
const STALLED_DOWNLOADS: u64 = 300;
/// Maximum number of watches: twice the default of `[limits] max_connections`.
const WATCHES_MAX: u64 = 8_192;
/// Assumed time to store a scroll that expires, so that most are stored before their deadline.
const STORE_TIME: Duration = Duration::from_micros(70);

/// A load of the loud tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LoudLoad {
    /// `ranch import`, again and again.
    Import,
    /// 16 clients send atomic batches of 9,000 writes.
    AtomicBatches,
    /// 16 clients send non-atomic batches of 9,000 writes.
    Batches,
    /// 8 clients send batches of up to 9,000 reads.
    BatchReads,
    /// 256 clients each overwrite a scroll of 1 KiB.
    SmallWrites,
    /// 4 clients write scrolls of 64 MiB.
    LargeWrites,
    /// 4 clients send batches that append 100 bytes to each of many large scrolls.
    Appends,
    /// 8 clients download a large phext, or request its checksum.
    Exports,
    /// 300 clients request a large phext, and do not read it.
    StalledDownloads,
    /// 16 clients search for regular expressions that are slow to match or to compile.
    Regex,
    /// As many watches as the router accepts.
    Watches,
    /// Moves, restores, copies and deletes a folder of 10,000 scrolls.
    Folders,
    /// The same with paths of 1,000 bytes and texts of 4 KiB.
    LongFolders,
    /// Moves, restores and deletes a folder of 100,000 scrolls.
    LargeFolders,
    /// 8 clients send lists and dry runs with patterns that are slow to match.
    Patterns,
    /// 1,000 keys with different scopes watch with such patterns, and a client writes.
    ScopedWatches,
    /// 4 clients begin to copy folders of large texts, and leave before the response.
    AbandonedCopies,
    /// 100,000 scrolls expire together.
    Expiry,
    /// A tenant of 1 GiB moves to the shard of the quiet tenant while it writes.
    TenantMove,
}

impl LoudLoad {
    /// Its name in scenario files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Import => "import",
            Self::AtomicBatches => "atomic-batches",
            Self::Batches => "batches",
            Self::BatchReads => "batch-reads",
            Self::SmallWrites => "small-writes",
            Self::LargeWrites => "large-writes",
            Self::Appends => "appends",
            Self::Exports => "exports",
            Self::StalledDownloads => "stalled-downloads",
            Self::Regex => "regex",
            Self::Watches => "watches",
            Self::Folders => "folders",
            Self::LongFolders => "long-folders",
            Self::LargeFolders => "large-folders",
            Self::Patterns => "patterns",
            Self::ScopedWatches => "scoped-watches",
            Self::AbandonedCopies => "abandoned-copies",
            Self::Expiry => "expiry",
            Self::TenantMove => "tenant-move",
        }
    }

    /// The unit of [`Achieved::amount`](super::Achieved::amount).
    pub fn unit(self) -> &'static str {
        match self {
            Self::Import
            | Self::Folders
            | Self::LongFolders
            | Self::LargeFolders
            | Self::Expiry => "scrolls/s",
            Self::AtomicBatches | Self::Batches | Self::SmallWrites => "writes/s",
            Self::BatchReads => "reads/s",
            Self::LargeWrites | Self::TenantMove => "MiB/s",
            Self::Appends => "appends/s",
            Self::Exports => "phexts/s",
            Self::Regex => "searches/s",
            Self::Patterns => "requests/s",
            Self::ScopedWatches => "events/s",
            Self::AbandonedCopies => "copies/s",
            Self::StalledDownloads | Self::Watches => "open",
        }
    }

    /// Stores the data that the load needs, and builds its requests for at most this many sockets.
    pub(super) async fn prepare(
        self,
        tenant: &LoudTenant,
        sizes: &Neighbour,
        sockets: u64,
    ) -> Result<Traffic, HarnessError> {
        let notes = sizes.notes;
        Ok(match self {
            Self::Import => {
                write_notes_file(tenant, notes)?;
                Traffic::Import
            }
            Self::AtomicBatches => batches(true),
            Self::Batches => batches(false),
            Self::BatchReads => batch_reads(tenant, notes.min(BATCH_OPERATIONS)).await?,
            Self::SmallWrites => small_writes(SMALL_WRITERS.min(sockets) as u32),
            Self::LargeWrites => large_writes(),
            Self::Appends => appends(tenant, sizes.large_scrolls).await?,
            Self::Exports => {
                store_notes(tenant, notes).await?;
                let targets = ["/api/v2/get?p=notes", "/api/v2/checksum?p=notes"];
                Traffic::Repeat(targets.repeat(4).into_iter().map(Request::get).collect())
            }
            Self::StalledDownloads => {
                store_notes(tenant, notes).await?;
                Traffic::Hold {
                    target: "/api/v2/get?p=notes",
                    count: STALLED_DOWNLOADS.min(sockets),
                }
            }
            Self::Regex => searches(tenant).await?,
            Self::Watches => {
                Traffic::Hold { target: "/api/v2/watch", count: WATCHES_MAX.min(sockets) }
            }
            Self::Folders => folders::short(tenant, notes / 10).await?,
            Self::LongFolders => folders::long(tenant, notes / 10).await?,
            Self::LargeFolders => folders::large(tenant, notes).await?,
            Self::Patterns => patterns::lists(tenant, notes / 10).await?,
            Self::ScopedWatches => {
                patterns::watches(tenant, sockets.min(sizes.scoped_watches.into()) as u32).await?
            }
            Self::AbandonedCopies => folders::abandoned_copies(tenant).await?,
            Self::Expiry => expiry(tenant, notes).await?,
            Self::TenantMove => tenant_move::prepare(tenant, sizes.moved_mib).await?,
        })
    }
}

fn write_notes_file(tenant: &LoudTenant, notes: u32) -> Result<(), HarnessError> {
    const SCROLL_BREAK: u8 = 0x17;
    const SECTION_BREAK: u8 = 0x18;
    let mut text = random_text(notes as usize * NOTE_BYTES, b"abcdefghijklmnopqrstuvwxyz ");
    for (number, note) in text.as_chunks_mut::<NOTE_BYTES>().0.iter_mut().enumerate().skip(1) {
        note[0] = if number % 500 == 0 { SECTION_BREAK } else { SCROLL_BREAK };
    }
    let doing = format!("writing {}", tenant.notes_file.display());
    std::fs::write(&tenant.notes_file, text).map_err(HarnessError::io(doing))
}

async fn store_notes(tenant: &LoudTenant, notes: u32) -> Result<(), HarnessError> {
    write_notes_file(tenant, notes)?;
    tenant.import("notes").await
}

/// Stores a text in the first `count` scrolls of a phext.
async fn store(
    tenant: &LoudTenant,
    phext: &str,
    count: u32,
    text: &Bytes,
) -> Result<(), HarnessError> {
    let write = |at| Request::put(resource("write", phext, &coordinate(at)), text.clone());
    tenant.send_all((1..=count).map(write)).await
}

async fn appends(tenant: &LoudTenant, scrolls: u32) -> Result<Traffic, HarnessError> {
    let text = random_text(LARGE_SCROLL_BYTES, b"0123456789abcdef");
    store(tenant, "logs", scrolls, &text.into()).await?;
    let line = "x".repeat(99) + "\n";
    let append = |at| json!({"op": "append", "p": "logs", "c": coordinate(at), "text": line});
    let ops: Vec<Value> = (1..=scrolls).map(append).collect();
    let requests = [true, false, true, false].map(|atomic| Request::batch(&ops, atomic));
    Ok(Traffic::Repeat(requests.into()))
}

async fn searches(tenant: &LoudTenant) -> Result<Traffic, HarnessError> {
    store(tenant, "hay", 16, &random_text(136 << 10, b"ab").into()).await?;
    let search =
        |expression: &str| Request::get(&format!("/api/v2/search?p=hay&re={}", escape(expression)));
    let mut requests: Vec<_> = (0..15).map(|_| search(r"\w*a.{900}\b\d")).collect();
    // Only one client, because the router compiles a tenant's expressions one after the other.
    // With more, no search would reach a node before its deadline.
    requests.push(search(&r"[\s\S]".repeat(170)));
    Ok(Traffic::Repeat(requests))
}

/// Stores scrolls with the same deadline, and waits for it.
async fn expiry(tenant: &LoudTenant, scrolls: u32) -> Result<Traffic, HarnessError> {
    let deadline = Instant::now() + STORE_TIME * scrolls;
    let write = |number: u32, text: &str| {
        let ttl_s = deadline.saturating_duration_since(Instant::now()).as_secs() + 1;
        json!({"op": "write", "c": format!("sessions/{number}"), "text": text, "ttl_s": ttl_s})
    };
    tenant.store(scrolls, NOTE_BYTES, write).await?;
    tokio::time::sleep_until(deadline.into()).await;
    Ok(Traffic::Expire)
}

fn batches(atomic: bool) -> Traffic {
    let batch = |client: u32| {
        let phext = format!("batches-{client}");
        let write = |at| json!({"op": "write", "p": phext, "c": coordinate(at), "text": "."});
        Request::batch(&(1..=BATCH_OPERATIONS).map(write).collect::<Vec<_>>(), atomic)
    };
    Traffic::Repeat((0..16).map(batch).collect())
}

async fn batch_reads(tenant: &LoudTenant, scrolls: u32) -> Result<Traffic, HarnessError> {
    let path = |number: u32| format!("notes/{number}");
    let write = |number, text: &str| json!({"op": "write", "c": path(number), "text": text});
    tenant.store(scrolls, NOTE_BYTES, write).await?;
    let ops: Vec<Value> = (0..scrolls).map(|at| json!({"op": "read", "c": path(at)})).collect();
    Ok(Traffic::Repeat((0..8).map(|_| Request::batch(&ops, true)).collect()))
}

fn small_writes(clients: u32) -> Traffic {
    let text = Bytes::from(random_text(1 << 10, b"0123456789abcdef"));
    let write =
        |client| Request::put(resource("write", "small", &coordinate(client)), text.clone());
    Traffic::Repeat((1..=clients).map(write).collect())
}

fn large_writes() -> Traffic {
    let text = Bytes::from(random_text(1 << 20, b"0123456789abcdef").repeat(LARGEST_SCROLL_MIB));
    let write = |client| Request {
        amount: |_| LARGEST_SCROLL_MIB as u64,
        ..Request::put(resource("write", "large", &coordinate(client)), text.clone())
    };
    Traffic::Repeat((1..=4).map(write).collect())
}

fn coordinate(scroll: u32) -> String {
    format!("1.1.1/1.1.1/1.1.{scroll}")
}
