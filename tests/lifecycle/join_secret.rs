//! The nodes of one `ranch.toml` register their own keys with a join secret.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Cluster, Layout, Ranch};
use ranch_config::members::Members;
use tokio::process::Command;

use super::join::plain;
use crate::support::{
    BINARY, LIMIT, admin_get, as_admin, assert_refused, binary, path, stdout, wait_for_log,
    wait_until,
};

const SECRET: &str = "the first secret, of more than 32 characters";

/// Stands for the machine's /var/lib/ranch.
fn home(ranch: &Ranch, id: u32) -> PathBuf {
    ranch.dir().join(format!("machine{id}"))
}

/// Gives a machine its own directories and admin key, and returns them as variables.
fn variables(ranch: &Ranch, id: u32) -> [(String, String); 3] {
    let dir = |name| path(&home(ranch, id).join(name)).to_owned();
    [
        ("RANCH_TLS_IDENTITY_DIR".to_owned(), dir("identity")),
        (format!("RANCH_NODE_{id}_DATA_DIR"), dir("data")),
        ("RANCH_ADMIN_KEY".to_owned(), admin_key(id)),
    ]
}

fn admin_key(id: u32) -> String {
    if id == 1 { ADMIN_KEY.to_owned() } else { format!("admin-key-of-node-{id}") }
}

/// Restarts a node with this secret.
fn start(ranch: &mut Ranch, id: u32, secret: Option<&str>) {
    let variables = variables(ranch, id);
    let node = ranch.node(id).unwrap();
    if node.is_running() {
        node.kill().unwrap();
    }
    for (name, value) in variables {
        node.set_env(&name, Some(&value));
    }
    node.set_env("RANCH_JOIN_SECRET", secret);
    node.start().unwrap();
}

async fn on_machine(ranch: &Ranch, id: u32, line: &str) -> Output {
    let mut command = Command::from(binary());
    command.args(line.split(' ')).arg("--config").arg(ranch.config()).envs(variables(ranch, id));
    command.env("RANCH_JOIN_SECRET", SECRET).env_remove("RANCH_URL").output().await.unwrap()
}

async fn wait_for_members(ranch: &Ranch, ids: &[u32]) {
    let is_complete = |it: &Cluster| {
        it.is_complete_on(ids, 3) && it.is_healthy() && it.nodes.iter().all(|it| it.state == "up")
    };
    ranch.wait_cluster("all members", LIMIT, is_complete).await.unwrap();
}

/// The router and the founder start first, and a node with the wrong secret holds everything up.
async fn found() -> Ranch {
    let mut ranch = Ranch::prepare(BINARY, &Layout { shards: 1, spare: 1, ..plain() }).unwrap();
    let [(name, dir), ..] = variables(&ranch, 1);
    ranch.router().set_env(&name, Some(&dir));
    ranch.router().start().unwrap();
    for (secret, error) in [(None, "needs the cluster's join secret"), (Some("abc"), "too short")] {
        start(&mut ranch, 1, secret);
        assert!(!ranch.node(1).unwrap().wait_exit(LIMIT).await.unwrap().success());
        wait_for_log(&mut ranch, &[1], error).await;
    }
    start(&mut ranch, 1, Some(SECRET));
    start(&mut ranch, 3, Some(SECRET));
    start(&mut ranch, 2, Some(&SECRET.to_uppercase()));
    wait_for_log(&mut ranch, &[2], "the join secret or [cluster] name differs").await;
    assert!(Members::read(&home(&ranch, 1).join("identity")).all.is_empty());
    start(&mut ranch, 2, Some(SECRET));
    wait_for_members(&ranch, &[1, 2, 3]).await;
    ranch
}

#[tokio::test]
async fn a_node_that_has_lost_its_key_needs_a_readmission() {
    let mut ranch = found().await;
    let key = ranch.add_tenant("will").await.unwrap();
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    assert_eq!(client.write("barn", "bales", "hay").await.unwrap().status, 200);
    let ca = |id| fs::read(home(&ranch, id).join("identity/ca.crt")).unwrap();
    assert!(ca(1) == ca(2) && ca(1) == ca(3));
    assert_refused(&as_admin(&ranch, ["node", "readmit", "node3"]).await, &["is running"]);

    ranch.node(3).unwrap().kill().unwrap();
    fs::remove_dir_all(home(&ranch, 3)).unwrap();
    start(&mut ranch, 3, Some(SECRET));
    wait_for_log(&mut ranch, &[3], "run `ranch node readmit node3`").await;
    stdout(&as_admin(&ranch, ["node", "readmit", "node3"]).await);
    wait_for_members(&ranch, &[1, 2, 3]).await;
    // A member needs no secret.
    start(&mut ranch, 2, None);
    wait_for_members(&ranch, &[1, 2, 3]).await;
    assert_eq!(client.get("/api/v2/read/bales?p=barn").await.unwrap().text(), "hay");
    assert_eq!(Members::read(&home(&ranch, 3).join("identity")).all[2].generation, 1);
}

#[tokio::test]
async fn a_theft_ends_the_secret_and_only_listed_nodes_use_the_next() {
    let mut ranch = found().await;
    let works = async |ranch: &Ranch, id| {
        let mut client = ranch.client(Some(&admin_key(id))).with_limit(LIMIT);
        client.get("/api/v2/admin/cluster").await.unwrap().status == 200
    };
    wait_until("all admin keys", async || works(&ranch, 2).await && works(&ranch, 3).await).await;
    stdout(&on_machine(&ranch, 1, "certs revoke node3 --stolen").await);
    assert!(works(&ranch, 2).await && !works(&ranch, 3).await);

    start(&mut ranch, 2, Some(SECRET));
    // Sets the machine's variables; the node exits because it is not listed.
    start(&mut ranch, 4, Some(SECRET));
    ranch.node(4).unwrap().wait_exit(LIMIT).await.unwrap();
    ranch.join(4).unwrap();
    wait_for_log(&mut ranch, &[4], "the cluster has no valid join secret").await;

    // The members read the file for each request.
    ranch.node(4).unwrap().kill().unwrap();
    let secret = stdout(&as_admin(&ranch, ["node", "secret"]).await);
    assert_eq!(admin_get(&ranch, "secrets/join-secret").await["value"], "");
    let with_fourth = fs::read_to_string(ranch.config()).unwrap();
    fs::write(ranch.config(), with_fourth.replace("node4\"\naddr", "other\"\naddr")).unwrap();
    ranch.node(4).unwrap().set_env("RANCH_NODE_4_NAME", Some("node4"));
    start(&mut ranch, 4, Some(secret.trim()));
    wait_for_log(&mut ranch, &[4], "its ranch.toml does not list node4").await;
    fs::write(ranch.config(), with_fourth).unwrap();
    let has_joined = |it: &Cluster| it.nodes.iter().any(|it| it.id == 4 && it.state == "up");
    ranch.wait_cluster("node 4", LIMIT, has_joined).await.unwrap();
}

/// R9: the secret outlives the volumes if it is in the environment.
#[tokio::test]
async fn machines_without_their_volumes_do_not_trust_each_others_new_keys() {
    let mut ranch = found().await;
    let homes = [1, 2, 3].map(|id| home(&ranch, id));
    ranch.kill_all_nodes().unwrap();
    for home in &homes {
        fs::rename(home, home.with_extension("volume")).unwrap();
    }
    ranch.start_all().unwrap();
    for name in ["node2", "node3"] {
        let refusal = format!("{name} does not admit this node: {}", path(ranch.dir()));
        wait_for_log(&mut ranch, &[1], &refusal).await;
    }
    ranch.kill_all_nodes().unwrap();
    for home in &homes {
        assert!(Members::read(&home.join("identity")).all.is_empty());
        fs::remove_dir_all(home).unwrap();
        fs::rename(home.with_extension("volume"), home).unwrap();
    }
    ranch.start_all().unwrap();
    wait_for_members(&ranch, &[1, 2, 3]).await;
}

#[tokio::test]
async fn waiting_nodes_forget_their_cluster_and_found_one_with_a_new_machine() {
    let mut ranch = found().await;
    ranch.kill_all_nodes().unwrap();
    ranch.router().kill().unwrap();
    for dir in [home(&ranch, 1).join("data"), home(&ranch, 2).join("data"), home(&ranch, 3)] {
        fs::remove_dir_all(dir).unwrap();
    }
    ranch.start_nodes(&[1, 2, 3]).unwrap();
    wait_for_log(&mut ranch, &[1], "waiting for the other nodes of ranch.toml to answer").await;
    for id in 1..=3 {
        wait_for_log(&mut ranch, &[id], "run `ranch node forget-cluster").await;
        stdout(&on_machine(&ranch, id, "node forget-cluster").await);
    }
    ranch.router().start().unwrap();
    wait_for_members(&ranch, &[1, 2, 3]).await;
}

#[tokio::test]
async fn nodes_say_whether_their_keys_or_their_data_are_missing() {
    let mut ranch = found().await;
    let identities = [1, 2, 3].map(|id| home(&ranch, id).join("identity"));
    ranch.kill_all_nodes().unwrap();
    for dir in &identities {
        fs::rename(dir, dir.with_extension("old")).unwrap();
    }
    // Pods have no records.
    fs::remove_dir_all(ranch.config().with_file_name("memberships")).unwrap();
    ranch.start_nodes(&[1, 2, 3]).unwrap();
    wait_for_log(&mut ranch, &[1], "node2 does not admit this node: it has a cluster's").await;

    // A new cluster in new paths, in which only the third machine has a new key.
    ranch.kill_all_nodes().unwrap();
    for dir in &identities[..2] {
        fs::remove_dir_all(dir).unwrap();
        fs::rename(dir.with_extension("old"), dir).unwrap();
    }
    for id in 1..=3 {
        let dir = home(&ranch, id).join("other");
        let node = ranch.node(id).unwrap();
        node.set_env(&format!("RANCH_NODE_{id}_DATA_DIR"), Some(path(&dir)));
        node.start().unwrap();
    }
    wait_for_log(&mut ranch, &[3], "delete the identity directory on every machine").await;
}
