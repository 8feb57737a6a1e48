//! Clients that upload files and long texts in parts, and then move, copy, restore, extend, replace
//! and erase them. After each change, a client reads a scroll back.
//!
//! Each client is the only writer of its phext, so it knows every byte. All clients of the tenant
//! cut their contents from one text, so that their scrolls share parts.

mod upload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use fastrand::Rng;
use http::Method;
use ranch_chaos::Response;
use ranch_chaos::history::GONE;
use ranch_proto::limit::Limit;
use ranch_proto::sizes::CHUNK_BYTES;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::admin::insist;
use super::failure::{Failure, ensure};
use super::fault::Fault;
use super::plan::{Files, Plan, chance, pick};
use super::rare_paths::Counts;

pub const TENANT: &str = "files";
const CLIENTS: u32 = 2;
const NAMES: [&str; 4] = ["one", "two", "three", "four"];
/// Size of the text from which all contents are cut, in bytes.
const POOL_BYTES: usize = 12_000;
const PAUSE: Duration = Duration::from_millis(300);
/// Time in which the leader of an idle shard frees the parts that earlier entries have left.
const FREEING_TIME: Duration = Duration::from_secs(17);
/// Number of changes after the faults, which may follow an upgrade.
const LATE_CHANGES: u32 = 6;

const UPLOADED: &str = "a file is uploaded in parts";
const RANGE_COPIED: &str = "an upload copies a range of a version";
const ABANDONED: &str = "an upload is abandoned";
const RESTORED: &str = "a file is restored";
const DROPPED: &str = "the history has dropped a file";
const EMPTIED: &str = "a client deletes and erases all its files";
pub const RARE_PATHS: [&str; 6] = [UPLOADED, RANGE_COPIED, ABANDONED, RESTORED, DROPPED, EMPTIED];

pub struct FileClients {
    is_stopped: Arc<AtomicBool>,
    /// Each task returns the rare paths that it has reached.
    tasks: JoinSet<Result<Vec<&'static str>, Failure>>,
}

struct FileClient {
    key: String,
    phext: String,
    rng: Rng,
    pool: String,
    /// Whether no limit or fault of the run makes the history drop versions.
    keeps_history: bool,
    /// Whether a jump of a clock may let an upload expire.
    may_lose_uploads: bool,
    current: BTreeMap<&'static str, Version>,
    /// All versions, including the current ones.
    versions: Vec<Version>,
    /// The address and name of each upload.
    uploads: Vec<String>,
    /// Versions up to this revision may be erased, because an erasure follows moves.
    erased_until: u64,
    reached: Vec<&'static str>,
}

#[derive(Clone)]
struct Version {
    name: &'static str,
    revision: u64,
    contents: Contents,
}

#[derive(Clone)]
struct Contents {
    bytes: String,
    is_file: bool,
}

impl FileClients {
    pub fn start(plan: &Plan, key: &str, rng: &mut Rng) -> Self {
        let (is_stopped, mut tasks) = (Arc::<AtomicBool>::default(), JoinSet::new());
        // The same part occurs several times in the run of dots.
        let words: String = (0..POOL_BYTES * 3 / 4).map(|_| rng.alphanumeric()).collect();
        let pool = words + &".".repeat(POOL_BYTES / 4);
        let keeps_history = !(plan.lowers(Limit::HistoryBytes) || plan.has(Fault::ClockJump));
        for number in 0..CLIENTS {
            let client = FileClient {
                key: key.to_owned(),
                phext: format!("files-{number}"),
                rng: rng.fork(),
                pool: pool.clone(),
                keeps_history,
                may_lose_uploads: plan.has(Fault::ClockJump),
                current: BTreeMap::new(),
                versions: Vec::new(),
                uploads: Vec::new(),
                erased_until: 0,
                reached: Vec::new(),
            };
            tasks.spawn(client.run(Arc::clone(&is_stopped), plan.load.files == Files::Removed));
        }
        Self { is_stopped, tasks }
    }

    pub async fn finish(self, counts: &Counts) -> Result<(), Failure> {
        self.is_stopped.store(true, Relaxed);
        for reached in self.tasks.join_all().await {
            for path in reached? {
                counts.add(path, 1);
            }
        }
        Ok(())
    }
}

impl FileClient {
    async fn run(
        mut self,
        is_stopped: Arc<AtomicBool>,
        empties: bool,
    ) -> Result<Vec<&'static str>, Failure> {
        while !is_stopped.load(Relaxed) {
            self.perform_any().await?;
            sleep(PAUSE.mul_f64(self.rng.f64())).await;
        }
        for _ in 0..LATE_CHANGES {
            self.perform_any().await?;
        }
        for version in self.versions.clone() {
            self.check_version(&version).await?;
        }
        if empties {
            self.remove_everything().await?;
        }
        Ok(self.reached)
    }

    async fn perform_any(&mut self) -> Result<(), Failure> {
        let name = pick(&mut self.rng, &NAMES);
        let current = self.rng.choice(self.current.values()).cloned();
        let earlier = self.rng.choice(&self.versions).cloned();
        match (self.rng.u8(..100), current.zip(earlier)) {
            (_, None) | (0..22, _) => self.upload(name).await,
            (22..30, _) => self.write(name).await,
            (30..58, Some((source, _))) => self.transfer(source, name).await,
            (58..72, Some((text, _))) => self.append(text).await,
            (72..84, Some((_, earlier))) => self.restore(earlier).await,
            (84..90, Some((_, earlier))) => self.check_version(&earlier).await,
            (90..96, _) => self.delete(name).await,
            _ => self.erase(name).await,
        }
    }

    /// Writes whole contents in one request.
    async fn write(&mut self, name: &'static str) -> Result<(), Failure> {
        let contents = Contents { bytes: self.cut(), is_file: self.rng.bool() };
        let target = format!("files/{name}?{}", contents.parameters());
        self.send(Method::PUT, &target, &contents.bytes, &[200]).await?;
        self.read_back(name, contents).await
    }

    async fn transfer(&mut self, source: Version, to: &'static str) -> Result<(), Failure> {
        if source.name == to {
            return Ok(());
        }
        let (from, verb) = (source.name, pick(&mut self.rng, &["move", "copy"]));
        let target = format!("{verb}?from={from}&to={to}&overwrite=true&");
        self.send(Method::POST, &target, "", &[200]).await?;
        if verb == "move" {
            self.current.remove(from);
        }
        self.read_back(to, source.contents).await
    }

    async fn append(&mut self, version: Version) -> Result<(), Failure> {
        let Version { name, mut contents, .. } = version;
        if contents.is_file {
            return Ok(());
        }
        // A move copies an incomplete chunk of appended bytes, and shares a complete one.
        let fills_chunk = contents.bytes.len() < CHUNK_BYTES && chance(&mut self.rng, 15);
        let bytes = self.rng.usize(1..300) + if fills_chunk { CHUNK_BYTES } else { 0 };
        let text: String = (0..bytes).map(|_| self.rng.lowercase()).collect();
        let body = json!({ "ops": [{ "op": "append", "c": name, "text": text }] }).to_string();
        self.send(Method::POST, "batch?", &body, &[200]).await?;
        contents.bytes += &text;
        self.read_back(name, contents).await
    }

    async fn restore(&mut self, version: Version) -> Result<(), Failure> {
        let (name, at, is_recursive) = (version.name, version.revision, self.rng.bool());
        let target = format!("restore/{name}?at={at}&recursive={is_recursive}&");
        if self.send_about(&version, Method::POST, &target).await?.is_none() {
            return Ok(());
        }
        self.reached.push(RESTORED);
        self.read_back(name, version.contents).await
    }

    async fn delete(&mut self, name: &'static str) -> Result<(), Failure> {
        self.current.remove(name);
        self.send(Method::DELETE, &format!("delete/{name}?"), "", &[200]).await.map(drop)
    }

    /// Erases the earlier versions at an address. Other scrolls must keep the parts that they share
    /// with these versions.
    async fn erase(&mut self, name: &'static str) -> Result<(), Failure> {
        let response = self.send(Method::DELETE, &format!("history/{name}?"), "", &[200]).await?;
        self.erased_until = response.revision().unwrap_or(u64::MAX);
        for version in self.current.clone().values() {
            self.check_version(version).await?;
        }
        Ok(())
    }

    /// Leaves nothing that holds a part, so that the audit can expect all parts to be freed.
    async fn remove_everything(&mut self) -> Result<(), Failure> {
        for name in NAMES {
            self.delete(name).await?;
        }
        for name in NAMES {
            self.erase(name).await?;
        }
        for upload in &self.uploads {
            self.send(Method::DELETE, &format!("uploads/{upload}&"), "", &[200]).await?;
        }
        sleep(FREEING_TIME).await;
        self.reached.push(EMPTIED);
        Ok(())
    }

    /// Checks that a scroll has these contents now, and enters its version.
    async fn read_back(&mut self, name: &'static str, contents: Contents) -> Result<(), Failure> {
        let response = self.send(Method::GET, &format!("files/{name}?"), "", &[200]).await?;
        let version = Version { name, revision: response.etag().unwrap_or(0), contents };
        self.compare(&version, &response)?;
        self.versions.push(version.clone());
        self.current.insert(name, version);
        Ok(())
    }

    async fn check_version(&mut self, version: &Version) -> Result<(), Failure> {
        let Version { name, revision, .. } = *version;
        if self.current.get(name).is_some_and(|current| current.revision == revision) {
            let response = self.send(Method::GET, &format!("files/{name}?"), "", &[200]).await?;
            return self.compare(version, &response);
        }
        let target = format!("files/{name}?at={revision}&");
        let response = self.send_about(version, Method::GET, &target).await?;
        response.map_or(Ok(()), |response| self.compare(version, &response))
    }

    fn compare(&self, version: &Version, response: &Response) -> Result<(), Failure> {
        let Version { name, revision, contents } = version;
        let is_file = !response.header("x-ranch-media-type").is_empty();
        ensure(response.body == contents.bytes && is_file == contents.is_file, || {
            let (found, expected) = (response.body.len(), contents.bytes.len());
            format!(
                "R1: {name} in {} has other contents at revision {revision} than were stored: \
                 {found} bytes for {expected}",
                self.phext
            )
        })
    }

    /// Sends a request that needs a version. `None` if the history may lack it, and does.
    async fn send_about(
        &mut self,
        version: &Version,
        method: Method,
        target: &str,
    ) -> Result<Option<Response>, Failure> {
        let is_kept = self.keeps_history && version.revision > self.erased_until;
        let expected: &[u16] = if is_kept { &[200] } else { &[200, GONE] };
        let response = self.send(method, target, "", expected).await?;
        if response.status == GONE {
            self.reached.push(DROPPED);
            return Ok(None);
        }
        Ok(Some(response))
    }

    /// Adds the phext to a target that ends with `?` or `&`.
    async fn send(
        &self,
        method: Method,
        target: &str,
        body: &str,
        expected: &[u16],
    ) -> Result<Response, Failure> {
        insist(&self.key, method, &format!("{target}p={}", self.phext), body, expected).await
    }

    /// A piece of the pool. Most pieces are too long for the row of their scroll.
    fn cut(&mut self) -> String {
        let sizes = if chance(&mut self.rng, 85) { 4_000..8_000 } else { 1..900 };
        let bytes = self.rng.usize(sizes);
        let start = self.rng.usize(..=POOL_BYTES - bytes);
        self.pool[start..start + bytes].to_owned()
    }
}

impl Contents {
    fn parameters(&self) -> &'static str {
        if self.is_file { "media_type=application/x-test&" } else { "" }
    }
}
