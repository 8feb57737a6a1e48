//! Clients that send nothing but the largest batches, so that a shard's window of request ids
//! overflows while other requests wait.
//!
//! Their writes are not part of the history. Any harm that the flood does shows in the writes of
//! the other clients.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::Method;
use serde_json::json;

use super::{Shared, Workload};
use crate::client::Client;

/// Operations in a batch: slightly below the limit of 10,000.
const OPS: u32 = 9_000;
/// The phext that the flood writes to.
const PHEXT: &str = "flood";
/// Pause after a batch that was refused.
const AFTER_REFUSAL: Duration = Duration::from_millis(50);

/// Sends batches of small writes, one after the other, until the load stops.
pub(super) async fn run(workload: Arc<Workload>, number: u32, shared: Arc<Shared>) {
    let router = workload.router(number);
    let (_, key) = &workload.tenants[number as usize % workload.tenants.len()];
    let mut client = Client::at(router, Some(key));
    let write = |scroll| {
        let coordinate = format!("{}.1.1/1.1.1/1.1.{scroll}", number + 1);
        json!({ "op": "write", "p": PHEXT, "c": coordinate, "text": "." })
    };
    let ops: Vec<_> = (1..=OPS).map(write).collect();
    let body = json!({ "ops": ops }).to_string();
    let json = [("content-type", "application/json")];
    while !shared.stop.load(Relaxed) {
        let answer = client.send(Method::POST, "/api/v2/batch", &json, body.clone()).await;
        shared.flood_batches.fetch_add(1, Relaxed);
        if !answer.is_ok_and(|answer| answer.status == 200) {
            tokio::time::sleep(AFTER_REFUSAL).await;
        }
    }
}
