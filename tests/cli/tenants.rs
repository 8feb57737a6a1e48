//! All commands of `ranch tenant`.

use std::time::Duration;

use ranch_chaos::ranch::{ADMIN_KEY, START_LIMIT};
use ranch_chaos::wait::until;
use ranch_chaos::{Cluster, Layout};
use serde_json::Value;

use crate::support::{cli, launch, parse_json, ranch_with, refusal, small_ranch, stdout, text};

#[tokio::test]
async fn a_tenant_from_creation_to_purge() {
    let (ranch, _) = ranch_with("other").await;
    let run = async |line: &str| cli(&ranch, "", line.split_whitespace()).await;
    let out = async |line: &str| stdout(&run(line).await);
    let key = out("tenant add will --quota-mb 1 --weight 3").await.trim().to_owned();
    assert!(key.starts_with("pmb-v1-"), "{key}");
    assert!(out("tenant list").await.contains("will"));

    let quota = parse_json(&out("tenant quota will 2.5 --json").await);
    assert_eq!(quota["quota_mb"], 2.5);
    let set = parse_json(&out("tenant set will --quota-mb none --rate-per-s 50 --json").await);
    assert_eq!((&set["quota_mb"], &set["rate_per_s"]), (&Value::Null, &Value::from(50.0)));
    assert!(out("tenant show will").await.contains("rate_per_s"));
    assert_eq!(set["weight"], 3);
    assert_eq!(parse_json(&out("tenant set will --weight 7 --json").await)["weight"], 7);
    assert!(refusal(&run("tenant set will --weight 0").await).contains("from 1 to 1000"));
    let top = parse_json(&out("tenant top --seconds 1 --json").await);
    assert_eq!(top["nodes_missing"], serde_json::json!([]));

    let reader = out("tenant key add will --role ro --label backup").await.trim().to_owned();
    let keys = parse_json(&out("tenant key list will --json").await);
    let keys = keys["keys"].as_array().unwrap();
    assert_eq!(keys.len(), 2);
    let table = out("tenant key list will").await;
    assert!(table.contains("KEY ID") && table.contains("backup") && !table.contains(&reader));
    assert!(table.contains("MANAGES KEYS") && table.contains("ERASES HISTORY"), "{table}");
    stdout(&cli(&ranch, &key, ["write", "notes/todo", "hay"]).await);
    stdout(&cli(&ranch, &key, ["write", "1.1.1/1.1.1/1.1.2", "two"]).await);
    assert!(refusal(&cli(&ranch, &reader, ["write", "a/b", "x"]).await).contains("may only read"));
    let backup = keys.iter().find(|key| key["label"] == "backup").unwrap();
    out(&format!("tenant key revoke will {}", backup["key_id"].as_str().unwrap())).await;
    assert!(refusal(&cli(&ranch, &reader, ["read", "notes/todo"]).await).contains("401"));
    assert!(out("tenant stats will").await.contains("storage_used_bytes"));

    let archive = ranch.dir().join("will.tar");
    out("tenant disable will").await;
    out(&format!("tenant archive will {}", archive.display())).await;
    let mut tar = std::process::Command::new("tar");
    stdout(&tar.arg("xf").arg(&archive).current_dir(ranch.dir()).output().unwrap());
    let named = std::fs::read_to_string(ranch.dir().join("will/named-scrolls.jsonl")).unwrap();
    assert!(named.contains("notes/todo") && named.contains("hay"), "{named}");

    assert!(refusal(&run("tenant purge will").await).contains("--yes"));
    assert!(out("tenant purge will --yes").await.contains("purged"));
    assert!(refusal(&run("tenant show will").await).contains("404"));

    // The archive can be imported into a new tenant, packed or unpacked.
    let key = out("tenant add will").await.trim().to_owned();
    let unpacked = ranch.dir().join("will");
    for path in [&unpacked, &archive] {
        stdout(&cli(&ranch, &key, ["import", path.to_str().unwrap()]).await);
        let read = cli(&ranch, &key, ["read", "1.1.1/1.1.1/1.1.2", "--phext", "index"]).await;
        assert_eq!(stdout(&read), "two");
        assert_eq!(stdout(&cli(&ranch, &key, ["read", "notes/todo"]).await), "hay");
        stdout(&cli(&ranch, &key, ["delete", "notes/todo"]).await);
    }
    let log = std::fs::read_to_string(ranch.dir().join("router.log")).unwrap();
    assert!(
        log.contains("purge tenant") && log.contains("audit"),
        "the purge is not in the audit log"
    );
    assert!(!log.contains(&key) && !log.contains(&reader) && !log.contains(ADMIN_KEY));
}

#[tokio::test]
async fn a_revocation_by_label_passes_over_expired_keys() {
    let (ranch, key) = small_ranch("will").await;
    let out = async |line: &str| stdout(&cli(&ranch, &key, line.split(' ')).await);
    out("key add claude --expires-at 5s").await;
    let has_expired = async || out("key list").await.contains("expired").then_some(());
    until("the key's expiry", Duration::from_mins(1), has_expired).await.unwrap();
    let added = parse_json(&out("key add claude --json").await);
    assert_eq!(parse_json(&out("key revoke claude --json").await)["key_id"], added["key_id"]);
}

#[tokio::test]
async fn a_tenant_is_led_from_its_home_zone() {
    let (ranch, _) = launch(&Layout { shards: 2, zones: 3, ..Layout::default() }, "other").await;
    let run = async |line: &str| cli(&ranch, "", line.split_whitespace()).await;
    let out = async |line: &str| stdout(&run(line).await);
    let wait_for_leader = async |tenant: &str, node: u32| {
        let is_home = |it: &Cluster| it.leader_of(tenant) == Some(node) && !it.fails("home_zone");
        ranch.wait_cluster("a leader in the home zone", START_LIMIT, is_home).await.unwrap();
    };
    let unknown = refusal(&run("tenant add will --home-zone barn").await);
    assert!(unknown.contains("choose one of zone1, zone2, zone3"), "{unknown}");
    out("tenant add will --home-zone zone3").await;
    out("tenant set other --home-zone zone2").await;
    wait_for_leader("will", 3).await;
    wait_for_leader("other", 2).await;
    assert!(out("tenant list").await.contains("zone3"));

    out("tenant add third --home-zone zone1").await;
    let status = text(&run("status").await.stdout);
    assert!(status.contains("not in effect for third: each home zone needs a shard"), "{status}");
    let removed = parse_json(&out("tenant set third --home-zone none --json").await);
    assert_eq!(removed["home_zone"], Value::Null);

    let backups = ranch.dir().join("backups");
    out(&format!("backup {}", backups.display())).await;
    out(&format!("restore {} --tenant will --as copy", backups.display())).await;
    assert_eq!(parse_json(&out("tenant show copy --json").await)["home_zone"], "zone3");
    wait_for_leader("copy", 3).await;
}

#[tokio::test]
async fn a_rotation_names_the_child_keys_that_still_expire_with_the_old_key() {
    let (ranch, _) = small_ranch("will").await;
    let run = async |key: &str, line: &str| cli(&ranch, key, line.split(' ')).await;
    let old = parse_json(&stdout(&run("", "tenant key add will --expires-at 9d --json").await));
    let new = parse_json(&stdout(&run("", "tenant key add will --json").await));
    for line in ["key add heir", "key add capped --expires-at 30d", "key add brief --expires-at 1d"]
    {
        stdout(&run(old["api_key"].as_str().unwrap(), line).await);
    }
    let [old, new] = [&old, &new].map(|key| key["key_id"].as_str().unwrap());
    let said =
        text(&run("", &format!("tenant key revoke will {old} --successor {new}")).await.stderr);
    assert!(said.contains("(capped) still") && said.matches("warning").count() == 1, "{said}");
}
