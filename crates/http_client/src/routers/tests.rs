//! Failover between scripted routers.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};

use super::*;
use crate::{Call, Http, PATIENCE};

const DONE: &str = "200 OK\r\n\r\ndone";
const MAJORITY: &str = "200 OK\r\n\r\n{\"nodes\":3,\"nodes_up\":2}";
const MINORITY: &str = "200 OK\r\n\r\n{\"nodes\":3,\"nodes_up\":1}";
const SILENT: &str = "";
const STALLED: &str = "200 OK\r\ncontent-length: 4\r\n\r\ndo";
const UNAVAILABLE: &str = "503 No\r\nretry-after: 1\r\n\r\nthe ranch cannot answer at the moment";
/// Only detects hangs.
const LIMIT: Duration = Duration::from_secs(30);

struct Router {
    addr: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Router {
    async fn start(answer: &'static str, health: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let router = Self { addr: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = Arc::clone(&router.requests);
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::with_capacity(4096);
                let _ = stream.read_buf(&mut request).await;
                let text = if request.starts_with(b"GET /health ") { health } else { answer };
                requests.lock().push(String::from_utf8_lossy(&request).into_owned());
                if text != SILENT {
                    let text = text.replacen("\r\n", "\r\nx-request-id: 1\r\n", 1);
                    let _ = stream.write_all(format!("HTTP/1.1 {text}").as_bytes()).await;
                }
                if [SILENT, STALLED].contains(&text) {
                    open.push(stream);
                }
            }
        });
        router
    }

    fn received(&self, method: &str) -> Vec<String> {
        self.requests.lock().iter().filter(|it| it.starts_with(method)).cloned().collect()
    }
}

fn client(first: SocketAddr, second: SocketAddr) -> Http {
    let key = ranch_proto::api_key::Secret::new("oats");
    Http::for_routers(&format!("{first},{second}"), &Trust::System, Some(&key)).unwrap()
}

async fn write(http: &Http) -> Result<bytes::Bytes, ClientError> {
    let call = Call::post("/write", "writing");
    timeout(LIMIT, http.ask_bytes(&call)).await.expect("the client stays with a failed router")
}

#[tokio::test]
async fn a_write_leaves_a_failed_router_and_keeps_its_idempotency_key() {
    let cases = [
        (SILENT, SILENT),
        (SILENT, MINORITY),
        (STALLED, SILENT),
        (UNAVAILABLE, MAJORITY),
        ("502 Bad Gateway\r\n\r\n", MAJORITY),
    ];
    join_all(cases.map(|(answer, health)| async move {
        let (bad, good) =
            (Router::start(answer, health).await, Router::start(DONE, MAJORITY).await);
        let http = client(bad.addr, good.addr).with_patience(PATIENCE);
        for _ in 0..2 {
            assert_eq!(write(&http).await.unwrap(), "done");
        }
        let repeated =
            good.received("POST")[0].replace(&good.addr.to_string(), &bad.addr.to_string());
        assert!(repeated.contains("idempotency-key"));
        assert_eq!(bad.received("POST"), [repeated]);
        assert!(good.received("GET").iter().all(|probe| !probe.contains("oats")));
    }))
    .await;
}

#[tokio::test]
async fn without_retries_only_a_write_that_was_never_sent_moves_on() {
    let (bad, good) = (Router::start(SILENT, MINORITY).await, Router::start(DONE, MAJORITY).await);
    assert!(write(&client(bad.addr, good.addr)).await.is_err(), "the write was sent twice");
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    write(&client(closed.local_addr().unwrap(), good.addr)).await.unwrap();
    assert_eq!(good.received("POST").len(), 1);
}

#[tokio::test]
async fn limits_of_the_tenant_cause_no_failover() {
    let other = Router::start(DONE, MAJORITY).await;
    for answer in [
        "429 Slow\r\nretry-after: 1\r\n\r\nslow down",
        "503 Busy\r\nretry-after: 1\r\n\r\ntoo many requests are waiting",
        "507 Full\r\n\r\nquota exceeded",
    ] {
        let http = client(Router::start(answer, MAJORITY).await.addr, other.addr);
        assert!(write(&http).await.is_err() && write(&http).await.is_err(), "{answer}");
    }
}

#[tokio::test]
async fn a_slow_router_stays_if_it_is_healthy_or_no_other_is() {
    for health in [MAJORITY, MINORITY] {
        let (slow, other) =
            (Router::start(SILENT, health).await, Router::start(DONE, health).await);
        let routers = client(slow.addr, other.addr).routers;
        assert!(!routers.check(&routers.routes()[0], true).await);
    }
}

#[tokio::test]
async fn each_address_of_a_name_is_a_route() {
    let (bad, good) =
        (Router::start(UNAVAILABLE, MINORITY).await, Router::start(DONE, MAJORITY).await);
    let mut routers = Routers::parse("ranch.test", &Trust::System, |_| None).unwrap();
    // The test takes the place of DNS.
    assert_eq!(routers.urls[0].name.take(), Some(("ranch.test".to_owned(), 80)));
    let http = Http::with_routers(routers, None).unwrap();
    let Routers { urls, tls, .. } = &*http.routers;
    urls[0].set_addrs(&[bad.addr, good.addr], tls);
    urls[0].set_addrs(&[good.addr, bad.addr], tls);
    write(&http.clone().with_patience(PATIENCE)).await.unwrap();
    assert_eq!(bad.received("POST"), good.received("POST"));
    urls[0].set_addrs(&[bad.addr], tls);
    assert_eq!(http.routers.routes().len(), 1);
}

#[tokio::test]
async fn remote_hosts_are_reached_through_the_proxy() {
    let proxy = Router::start("403 Forbidden\r\n\r\n", SILENT).await;
    let variable = |name: &str| (name == "HTTPS_PROXY").then(|| proxy.addr.to_string());
    let local = format!("https://{}", Router::start(DONE, MAJORITY).await.addr);
    for (list, cause) in [("https://a.test,https://b.test", "proxy"), (&local, "not trusted")] {
        let routers = Routers::parse(list, &Trust::System, variable).unwrap();
        let error = write(&Http::with_routers(routers, None).unwrap()).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    let tunnels = ["CONNECT a.test:443", "CONNECT b.test:443", "CONNECT 127"];
    assert_eq!(tunnels.map(|start| proxy.received(start).len()), [1, 1, 0]);
}

#[tokio::test]
async fn a_body_is_compressed_only_while_the_router_offers_that() {
    const OFFER: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\naccept-encoding: gzip\r\n\r\n";
    const PLAIN: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n";
    const REFUSAL: &str = "HTTP/1.1 415 No\r\nconnection: close\r\n\r\n";
    let answers = vec![PLAIN, OFFER, OFFER, REFUSAL, PLAIN, PLAIN];
    let (http, requests) = crate::test_server::recording(answers).await;
    let http = Http::for_routers(http.base(), &Trust::System, None).unwrap();
    let call = Call::post("/write", "writing").with_body("hay ".repeat(2_000));
    for _ in 0..5 {
        http.ask_bytes(&call).await.unwrap();
    }
    let is_plain: Vec<_> =
        requests.await.unwrap().iter().map(|it| it.ends_with(&call.body)).collect();
    assert_eq!(is_plain, [true, true, false, false, true, true]);
}
