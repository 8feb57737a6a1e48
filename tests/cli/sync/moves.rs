//! Changes in a folder while an agent moves its scrolls, with the history of a real cluster.

use std::fs;

use serde_json::json;

use super::{Setup, files, read};
use crate::support::{cli, save, stdout};

#[tokio::test]
async fn edits_and_deletions_follow_their_notes_and_a_draft_stays() {
    let setup = Setup::new().await;
    let a = &setup.a;
    for path in ["meeting.md", "log.md", "log1.md", "back.md", "drafts/a.md", "drafts/b.md"] {
        save(a, path, format!("{path}\ntwo\nthree\n"));
    }
    setup.sync(a).await;
    for path in ["meeting.md", "log.md", "back.md"] {
        save(a, path, read(a, path) + "mine\n");
    }
    fs::remove_file(a.join("drafts/a.md")).unwrap();
    save(a, "drafts/new.md", "a draft");
    let agent = setup.add_key("--label agent").await;
    for line in [
        "mv notes/back.md notes/away.md",
        "revert notes/ --by agent --at 1h",
        "write notes/back.md one\ntwo\nthree\n",
        "mv notes/meeting.md notes/mill.md",
        "write notes/meeting.md dairy\ntwo\nthree\n",
        "mv notes/log1.md notes/log2.md",
        "mv notes/log.md notes/log1.md",
        "mv notes/drafts/ notes/public/",
    ] {
        let key = if line.starts_with("revert") { &setup.key } else { &agent };
        stdout(&cli(&setup.ranch, key, line.split(' ')).await);
    }
    setup.sync(a).await;
    let found = files(a).into_keys().map(|path| format!("{path}={}", read(a, &path)));
    let expected = [
        "back.md=one\nmine\n",
        "drafts/new.md=a draft",
        "log1.md=log.md\nmine\n",
        "log2.md=log1.md\n",
        "meeting.md=dairy\n",
        "mill.md=meeting.md\nmine\n",
        "public/b.md=drafts/b.md\n",
    ];
    assert_eq!(found.map(|it| it.replace("two\nthree\n", "")).collect::<Vec<_>>(), expected);
    assert_eq!(setup.run("list").await.lines().count(), expected.len());
}

#[tokio::test]
async fn a_draft_stays_although_ranch_mcp_has_the_key_of_its_folder() {
    let setup = Setup::new().await;
    save(&setup.a, "drafts/a.md", "synced");
    setup.sync(&setup.a).await;
    save(&setup.a, "drafts/new.md", "a draft");
    let arguments = json!({"from": "notes/drafts/", "to": "notes/public/"});
    let params = json!({"name": "move_scrolls", "arguments": arguments});
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    stdout(&setup.shell(&format!("echo '{call}' | ranch mcp")).await);
    setup.sync(&setup.a).await;
    assert_eq!(setup.run("list").await, "notes/drafts/new.md\nnotes/public/a.md\n");
}
