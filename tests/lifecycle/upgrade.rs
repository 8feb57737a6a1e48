//! `ranch upgrade` with `ranch up` and with a service manager, `ranch node restart`, and removed
//! nodes under `ranch up`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use ranch_chaos::layout::{Deployment, Layout};
use ranch_chaos::process::Process;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Workload, check};
use serde_json::{Value, json};

use crate::lifecycle::LIMIT;
use crate::support::up::{ready, up};
use crate::support::{
    BINARY, LOAD_RATE_PER_S, assert_contains, assert_refused, p999, parse_json, refusal,
    server_process, stdout, wait_for_status, wait_until,
};

/// Waits until all nodes take part. A ranch is ready as soon as a majority does.
async fn wait_until_settled(router: std::net::SocketAddr) {
    wait_for_status(Client::new(router, None), "/health/ready?settled=true", 200, LIMIT).await;
}

/// A running `ranch up` with its directory.
struct RunningUp {
    deployment: Deployment,
    up: Process,
}

impl RunningUp {
    async fn start(layout: &Layout) -> Self {
        let deployment = layout.prepare_with_certs(Path::new(BINARY)).unwrap();
        let mut up = up(&deployment, &[]);
        up.start().unwrap();
        ready(&mut up, 1).await;
        wait_until_settled(deployment.router).await;
        Self { deployment, up }
    }

    fn data(&self) -> PathBuf {
        self.deployment.dir.path().join("data")
    }

    fn key(&self, file: &str) -> String {
        fs::read_to_string(self.data().join(file)).unwrap().trim().to_owned()
    }

    async fn cli(&self, args: &[&str]) -> Output {
        tokio::process::Command::from(crate::support::binary())
            .args(args)
            .env("RANCH_URL", format!("http://{}", self.deployment.router))
            .env("RANCH_ADMIN_KEY", self.key("admin.key"))
            .arg("--data-dir")
            .arg(self.data())
            .kill_on_drop(true)
            .output()
            .await
            .unwrap()
    }

    async fn status(&self) -> Option<Value> {
        let mut admin = Client::new(self.deployment.router, Some(&self.key("admin.key")))
            .with_limit(Duration::from_secs(5));
        let answer = admin.get("/api/v2/admin/cluster").await.ok()?;
        serde_json::from_slice(&answer.body).ok()
    }

    /// Number of processes that run a program.
    fn running(program: &Path) -> usize {
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let exe = |entry: fs::DirEntry| fs::read_link(entry.path().join("exe")).ok();
        processes.filter_map(exe).filter(|found| found == program).count()
    }
}

/// R1, R2, R3, R7: all processes of `ranch up` are replaced by those of another binary, one after
/// another, without a failed request.
#[tokio::test]
async fn an_upgrade_goes_through_all_processes_without_a_failed_request() {
    let mut up = RunningUp::start(&Layout::default()).await;
    let key = up.key("demo.key");
    let program = up.deployment.dir.path().canonicalize().unwrap().join("ranch-new");
    fs::copy(BINARY, &program).unwrap();
    let workload = Workload::new(up.deployment.router, "demo", &key);
    let running = Workload { seed: 81, rate_per_s: Some(LOAD_RATE_PER_S), ..workload }.start();
    running.progress(50, LIMIT).await.expect("requests succeed before the upgrade");
    let binary = program.to_string_lossy().into_owned();
    let upgraded = stdout(&up.cli(&["upgrade", "--binary", &binary]).await);
    let lines =
        ["node1: restarting", "node3: runs version", "(3 of 3)", "a new one has taken over"];
    assert_contains(&upgraded, &lines);
    assert_eq!(RunningUp::running(&program), 4, "three nodes and the router: {upgraded}");
    running.progress(50, LIMIT).await.expect("requests succeed");
    assert_eq!(running.failed(), 0, "no request failed\n{upgraded}");
    let history = running.finish().await.expect("every scroll can be read in the end");
    let summary = check(&history).expect("the history is good");
    println!("{summary}; p99.9 {:?}", p999(&history));
    let status = up.status().await.unwrap();
    let serving = |node: &Value| node["duty"] == "serving";
    assert!(status["nodes"].as_array().unwrap().iter().all(serving), "{status:#}");
    assert!(up.up.stop(LIMIT).await.unwrap().success(), "{}", up.up.log());
}

/// R11: an impossible upgrade is refused before any change, and an upgrade stops at a node that
/// does not recover.
#[tokio::test]
async fn an_impossible_upgrade_is_refused_or_stops_at_the_first_node() {
    let up = RunningUp::start(&Layout::default()).await;
    let dir = up.deployment.dir.path().canonicalize().unwrap();
    let nodes = async || {
        let mut nodes = up.status().await.unwrap()["nodes"].take();
        for node in nodes.as_array_mut().unwrap() {
            node["round_trips"].take();
        }
        nodes
    };
    let before = nodes().await;
    let script = |name: &str, text: &str| {
        use std::os::unix::fs::PermissionsExt;
        let file = dir.join(name);
        fs::write(&file, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        file.to_string_lossy().into_owned()
    };
    let print_versions = |formats: &str, protocols: &str| {
        format!(
            "if [ \"$1\" = versions ]; then echo '{{\"version\":\"9.9\",\"formats\":{formats},\
             \"protocols\":{protocols}}}'; exit 0; fi; echo 'ranch: it is broken' >&2; exit 1"
        )
    };
    let (all, released) = ("{\"min\":1,\"max\":11}", "{\"min\":1,\"max\":4}");
    let newer_protocols = "{\"min\":7,\"max\":9}";
    for (binary, words) in [
        (dir.join("missing").to_string_lossy().into_owned(), "cannot use"),
        (script("other", "echo hello"), "does not print the versions that it supports"),
        (
            script("old", &print_versions(released, released)),
            "is at cluster version 11, but version 9.9 supports 1 to 4",
        ),
        (
            script("ahead", &print_versions("{\"min\":12,\"max\":13}", released)),
            "supports 12 to 13: run `ranch upgrade --finish`",
        ),
        (
            script("new", &print_versions(all, newer_protocols)),
            "supports protocol 7 to 9, but node1 supports 4",
        ),
    ] {
        let refused = refusal(&up.cli(&["upgrade", "--binary", &binary]).await);
        assert!(refused.contains(words) && refused.contains("nothing was changed"), "{refused}");
    }
    assert_eq!(nodes().await, before);

    let broken = script("broken", &print_versions(all, released));
    let stopped = up.cli(&["upgrade", "--binary", &broken, "--wait-s", "5"]).await;
    let words = ["node1 did not become healthy within 5 s", "0 of 3 nodes", "with the old binary"];
    assert_refused(&stopped, &words);
    let status = up.status().await.unwrap();
    let pids = |nodes: &Value| [nodes[1]["pid"].clone(), nodes[2]["pid"].clone()];
    assert_eq!(pids(&status["nodes"]), pids(&before), "the other nodes were restarted");
    assert_eq!(status["nodes"][0]["state"], "down");
    let back = stdout(&up.cli(&["upgrade", "--binary", BINARY]).await);
    assert!(back.contains("3 nodes run version"), "{back}");
    let status = up.status().await.unwrap();
    let serving = |node: &Value| node["duty"] == "serving" && node["state"] == "up";
    assert!(status["nodes"].as_array().unwrap().iter().all(serving), "{status:#}");
}

/// A line that the new binary rejects would keep the first node from starting again.
#[tokio::test]
async fn a_rejected_configuration_stops_no_process() {
    let up = RunningUp::start(&Layout::default()).await;
    let pids = async || {
        let nodes = up.status().await.unwrap()["nodes"].take();
        [0, 1, 2].map(|node| nodes[node]["pid"].as_u64().unwrap())
    };
    let (before, file) = (pids().await, &up.deployment.config);
    let valid = fs::read_to_string(file).unwrap();
    fs::write(file, valid.replace("[cluster]", "[cluster]\nread_mode = \"index\"")).unwrap();
    let words = ["of node1", file.to_str().unwrap(), "`read_mode`", "remove this line"];
    assert_refused(&up.cli(&["upgrade", "--binary", BINARY]).await, &words);
    assert_eq!(pids().await, before);
    fs::write(file, valid).unwrap();
    stdout(&up.cli(&["upgrade", "--binary", BINARY, "--dry-run"]).await);
}

/// A removed node is not restarted, and does not prevent the start of the others.
#[tokio::test]
async fn ranch_up_does_not_restart_a_removed_node() {
    let layout = Layout { nodes: 4, ..Layout::default() };
    let mut up = RunningUp::start(&layout).await;
    stdout(&up.cli(&["node", "remove", "node4", "--wait"]).await);
    let words = "node4 has left the ranch and is not restarted";
    wait_until("the node not to be restarted", async || up.up.log().contains(words)).await;
    assert!(!up.up.log().contains("node4 exited"), "{}", up.up.log());
    assert!(up.up.stop(LIMIT).await.unwrap().success(), "{}", up.up.log());
    up.up.start().unwrap();
    ready(&mut up.up, 2).await;
    let left = async || up.up.log().matches(words).count() >= 2;
    wait_until("the node not to be restarted again", left).await;
    assert!(up.up.stop(LIMIT).await.unwrap().success(), "{}", up.up.log());
}

/// Nodes that a script starts and restarts, like a service manager, and a router.
struct Services {
    deployment: Deployment,
    script: PathBuf,
    router: Process,
}

impl Services {
    async fn start(layout: &Layout) -> Self {
        let deployment = layout.prepare_with_certs(Path::new(BINARY)).unwrap();
        let (dir, config) = (deployment.dir.path(), &deployment.config);
        let text = format!(
            "cd {dir}; if [ -f $1.pid ]; then pid=$(cat $1.pid); kill $pid\n\
             while grep -s ^State /proc/$pid/status | grep -qv Z; do sleep 0.05; done; fi\n\
             RANCH_ADMIN_KEY={ADMIN_KEY} $(cat program) node --name $1 --config {config} \
             </dev/null >>$1.log 2>&1 &\necho $! >$1.pid\n",
            dir = dir.display(),
            config = config.display(),
        );
        let script = dir.join("restart.sh");
        fs::write(&script, text).unwrap();
        fs::write(dir.join("program"), BINARY).unwrap();
        let args = ["router", "--config", config.to_str().unwrap()];
        let router = server_process(&args, dir.join("router.log"));
        let mut services = Self { deployment, script, router };
        services.router.start().unwrap();
        for node in &services.deployment.nodes {
            let restart = services.restart().replace("{}", &node.name);
            let status = tokio::process::Command::new("sh").args(["-c", &restart]).status();
            assert!(status.await.unwrap().success());
        }
        wait_until_settled(services.deployment.router).await;
        services
    }

    async fn cli(&self, args: &[&str]) -> Output {
        let mut command = tokio::process::Command::new(BINARY);
        command.args(args).args(["--data-dir", "none"]).kill_on_drop(true);
        command.env("RANCH_URL", format!("http://{}", self.deployment.router));
        command.env("RANCH_CONFIG_DIR", self.deployment.dir.path().join("config"));
        command.env("RANCH_ADMIN_KEY", ADMIN_KEY).output().await.unwrap()
    }

    /// A member of each node in the status.
    async fn of_nodes(&self, member: &str) -> Vec<Value> {
        let mut admin = Client::new(self.deployment.router, Some(ADMIN_KEY));
        let status = admin.get("/api/v2/admin/cluster").await.unwrap().json();
        status["nodes"].as_array().unwrap().iter().map(|node| node[member].clone()).collect()
    }

    /// Command that restarts a node.
    fn restart(&self) -> String {
        format!("sh {} {{}}", self.script.display())
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        for node in &self.deployment.nodes {
            let file = self.deployment.dir.path().join(format!("{}.pid", node.name));
            let Ok(pid) = fs::read_to_string(file) else { continue };
            // It may have exited already.
            let _ = std::process::Command::new("kill").args(["-9", pid.trim()]).status();
        }
    }
}

/// If a service manager runs the nodes, `ranch upgrade` restarts them by a command.
#[tokio::test]
async fn nodes_without_ranch_up_are_restarted_by_a_command() {
    let services = Services::start(&Layout::default()).await;
    let dir = services.deployment.dir.path().canonicalize().unwrap();
    let program = dir.join("ranch-new");
    fs::hard_link(BINARY, &program).or_else(|_| fs::copy(BINARY, &program).map(drop)).unwrap();
    fs::write(dir.join("program"), program.to_str().unwrap()).unwrap();
    let upgrade = async |program: &Path, restart: String| {
        let program = program.to_str().unwrap();
        services.cli(&["upgrade", "--binary", program, "--wait-s=60", "--restart", &restart]).await
    };
    let failed = refusal(&upgrade(&program, "echo {} is busy >&2; exit 7".to_owned()).await);
    assert!(failed.contains("cannot restart node1") && failed.contains("status: 7"), "{failed}");
    assert_eq!(RunningUp::running(&program), 0);
    // The restart command does not install this binary.
    let other = dir.join("ranch-other");
    let script = format!("#!/bin/sh\n{BINARY} versions | sed 's/\"version\": *\"/&9/'\n");
    fs::write(&other, script).unwrap();
    fs::set_permissions(&other, fs::metadata(BINARY).unwrap().permissions()).unwrap();
    let failed = refusal(&upgrade(&other, services.restart()).await);
    assert!(failed.contains("node1 was restarted, but runs version"), "{failed}");
    let upgraded = stdout(&upgrade(&program, services.restart()).await);
    assert!(upgraded.contains("3 nodes run version"), "{upgraded}");
    assert_eq!(RunningUp::running(&program), 3, "{upgraded}");
    assert_eq!(services.of_nodes("duty").await, ["serving"; 3]);
    assert_eq!(services.of_nodes("state").await, ["up"; 3]);
}

/// R7: a rolling restart stops at a node that does not return, and stops no second one meanwhile.
#[tokio::test]
async fn a_rolling_restart_stops_at_the_first_problem_and_continues_there() {
    let services = Services::start(&Layout::default()).await;
    let restart = async |args: &[&str], command: &str| {
        services.cli(&[&["node", "restart", "--command", command][..], args].concat()).await
    };
    let is_up = async || (services.of_nodes("state").await == ["up"; 3]).then_some(());
    until("all nodes to be up", LIMIT, is_up).await.unwrap();
    let (working, before) = (services.restart(), services.of_nodes("boot_id").await);
    assert_refused(&restart(&["node1", "nod2"], &working).await, &["no node nod2"]);

    let kill = format!("kill -9 $(cat {}/{{}}.pid)", services.deployment.dir.path().display());
    let failed = refusal(&restart(&["2", "node3", "--wait-s=1"], &kill).await);
    assert!(failed.contains("node2 did not become healthy within 1 s"), "{failed}");
    let is_down = async || services.of_nodes("state").await == ["up", "down", "up"];
    wait_until("only node2 to be down", is_down).await;
    assert_refused(&restart(&["node1"], &working).await, &["no node was stopped"]);
    assert_eq!(services.of_nodes("boot_id").await[0], before[0]);

    let report = parse_json(&stdout(&restart(&["--json"], &working).await));
    assert_eq!(report, json!({"nodes": ["node2", "node1", "node3"]}));
    let after = services.of_nodes("boot_id").await;
    assert!(after.iter().all(|id| id.is_string() && !before.contains(id)), "{after:?}");

    // R24: the command is killed before it can undrain its node.
    let killed = restart(&["node1"], &format!("{working}; kill -9 $PPID")).await;
    assert_eq!(killed.status.code(), None);
    until("node1 to be back", LIMIT, is_up).await.unwrap();
    stdout(&restart(&["node1"], &working).await);
    assert_eq!(services.of_nodes("duty").await, ["serving"; 3], "a node stays drained");

    stdout(&services.cli(&["node", "drain", "node3"]).await);
    let printed = stdout(&restart(&["node3"], &working).await);
    assert!(printed.contains("node3: stays drained") && printed.ends_with("restarted 1 node\n"));
    assert_eq!(services.of_nodes("duty").await, ["serving", "serving", "draining"]);
}
