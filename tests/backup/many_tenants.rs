//! R22: among many tenants, a backup transfers and stores what has changed.

use futures_util::{StreamExt as _, stream};
use http::Method;
use ranch_chaos::Ranch;
use ranch_chaos::relay::Relay;
use serde_json::{Value, json};

use crate::backup::{admin, at, backups, chunk_files, fill, path, restore_and_compare};
use crate::support::{command, small_ranch, stdout};

const TENANTS: u32 = 150;

/// Takes a backup. Returns its summary, and the number of bytes that it has transferred.
async fn back_up_counting(ranch: &Ranch) -> (Value, u64) {
    let relay = Relay::start(ranch.addr()).unwrap();
    relay.set("count".parse().unwrap()).await.unwrap();
    let dir = backups(ranch);
    let mut backup = command(ranch, ["backup", path(&dir), "--json", "--rate-mb-s", "0"]);
    let output = backup.env("RANCH_URL", relay.url()).output().await.unwrap();
    (serde_json::from_str(&stdout(&output)).unwrap(), relay.hits())
}

#[tokio::test]
async fn a_backup_of_one_new_key_and_one_note_is_small() {
    let (ranch, key) = small_ranch("will").await;
    let ranch = &ranch;
    // Large scopes give the records 2 MB.
    let adding = stream::iter(0..TENANTS).map(|number| async move {
        let mut random = fastrand::Rng::with_seed(number.into());
        let folder = |at| {
            let name: String = (0..204).map(|_| random.lowercase()).collect();
            json!({"in": format!("{at}/{name}/")})
        };
        let scoped = json!({"scope": (0..64).map(folder).collect::<Vec<_>>()});
        let key = ranch.add_tenant(&format!("t{number}")).await.unwrap();
        let keys = format!("tenants/t{number}/keys");
        assert_eq!(admin(ranch, Method::POST, &keys, scoped).await.0, 201);
        // Some tenants never write, and some have chunks that end a batch.
        match number % 50 {
            0 => {}
            1 => fill(ranch, &key, 0..50, 1_000).await,
            _ => fill(ranch, &key, number..number + 1, 20).await,
        }
        key
    });
    let keys: Vec<_> = adding.buffered(16).collect().await;
    fill(ranch, &key, 0..1, 20).await;
    let (first, all_bytes) = back_up_counting(ranch).await;
    assert_eq!(first["tenants"], TENANTS + 1);
    let chunks = chunk_files(&backups(ranch)).len();

    let added = admin(ranch, Method::POST, "tenants/t7/keys", json!({})).await.1;
    ranch.client(Some(&keys[9])).write("barn", &at(9), "changed").await.unwrap();
    let (second, bytes) = back_up_counting(ranch).await;
    assert!(bytes < all_bytes / 3, "the backup has transferred {bytes} of {all_bytes} bytes");
    assert!(second["new_bytes"].as_u64().unwrap() < 600_000, "{second}");
    assert!(chunk_files(&backups(ranch)).len() <= chunks + 6);

    let tenants = ["t0", "t1", "t9", "t51", "t99", "will"];
    let other = restore_and_compare(ranch, &backups(ranch), &tenants).await;
    let read = other.client(added["api_key"].as_str()).read("barn", &at(7)).await.unwrap();
    assert_eq!(read.status, 200);
}
