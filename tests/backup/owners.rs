//! R4, R16: a restore gives no data to another owner, and brings back no access that has ended.

use http::Method;
use ranch_chaos::{Layout, Ranch};
use serde_json::json;

use crate::backup::{
    admin, at, back_up, backups, empty, fill, list_backups, out, path, run, scrolls_of,
};
use crate::failover::lost_majority;
use crate::support::{
    LIMIT, cli, kill, launch, parse_json, refusal, small_ranch, stdout, wait_until_applied,
};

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
    let third = empty(1, 1).await;
    for (cluster, options, expected) in [(&other, &[][..], 403), (&third, &["--tenant=ann"], 200)] {
        out(cluster, &[&restore[..], options].concat()).await;
        assert_eq!((status(cluster, &key).await, status(cluster, leaked).await), (expected, 401));
    }
}

#[tokio::test]
async fn a_schedule_records_ended_access_and_a_repeated_restore_applies_it() {
    let (ranch, ann) = small_ranch("ann").await;
    let (bob, eve) =
        (ranch.add_tenant("bob").await.unwrap(), ranch.add_tenant("eve").await.unwrap());
    for key in [&ann, &bob, &eve] {
        fill(&ranch, key, 0..1, 10).await;
    }
    let laptop = stdout(&cli(&ranch, &ann, ["key", "add", "laptop"]).await).trim().to_owned();
    let dir = backups(&ranch);
    out(&ranch, &["backup", path(&dir), "--every", "365d", "--keep", "1"]).await;
    out(&ranch, &["backup", "--due"]).await;
    let first = list_backups(&ranch, &dir).await[0]["backup"].clone();
    let restore = ["restore", path(&dir), "--json", "--backup", first.as_str().unwrap()];
    let resumed = empty(1, 1).await;
    out(&resumed, &restore).await;

    for line in ["key revoke laptop", "tenant disable bob", "tenant purge eve --yes"] {
        stdout(&cli(&ranch, &ann, line.split(' ')).await);
        let due = async || out(&ranch, &["backup", "--due", "--json"]).await;
        assert!(due().await != "[]" && due().await == "[]", "{line}");
    }
    let listed = list_backups(&ranch, &dir).await;
    assert!(listed.len() == 2 && listed[0]["backup"] == first, "{listed:?}");
    for cluster in [&resumed, &empty(1, 1).await] {
        let done = parse_json(&out(cluster, &restore).await);
        assert_eq!(done["closed_tenants"], json!(["bob", "eve"]));
        assert_eq!(done["closed_keys"]["ann"].as_array().unwrap().len(), 1);
        for (key, expected) in [(&ann, 200), (&laptop, 401), (&bob, 403), (&eve, 403)] {
            assert_eq!(status(cluster, key).await, expected);
        }
        assert_eq!(scrolls_of(cluster, "eve").await, 1);
    }
    out(&ranch, &["restore", path(&dir), "--tenant=eve"]).await;
    assert_eq!(status(&ranch, &eve).await, 200);
}

#[tokio::test]
async fn the_next_backup_repeats_what_a_recovery_has_lost() {
    let (mut ranch, ann) = launch(&Layout { shards: 1, ..Layout::default() }, "ann").await;
    let (bob, dir) = (ranch.add_tenant("bob").await.unwrap(), backups(&ranch));
    let laptop = stdout(&cli(&ranch, &ann, ["key", "add", "laptop"]).await).trim().to_owned();
    out(&ranch, &["backup", path(&dir), "--every", "365d"]).await;
    out(&ranch, &["backup", "--due"]).await;
    wait_until_applied(&ranch, 0).await;
    ranch.node(1).unwrap().stop(LIMIT).await.unwrap();
    for line in ["key revoke laptop", "tenant disable bob", "backup --due"] {
        stdout(&cli(&ranch, &ann, line.split(' ')).await);
    }
    kill(&mut ranch, &[2, 3]);
    stdout(&lost_majority::run(&ranch, "recover --name node1 --yes").await);
    ranch.node(1).unwrap().start().unwrap();
    // The key works again, because the survivor has missed its revocation.
    lost_majority::write(&ranch, &laptop, "after the recovery").await;
    out(&ranch, &["backup", "--due"]).await;
    for (key, expected) in [(&ann, 404), (&laptop, 401), (&bob, 403)] {
        assert_eq!(status(&ranch, key).await, expected);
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
