//! Tracks the running requests that add bytes to uploads.
//!
//! After a connection breaks, the router still stores the bytes that have arrived. A client that
//! asks for the state of its upload meanwhile would send them again, so its question waits here.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::forwarding::forward::UploadId;

/// A channel for each tenant and upload. Each running request holds one of its receivers.
#[derive(Default)]
pub struct UploadWriters(Mutex<BTreeMap<(String, Bytes), watch::Sender<()>>>);

impl UploadWriters {
    /// Counts a request as running until the result is dropped.
    pub fn enter(&self, upload: &UploadId) -> watch::Receiver<()> {
        let mut uploads = self.0.lock();
        uploads.retain(|_, writers| !writers.is_closed());
        uploads.entry(key(upload)).or_default().subscribe()
    }

    /// Waits until no request adds bytes to the upload, or `limit` has passed.
    pub async fn wait(&self, upload: &UploadId, limit: Duration) {
        let Some(writers) = self.0.lock().get(&key(upload)).cloned() else { return };
        // A connection that has broken silently keeps its request running.
        let _ = tokio::time::timeout(limit, writers.closed()).await;
    }
}

fn key(upload: &UploadId) -> (String, Bytes) {
    (upload.tenant().to_owned(), upload.id())
}
