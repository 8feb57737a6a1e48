//! Commands that change many scrolls, and those that show a tenant as it was.

use std::process::Stdio;
use std::time::{Duration, Instant};

use http::Method;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tokio::process::Child;

use crate::cli::shell::Shell;
use crate::support::{
    assert_contains, cli, metric_values, pid_of, refusal, small_ranch, stdout, text,
};

/// Number of notes for an operation with many steps.
const NOTES: u64 = 30_000;

#[tokio::test]
async fn an_erasure_follows_a_move_and_names_a_copy() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |line: &str| cli(&ranch, &key, line.split(' ')).await;
    for line in ["write draft secret", "cp draft spare", "mv draft note", "write note public"] {
        stdout(&run(line).await);
    }
    let erasure = run("history note --erase").await;
    assert_eq!(stdout(&erasure), "erased 2 earlier versions of note\n");
    assert_contains(&text(&erasure.stderr), &["draft: 1 erased", "not erased: spare has a copy"]);
    refusal(&run("read draft --at 1").await);

    for line in ["write users/7/a secret", "delete -r users/7"] {
        stdout(&run(line).await);
    }
    assert!(refusal(&run("history users/7 --erase").await).contains("is a folder"));
    let erasure = run("history users/7 --erase -r").await;
    assert_eq!(stdout(&erasure), "erased 1 earlier version of users/7\n");
}

#[tokio::test]
async fn a_mistake_with_a_folder_is_found_and_undone() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |line: &str| cli(&ranch, &key, line.split(' ')).await;
    let output = async |line: &str| stdout(&run(line).await);
    output("write drafts/todo hay").await;
    output("write drafts/deep/plan grow").await;
    let preview = output("mv drafts/ notes/ --dry-run").await;
    assert!(preview.starts_with("created\tindex\tnotes/deep/plan\tfrom drafts/"), "{preview}");
    assert!(output("mv drafts notes").await.starts_with("moved 2 scrolls"));
    output("cp notes/todo archive/").await;
    assert!(refusal(&run("cp notes/todo archive/").await).contains("archive/todo"));
    assert!(output("history notes/todo").await.contains("drafts/todo"));

    assert!(refusal(&run("delete notes/").await).contains("-r"));
    let deletion = run("delete -r notes/").await;
    assert!(text(&deletion.stderr).contains("--at 7 --operation 'notes/'"), "{deletion:?}");
    output("write archive/todo oats").await;
    assert_eq!(output("list notes/ --deleted").await, "notes/deep/plan\nnotes/todo\n");
    assert_eq!(output("list notes/ --at 7").await, "notes/deep/plan\nnotes/todo\n");
    assert!(output("diff --at 7").await.starts_with("replaced\tindex\tarchive/todo\ndeleted"));
    assert_contains(&output("diff archive/ --at 7 --patch").await, &["\n-hay\n", "\n+oats\n"]);
    let file = ranch.dir().join("then.jsonl");
    output(&format!("export {} --as-of 7", file.display())).await;
    assert!(std::fs::read_to_string(file).unwrap().contains("grow"));
    assert!(output("revert -r notes/ --at 7").await.contains("2 brought back"));
    assert_eq!(output("read notes/deep/plan").await, "grow");

    assert!(output("history archive/todo --erase").await.starts_with("erased 1 "));
    assert!(refusal(&run("revert -r --all --at 7").await).contains("archive/todo"));
    output("revert -r --all --at 1h --skip-lost").await;
    assert_eq!(output("list").await, "");
    output("tenant set will --history 30d").await;
    assert!(output("tenant show will --json").await.contains("2592000"));
}

#[tokio::test]
async fn a_patch_reads_its_texts_in_batches() {
    let (ranch, key) = small_ranch("will").await;
    let mut client = ranch.client(Some(&key));
    let long = "hay\n".repeat(150_000);
    for crop in ["hay", "oats"] {
        let note = |number| json!({"op": "write", "c": format!("n{number:03}"), "text": crop});
        let others = [
            json!({"op": "write", "p": "other", "c": "n000", "text": format!("{crop}\n")}),
            json!({"op": "write", "c": "long", "text": format!("{long}{crop}\n")}),
            json!({"op": "write", "c": "a.png", "base64": &"/w==/g=="[crop.len() / 4 * 4..][..4]}),
        ];
        let body = json!({"ops": (0..300).map(note).chain(others).collect::<Value>()}).to_string();
        let reply = client.send(Method::POST, "/api/v2/batch", &[], body).await.unwrap();
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    let requests = async || {
        metric_values(&ranch, "ranch_http_request_seconds_count").await.iter().sum::<f64>()
    };
    let before = requests().await;
    let patch = stdout(&cli(&ranch, &key, "diff --all --at 303 --patch".split(' ')).await);
    assert!((1.0..12.0).contains(&(requests().await - before)));
    assert_eq!(patch.matches("\n-hay\n").count(), 302);
    assert_eq!(patch.matches("\n+oats\n").count(), 302);
    let other = "--- other/n000\trevision 301\n+++ other/n000\trevision 604\n@@ -1 +1 @@\n";
    assert_contains(&patch, &["Binary file index/a.png was replaced\n", other]);
}

#[tokio::test]
async fn a_diff_beyond_the_history_points_to_the_revert_that_still_works() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |line: &str| cli(&ranch, &key, line.split(' ')).await;
    for line in ["tenant set will --quota-mb 1", "write notes/todo hay", "delete -r notes/"] {
        stdout(&run(line).await);
    }
    let mut client = ranch.client(Some(&key));
    for round in 0..100 {
        let draft = format!("{round:03}").repeat(10_000);
        assert_eq!(client.write("index", "draft", draft).await.unwrap().status, 200);
    }
    assert!(refusal(&run("diff notes/ --at 1").await).contains("--dry-run"));
    assert!(stdout(&run("revert -r notes/ --at 1 --dry-run").await).contains("1 brought back"));
    assert!(refusal(&run("revert -r --all --at 1").await).contains("add --skip-lost"));
    assert!(!refusal(&run("revert -r --all --at 1 --until 2").await).contains("--skip-lost"));
    stdout(&run("key add idle").await);
    let undo = run("revert notes/ --by idle --at 1 --skip-lost").await;
    assert!(undo.status.code() == Some(3) && text(&undo.stderr).contains("may be incomplete"));
}

#[tokio::test]
async fn an_incomplete_undo_names_its_scrolls_and_fails() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |key: &str, line: &str| cli(&ranch, key.trim(), line.split(' ')).await;
    let agent = stdout(&run(&key, "key add agent").await);
    for (key, line) in [
        (&key, "write erased old"),
        (&agent, "write erased new"),
        (&key, "history erased --erase"),
        (&agent, "write shared new"),
        (&key, "write shared mine"),
        (&key, "write doomed mine"),
        (&key, "touch doomed --ttl 2h"),
        (&key, "revert doomed --by agent --at 1"),
        (&agent, "touch doomed --ttl 1h"),
        (&key, "key revoke agent"),
        (&key, "revert --by agent --at 1 --skip-lost --dry-run"),
    ] {
        stdout(&run(key, line).await);
    }
    for (pattern, kind) in [("erased", "missed"), ("doomed", "missed"), ("shared", "kept")] {
        let line = &format!("{kind}\tindex\t{pattern}");
        let undo = run(&key, &format!("revert {pattern} --by agent --at 1 --skip-lost")).await;
        assert!(undo.status.code() == Some(3) && text(&undo.stdout).contains(line), "{undo:?}");
    }

    // The next tenant with this id does not know the label.
    stdout(&run("", "tenant purge will --yes").await);
    let key = stdout(&run("", "tenant add will").await);
    assert!(refusal(&run(&key, "diff --by agent --at 0").await).contains("400"));
}

#[tokio::test]
async fn an_agent_without_a_key_is_undone_alone_and_erasures_are_audited() {
    let shell = Shell::start().await;
    let arguments = json!({"coordinate": "new", "text": "wrong"});
    let params = json!({"name": "write_scroll", "arguments": arguments});
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    shell.save("call", call.to_string());
    let login = "export RANCH_CONFIG_DIR=$PWD; key=$RANCH_KEY; unset RANCH_KEY RANCH_ADMIN_KEY;
                 echo $key | ranch login $RANCH_URL && ranch write mine hay && ranch mcp <call";
    assert_contains(&shell.out(login).await, &[r#""isError":false"#]);
    shell.out("ranch revert --by mcp --all --at 0").await;
    shell.fails("ranch read new", "new").await;
    assert_eq!(shell.out("ranch read mine").await, "hay");

    let erase = "ranch history new --erase --key $(ranch key add agent";
    shell.fails(&format!("{erase})"), "may not erase").await;
    shell.out(&format!("{erase} --erase-history on)")).await;
    let log = std::fs::read_to_string(shell.ranch.dir().join("router.log")).unwrap();
    let is_audit = |line: &&str| line.contains("erase history") && line.contains("by_key");
    assert_eq!(log.lines().filter(is_audit).count(), 1, "{log}");
}

#[tokio::test]
async fn the_printed_undo_spares_the_writes_of_others() {
    let shell = Shell::start().await;
    shell.out("ranch write notes/todo hay").await;
    let deletion = shell.notices("ranch delete -r notes/").await;
    shell.out("ranch write notes/new oats").await;
    shell.undo(&deletion).await;
    assert_eq!(shell.out("ranch list").await, "notes/new\nnotes/todo\n");
}

/// Starts a command on [`NOTES`] notes in `a/`. Returns its operation's id after the first changes.
async fn begin_large(arguments: &str) -> (Shell, Child, String) {
    let shell = Shell::start().await;
    let mut client = shell.ranch.client(Some(&shell.key));
    for first in (0..NOTES).step_by(2_000) {
        let write = |n| json!({"op": "write", "c": format!("a/n{n}"), "text": "hay"});
        let body = json!({"ops": (first..first + 2_000).map(write).collect::<Vec<_>>()});
        let written = client.send(http::Method::POST, "/api/v2/batch", &[], body.to_string()).await;
        assert_eq!(written.unwrap().status, 200);
    }
    let mut command = shell.command(&format!("exec \"$0\" {arguments}"));
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let deadline = Instant::now() + Duration::from_mins(1);
    loop {
        let list = client.get("/api/v2/operations").await.unwrap();
        let running = &serde_json::from_str::<Value>(&list.text()).unwrap()["operations"][0];
        if running["report"]["scrolls"].as_u64() > Some(0) {
            return (shell, child, running["id"].as_str().unwrap().to_owned());
        }
        assert!(Instant::now() < deadline, "the operation is not listed");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn the_repetition_of_a_killed_deletion_prints_no_partial_undo() {
    let (shell, mut deleting, id) = begin_large("delete -r a/").await;
    deleting.kill().await.unwrap();
    let repeated = shell.run("ranch delete -r a/").await;
    assert!(stdout(&repeated).starts_with("deleted 0 scrolls"), "{repeated:?}");
    let mut notices = text(&repeated.stderr);
    // On a fast machine, the first run has ended before the second one reports a wait.
    if !notices.contains("an earlier run") {
        notices += &shell.notices(&format!("ranch operations --wait {id}")).await;
    }
    shell.undo(&notices).await;
    assert_eq!(shell.out("ranch list a/").await.lines().count() as u64, NOTES);
}

#[tokio::test]
async fn ctrl_c_cancels_a_large_move_and_prints_its_undo() {
    let (shell, moving, id) = begin_large("mv a/ b/ --json").await;
    let status = text(&shell.run("ranch status").await.stdout);
    kill_process(pid_of(&moving), Signal::INT).unwrap();
    assert!(
        status.contains(&format!("operation {id}: move \"a/\" to \"b/\": running")),
        "{status}"
    );

    let output = moving.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    let moved = serde_json::from_slice::<Value>(&output.stdout).unwrap()["scrolls"].as_u64();
    assert_eq!(Some(shell.out("ranch list b/").await.lines().count() as u64), moved);
    assert!(moved < Some(NOTES));
    shell.fails(&format!("ranch operations --wait {id}"), "cancelled").await;
    shell.out("ranch write b/other oats").await;
    shell.undo(&text(&output.stderr)).await;
    assert_eq!(shell.out("ranch list b/").await, "b/other\n");
    assert_eq!(shell.out("ranch list a/").await.lines().count() as u64, NOTES);
}
