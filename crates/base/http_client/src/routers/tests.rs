//! Failover between scripted routers. `clients/cases` has the cases that all clients share.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};

use super::*;
use crate::{Call, Http, PATIENCE};

const DONE: &str = "200 OK\r\n\r\ndone";
const SERVING: &str = "200 OK\r\n\r\n{\"status\":\"serving\"}";
const NOT_SERVING: &str = "503 No\r\n\r\n{\"status\":\"not serving\"}";
const SILENT: &str = "";
const UNAVAILABLE: &str = "503 No\r\nretry-after: 1\r\nx-ranch-error: unavailable\r\n\r\n";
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
                let text = if request.starts_with(b"GET /health") { health } else { answer };
                requests.lock().push(String::from_utf8_lossy(&request).into_owned());
                if text != SILENT {
                    let text = text.replacen("\r\n", "\r\nx-request-id: 1\r\n", 1);
                    let _ = stream.write_all(format!("HTTP/1.1 {text}").as_bytes()).await;
                }
                if text == SILENT {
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
async fn a_probe_names_the_tenant_for_which_an_administrator_acts() {
    let (bad, good) =
        (Router::start(SILENT, NOT_SERVING).await, Router::start(DONE, SERVING).await);
    let call = Call::get("/read", "reading").with("p", "a&tenant=b").with("tenant", "ann");
    timeout(LIMIT, client(bad.addr, good.addr).ask_bytes(&call)).await.unwrap().unwrap();
    let probe = &good.received("GET /health/serving?tenant=ann&padding=")[0];
    assert!(probe.contains("Bearer oats"), "{probe}");
}

#[tokio::test]
async fn a_router_that_answers_is_left_only_if_it_is_cut_off_and_another_is_not() {
    for (own, other) in [(NOT_SERVING, SERVING), (SERVING, SERVING), (NOT_SERVING, NOT_SERVING)] {
        let (first, second) = (Router::start(DONE, own).await, Router::start(DONE, other).await);
        let http = client(first.addr, second.addr);
        assert_eq!(http.leave_cut_off_router().await, own != other);
        write(&http).await.unwrap();
        assert_eq!(second.received("POST").len(), usize::from(own != other));
    }
}

#[tokio::test]
async fn an_idle_watch_sends_small_probes() {
    let (own, other) = (Router::start(SILENT, SERVING).await, Router::start(DONE, SERVING).await);
    let http = client(own.addr, other.addr).held_for(Duration::from_hours(1));
    tokio::spawn(async move { http.ask_bytes(&Call::get("/watch", "watching")).await });
    let probed = async {
        while own.received("GET /health").is_empty() {
            sleep(CHECK_PAUSE).await;
        }
    };
    timeout(LIMIT, probed).await.unwrap();
    assert!(!own.received("GET /health")[0].contains("padding"));
}

#[tokio::test]
async fn without_retries_only_a_write_that_was_never_sent_moves_on() {
    let (bad, good) =
        (Router::start(SILENT, NOT_SERVING).await, Router::start(DONE, SERVING).await);
    assert!(write(&client(bad.addr, good.addr)).await.is_err(), "the write was sent twice");
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    write(&client(closed.local_addr().unwrap(), good.addr)).await.unwrap();
    assert_eq!(good.received("POST").len(), 1);
}

#[tokio::test]
async fn each_address_of_a_name_is_a_route() {
    let (bad, good) =
        (Router::start(UNAVAILABLE, NOT_SERVING).await, Router::start(DONE, SERVING).await);
    let mut routers = Routers::parse("ranch.test", &Trust::System, |_| None).unwrap();
    // The test takes the place of DNS.
    assert_eq!(routers.urls[0].name.take(), Some(("ranch.test".to_owned(), 80)));
    let http = Http::with_routers(routers, None).unwrap();
    let Routers { urls, tls, .. } = &*http.routers;
    urls[0].set_addrs(&[bad.addr, good.addr], tls);
    urls[0].set_addrs(&[good.addr, bad.addr], tls);
    write(&http.clone().with_patience(PATIENCE)).await.unwrap();
    let retry = bad.received("POST").concat().replace("attempt: 1", "attempt: 2");
    assert_eq!(good.received("POST"), [retry]);
    urls[0].set_addrs(&[bad.addr], tls);
    assert_eq!(http.routers.routes().len(), 1);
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
