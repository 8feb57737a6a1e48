//! Client for the backup endpoints of a ranch. It retries requests for a while if they fail because
//! of an election, a restart or overload.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use prost::Message;
use ranch_api::admin::{
    BackupClaim, BackupInfo, BackupRepository, BackupResult, BackupTrigger, BeginRestoreResponse,
    ExistingTenants, ExpectedTotals, ExportPiece, ExportPieces, ExportedTenant, ExportedTenants,
    FinishRestoreResponse, LastBackup, SecretChange, SecretValue, ShardExport, TenantGroup,
};
use ranch_http_client::api::{PhextClient, admin};
use ranch_http_client::{Attempts, Call, ClientError, Http};
use ranch_proto::backup::Digest;
use ranch_proto::hex;
use ranch_proto::schema::{ExportBase, RecordPiece, RecordPieces, RestoreTenant};

use crate::console::Console;
use crate::names;
use crate::node_disks::NodeDisks;
use crate::source::parse_time;

/// Client with an admin key.
pub struct Api {
    http: Http,
    /// For requests whose callers open another export after a failure, or give up.
    once: Http,
    /// How long a request is retried.
    pub(crate) wait_max: Duration,
    pub(crate) console: Console,
    /// Pieces of the records that need not be downloaded, see [`crate::records`].
    pub(crate) record_pieces: Mutex<HashMap<Digest, Bytes>>,
    /// The repository that results are about, and what has started the run.
    pub(crate) subject: Option<(String, Option<BackupTrigger>)>,
    /// The machine that a scheduled run's failure names.
    pub(crate) machine: Option<String>,
    /// Whether only a change of access has made the run due.
    pub(crate) is_extra_run: bool,
    /// The disks on which a backup would be lost with a node.
    pub node_disks: NodeDisks,
}

impl Api {
    /// Creates a client that retries each request for `wait_max`.
    pub fn new(http: Http, wait_max: Duration, console: Console) -> Self {
        let http = http.with_patience(wait_max).with_notices(console.print_notice);
        Self {
            once: http.without_retries(),
            http,
            wait_max,
            console,
            record_pieces: <_>::default(),
            subject: None,
            machine: None,
            is_extra_run: false,
            node_disks: NodeDisks::default(),
        }
    }

    /// A client for one run, whose result counts towards this repository's health.
    #[must_use]
    pub fn for_repository(&self, name: &str, trigger: Option<BackupTrigger>) -> Self {
        let subject = Some((name.to_owned(), trigger));
        let node_disks = self.node_disks.clone();
        Self { subject, node_disks, ..Self::new(self.http.clone(), self.wait_max, self.console) }
    }

    /// Describes the ranch to back up.
    pub(crate) async fn info(&self) -> Result<BackupInfo, ClientError> {
        self.http.ask_json(&call(Method::GET, "backup", "starting the backup")).await
    }

    /// As [`Api::info`], for the id of the ranch and its unfinished restores.
    pub(crate) async fn restores(&self) -> Result<BackupInfo, ClientError> {
        self.http.ask_json(&call(Method::GET, "backup", "listing unfinished restores")).await
    }

    /// The time of the ranch, in milliseconds since the Unix epoch.
    pub(crate) async fn now_ms(&self) -> Result<u64, ClientError> {
        let what = "reading the time of the ranch";
        let info: BackupInfo = self.http.ask_json(&call(Method::GET, "backup", what)).await?;
        let malformed = || self.http.malformed(what, format!("{:?} is not a time", info.now));
        parse_time(&info.now).ok_or_else(malformed)
    }

    pub(crate) async fn forbid_child_keys(&self) -> Result<(), ClientError> {
        let call = call(Method::PATCH, "cluster", "turning off child keys");
        let call = call.with_json(&serde_json::json!({"child_keys": false}));
        self.http.ask_bytes(&call).await.map(drop)
    }

    /// Does nothing if the key has already ended, for example with its parent.
    pub(crate) async fn revoke(&self, tenant: &str, key_id: &str) -> Result<(), ClientError> {
        match admin::revoke_key(&self.http, Some(tenant), key_id).await {
            Err(error) if error.is_not_found() => Ok(()),
            response => response.map(drop),
        }
    }

    pub(crate) async fn disable(&self, tenant: &str) -> Result<(), ClientError> {
        let what = format!("disabling tenant {tenant}");
        self.http
            .ask_bytes(&call(Method::DELETE, &format!("tenants/{tenant}"), &what))
            .await
            .map(drop)
    }

    /// Clears the mark that the recovery at `recovered_ms` has left on a tenant.
    pub(crate) async fn clear_loss(
        &self,
        tenant: &str,
        recovered_ms: u64,
    ) -> Result<(), ClientError> {
        let what = format!("clearing the mark of the loss of tenant {tenant}");
        let path = format!("tenants/{tenant}/loss?recovered_ms={recovered_ms}");
        self.http.ask_bytes(&call(Method::DELETE, &path, &what)).await.map(drop)
    }

    /// Records that a restore in place begins from the backup with this digest, or has ended. Does
    /// nothing if the tenant is gone.
    pub(crate) async fn record_in_place(
        &self,
        tenant: &str,
        backup: Option<&Digest>,
    ) -> Result<(), ClientError> {
        let what = format!("recording the restore of tenant {tenant}");
        let path = format!("restore/tenants/{tenant}/in-place");
        let call = match backup.map(|digest| hex::encode(digest)) {
            Some(digest) => call(Method::POST, &format!("{path}?backup={digest}"), &what),
            None => call(Method::DELETE, &path, &what),
        };
        match self.http.ask_bytes(&call).await {
            Err(error) if error.is_conflict() || error.is_not_found() => Ok(()),
            response => response.map(drop),
        }
    }

    /// Opens an export of a shard, with slices.
    pub(crate) async fn open(&self, shard: u32) -> Result<ShardExport, ClientError> {
        let what = format!("opening an export of shard {shard}");
        let call = call(Method::POST, &format!("backup/copies?shard={shard}"), &what);
        self.http.ask_json(&Call { changes: false, ..call.with("slices", true) }).await
    }

    /// Lists the tenants of an export, or their groups if it has many tenants.
    pub(crate) async fn exported_groups(
        &self,
        export: &ShardExport,
    ) -> Result<(Vec<ExportedTenant>, Vec<TenantGroup>), ClientError> {
        let (mut tenants, mut groups) = (Vec::new(), Vec::<TenantGroup>::new());
        loop {
            let grouped: usize = groups.iter().map(|group| group.tenants as usize).sum();
            let call = listing_call(export, tenants.len() + grouped);
            let page: ExportedTenants = self.once.ask_json(&call.with("groups", true)).await?;
            tenants.extend(page.tenants);
            groups.extend(page.groups);
            if !page.more {
                return Ok((tenants, groups));
            }
        }
    }

    /// Lists the tenants at these positions of an export, as far as they exist.
    pub(crate) async fn exported_tenants(
        &self,
        export: &ShardExport,
        positions: Range<usize>,
    ) -> Result<Vec<ExportedTenant>, ClientError> {
        let mut all = Vec::new();
        loop {
            let call = listing_call(export, positions.start + all.len());
            let call = call.with("limit", positions.len() - all.len());
            let ExportedTenants { tenants, more, .. } = self.once.ask_json(&call).await?;
            all.extend(tenants);
            if !more || all.len() >= positions.len() {
                all.truncate(positions.len());
                return Ok(all);
            }
        }
    }

    /// Limits an export to the tenants at these positions in its list.
    pub(crate) async fn select(
        &self,
        export: &ShardExport,
        positions: &[usize],
    ) -> Result<(), ClientError> {
        let mut bits = vec![0_u8; positions.iter().max().map_or(0, |last| last / 8 + 1)];
        for position in positions {
            bits[position / 8] |= 1 << (position % 8);
        }
        let what = format!("selecting tenants of shard {}", export.shard);
        let call = call(Method::POST, &format!("backup/copies/{}/tenants", export.name), &what);
        self.once.ask_bytes(&call.with_body(bits)).await.map(drop)
    }

    /// Offers an export the chunks of a tenant in an earlier backup. The export may ignore them.
    pub(crate) async fn offer(
        &self,
        export: &ShardExport,
        base: &ExportBase,
    ) -> Result<(), ClientError> {
        let what = format!("offering earlier chunks to shard {}", export.shard);
        let call = call(Method::POST, &format!("backup/copies/{}/bases", export.name), &what);
        match self.once.ask_bytes(&call.with_body(base.encode_to_vec())).await {
            // A proxy limits the size of requests.
            Err(error) if error.is_too_large() => Ok(()),
            response => response.map(drop),
        }
    }

    /// Reads one piece of an export, and its bytes if it is a chunk of scrolls.
    pub(crate) async fn piece_with_bytes(
        &self,
        export: &ShardExport,
        number: u64,
    ) -> Result<(ExportPiece, Bytes), ClientError> {
        self.with_retries(async || {
            let piece: ExportPiece = self.once.ask_json(&piece_call(export, number)).await?;
            let is_chunk = matches!(piece, ExportPiece::Chunk { is_slice: false, .. });
            let bytes =
                if is_chunk { self.bytes(export, number, None).await? } else { Bytes::new() };
            Ok((piece, bytes))
        })
        .await
    }

    /// Repeats requests for an export, for a caller that does not open another one instead.
    pub(crate) async fn with_retries<T>(
        &self,
        request: impl AsyncFn() -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut attempts = Attempts::new(&self.http, &Call::get("", ""));
        loop {
            let error = match request().await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            attempts.retry(error).await?;
        }
    }

    /// Reads one piece of an export, or perhaps a batch of them, without retries.
    pub(crate) async fn read_pieces(
        &self,
        export: &ShardExport,
        number: u64,
        allows_batch: bool,
    ) -> Result<Vec<ExportPiece>, ClientError> {
        let call = piece_call(export, number).with_some("batch", allows_batch.then_some(true));
        Ok(match self.once.ask_json::<ExportPieces>(&call).await? {
            ExportPieces::Batch { batch } => batch,
            ExportPieces::One(piece) => vec![piece],
        })
    }

    /// Reads the bytes of a chunk, or a `part` of them given by offset and length, without retries.
    pub(crate) async fn bytes(
        &self,
        export: &ShardExport,
        number: u64,
        part: Option<(u64, u64)>,
    ) -> Result<Bytes, ClientError> {
        let what = format!("reading shard {}", export.shard);
        let query = part.map(|(offset, length)| format!("?offset={offset}&length={length}"));
        let query = query.unwrap_or_default();
        let path = format!("backup/copies/{}/{number}/bytes{query}", export.name);
        self.once.ask_bytes(&call(Method::GET, &path, &what)).await
    }

    /// Closes an export. Errors do not matter, because the node also closes idle exports.
    pub(crate) async fn close(&self, export: &ShardExport) {
        let path = format!("backup/copies/{}", export.name);
        let _ = self.once.ask(&call(Method::DELETE, &path, "closing an export")).await;
    }

    /// Lists the pieces of the records, with about `bytes` of those that are not `known`.
    pub(crate) async fn records(
        &self,
        known: &[u8],
        bytes: usize,
    ) -> Result<Vec<RecordPiece>, ClientError> {
        let call = call(Method::GET, "backup/records", "reading the tenants").with("bytes", bytes);
        let call = call.with_some("known", (!known.is_empty()).then(|| hex::encode(known)));
        match RecordPieces::decode(self.http.ask_bytes(&call).await?) {
            // Even a cluster without tenants has a piece, so these are the whole records.
            Ok(listed) if listed.pieces.is_empty() => {
                Err(ClientError::Unsupported { what: call.what })
            }
            Ok(listed) => Ok(listed.pieces),
            Err(error) => Err(self.http.malformed(&call.what, error.to_string())),
        }
    }

    /// Reports the result of a run. A failed run is reported without retries, because an
    /// unavailable ranch may have caused it.
    pub(crate) async fn report(&self, result: &BackupResult) -> Result<(), ClientError> {
        let call = call(Method::POST, "backup/result", "reporting the result of the backup");
        let http = if result.failure.is_some() { &self.once } else { &self.http };
        let mut result = result.clone();
        if let Some((name, trigger)) = self.subject.clone() {
            let known = self.once.ask_json::<LastBackup>(&repositories_call()).await;
            let name = names::among(&known.map_or_default(|it| it.repositories), name).await;
            // A failed run has no id, and its directory may hang.
            result.on_node_disk = result.repository_id.is_some() && self.node_disks.hold(&name);
            (result.repository, result.trigger) = (Some(name), trigger);
        }
        if let (Some(machine), Some(failure)) = (&self.machine, &mut result.failure) {
            *failure = format!("on {machine}: {failure}");
        }
        while let Err(error) = http.ask_bytes(&call.clone().with_json(&result)).await {
            let is_invalid =
                matches!(error, ClientError::Refused { status: StatusCode::BAD_REQUEST, .. });
            // The id's file may be damaged, and a path may be no valid name.
            let omitted = result.repository_id.take().or_else(|| result.repository.take());
            omitted.filter(|_| is_invalid).ok_or(error)?;
        }
        Ok(())
    }

    pub(crate) async fn last_backup(&self) -> Result<LastBackup, ClientError> {
        self.http.ask_json(&repositories_call()).await
    }

    /// The repositories that the ranch knows.
    pub(crate) async fn repositories(&self) -> Result<Vec<BackupRepository>, ClientError> {
        Ok(self.last_backup().await?.repositories)
    }

    pub(crate) async fn set_schedule(
        &self,
        name: &str,
        machine: &str,
        every_s: u64,
    ) -> Result<(), ClientError> {
        let call = call(Method::PUT, "backup/schedule", "scheduling backups");
        let call = call.with("repository", name).with("machine", machine).with("every_s", every_s);
        self.http.ask_bytes(&call).await.map(drop)
    }

    pub(crate) async fn forget(&self, name: &str) -> Result<(), ClientError> {
        let call = call(Method::DELETE, "backup/schedule", "forgetting the repository");
        self.http.ask_bytes(&call.with("repository", name)).await.map(drop)
    }

    /// Whether a scheduled run is due, and this machine takes it.
    pub(crate) async fn claim(
        &self,
        name: &str,
        machine: &str,
    ) -> Result<BackupClaim, ClientError> {
        let call = call(Method::POST, "backup/claims", "claiming a scheduled backup");
        let call = call.with("repository", name).with("machine", machine);
        self.http.ask_json(&call).await
    }

    pub(crate) async fn secret(&self, name: &str) -> Result<SecretValue, ClientError> {
        admin::secret(&self.http, name, false).await
    }

    /// An empty value removes the setting.
    pub(crate) async fn set_secret(&self, name: &str, value: String) -> Result<(), ClientError> {
        let change = SecretChange { value, if_revision: None };
        admin::set_secret(&self.http, name, &change).await.map(drop)
    }

    /// Lists the tenants.
    pub(crate) async fn tenants(&self) -> Result<ExistingTenants, ClientError> {
        let call = call(Method::GET, "restore", "listing the tenants");
        let call = call.with("limit", admin::PAGE_TENANTS);
        let mut all: ExistingTenants = self.http.ask_json(&call).await?;
        while let Some(after) = all.next.take() {
            let page: ExistingTenants =
                self.http.ask_json(&call.clone().with("after", after)).await?;
            all.tenants.extend(page.tenants);
            all.next = page.next;
        }
        Ok(all)
    }

    /// Purges a tenant. Returns whether that is finished.
    pub(crate) async fn purge(&self, tenant: &str) -> Result<bool, ClientError> {
        match self.http.ask_json::<serde_json::Value>(&admin::purge_call(tenant)).await {
            // The response to an earlier attempt was lost.
            Err(error) if error.is_not_found() => Ok(true),
            state => Ok(state?["status"] == "purged"),
        }
    }

    /// Starts to restore a tenant.
    pub(crate) async fn begin(
        &self,
        tenant: &str,
        request: &RestoreTenant,
    ) -> Result<BeginRestoreResponse, ClientError> {
        let what = format!("starting to restore tenant {tenant}");
        let call = call(Method::POST, "restore/tenants", &what).with_body(request.encode_to_vec());
        self.http.ask_json(&call).await
    }

    /// Tells the ranch of keys that have ended.
    pub(crate) async fn record_ends(&self, request: &RestoreTenant) -> Result<(), ClientError> {
        let call = call(Method::POST, "restore/tenants", "recording ended keys");
        self.http.ask_bytes(&call.with_body(request.encode_to_vec())).await.map(drop)
    }

    /// Restores the scrolls of a chunk, without retries. `shared_paths` comes from the backup's
    /// records.
    pub(crate) async fn put(
        &self,
        tenant: &str,
        chunk: Bytes,
        shared_paths: bool,
    ) -> Result<(), ClientError> {
        let call = put_call(tenant).with_some("shared_paths", shared_paths.then_some(true));
        self.once.ask_bytes(&call.with_body(chunk)).await.map(drop)
    }

    /// The retry policy for [`Api::put`].
    pub(crate) fn put_attempts(&self, tenant: &str) -> Attempts<'_> {
        Attempts::new(&self.http, &put_call(tenant))
    }

    /// Adds bytes to an upload of `size` bytes, which a scroll of a later chunk adopts.
    pub(crate) async fn put_slice(
        &self,
        tenant: &str,
        upload: &str,
        size: u64,
        offset: u64,
        bytes: Bytes,
    ) -> Result<(), ClientError> {
        let what = format!("restoring a large scroll of tenant {tenant}");
        let call = call(Method::POST, &format!("restore/tenants/{tenant}/slices"), &what);
        let call = call.with("upload", upload).with("size", size).with("offset", offset);
        self.http.ask_bytes(&call.with_body(bytes)).await.map(drop)
    }

    /// Asks the ranch to verify a restored tenant and to enable it.
    pub(crate) async fn finish(
        &self,
        tenant: &str,
        expected: &ExpectedTotals,
    ) -> Result<FinishRestoreResponse, ClientError> {
        let what = format!("activating tenant {tenant}");
        let call = call(Method::POST, &format!("restore/tenants/{tenant}/finish"), &what);
        self.http.ask_json(&call.with_json(expected)).await
    }

    /// A client for the scrolls of a tenant.
    pub(crate) fn scrolls(&self, tenant: &str) -> PhextClient {
        PhextClient { http: self.http.clone(), phext: None, tenant: Some(tenant.to_owned()) }
    }
}

fn piece_call(export: &ShardExport, number: u64) -> Call {
    let what = format!("reading shard {}", export.shard);
    call(Method::GET, &format!("backup/copies/{}/{number}", export.name), &what)
}

fn listing_call(export: &ShardExport, offset: usize) -> Call {
    let what = format!("listing the tenants of shard {}", export.shard);
    call(Method::GET, &format!("backup/copies/{}/tenants?offset={offset}", export.name), &what)
}

fn repositories_call() -> Call {
    call(Method::GET, "backup/result", "listing the backup repositories")
}

fn put_call(tenant: &str) -> Call {
    let what = format!("restoring scrolls of tenant {tenant}");
    call(Method::POST, &format!("restore/tenants/{tenant}/scrolls"), &what)
}

fn call(method: Method, path: &str, what: &str) -> Call {
    let call = Call::new(method, format!("/api/v2/admin/{path}"), what.to_owned());
    call.with_header("accept", "application/json")
}
