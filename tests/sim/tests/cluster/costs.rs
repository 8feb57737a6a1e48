//! What applying an entry costs, as counts.

use std::collections::BTreeMap;

use http::Method;
use ranch_chaos::Client;
use ranch_platform::host::Cost;
use ranch_sim::cluster::{ADMIN_KEY, Host};
use serde_json::json;

use crate::ranch::{Ranch, simulate};

/// Sends a request of the tenant through the router, and returns its costliest entries.
async fn costs(ranch: &Ranch, method: Method, path: &str, body: String) -> BTreeMap<Cost, u64> {
    ranch.cluster.take_costs();
    let mut client = Client::new(Host::Router(1).http_addr(), Some(ADMIN_KEY));
    let separator = if path.contains('?') { '&' } else { '?' };
    let target = format!("/api/v2/{path}{separator}tenant=will");
    let response = client.send(method, &target, &[], body).await.unwrap();
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    ranch.wait_until_converged().await;
    let costs = ranch.cluster.take_costs();
    ranch.cluster.trace(format_args!("{path:.60} costs {costs:?}"));
    costs
}

async fn fill(ranch: &Ranch, folder: &str, scrolls: u32, text: &str) {
    let write =
        |n| json!({ "op": "write", "p": "notes", "c": format!("{folder}/{n}"), "text": text });
    let ops: Vec<_> = (0..scrolls).map(write).collect();
    costs(ranch, Method::POST, "batch", json!({ "ops": ops }).to_string()).await;
}

/// The rows that a write, and a move and a deletion of a small folder read.
async fn rows_of_small_jobs(ranch: &Ranch, name: &str) -> [u64; 3] {
    fill(ranch, name, 10, &"x".repeat(4_000)).await;
    let write = format!("write/{name}/0?p=notes");
    let rename = format!("move?p=notes&from={name}/&to=moved-{name}/");
    let delete = format!("delete/moved-{name}/?p=notes&recursive=true");
    [
        costs(ranch, Method::PUT, &write, "x".repeat(4_000)).await,
        costs(ranch, Method::POST, &rename, String::new()).await,
        costs(ranch, Method::DELETE, &delete, String::new()).await,
    ]
    .map(|costs| costs[&Cost::RowsRead])
}

/// R14.
#[test]
fn small_jobs_read_no_more_rows_in_a_large_tenant() {
    simulate(async |ranch| {
        ranch.add_record("will", None).await;
        ranch.start_router().await;
        fill(ranch, "few", 10, "hay").await;
        let small = rows_of_small_jobs(ranch, "a").await;
        fill(ranch, "many", 1_000, "hay").await;
        let large = rows_of_small_jobs(ranch, "b").await;
        assert!(small[1] >= 10, "the rows are not counted");
        assert!((0..3).all(|job| large[job] <= small[job] + 5), "{small:?} became {large:?}");
    });
}
