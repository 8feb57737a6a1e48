//! The proxies of docs/how-to/reverse-proxy.md do not repeat writes, even if the router closes the
//! connection after it received one.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use ranch_chaos::layout::free_ports;
use ranch_chaos::wait::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::programs::find_or_skip;
use crate::support::{KillOnDrop, LIMIT};

/// The code block of the document that contains `line`, without its fences.
fn block_with(line: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/how-to/reverse-proxy.md");
    let document = std::fs::read_to_string(path).unwrap();
    let block = document.split("```").find(|block| block.contains(line)).unwrap();
    // The language follows the fence.
    block.split_once('\n').unwrap().1.to_owned()
}

/// Starts nginx in `dir`, with these settings in its section `http`.
pub fn start_nginx(program: &Path, dir: &Path, http: &str) -> Child {
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = paths.map(|name| format!("{name}_temp_path {name};")).join(" ");
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log error.log;\nevents {{}}\n\
         http {{ access_log off; {temporary}\n{http}\n}}\n"
    );
    std::fs::write(dir.join("nginx.conf"), config).unwrap();
    let args = ["-c", "nginx.conf", "-e", "error.log", "-p"];
    Command::new(program).args(args).arg(dir).spawn().unwrap()
}

/// A server that answers the first request of each connection, and closes the connection after the
/// second without a response.
async fn breaking_router() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let addr = listener.local_addr().unwrap();
    let received = Arc::<Mutex<Vec<String>>>::default();
    let all = Arc::clone(&received);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let received = Arc::clone(&all);
            tokio::spawn(async move {
                for answers in [true, false] {
                    let Some(line) = request_line(&mut stream).await else { return };
                    received.lock().unwrap().push(line);
                    if answers {
                        let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
                        stream.write_all(answer).await.unwrap();
                    }
                }
            });
        }
    });
    (addr, received)
}

async fn request_line(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    String::from_utf8(head).ok()?.lines().next().map(str::to_owned)
}

/// Sends a read and then a write by GET through the proxy that `start` starts, and checks that the
/// write arrives once.
async fn check_write_arrives_once(start: impl FnOnce(SocketAddr, SocketAddr) -> Child) {
    let (router, received) = breaking_router().await;
    let front = free_ports(1).unwrap()[0];
    let _proxy = KillOnDrop(start(front, router));
    let ready = async || TcpStream::connect(front).await.ok();
    drop(until("the web server", LIMIT, ready).await.unwrap());
    let mut answers = Vec::new();
    for target in ["select", "insert?s=x"] {
        let mut stream = TcpStream::connect(front).await.unwrap();
        let head = format!(
            "GET /api/v2/{target} HTTP/1.1\r\nHost: ranch.example.org\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut answer = String::new();
        let reading = stream.read_to_string(&mut answer);
        tokio::time::timeout(LIMIT, reading).await.unwrap().unwrap();
        answers.push(answer);
    }
    let received = received.lock().unwrap().clone();
    let writes = received.iter().filter(|line| line.contains("/api/v2/insert?s=x")).count();
    assert_eq!(writes, 1, "{received:?} {answers:?}");
    assert!(answers[0].ends_with("ok"), "{answers:?}");
}

#[tokio::test]
async fn caddy_does_not_repeat_writes() {
    let Some(program) = find_or_skip("caddy") else { return };
    let dir = tempfile::tempdir().unwrap();
    let start = |front: SocketAddr, router: SocketAddr| {
        let site = block_with("reverse_proxy")
            .replace("ranch.example.org", &format!("http://:{}", front.port()))
            .replace("127.0.0.1:1337", &router.to_string());
        let config = dir.path().join("Caddyfile");
        let options = "{\n    admin off\n    default_bind 127.0.0.1\n}\n";
        std::fs::write(&config, format!("{options}{site}")).unwrap();
        Command::new(program)
            .args(["run", "--adapter", "caddyfile", "--config"])
            .arg(config)
            .env("HOME", dir.path())
            .env("XDG_DATA_HOME", dir.path())
            .env("XDG_CONFIG_HOME", dir.path())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    };
    check_write_arrives_once(start).await;
}

#[tokio::test]
async fn nginx_does_not_repeat_writes() {
    let Some(program) = find_or_skip("nginx") else { return };
    let dir = tempfile::tempdir().unwrap();
    let start = |front: SocketAddr, router: SocketAddr| {
        let is_of_tls = |line: &&str| line.contains("ssl") || line.contains("http2");
        let block = block_with("proxy_pass");
        let server: Vec<&str> = block.lines().filter(|line| !is_of_tls(line)).collect();
        // Proxies repeat requests mainly on connections that are kept open.
        let server = server
            .join("\n")
            .replace("server {", &format!("server {{ listen {front};"))
            .replace("http://127.0.0.1:1337", "http://ranch");
        let upstream = format!("upstream ranch {{ server {router}; keepalive 8; }}");
        start_nginx(&program, dir.path(), &format!("{upstream}\n{server}"))
    };
    check_write_arrives_once(start).await;
}
