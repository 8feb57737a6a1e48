//! Versions of removed and replaced objects. Backblaze B2 always keeps them, so pruning frees no
//! space there.
//!
//! Ranch never deletes a version, because versions protect against a stolen machine. Instead, it
//! gives a bucket lifecycle rules for the repository's own objects, if it certainly has neither
//! rules nor Object Lock. Other providers keep versions only if the owner asks for that, so their
//! buckets stay as they are.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use http::{Method, StatusCode};
use rusty_s3::{Credentials, S3Action};

use super::response::Response;
use super::{NAMESPACE, S3, signed, with_body};
use crate::error::BackupError;

/// Days for which an owner can still recover a removed object.
const KEPT_DAYS: u32 = 30;
/// How the keys of removed and replaced objects begin. The owner may store others beside them.
const STARTS: [&str; 4] = ["chunks/", "backups/", "locks/", "index"];

/// Whether B2 has sent this response. Its version ids have the form `4_zBUCKET_fFILE_…`, and are
/// twice as long as Amazon's random ones. A proxy could hide its host name.
pub fn is_from_b2(response: &Response) -> bool {
    let version = response.header("x-amz-version-id").unwrap_or_default();
    version.starts_with("4_z") && version.len() > 64
}

impl S3 {
    pub async fn check_versioning(&self) {
        let finding = match self.setting("versioning").await {
            Ok(found) if found.element("Status") == Some("Enabled") => return,
            Ok(found) if found.status.is_success() => "has no versioning",
            _ => "does not say whether it has versioning",
        };
        self.console.notice(&format!(
            "the bucket {finding}. Without it, whoever steals a machine can destroy the backups \
             with the schedule's credentials: turn it on, or copy {} elsewhere regularly",
            self.path_of("").display()
        ));
    }

    /// Makes the objects that this process has removed expire. A failure harms no backup.
    pub async fn expire_versions(&self) {
        if !self.keeps_versions.load(Relaxed) {
            return;
        }
        let outcome = match self.add_rule().await {
            Ok(None) => return,
            Ok(Some(outcome)) => outcome,
            Err(error) => format!("check that a lifecycle rule deletes them ({error})"),
        };
        self.console.notice(&format!("B2 keeps the objects that pruning removes; {outcome}"));
    }

    /// Returns what the operator needs to know.
    async fn add_rule(&self) -> Result<Option<String>, BackupError> {
        let prefix = self.location.prefix.replace('&', "&amp;").replace('<', "&lt;");
        let found = self.setting("lifecycle").await?;
        let text = if found.code() == Some("NoSuchLifecycleConfiguration") {
            String::new()
        } else {
            let body = self.successful("read the lifecycle rules of", "", found)?.body;
            String::from_utf8_lossy(&body).into_owned()
        };
        let rules: Vec<_> = text.split("<Rule").skip(1).collect();
        let chunks = format!("{prefix}{}", STARTS[0]);
        let expires_versions = |rule: &&str| {
            let start = rule.split_once("<Prefix>").and_then(|it| it.1.split('<').next());
            rule.contains("<NoncurrentDays>") && chunks.starts_with(start.unwrap_or_default())
        };
        if rules.iter().any(expires_versions) {
            return Ok(None);
        }
        if !rules.is_empty() || self.has_object_lock().await? {
            return Ok(Some("to free their space, add a lifecycle rule to the bucket".to_owned()));
        }
        let rule = |start: &&str| {
            format!(
                "<Rule><ID>ranch-{}</ID><Filter><Prefix>{prefix}{start}</Prefix></Filter>\
                 <Status>Enabled</Status><NoncurrentVersionExpiration>\
                 <NoncurrentDays>{KEPT_DAYS}</NoncurrentDays></NoncurrentVersionExpiration></Rule>",
                start.trim_end_matches('/')
            )
        };
        // At the top of a bucket, the other names are too common.
        let starts = if prefix.is_empty() { &STARTS[..1] } else { &STARTS[..] };
        let added = starts.iter().map(rule).collect::<Vec<_>>().concat();
        let body = Bytes::from(format!(
            "<LifecycleConfiguration xmlns=\"{NAMESPACE}\">{added}</LifecycleConfiguration>"
        ));
        let sign = |by: &Credentials| {
            let mut action = self.bucket.put_object(Some(by), "");
            action.query_mut().insert("lifecycle", "");
            with_body(action, &body, Vec::new())
        };
        let action = "add a lifecycle rule for";
        self.successful(action, "", self.send(action, "", sign).await?)?;
        Ok(Some(format!("added a lifecycle rule that deletes them after {KEPT_DAYS} days")))
    }

    async fn has_object_lock(&self) -> Result<bool, BackupError> {
        let found = self.setting("object-lock").await?;
        if found.status == StatusCode::NOT_FOUND {
            return Ok(false);
        }
        let found = self.successful("read the Object Lock setting of", "", found)?;
        Ok(found.element("ObjectLockEnabled") == Some("Enabled"))
    }

    async fn setting(&self, name: &'static str) -> Result<Response, BackupError> {
        let sign = |by: &Credentials| {
            let mut action = self.bucket.get_object(Some(by), "");
            action.query_mut().insert(name, "");
            signed(Method::GET, &action)
        };
        self.send("read the settings of", "", sign).await
    }
}
