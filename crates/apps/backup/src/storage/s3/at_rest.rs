//! Makes the server encrypt objects if the repository has no key, or if the bucket demands it.
//!
//! A writer's lock, which has no data, shows what the server does. A request for encryption would
//! override the bucket's own choice of a key, so only a bucket that has stored the lock in plain,
//! or has denied a write, gets one. Servers that cannot encrypt refuse or ignore it.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use rusty_s3::Credentials;

use super::response::Response;
use super::{S3, with_body};
use crate::error::BackupError;

const HEADER: &str = "x-amz-server-side-encryption";

/// What protects the objects that this process writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Encryption {
    /// The repository's key, or the bucket's own setting.
    Given,
    /// The server, if each write asks for that.
    Requested,
    Absent,
}

impl S3 {
    /// Stores a writer's lock. The first one decides whether later writes ask for encryption.
    pub(super) async fn put_lock(&self, key: &str, bytes: Bytes) -> Result<(), BackupError> {
        let response = self.write(self.patience, key, &bytes, false).await?;
        let response = self.successful("write", key, response)?;
        if self.has_key
            || is_encrypted(&response)
            || always_encrypts(self.bucket.base_url().domain())
        {
            self.encryption.get_or_init(|| Encryption::Given);
        } else if self.encryption.get().is_none()
            && self.try_encryption(key, &bytes, false).await.is_none()
        {
            self.encryption.get_or_init(|| Encryption::Absent);
            self.console.notice(&format!(
                "the backups in {} are not encrypted, because the server cannot do that; to \
                 protect them, start a new repository with --encryption-key-file",
                self.path_of("").display()
            ));
        }
        Ok(())
    }

    pub fn is_unencrypted(&self) -> bool {
        self.encryption.get() == Some(&Encryption::Absent)
    }

    /// Sends an object. A bucket's policy may deny writes that do not ask for encryption.
    pub(super) async fn write(
        &self,
        patience: Duration,
        key: &str,
        bytes: &Bytes,
        only_if_absent: bool,
    ) -> Result<Response, BackupError> {
        let sign = |by: &Credentials| self.put_call(by, key, bytes, only_if_absent);
        let is_undecided = self.encryption.get().is_none();
        let response = self.send_for(patience, "write", key, sign).await?;
        if is_undecided && response.status == StatusCode::FORBIDDEN {
            return Ok(self.try_encryption(key, bytes, only_if_absent).await.unwrap_or(response));
        }
        Ok(response)
    }

    /// Asks for encryption. If the server grants it, all later writes ask too.
    async fn try_encryption(
        &self,
        key: &str,
        bytes: &Bytes,
        only_if_absent: bool,
    ) -> Option<Response> {
        let object = self.object(key);
        let sign = |by: &Credentials| {
            let headers = put_headers(only_if_absent, true);
            with_body(self.bucket.put_object(Some(by), &object), bytes, headers)
        };
        let response = self.send_for(self.brief_patience(), "write", key, sign).await;
        let response = response.ok().filter(is_encrypted)?;
        self.encryption.get_or_init(|| Encryption::Requested);
        Some(response)
    }
}

pub fn put_headers(only_if_absent: bool, asks_to_encrypt: bool) -> Vec<(&'static str, String)> {
    let condition = only_if_absent.then(|| ("if-none-match", "*".to_owned()));
    condition.into_iter().chain(asks_to_encrypt.then(|| (HEADER, "AES256".to_owned()))).collect()
}

/// Cloudflare R2 encrypts every object, but does not implement the header. Only the host name
/// identifies it, because any other server may be behind Cloudflare's proxy.
fn always_encrypts(host: Option<&str>) -> bool {
    host.is_some_and(|host| host.trim_end_matches('.').ends_with(".r2.cloudflarestorage.com"))
}

fn is_encrypted(response: &Response) -> bool {
    response.status.is_success() && response.header(HEADER).is_some()
}
