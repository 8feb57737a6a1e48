//! Objects in a bucket of Amazon S3 or a compatible server. `rusty-s3` signs the requests and
//! parses listings. This module sends the requests, with exponential backoff and jitter.

mod access;
mod at_rest;
mod lease;
mod response;
mod role;
mod server;
mod settings;
mod versions;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{Method, StatusCode};
use md5::{Digest, Md5};
use ranch_http_client::Call;
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Bucket, Credentials, S3Action};

pub use access::S3Access;
pub use lease::{LOCKS, Lease};
pub use settings::S3Location;

use super::{FORMAT_FILE, Object};
use crate::console::Console;
use crate::error::BackupError;
use at_rest::Encryption;
use response::Response;
use role::Role;
use server::{Failure, FailureKind, Server};
use settings::{Identity, Settings};

/// Validity of a signature. S3 tolerates the same amount of clock skew.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);
/// Maximum time for retries of a request that may fail although the server works: the read of one
/// object, or the lock of a reader.
const BRIEF_PATIENCE: Duration = Duration::from_secs(3);
/// Minimum bytes of a credential that messages hide. A shorter one would match parts of words.
const HIDDEN_BYTES_MIN: usize = 6;
/// The XML namespace of Amazon S3.
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

pub struct S3 {
    location: S3Location,
    bucket: Bucket,
    signer: Signer,
    server: Server,
    /// How long a request is retried.
    patience: Duration,
    console: Console,
    /// Whether a removal has shown that the provider keeps versions without being asked to.
    keeps_versions: AtomicBool,
    /// Whether the repository encrypts its objects itself.
    has_key: bool,
    /// Unset until a write has [shown](at_rest) what the server does.
    encryption: OnceLock<Encryption>,
}

/// The source of the credentials that sign requests.
enum Signer {
    Keys(Credentials),
    Role(Arc<Role>),
}

impl S3 {
    pub fn new(
        location: &S3Location,
        patience: Duration,
        console: Console,
    ) -> Result<Self, BackupError> {
        let settings = location.settings(access::environment)?;
        Self::with_settings(location, settings, patience, console)
    }

    fn with_settings(
        location: &S3Location,
        Settings { bucket, endpoint, identity, trust }: Settings,
        patience: Duration,
        console: Console,
    ) -> Result<Self, BackupError> {
        let signer = match identity {
            Identity::Keys(credentials) => Signer::Keys(credentials),
            Identity::Role { endpoint, path, issuer } => {
                Signer::Role(Role::new(Server::new(endpoint, &trust, console)?, path, issuer))
            }
        };
        let server = Server::new(endpoint, &trust, console)?;
        let (location, keeps_versions) = (location.clone(), AtomicBool::new(false));
        Ok(Self {
            location,
            bucket,
            signer,
            server,
            patience,
            console,
            keeps_versions,
            has_key: false,
            encryption: OnceLock::new(),
        })
    }

    #[must_use]
    pub fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { server: self.server.with_idle_timeout(idle_timeout), ..self }
    }

    #[must_use]
    pub fn with_key(self, has_key: bool) -> Self {
        Self { has_key, ..self }
    }

    pub fn path_of(&self, key: &str) -> PathBuf {
        format!("{}{key}", self.location).trim_end_matches('/').into()
    }

    /// Fails with [`BackupError::Unreadable`] if the server serves another object, but not `key`.
    pub async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let is_other_served = async |patience| {
            self.read(FORMAT_FILE, patience).await.is_ok_and(|other| other.status.is_success())
        };
        let is_failure = |result: &Result<Response, BackupError>| {
            !result.as_ref().is_ok_and(|response| {
                response.status.is_success()
                    || response.is_missing_key()
                    || response.is_throttling()
            })
        };
        let has_other = key != FORMAT_FILE;
        let patience = if has_other { self.brief_patience() } else { self.patience };
        let mut result = self.read(key, patience).await;
        let mut is_unreadable = false;
        // The first read of the other object waits until an outage has ended. The second one shows
        // that no new outage has begun.
        if has_other && is_failure(&result) && is_other_served(self.patience).await {
            result = self.read(key, patience).await;
            is_unreadable = is_failure(&result) && is_other_served(Duration::ZERO).await;
        }
        if result.as_ref().is_ok_and(Response::is_missing_key) {
            if !has_other {
                // Only a listing tells an empty prefix from an endpoint that includes the bucket.
                self.pages(&format!("{LOCKS}/"), true).await?;
            }
            return Ok(None);
        }
        match result.and_then(|response| self.successful("read", key, response)) {
            Err(BackupError::S3 { path, reason, .. }) if is_unreadable => {
                Err(BackupError::Unreadable { path, reason })
            }
            result => result.map(|response| Some(response.body)),
        }
    }

    async fn read(&self, key: &str, patience: Duration) -> Result<Response, BackupError> {
        let object = self.object(key);
        let sign =
            |by: &Credentials| signed(Method::GET, &self.bucket.get_object(Some(by), &object));
        self.send_for(patience, "read", key, sign).await
    }

    fn brief_patience(&self) -> Duration {
        self.patience.min(BRIEF_PATIENCE)
    }

    /// Returns the stamp of the new object.
    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<u64, BackupError> {
        let response = self.write(self.patience, key, &bytes, false).await?;
        let response = self.successful("write", key, response)?;
        Ok(stamp(response.header("etag").unwrap_or_default(), bytes.len() as u64))
    }

    pub async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, BackupError> {
        let response = self.write(self.patience, key, &bytes, true).await?;
        match response.status {
            // The existing object may come from an earlier attempt whose response was lost.
            StatusCode::PRECONDITION_FAILED => {
                Ok(self.get(key).await?.is_some_and(|found| found == bytes))
            }
            // The server may not know the condition. Any other cause fails the second request too.
            StatusCode::NOT_IMPLEMENTED | StatusCode::BAD_REQUEST => {
                self.put(key, bytes).await.map(|_| true)
            }
            _ => self.successful("write", key, response).map(|_| true),
        }
    }

    pub async fn remove(&self, key: &str) -> Result<(), BackupError> {
        let response = self.send("remove", key, |by| self.remove_call(by, key)).await?;
        self.keeps_versions.fetch_or(versions::is_from_b2(&response), Relaxed);
        if response.is_missing_key() {
            return Ok(());
        }
        self.successful("remove", key, response).map(drop)
    }

    pub async fn list(&self, folder: &str) -> Result<Vec<Object>, BackupError> {
        let pages = self.pages(&format!("{folder}/"), false).await?;
        let objects = pages.into_iter().flat_map(|page| page.contents).filter_map(|listed| {
            let key = listed.key.strip_prefix(&self.location.prefix)?.to_owned();
            let bytes = listed.size.unwrap_or(0);
            let modified = || listed.last_modified.map_or_default(|time| time.to_string());
            let version = listed.etag.unwrap_or_else(modified);
            Some(Object { key, bytes, stamp: stamp(&version, bytes) })
        });
        Ok(objects.collect())
    }

    pub async fn top_level(&self) -> Result<Vec<String>, BackupError> {
        let keys = self.pages("", true).await?.into_iter().flat_map(|page| {
            let folders = page.common_prefixes.into_iter().map(|folder| folder.prefix);
            page.contents.into_iter().map(|listed| listed.key).chain(folders)
        });
        let names = keys.filter_map(|key| {
            Some(key.strip_prefix(&self.location.prefix)?.trim_end_matches('/').to_owned())
        });
        // The web consoles of S3 servers create a folder as an empty object with the key of the
        // prefix.
        Ok(names.filter(|name| !name.is_empty()).collect())
    }

    /// All pages of a listing. A page may be short or empty although more follow.
    async fn pages(
        &self,
        folder: &str,
        one_level: bool,
    ) -> Result<Vec<ListObjectsV2Response>, BackupError> {
        let (mut pages, mut token) = (Vec::new(), None::<String>);
        loop {
            let sign = |by: &Credentials| {
                let mut action = self.bucket.list_objects_v2(Some(by));
                action.with_prefix(self.object(folder));
                if one_level {
                    action.with_delimiter("/");
                }
                if let Some(token) = token.clone() {
                    action.with_continuation_token(token);
                }
                signed(Method::GET, &action)
            };
            let response = self.send("list", folder, sign).await?;
            let body = self.successful("list", folder, response)?.body;
            let page = ListObjectsV2::parse_response(&normalize(&String::from_utf8_lossy(&body)));
            let mut page = page.map_err(|error| {
                self.error("list", folder, format!("the response is not a listing of S3 ({error})"))
            })?;
            let next = page.next_continuation_token.take();
            pages.push(page);
            if next.is_none() {
                return Ok(pages);
            }
            if next == token {
                return Err(self.error("list", folder, "the server repeats a page".to_owned()));
            }
            token = next;
        }
    }

    fn object(&self, key: &str) -> String {
        format!("{}{key}", self.location.prefix)
    }

    fn put_call(&self, by: &Credentials, key: &str, bytes: &Bytes, only_if_absent: bool) -> Call {
        let object = self.object(key);
        let asks_to_encrypt = self.encryption.get() == Some(&Encryption::Requested);
        let headers = at_rest::put_headers(only_if_absent, asks_to_encrypt);
        with_body(self.bucket.put_object(Some(by), &object), bytes, headers)
    }

    fn remove_call(&self, by: &Credentials, key: &str) -> Call {
        let object = self.object(key);
        signed(Method::DELETE, &self.bucket.delete_object(Some(by), &object))
    }

    async fn send(
        &self,
        action: &'static str,
        key: &str,
        sign: impl Fn(&Credentials) -> Call,
    ) -> Result<Response, BackupError> {
        self.send_for(self.patience, action, key, sign).await
    }

    /// Sends a request until it gets a response that a retry would not change, or `patience` ends.
    /// `sign` creates the request for each attempt, because signatures and credentials expire.
    async fn send_for(
        &self,
        patience: Duration,
        action: &'static str,
        key: &str,
        sign: impl Fn(&Credentials) -> Call,
    ) -> Result<Response, BackupError> {
        let mut outage = self.server.outage();
        outage.patience = patience;
        loop {
            let (reason, response) = match self.attempt(&sign).await {
                Ok(response) if response.is_transient() => {
                    (self.describe(&response, action), Some(response))
                }
                Ok(response) => return Ok(response),
                Err(Failure { reason, kind: FailureKind::Lasting }) => {
                    return Err(self.error(action, key, reason));
                }
                Err(Failure { reason, kind }) => {
                    if kind == FailureKind::BrokenTransfer {
                        outage.count_broken_transfer();
                    }
                    (reason, None)
                }
            };
            let error = self.error(action, key, reason);
            if response.as_ref().is_some_and(Response::is_throttling) {
                outage.patience = self.patience;
            }
            let requested_pause = response.as_ref().map_or(Duration::ZERO, Response::retry_after);
            if !outage.wait(&error.to_string(), requested_pause).await {
                return response.ok_or(error);
            }
        }
    }

    /// Sends a request. If the server rejects the credentials of a role as expired, sends it once
    /// more with new ones.
    async fn attempt(&self, sign: impl Fn(&Credentials) -> Call) -> Result<Response, Failure> {
        let role = match &self.signer {
            Signer::Keys(credentials) => return self.server.send(&sign(credentials)).await,
            Signer::Role(role) => role,
        };
        let credentials = role.credentials().await?;
        let response = self.server.send(&sign(&credentials)).await?;
        if !response.has_expired_credentials() {
            return Ok(response);
        }
        role.discard(&credentials);
        let credentials = role.credentials().await?;
        self.server.send(&sign(&credentials)).await
    }

    fn successful(
        &self,
        action: &'static str,
        key: &str,
        response: Response,
    ) -> Result<Response, BackupError> {
        if response.status.is_success() {
            return Ok(response);
        }
        let (path, reason) = (self.path_of(key), self.describe(&response, action));
        Err(BackupError::S3 { action, path, reason, status: Some(response.status) })
    }

    fn error(&self, action: &'static str, key: &str, reason: String) -> BackupError {
        BackupError::S3 { action, path: self.path_of(key), reason, status: None }
    }

    fn describe(&self, response: &Response, action: &str) -> String {
        let Signer::Keys(keys) = &self.signer else {
            return response.describe(action, "the permissions of the role,");
        };
        let check = "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, their permissions,";
        // Some servers quote the credentials, and the text goes into logs and the status.
        let secrets = [Some(keys.secret()), Some(keys.key()), keys.token()].into_iter().flatten();
        secrets
            .filter(|secret| secret.len() >= HIDDEN_BYTES_MIN)
            .fold(response.describe(action, check), |text, secret| text.replace(secret, "[hidden]"))
    }
}

fn signed<'a>(method: Method, action: &impl S3Action<'a>) -> Call {
    let url = action.sign(SIGNATURE_LIFETIME);
    let path = format!("{}?{}", url.path(), url.query().unwrap_or_default());
    Call::new(method, path, String::new())
}

fn with_body<'a>(
    mut action: impl S3Action<'a>,
    bytes: &Bytes,
    mut headers: Vec<(&'static str, String)>,
) -> Call {
    // Object Lock requires a checksum. Servers that do not know the newer `x-amz-checksum-…`
    // ignore them silently.
    headers.push(("content-md5", BASE64_STANDARD.encode(Md5::digest(bytes))));
    for (name, value) in &headers {
        action.headers_mut().insert(*name, value.clone());
    }
    Call { headers, body: bytes.clone(), ..signed(Method::PUT, &action) }
}

/// Puts a listing into Amazon's namespace, the only one that the parser accepts. Google has its
/// own, and some servers have none. Also hides unused elements that the parser could reject.
fn normalize(listing: &str) -> String {
    let mut parts = listing.split("xmlns=");
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.filter_map(|part| part.splitn(3, ['"', '\'']).nth(2)));
    for tag in ["<Owner", "</Owner", "<MaxKeys", "</MaxKeys"] {
        text = text.replace(tag, &format!("{tag}Unused"));
    }
    text.replacen("<ListBucketResult", &format!("<ListBucketResult xmlns=\"{NAMESPACE}\""), 1)
}

/// `version` is an entity tag, which servers send with or without quotes.
fn stamp(version: &str, bytes: u64) -> u64 {
    let hash = blake3::hash(version.trim_matches('"').as_bytes());
    hash.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes) ^ bytes
}

#[cfg(test)]
mod tests;
