//! The loud tenant of one turn: its clients, and how it stores the data that a load needs.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use ranch_placement::ShardRing;
use ranch_proto::GroupId;
use serde_json::Value;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::LoudLoad;
use super::traffic::Request;
use crate::client::{Client, Response};
use crate::error::HarnessError;
use crate::ranch::{ADMIN_KEY, Ranch};

/// Maximum time for a request of the loud tenant, and for storing data with retries.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(2);
/// Pause before a rejected request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Quota of the loud tenant, which no load reaches.
const QUOTA_MB: f64 = 16_384.0;
/// Number of requests that store data at a time.
const STORING_MAX: usize = 2;
/// Maximum scrolls in a batch that stores data, and the maximum bytes of their texts.
const BATCH_SCROLLS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A loud tenant's access to a ranch.
#[derive(Clone, Debug)]
pub(super) struct LoudTenant {
    pub router: SocketAddr,
    pub quiet_shard: GroupId,
    pub notes_file: PathBuf,
    id: String,
    key: String,
    binary: PathBuf,
}

impl LoudTenant {
    /// Adds a tenant to the shard of the quiet tenant. A tenant that is to move there gets another
    /// shard.
    pub async fn add(ranch: &Ranch, load: LoudLoad, quiet: &str) -> Result<Self, HarnessError> {
        let cluster = ranch.cluster().await?;
        let ring = ShardRing::new(cluster.shards.iter().map(|shard| GroupId(shard.id)));
        let quiet_shard = ring.shard_for_new_tenant(quiet);
        let fits = |id: &String| {
            (ring.shard_for_new_tenant(id) == quiet_shard) != (load == LoudLoad::TenantMove)
                && cluster.tenants.iter().all(|known| known.id != *id)
        };
        let mut ids = (0..u16::MAX).map(|number| format!("{}-{number}", load.name()));
        let id = ids.find(fits).unwrap_or_default();
        Ok(Self {
            router: ranch.addr(),
            quiet_shard,
            notes_file: ranch.dir().join("notes.phext"),
            key: ranch.add_tenant_with(&id, QUOTA_MB, None).await?,
            id,
            binary: ranch.binary().to_owned(),
        })
    }

    pub fn client(&self) -> Client {
        Client::new(self.router, Some(&self.key)).with_limit(REQUEST_TIMEOUT)
    }

    /// A client with the admin key.
    pub fn admin(&self) -> Client {
        Client::new(self.router, Some(ADMIN_KEY))
    }

    /// The path of one of this tenant's resources for administrators.
    pub fn admin_target(&self, resource: &str) -> String {
        format!("/api/v2/admin/tenants/{}/{resource}", self.id)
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

    /// Stores `count` scrolls with texts of this size. `write` makes the operation for a number and
    /// a text.
    pub async fn store(
        &self,
        count: u32,
        bytes: usize,
        write: impl Fn(u32, &str) -> Value,
    ) -> Result<(), HarnessError> {
        let per_batch = (BATCH_BYTES_MAX / bytes).clamp(1, BATCH_SCROLLS_MAX);
        let texts = random_text(per_batch * bytes, b"0123456789abcdef");
        let texts = String::from_utf8_lossy(&texts);
        let batch = |first: u32| {
            let numbers = (first..count).zip((0..texts.len()).step_by(bytes));
            let ops: Vec<_> = numbers.map(|(n, at)| write(n, &texts[at..at + bytes])).collect();
            Request::batch(&ops, false)
        };
        self.send_all((0..count).step_by(per_batch).map(batch)).await
    }

    /// Sends requests, a few at a time, until each has succeeded.
    pub async fn send_all(
        &self,
        requests: impl Iterator<Item = Request>,
    ) -> Result<(), HarnessError> {
        let (mut requests, mut sending) = (requests.fuse(), JoinSet::new());
        loop {
            for request in requests.by_ref().take(STORING_MAX - sending.len()) {
                let mut client = self.client();
                sending.spawn(async move { insist(&mut client, &request).await });
            }
            let Some(sent) = sending.join_next().await else { return Ok(()) };
            sent.map_err(|error| HarnessError::io("storing data")(error.into()))??;
        }
    }
}

/// Repeats a request while the ranch is overloaded, and returns its successful response.
pub(super) async fn insist(
    client: &mut Client,
    request: &Request,
) -> Result<Response, HarnessError> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    loop {
        let response = request.send(client).await?;
        let (status, body) = (response.status, response.text());
        // Operations of a batch can fail one by one.
        let is_overloaded = matches!(status, 429 | 503 | 504) || body.contains("\"status\":5");
        if !is_overloaded && status < 300 && !body.contains("\"status\":4") {
            return Ok(response);
        }
        if !is_overloaded || Instant::now() >= deadline {
            let asked = request.target.clone();
            return Err(HarnessError::UnexpectedResponse { asked, status, body });
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// The same text in every run. It is random, so that compression does not make it small.
pub(super) fn random_text(bytes: usize, alphabet: &[u8]) -> Vec<u8> {
    let mut rng = fastrand::Rng::with_seed(1);
    (0..bytes).map(|_| alphabet[rng.usize(..alphabet.len())]).collect()
}
