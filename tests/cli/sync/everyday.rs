//! Copies, merges and moves, and the paths that a sync leaves out.

use std::fs;
use std::os::unix::fs::symlink;

use super::{Setup, files, read, save};
use crate::support::{BINARY, assert_contains, refusal, text};

#[tokio::test]
async fn every_file_arrives_byte_for_byte() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    let names = ".obsidian/app.json|5|1.2.3/1.1.1/1.1.1|v1.2.3/logs/app.log|\
                 a*|50% +#?&;.md|é/漢.md| a |aux";
    names.split('|').for_each(|name| save(a, name, name));
    save(a, "empty.md", "");
    save(a, "marked.md", "\u{feff}one\r\ntwo");
    save(a, "utf16.txt", b"\xff\xfea\0");
    save(a, "delimiter.md", "a\u{17}b");
    save(a, "large.png", (0..5_000_000_u32).map(|it| (it % 251) as u8).collect::<Vec<_>>());
    save(a, "large text.md", "hay\n".repeat(200_000));
    let planned = setup.sync_with(a, "/ --dry-run").await;
    assert!(!a.join(".ranch-sync").exists() && setup.run("list").await.is_empty());
    assert_eq!(setup.sync_with(a, "/").await, planned);
    assert_eq!(setup.sync_with(b, "").await.len(), 15);
    assert!(files(a) == files(b), "{:?}", files(b).keys());
    assert_eq!(setup.run("read marked.md").await, "\u{feff}one\r\ntwo");
    for name in files(b).keys() {
        fs::rename(b.join(name), b.join(format!("{name}2"))).unwrap();
    }
    assert!(setup.sync_with(b, "").await.iter().all(|line| line.starts_with("move there")));
    assert!(setup.sync_with(a, "").await.iter().all(|line| line.starts_with("move here")));
    assert!(files(a) == files(b), "{:?}", files(a).keys());
    assert_eq!([setup.sync_with(a, "").await, setup.sync_with(b, "").await].concat().len(), 0);
}

#[tokio::test]
async fn changes_on_both_sides_are_all_kept() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    for name in ["merged", "conflict", "deleted", "edited", "inbox/idea", "old/x", "old/y", "gone"]
    {
        save(a, &format!("{name}.md"), format!("{name}\nsecond\n"));
    }
    setup.sync(a).await;
    setup.run("append notes/merged.md third").await;
    save(a, "merged.md", "MERGED\nsecond\n");
    setup.run("write notes/conflict.md theirs").await;
    save(a, "conflict.md", "mine");
    setup.run("delete notes/deleted.md").await;
    save(a, "deleted.md", "still needed");
    setup.run("write notes/edited.md important").await;
    fs::remove_file(a.join("edited.md")).unwrap();
    setup.run("mv notes/inbox/idea.md notes/done/").await;
    setup.run("append notes/done/idea.md third").await;
    save(a, "inbox/idea.md", "IDEA\nsecond\n");
    setup.run("append notes/old/x.md third").await;
    fs::rename(a.join("old"), a.join("new")).unwrap();
    setup.run("delete notes/gone.md").await;

    let (before, revision) = (files(a), setup.run("list --long").await);
    let planned = setup.sync_with(a, "--dry-run").await.join("\n");
    assert!(planned.contains("merge merged.md") && planned.contains("conflict conflict.md"));
    assert_eq!((files(a), setup.run("list --long").await), (before, revision));

    setup.sync(a).await;
    setup.sync(b).await;
    assert_eq!(files(a), files(b));
    let found: Vec<_> =
        files(a).into_iter().map(|(path, it)| format!("{path}={}", text(&it))).collect();
    assert!(found[0].starts_with("conflict (conflict 2") && found[0].ends_with(").md=mine"));
    let expected = [
        "conflict.md=theirs",
        "deleted.md=still needed",
        "done/idea.md=IDEA\nsecond\nthird",
        "edited.md=important",
        "merged.md=MERGED\nsecond\nthird",
        "new/x.md=old/x\nsecond\nthird",
        "new/y.md=old/y\nsecond\n",
    ];
    assert_eq!(found[1..], expected);
    assert!(setup.run("history notes/new/y.md").await.contains("notes/old/y.md"));
    assert!(files(&a.join(".ranch-sync/trash")).keys().any(|it| it.ends_with("/removed/gone.md")));
}

#[tokio::test]
async fn links_locks_and_dangerous_names_are_left_alone() {
    let setup = Setup::new().await;
    let Setup { a, b: outside, .. } = &setup;
    save(a, "docs/plan.md", "plan");
    save(a, ".git/config", "local");
    save(a, ".ranchignore", "*.secret");
    save(a, "key.secret", "private");
    setup.sync(a).await;
    for path in [".git/hooks/x", ".ranch-sync/state", ".ranchignore", "other.secret"] {
        setup.run(&format!("write notes/{path} evil")).await;
    }
    setup.run("write notes/lock holder --ttl 50").await;
    setup.run("write notes/session.md cart --ttl 1h").await;
    assert_eq!(setup.sync(a).await, ["download session.md"]);
    save(a, "session.md", "paid");
    assert_eq!(setup.sync(a).await, ["upload session.md"]);
    assert!(setup.run("list notes/session.md --json").await.contains("ttl_s"));

    fs::remove_dir_all(a.join("docs")).and_then(|()| symlink(outside, a.join("docs"))).unwrap();
    save(outside, "private.md", "private");
    setup.run("write notes/docs/new.md new").await;
    setup.run("write notes/session.md/below x").await;
    save(a, "tab\t.md", "x");
    let error = refusal(&setup.try_sync(&setup.key, a, "").await);
    let parts =
        ["docs: links are", "docs/new.md: the scroll is not", "session.md: a folder", "tab\\u0009"];
    assert_contains(&error, &parts);
    assert_eq!((files(outside).len(), read(a, "session.md/below")), (1, "x".to_owned()));
    assert_eq!(read(a, ".ranchignore"), "*.secret");
    let in_git = files(&a.join(".git")).into_keys();
    assert!(in_git.filter(|name| !name.starts_with("ranch-sync-")).eq(["config"]));
    let listed = setup.run("list").await;
    assert!(listed.contains("docs/plan.md") && listed.contains("notes/session.md\n"), "{listed}");
    assert!(!listed.contains("private") && !listed.contains("key.secret"), "{listed}");
}

#[tokio::test]
async fn a_key_with_fewer_rights_deletes_nothing_and_syncs_the_rest() {
    let setup = Setup::new().await;
    let a = &setup.a;
    for name in ["mine/a.md", "theirs/b.md", "theirs/c.md"] {
        save(a, name, "old");
    }
    setup.sync(a).await;
    setup.run("write notes/theirs/c.md hidden").await;
    save(a, "mine/a.md", "new");
    save(a, "theirs/b.md", "new");
    let scoped = setup.add_key("--scope notes/mine/").await;
    let error = refusal(&setup.try_sync(&scoped, a, "").await);
    assert!(error.contains("not synced: theirs/b.md: the ranch refuses"), "{error}");
    assert!(error.contains("not synced: theirs/c.md: the scroll is outside the scope"), "{error}");
    assert_eq!((setup.run("read notes/mine/a.md").await, files(a).len()), ("new".to_owned(), 3));

    let read_only = setup.add_key("--role ro").await;
    assert!(
        refusal(&setup.try_sync(&read_only, a, "").await).contains("b.md: the key is read-only")
    );
    assert_eq!([read(a, "theirs/b.md"), read(a, "theirs/c.md")], ["new", "hidden"]);
    assert_eq!(setup.sync(a).await, ["upload theirs/b.md"]);
}

#[tokio::test]
async fn a_full_quota_or_disk_stops_only_the_files_that_do_not_fit() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    save(a, "large.md", "old");
    setup.sync(a).await;
    setup.sync(b).await;
    setup.run("tenant set will --quota-mb 1").await;
    save(a, "large.md", "x".repeat(2 << 20));
    save(a, "small.md", "small");
    assert!(
        refusal(&setup.try_sync(&setup.key, a, "").await).contains("large.md: the ranch refuses")
    );
    setup.run("tenant set will --quota-mb 10").await;
    assert_eq!(setup.sync(a).await, ["upload large.md"]);

    // A limit on the size of files makes a write fail half way, as a full disk does.
    let script = r#"trap '' XFSZ; ulimit -f 1000; exec "$0" sync "$@""#;
    let mut limited = tokio::process::Command::new("sh");
    limited.args(["-c", script, BINARY, "--url", &setup.ranch.url(), "--key", &setup.key]).arg(b);
    assert!(refusal(&limited.output().await.unwrap()).contains("not synced: large.md"));
    assert_eq!([read(b, "large.md"), read(b, "small.md")], ["old", "small"]);
    assert_eq!(setup.sync(b).await, ["download large.md"]);
}

#[tokio::test]
async fn a_move_leaves_another_vault_alone_although_no_settings_are_synced() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    for (folder, note) in [(a, "Plan.md"), (b, "Diary.md")] {
        save(folder, ".obsidian/app.json", "{}");
        save(folder, ".ranchignore", ".obsidian/");
        save(folder, note, "[[Plan]]");
    }
    setup.sync_with(a, "work/").await;
    assert_eq!(setup.run("list").await, "work/Plan.md\n");
    setup.sync_with(b, "home/").await;
    setup.run("mv work/Plan.md work/Sale.md --update-links").await;
    setup.run("append work/Sale.md --new-line hay").await;
    for folder in [a, a, b] {
        let output = setup.try_sync(&setup.key, folder, "").await;
        assert!(output.status.success() && !text(&output.stderr).contains(".ranch-vault"));
    }
    assert_eq!([read(a, "Sale.md"), read(b, "Diary.md")], ["[[Sale]]\nhay", "[[Plan]]"]);
    assert!(setup.run("list").await.contains("work/.ranch-vault") && files(a).len() == 3);
}
