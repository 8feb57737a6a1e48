//! Syncs that keep running, and syncs that are killed.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::process::{Child, Command};

use super::{Setup, files, read, save};
use crate::support::{binary, refusal, text, wait_until};

const LIMIT: Duration = Duration::from_secs(30);

pub fn start(setup: &Setup, folder: &Path, options: &[&str]) -> Child {
    let mut command = Command::from(binary());
    command.args(["sync", "--url", &setup.ranch.url(), "--key", &setup.key]).arg(folder);
    command.arg("notes/").args(options).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap()
}

pub async fn wait_for(folder: &Path, path: &str, text: &str) {
    wait_until(path, async || read(folder, path) == text).await;
}

#[tokio::test]
async fn two_watching_folders_follow_each_other() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    let (_first, mut second) = (start(&setup, a, &["--watch"]), start(&setup, b, &["--watch"]));
    save(a, "new/deep/plan.md", "one");
    wait_for(b, "new/deep/plan.md", "one").await;
    assert!(refusal(&setup.try_sync(&setup.key, a, "").await).contains("another `ranch sync`"));

    // Vim renames the file, and then writes a new one.
    fs::rename(b.join("new/deep/plan.md"), b.join("new/deep/plan.md~")).unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    save(b, "new/deep/plan.md", "two");
    wait_for(a, "new/deep/plan.md", "two").await;
    assert!(!setup.run("history notes/new/deep/plan.md").await.contains("delete"));

    fs::rename(a.join("new"), a.join("moved")).unwrap();
    wait_for(b, "moved/deep/plan.md", "two").await;
    save(a, "moved/deep/plan.md", "three");
    wait_for(b, "moved/deep/plan.md", "three").await;
    setup.run("write notes/agent.md hello").await;
    wait_for(a, "agent.md", "hello").await;
    wait_for(b, "agent.md", "hello").await;

    fs::rename(b, b.with_file_name("unmounted")).and_then(|()| fs::create_dir(b)).unwrap();
    setup.run("write notes/later.md hello").await;
    let status = tokio::time::timeout(LIMIT, second.wait()).await.unwrap().unwrap();
    assert_eq!((status.code(), files(b).len()), (Some(1), 0));
    assert_eq!(setup.run("list").await.lines().count(), 3);
}

/// Each folder and a client add lines to the same notes. `RANCH_SYNC_KILLS` sets the number of
/// rounds.
#[tokio::test]
async fn no_edit_is_lost_by_kill_9() {
    let setup = Setup::new().await;
    let (mut random, mut lines) = (fastrand::Rng::with_seed(57), Vec::new());
    let (folders, began) = ([&setup.a, &setup.b], Instant::now());
    (0..20).for_each(|number| save(&setup.a, &format!("{number}.md"), format!("note {number}\n")));
    setup.sync(&setup.a).await;
    let mut run_time = began.elapsed();
    setup.sync(&setup.b).await;
    let rounds = std::env::var("RANCH_SYNC_KILLS").map_or(25, |text| text.parse().unwrap());
    for round in 0..rounds {
        for (number, folder) in folders.repeat(4).into_iter().enumerate() {
            let name = format!("{}.md", random.u8(..25));
            lines.push(format!("line {round}.{number}\n"));
            save(folder, &name, read(folder, &name) + &lines[lines.len() - 1]);
        }
        lines.push(format!("line {round}.client\n"));
        let note = format!("append notes/{}.md", random.u8(..20));
        setup.run(&format!("{note} {}", lines[lines.len() - 1].replace(' ', "-"))).await;
        let mut children = folders.map(|folder| start(&setup, folder, &[]));
        tokio::time::sleep(run_time.mul_f64(random.f64())).await;
        // Keeps about half of the kills within a run, however fast the machine is.
        let has_ended = children.iter_mut().all(|child| child.try_wait().unwrap().is_some());
        run_time = run_time.mul_f64(if has_ended { 0.8 } else { 1.1 });
        for child in &mut children {
            // The process may have ended already.
            let _ = child.kill().await;
        }
    }
    for folder in folders.repeat(2) {
        setup.sync(folder).await;
    }
    assert_eq!(files(&setup.a), files(&setup.b));
    let all = text(&files(&setup.a).into_values().flatten().collect::<Vec<_>>()).replace('-', " ");
    lines.retain(|line| !all.contains(line));
    assert!(lines.is_empty(), "lost edits: {lines:?}");
}
