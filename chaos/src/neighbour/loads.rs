//! The loads of the loud tenant: the data that each needs, and the requests that it sends. Bodies
//! are built beforehand, so that the clients take little processor time from the ranch.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::Command;

use super::Neighbour;
use super::traffic::{Request, Traffic};
use crate::client::{Client, escape, resource};
use crate::error::HarnessError;
use crate::ranch::Ranch;
use crate::wait::until;

pub(super) const TENANT: &str = "loud";
/// Maximum time for a request of the loud tenant, and for storing a scroll with retries.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
const BATCH_OPERATIONS: u32 = 9_000;
const NOTE_BYTES: usize = 200;
const LARGE_SCROLL_BYTES: usize = 900_000;
const LARGEST_SCROLL_MIB: usize = 64;
const STALLED_DOWNLOADS: u64 = 300;
/// Maximum number of watches: twice the default of `[limits] max_connections`.
const WATCHES_MAX: u64 = 8_192;
/// Number of file descriptors that the watches must leave for the rest of the harness.
const FILES_RESERVED: u64 = 512;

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
}

impl LoudLoad {
    /// Its name in scenario files.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Import => "import",
            Self::AtomicBatches => "atomic-batches",
            Self::Batches => "batches",
            Self::LargeWrites => "large-writes",
            Self::Appends => "appends",
            Self::Exports => "exports",
            Self::StalledDownloads => "stalled-downloads",
            Self::Regex => "regex",
            Self::Watches => "watches",
        }
    }

    /// The unit of [`Achieved::amount`](super::Achieved::amount).
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Self::Import => "scrolls/s",
            Self::AtomicBatches | Self::Batches => "writes/s",
            Self::LargeWrites => "MiB/s",
            Self::Appends => "appends/s",
            Self::Exports => "phexts/s",
            Self::Regex => "searches/s",
            Self::StalledDownloads | Self::Watches => "open",
        }
    }
}

/// The loud tenant's access to a ranch.
#[derive(Clone, Debug)]
pub(super) struct LoudTenant {
    pub router: SocketAddr,
    key: String,
    binary: PathBuf,
    notes_file: PathBuf,
    notes: u32,
    large_scrolls: u32,
}

impl LoudTenant {
    pub fn new(ranch: &Ranch, key: String, neighbour: &Neighbour) -> Self {
        Self {
            router: ranch.addr(),
            key,
            binary: ranch.binary().to_owned(),
            notes_file: ranch.dir().join("notes.phext"),
            notes: neighbour.notes,
            large_scrolls: neighbour.large_scrolls,
        }
    }

    pub fn client(&self) -> Client {
        Client::new(self.router, Some(&self.key)).with_limit(REQUEST_TIMEOUT)
    }

    /// Stores the data that a load needs, and builds its requests.
    pub async fn prepare(&self, load: LoudLoad) -> Result<Traffic, HarnessError> {
        Ok(match load {
            LoudLoad::Import => {
                self.write_notes_file()?;
                Traffic::Import
            }
            LoudLoad::AtomicBatches => small_writes(true),
            LoudLoad::Batches => small_writes(false),
            LoudLoad::LargeWrites => large_writes(),
            LoudLoad::Appends => self.appends().await?,
            LoudLoad::Exports => {
                self.store_notes().await?;
                let targets = ["/api/v2/get?p=notes", "/api/v2/checksum?p=notes"];
                Traffic::Repeat(targets.repeat(4).into_iter().map(Request::get).collect())
            }
            LoudLoad::StalledDownloads => {
                self.store_notes().await?;
                Traffic::Hold { target: "/api/v2/get?p=notes", count: STALLED_DOWNLOADS }
            }
            LoudLoad::Regex => self.searches().await?,
            LoudLoad::Watches => {
                let count = raise_open_files().saturating_sub(FILES_RESERVED).min(WATCHES_MAX);
                Traffic::Hold { target: "/api/v2/watch", count }
            }
        })
    }

    /// Imports the file of notes into a phext. Scrolls that the phext has are kept.
    pub async fn import(&self, phext: &str) -> Result<(), HarnessError> {
        let mut command = Command::new(&self.binary);
        command.arg("import").arg(&self.notes_file).args(["--phext", phext]);
        command.env("RANCH_URL", format!("http://{}", self.router)).env("RANCH_KEY", &self.key);
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
        let output = output.map_err(HarnessError::io("starting ranch import"))?;
        if output.status.success() {
            return Ok(());
        }
        let reason = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(HarnessError::Tool { tool: "ranch import".to_owned(), reason })
    }

    fn write_notes_file(&self) -> Result<(), HarnessError> {
        const SCROLL_BREAK: u8 = 0x17;
        const SECTION_BREAK: u8 = 0x18;
        let mut text =
            random_text(self.notes as usize * NOTE_BYTES, b"abcdefghijklmnopqrstuvwxyz ");
        for (number, note) in text.chunks_exact_mut(NOTE_BYTES).enumerate().skip(1) {
            note[0] = if number % 500 == 0 { SECTION_BREAK } else { SCROLL_BREAK };
        }
        let doing = format!("writing {}", self.notes_file.display());
        std::fs::write(&self.notes_file, text).map_err(HarnessError::io(doing))
    }

    async fn store_notes(&self) -> Result<(), HarnessError> {
        let first = self.client().read("notes", &coordinate(1)).await;
        if first.is_ok_and(|response| response.status == 200) {
            return Ok(());
        }
        self.write_notes_file()?;
        self.import("notes").await
    }

    /// Stores a text in the first `count` scrolls of a phext.
    async fn store(&self, phext: &str, count: u32, text: Bytes) -> Result<(), HarnessError> {
        let mut client = self.client();
        for at in (1..=count).map(coordinate) {
            let written = until("a write of the loud tenant", REQUEST_TIMEOUT, async || {
                let response = client.write(phext, &at, text.clone()).await.ok()?;
                (response.status == 200).then_some(())
            });
            written.await?;
        }
        Ok(())
    }

    async fn appends(&self) -> Result<Traffic, HarnessError> {
        let text = random_text(LARGE_SCROLL_BYTES, b"0123456789abcdef");
        self.store("logs", self.large_scrolls, text.into()).await?;
        let line = "x".repeat(99) + "\n";
        let append = |at| json!({"op": "append", "p": "logs", "c": coordinate(at), "text": line});
        let ops: Vec<Value> = (1..=self.large_scrolls).map(append).collect();
        let requests = [true, false, true, false].map(|atomic| Request::batch(&ops, atomic));
        Ok(Traffic::Repeat(requests.into()))
    }

    async fn searches(&self) -> Result<Traffic, HarnessError> {
        self.store("hay", 16, random_text(136 << 10, b"ab").into()).await?;
        let search = |expression: &str| {
            Request::get(&format!("/api/v2/search?p=hay&re={}", escape(expression)))
        };
        let mut requests: Vec<_> = (0..15).map(|_| search(r"\w*a.{900}\b\d")).collect();
        // Only one client, because the router compiles a tenant's expressions one after the other.
        // With more, no search would reach a node before its deadline.
        requests.push(search(&r"[\s\S]".repeat(170)));
        Ok(Traffic::Repeat(requests))
    }
}

fn small_writes(atomic: bool) -> Traffic {
    let batch = |client: u32| {
        let phext = format!("batches-{client}");
        let write = |at| json!({"op": "write", "p": phext, "c": coordinate(at), "text": "."});
        Request::batch(&(1..=BATCH_OPERATIONS).map(write).collect::<Vec<_>>(), atomic)
    };
    Traffic::Repeat((0..16).map(batch).collect())
}

fn large_writes() -> Traffic {
    let text = Bytes::from(random_text(1 << 20, b"0123456789abcdef").repeat(LARGEST_SCROLL_MIB));
    let write = |client| Request {
        method: Method::PUT,
        target: resource("write", "large", &coordinate(client)),
        body: text.clone(),
        amount: |_| LARGEST_SCROLL_MIB as u64,
    };
    Traffic::Repeat((1..=4).map(write).collect())
}

fn coordinate(scroll: u32) -> String {
    format!("1.1.1/1.1.1/1.1.{scroll}")
}

/// The same text in every run. It is random, so that compression does not make it small.
fn random_text(bytes: usize, alphabet: &[u8]) -> Vec<u8> {
    let mut rng = fastrand::Rng::with_seed(1);
    (0..bytes).map(|_| alphabet[rng.usize(..alphabet.len())]).collect()
}

/// Raises this process's limit of open files as far as possible, and returns it.
fn raise_open_files() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let maximum = getrlimit(Resource::Nofile).maximum;
    // After an error, the previous limit applies.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
