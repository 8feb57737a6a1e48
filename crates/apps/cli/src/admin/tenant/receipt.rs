//! Remembers the revision at which this computer has last archived a tenant.
//!
//! A receipt is the file `archives/ID/CREATED` beside the contexts. The time of creation tells
//! apart the tenants that have had one id, in any cluster.

use std::fs;
use std::path::{Path, PathBuf};

use ranch_connection::contexts;
use ranch_http_client::api::admin;
use ranch_http_client::{Call, ClientError, Http};
use ranch_platform::atomic_file;
use serde_json::Value;

pub struct Receipt {
    path: PathBuf,
    /// The archive has all writes up to this revision.
    pub revision: u64,
}

impl Receipt {
    /// The receipt for an archive that begins now. `None` without a home, or without a revision.
    pub async fn prepare(http: &Http, id: &str, what: &str) -> Result<Option<Self>, ClientError> {
        let Some(dir) = directory(id) else { return Ok(None) };
        let path = path_in(&dir, http, id, what).await?;
        let revision = current_revision(http, id, what).await?;
        Ok(revision.map(|revision| Self { path, revision }))
    }

    /// Sends no request if this computer has never archived a tenant with this id.
    pub async fn find(http: &Http, id: &str, what: &str) -> Result<Option<Self>, ClientError> {
        let Some(dir) = directory(id).filter(|dir| dir.exists()) else { return Ok(None) };
        let path = path_in(&dir, http, id, what).await?;
        let revision = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
        Ok(revision.map(|revision| Self { path, revision }))
    }

    /// Returns `false` for an account without a writable home, which can still archive.
    pub fn store(&self) -> bool {
        let text = self.revision.to_string();
        atomic_file::create_private_dir(atomic_file::parent(&self.path))
            .and_then(|()| atomic_file::write(&self.path, text.as_bytes(), atomic_file::PRIVATE))
            .is_ok()
    }

    /// A receipt that stays affects no other tenant. The directory stays while it has other files.
    pub fn remove(self) {
        let dir = atomic_file::parent(&self.path);
        let _ = fs::remove_file(&self.path).and_then(|()| fs::remove_dir(dir));
    }
}

fn directory(id: &str) -> Option<PathBuf> {
    Some(contexts::directory()?.join("archives").join(id))
}

async fn path_in(dir: &Path, http: &Http, id: &str, what: &str) -> Result<PathBuf, ClientError> {
    let tenant: Value = http.ask_json(&Call::get(admin::tenant_path(id), what.to_owned())).await?;
    let created = tenant["created"].as_str().unwrap_or_default();
    Ok(dir.join(created.replace(|it: char| !it.is_ascii_digit(), "")))
}

/// `None` from a router of release 0.8.0.
pub async fn current_revision(
    http: &Http,
    id: &str,
    what: &str,
) -> Result<Option<u64>, ClientError> {
    let stats = http.ask(&Call::get(admin::tenant_path(id) + "/stats", what.to_owned())).await?;
    Ok(stats.headers().get("x-ranch-revision").and_then(|it| it.to_str().ok()?.parse().ok()))
}
