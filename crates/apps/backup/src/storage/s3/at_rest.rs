//! Makes the server encrypt the objects of a repository that has no key.
//!
//! A writer's lock, which has no data, shows what the server does. A request for encryption would
//! override the bucket's own choice of a key, so only a bucket that has stored the lock in plain
//! gets one. Servers that cannot encrypt refuse or ignore it.

use bytes::Bytes;
use rusty_s3::Credentials;

use super::response::Response;
use super::{S3, with_body};
use crate::error::BackupError;

const HEADER: &str = "x-amz-server-side-encryption";

impl S3 {
    /// Stores a writer's lock. The first one decides whether later writes ask for encryption.
    pub(super) async fn put_lock(&self, key: &str, bytes: Bytes) -> Result<(), BackupError> {
        let response = self.send("write", key, |by| self.put_call(by, key, &bytes, false)).await?;
        let response = self.successful("write", key, response)?;
        if self.requests_encryption.get().is_none() {
            let is_needed = !is_encrypted(&response) && self.can_encrypt(key, &bytes).await;
            self.requests_encryption.get_or_init(|| is_needed);
        }
        Ok(())
    }

    async fn can_encrypt(&self, key: &str, bytes: &Bytes) -> bool {
        let object = self.object(key);
        let sign = |by: &Credentials| {
            with_body(self.bucket.put_object(Some(by), &object), bytes, vec![request()])
        };
        let response = self.send_for(self.brief_patience(), "write", key, sign).await;
        response.is_ok_and(|response| is_encrypted(&response))
    }

    pub(super) fn encryption_header(&self) -> Option<(&'static str, String)> {
        (self.requests_encryption.get() == Some(&true)).then(request)
    }
}

fn request() -> (&'static str, String) {
    (HEADER, "AES256".to_owned())
}

fn is_encrypted(response: &Response) -> bool {
    response.status.is_success() && response.header(HEADER).is_some()
}
