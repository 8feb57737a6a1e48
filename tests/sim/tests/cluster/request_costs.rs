//! Guards the cost of a small write and a small read against slow growth.
//!
//! If a change needs a higher count, or has lowered one, `make request-costs` records the new ones.

use std::alloc::System;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_chaos::Client;
use ranch_config::Config;
use ranch_sim::cluster::Host;
use ranch_sim::counters::{COUNTING_ALLOCATOR, Counter, StatsAlloc};
use serde_json::json;

use crate::ranch::{NODES, Ranch, create, simulate_with};
use crate::recorded::{Guard, Table};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &COUNTING_ALLOCATOR;

/// Counts near zero come from periodic tasks and not from the requests, so they are noise.
const GUARD: Guard = Guard {
    file: "request_costs.txt",
    record_in: "RANCH_RECORD_COSTS",
    factor_max: 1.03,
    noise: 0.02,
};

const ROUTER: Host = Host::Router(1);
const TENANTS: usize = 10;
const TEXT_BYTES: usize = 1_024;
/// Numbers of clients, and of the requests of each. One client shows the cost of an entry or of a
/// round of reads, and many clients show the cost that they cannot share.
const LOADS: [(usize, usize); 2] = [(1, 300), (64, 12)];

const OF_ALL: [Counter; 6] = [
    Counter::Allocations,
    Counter::AllocatedBytes,
    Counter::SocketPolls,
    Counter::Messages,
    Counter::SentBytes,
    Counter::ThreadWakeUps,
];
const OF_STORES: [Counter; 4] =
    [Counter::LogSyncs, Counter::RowsRead, Counter::StateWrites, Counter::StateBytes];

/// The counts so far that concern reads or writes, by name.
async fn counts(ranch: &Ranch, writes: bool) -> Vec<(String, u64)> {
    let count = |host, counter| ranch.cluster.count(host, counter);
    let of_nodes = |counter| {
        let sum = NODES.iter().map(|node| count(Host::from(*node), counter)).sum();
        (format!("nodes {counter:?}"), sum)
    };
    let mut counts = Vec::new();
    counts.extend(OF_ALL.map(|counter| (format!("router {counter:?}"), count(ROUTER, counter))));
    counts.extend(OF_ALL.map(of_nodes));
    if writes {
        counts.extend(OF_STORES.map(of_nodes));
        let groups = ranch.node_status(NODES[0]).await.groups;
        counts.push(("nodes LogEntries".into(), groups.iter().map(|it| it.last_index).sum()));
    }
    counts
}

/// Each client writes or reads its own scroll several times.
async fn send_requests(clients: &mut [Client], requests: usize, writes: bool) {
    let of_client = async |(number, client): (usize, &mut Client)| {
        let at = format!("1.1.1/1.1.1/1.1.{}", number + 1);
        for _ in 0..requests {
            let response = if writes {
                let text: String = (0..TEXT_BYTES).map(|_| fastrand::alphanumeric()).collect();
                client.write("notes", &at, text).await
            } else {
                client.read("notes", &at).await
            };
            assert_eq!(response.unwrap().status, 200);
        }
    };
    join_all(clients.iter_mut().enumerate().map(of_client)).await;
}

async fn add_tenants(admin: &mut Client) -> Vec<String> {
    let mut keys = Vec::new();
    for number in 0..TENANTS {
        let tenant = json!({ "tenant_id": format!("tenant-{number}") });
        let added = create(admin, "tenants/add", tenant).await;
        keys.push(added["api_key"].as_str().unwrap().to_owned());
    }
    keys
}

async fn measure(ranch: &Ranch) -> Table {
    let keys = add_tenants(&mut ranch.start_router().await).await;
    // With fixed times, all seeds form similar batches.
    ranch.cluster.fix_latency();
    ranch.set_fsync_ms(1);
    let mut table = Table::new();
    for (clients, requests) in LOADS {
        let client = |key: &String| Client::new(ROUTER.http_addr(), Some(key));
        let mut all: Vec<_> = keys.iter().cycle().take(clients).map(client).collect();
        // Opens the connections, and creates the scrolls.
        send_requests(&mut all, 2, true).await;
        for (kind, writes) in [("write", true), ("read", false)] {
            let before = counts(ranch, writes).await;
            send_requests(&mut all, requests, writes).await;
            if writes {
                // Followers apply entries later than their leader.
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            for ((name, after), (_, before)) in counts(ranch, writes).await.iter().zip(before) {
                let name = format!("{kind} of {clients:>2}: {name}");
                let each = (after - before) as f64 / (clients * requests) as f64;
                table.insert(name, (each * 100.0).round() / 100.0);
            }
        }
    }
    table
}

#[test]
fn small_requests_cost_no_more_than_recorded() {
    let tune = |config: &mut Config| config.storage.flush_interval_ms = 60_000;
    simulate_with(tune, async |ranch| {
        let measured = measure(ranch).await;
        assert!(measured["write of  1: router Allocations"] > 1.0, "nothing is counted");
        GUARD.check(&measured);
    });
}
