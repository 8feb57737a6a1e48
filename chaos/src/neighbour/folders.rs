//! Loads with operations on folders.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::loads::NOTE_BYTES;
use super::tenant::{LoudTenant, insist, random_text};
use super::traffic::{Request, Tally, Traffic};
use crate::client::Client;
use crate::error::HarnessError;

/// Size of the longest text that is stored in the row of its scroll.
const INLINE_BYTES: usize = 4 << 10;
/// Number of clients that abandon copies, each of its own folder.
const COPYING_CLIENTS: u32 = 4;
/// Number and size of the texts in such a folder. They are copied in several steps.
const COPIED_TEXTS: u32 = 12;
const COPIED_BYTES: usize = 1 << 20;
/// Maximum time after which such a client leaves, in milliseconds.
const PATIENCE_MS_MAX: u64 = 200;

pub(super) async fn short(tenant: &LoudTenant, scrolls: u32) -> Result<Traffic, HarnessError> {
    cycle(tenant, scrolls, "", NOTE_BYTES).await.map(Traffic::Cycle)
}

pub(super) async fn long(tenant: &LoudTenant, scrolls: u32) -> Result<Traffic, HarnessError> {
    let folder = format!("{}/", "a".repeat(245)).repeat(4);
    cycle(tenant, scrolls, &folder, INLINE_BYTES).await.map(Traffic::Cycle)
}

/// Omits the copy, which would make the turn much longer.
pub(super) async fn large(tenant: &LoudTenant, scrolls: u32) -> Result<Traffic, HarnessError> {
    let mut requests = cycle(tenant, scrolls, "", NOTE_BYTES).await?;
    requests.truncate(3);
    Ok(Traffic::Cycle(requests))
}

/// Stores scrolls in `notes/` and then `folder`. Returns requests that leave them as they were.
async fn cycle(
    tenant: &LoudTenant,
    scrolls: u32,
    folder: &str,
    bytes: usize,
) -> Result<Vec<Request>, HarnessError> {
    let path = |number| format!("notes/{folder}n{number}");
    let write = |number, text: &str| json!({"op": "write", "c": path(number), "text": text});
    tenant.store(scrolls, bytes, write).await?;
    let mark = Request::put("/api/v2/write/stored".to_owned(), Bytes::from("yes"));
    let stored = insist(&mut tenant.client(), &mark).await?.revision().unwrap_or(0);
    let restore = format!("restore/notes/?recursive=true&at={stored}");
    Ok(vec![
        operation(Method::POST, "move?from=notes/&to=archive/&overwrite=true"),
        operation(Method::POST, &restore),
        operation(Method::DELETE, "delete/archive/?recursive=true"),
        operation(Method::POST, "copy?from=notes/&to=archive/&overwrite=true"),
        operation(Method::DELETE, "delete/archive/?recursive=true"),
    ])
}

/// A request whose amount is the number of scrolls that it has changed.
fn operation(method: Method, target: &str) -> Request {
    Request {
        amount: |response| {
            let counts = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
            counts["scrolls"].as_u64().unwrap_or(0)
        },
        ..Request::new(method, format!("/api/v2/{target}"))
    }
}

pub(super) async fn abandoned_copies(tenant: &LoudTenant) -> Result<Traffic, HarnessError> {
    let folder = |client: u32| format!("logs-{client}");
    let write = |number: u32, text: &str| {
        let path = format!("{}/n{}", folder(number / COPIED_TEXTS), number % COPIED_TEXTS);
        json!({"op": "write", "c": path, "text": text})
    };
    tenant.store(COPYING_CLIENTS * COPIED_TEXTS, COPIED_BYTES, write).await?;
    Ok(Traffic::AbandonCopies((0..COPYING_CLIENTS).map(folder).collect()))
}

/// Begins to copy a folder and leaves, again and again. Between two copies, it rewrites a text, so
/// that the next copy cannot use all the work of the previous one.
pub(super) async fn abandon(mut client: Client, folder: String, tally: Arc<Tally>) {
    let text = Bytes::from(random_text(COPIED_BYTES, b"0123456789abcdef"));
    let target = format!("copy?from={folder}/&to=copy-of-{folder}/&overwrite=true");
    let (copy, mut rng) = (operation(Method::POST, &target), fastrand::Rng::with_seed(1));
    for number in (0..COPIED_TEXTS).cycle() {
        let patience = Duration::from_millis(rng.u64(1..=PATIENCE_MS_MAX));
        // Dropping the request closes its connection.
        if tokio::time::timeout(patience, tally.send(&mut client, &copy)).await.is_err() {
            tally.add(1);
        }
        let write = Request::put(format!("/api/v2/write/{folder}/n{number}"), text.clone());
        tally.send(&mut client, &write).await;
    }
}
