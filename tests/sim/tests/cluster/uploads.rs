//! Unfinished uploads that compete for a quota.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use ranch_chaos::Client;
use ranch_http_client::api::{PhextClient, Source, Transfers, Upload};
use ranch_http_client::{Http, Trust};
use ranch_proto::api_key::Secret;
use ranch_sim::cluster::{ADMIN_KEY, Host};

use crate::ranch::{Ranch, wait_until};
use crate::sites::simulate_sites;
use crate::transfers::noise;

/// A round trip that does not count as distant.
pub const NEARBY: Duration = Duration::from_millis(2);

/// Starts a router, adds the tenant `ann` with a quota of 5 MiB, and returns its key.
pub async fn small_tenant(ranch: &Ranch) -> String {
    ranch.start_router().await;
    let tenant = br#"{"tenant_id":"ann","quota_mb":5}"#;
    assert!(status(ADMIN_KEY, Method::POST, "admin/tenants/add", tenant).await < 300);
    let key = ranch.add_key("ann").await;
    wait_until("the key", async || status(&key, Method::GET, "usage", b"").await == 200).await;
    key
}

pub async fn status(key: &str, method: Method, path: &str, body: &[u8]) -> u16 {
    let client = Client::new(Host::Router(1).http_addr(), Some(key));
    let (mut client, target) =
        (client.with_limit(Duration::from_mins(1)), format!("/api/v2/{path}"));
    client.send(method, &target, &[], body.to_vec()).await.unwrap().status
}

async fn transfers(key: &str) -> Transfers {
    let url = format!("http://{}", Host::Router(1).http_addr());
    let http = Http::new(&url, &Trust::System, Some(&Secret::new(key))).unwrap();
    Transfers::new(&PhextClient { http, phext: None, tenant: None }).await.unwrap()
}

#[test]
fn an_upload_keeps_its_room_only_while_it_is_active() {
    simulate_sites(NEARBY, async |ranch| {
        let key = small_tenant(ranch).await;
        let add = async |name: &str, offset: u32| {
            let path = format!("uploads/{name}.mp4?upload=u&size=3000000&offset={offset}");
            status(&key, Method::PUT, &path, b"x").await
        };
        assert_eq!(add("first", 0).await, 200);
        let active = async {
            for offset in 1..12 {
                tokio::time::sleep(Duration::from_secs(1)).await;
                assert_eq!(add("first", offset).await, 200);
            }
        };
        assert_eq!(tokio::join!(active, add("second", 0)).1, 507);
        assert_eq!(add("second", 0).await, 200);
        assert_eq!(status(&key, Method::GET, "uploads/first.mp4?upload=u", b"").await, 404);
    });
}

#[test]
fn the_client_of_an_evicted_upload_starts_over() {
    simulate_sites(NEARBY, async |ranch| {
        let key = small_tenant(ranch).await;
        let (transfers, source) = (transfers(&key).await, Source::from(noise(3)));
        let arrived = Cell::new(0);
        let progress = |bytes| arrived.set(bytes);
        let mut upload = Box::pin(transfers.upload(Upload::new("film.mp4", &source), progress));
        while arrived.get() == 0 {
            assert!(tokio::time::timeout(Duration::from_millis(1), &mut upload).await.is_err());
        }
        let other = "uploads/other.mp4?upload=u&size=3000000";
        assert_eq!(status(&key, Method::PUT, other, b"").await, 200);
        assert_eq!(transfers.client.usage().await.unwrap().storage.unwrap().uploads, 1);
        upload.await.unwrap();
        assert_eq!(status(&key, Method::GET, "uploads/other.mp4?upload=u", b"").await, 404);
    });
}

#[test]
fn concurrent_uploads_of_one_file_all_succeed() {
    simulate_sites(NEARBY, async |ranch| {
        let key = small_tenant(ranch).await;
        let (transfers, source) = (&transfers(&key).await, &Source::from(noise(3)));
        let upload = async |number: u64| {
            tokio::time::sleep(Duration::from_millis(number * number * 10)).await;
            transfers.upload(Upload::new("film.mp4", source), |_| {}).await.unwrap();
        };
        join_all((0..6).map(upload)).await;
        assert_eq!(transfers.client.usage().await.unwrap().storage.unwrap().uploads, 0);
    });
}
