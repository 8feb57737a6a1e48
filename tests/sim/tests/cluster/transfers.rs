//! Large transfers between distant sites: their parts overlap, or come from a nearby replica.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use ranch_chaos::Client;
use ranch_http_client::api::{PhextClient, Source, Transfers, Upload};
use ranch_http_client::{Http, Trust};
use ranch_proto::api_key::Secret;
use ranch_proto::{GroupId, NodeId};
use ranch_sim::cluster::{Host, Path};
use serde_json::json;

use crate::ranch::{NODES, Ranch, others_than};
use crate::sites::{client_at, round_trips, simulate_sites};
use crate::tenant::Tenant;
use crate::tenant_moves::move_tenant;

const ROUND_TRIP: Duration = Duration::from_millis(100);
/// 2 Mbit/s, the slowest uplink that the manual allows.
pub const SLOW_BYTES_PER_S: u64 = 250_000;
/// Time after which a router asks a lagging replica again.
const AVOIDANCE_END: Duration = Duration::from_secs(2);
const FILM: &str = "files/film.mp4";
/// Number of notes that fill several pages of a list, and of the changes.
const NOTES: usize = 1_200;

/// A tenant's client at a follower.
struct User {
    tenant: Tenant,
    key: String,
    node: NodeId,
    leader: NodeId,
    client: Client,
}

impl User {
    async fn new(ranch: &Ranch) -> Self {
        let (tenant, leader) = ranch.first_tenant().await;
        let (key, node) = (ranch.add_key(&tenant.id).await, others_than(leader)[0]);
        // This path has the large window of a distant one, so that it does not limit a transfer.
        let path = Path { delay: Duration::from_millis(1), ..Path::default() };
        ranch.cluster.set_path(Host::Clients, node.into(), path);
        ranch.cluster.set_path(node.into(), Host::Clients, path);
        // Until then, the leader keeps room for further small writes.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let client = client_at(node, &key).with_limit(Duration::from_mins(1));
        Self { tenant, key, node, leader, client }
    }

    /// Returns the round trips of a request, and the body of its response.
    async fn send(&mut self, method: Method, path: &str, body: Bytes) -> (f64, Bytes) {
        let target = format!("/api/v2/{path}");
        let sent = self.client.send(method, &target, &[("accept", "application/json")], body);
        let (count, response) = round_trips(ROUND_TRIP, sent).await;
        let response = response.unwrap();
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        (count, response.body)
    }

    async fn get(&mut self, path: &str) -> (f64, Bytes) {
        self.send(Method::GET, path, Bytes::new()).await
    }

    /// Gives all notes a text that has this word once.
    async fn write_notes(&mut self, word: &str) {
        let text = format!("{word:1000}");
        let write = |number| json!({ "op": "write", "c": format!("n/{number}"), "text": text });
        let batch = json!({ "ops": (0..NOTES).map(write).collect::<Vec<_>>() });
        self.send(Method::POST, "batch", batch.to_string().into()).await;
    }
}

pub fn noise(mib: usize) -> Bytes {
    let mut bytes = vec![0; mib << 20];
    fastrand::fill(&mut bytes);
    bytes.into()
}

/// Text that links cannot compress. It uses most byte values about equally often.
pub fn dense_text(bytes: usize) -> String {
    let mut text = String::new();
    while text.len() < bytes {
        let is_wide = text.len() + 1 < bytes && fastrand::u8(..3) == 0;
        text.push(fastrand::char(if is_wide { '\u{a0}'..='\u{7ff}' } else { ' '..='~' }));
    }
    text
}

fn long_text(mib: usize) -> Bytes {
    dense_text(mib << 20).into()
}

fn occurrences(word: &str, body: &[u8]) -> usize {
    str::from_utf8(body).unwrap().matches(word).count()
}

#[test]
fn the_parts_of_an_upload_overlap_and_a_download_uses_the_own_replica() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (mut user, film) = (User::new(ranch).await, noise(24));
        let (count, _) = user.send(Method::PUT, FILM, film.clone()).await;
        assert!(count < 20.0, "upload: {count}");
        ranch.wait_until_converged().await;
        let (count, body) = user.get(FILM).await;
        assert!(count < 3.0 && body == film, "download: {count}");

        // This router is far from all replicas.
        let (router, path) = (Host::Router(1), Path { delay: ROUND_TRIP / 2, ..Path::default() });
        for node in NODES {
            ranch.cluster.set_path(router, node.into(), path);
            ranch.cluster.set_path(node.into(), router, path);
        }
        ranch.start_router().await;
        user.client = Client::new(router.http_addr(), Some(&user.key));
        user.get("usage").await;
        tokio::time::sleep(20 * ROUND_TRIP).await;
        let (count, body) = user.get(FILM).await;
        assert!(count < 14.0 && body == film, "download through a distant router: {count}");
    });
}

#[test]
fn the_requests_of_a_resumable_upload_overlap() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (mut user, film) = (User::new(ranch).await, noise(24));
        let url = format!("http://{}", Host::from(user.node).http_addr());
        let http = Http::new(&url, &Trust::System, Some(&Secret::new(&user.key))).unwrap();
        let client = PhextClient { http, phext: None, tenant: None };
        let (transfers, source) =
            (Transfers::new(&client).await.unwrap(), Source::from(film.clone()));
        let upload = transfers.upload(Upload::new("film.mp4", &source), |_| {});
        let (count, reply) = round_trips(ROUND_TRIP, upload).await;
        reply.unwrap();
        assert!(count < 30.0, "{count}");
        assert!(user.get(FILM).await.1 == film);
    });
}

#[test]
fn an_upload_leaves_room_for_small_writes_on_a_slow_uplink() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (mut user, is_done) = (User::new(ranch).await, Cell::new(false));
        let mut other = client_at(user.node, &user.key);
        ranch.cluster.set_uplink(user.node.into(), 2 << 20);
        let upload = async {
            let (count, _) = user.send(Method::PUT, FILM, noise(8)).await;
            is_done.set(true);
            count
        };
        let write = async {
            let mut longest = Duration::ZERO;
            while !is_done.get() {
                let began = Instant::now();
                assert_eq!(other.write("notes", "note", "hay").await.unwrap().status, 200);
                longest = longest.max(began.elapsed());
            }
            longest
        };
        let (count, longest) = tokio::join!(upload, write);
        assert!(count < 55.0, "the bytes alone take 40 round trips, the upload {count}");
        assert!(longest < Duration::from_millis(1_300), "{longest:?}");
    });
}

/// R21.
#[test]
fn large_writes_pass_the_slow_uplink_of_their_leader() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let mut user = User::new(ranch).await;
        ranch.cluster.set_uplink(user.leader.into(), SLOW_BYTES_PER_S);
        for (path, body) in [(FILM, noise(3)), ("write/long.md", long_text(3))] {
            let (count, _) = user.send(Method::PUT, path, body).await;
            assert!(count < 320.0, "the bytes alone take 252 round trips, {path} {count}");
        }
    });
}

/// R21: one MiB takes longer than an attempt of the router, and three exceed its deadline.
#[test]
fn large_reads_pass_the_slow_uplink_of_their_leader() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (mut user, film, text) = (User::new(ranch).await, noise(3), long_text(4));
        user.send(Method::PUT, FILM, film.clone()).await;
        ranch.wait_until_converged().await;
        // The user's replica has the file, but not the text.
        ranch.exclude(user.node, user.tenant.group);
        user.send(Method::PUT, "write/1.1.1/1.1.1/1.1.1?p=long", text.clone()).await;
        ranch.cluster.set_uplink(user.leader.into(), SLOW_BYTES_PER_S);
        let (count, body) = user.get(FILM).await;
        assert!(count < 55.0 && body == film, "one MiB takes 42 round trips, the read {count}");
        let (count, body) = user.get("select?p=long&c=1.1.1/1.1.1/1.1.1").await;
        assert!(count < 200.0 && body == text, "the text takes 168 round trips, the read {count}");
    });
}

/// R21: the router cannot reach the leader, and does not see the bytes arrive at its relay.
#[test]
fn large_relayed_reads_and_writes_pass_the_slow_uplink_of_their_leader() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (mut user, film, router) = (User::new(ranch).await, noise(3), Host::Router(1));
        user.send(Method::PUT, FILM, film.clone()).await;
        ranch.wait_until_converged().await;
        ranch.cluster.cut(router, user.leader.into());
        ranch.start_router().await;
        user.client =
            Client::new(router.http_addr(), Some(&user.key)).with_limit(Duration::from_mins(1));
        user.get("usage").await;
        ranch.cluster.set_uplink(user.leader.into(), SLOW_BYTES_PER_S);
        let (count, body) = user.get(FILM).await;
        assert!(count < 160.0 && body == film, "the file takes 126 round trips, the read {count}");
        let (count, _) = user.send(Method::PUT, FILM, noise(3)).await;
        assert!(count < 320.0, "the bytes alone take 252 round trips, the write {count}");
    });
}

/// R2: a replica that is behind serves no part and no page.
#[test]
fn long_reads_continue_at_the_own_replica_only_if_it_is_current() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let mut user = User::new(ranch).await;
        let reads = [("json-export", "oats"), ("watch?from=0&wait=0", "\"n/")];
        user.write_notes("oats").await;
        user.send(Method::PUT, FILM, noise(3)).await;
        ranch.wait_until_converged().await;
        for (path, word) in reads {
            let (count, body) = user.get(path).await;
            assert!(count < 4.0 && occurrences(word, &body) >= NOTES, "{path}: {count}");
        }

        ranch.exclude(user.node, user.tenant.group);
        let film = noise(3);
        user.write_notes("barley").await;
        user.send(Method::PUT, FILM, film.clone()).await;
        assert!(user.get(FILM).await.1 == film);
        tokio::time::sleep(AVOIDANCE_END).await;
        let current = occurrences("barley", &user.get("json-export").await.1);
        assert_eq!(current, NOTES, "a page has overwritten texts");
        tokio::time::sleep(AVOIDANCE_END).await;
        assert!(occurrences("\"n/", &user.get(reads[1].0).await.1) >= NOTES);
    });
}

#[test]
fn the_pieces_of_a_moving_tenant_overlap() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (mut user, film) = (User::new(ranch).await, noise(12));
        user.send(Method::PUT, FILM, film.clone()).await;
        let moving = move_tenant(ranch, user.node, &user.tenant, GroupId(2));
        let (count, _) = round_trips(ROUND_TRIP, moving).await;
        assert!(count < 66.0, "one after the other, the pieces alone take 100: {count}");
        assert!(user.get(FILM).await.1 == film);
    });
}
