//! Object storage as people configure it: locked, full, damaged, and behind proxies.

use std::process::Output;

use http::Method;
use ranch_chaos::Ranch;
use ranch_chaos::relay::{Fault, Relay};
use ranch_http_client::test_server;
use serde_json::{Value, json};

use crate::backup::{empty, fill, tenant_data};
use crate::support::s3_server::{BUCKET, Kind, S3Server};
use crate::support::{assert_refused, noise, parse_json, refusal, stdout, text};

type Variables<'a> = &'a [(&'a str, String)];

struct Setup {
    server: S3Server,
    ranch: Ranch,
    key: String,
}

impl Setup {
    async fn new(kind: Kind) -> Option<Self> {
        let (server, ranch) = (S3Server::launch(kind).await?, empty(1, 1).await);
        let key = ranch.add_tenant("will").await.unwrap();
        fill(&ranch, &key, 0..50, 4_000).await;
        Some(Self { server, ranch, key })
    }

    async fn run(&self, command: &str, variables: Variables<'_>) -> Output {
        let mut command = self.server.ranch(&self.ranch, &command.split(' ').collect::<Vec<_>>());
        command.arg(format!("s3://{BUCKET}/ranch")).envs(variables.iter().cloned());
        command.output().await.unwrap()
    }

    async fn check_restore(&self, variables: Variables<'_>) {
        stdout(&self.run("verify", variables).await);
        stdout(&self.run("restore --tenant will --as copy", variables).await);
        let expected = tenant_data(&self.ranch, "will", &["barn"]).await;
        assert_eq!(tenant_data(&self.ranch, "copy", &["barn"]).await, expected);
    }
}

#[tokio::test]
async fn a_machine_that_cannot_delete_backs_up_into_a_locked_bucket_and_another_prunes() {
    let Some(it) = Setup::new(Kind::MinioWithObjectLock).await else { return };
    let writer = it.server.credentials_for(&["ListBucket", "GetObject", "PutObject"]).await;
    for bytes in [100, 200, 300] {
        fill(&it.ranch, &it.key, 0..50, bytes).await;
        let output = it.run("backup", &writer).await;
        stdout(&output);
        assert!(!text(&output.stderr).contains("waiting"), "{output:?}");
    }
    assert_refused(&it.run("backup --keep 1", &writer).await, &["s3:DeleteObject", "--prune"]);
    assert_eq!(stdout(&it.run("verify", &writer).await).lines().count(), 4);

    // The other machine does not reach the ranch.
    let elsewhere = [("RANCH_URL", "not an address".to_owned())];
    let pruned = parse_json(&stdout(&it.run("backup --prune --keep 1 --json", &elsewhere).await));
    assert_eq!((&pruned["backups"], &pruned["chunks"]), (&3.into(), &2.into()));
    assert_eq!(it.server.keys("ranch/locks").await, [""; 0]);
    stdout(&it.run("backup", &writer).await);
    it.check_restore(&it.server.credentials_for(&["ListBucket", "GetObject"]).await).await;
}

/// The unit tests of `role.rs` check the requests for credentials, and their renewal.
#[tokio::test]
async fn a_pod_backs_up_with_the_credentials_of_its_role() {
    let Some(it) = Setup::new(Kind::Minio).await else { return };
    let issued = it.server.credentials_for(&["ListBucket", "GetObject", "PutObject"]).await;
    let [key, secret, token] = issued.map(|(_, value)| value);
    let body = json!({
        "AccessKeyId": key, "SecretAccessKey": secret, "Token": token,
        "Expiration": "2100-01-01T00:00:00Z",
    });
    let response: &str = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}").leak();
    // Each of the three commands asks once.
    let agent = test_server::start(vec![response; 3]).await;
    let variables = [
        ("AWS_ACCESS_KEY_ID", String::new()),
        ("AWS_SECRET_ACCESS_KEY", String::new()),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{}/v1/credentials", agent.base())),
    ];
    stdout(&it.run("backup", &variables).await);
    it.check_restore(&variables).await;
}

#[tokio::test]
async fn an_unreadable_object_stops_no_backup_and_a_full_bucket_no_restore() {
    let Some(it) = Setup::new(Kind::Minio).await else { return };
    // Its slice stays large, because it cannot be compressed.
    let mut client = it.ranch.client(Some(&it.key));
    let photo = client.send(Method::PUT, "/api/v2/files/a.jpg", &[], noise(1, 300_000)).await;
    assert_eq!(photo.unwrap().status, 200);
    stdout(&it.run("backup", &[]).await);
    assert_eq!(it.server.damage_large_objects("ranch/chunks").await, 1);
    assert_refused(&it.run("verify", &[]).await, &["tenant will: cannot read s3://"]);
    let taken = stdout(&it.run("backup --keep 1 --json", &[]).await);
    assert_eq!(serde_json::from_str::<Value>(&taken).unwrap()["repaired_chunks"], 1);

    it.server.set_quota(1).await;
    assert_refused(&it.run("backup", &[]).await, &["raise the quota of the bucket"]);
    it.check_restore(&[]).await;
}

#[tokio::test]
async fn an_upload_that_is_changed_on_its_way_is_sent_again() {
    for kind in [Kind::Minio, Kind::Garage] {
        let Some(it) = Setup::new(kind).await else { return };
        let proxy = Relay::start(it.server.addr).unwrap();
        // The gzip header of each compressed chunk has these bytes.
        proxy.set(Fault::Flip("\u{8}\0\0\0\0\0\0".to_owned()).into()).await.unwrap();
        stdout(&it.run("backup", &[("AWS_ENDPOINT_URL", proxy.url())]).await);
        assert!(proxy.hits() > 1, "{kind:?}");
        it.check_restore(&[]).await;
    }
}

#[tokio::test]
async fn https_goes_through_the_proxy_of_the_environment() {
    let Some(it) = Setup::new(Kind::MinioWithTls).await else { return };
    let proxy = Relay::start(it.server.addr).unwrap();
    proxy.set(Fault::Tunnel("ann:h@y".to_owned()).into()).await.unwrap();
    let ca = ("AWS_CA_BUNDLE", it.server.certificate().display().to_string());
    let wrong = ("https_proxy", format!("http://ann:secret@{}", proxy.addr()));
    let message = refusal(&it.run("backup --patience-s 0", &[ca.clone(), wrong.clone()]).await);
    assert!(message.contains(&format!("through the proxy {}", proxy.addr())), "{message}");
    assert!(!message.contains("secret"), "{message}");
    let exception = ("NO_PROXY", "barn.test, 127.0.0.0/8".to_owned());
    stdout(&it.run("backup", &[ca.clone(), wrong, exception]).await);
    assert_eq!(proxy.hits(), 0);

    let variables = [ca, ("HTTPS_PROXY", format!("http://ann:h%40y@{}", proxy.addr()))];
    assert!(refusal(&it.run("backup", &variables[1..]).await).contains("not trusted"));
    fill(&it.ranch, &it.key, 0..5, 100).await;
    stdout(&it.run("backup --keep 1", &variables).await);
    it.check_restore(&variables).await;
    assert!(proxy.hits() > 3);
}
