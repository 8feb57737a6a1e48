//! Guards the number of round trips between sites for which each kind of request waits.
//!
//! If a change needs a higher count, or has lowered one, `make request-costs` records the new ones.

use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use ranch_chaos::Client;
use ranch_proto::{GroupId, NodeId};
use serde_json::json;
use tokio::time::sleep;

use crate::ranch::{NODES, Ranch, others_than};
use crate::recorded::{Guard, Table};
use crate::sites::{client_at, round_trips, simulate_sites};
use crate::sleep::wait_until_asleep;

const GUARD: Guard = Guard {
    file: "round_trips.txt",
    record_in: "RANCH_RECORD_ROUND_TRIPS",
    factor_max: 1.1,
    noise: 0.2,
};
const ROUND_TRIP: Duration = Duration::from_millis(100);
/// Time without a write after which a shard on a LAN sleeps.
const IDLE: Duration = Duration::from_secs(6);
/// Number of small requests of which a count is the mean.
const SAMPLES: u32 = 4;
const FILE_BYTES: usize = 8 << 20;
const FOLDER_SCROLLS: usize = 10;
/// Number of clients at each node that load the shard. Half of them write.
const CLIENTS_PER_NODE: usize = 8;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Write,
    Read,
    StaleRead,
    Batch,
    List,
    Search,
    FolderMove,
    /// From the beginning of a write at the leader until a watcher receives it.
    WatchEvent,
    Upload,
    Download,
}

/// Each kind finds the scrolls that it needs after the earlier ones.
const SMALL: [Kind; 8] = [
    Kind::Write,
    Kind::Read,
    Kind::StaleRead,
    Kind::Batch,
    Kind::List,
    Kind::Search,
    Kind::FolderMove,
    Kind::WatchEvent,
];

/// The clients of one tenant: one whose requests are counted, and one at the leader.
struct Probe {
    client: Client,
    at_leader: Client,
    /// Number of times that the folder has moved. It is part of the folder's name.
    moves: u32,
}

impl Probe {
    async fn count(&mut self, kind: Kind) -> f64 {
        let folder = format!("folder-{}", self.moves);
        let (method, path, body) = match kind {
            Kind::Write => (Method::PUT, "write/note?".to_owned(), b"hay".to_vec()),
            Kind::Read => (Method::GET, "read/note?".to_owned(), Vec::new()),
            Kind::StaleRead => (Method::GET, "read/note?consistency=stale&".to_owned(), Vec::new()),
            Kind::Batch => (Method::POST, "batch?".to_owned(), fill_folder(&folder)),
            Kind::List => (Method::GET, format!("list/{folder}?"), Vec::new()),
            Kind::Search => (Method::GET, "search?q=oats&".to_owned(), Vec::new()),
            Kind::FolderMove => {
                self.moves += 1;
                let path = format!("move?from={folder}/&to=folder-{}/&", self.moves);
                (Method::POST, path, Vec::new())
            }
            Kind::WatchEvent => return self.count_watch_event().await,
            Kind::Upload => (Method::PUT, "files/film.mp4?".to_owned(), random_file()),
            Kind::Download => (Method::GET, "files/film.mp4?".to_owned(), Vec::new()),
        };
        let target = format!("/api/v2/{path}p=notes");
        let sent = self.client.send(method, &target, &[], body);
        let (count, response) = round_trips(ROUND_TRIP, sent).await;
        let response = response.unwrap();
        assert_eq!(response.status, 200, "{kind:?}: {}", response.text());
        count
    }

    async fn count_watch_event(&mut self) -> f64 {
        let mut events = self.client.events("/api/v2/watch?p=notes", &[]).await.unwrap();
        while events.next().await.unwrap().unwrap().name != "ready" {}
        // The router's request for the next change reaches the leader meanwhile.
        sleep(2 * ROUND_TRIP).await;
        let event = async { while events.next().await.unwrap().unwrap().name != "change" {} };
        let write = self.at_leader.write("notes", "note", "hay");
        let ((count, ()), written) = tokio::join!(round_trips(ROUND_TRIP, event), write);
        assert_eq!(written.unwrap().status, 200);
        count
    }

    /// Adds the counts of all kinds to a table.
    async fn count_all(&mut self, situation: &str, table: &mut Table) {
        for kind in SMALL {
            // The first request opens a connection, or builds an index.
            self.count(kind).await;
            let mut sum = 0.0;
            for _ in 0..SAMPLES {
                sum += self.count(kind).await;
            }
            table.insert(format!("{situation} {kind:?}"), sum / f64::from(SAMPLES));
        }
        for kind in [Kind::Upload, Kind::Download] {
            table.insert(format!("{situation} {kind:?}"), self.count(kind).await);
            // The followers receive and apply the end of the file.
            sleep(3 * ROUND_TRIP).await;
        }
    }
}

fn fill_folder(folder: &str) -> Vec<u8> {
    let write =
        |number| json!({ "op": "write", "c": format!("{folder}/n{number}"), "text": "oats" });
    let ops: Vec<_> = (0..FOLDER_SCROLLS).map(write).collect();
    json!({ "ops": ops }).to_string().into()
}

fn random_file() -> Vec<u8> {
    let mut bytes = vec![0; FILE_BYTES];
    fastrand::Rng::new().fill(&mut bytes);
    bytes
}

/// Writes and reads at all nodes, at random moments. Never returns.
async fn load(key: &str) {
    let run = async |(number, node): (usize, NodeId)| {
        let (mut client, at) = (client_at(node, key), format!("note-{number}"));
        loop {
            sleep(ROUND_TRIP.mul_f64(fastrand::f64())).await;
            let (response, expected) = if number.is_multiple_of(2) {
                (client.write("notes", &at, "hay").await, 200)
            } else {
                (client.read("notes", &at).await, 404)
            };
            assert_eq!(response.unwrap().status, expected);
        }
    };
    let nodes = NODES.into_iter().cycle().take(NODES.len() * CLIENTS_PER_NODE);
    let _: Vec<()> = join_all(nodes.enumerate().map(run)).await;
}

/// Counts the first request to a sleeping shard. A distant shard stays awake for minutes, so the
/// nodes are near until it sleeps.
async fn count_wake_up(
    ranch: &Ranch,
    shard: (NodeId, GroupId),
    probe: &mut Probe,
    kind: Kind,
) -> f64 {
    ranch.set_all_round_trips(Duration::ZERO);
    wait_until_asleep(ranch, shard.0, shard.1).await;
    ranch.set_all_round_trips(ROUND_TRIP);
    probe.count(kind).await
}

async fn measure(ranch: &Ranch) -> Table {
    let (tenant, leader) = ranch.first_tenant().await;
    let mut table = Table::new();
    let mut probes = Vec::new();
    for (place, node) in [("leader", leader), ("follower", others_than(leader)[0])] {
        let key = ranch.add_key(&ranch.add_tenant(place, tenant.group, "own;").await.id).await;
        let (client, at_leader) = (client_at(node, &key), client_at(leader, &key));
        probes.push((place, Probe { client, at_leader, moves: 0 }));
    }
    for (place, probe) in &mut probes {
        probe.count_all(&format!("alone at {place}:"), &mut table).await;
        for kind in [Kind::Write, Kind::Read] {
            sleep(IDLE).await;
            table.insert(format!("idle at {place}: {kind:?}"), probe.count(kind).await);
        }
    }
    let key = ranch.add_key(&tenant.id).await;
    let under_load = async {
        for (place, probe) in &mut probes {
            probe.count_all(&format!("loaded at {place}:"), &mut table).await;
        }
    };
    tokio::select! {
        biased;
        () = Box::pin(under_load) => {}
        () = load(&key) => {}
    }
    for (place, probe) in &mut probes {
        for kind in [Kind::Write, Kind::Read] {
            let count = count_wake_up(ranch, (leader, tenant.group), probe, kind).await;
            table.insert(format!("asleep at {place}: {kind:?}"), count);
        }
    }
    assert_eq!(
        ranch.wait_for_leader(&NODES, tenant.group).await,
        leader,
        "the places have changed"
    );
    table
}

#[test]
fn requests_take_no_more_round_trips_than_recorded() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let measured = Box::pin(measure(ranch)).await;
        assert!(measured["alone at leader: Write"] >= 1.0, "the nodes are not distant");
        GUARD.check(&measured);
    });
}
