//! Administration of tenants: revoked keys, purges, and changes of a tenants file under load.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::process::Process;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Layout, Ranch};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::support::{
    LIMIT, admin, admin_get, assert_contains, binary, extra_router, launch, parse_json, ranch_with,
    routers, start_and_wait, stdout, wait_for_status, wait_until, wait_until_applied,
};

/// Maximum time until a change of a tenants file is effective.
const EFFECTIVE_WITHIN: Duration = Duration::from_secs(5);
const AT: &str = "1.1.1/1.1.1/1.1.1";

/// R4, R16. `tests/sim/tests/cluster/revocations.rs` checks the delay.
#[tokio::test]
async fn a_revoked_key_is_refused_by_every_router() {
    let (ranch, key) = launch(&Layout { embedded: true, ..Layout::default() }, "will").await;
    assert_eq!(routers(&ranch).len(), 4);
    let (status, created) = admin(&ranch, Method::POST, "tenants/will/keys", json!({})).await;
    assert_eq!(status, 201, "{created}");
    let wait_for = async |status: u16| {
        for router in routers(&ranch) {
            let mut client = Client::new(router, created["api_key"].as_str());
            let probe = async || client.select("p", AT).await.unwrap().status == status;
            wait_until(&format!("{status} from {router}"), probe).await;
        }
    };
    wait_for(200).await;
    let path = format!("tenants/will/keys/{}", created["key_id"].as_str().unwrap());
    assert_eq!(admin(&ranch, Method::DELETE, &path, Value::Null).await.0, 200);
    wait_for(401).await;
    let mut client = ranch.client(Some(&key));
    assert_eq!(client.select("p", AT).await.unwrap().status, 200, "the other key remains valid");
}

/// Starts `count` writers that run until `stop` is set. Each returns how many of its writes have
/// succeeded, and how many have failed.
fn writers(router: SocketAddr, key: &str, count: u32, stop: &Arc<AtomicBool>) -> JoinSet<[u64; 2]> {
    let writer = |number: u32| {
        let (mut client, stop) = (Client::new(router, Some(key)), Arc::clone(stop));
        async move {
            let (mut stored, mut sent) = (0_u64, 0_u64);
            while !stop.load(Ordering::Relaxed) {
                sent += 1;
                let at = format!("{number}.1.1/1.1.1/1.1.{}", sent % 50 + 1);
                let answer = client.write("late", &at, "of the old tenant").await;
                stored += u64::from(answer.is_ok_and(|answer| answer.status == 200));
            }
            [stored, sent - stored]
        }
    };
    (1..=count).map(writer).collect()
}

/// R4: a new tenant with the id of a purged one has none of its data.
#[tokio::test]
async fn a_purge_under_load_deletes_everything_and_late_writes_are_refused() {
    let (ranch, mut key) = ranch_with("will").await;
    for _ in 0..3 {
        let stop = Arc::new(AtomicBool::new(false));
        let running = writers(ranch.addr(), &key, 6, &stop);
        let mut client = ranch.client(Some(&key));
        for phext in ["index", "notes"] {
            assert_eq!(client.write(phext, AT, "old").await.unwrap().status, 200);
        }
        let (status, gone) =
            admin(&ranch, Method::DELETE, "tenants/will?purge=true", Value::Null).await;
        assert_eq!((status, &gone["status"]), (200, &json!("purged")));
        let (status, created) =
            admin(&ranch, Method::POST, "tenants/add", json!({"tenant_id": "will"})).await;
        assert_eq!(status, 201, "{created}");
        let mut new = ranch.client(created["api_key"].as_str());
        assert_eq!(new.read("index", AT).await.unwrap().status, 404);
        let begun = new.write("index", AT, "new").await.unwrap();
        assert_eq!(begun.status, 200);
        assert_eq!(new.get("/api/v2/watch?from=1&wait=0").await.unwrap().status, 410);
        assert_eq!(client.read("index", AT).await.unwrap().status, 401);
        stop.store(true, Ordering::Relaxed);
        let stored: u64 = running.join_all().await.into_iter().map(|[stored, _]| stored).sum();
        assert!(stored > 0, "nothing was written during the purge");
        let left = admin_get(&ranch, "tenants/will/stats").await;
        assert_eq!((&left["scrolls"], &left["storage_used_bytes"]), (&json!(1), &json!(67)));
        key = created["api_key"].as_str().unwrap().to_owned();
    }
}

/// A purge finishes although all nodes crash, and its result remains.
#[tokio::test]
async fn a_purge_survives_a_crash_of_all_nodes() {
    let (mut ranch, _) = ranch_with("stays").await;
    for delay_ms in [0, 2, 5, 10, 20] {
        let id = format!("t{delay_ms}");
        let key = ranch.add_tenant(&id).await.unwrap();
        let mut client = ranch.client(Some(&key));
        for n in 1..=20 {
            let at = format!("1.1.1/1.1.1/1.1.{n}");
            assert_eq!(client.write("p", &at, "old").await.unwrap().status, 200);
        }
        let mut admin_client = ranch.client(Some(ADMIN_KEY));
        let path = format!("/api/v2/admin/tenants/{id}?purge=true");
        let purge = tokio::spawn(async move { admin_client.call(Method::DELETE, &path).await });
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        ranch.kill_all_nodes().unwrap();
        start_and_wait(&mut ranch).await;
        let answer = purge.await.unwrap().unwrap();
        if !matches!(answer.status, 200 | 202) {
            // It is unknown whether the purge has started, so it is requested again.
            let path = format!("tenants/{id}?purge=true");
            let (status, again) = admin(&ranch, Method::DELETE, &path, Value::Null).await;
            assert!(matches!(status, 200 | 202 | 404), "{status} {again}");
        }
        let path = format!("tenants/{id}/stats");
        let is_gone = async || admin(&ranch, Method::GET, &path, Value::Null).await.0 == 404;
        wait_until("the purge to finish", is_gone).await;
        let fresh = ranch.add_tenant(&id).await.unwrap();
        let mut fresh = ranch.client(Some(&fresh));
        assert_eq!(fresh.read("p", AT).await.unwrap().status, 404, "killed after {delay_ms} ms");
        assert_eq!(client.read("p", AT).await.unwrap().status, 401);
    }
}

/// A second router, which uses a tenants file.
struct RouterWithFile {
    _process: Process,
    addr: SocketAddr,
    file: PathBuf,
}

impl RouterWithFile {
    async fn start(ranch: &Ranch, contents: &Value) -> Self {
        // A new router takes the directory of any node.
        wait_until_applied(ranch, 0).await;
        let file = ranch.dir().join("tenants.json");
        save(&file, contents);
        let (mut process, addr) = extra_router(ranch, &["--tenants", file.to_str().unwrap()]);
        process.start().unwrap();
        wait_for_status(Client::new(addr, None), "/health/ready", 200, LIMIT).await;
        // A reload waits for the first synchronization of the file.
        Client::new(addr, Some(ADMIN_KEY)).call(Method::POST, "/api/v2/reload").await.unwrap();
        Self { _process: process, addr, file }
    }
}

fn save(path: &Path, file: &Value) {
    let aside = path.with_extension("new");
    std::fs::write(&aside, file.to_string()).unwrap();
    std::fs::rename(aside, path).unwrap();
}

/// A change of the file is effective within 5 s under load, and does not affect other tenants.
#[tokio::test]
async fn changes_of_a_tenants_file_apply_under_load() {
    let (ranch, key) = ranch_with("busy").await;
    let second_router = RouterWithFile::start(&ranch, &json!({"tenants": []})).await;

    let stop = Arc::new(AtomicBool::new(false));
    let running = writers(second_router.addr, &key, 4, &stop);
    for round in 1..=3 {
        let key = format!("the-key-of-round-{round}");
        let mut file = parse_json(&std::fs::read_to_string(&second_router.file).unwrap());
        let list = file["tenants"].as_array_mut().unwrap();
        list.push(json!({"id": format!("round-{round}"), "api_key": key, "quota_mb": round}));
        save(&second_router.file, &file);
        let mut client = ranch.client(Some(&key));
        let known = async || (client.select("p", AT).await.unwrap().status == 200).then_some(());
        until("the tenant of the file", EFFECTIVE_WITHIN, known).await.unwrap();
    }
    // The reverse: the API of the other router adds a tenant.
    let added = ranch.add_tenant("by-api").await.unwrap();
    let written = async || {
        let text = std::fs::read_to_string(&second_router.file).unwrap();
        assert!(!text.contains(&added));
        text.contains("by-api").then_some(())
    };
    until("the tenant in the file", EFFECTIVE_WITHIN, written).await.unwrap();
    stop.store(true, Ordering::Relaxed);
    let failed: u64 = running.join_all().await.into_iter().map(|[_, failed]| failed).sum();
    assert_eq!(failed, 0, "a write of another tenant has failed");
}

/// A new ranch adds 500 tenants of a file quickly.
#[tokio::test]
async fn five_hundred_tenants_of_a_file_are_added_quickly() {
    let (ranch, _) = ranch_with("first").await;
    let second_router =
        RouterWithFile::start(&ranch, &json!({"tenants": [], "reload_on_change": false})).await;
    let tenants: Vec<_> = (0..500)
        .map(|n| json!({"id": format!("founding-{n:03}"), "api_key": format!("pmb-v1-{n:032}")}))
        .collect();
    let mut file = parse_json(&std::fs::read_to_string(&second_router.file).unwrap());
    file["tenants"].as_array_mut().unwrap().extend(tenants);
    save(&second_router.file, &file);
    let mut admin_client = Client::new(second_router.addr, Some(ADMIN_KEY));
    let started = Instant::now();
    let answer = admin_client.call(Method::POST, "/api/v2/reload").await.unwrap();
    let took = started.elapsed();
    println!("500 tenants in {took:?}");
    let summary: Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!((answer.status, &summary["added"]), (200, &json!(500)), "{summary}");
    let mut last = Client::new(ranch.addr(), Some(&format!("pmb-v1-{:032}", 499)));
    let known = async || last.select("p", AT).await.unwrap().status == 200;
    wait_until("the last of them on the other router", known).await;
}

/// The measurement fails unless routers and nodes restart, an empty node is filled, a revocation
/// arrives, and a backup restores every tenant.
#[tokio::test]
async fn a_hundred_thousand_tenants_are_served_and_restored() {
    let mut measure = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/measure"));
    measure.arg("tenants").env("RANCH", binary().get_program()).kill_on_drop(true);
    assert_contains(&stdout(&measure.output().await.unwrap()), &["| a restore |"]);
}
