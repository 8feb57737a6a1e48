//! Client for the backup endpoints of a ranch. It retries requests that fail for a while, because
//! of an election, a restart or overload.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, StatusCode};
use prost::Message;
use ranch_api::admin::{
    BackupInfo, BackupResult, BeginRestoreResponse, ExistingTenants, ExpectedTotals, ExportPiece,
    FinishRestoreResponse, ShardExport,
};
use ranch_http_client::{Call, ClientError, Http};
use ranch_proto::schema::RestoreTenant;
use serde::de::DeserializeOwned;

use crate::console::Console;

/// Pause between attempts: the first and the longest one. It doubles in between.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Retries that last longer than this are reported.
const NOTICE_MIN: Duration = Duration::from_secs(3);

/// Client with an admin key.
pub struct Api {
    http: Http,
    /// How long a request is retried.
    pub(crate) wait_max: Duration,
    pub(crate) console: Console,
}

impl Api {
    /// Creates a client that retries each request for `wait_max`.
    pub fn new(http: Http, wait_max: Duration, console: Console) -> Self {
        Self { http, wait_max, console }
    }

    /// Describes the ranch to back up.
    pub(crate) async fn info(&self) -> Result<BackupInfo, ClientError> {
        self.request_json(&call(Method::GET, "backup", "starting the backup")).await
    }

    /// Opens an export of a shard.
    pub(crate) async fn open(&self, shard: u32) -> Result<ShardExport, ClientError> {
        let what = format!("opening an export of shard {shard}");
        self.request_json(&call(Method::POST, &format!("backup/copies?shard={shard}"), &what)).await
    }

    /// Reads one piece of an export, without retries.
    pub(crate) async fn read_piece(
        &self,
        export: &ShardExport,
        number: u64,
    ) -> Result<ExportPiece, ClientError> {
        let what = format!("reading shard {}", export.shard);
        let path = format!("backup/copies/{}/{number}", export.name);
        self.http.ask_json(&call(Method::GET, &path, &what)).await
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
        self.http.ask_bytes(&call(Method::GET, &path, &what)).await
    }

    /// Closes an export. Its node closes it after some time in any case.
    pub(crate) async fn close(&self, export: &ShardExport) {
        let path = format!("backup/copies/{}", export.name);
        let _ = self.http.ask(&call(Method::DELETE, &path, "closing an export")).await;
    }

    /// Reads the records of tenants and keys.
    pub(crate) async fn records(&self) -> Result<Bytes, ClientError> {
        self.request_bytes(&call(Method::GET, "backup/records", "reading the tenants")).await
    }

    /// Reports the result of a run. A failure is reported without retries, since the ranch may be
    /// its cause.
    pub(crate) async fn report(&self, result: &BackupResult) -> Result<(), ClientError> {
        let what = "reporting the result of the backup";
        let mut call = call(Method::POST, "backup/result", what);
        call.headers.push(("content-type", "application/json".to_owned()));
        call.body =
            serde_json::to_vec(result).map_err(|error| self.http.unexpected(what, &error))?.into();
        let reported = match result.failure {
            Some(_) => self.http.ask_bytes(&call).await,
            None => self.request_bytes(&call).await,
        };
        match reported {
            // Routers of earlier versions do not have this endpoint.
            Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
            reported => reported.map(drop),
        }
    }

    /// Lists the tenants.
    pub(crate) async fn tenants(&self) -> Result<ExistingTenants, ClientError> {
        self.request_json(&call(Method::GET, "restore", "listing the tenants")).await
    }

    /// Purges a tenant. Returns whether that is finished.
    pub(crate) async fn purge(&self, tenant: &str) -> Result<bool, ClientError> {
        let what = format!("deleting tenant {tenant}");
        let path = format!("tenants/{tenant}?purge=true");
        let state: serde_json::Value =
            self.request_json(&call(Method::DELETE, &path, &what)).await?;
        Ok(state.get("status").and_then(serde_json::Value::as_str) == Some("purged"))
    }

    /// Starts to restore a tenant.
    pub(crate) async fn begin(
        &self,
        tenant: &str,
        request: &RestoreTenant,
    ) -> Result<BeginRestoreResponse, ClientError> {
        let what = format!("starting to restore tenant {tenant}");
        let mut call = call(Method::POST, "restore/tenants", &what);
        call.body = request.encode_to_vec().into();
        self.request_json(&call).await
    }

    /// Restores the scrolls of a chunk; `shared_paths` is that of the backup's records.
    pub(crate) async fn put(
        &self,
        tenant: &str,
        chunk: Bytes,
        shared_paths: bool,
    ) -> Result<(), ClientError> {
        let what = format!("restoring scrolls of tenant {tenant}");
        let query = if shared_paths { "?shared_paths=true" } else { "" };
        let path = format!("restore/tenants/{tenant}/scrolls{query}");
        let mut call = call(Method::POST, &path, &what);
        call.body = chunk;
        self.request_bytes(&call).await.map(drop)
    }

    /// Has the ranch verify a restored tenant, and activate it.
    pub(crate) async fn finish(
        &self,
        tenant: &str,
        expected: &ExpectedTotals,
    ) -> Result<FinishRestoreResponse, ClientError> {
        let what = format!("activating tenant {tenant}");
        let mut call = call(Method::POST, &format!("restore/tenants/{tenant}/finish"), &what);
        let body = serde_json::to_vec(expected);
        call.body = body.map_err(|error| self.http.unexpected(&what, &error))?.into();
        self.request_json(&call).await
    }

    async fn request_json<T: DeserializeOwned>(&self, call: &Call) -> Result<T, ClientError> {
        let body = self.request_bytes(call).await?;
        serde_json::from_slice(&body).map_err(|error| self.http.unexpected(&call.what, &error))
    }

    /// Returns the body of a successful response, with retries. All these requests may be repeated.
    async fn request_bytes(&self, call: &Call) -> Result<Bytes, ClientError> {
        let started = Instant::now();
        let (mut pause, mut reported) = (PAUSE.0, false);
        loop {
            match self.http.ask_bytes(call).await {
                Err(error) if error.is_transient() && started.elapsed() < self.wait_max => {
                    if !reported && started.elapsed() > NOTICE_MIN {
                        self.console.notice(&format!("{error}; retrying"));
                        reported = true;
                    }
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(PAUSE.1);
                }
                answer => return answer,
            }
        }
    }
}

fn call(method: Method, path: &str, what: &str) -> Call {
    let mut call = Call::new(method, format!("/api/v2/admin/{path}"), what.to_owned());
    call.headers.push(("accept", "application/json".to_owned()));
    call
}
