//! Servers under the limits of an ordinary user (R14).

use std::net::SocketAddr;

use ranch_chaos::neighbour::raise_open_files;
use ranch_chaos::{Client, Layout, Ranch};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{BINARY, LIMIT, binary, start_and_wait, wait_until};

/// Starts one node with an embedded router, and a stand-alone router, with these limits of open
/// files. Returns the addresses of both routers.
async fn launch(soft: u64, hard: u64) -> (Ranch, [SocketAddr; 2]) {
    raise_open_files();
    let layout = Layout { nodes: 1, shards: 1, replicas: 1, embedded: true, ..Layout::default() };
    let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
    ranch.node(1).unwrap().limit_open_files(soft, hard);
    ranch.router().limit_open_files(soft, hard);
    start_and_wait(&mut ranch).await;
    let routers = [ranch.node_config(1).unwrap().listen.unwrap(), ranch.addr()];
    (ranch, routers)
}

#[tokio::test]
async fn watches_beyond_the_limit_of_open_files_are_refused_and_others_are_served() {
    let (mut ranch, routers) = launch(128, 1_024).await;
    let loud = ranch.add_tenant("loud").await.unwrap();
    let quiet = ranch.add_tenant("quiet").await.unwrap();
    for router in routers {
        let (client, mut watches) = (Client::new(router, Some(&loud)), Vec::new());
        let refusal = loop {
            match client.events("/api/v2/watch", &[]).await.unwrap() {
                watch if watch.status == 200 => watches.push(watch),
                refused => break refused.status,
            }
        };
        assert_eq!(refusal, 503);
        assert!(watches.len() > 300, "only {} watches", watches.len());
        let mut silent = Vec::new();
        for _ in watches.len()..1_030 {
            silent.push(TcpStream::connect(router).await.unwrap());
        }
        let written = Client::new(router, Some(&quiet)).write("p", "note.md", "hay").await;
        assert_eq!(written.unwrap().status, 200);
        assert_eq!(Client::new(router, None).get("/health/live").await.unwrap().status, 200);
    }
    assert!(ranch.node(1).unwrap().is_running());
    for (name, log) in ranch.logs() {
        assert!(log.contains("may open 1024 files, but needs"), "{name}: {log}");
        assert!(!log.contains("Too many open files"), "{name}: {log}");
    }
}

#[test]
fn the_allocator_has_the_same_arenas_on_any_machine() {
    let run = binary().arg("--version").env("_RJEM_MALLOC_CONF", "confirm_conf:true").output();
    let options = String::from_utf8(run.unwrap().stderr).unwrap();
    assert!(options.contains("Set conf value: narenas:4"), "{options}");
}

#[tokio::test]
async fn the_memory_limit_bounds_threads_and_connections() {
    let limits = "memory_mb = 256\nmax_connections = 5000".to_owned();
    let layout = Layout { nodes: 1, shards: 1, replicas: 1, limits, ..Layout::default() };
    let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
    ranch.node(1).unwrap().set_env("TOKIO_WORKER_THREADS", Some("256"));
    ranch.router().set_env("TOKIO_WORKER_THREADS", Some("256"));
    start_and_wait(&mut ranch).await;
    for pid in [ranch.node(1).unwrap().pid(), ranch.router().pid()] {
        let threads = std::fs::read_dir(format!("/proc/{}/task", pid.unwrap())).unwrap().count();
        assert!(threads < 200, "{threads}");
    }
    assert!(ranch.router().log().contains("lowers max_connections to 1024"));
}

#[tokio::test]
async fn a_repeated_error_is_logged_a_few_times_and_then_counted() {
    let (mut ranch, _) = launch(1_024, 1_024).await;
    let addr = ranch.node_config(1).unwrap().addr;
    // The first byte of TLS, followed by no handshake. Nodes refuse it with and without TLS.
    for _ in 0..20 {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        stream.write_all(b"\x16GET / HTTP/1.1\r\n\r\n").await.unwrap();
        // The node may reset the connection.
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }
    let node = ranch.node(1).unwrap();
    let count = |log: String| log.matches("a connection from 127.0.0.1 is refused").count();
    wait_until("three warnings", async || count(node.log()) >= 3).await;
    assert!(node.stop(LIMIT).await.unwrap().success());
    assert_eq!(count(node.log()), 3 + 1, "{}", node.log());
    assert!(node.log().contains("dropped=17"), "{}", node.log());
}
