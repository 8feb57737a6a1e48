//! `ranch up` takes scheduled backups, and is upgraded like any other installation.

use std::fs;
use std::path::Path;

use ranch_chaos::layout::{Deployment, Layout};
use ranch_chaos::wait::until;
use serde_json::Value;

use crate::failover::notifications::Webhook;
use crate::support::up::{ready, up};
use crate::support::{LIMIT, assert_contains, binary, path, stdout};

fn run(deployment: &Deployment, args: &[&str]) -> String {
    let mut command = binary();
    command.args(args).arg("--config").arg(&deployment.config);
    stdout(&command.arg("--data-dir").arg(deployment.dir.path().join("data")).output().unwrap())
}

async fn first_backup(dir: &Path) {
    let is_stored = async || {
        let mut backups = fs::read_dir(dir.join("backups")).ok()?;
        backups.any(|it| it.unwrap().path().join("manifest").exists()).then_some(())
    };
    until("a scheduled backup", LIMIT, is_stored).await.unwrap();
}

#[tokio::test]
async fn a_schedule_runs_without_any_timer() {
    let deployment = Layout::default().prepare().unwrap();
    let (mut up, dir) = (up(&deployment, &[]), deployment.dir.path().join("backups"));
    up.start().unwrap();
    ready(&mut up, 1).await;
    run(&deployment, &["backup", path(&dir), "--every", "1d"]);
    first_backup(&dir).await;
    assert!(up.stop(LIMIT).await.unwrap().success(), "{}", up.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_process_follows_its_declarations_and_is_upgraded() {
    let deployment = Layout::default().prepare().unwrap();
    let [dir, new] = ["backups", "new-ranch"].map(|name| deployment.dir.path().join(name));
    let (_hook, url) = Webhook::start().await;
    fs::write(deployment.config.with_file_name("hook"), url).unwrap();
    let declarations = format!(
        "\n[notify]\nwebhook_file = 'hook'\nhold = '7m'\n[[backup]]\nto = '{}'\nevery = '1d'\n",
        path(&dir)
    );
    fs::write(&deployment.config, fs::read_to_string(&deployment.config).unwrap() + &declarations)
        .unwrap();
    let mut up = up(&deployment, &["--nodes", "1"]);
    up.start().unwrap();
    ready(&mut up, 1).await;
    first_backup(&dir).await;
    assert_contains(&run(&deployment, &["notify"]), &["last 420 s"]);

    fs::copy(binary().get_program(), &new).unwrap();
    run(&deployment, &["upgrade", "--binary", path(&new)]);
    let status: Value = serde_json::from_str(&run(&deployment, &["status", "--json"])).unwrap();
    let running = fs::read_link(format!("/proc/{}/exe", status["nodes"][0]["pid"])).unwrap();
    assert_eq!(running, new.canonicalize().unwrap());
    ready(&mut up, 2).await;
    assert!(up.stop(LIMIT).await.unwrap().success(), "{}", up.log());
    assert_eq!(up.log().matches("done: schedule backups").count(), 1, "{}", up.log());
}
