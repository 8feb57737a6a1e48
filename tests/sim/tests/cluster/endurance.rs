//! R10: while days pass, rows and tasks follow the live data, and not the number of requests.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use ranch_chaos::Client;
use ranch_node::{Dump, DumpFilter};
use ranch_proto::limit::Limit;
use ranch_sim::cluster::{Host, base_config};
use serde_json::json;
use tokio::runtime::Handle;

use crate::ranch::{NODES, ROUTERS, Ranch, create, embed_routers, wait_until};

const HOURS: usize = 10 * 24;

/// Uses a new connection, and paths and an idempotency key that never recur.
async fn work(key: &str, hour: usize) {
    let mut client = Client::new(Host::Router(1).http_addr(), Some(key));
    let id = hour.to_string();
    for (method, target, headers, body) in [
        (Method::PUT, "write/note".to_owned(), vec![("idempotency-key", id.as_str())], "hay"),
        (Method::PUT, format!("write/session{hour}?ttl_s=1"), vec![], "cart"),
        (Method::PUT, format!("write/draft{hour}"), vec![], "oats"),
        (Method::GET, format!("watch?from=0&wait=1&in=draft{hour}"), vec![], ""),
        (Method::DELETE, format!("delete/draft{hour}"), vec![], ""),
        (Method::GET, "search?q=hay".to_owned(), vec![], ""),
    ] {
        let target = format!("/api/v2/{target}");
        let response = client.send(method, &target, &headers, body).await.unwrap();
        assert_eq!(response.status, 200, "{target}: {}", response.text());
    }
}

async fn count_tasks(ranch: &Ranch) -> usize {
    let mut tasks = 0;
    for host in ROUTERS {
        let count = async { Handle::current().metrics().num_alive_tasks() };
        tasks += ranch.cluster.run_on(host, count).await;
    }
    tasks
}

/// A leak of one row or one task in each hour exceeds the bounds.
async fn work_for_days(ranch: &Ranch) {
    let tenant = json!({"tenant_id": "will", "history_s": 12 * 3_600});
    let added = create(&mut ranch.start_router().await, "tenants/add", tenant).await;
    let before = count_tasks(ranch).await;
    for hour in 0..HOURS {
        work(added["api_key"].as_str().unwrap(), hour).await;
        ranch.cluster.skip(Duration::from_hours(1));
        // Background work notices the time. Until the router does, it refuses changes.
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    wait_until("tasks end", async || count_tasks(ranch).await < before + HOURS / 2).await;

    ranch.cluster.stop(Host::Node(1));
    wait_until("the node stops", async || !ranch.cluster.is_running(Host::Node(1))).await;
    let dir = ranch.cluster.node_options(NODES[0], &ranch.config).unwrap().node.data_dir;
    let mut rows = BTreeMap::<String, usize>::new();
    let dump = Dump::open(&dir, "the node", DumpFilter::default()).unwrap();
    let counted = dump.rows(|row| {
        *rows.entry(row["kind"].as_str().unwrap().to_owned()).or_default() += 1;
        true
    });
    counted.unwrap();
    assert!(rows.contains_key("Idempotent"), "{rows:?}");
    assert!(rows.values().all(|count| *count < HOURS / 2), "{rows:?}");
}

#[test]
fn rows_and_tasks_stay_bounded_for_days() {
    ranch_sim::script::run(async move |cluster| {
        // A shard keeps 4,096 of each, however old they are.
        cluster.set_limit(Limit::RequestIdBytes, 5_000);
        cluster.set_limit(Limit::Deletions, 8);
        Ranch::new(cluster, base_config(), embed_routers).run(work_for_days).await;
    });
}
