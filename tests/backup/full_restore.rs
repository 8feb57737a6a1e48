//! Restores all tenants into another ranch.

use std::time::Instant;

use http::Method;
use ranch_chaos::Layout;
use ranch_chaos::ranch::ADMIN_KEY;
use serde_json::{Value, json};

use crate::backup::{
    LIMIT, admin, back_up, backups, consistency, empty, fill, filled_ranch, list_backups, one_node,
    out, path, run, tenant_data,
};
use crate::support::{self, admin_get, assert_contains, assert_refused, launch};

/// R1: everything that was acknowledged when the backup began is restored into a ranch of another
/// size, with revisions, times, keys and statistics. New revisions continue after the old ones.
#[tokio::test]
async fn a_backup_is_restored_into_a_ranch_of_another_size() {
    let (ranch, key) = launch(&Layout::default(), "will").await;
    let reader = out(&ranch, &["tenant", "key", "add", "will", "--role", "ro"]).await;
    let revoked = out(&ranch, &["tenant", "key", "add", "will", "--label", "revoked"]).await;
    let keys = admin_get(&ranch, "tenants/will/keys").await;
    let keys = keys["keys"].as_array().unwrap();
    let name =
        keys.iter().find(|key| key["label"] == "revoked").unwrap()["key_id"].as_str().unwrap();
    out(&ranch, &["tenant", "key", "revoke", "will", name]).await;
    let quiet = ranch.add_tenant_with("quiet", 1.0, Some(50)).await.unwrap();
    ranch.add_tenant("nothing").await.unwrap();
    out(&ranch, &["tenant", "disable", "nothing"]).await;
    ranch.add_tenant("busy").await.unwrap();
    let busy = out(&ranch, &["tenant", "key", "add", "busy"]).await;

    fill(&ranch, &key, 0..600, 4_000).await;
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    let large = "large ".repeat(500_000);
    assert_eq!(client.write("barn", "loft/large", large).await.unwrap().status, 200);
    assert_eq!(client.write("notes", "notes/todo", "feed horses").await.unwrap().status, 200);
    // The scroll with the last revision is deleted.
    client.write("notes", "a/b", "x").await.unwrap();
    let last = client.delete("notes", "a/b").await.unwrap();
    assert_eq!(last.status, 200, "{}", last.text());
    let phexts = ["barn", "notes"];
    let before = tenant_data(&ranch, "will", &phexts).await;

    let running = support::full_load(&ranch, "busy", &busy, 71).await;
    let dir = backups(&ranch);
    let (started, began_us) = (Instant::now(), running.elapsed_us());
    let taken = back_up(&ranch, &dir).await;
    let during = began_us..running.elapsed_us();
    println!("backup under load: {taken} in {:?}", started.elapsed());
    running.progress(50, LIMIT).await.expect("requests succeed");
    assert_eq!(running.failed(), 0, "no request failed");
    let history = support::judge(&ranch, running).await;
    let after = tenant_data(&ranch, "will", &phexts).await;
    assert_eq!(after, before);
    assert_contains(&out(&ranch, &["verify", path(&dir)]).await, &["is intact"]);

    let other = empty(1, 7).await;
    let started = Instant::now();
    let message = out(&other, &["restore", path(&dir)]).await;
    println!("{message} in {:?}", started.elapsed());
    assert!(message.contains("4 tenants"), "{message}");
    assert_eq!(tenant_data(&other, "will", &phexts).await, before);
    let moment =
        crate::backup::tenant_in_manifest(&dir, &taken["name"], "busy")["revision"].as_u64();
    consistency::check_one_moment(&other, &busy, &history, during, moment.unwrap()).await;
    keys_work(&other, &key, &reader, &revoked).await;
    let shown = admin_get(&other, "tenants/quiet").await;
    assert_eq!((&shown["quota_mb"], &shown["rate_per_s"]), (&json!(1.0), &json!(50.0)));
    let shown = admin_get(&other, "tenants/nothing").await;
    assert_eq!(shown["status"], "disabled");
    let mut client = other.client(Some(&quiet));
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", "new").await.unwrap().status, 200);

    // New revisions are beyond all that can have been assigned, and exact in JavaScript.
    let mut client = other.client(Some(&key)).with_limit(LIMIT);
    let next = client.write("notes", "notes/todo", "feed cows").await.unwrap();
    let todo = client.read("notes", "notes/todo").await.unwrap();
    assert_eq!((next.status, todo.text().as_str()), (200, "feed cows"));
    assert!((1 << 50..1 << 53).contains(&todo.etag().unwrap()));

    // Existing tenants are not overwritten, and completely restored ones are skipped.
    let again = out(&other, &["restore", path(&dir)]).await;
    assert!(again.contains("0 tenants") && again.contains("4 were already restored"), "{again}");
    other.add_tenant("unrelated").await.unwrap();
    assert_refused(&run(&other, &["restore", path(&dir)]).await, &["unrelated", "empty ranch"]);
}

async fn keys_work(other: &ranch_chaos::Ranch, key: &str, reader: &str, revoked: &str) {
    let text = "feed horses";
    for good in [key, reader] {
        let read = other.client(Some(good)).read("notes", "notes/todo").await.unwrap();
        assert_eq!((read.status, read.text().as_str()), (200, text));
    }
    let mut client = other.client(Some(reader));
    assert_eq!(client.write("notes", "notes/todo", "x").await.unwrap().status, 403);
    let mut client = other.client(Some(revoked));
    assert_eq!(client.read("notes", "notes/todo").await.unwrap().status, 401);
    // A key whose digest has the other salt is not created a second time.
    let body = json!({ "key": key });
    let (status, message) = admin(other, Method::POST, "tenants/quiet/keys", body).await;
    assert_eq!(status, 409, "{message}");
}

/// A second backup stores only changed data. Backups beyond `--keep` are removed.
#[tokio::test]
async fn a_second_backup_stores_only_changes() {
    let (ranch, key, dir) = filled_ranch(&one_node(4), 4_000, 4_000).await;
    let number = |taken: &Value, name: &str| taken[name].as_u64().unwrap();
    let first = back_up(&ranch, &dir).await;
    assert!(number(&first, "new_bytes") > 15 << 20, "{first}");
    let same = back_up(&ranch, &dir).await;
    // The records have not changed, either.
    assert_eq!((number(&same, "new_chunks"), number(&same, "new_bytes")), (0, 0), "{same}");
    fill(&ranch, &key, 10_000..10_001, 100).await;
    let mut client = ranch.client(Some(&key));
    client.write("barn", &crate::backup::at(2_000), "changed").await.unwrap();
    let third = back_up(&ranch, &dir).await;
    let (chunks, bytes) = (number(&third, "new_chunks"), number(&third, "new_bytes"));
    println!("first {first}\nthird {third}");
    assert!((1..=6).contains(&chunks), "{third}");
    assert!(bytes * 2 < number(&first, "new_bytes"), "{third}");

    let list = out(&ranch, &["backup", path(&dir), "--list"]).await;
    assert_eq!(list.lines().count(), 4, "{list}");
    out(&ranch, &["backup", path(&dir), "--keep", "2"]).await;
    assert_eq!(list_backups(&ranch, &dir).await.len(), 2);
    out(&ranch, &["verify", path(&dir)]).await;
}

/// A chunk can be read in parts, as backups with a rate limit do.
#[tokio::test]
async fn a_chunk_can_be_read_in_parts() {
    let (ranch, key) = launch(&one_node(4), "will").await;
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    let large = "large ".repeat(500_000);
    assert_eq!(client.write("barn", "loft/large", large).await.unwrap().status, 200);
    let mut admin = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let mut ask = async |method, below: &str| {
        let target = format!("/api/v2/admin/backup{below}");
        let accept = [("accept", "application/json, application/octet-stream")];
        let answer = admin.send(method, &target, &accept, String::new()).await.unwrap();
        (answer.status, answer.body)
    };
    let (_, about) = ask(Method::GET, "").await;
    let about: Value = serde_json::from_slice(&about).unwrap();
    let mut whole = Vec::new();
    for shard in about["shards"].as_array().unwrap() {
        let (_, opened) = ask(Method::POST, &format!("/copies?shard={shard}")).await;
        let opened: Value = serde_json::from_slice(&opened).unwrap();
        let first = format!("/copies/{}/0", opened["copy"].as_str().unwrap());
        let (_, piece) = ask(Method::GET, &first).await;
        let piece: Value = serde_json::from_slice(&piece).unwrap();
        let Some(length) = piece["chunk"]["bytes"].as_u64() else { continue };
        whole = ask(Method::GET, &format!("{first}/bytes")).await.1.to_vec();
        assert_eq!(whole.len() as u64, length);
        // A response has at most one megabyte, whatever length is requested.
        for (length, most) in
            [("", 1 << 20), ("&length=70000", 70_000), ("&length=9999999", 1 << 20)]
        {
            let (mut parts, mut sizes) = (Vec::new(), Vec::new());
            while parts.len() < whole.len() {
                let offset = parts.len();
                let asked = format!("{first}/bytes?offset={offset}{length}");
                let (status, part) = ask(Method::GET, &asked).await;
                assert!(status == 200 && !part.is_empty(), "{asked}: {status}");
                sizes.push(part.len());
                parts.extend_from_slice(&part);
            }
            assert!(parts == whole, "{length}");
            assert_eq!(sizes[0], most, "{length}");
        }
        let after = format!("{first}/bytes?offset={length}");
        assert_eq!(ask(Method::GET, &after).await, (200, Vec::new().into()));
        for bad in ["length=0", "length=x", "offset=-1"] {
            let (status, message) = ask(Method::GET, &format!("{first}/bytes?{bad}")).await;
            let field = bad.split('=').next().unwrap();
            assert!(String::from_utf8_lossy(&message).contains(field), "{bad}: {message:?}");
            assert_eq!(status, 400, "{bad}");
        }
    }
    assert!(whole.len() > 2 << 20, "no shard has the text");
}
