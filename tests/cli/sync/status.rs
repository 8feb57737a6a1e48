//! What a sync shows: its status, its events in JSON, and its progress.

use std::fs;
use std::path::Path;

use ranch_chaos::wait::until;
use serde_json::{Value, json};

use super::processes::{start, wait_for};
use super::{Setup, files, save};
use crate::support::{LIMIT, refusal, stdout, text};

const NO_SERVICE: &str = "background sync: not running; --install starts a service";

impl Setup {
    async fn events(&self, folder: &Path, options: &str) -> Vec<Value> {
        let lines = stdout(&self.try_sync(&self.key, folder, &format!("{options} --json")).await);
        lines.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }

    async fn status(&self, folder: &Path) -> Value {
        let output = self.try_sync(&self.key, folder, "--status --json").await;
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }
}

#[tokio::test]
async fn the_status_names_what_waits_and_changes_nothing() {
    let setup = Setup::new().await;
    let Setup { a, key, .. } = &setup;
    save(a, "deep/plan.md", "one");
    save(a, "peace (conflict resolution).md", "no copy");
    assert!(refusal(&setup.try_sync(key, a, "--status").await).contains("never been synced"));
    assert!(!a.join(".ranch-sync").exists());
    setup.sync(a).await;
    setup.run("write notes/lock holder --ttl 60").await;
    let in_step = setup.sync_with(a, "--status").await;
    assert_eq!(in_step[0], "in step with notes/ in the ranch: 2 files");
    setup.run("delete notes/lock").await;

    save(a, "new.md", "hay");
    setup.run("write notes/deep/plan.md two").await;
    let before = (files(a), files(&a.join(".ranch-sync")), setup.run("list --long").await);
    let verdict = "not in step with notes/ in the ranch: 2 changes wait";
    let expected = [verdict, "upload new.md", "download deep/plan.md", NO_SERVICE];
    assert_eq!(setup.sync_with(a, "--status").await, expected);
    assert_eq!(setup.status(a).await["in_step"], false);
    assert_eq!((files(a), files(&a.join(".ranch-sync")), setup.run("list --long").await), before);

    save(a, "deep/plan.md", "three");
    let events = setup.events(a, "").await;
    let copy = &events.iter().find(|event| event["event"] == "conflict").unwrap()["copy"];
    let status = setup.status(a).await;
    assert_eq!(status["conflict_copies"], json!([{"path": "deep/plan.md", "copy": copy}]));
    assert_eq!((&status["in_step"], &status["waiting"]), (&json!(true), &json!([])));
    let line = format!("conflict copy: {}", copy.as_str().unwrap());
    assert_eq!(setup.sync_with(a, "--status").await[1..], [line.as_str(), NO_SERVICE]);

    for path in files(a).keys() {
        fs::remove_file(a.join(path)).unwrap();
    }
    save(a, ".env", "private");
    let stopped = setup.try_sync(key, a, "--status").await;
    assert_eq!(stopped.status.code(), Some(78));
    assert!(text(&stopped.stdout).contains("needs your decision, 4 changes wait"), "{stopped:?}");
    assert!(text(&stopped.stdout).contains("left out: .env"), "{stopped:?}");
}

#[tokio::test]
async fn the_status_works_beside_a_watch() {
    let setup = Setup::new().await;
    let mut watch = start(&setup, &setup.a, &["--watch"]);
    setup.run("write notes/plan.md one").await;
    wait_for(&setup.a, "plan.md", "one").await;
    assert_eq!(setup.status(&setup.a).await["in_step"], true);
    setup.run("write notes/plan.md two").await;
    wait_for(&setup.a, "plan.md", "two").await;
    assert_eq!(watch.try_wait().unwrap(), None);
}

#[tokio::test]
async fn a_watch_outlives_its_questions() {
    let setup = Setup::new().await;
    let Setup { a, key, .. } = &setup;
    (0..12).for_each(|it| save(a, &format!("old/{it}.md"), it.to_string()));
    setup.sync(a).await;
    setup.run("delete -r notes/old/").await;
    let mut watch = start(&setup, a, &["--watch"]);
    let assert_continues = async |text: &str| {
        setup.run(&format!("write notes/plan.md {text}")).await;
        wait_for(a, "plan.md", text).await;
    };
    assert_continues("one").await;
    let status = setup.status(a).await;
    assert_eq!((&status["in_step"], &status["background"]), (&json!(false), &json!("running")));
    assert_eq!(setup.try_sync(key, a, "").await.status.code(), Some(78));
    assert_eq!(files(a).len(), 13);
    setup.sync_with(a, "--undo-changes").await;
    assert_continues("two").await;
    assert_eq!(setup.run("list").await.lines().count(), 13);

    watch.kill().await.unwrap();
    assert_eq!(setup.status(a).await["background"], "none");
    save(a, ".ranch-sync/state", "damaged");
    let _watch = start(&setup, a, &["--watch"]);
    let is_running = async || {
        let status = setup.try_sync(key, a, "--status").await;
        text(&status.stderr).contains("sync: running").then_some(())
    };
    until("the watch", LIMIT, is_running).await.unwrap();
    setup.sync_with(a, "notes/ --reconnect").await;
    assert_continues("three").await;
}

#[tokio::test]
async fn each_event_is_an_object() {
    let setup = Setup::new().await;
    let a = &setup.a;
    for path in ["gone.md", "old.md", "stays.md"] {
        save(a, path, path);
    }
    setup.sync(a).await;
    fs::rename(a.join("old.md"), a.join("new.md")).unwrap();
    setup.run("delete notes/gone.md").await;
    save(a, ".env", "A=1");
    let mut events = setup.events(a, "").await;
    assert!(events[2]["message"].take().as_str().unwrap().contains("!/.env"), "{events:?}");
    let expected = json!([
        {"event": "delete", "side": "local", "path": "gone.md"},
        {"event": "move", "side": "remote", "from": "old.md", "to": "new.md"},
        {"event": "problem", "path": ".env", "kind": "left_out", "message": null},
        {"event": "done", "files": 2, "changes": 2, "conflicts": 0, "dry_run": false},
    ]);
    assert_eq!(json!(events), expected);
}

#[tokio::test]
async fn a_long_run_shows_files_and_bytes() {
    let setup = Setup::new().await;
    for number in 0..3 {
        save(&setup.a, &format!("{number}.md"), number.to_string().repeat(400_000));
    }
    for folder in [&setup.a, &setup.b] {
        let mut events = setup.events(folder, "notes/").await;
        events.retain(|event| event["event"] == "progress");
        let progress = |files: u64| {
            json!({
                "event": "progress", "files": files, "total_files": 3,
                "bytes": files * 400_000, "total_bytes": 1_200_000,
            })
        };
        assert_eq!((events.first(), events.last()), (Some(&progress(0)), Some(&progress(3))));
    }
}

#[tokio::test]
async fn a_laptop_checks_its_tenant_instead_of_nodes() {
    let setup = Setup::new().await;
    let laptop = "unset RANCH_ADMIN_KEY; export RANCH_CONFIG_DIR=config";
    for command in ["ranch status", "ranch doctor"] {
        let report = stdout(&setup.shell(&format!("{laptop}; {command}")).await);
        assert!(report.contains("serving the tenant will") && !report.contains("node"), "{report}");
        let refused = setup.shell(&format!("{laptop} RANCH_KEY=wrong; {command}")).await;
        assert_eq!(refused.status.code(), Some(1));
    }
    assert!(text(&setup.shell("ranch history notes/").await.stderr).contains("this is a folder"));
}
