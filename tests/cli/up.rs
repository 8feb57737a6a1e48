//! `ranch up`: the first start, the printed example, a restart, and a single node.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use ranch_chaos::layout::{Deployment, Layout, free_ports};
use ranch_chaos::process::Process;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, HarnessError};
use serde_json::Value;

use crate::cli::login::User;
use crate::support::up::{ready, up};
use crate::support::{LIMIT, assert_answer, assert_contains, binary, refusal, stdout};

/// Runs the last curl command that was printed.
fn run_printed_example(up: &Process) -> String {
    let log = up.log();
    let line = log.lines().rfind(|line| line.starts_with("curl ")).expect("a curl line");
    stdout(&Command::new("sh").args(["-c", line]).output().expect("sh runs"))
}

fn status(deployment: &Deployment) -> Value {
    let output = binary()
        .args(["status", "--json", "--url", &format!("http://{}", deployment.router), "--data-dir"])
        .arg(deployment.dir.path().join("data"))
        .env("RANCH_PATIENCE_S", "0")
        .output()
        .expect("the binary runs");
    serde_json::from_slice(&output.stdout).unwrap_or(Value::Null)
}

/// Waits until the ports of the ranch are free.
async fn wait_for_free_ports(deployment: &Deployment) -> Result<(), HarnessError> {
    let free = async || {
        let addrs = deployment.nodes.iter().map(|node| node.addr).chain([deployment.router]);
        addrs.map(TcpListener::bind).all(|bound| bound.is_ok()).then_some(())
    };
    until("the ports to be free", LIMIT, free).await
}

#[tokio::test]
async fn the_printed_example_works_and_a_restart_keeps_all_data() {
    let deployment = Layout::default().prepare().unwrap();
    let mut up = up(&deployment, &[]);
    up.start().unwrap();
    ready(&mut up, 1).await;
    assert!(run_printed_example(&up).ends_with("Hello, ranch!\n"), "{}", run_printed_example(&up));
    let key_file = deployment.dir.path().join("data/admin.key");
    let mode = key_file.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "only the owner may read the admin key");

    let node_pid = || status(&deployment)["nodes"][1]["pid"].as_u64();
    let pid = node_pid().expect("the pid of a local node");
    let process_status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let huge_pages = process_status.lines().find_map(|line| line.strip_prefix("THP_enabled:"));
    assert!(huge_pages.is_none_or(|enabled| enabled.trim() == "0"), "a node uses huge pages");
    // Some versions of glibc split the variable in place.
    let variables = std::fs::read(format!("/proc/{pid}/environ")).unwrap();
    let variables = String::from_utf8_lossy(&variables).replace('\0', ":");
    let mut unit = include_str!("../../deploy/ranch-node.service").lines();
    let tuning = unit.find_map(|line| line.strip_prefix("Environment=")).unwrap();
    assert!(variables.contains(tuning), "a node lacks {tuning}");

    // A node that was killed is restarted.
    Command::new("kill").args(["-9", &pid.to_string()]).status().unwrap();
    let replaced = async || node_pid().filter(|now| *now != pid);
    until("the node to be started again", LIMIT, replaced).await.unwrap();

    let stopped = up.stop(LIMIT).await.unwrap();
    assert!(stopped.success(), "{stopped}\n{}", up.log());
    wait_for_free_ports(&deployment).await.unwrap();

    up.start().unwrap();
    ready(&mut up, 2).await;
    let scroll = || {
        let key = std::fs::read_to_string(deployment.dir.path().join("data/demo.key")).unwrap();
        let mut client = Client::new(deployment.router, Some(key.trim()));
        async move { client.get("/api/v2/read/1.1.1/1.1.1/1.1.1").await.unwrap() }
    };
    assert_answer(&scroll().await, 200, "Hello, ranch!");
    assert!(run_printed_example(&up).ends_with("Hello, ranch!\n"));

    // If `ranch up` is killed, its processes exit, too.
    up.kill().unwrap();
    wait_for_free_ports(&deployment).await.unwrap();
}

#[tokio::test]
async fn options_of_up_are_used() {
    let deployment = Layout::default().prepare().unwrap();
    let listen = free_ports(1).unwrap()[0];
    let admin_key = "pmb-v1-00000000000000000000000000000abc";
    let tenants = deployment.dir.path().join("tenants.json");
    let of_will = "pmb-v1-will0123456789";
    std::fs::write(
        &tenants,
        format!(r#"{{"tenants": {{"{of_will}": {{"name": "will", "data_dir": "x/will"}}}}}}"#),
    )
    .unwrap();
    let tenants_file = tenants.to_string_lossy().into_owned();
    let listen_text = listen.to_string();
    let args = ["--listen", &listen_text, "--admin-key", admin_key, "--tenants", &tenants_file];
    let mut up = up(&deployment, &args);
    up.start().unwrap();
    let mut admin = Client::new(listen, Some(admin_key));
    let is_ready = async || admin.get("/health/ready").await.ok().filter(|got| got.status == 200);
    until("the router to be ready", LIMIT, is_ready).await.unwrap();
    let demo_key = deployment.dir.path().join("data/demo.key");
    assert!(demo_key.exists(), "the router is ready before the tenant demo exists");
    let mut will = Client::new(listen, Some(of_will));
    assert_eq!(will.get("/api/v2/status").await.unwrap().status, 200, "the file is not applied");
    ready(&mut up, 1).await;
    assert!(!up.log().contains(admin_key), "a key that was given is not printed");
    assert!(up.log().contains("\nexplorer   http://"), "{}", up.log());
    let tenants = admin.get("/api/v2/admin/tenants").await.unwrap().text();
    assert!(tenants.contains("\"will\"") && tenants.contains("\"demo\""), "{tenants}");
    assert_eq!(will.write("p", "1.1.1/1.1.1/1.1.1", "x").await.unwrap().status, 200);
    assert!(up.stop(LIMIT).await.unwrap().success(), "{}", up.log());
}

/// With TLS between processes and HTTPS for clients, after creating the certificates that it
/// requires.
#[tokio::test]
async fn up_works_with_tls() {
    let deployment = Layout { tls: true, ..Layout::default() }.prepare().unwrap();
    let certs = deployment.certs.clone().unwrap();
    let text = std::fs::read_to_string(&deployment.config).unwrap();
    let path = |name: &str| certs.join(name).to_string_lossy().into_owned();
    let (cert, key) = (path("router.crt"), path("router.key"));
    let https = format!("[router]\ntls_cert = {cert:?}\ntls_key = {key:?}\n");
    std::fs::write(&deployment.config, text.replacen("[router]\n", &https, 1)).unwrap();
    let mut up = up(&deployment, &[]);
    up.start().unwrap();
    assert!(!up.wait_exit(LIMIT).await.unwrap().success());
    assert_contains(&up.log(), &["ca.crt does not exist", "`ranch certs init`"]);
    let made = binary().args(["certs", "init", "--config"]).arg(&deployment.config).output();
    assert!(made.unwrap().status.success());
    up.start().unwrap();
    ready(&mut up, 1).await;
    assert!(up.log().contains("curl -sS --cacert"), "{}", up.log());
    assert!(run_printed_example(&up).ends_with("Hello, ranch!\n"), "{}", run_printed_example(&up));
    let log = std::fs::read_to_string(deployment.dir.path().join("data/router.log")).unwrap();
    assert!(log.contains("https"), "{log}");
    assert!(up.stop(LIMIT).await.unwrap().success(), "{}", up.log());
}

#[tokio::test]
async fn a_single_node_is_one_process_and_grows_to_three_copies() {
    let (deployment, user) = (Layout::default().prepare().unwrap(), User::new());
    let (dir, below) = (deployment.dir.path(), deployment.dir.path().join("notes"));
    std::fs::create_dir(&below).unwrap();
    // Commands find the data directory of `up` through the configuration.
    let config = std::fs::read_to_string(&deployment.config).unwrap();
    std::fs::write(&deployment.config, config.replace("/node", "/data/node")).unwrap();
    let start = |more: &[&str]| {
        let mut up = up(&deployment, more);
        up.start().unwrap();
        up
    };
    let run = |dir: &std::path::Path, line: &str| {
        let mut command = user.command(line);
        command.env_remove("RANCH_ROUTER_LISTEN").current_dir(dir).output().unwrap()
    };
    let json = |line| serde_json::from_slice::<Value>(&run(&below, line).stdout).unwrap();

    let mut up = start(&["--nodes", "1"]);
    ready(&mut up, 1).await;
    assert!(up.log().contains("all copies of the data are on one disk"), "{}", up.log());
    stdout(&run(&below, "write a.md hay"));
    let status = json("status --json");
    assert_eq!(status["problems"], serde_json::json!([]));
    let stop = format!("`kill {}`", status["nodes"][0]["pid"]);
    let with_same_ports = format!("up --config {} --data-dir new", deployment.config.display());
    for second in [refusal(&run(dir, "up")), refusal(&run(&below, &with_same_ports))] {
        assert!(second.contains("already runs") && second.contains(&stop), "{second}");
    }
    let findings = json("doctor --json")["findings"].take();
    let level_of = |check: &str| {
        let found = findings.as_array().unwrap().iter().filter(|it| it["check"] == check);
        found.map(|it| it["level"].as_str().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!([level_of("copies"), level_of("address")], [["warning"], ["ok"]], "{findings:#}");
    assert!(up.stop(LIMIT).await.unwrap().success(), "{}", up.log());

    let mut up = start(&[]);
    ready(&mut up, 2).await;
    assert_eq!(up.log().matches("in one process").count(), 2, "{}", up.log());
    up.kill().unwrap();
    wait_for_free_ports(&deployment).await.unwrap();

    let mut up = start(&["--nodes", "3"]);
    ready(&mut up, 3).await;
    let has_three_copies = async || {
        let status = json("status --json");
        let is_copied = |shard: &Value| shard["replicas"].as_array().unwrap().len() == 3;
        let is_done = status["moves"].is_null() && status["checks"] == serde_json::json!([]);
        (is_done && status["shards"].as_array()?.iter().all(is_copied)).then_some(())
    };
    until("three copies of each shard", LIMIT, has_three_copies).await.unwrap();
    assert!(up.stop(LIMIT).await.unwrap().success(), "{}", up.log());
    assert!(refusal(&run(dir, "up --nodes 1")).contains("has several nodes"));
    assert!(refusal(&run(dir, "up --nodes 2")).contains("choose 1"));

    std::fs::remove_dir_all(dir.join("data/node1")).unwrap();
    let mut up = start(&[]);
    ready(&mut up, 4).await;
    assert_eq!(stdout(&run(&below, "read a.md")), "hay");
    assert!(up.stop(LIMIT).await.unwrap().success(), "{}", up.log());
}
