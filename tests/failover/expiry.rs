//! Scrolls that expire, across restarts, moves of their tenant, and backups.

use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Ranch};

use crate::failover::{LIMIT, TENANT};
use crate::support::{cli, ranch_with, start_and_wait, stdout};

const HOUR_S: u64 = 3_600;
const BRIEF_S: u64 = 4;

/// Writes a scroll that expires. Returns the earliest time at which it may.
async fn write(client: &mut Client, path: &str, ttl_s: u64) -> Instant {
    let (sent, target) = (Instant::now(), format!("/api/v2/write/{path}?ttl_s={ttl_s}"));
    let written = client.send(Method::PUT, &target, &[], "hay").await.unwrap();
    assert_eq!(written.status, 200, "{}", written.text());
    sent + Duration::from_secs(ttl_s)
}

/// Checks that one scroll expires, but not early, and that `kept` has the time that it should.
async fn check(ranch: &Ranch, key: &str, brief: (&str, Instant), kept_until: Instant) {
    let mut client = ranch.client(Some(key));
    let is_gone = async || (client.read("", brief.0).await.ok()?.status == 404).then_some(());
    until("the scroll to expire", LIMIT, is_gone).await.unwrap();
    assert!(Instant::now() >= brief.1, "{} has expired early", brief.0);
    let left: u64 = client.read("", "kept").await.unwrap().header("x-ranch-ttl").parse().unwrap();
    let least = kept_until.duration_since(Instant::now()).as_secs();
    assert!((least..=HOUR_S - BRIEF_S).contains(&left), "{left} s left, at least {least} are due");
}

/// R17.
#[tokio::test]
async fn deadlines_survive_restarts_moves_and_backups() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let mut client = ranch.client(Some(&key));
    let kept_until = write(&mut client, "kept", HOUR_S).await;

    let due = write(&mut client, "restarted", BRIEF_S).await;
    ranch.kill_all_nodes().unwrap();
    start_and_wait(&mut ranch).await;
    check(&ranch, &key, ("restarted", due), kept_until).await;
    let changes = ranch.client(Some(&key)).get("/api/v2/watch?wait=0&from=2").await.unwrap().json();
    assert_eq!(changes["changes"][0]["cause"], "expiry", "{changes}");

    // The timer of the target shard shows another time.
    let due = write(&mut client, "moved", BRIEF_S).await;
    let shard = ranch.cluster().await.unwrap().shard_of(TENANT).unwrap().id;
    let target = if shard == 1 { "2" } else { "1" };
    stdout(&cli(&ranch, "", ["tenant", "move", TENANT, "--shard", target, "--wait"]).await);
    check(&ranch, &key, ("moved", due), kept_until).await;

    // The second backup must notice a renewal, although no revision has changed.
    let dir = ranch.dir().join("backups").display().to_string();
    write(&mut client, "restored", HOUR_S).await;
    stdout(&cli(&ranch, "", ["backup", &dir]).await);
    let due = Instant::now() + Duration::from_secs(BRIEF_S);
    stdout(&cli(&ranch, &key, ["touch", "restored", "--ttl", &BRIEF_S.to_string()]).await);
    stdout(&cli(&ranch, "", ["backup", &dir]).await);
    let copy =
        stdout(&cli(&ranch, "", ["restore", &dir, "--tenant", TENANT, "--as", "copy"]).await);
    check(&ranch, copy.trim(), ("restored", due), kept_until).await;
}
