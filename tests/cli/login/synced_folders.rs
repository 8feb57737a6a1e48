//! What a synced folder remembers, and what it never uploads.

use std::fs;

use serde_json::json;
use tokio::process::Command;
use tokio::time::timeout;

use super::User;
use crate::support::{LIMIT, refusal, save, small_ranch, stdout, text, wait_until};

#[tokio::test]
async fn a_folder_remembers_its_context_but_not_its_key() {
    let ((ranch, will), user) = (small_ranch("will").await, User::new());
    user.log_in(&ranch, &will, "home");
    save(user.home(), "vault/a.md", "hay");
    stdout(&user.run("sync vault notes/"));
    user.log_in(&ranch, &ranch.add_tenant("ann").await.unwrap(), "work");
    // A run that fails does not change what the folder remembers.
    refusal(&user.run("sync vault --context work"));
    save(user.home(), "vault/b.md", "hay");
    stdout(&user.run("sync vault"));
    assert_eq!(stdout(&user.run("list --context home")), "notes/a.md\nnotes/b.md\n");
    assert_eq!(stdout(&user.run("list")), "");
    for entry in fs::read_dir(user.home().join("vault/.ranch-sync")).unwrap() {
        let contents = fs::read(entry.unwrap().path()).unwrap_or_default();
        assert!(!text(&contents).contains(&will));
    }

    stdout(&user.run("context remove home"));
    let error = refusal(&user.run("sync vault"));
    assert!(error.contains(&format!("`ranch login {} --name home`", ranch.url())), "{error}");
}

#[tokio::test]
async fn a_folder_without_a_context_remembers_its_address() {
    let ((ranch, key), user) = (small_ranch("will").await, User::new());
    save(user.home(), "vault/a.md", "hay");
    stdout(&user.run(&format!("RANCH_KEY={key} sync vault --url {}", ranch.url())));
    save(user.home(), "vault/b.md", "hay");
    assert!(stdout(&user.run(&format!("RANCH_KEY={key} sync vault"))).contains("b.md"));
}

#[tokio::test]
async fn the_contexts_are_never_uploaded() {
    let ((ranch, _), user) = (small_ranch("will").await, User::new());
    // No rule recognizes this key by its form.
    let key = "horse-battery-staple";
    let add = ["tenant", "key", "add", "will", "--tenant-key", key];
    stdout(&crate::support::as_admin(&ranch, add).await);
    user.log_in(&ranch, key, "home");
    save(user.home(), "vault/a.md", "hay");
    let contexts = fs::read_to_string(user.contexts_file()).unwrap();
    let of_other_machine = contexts.replace(key, "another-unknown-key");
    for (name, contents) in [("contexts.json", contexts), ("old.txt", of_other_machine)] {
        fs::write(user.home().join("vault").join(name), contents).unwrap();
    }
    fs::write(user.home().join("vault/key.md"), format!("My key is {key}.")).unwrap();
    for line in ["import vault --at imported/", "sync vault synced/"] {
        assert!(text(&user.run(line).stderr).contains("contexts.json"), "{line}");
    }
    assert_eq!(stdout(&user.run("list")), "imported/a.md\nsynced/a.md\n");
}

#[tokio::test]
async fn a_logout_stops_the_syncs_of_its_context() {
    let ((ranch, key), user) = (small_ranch("will").await, User::new());
    let mut watches = Vec::new();
    for name in ["home", "work"] {
        user.log_in(&ranch, &key, name);
        let mut watch = Command::from(user.command(&format!("sync {name} notes/ --init --watch")));
        watches.push(watch.kill_on_drop(true).spawn().unwrap());
        stdout(&user.run(&format!("write notes/{name}.md hay")));
        let file = user.home().join(format!("{name}/{name}.md"));
        wait_until("the download", async || file.exists()).await;
    }
    let folder = user.home().join("work").canonicalize().unwrap();
    assert_eq!(user.json("logout")["stopped_syncs"], json!([folder]));
    assert_eq!(timeout(LIMIT, watches[1].wait()).await.unwrap().unwrap().code(), Some(1));
    assert_eq!(watches[0].try_wait().unwrap(), None);
    assert!(text(&user.run("context remove home").stderr).contains("home has stopped"));
}
