//! R25: `ranch notify` with real processes, and a webhook on loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use http::Method;
use parking_lot::Mutex;
use ranch_chaos::wait::until;
use ranch_chaos::{Cluster, Layout, Ranch};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::failover::lost_majority::run;
use crate::failover::{LIMIT, TENANT, wait_until_healthy};
use crate::support::{
    admin, as_admin, launch, refusal, routers, small_ranch, stdout, text, wait_until,
};

/// The part of each URL that must not appear anywhere.
const SECRET: &str = "s3cr3t-topic";
/// The status for which the webhook never responds.
const HANG: u16 = 0;

#[derive(Default)]
pub struct Webhook {
    status: AtomicU16,
    /// The head and body of each request that got the status 200.
    accepted: Mutex<Vec<(String, String)>>,
}

impl Webhook {
    /// Returns it with its URL.
    pub async fn start() -> (Arc<Self>, String) {
        Self::serve(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    pub fn serve(listener: TcpListener) -> (Arc<Self>, String) {
        let url = format!("http://{}/{SECRET}", listener.local_addr().unwrap());
        let hook = Arc::new(Self { status: 200.into(), ..Self::default() });
        let served = Arc::clone(&hook);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&served).answer(BufReader::new(stream)));
            }
        });
        (hook, url)
    }

    async fn answer(self: Arc<Self>, mut stream: BufReader<TcpStream>) -> Option<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            stream.read_line(&mut head).await.ok().filter(|read| *read > 0)?;
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await.ok()?;
        let reply = if head.contains("/unknown-check") { "OK (not found)" } else { SECRET };
        let is_redirected = head.contains("/redirected");
        let status = if is_redirected { 200 } else { self.status.load(Ordering::Relaxed) };
        match status {
            HANG => std::future::pending().await,
            200 => self.accepted.lock().push((head, String::from_utf8(body).unwrap())),
            _ => {}
        }
        let response = format!("HTTP/1.1 {status} X\r\nlocation: /redirected\r\n\r\n{reply}");
        stream.write_all(response.as_bytes()).await.ok()
    }

    fn answer_with(&self, status: u16) {
        self.status.store(status, Ordering::Relaxed);
    }

    /// The events about a problem, which is given as its code and the start of its subject.
    fn events(&self, code: &str, subject: &str) -> Vec<String> {
        let is_meant = |problem: &Value| {
            problem["code"] == code && problem["subject"].as_str().unwrap().starts_with(subject)
        };
        let accepted = self.accepted.lock();
        let posts = accepted.iter().filter(|(head, _)| head.starts_with("POST"));
        let messages = posts.map(|(_, body)| serde_json::from_str::<Value>(body).unwrap());
        let about = messages.filter(|it| it["problems"].as_array().unwrap().iter().any(is_meant));
        about.map(|message| message["event"].as_str().unwrap().to_owned()).collect()
    }

    pub async fn expect(&self, code: &str, subject: &str, events: &[&str]) {
        let arrived = async || self.events(code, subject).len() >= events.len();
        wait_until(&format!("{events:?} for {code} {subject}"), arrived).await;
        assert_eq!(self.events(code, subject), events, "{code} {subject}");
    }

    /// Waits for three more heartbeats. Meanwhile, every router has had time to repeat a message.
    pub async fn wait_for_heartbeats(&self) {
        let count = || self.accepted.lock().iter().filter(|it| it.0.starts_with("GET")).count();
        let goal = count() + 3;
        wait_until("heartbeats", async || count() >= goal).await;
    }
}

/// Three nodes with embedded routers, and a stand-alone router.
async fn notifying_ranch() -> (Ranch, Arc<Webhook>) {
    let (ranch, _) = launch(&Layout { embedded: true, ..Layout::default() }, TENANT).await;
    wait_until_healthy(&ranch).await;
    let (hook, url) = Webhook::start().await;
    stdout(&as_admin(&ranch, ["notify", &url, "--hold", "3s", "--heartbeat", &url]).await);
    (ranch, hook)
}

fn assert_logs_keep_the_secret(ranch: &Ranch) {
    for (name, log) in ranch.logs() {
        assert!(!log.contains(SECRET), "{name}: {log}");
    }
}

#[tokio::test]
async fn a_dead_node_gives_one_alarm_and_one_all_clear_although_webhook_and_routers_fail() {
    let (mut ranch, hook) = notifying_ranch().await;
    hook.answer_with(500);
    ranch.node(1).unwrap().kill().unwrap();
    let has_failed = |it: &Cluster| it.checks.iter().any(|it| it.code == "notification_failed");
    let cluster = ranch.wait_cluster("a failed notification", LIMIT, has_failed).await.unwrap();
    assert!(!json!(cluster.status).to_string().contains(SECRET));
    hook.answer_with(200);
    hook.expect("node_down", "node 1", &["alarm"]).await;
    hook.expect("tolerance_lost", "", &["alarm"]).await;
    hook.wait_for_heartbeats().await;
    assert!(stdout(&as_admin(&ranch, ["notify"]).await).contains("alarm: node 1 (node1)"));

    ranch.router().kill().unwrap();
    for id in [2, 3] {
        ranch.node(id).unwrap().kill().unwrap();
        ranch.node(id).unwrap().start().unwrap();
    }
    ranch.router().start().unwrap();
    hook.wait_for_heartbeats().await;
    ranch.node(1).unwrap().start().unwrap();
    hook.expect("node_down", "node 1", &["alarm", "all_clear"]).await;
    hook.wait_for_heartbeats().await;
    hook.expect("node_down", "node 1", &["alarm", "all_clear"]).await;
    wait_until_healthy(&ranch).await;
    assert_logs_keep_the_secret(&ranch);
}

#[tokio::test]
async fn a_survivor_reports_a_lost_majority_once_even_if_it_restarts() {
    let (mut ranch, hook) = notifying_ranch().await;
    hook.wait_for_heartbeats().await;
    ranch.router().kill().unwrap();
    ranch.kill_all_nodes().unwrap();
    ranch.node(1).unwrap().start().unwrap();
    hook.expect("node_down", "node 2", &["alarm"]).await;
    hook.expect("majority_lost", "", &["alarm"]).await;
    let survivor = format!("http://{}", routers(&ranch)[0]);
    let is_listed = async || {
        let listed = stdout(&as_admin(&ranch, ["notify", "--url", &survivor]).await);
        listed.contains("alarm: node 2").then_some(())
    };
    until("the survivor's list of alarms", LIMIT, is_listed).await.unwrap();
    ranch.node(1).unwrap().stop(LIMIT).await.unwrap();
    ranch.start_all().unwrap();
    hook.expect("majority_lost", "", &["alarm", "all_clear"]).await;
    hook.wait_for_heartbeats().await;
    hook.expect("node_down", "node 2", &["alarm", "all_clear"]).await;
    assert_logs_keep_the_secret(&ranch);
}

#[tokio::test]
async fn a_router_that_starts_without_any_node_reports_that() {
    let (mut ranch, _) =
        launch(&Layout { nodes: 1, replicas: 1, ..Layout::default() }, TENANT).await;
    let (hook, url) = Webhook::start().await;
    stdout(&as_admin(&ranch, ["notify", &url, "--hold", "3s", "--heartbeat", &url]).await);
    hook.wait_for_heartbeats().await;
    ranch.router().kill().unwrap();
    ranch.kill_all_nodes().unwrap();
    ranch.router().start().unwrap();
    hook.expect("no_leader", "", &["alarm"]).await;
    ranch.node(1).unwrap().start().unwrap();
    hook.expect("no_leader", "", &["alarm", "all_clear"]).await;
}

#[tokio::test]
async fn a_webhook_is_tested_before_it_is_stored_and_stays_secret() {
    let (mut ranch, key) = small_ranch(TENANT).await;
    let (hook, url) = Webhook::start().await;
    for (status, words) in [(404, "status 404"), (307, "redirect"), (HANG, "has not answered")] {
        hook.answer_with(status);
        let error = refusal(&as_admin(&ranch, ["notify", &url]).await);
        assert!(error.contains(words) && !error.contains(SECRET), "{error}");
    }
    let error = refusal(&as_admin(&ranch, ["notify", &url.replace("http", "ftp")]).await);
    assert!(error.contains("https://") && !error.contains(SECRET), "{error}");
    let (status, error) = admin(&ranch, Method::PUT, "notifications", json!(url)).await;
    assert!(status == 400 && !error.to_string().contains(SECRET), "{error}");
    assert_eq!(stdout(&as_admin(&ranch, ["notify"]).await), "notifications are off\n");
    assert!(hook.accepted.lock().is_empty());

    hook.answer_with(200);
    let with_user = url.replace("//", "//:token@");
    let mut printed = stdout(&as_admin(&ranch, ["notify", &with_user, "--format", "ntfy"]).await);
    printed += &stdout(&as_admin(&ranch, ["notify", "--test", "--json"]).await);
    let (head, body) = hook.accepted.lock()[1].clone();
    assert!(head.starts_with(&format!("POST /{SECRET} ")) && body.starts_with("Ranch cluster "));
    assert!(head.contains("x-title: Ranch: test") && head.contains("Basic OnRva2Vu"), "{head}");
    hook.answer_with(500);
    let error = refusal(&as_admin(&ranch, ["notify", "--test"]).await);
    assert!(error.contains("the webhook") && !error.contains("was changed"), "{error}");
    hook.answer_with(200);

    let unknown = format!("{url}/unknown-check");
    let error = refusal(&as_admin(&ranch, ["notify", &url, "--heartbeat", &unknown]).await);
    assert!(error.contains("the heartbeat service does not know"), "{error}");
    stdout(&as_admin(&ranch, ["notify", &url, "--heartbeat", &url]).await);
    assert!(
        text(&as_admin(&ranch, ["notify", &url]).await.stderr).contains("heartbeat is now off")
    );

    for path in ["notifications", "secrets/notifications"] {
        let target = format!("/api/v2/admin/{path}");
        assert_eq!(ranch.client(Some(&key)).get(&target).await.unwrap().status, 403);
    }
    for path in ["backup/records", "cluster", "overview"] {
        let mut client = ranch.client(Some(ranch_chaos::ranch::ADMIN_KEY));
        let response = client.get(&format!("/api/v2/admin/{path}")).await.unwrap();
        assert_eq!(response.status, 200);
        printed += &String::from_utf8_lossy(&response.body);
    }
    let (_, stored) = admin(&ranch, Method::GET, "secrets/notifications", Value::Null).await;
    assert!(stored["value"].as_str().unwrap().contains(SECRET));
    assert_eq!(stdout(&as_admin(&ranch, ["notify", "--off"]).await), "notifications are off\n");
    let (_, off) = admin(&ranch, Method::GET, "secrets/notifications.off", Value::Null).await;
    assert_eq!(off["value"], "true", "the status must know that this was a choice");
    ranch.node(1).unwrap().stop(LIMIT).await.unwrap();
    printed += &stdout(&run(&ranch, "debug log --name node1 --texts").await);
    assert!(!printed.contains(SECRET), "{printed}");
    assert_logs_keep_the_secret(&ranch);
}
