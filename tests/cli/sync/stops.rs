//! Situations in which a sync stops before it changes anything.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use super::{Setup, files, read, save};
use crate::support::{cli, refusal, stdout, text};

/// Asserts that a sync fails with a message, and changes nothing on either side.
async fn assert_stops(setup: &Setup, key: &str, folder: &Path, options: &str, says: &str) -> i32 {
    let state = async || (folder.is_dir().then(|| files(folder)), setup.run("list --long").await);
    let before = state().await;
    let output = setup.try_sync(key, folder, options).await;
    assert!(refusal(&output).contains(says), "{}", text(&output.stderr));
    assert_eq!(state().await, before);
    output.status.code().unwrap()
}

#[tokio::test]
async fn mistakes_in_the_command_change_nothing() {
    let setup = Setup::new().await;
    let Setup { a, b, key, .. } = &setup;
    save(a, "a.md", "a");
    assert_stops(&setup, "pmb-v1-wrong", a, "", "key is not valid").await;
    assert_stops(&setup, key, a, "../up", "stands for a folder").await;
    assert_stops(&setup, key, a, "*.md", "without wildcards").await;
    assert_stops(&setup, key, &a.join("a.md"), "", "cannot read the folder").await;
    save(a, ".ranchignore", "[a");
    assert_stops(&setup, key, a, "", "line 1 of .ranchignore").await;
    assert!(!a.join(".ranch-sync").exists());
    fs::remove_file(a.join(".ranchignore")).unwrap();
    setup.sync(a).await;
    assert_eq!(assert_stops(&setup, key, a, "note/", "synced with notes/ in").await, 78);
    assert_eq!(assert_stops(&setup, key, a, "note/ --watch", "synced with notes/ in").await, 78);
    assert_stops(&setup, key, a, "--phext other", "synced with notes/ in").await;
    let other = setup.ranch.add_tenant("ann").await.unwrap();
    assert_stops(&setup, &other, a, "", "the key belongs to ann").await;

    assert_stops(&setup, key, &b.join("typo"), "notes/", "there is no folder").await;
    File::open(b).unwrap().set_modified(SystemTime::now() - Duration::from_hours(1)).unwrap();
    assert_stops(&setup, key, b, "notes/", "mount point").await;
    assert_eq!(setup.sync_with(&b.join("new"), "notes/ --init").await, ["download a.md"]);

    save(a, ".env", "secret");
    setup.sync(a).await;
    fs::rename(a.join(".env"), a.join("settings.txt")).unwrap();
    fs::write(a.join(".ranch-sync/state"), "damaged").unwrap();
    assert_stops(&setup, key, a, "--reconnect", "name the prefix").await;
    assert_stops(&setup, key, a, "", "left out earlier").await;
    assert!(setup.sync_with(a, "notes/ --reconnect").await.is_empty());
}

#[tokio::test]
async fn a_mass_deletion_needs_a_decision() {
    let setup = Setup::new().await;
    let Setup { a, b, key, .. } = &setup;
    (0..24).for_each(|it| save(a, &format!("{}/{it}.md", it % 2), it.to_string()));
    setup.sync(a).await;
    setup.sync(b).await;
    setup.run("mv notes/1/ notes/odd/").await;
    assert_eq!(setup.sync(a).await.len(), 12, "moves are no deletions");
    fs::remove_dir_all(a.join("0")).unwrap();
    assert_eq!(assert_stops(&setup, key, a, "", "12 of 24 files").await, 78);
    let planned = setup.try_sync(key, a, "--dry-run").await;
    assert_eq!((text(&planned.stdout).lines().count(), planned.status.code()), (12, Some(78)));
    assert_eq!(setup.sync_with(a, "--undo-deletions --dry-run").await.len(), 12);
    assert_eq!(setup.sync_with(a, "--undo-deletions").await.len(), 12);
    fs::remove_dir_all(a.join("0")).unwrap();
    setup.sync_with(a, "--allow-deletions").await;
    assert_stops(&setup, key, b, "", "gone from the ranch").await;
    setup.sync_with(b, "--undo-deletions").await;
    assert_eq!(setup.run("list").await.lines().count(), 24);
}

#[tokio::test]
async fn an_answer_covers_only_the_question_that_was_shown() {
    let setup = Setup::new().await;
    let Setup { a, key, .. } = &setup;
    (0..36).for_each(|it| save(a, &format!("{}/{it}.md", it % 3), it.to_string()));
    setup.sync(a).await;
    fs::remove_dir_all(a.join("0")).unwrap();
    assert_stops(&setup, key, a, "--status", "gone from the folder").await;
    setup.run("delete -r notes/1/").await;
    let answered = setup.try_sync(key, a, "--allow-changes").await;
    assert!(refusal(&answered).contains("gone from the ranch"), "{answered:?}");
    assert_eq!((files(a).len(), setup.run("list").await.lines().count()), (24, 12));
    assert_eq!(setup.sync_with(a, "--undo-changes").await.len(), 12);
}

#[tokio::test]
async fn the_owners_undo_needs_no_decision() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    let (agent, other) = (setup.add_key("--label agent").await, setup.add_key("--label b").await);
    (0..4).for_each(|it| save(a, &format!("{it}.md"), "right"));
    setup.sync(a).await;
    stdout(&setup.try_sync(&other, b, "notes/").await);
    for number in 0..4 {
        stdout(&cli(&setup.ranch, &agent, ["write", &format!("notes/{number}.md"), "wrong"]).await);
    }
    setup.sync(a).await;
    stdout(&setup.try_sync(&other, b, "").await);
    setup.run("revert --by agent --all --at 1h").await;
    assert_eq!((setup.sync(a).await.len(), read(a, "0.md")), (4, "right".to_owned()));
    assert_stops(&setup, &other, b, "", "another key has reverted 4 of 4 files").await;
}

#[tokio::test]
async fn mass_damage_and_a_lost_state_need_a_decision() {
    let setup = Setup::new().await;
    let Setup { a, b, key, .. } = &setup;
    let save_all = |text: &str| (0..12).for_each(|it| save(a, &format!("{it}.md"), text));
    save_all("first");
    setup.sync(a).await;
    save_all("second");
    assert_eq!(setup.sync(a).await.len(), 12, "a search and replace passes");
    setup.sync(b).await;
    save_all("");
    assert_eq!(assert_stops(&setup, key, a, "", "0.md was emptied in the folder").await, 78);
    assert_eq!(setup.sync_with(a, "--undo-changes --dry-run").await.len(), 12);
    setup.sync_with(a, "--undo-changes").await;
    assert_eq!(files(a), files(b));
    save_all("first");
    assert_stops(&setup, key, a, "", "set back to an earlier version in the folder").await;
    setup.sync_with(a, "--allow-changes").await;
    assert_stops(&setup, key, b, "", "12 of 12 files would lose contents in the folder").await;

    fs::remove_dir_all(a.join(".ranch-sync")).unwrap();
    assert_eq!(assert_stops(&setup, key, a, "", "both sides have are in notes/").await, 78);
    assert!(setup.sync(a).await.is_empty());
}

#[tokio::test]
async fn a_restored_or_recreated_tenant_does_not_turn_the_folder_back() {
    let mut setup = Setup::new().await;
    let (a, b) = (&setup.a.clone(), &setup.b.clone());
    let backups = setup.ranch.dir().join("backups");
    for name in ["same.md", "edited.md"] {
        save(a, name, "old");
    }
    setup.sync(a).await;
    setup.run(&format!("backup {}", backups.display())).await;
    setup.run("write notes/edited.md stale").await;
    setup.sync(b).await;
    setup.run("write notes/edited.md newer").await;
    setup.sync(a).await;
    for name in ["new.md", "edited.md"] {
        save(a, name, "new");
    }
    setup.sync(a).await;
    setup.run("tenant purge will --yes").await;
    setup.run(&format!("restore {} --tenant will", backups.display())).await;
    assert_eq!(assert_stops(&setup, &setup.key, a, "", "restored").await, 78);
    assert_eq!(setup.sync_with(b, "--reconnect").await, ["upload edited.md"]);
    assert_eq!(setup.sync_with(a, "--reconnect").await, ["upload new.md", "upload edited.md"]);
    assert!(setup.sync(a).await.is_empty());
    assert_eq!(setup.run("list").await.lines().count(), 3);

    setup.run("tenant purge will --yes").await;
    setup.key = setup.run("tenant add will").await.trim().to_owned();
    assert_stops(&setup, &setup.key, a, "", "another tenant of that name").await;
    assert_eq!(setup.sync_with(a, "--reconnect").await.len(), 3);
    assert_eq!(read(a, "edited.md"), "new");
}

#[tokio::test]
async fn no_file_belongs_to_two_syncs() {
    let setup = Setup::new().await;
    let Setup { a, key, .. } = &setup;
    for path in ["inner/a.md", "own/b.md", "ignored/c.md"] {
        save(a, path, path);
    }
    save(a, ".ranchignore", "ignored/");
    assert_eq!(setup.sync_with(&a.join("own"), "own/").await, ["upload b.md"]);
    assert_eq!(setup.sync(a).await, ["upload inner/a.md"]);
    assert_stops(&setup, key, &a.join("inner"), "", "inside the synced folder").await;
    assert_stops(&setup, key, &a.join("new"), "--init", "inside the synced folder").await;
    assert_eq!(setup.sync_with(&a.join("ignored"), "other/").await, ["upload c.md"]);
}
