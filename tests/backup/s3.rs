//! Backups in Garage and `MinIO`, while servers are killed and runs overlap.

use std::process::{Output, Stdio};

use ranch_chaos::Ranch;
use ranch_chaos::wait::until;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use tokio::process::Child;

use crate::backup::{LIMIT, fill, path, tenant_data};
use crate::support::s3_server::{BUCKET, Kind, S3Server};
use crate::support::{assert_contains, assert_refused, pid_of, refusal, small_ranch, stdout, text};

struct Setup {
    server: S3Server,
    ranch: Ranch,
    key: String,
}

impl Setup {
    /// Starts `ranch COMMAND s3://BUCKET/PREFIX ARGS`.
    fn start(&self, command: &str, prefix: &str, args: &[&str]) -> Child {
        let url = format!("s3://{BUCKET}/{prefix}");
        let mut command = self.server.ranch(&self.ranch, &[command, &url]);
        command.args(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    async fn run(&self, command: &str, prefix: &str, args: &[&str]) -> Output {
        finish(self.start(command, prefix, args)).await
    }

    /// Starts a slow backup, and stops its process once it has stored a chunk.
    async fn start_and_stop(&self, prefix: &str, args: &[&str]) -> Child {
        let child = self.start("backup", prefix, &[&["--rate-mb-s", "1"], args].concat());
        let folder = format!("{prefix}/chunks");
        let has_chunk = async || self.server.keys(&folder).await.pop();
        until("a chunk", LIMIT, has_chunk).await.unwrap();
        signal(&child, Signal::STOP);
        child
    }
}

async fn finish(child: Child) -> Output {
    tokio::time::timeout(LIMIT, child.wait_with_output()).await.unwrap().unwrap()
}

fn signal(child: &Child, signal: Signal) {
    kill_process(pid_of(child), signal).unwrap();
}

/// R10. Both servers are tested at once, because most of the time passes until locks expire.
#[tokio::test]
async fn backups_in_real_servers_survive_kills_pauses_and_concurrent_runs() {
    tokio::join!(Box::pin(check(Kind::Garage)), Box::pin(check(Kind::Minio)));
}

#[tokio::test]
async fn backups_over_https_need_a_trusted_certificate() {
    let Some(server) = S3Server::launch(Kind::MinioWithTls).await else { return };
    let (ranch, key) = small_ranch("will").await;
    fill(&ranch, &key, 0..10, 100).await;
    let url = format!("s3://{BUCKET}/secure");
    let untrusted = server.ranch(&ranch, &["backup", &url]).output().await;
    assert_refused(&untrusted.unwrap(), &["not trusted", "AWS_CA_BUNDLE"]);
    for command in ["backup", "verify"] {
        let mut command = server.ranch(&ranch, &[command, &url]);
        stdout(&command.env("AWS_CA_BUNDLE", server.certificate()).output().await.unwrap());
    }
    assert!(!server.keys("secure/backups").await.is_empty());
}

#[tokio::test]
async fn a_server_that_can_encrypt_is_asked_to() {
    let Some(server) = S3Server::launch(Kind::MinioWithKms).await else { return };
    let is_encrypted = async |key: &str| {
        let headers = server.curl(&["--head"], &format!("/{key}")).await.unwrap();
        headers.to_lowercase().contains("x-amz-server-side-encryption: aes256")
    };
    server.curl(&["-X", "PUT", "--data", "x"], "/plain").await.unwrap();
    assert!(!is_encrypted("plain").await);
    let (ranch, key) = small_ranch("will").await;
    fill(&ranch, &key, 0..10, 100).await;
    let url = format!("s3://{BUCKET}/p");
    for command in ["backup", "backup", "verify"] {
        stdout(&server.ranch(&ranch, &[command, &url]).output().await.unwrap());
    }
    let keys = [server.keys("p/chunks").await, server.keys("p/backups").await].concat();
    assert!(keys.len() > 4, "{keys:?}");
    for key in keys {
        assert!(is_encrypted(&key).await, "{key}");
    }
}

/// The reason why locks do not use conditional writes.
async fn check_conditional_writes(server: &S3Server, kind: Kind) {
    let put = ["-X", "PUT", "--data", "x", "--header", "If-None-Match: *"];
    server.curl(&put, "/conditional").await.unwrap();
    assert_eq!(server.curl(&put, "/conditional").await.is_some(), kind == Kind::Garage, "{kind:?}");
}

async fn check(kind: Kind) {
    let Some(server) = S3Server::launch(kind).await else { return };
    check_conditional_writes(&server, kind).await;
    let (ranch, key) = small_ranch("will").await;
    fill(&ranch, &key, 0..1_000, 4_000).await;
    let mut it = Setup { server, ranch, key };

    let paused = it.start_and_stop("paused", &[]).await;
    let impatient = it.start_and_stop("impatient", &["--patience-s", "0"]).await;
    let patient = it.start_and_stop("patient", &[]).await;
    it.server.kill().await;
    signal(&impatient, Signal::CONT);
    signal(&patient, Signal::CONT);
    let message = refusal(&finish(impatient).await);
    assert!(message.contains(&format!("s3://{BUCKET}/impatient/")), "{kind:?}: {message}");
    it.server.restart().await;
    stdout(&finish(patient).await);
    assert_eq!(it.server.keys("impatient/backups").await, [""; 0], "{kind:?}");

    // These runs wait until the locks of the others have expired. They also remove their chunks.
    fill(&it.ranch, &it.key, 0..1_000, 100).await;
    let successors =
        ["paused", "impatient"].map(|prefix| it.start("backup", prefix, &["--keep=1"]));
    check_round_trip(&it).await;
    check_concurrent_runs(&it).await;
    check_errors(&it).await;
    let scheduled = it.run("backup", "together", &["--every", "1h"]).await;
    stdout(&scheduled);
    assert_contains(&text(&scheduled.stderr), &["are not encrypted", "has no versioning"]);
    for successor in successors {
        stdout(&finish(successor).await);
    }
    signal(&paused, Signal::CONT);
    let resumed = finish(paused).await;
    stdout(&resumed);
    assert!(text(&resumed.stderr).contains("has expired"), "{kind:?}: {resumed:?}");
    for (prefix, backups) in [("paused", 2), ("impatient", 1), ("patient", 1)] {
        assert_eq!(stdout(&it.run("verify", prefix, &[]).await).lines().count(), backups);
        assert_eq!(it.server.keys(&format!("{prefix}/locks")).await, [""; 0], "{kind:?}");
    }
}

/// Encrypted backups below a prefix that needs encoding, with listings of several pages.
async fn check_round_trip(it: &Setup) {
    let (prefix, encoded) = ("a b/ä+1", "/a%20b/%C3%A4%2B1");
    let key_file = it.ranch.dir().join("backup.key");
    std::fs::write(&key_file, "5a".repeat(32)).unwrap();
    let run = async |command: &str, args: &[&str]| {
        let args = [&["--encryption-key-file", path(&key_file)], args].concat();
        stdout(&it.run(command, prefix, &args).await)
    };
    let back_up = async || -> Value {
        serde_json::from_str(&run("backup", &["--keep", "1", "--json"]).await).unwrap()
    };
    assert_eq!(back_up().await["new_chunks"], 2);
    // These foreign objects fill the first page.
    let foreign = format!("{encoded}/chunks/0/[1-1001]");
    it.server.curl(&["--parallel", "-X", "PUT", "--data", "x"], &foreign).await.unwrap();
    let second = back_up().await;
    assert_eq!((&second["new_chunks"], &second["unchanged_tenants"]), (&0.into(), &1.into()));
    fill(&it.ranch, &it.key, 0..5, 200).await;
    assert_eq!(back_up().await["new_chunks"], 1);
    assert_eq!(run("backup", &["--list"]).await.lines().count(), 2);
    let query = "?list-type=2&prefix=a%20b%2F%C3%A4%2B1%2Fchunks%2F&start-after=a%20b%2F%C3%A4%2B1\
                 %2Fchunks%2F00";
    let chunks = it.server.curl(&[], query).await.unwrap();
    assert_eq!(chunks.matches("<Key>").count(), 3, "scrolls, records and their copy: {chunks}");
    assert_eq!(it.server.curl(&[], &format!("{encoded}/chunks/0/1")).await.unwrap(), "x");
    assert!(run("verify", &[]).await.contains("is intact: 1000 scrolls"));
    run("restore", &["--tenant", "will", "--as", "copy"]).await;
    let expected = tenant_data(&it.ranch, "will", &["barn"]).await;
    assert_eq!(tenant_data(&it.ranch, "copy", &["barn"]).await, expected);
}

/// Runs that start together in a new prefix take turns, or give up.
async fn check_concurrent_runs(it: &Setup) {
    let runs = [(); 3].map(|()| it.start("backup", "together", &["--keep", "1"]));
    let mut succeeded = 0;
    for run in runs {
        let output = finish(run).await;
        succeeded += usize::from(output.status.success());
        let gave_up = text(&output.stderr).contains("another `ranch backup` is using");
        assert!(output.status.success() || gave_up, "{output:?}");
    }
    assert!(succeeded > 0);
    assert_eq!(stdout(&it.run("verify", "together", &[]).await).lines().count(), 1);
}

async fn check_errors(it: &Setup) {
    let url = format!("s3://{BUCKET}/together");
    for (url, variable, expected) in [
        (url.as_str(), ("AWS_SECRET_ACCESS_KEY", "wrong"), "403"),
        (&url, ("AWS_SECRET_ACCESS_KEY", ""), "set AWS_ACCESS_KEY_ID"),
        (&url, ("AWS_REGION", "elsewhere"), "AWS_REGION"),
        ("s3://no-such-bucket", ("AWS_PROFILE", ""), "create the bucket"),
        ("s3://barn", ("AWS_PROFILE", ""), "contains other files"),
    ] {
        let output = it.server.ranch(&it.ranch, &["backup", url]).envs([variable]).output().await;
        let message = refusal(&output.unwrap());
        assert!(message.contains(expected), "{variable:?}: {message}");
    }
    let chunks = it.server.keys("together/chunks").await;
    it.server.curl(&["-X", "PUT", "--data", "x"], &format!("/{}", chunks[0])).await.unwrap();
    let message = refusal(&it.run("verify", "together", &[]).await);
    assert!(message.contains(&format!("s3://{BUCKET}/{} is damaged", chunks[0])), "{message}");
    stdout(&it.run("backup", "together", &[]).await);
    stdout(&it.run("verify", "together", &[]).await);
}
