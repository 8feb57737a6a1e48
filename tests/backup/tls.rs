//! Backups with TLS as in docs/how-to/tls.md: through a separate router with its own
//! certificate, and through the routers of nodes.

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Client, Layout, Ranch};
use serde_json::{Value, json};

use crate::backup::{back_up, backups, fill, out, path, run, tenant_data};
use crate::support::{
    admin_get, assert_contains, assert_refused, command, launch, parse_json, routers, small_ranch,
    start_and_wait, stdout, wait_until,
};

/// Backup, verification and restore work through every router, and every router shows the result.
#[tokio::test]
async fn backups_work_through_every_router_with_tls() {
    let layout = Layout { tls: true, embedded: true, shards: 2, ..Layout::default() };
    let (ranch, key) = launch(&layout, "will").await;
    fill(&ranch, &key, 0..300, 1_000).await;
    let before = tenant_data(&ranch, "will", &["barn"]).await;
    let routers = routers(&ranch);
    let age = async |router| {
        let metrics = Client::new(router, Some(ADMIN_KEY)).get("/api/v2/metrics").await.unwrap();
        let metrics = metrics.text();
        let line = metrics.lines().find_map(|line| line.strip_prefix("ranch_backup_age_seconds "));
        line.unwrap_or_else(|| panic!("no age of the last backup in {metrics}")).to_owned()
    };
    for router in &routers {
        assert_eq!(age(*router).await, "+Inf");
    }

    for (number, router) in routers.iter().enumerate() {
        let cli = async |args: &[&str]| {
            let mut command = command(&ranch, args);
            stdout(&command.env("RANCH_URL", format!("http://{router}")).output().await.unwrap())
        };
        let dir = backups(&ranch).join(number.to_string());
        let taken = parse_json(&cli(&["backup", path(&dir), "--json"]).await);
        assert_eq!(
            (&taken["tenants"], &taken["scrolls"]),
            (&json!(1 + number), &json!(300 * (1 + number)))
        );
        assert!(cli(&["verify", path(&dir)]).await.contains("is intact"));
        let name = format!("copy{number}");
        cli(&["restore", path(&dir), "--tenant", "will", "--as", &name]).await;
        let below = format!("tenants/{name}");
        let is_active = async || admin_get(&ranch, &below).await["status"] == "active";
        wait_until("the separate router to know the copy", is_active).await;
        assert_eq!(tenant_data(&ranch, &name, &["barn"]).await, before, "by {router}");
        let status = cli(&["status"]).await;
        assert!(status.contains("\nlast backup: ") && !status.contains("never"), "{status}");
    }
    for router in &routers {
        let age: f64 = age(*router).await.parse().unwrap();
        assert!(age < 600.0, "{router}: {age}");
    }
}

/// Every router reports a failed backup, also after a restart of all of them.
#[tokio::test]
async fn a_failed_backup_is_reported_also_after_a_restart() {
    let (mut ranch, _) = small_ranch("will").await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    // A backup directory cannot replace a file.
    let blocked = ranch.dir().join("file");
    std::fs::write(&blocked, "").unwrap();
    assert_refused(&run(&ranch, &["backup", path(&blocked)]).await, &[path(&blocked)]);
    let last_backup = async |ranch: &Ranch| admin_get(ranch, "cluster").await["backup"].take();
    let reported = last_backup(&ranch).await;
    assert!(reported["failure"].as_str().unwrap().contains(path(&blocked)), "{reported}");
    assert!(
        reported["age_s"].as_u64().unwrap() < 600,
        "the age is that of the last complete backup: {reported}"
    );
    ranch.node(1).unwrap().kill().unwrap();
    ranch.router().kill().unwrap();
    start_and_wait(&mut ranch).await;
    // The shard can be ready before the meta group has applied its last entry again.
    let is_reported = async || last_backup(&ranch).await["ended_at"] == reported["ended_at"];
    wait_until("the failed backup", is_reported).await;
    let status = run(&ranch, &["status"]).await;
    assert_eq!(status.status.code(), Some(1));
    assert_contains(&String::from_utf8_lossy(&status.stdout), &["FAILED", "[backup_failed]"]);
    // R25: another repository's success does not hide the failure.
    back_up(&ranch, &dir).await;
    assert_eq!(last_backup(&ranch).await["failure"], reported["failure"]);
    out(&ranch, &["backup", "--forget", path(&blocked)]).await;
    // A warning does not change the exit status.
    let status = out(&ranch, &["status"]).await;
    assert!(status.contains("[single_copy]") && !status.contains("no problems"), "{status}");
    let reported = last_backup(&ranch).await;
    assert_eq!((&reported["failure"], &reported["damaged_chunks"]), (&Value::Null, &json!(0)));
}
