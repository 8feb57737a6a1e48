//! R4, R16: a restore gives no data to another owner, and brings back no revoked key.

use http::Method;
use ranch_chaos::Ranch;
use serde_json::json;

use crate::backup::{admin, at, back_up, backups, empty, fill, out, path, run};
use crate::support::{cli, parse_json, refusal, small_ranch, stdout};

async fn status(ranch: &Ranch, key: &str) -> u16 {
    ranch.client(Some(key)).read("barn", &at(0)).await.unwrap().status
}

#[tokio::test]
async fn revocations_survive_purges_and_restores_into_other_clusters() {
    let (ranch, key) = small_ranch("ann").await;
    fill(&ranch, &key, 0..3, 10).await;
    let (_, added) = admin(&ranch, Method::POST, "tenants/ann/keys", json!({})).await;
    let (leaked, dir) = (added["api_key"].as_str().unwrap(), backups(&ranch));
    let first = back_up(&ranch, &dir).await["name"].clone();
    out(&ranch, &["tenant", "key", "revoke", "ann", added["key_id"].as_str().unwrap()]).await;
    out(&ranch, &["tenant", "purge", "ann", "--yes"]).await;
    let restore = ["restore", path(&dir), "--backup", first.as_str().unwrap()];
    let other = empty(1, 1).await;
    for cluster in [&ranch, &other] {
        let new = out(cluster, &[&restore[..], &["--tenant=ann", "--as=audit"]].concat()).await;
        assert_eq!(status(cluster, &new).await, 200);
        assert_eq!((status(cluster, &key).await, status(cluster, leaked).await), (401, 401));
        out(cluster, &["tenant", "purge", "audit", "--yes"]).await;
    }

    // Only this backup, which has no tenants, can tell another cluster about the revocation.
    back_up(&ranch, &dir).await;
    for (cluster, options) in [(other, &[][..]), (empty(1, 1).await, &["--tenant=ann"])] {
        out(&cluster, &[&restore[..], options].concat()).await;
        assert_eq!((status(&cluster, &key).await, status(&cluster, leaked).await), (200, 401));
    }
}

#[tokio::test]
async fn child_keys_are_restored_unless_an_ancestor_was_revoked_later() {
    let (ranch, key) = small_ranch("ann").await;
    fill(&ranch, &key, 0..1, 10).await;
    let with = async |ranch: &Ranch, key: &str, line: &str| {
        stdout(&cli(ranch, key, line.split(' ')).await).trim().to_owned()
    };
    let laptop = with(&ranch, &key, "key add laptop --manage-keys on").await;
    let claude = with(&ranch, &laptop, "key add claude --phext barn").await;
    let phone = with(&ranch, &key, "key add phone --role ro").await;
    out(&ranch, &["cluster", "set", "--child-keys", "off"]).await;
    let dir = backups(&ranch);
    let first = back_up(&ranch, &dir).await["name"].clone();
    let listed = parse_json(&with(&ranch, &laptop, "key list --json").await);
    with(&ranch, &key, "key revoke laptop").await;
    let log = std::fs::read_to_string(ranch.dir().join("router.log")).unwrap();
    let entry = log.lines().find(|line| line.contains("descendants")).unwrap();
    assert!(entry.contains(listed["keys"][0]["key_id"].as_str().unwrap()), "{entry}");
    back_up(&ranch, &dir).await;

    let other = empty(1, 1).await;
    out(&other, &["restore", path(&dir), "--backup", first.as_str().unwrap()]).await;
    for (key, expected) in [(&laptop, 401), (&claude, 401), (&phone, 200)] {
        assert_eq!(status(&other, key).await, expected);
    }
    with(&other, &key, "key revoke phone").await;
    assert_eq!(status(&other, &phone).await, 401);
    assert!(refusal(&cli(&other, &key, ["key", "add", "tablet"]).await).contains("403"));
}

#[tokio::test]
async fn a_restore_in_place_needs_a_flag_for_a_tenant_of_another_origin() {
    let (ranch, former) = small_ranch("ann").await;
    fill(&ranch, &former, 0..3, 10).await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    let in_place = ["restore", path(&dir), "--tenant=ann", "--in-place"];

    // A restored tenant is still the same one, also in another cluster.
    let other = empty(1, 1).await;
    out(&other, &["restore", path(&dir)]).await;
    other.client(Some(&former)).delete("barn", &at(0)).await.unwrap();
    assert!(out(&other, &in_place).await.contains("1 created"));

    // In the third cluster, the namesake may even have the same generation.
    out(&ranch, &["tenant", "purge", "ann", "--yes"]).await;
    for cluster in [&ranch, &empty(1, 1).await] {
        let new = cluster.add_tenant("ann").await.unwrap();
        cluster.client(Some(&new)).write("barn", "notes/mine", "mine").await.unwrap();
        for options in [&[][..], &["--dry-run"], &["--as=ann"]] {
            let message = refusal(&run(cluster, &[&in_place[..], options].concat()).await);
            assert!(message.contains("may have another owner"), "{message}");
        }
        assert_eq!(status(cluster, &new).await, 404);
        let forced = [&in_place[..], &["--allow-other-origin", "--json"]].concat();
        let done = parse_json(&out(cluster, &forced).await);
        assert_eq!((&done["created"], &done["deleted"]), (&json!(3), &json!(1)));
    }
}
