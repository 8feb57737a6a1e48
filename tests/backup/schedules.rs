//! R25: scheduled backups outlive a machine, and each repository has its own health.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Layout, Ranch};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::backup::{backups, chunk_files, empty, fill, out, path, run, tenant_data};
use crate::failover::notifications::Webhook;
use crate::support::s3_server::{BUCKET, Kind, S3Server};
use crate::support::{
    admin_get, assert_contains, assert_refused, binary, command, launch, refusal, routers,
    small_ranch, stdout, text,
};

/// The schedules' interval, and the period of the machines' timers.
const INTERVAL: Duration = Duration::from_secs(2);
const EVERY: [&str; 2] = ["--every", "2s"];

/// Does what the machines' timers do after one period, and returns the runs. A machine has only its
/// router and the admin key.
async fn tick(machines: &[(&str, SocketAddr)]) -> Vec<Value> {
    tokio::time::sleep(INTERVAL).await;
    let runs = machines.iter().map(|(name, router)| async move {
        let mut due = Command::from(binary());
        due.args(["backup", "--due", "--json", "--machine", *name]).env_clear().kill_on_drop(true);
        due.env("RANCH_URL", format!("http://{router}")).env("RANCH_ADMIN_KEY", ADMIN_KEY);
        let output = due.output().await.unwrap();
        let runs: Vec<Value> =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        assert_eq!(output.status.success(), runs.iter().all(|run| run["failure"].is_null()));
        runs
    });
    join_all(runs).await.concat()
}

fn has_stored(runs: &[Value], repository: &str) -> bool {
    runs.iter().any(|run| run["repository"] == repository && run["failure"].is_null())
}

/// The repositories, and the findings about backups as `CODE MESSAGE`.
async fn health(ranch: &Ranch) -> (Value, Vec<String>) {
    let mut last = admin_get(ranch, "backup/result").await;
    let findings = ranch.cluster().await.unwrap().checks.clone().into_iter();
    let findings = findings.filter(|finding| finding.code.starts_with("backup"));
    (last["repositories"].take(), findings.map(|it| it.code + " " + &it.message).collect())
}

#[tokio::test]
async fn backups_outlive_their_machine_and_a_local_one_hides_no_offsite_failure() {
    let Some(mut server) = S3Server::launch(Kind::Minio).await else { return };
    let layout = Layout { shards: 1, embedded: true, plain: true, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, "will").await;
    let machines: Vec<_> = ["one", "two", "three"].into_iter().zip(routers(&ranch)).collect();
    fill(&ranch, &key, 0..50, 1_000).await;

    let (url, key_file) = (format!("s3://{BUCKET}/ranch"), ranch.dir().join("backup.key"));
    let (offsite, local) = (format!("{url}@{}", server.addr), backups(&ranch));
    let encryption_key = "5a".repeat(32);
    let with_key = async |server: &S3Server, ranch: &Ranch, verb: &str, more: &[&str]| {
        fs::write(&key_file, &encryption_key).unwrap();
        let mut command = server.ranch(ranch, &[verb, &url, "--encryption-key-file"]);
        let output = command.arg(&key_file).args(more).output().await.unwrap();
        fs::remove_file(&key_file).unwrap();
        stdout(&output)
    };
    with_key(&server, &ranch, "backup", &EVERY).await;
    let (hook, hook_url) = Webhook::start().await;
    out(&ranch, &["notify", &hook_url, "--hold", "3s", "--heartbeat", &hook_url]).await;
    assert!(has_stored(&tick(&machines[..1]).await, &offsite));

    // The machine that takes the backups is destroyed.
    ranch.node(1).unwrap().kill().unwrap();
    fs::remove_dir_all(&ranch.node_config(1).unwrap().data_dir).unwrap();
    let survivors = &machines[1..];
    ranch.wait_ready().await.unwrap();
    fill(&ranch, &key, 25..75, 500).await;
    let runs = [tick(survivors).await, tick(survivors).await].concat();
    assert!(has_stored(&runs, &offsite), "no backup within two intervals: {runs:?}");
    hook.expect("node_down", "node 1", &["alarm"]).await;
    let restored = empty(1, 1).await;
    with_key(&server, &restored, "verify", &[]).await;
    with_key(&server, &restored, "restore", &[]).await;
    let expected = tenant_data(&ranch, "will", &["barn"]).await;
    assert_eq!(tenant_data(&restored, "will", &["barn"]).await, expected);
    drop(restored);
    assert!(has_stored(&tick(&[("replacement", ranch.addr())]).await, &offsite));

    // The credentials break, while local backups succeed.
    out(&ranch, &["backup", path(&local), EVERY[0], EVERY[1]]).await;
    let old_secret = server.secret;
    server.change_secret("another-secret-of-the-server").await;
    for _ in 0..3 {
        let runs = tick(survivors).await;
        assert!(has_stored(&runs, path(&local)) && !has_stored(&runs, &offsite), "{runs:?}");
        let (_, findings) = health(&ranch).await;
        let [finding] = &findings[..] else { panic!("{findings:?}") };
        let start = format!("backup_failed repository {offsite}: ");
        assert!(finding.starts_with(&start) && finding.contains("403"), "{finding}");
    }
    hook.expect("backup_failed", &format!("repository {offsite}"), &["alarm"]).await;
    with_key(&server, &ranch, "backup", &EVERY).await;
    assert!(has_stored(&tick(survivors).await, &offsite));
    let (repositories, findings) = health(&ranch).await;
    assert_eq!(findings, [""; 0]);
    assert!(repositories[0]["failure"].as_str().unwrap().contains("403"), "{repositories}");
    hook.expect("backup_failed", "", &["alarm", "all_clear"]).await;
    hook.wait_for_heartbeats().await;
    hook.expect("backup_failed", "", &["alarm", "all_clear"]).await;
    hook.expect("backup_stalled", "", &[]).await;

    let mut texts: Vec<_> = ranch.logs().into_iter().map(|(_, log)| log).collect();
    texts.push(text(&run(&ranch, &["status", "--json"]).await.stdout));
    texts.extend(chunk_files(&local).iter().map(|file| text(&fs::read(file).unwrap())));
    for secret in [old_secret, server.secret, &encryption_key] {
        assert!(!texts.iter().any(|text| text.contains(secret)), "{secret} has leaked");
    }
}

#[tokio::test]
async fn a_directory_is_used_only_where_it_is_mounted_and_until_it_is_forgotten() {
    let (ranch, key) = small_ranch("will").await;
    let (dir, away) = (backups(&ranch), ranch.dir().join("away"));
    let (owner, other) = ([("owner", ranch.addr())], [("other", ranch.addr())]);
    assert_eq!(tick(&owner).await, Vec::<Value>::new());
    let schedule = ["backup", path(&dir), "--keep", "1", "--machine", "owner"];
    out(&ranch, &[&schedule[..], &EVERY[..]].concat()).await;
    out(&ranch, &[&["backup", path(&dir), "--machine", "owner"][..], &EVERY[..]].concat()).await;
    fill(&ranch, &key, 0..5, 100).await;
    // As if the services' user owned the repository. This fails unless the test runs as root.
    let chown = std::process::Command::new("chown").args(["-R", "4321", path(&dir)]).output();
    for _ in 0..2 {
        assert!(has_stored(&tick(&owner).await, path(&dir)));
    }
    if chown.unwrap().status.success() {
        let mut find = std::process::Command::new("find");
        assert_eq!(stdout(&find.args([path(&dir), "!", "-uid", "4321"]).output().unwrap()), "");
    }
    assert_eq!(out(&ranch, &["verify", path(&dir)]).await.lines().count(), 1, "the run prunes");

    fs::rename(&dir, &away).unwrap();
    assert_eq!(tick(&other).await, Vec::<Value>::new());
    assert!(!has_stored(&tick(&owner).await, path(&dir)) && !dir.exists());
    let status = text(&run(&ranch, &["status"]).await.stdout);
    assert!(status.contains(", every 2 s: ") && status.contains("owner finds no"), "{status}");

    // Another repository appears at the same path.
    out(&empty(1, 1).await, &["backup", path(&dir)]).await;
    assert_refused(&run(&ranch, &["backup", path(&dir)]).await, &["is not the"]);
    assert!(!has_stored(&tick(&other).await, path(&dir)));
    assert_contains(&health(&ranch).await.1.concat(), &["on other: ", "is not the"]);
    fs::remove_dir_all(&dir).unwrap();
    let moved = refusal(&run(&ranch, &["backup", path(&dir), EVERY[0], EVERY[1]]).await);
    assert!(moved.contains("finds no") && !dir.join("ranch-backup").exists(), "{moved}");
    let _ = fs::remove_dir(&dir);

    let restored = text(&run(&empty(1, 1).await, &["restore", path(&away)]).await.stderr);
    let schedule = format!("not restored: the schedule of {}", path(&dir));
    assert!(restored.contains(&schedule) && restored.contains("ranch notify"), "{restored}");

    assert_refused(&run(&ranch, &["backup", "--forget", "s3://other"]).await, &[path(&dir)]);
    out(&ranch, &["backup", "--forget", path(&dir)]).await;
    fs::rename(&away, &dir).unwrap();
    assert_eq!(tick(&owner).await, Vec::<Value>::new());
    assert_eq!(health(&ranch).await, (Value::Null, Vec::new()));

    // A failure causes an early retry only if it is newer than the last backup.
    out(&ranch, &["backup", path(&dir), "--every", "365d", "--machine", "owner"]).await;
    assert!(has_stored(&tick(&owner).await, path(&dir)));
    fs::write(dir.join("id"), "another").unwrap();
    assert!(!has_stored(&tick(&other).await, path(&dir)));
    let found = health(&ranch).await.0[0].take();
    assert!(found["failing"] == true && found["stored_at"] == found["failed_at"], "{found}");
}

#[tokio::test]
async fn a_manual_backup_needs_a_flag_where_its_repository_is_missing_or_replaced() {
    let (ranch, _) = small_ranch("will").await;
    let [dir, link, first, second] = ["dir", "link", "1", "2"].map(|it| ranch.dir().join(it));
    std::os::unix::fs::symlink(&dir, &link).unwrap();
    let backup = ["backup", path(&dir)];
    out(&ranch, &backup).await;
    fs::rename(&dir, &first).unwrap();
    for spelling in [&dir, &link] {
        let refused = run(&ranch, &["backup", path(spelling)]).await;
        assert_refused(&refused, &["finds no repository", "--new-repository"]);
    }
    assert!(!dir.exists() && health(&ranch).await.1.concat().starts_with("backup_failed"));

    // Afterwards, the two disks can take turns.
    out(&ranch, &["backup", path(&dir), "--new-repository"]).await;
    fs::rename(&dir, &second).unwrap();
    fs::rename(&first, &dir).unwrap();
    out(&ranch, &backup).await;
    assert_eq!(health(&ranch).await.1, [""; 0]);

    fs::remove_file(dir.join("id")).unwrap();
    assert_refused(&run(&ranch, &backup).await, &["is not the", "--new-repository"]);
    out(&ranch, &["backup", path(&dir), "--new-repository", EVERY[0], EVERY[1]]).await;
    assert_eq!(fs::read(dir.join("id")).unwrap(), fs::read(second.join("id")).unwrap());
}

#[tokio::test]
async fn a_timer_reports_a_missing_key_file_and_a_damaged_manifest() {
    let (ranch, _) = small_ranch("will").await;
    let dir = backups(&ranch);
    let timer = async |more: &[&str]| {
        let mut timer = command(&ranch, ["backup", path(&dir)]);
        timer.args(more).env("BACKUP_TO", &dir).output().await.unwrap()
    };
    refusal(&timer(&["--encryption-key-file", path(&dir.with_extension("key"))]).await);
    let (repositories, findings) = health(&ranch).await;
    assert_eq!(repositories[0]["stored_at"], json!(null));
    assert!(matches!(&findings[..], [one] if one.contains("read the key file")), "{findings:?}");

    // Without pruning, which would fail, nothing else notices the manifest.
    let first = stdout(&timer(&[]).await);
    assert_eq!(health(&ranch).await.1, [""; 0]);
    fs::write(dir.join("backups").join(first.trim()).join("manifest"), "rotten").unwrap();
    stdout(&timer(&[]).await);
    let (_, findings) = health(&ranch).await;
    assert!(matches!(&findings[..], [one] if one.starts_with("backup_damaged")), "{findings:?}");
}

#[tokio::test]
async fn all_spellings_of_a_directory_are_one_repository() {
    let (ranch, _) = small_ranch("will").await;
    let root = ranch.dir().canonicalize().unwrap();
    let (dir, link) = (root.join("repository"), root.join("link"));
    fs::create_dir(root.join("other")).unwrap();
    std::os::unix::fs::symlink(&dir, &link).unwrap();
    for spelling in [&root.join("other/../repository/"), &link, &dir] {
        out(&ranch, &["backup", path(spelling), EVERY[0], EVERY[1]]).await;
    }
    out(&ranch, &["backup", path(&link)]).await;
    let (repositories, _) = health(&ranch).await;
    assert!(repositories[0]["name"] == path(&dir) && repositories[1].is_null(), "{repositories}");
    out(&ranch, &["backup", "--forget", path(&link)]).await;
    assert_eq!(health(&ranch).await.0, Value::Null);
}

#[tokio::test]
async fn the_timer_does_nothing_on_a_machine_without_a_router() {
    let (mut ranch, _) = small_ranch("will").await;
    out(&ranch, &["backup", path(&backups(&ranch)), "--every", "1h"]).await;
    let mut due = Command::from(binary());
    due.args(["backup", "--due", "--json", "--config"]).arg(ranch.config());
    due.env_remove("RANCH_URL").env("RANCH_ADMIN_KEY", ADMIN_KEY).kill_on_drop(true);
    assert_contains(&stdout(&due.output().await.unwrap()), &["repository"]);
    ranch.router().kill().unwrap();
    let output = due.output().await.unwrap();
    assert_eq!((stdout(&output).trim(), text(&output.stderr).as_str()), ("[]", ""));
}

#[tokio::test]
async fn a_refused_schedule_leaves_no_secret() {
    let (ranch, _) = small_ranch("will").await;
    let dir = backups(&ranch);
    let digest = ranch_proto::backup::digest(path(&dir).as_bytes());
    let secret = format!("secrets/backup-{}", ranch_proto::hex::encode(&digest[..16]));
    // An empty name is refused, which must not harm an existing schedule.
    for (machine, is_stored) in [("", false), ("one", true), ("", true)] {
        run(&ranch, &["backup", path(&dir), "--every", "1h", "--machine", machine]).await;
        let setting = admin_get(&ranch, &secret).await;
        assert_eq!(setting["value"] != "", is_stored, "{setting}");
    }
}

async fn missing_schedules(ranch: &Ranch) -> Vec<String> {
    // This request makes the router catch up.
    admin_get(ranch, "secrets/notifications").await;
    let findings = ranch.cluster().await.unwrap().checks.clone().into_iter();
    findings.filter(|it| it.code == "schedule_missing").map(|it| it.message).collect()
}

#[tokio::test]
async fn a_restore_reports_each_schedule_until_it_is_set_or_declined() {
    let (ranch, _) = small_ranch("will").await;
    let dirs = ["kept", "set", "declined", "later"].map(|name| ranch.dir().join(name));
    let [kept, set, declined, later] = dirs.each_ref().map(|dir| path(dir));
    for dir in [kept, set, declined] {
        out(&ranch, &["backup", dir, "--every", "1h"]).await;
    }
    out(&ranch, &["backup", kept]).await;

    // The new cluster has its first schedule, and a backup of its own, before the restore.
    let restored = empty(1, 1).await;
    out(&restored, &["backup", kept, "--every", "1d"]).await;
    out(&restored, &["backup", kept]).await;
    out(&restored, &["restore", kept]).await;
    admin_get(&restored, "tenants/will/stats").await;
    let missing = missing_schedules(&restored).await;
    assert_eq!(missing.len(), 2, "{missing:?}");
    assert_contains(&missing.concat(), &[set, declined, "every 3600 s"]);

    // Neither a manual backup, nor a refused schedule, nor another restore ends the report.
    out(&restored, &["backup", set]).await;
    refusal(&run(&restored, &["backup", set, "--every", "1h", "--machine", ""]).await);
    out(&restored, &["backup", later]).await;
    assert_eq!(missing_schedules(&restored).await, missing);
    let third = empty(1, 1).await;
    out(&third, &["restore", later]).await;
    assert_eq!(missing_schedules(&third).await.len(), 3);

    out(&restored, &["backup", set, "--every", "2h"]).await;
    out(&restored, &["backup", "--forget", declined]).await;
    assert_eq!(missing_schedules(&restored).await, [""; 0]);
}
