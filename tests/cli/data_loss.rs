//! R15: commands delete and overwrite only what the user has named, and exit with 0 only if the job
//! is done.

use std::os::unix::fs::symlink;

use crate::cli::shell::Shell;
use crate::support::{parse_json, refusal, text};

#[tokio::test]
async fn an_empty_or_misspelt_source_replaces_no_export() {
    let shell = Shell::start().await;
    shell.out("ranch write notes/todo hay --phext diary").await;
    shell.out("ranch export copy.phext --phext diary && ranch tenant archive will").await;
    for (line, expected) in [
        ("ranch export copy.phext --phext dairy", "the tenant has diary"),
        ("ranch export out/ --phext dairy", "the tenant has diary"),
        ("ranch export copy.phext", "there are no scrolls"),
        ("ranch export copy --phext diary", "belongs to another export"),
        ("ranch export out/ --phext diary --at 2026-01-02T03:04:05Z", "use --as-of"),
        ("ranch tenant add ann; ranch tenant archive ann will.tar", "ann has no scrolls"),
    ] {
        shell.fails(line, expected).await;
        assert!(shell.file("copy.named-scrolls.jsonl").contains("hay"), "{line}");
        assert!(shell.file("will.tar").contains("hay") && !shell.dir.join("out").exists());
    }
    shell.out("ranch tenant archive ann && ranch tenant archive ann").await;
    shell.out("ranch tenant archive ann will.tar --allow-empty").await;
    let notices = shell.notices("ranch export copy.phext --allow-empty").await;
    assert!(notices.contains("removed copy.named-scrolls.jsonl"), "{notices}");
}

#[tokio::test]
async fn a_purge_loses_no_write_that_follows_the_archive() {
    let shell = Shell::start().await;
    shell.out("ranch tenant archive will && ranch write late oats").await;
    shell.fails("ranch tenant purge will --yes", "changed since its last archive").await;
    shell.out("ranch tenant archive will - | cat > /dev/null").await;
    shell.fails("ranch tenant purge will --yes", "not known to be saved").await;
    shell.fails("ranch write later hay", "disabled").await;
    shell.out("ranch tenant archive will && ranch tenant purge will --yes").await;
    assert!(shell.file("will.tar").contains("oats"));

    let again = "RANCH_KEY=$(ranch tenant add will) && ranch tenant archive will new.tar";
    shell.out(&format!("{again} && ranch write late oats")).await;
    shell.out("ranch tenant purge will --yes --force").await;
}

#[tokio::test]
async fn a_move_during_an_export_or_an_archive_loses_no_scroll() {
    let shell = Shell::start().await;
    shell.save("large", "hay ".repeat(2_000_000));
    shell.out("for n in 1 2 3 4; do ranch write 1.1.1/1.1.1/1.1.$n < large; done").await;
    shell.out("ranch write z oats --ttl 1h && ranch write z barley --phext later").await;
    shell.out("ranch write 1.1.1/1.1.1/1.1.1 rye --phext early --ttl 1h").await;
    // The full pipe stops each command while the scroll moves into what it has read already.
    for (command, change, text) in [
        ("export --format jsonl", "mv z 1.1.1/1.1.1/1.1.1 --overwrite", "oats"),
        ("tenant archive will -", "touch 1.1.1/1.1.1/1.1.1 --phext early --ttl 0", "rye"),
        ("tenant archive will -", "write a barley; ranch delete z --phext later", "barley"),
    ] {
        let reader = format!("head -c 9999; (ranch {change}) < /dev/null >&2; cat");
        let copy = format!("ranch {command} | ({reader}) | tail -c 9999");
        assert!(shell.out(&copy).await.contains(&format!(r#""text":"{text}""#)), "{command}");
    }

    shell.out("ranch tenant set will --history 0").await;
    let written = parse_json(&shell.out("ranch write z oats --phext later --json").await);
    assert!(!shell.notices("ranch tenant archive will - > /dev/null").await.contains("snapshot"));
    // Even without a retention, versions remain until the leader's next check.
    let is_kept = format!("ranch list --phext later --at {}", written["revision"]);
    let change = format!("ranch mv z a --phext later; while {is_kept}; do sleep 0.2; done");
    let reader = format!("head -c 9999; ({change}) < /dev/null; cat");
    let copy = format!("ranch tenant archive will - | ({reader}) > /dev/null");
    assert!(shell.notices(&copy).await.contains("no snapshot"));
    shell.fails("ranch tenant purge will --yes", "not known to be saved").await;
}

#[tokio::test]
async fn a_purge_is_refused_after_a_failed_archive() {
    let shell = Shell::start().await;
    for (id, file) in [("ann", "/dev/full"), ("bob", "missing/bob.tar"), ("cat", "cat.zip")] {
        shell.out(&format!("RANCH_KEY=$(ranch tenant add {id}) ranch write note hay")).await;
        shell.fails(&format!("ranch tenant archive {id} {file}"), file).await;
        let purge = format!("ranch tenant purge {id} --yes");
        let line = format!("{purge} 2>&1 || true");
        assert!(shell.out(&line).await.contains("has failed"), "{file}: the tenant was purged");
        shell.out(&format!("ranch tenant archive {id} && {purge}")).await;
    }
}

#[tokio::test]
async fn an_archive_keeps_every_scroll_if_measured_ones_grow_or_shrink() {
    let shell = Shell::start().await;
    shell.save("usual", "hay ".repeat(2_000_000));
    shell.save("larger", "oat ".repeat(2_100_000));
    shell.save("smaller", "rye");
    shell.out("ranch tenant set will --history 0").await;
    shell.out("for n in 1 2 3; do ranch write 1.1.1/1.1.1/1.1.$n < usual; done").await;
    shell.out("ranch write 1.1.1/1.1.1/1.1.5 last && ranch write z last --phext early").await;
    for file in ["larger", "smaller"] {
        let write = |file: &str, flags: &str| {
            format!(
                "ranch write 1.1.1/1.1.1/1.1.4 < {file} > /dev/null; \
                 ranch write a --phext early {flags} < {file}"
            )
        };
        let written = parse_json(&shell.out(&write("usual", "--json")).await);
        // The full pipe stops the archive after both scrolls are measured.
        let is_kept = format!("ranch list --phext early --at {}", written["revision"]);
        let change = format!("{}; while {is_kept}; do sleep 0.2; done", write(file, ""));
        let reader = format!("head -c 9999; ({change}) < /dev/null >&2; cat");
        let copy = format!("ranch tenant archive will - | ({reader}) > {file}.tar");
        assert!(shell.notices(&copy).await.contains("no snapshot"));
        let import = format!(
            "tar tf {file}.tar >&2 && export RANCH_KEY=$(ranch tenant add {file}) && \
             ranch import {file}.tar >&2 && ranch read a --phext early | cmp - {file} && \
             ranch read 1.1.1/1.1.1/1.1.4 | cmp - {file} && \
             ranch read 1.1.1/1.1.1/1.1.5 && ranch read z --phext early"
        );
        assert_eq!(shell.out(&import).await.matches("last").count(), 2, "{file}");
    }
}

#[tokio::test]
async fn an_expiring_scroll_still_expires_after_an_export_or_an_archive() {
    let shell = Shell::start().await;
    shell.save("large", "hay ".repeat(2_000_000));
    shell.out("ranch write 1.1.1/1.1.1/1.1.2 a --ttl 1h && ranch write b --ttl 1h < large").await;
    shell.out("ranch export copy.phext && ranch tenant archive will").await;
    for file in ["copy.phext", "will.tar"] {
        shell.out("ranch touch b --ttl 0 && ranch delete 1.1.1/1.1.1/1.1.2").await;
        shell.out(&format!("ranch import {file} --update")).await;
        let list = shell.out("ranch list --json").await;
        assert_eq!(list.matches("ttl_s").count(), 2, "{file}: {list}");
    }
}

#[tokio::test]
async fn an_in_place_restore_archives_what_the_history_cannot_keep() {
    let shell = Shell::start().await;
    let restore = "ranch restore ../backups --tenant will --in-place";
    shell.save("../old", "old ".repeat(150_000));
    shell.save("../new", "new ".repeat(150_000));
    shell.out("ranch write big < ../old && ranch backup ../backups && ranch write late oats").await;
    assert!(shell.notices(restore).await.contains("ranch revert"));
    assert_eq!(shell.out("ls").await, "", "the history suffices");

    for limit in ["--quota-mb 1 --force", "--quota-mb none --history 0"] {
        shell.out(&format!("ranch tenant set will {limit} && ranch write big < ../new")).await;
        shell.out("ranch write late oats").await;
        let nowhere = format!("mkdir gone; cd gone; rmdir ../gone; {restore}");
        let nowhere = nowhere.replace("../backups", "\"$OLDPWD/../backups\"");
        shell.fails(&nowhere, "nothing was changed").await;
        let notices = shell.notices(restore).await;
        let undo = notices.lines().find_map(|line| line.split_once("admin key: "));
        let undo = undo.expect(&notices).1;
        shell.out("ranch read big | cmp - ../old && ! ranch read late").await;
        shell.fails(undo, "--into").await;
        shell.out(&format!("unset RANCH_KEY; {undo}")).await;
        assert_eq!(shell.out("ranch read big | cmp - ../new && ranch read late").await, "oats");
        shell.out("rm *.tar").await;
    }
}

#[tokio::test]
async fn no_file_gets_a_name_that_promises_another_format() {
    let shell = Shell::start().await;
    shell.out("ranch write notes/todo hay").await;
    shell.save("old.ZIP", "kept");
    for name in ["vault.zip", "old.ZIP", "vault.tar", "vault.jsonl.gz", "vault.json", "todo.md"] {
        shell.fails(&format!("ranch export {name}"), "was not written").await;
    }
    for name in ["will.zip", "will.tar.gz", "will.phext"] {
        shell.fails(&format!("ranch tenant archive will {name}"), "plain tar").await;
    }
    shell.fails("ranch backup all.tar.gz", "a directory").await;
    assert_eq!(shell.out("ls -A; cat old.ZIP").await, "old.ZIP\nkept");
    shell.fails("ranch import old.ZIP", "unpack it").await;
    shell.out("ranch export vault.json --format jsonl").await;
    assert!(shell.file("vault.json").contains("hay"));
    assert!(shell.notices("ranch export vault").await.contains("end the name with /"));
}

#[tokio::test]
async fn a_vault_comes_back_byte_for_byte() {
    let shell = Shell::start().await;
    let large: Vec<u8> = (0..=255).cycle().take(2_500_000).collect();
    let files: [(&str, &[u8]); 9] = [
        ("2026/new.md", b""),
        ("board.canvas", b"{}"),
        ("delimited.md", b"one\x17two"),
        ("film.mp4", &large),
        ("latin.txt", b"Gr\xfc\xdfe"),
        ("marked.md", b"\xef\xbb\xbfhay\r\n"),
        ("no extension", b"\0\xff"),
        ("photo.png", b"\x89PNG\r\n\x1a\n"),
        ("wide.txt", b"\xff\xfeh\0i\0"),
    ];
    for (file, bytes) in files {
        shell.save(&format!("vault/{file}"), bytes);
    }
    shell.out("ranch import vault && ranch import vault").await;
    shell.out("ranch export all.jsonl && ranch import all.jsonl --phext lines").await;
    shell.out("ranch export all.phext && ranch import all.phext --phext pair").await;
    let archive = "ranch tenant archive will && RANCH_KEY=$(ranch tenant add ann)";
    for (copy, before) in [("index", ":"), ("lines", ":"), ("pair", ":"), ("index", archive)] {
        let import = if before == archive { "ranch import will.tar" } else { ":" };
        let export = format!("rm -rf out; ranch export out/ --phext {copy}");
        let compare = "diff -r -x .ranch-export vault out";
        shell.out(&format!("set -e; {before}; {import}; {export}; {compare}")).await;
    }
    shell.out("rm out/photo.png out/2026/new.md; : > out/marked.md").await;
    shell.out("ranch import out --replace && ranch export last/").await;
    shell.out("rmdir out/2026; diff -r -x .ranch-export out last").await;
}

#[tokio::test]
async fn files_are_written_only_on_purpose_and_never_shown_as_text() {
    let shell = Shell::start().await;
    shell.save("photo", b"\x89PNG\r\n\x1a\n\x1b[2J");
    shell.out("ranch write a/p.png < photo && ranch read a/p.png | cmp - photo").await;
    for (line, expected) in [
        ("ranch write a/notes.md < photo", "--media-type"),
        ("ranch write a/p.png", "standard input is empty"),
        ("ranch append a/p.png more", "is a file"),
        ("EDITOR=true VISUAL=true ranch edit a/p.png", "is a file (image/png)"),
    ] {
        shell.fails(line, expected).await;
    }
    let terminal = shell.run("script -qec \"$0 read a/p.png\" /dev/null").await;
    let shown = text(&terminal.stdout);
    assert!(shown.contains("redirect the output") && !shown.contains("PNG"), "{shown}");
    shell.out("ranch write a/p.png --media-type image/png").await;
    assert!(shell.out("ranch history a/p.png").await.contains("image/png"));
    shell.out("ranch read a/p.png --at 1 | cmp - photo").await;
    let notices = shell.notices("ranch delete a/p.png").await;
    shell.undo(&notices).await;
    assert_eq!(shell.out("ranch read a/p.png; ranch list").await, "a/p.png\n");
}

#[tokio::test]
async fn periods_dates_and_the_usual_names_are_understood() {
    let shell = Shell::start().await;
    shell.out("ranch write notes/todo hay --ttl 10m").await;
    let listed = parse_json(&shell.out("ranch ls --json").await);
    let ttl_s = listed["results"][0]["ttl_s"].as_u64().unwrap();
    assert!((400..=600).contains(&ttl_s), "{ttl_s}");
    // Read as UTC, these times would be hours before and after the first text.
    for zone in ["EAST-9", "WEST+8"] {
        let now = shell.out(&format!("TZ={zone} date '+%F %T.%3N'")).await;
        shell.out("sleep 0.01; ranch write notes/todo oats").await;
        let read = format!("export TZ={zone}; ranch cat notes/todo --at '{}'", now.trim());
        assert_eq!(shell.out(&read).await, "hay");
        shell.out("ranch write notes/todo hay").await;
    }
    shell.out("export TZ=EAST-9; ranch tenant key add will --expires-at 2099-01-31").await;
    assert!(shell.out("ranch tenant key list will").await.contains("2099-01-30T15:00:00"));
    shell.out("ranch admin-key add --expires-at 30d; ranch tenant enable will").await;
    assert_eq!(shell.out("ranch rm notes/todo >&2; ranch ls -l").await, "");
}

#[tokio::test]
async fn an_export_to_a_folder_keeps_edited_files() {
    let shell = Shell::start().await;
    let (longest, decomposed) = (format!("{}.md", "x".repeat(252)), "n/cafe\u{301}.md");
    for file in ["n/edited.md", "n/outdated.md", decomposed, &format!("n/{longest}")] {
        shell.save(file, "one");
    }
    shell.out("ranch import n/ --at notes/ && ranch export copy/ --at notes/").await;
    assert_eq!(shell.file(&format!("copy/{longest}")), "one");
    shell.save("n/edited.md", "the work of an afternoon");
    shell.out("ranch write notes/outdated.md two && ranch write notes/caf\u{e9}.md two").await;

    shell.fails("ranch export n/ --at notes/", "kept: n/edited.md").await;
    let files = ["n/edited.md", "n/outdated.md", decomposed].map(|file| shell.file(file));
    assert_eq!(files, ["the work of an afternoon", "two", "two"]);
    assert!(!shell.dir.join("n/caf\u{e9}.md").exists(), "one scroll has two files");
    shell.out("ranch export n/ --at notes/ --overwrite").await;
    assert_eq!(shell.file("n/edited.md"), "one");
}

#[tokio::test]
async fn a_dry_run_shows_what_an_import_changes_and_deletes() {
    let shell = Shell::start().await;
    shell.out("for name in same changed \"it's\"; do ranch write \"$name.md\" one; done").await;
    for (file, contents) in [("n/same.md", "one"), ("n/changed.md", "two"), ("n/new.md", "two")] {
        shell.save(file, contents);
    }
    let before = shell.out("ranch export --format jsonl").await;
    for (flag, counts) in [
        ("", "1 new, 0 changed, 0 deleted"),
        ("--update", "1 new, 1 changed, 0 deleted"),
        ("--replace", "1 new, 1 changed, 1 deleted"),
    ] {
        let preview = shell.out(&format!("ranch import n/ --dry-run {flag} 2>&1")).await;
        assert!(preview.contains(counts), "{preview}");
        assert_eq!(preview.contains("would delete: it's.md"), flag == "--replace", "{preview}");
    }
    assert_eq!(shell.out("ranch export --format jsonl").await, before);
    let unknown_key = "ranch import n/ --dry-run --key pmb-v1-unknown";
    assert!(shell.notices(unknown_key).await.contains("not compared"));
    shell.fails(&format!("{unknown_key} --replace"), "401").await;

    shell.fails("ranch import n/", "--update stores").await;
    shell.out("ranch import n/ --update").await;
    assert_eq!(shell.out("ranch read changed.md && ranch read \"it's.md\"").await, "twoone");
    let notices = shell.notices("ranch import n/ --replace").await;
    shell.fails("ranch read \"it's.md\"", "no scroll").await;
    shell.undo(&notices).await;
    assert_eq!(shell.out("ranch read \"it's.md\"").await, "one");
}

#[tokio::test]
async fn replace_keeps_the_scrolls_of_skipped_and_empty_files() {
    let shell = Shell::start().await;
    let names = "1.1.1/1.1.1/1.1.1 n/binary n/broken.md n/empty.md n/linked/a.md n/read.md";
    shell.out(&format!("for name in {names} n/deleted.md; do ranch write $name one; done")).await;
    shell.save("n/read.md", "one");
    shell.save("n/empty.md", "");
    shell.save("n/binary", b"\xff");
    shell.save("elsewhere/a.md", "one");
    symlink("../elsewhere", shell.dir.join("n/linked")).unwrap();
    symlink("unmounted", shell.dir.join("n/broken.md")).unwrap();
    shell.out("ranch import n/ --at n/ --texts --replace").await;
    shell.fails("ranch import - --replace", "--allow-empty").await;
    shell.fails("ranch import n/empty.md --at n/read.md --update", "is empty").await;
    shell.save("cut.phext", "one");
    shell.save("cut.named-scrolls.jsonl", "");
    shell.out("ranch import cut.phext --replace").await;
    assert_eq!(shell.out("ranch list").await, names.replace(' ', "\n") + "\n");
    shell.out("ranch import - --replace --allow-empty").await;
    shell.fails("ranch read 1.1.1/1.1.1/1.1.1", "no scroll").await;
}

#[tokio::test]
async fn a_scroll_is_deleted_only_by_its_name_and_can_be_restored() {
    let shell = Shell::start().await;
    shell.out("ranch write notes/todo hay --phext 'a b'").await;
    for (line, expected) in [
        ("ranch delete notes", "`ranch list`"),
        ("ranch delete 'notes/*'", "`ranch list`"),
        ("ranch read notes/tpyo | ranch write notes/todo", "standard input is empty"),
    ] {
        shell.fails(&format!("{line} --phext 'a b'"), expected).await;
    }
    for line in ["ranch delete notes/todo", "ranch write notes/todo ''"] {
        let notices = shell.notices(&format!("{line} --phext 'a b'")).await;
        assert!(notices.starts_with("deleted notes/todo"), "{notices}");
        shell.undo(&notices).await;
        assert_eq!(shell.out("ranch read notes/todo --phext 'a b'").await, "hay");
    }
    assert!(shell.notices("ranch delete notes/tpyo").await.contains("nothing was deleted"));
    assert_eq!(shell.out("ranch write notes/absent").await, "Updated 0 bytes\n");
}

#[tokio::test]
async fn a_benchmark_overwrites_only_its_own_scrolls() {
    let shell = Shell::start().await;
    let bench = "ranch bench --clients 1 --keys 3 --seconds 1 --warmup-seconds 0 --rate 20";
    shell.out(&format!("{bench} --size 9 && {bench} --size 20")).await;
    shell.fails(&format!("ranch write todo hay && {bench}"), "such as the phext index").await;
    shell.out("ranch delete todo && ranch write 1.1.1/1.1.1/1.1.2 carpentry --phext bench").await;
    shell.fails(bench, "which has other data").await;
    assert_eq!(shell.out("ranch read 1.1.1/1.1.1/1.1.2 --phext bench").await, "carpentry");
}

#[tokio::test]
async fn backups_of_another_cluster_are_not_pruned() {
    let (old, new) = (Shell::start().await, Shell::start().await);
    old.out("ranch write notes/todo hay").await;
    let dir = old.dir.join("backups").display().to_string();
    let name = old.out(&format!("ranch backup '{dir}' --keep 1")).await;
    let name = name.trim();
    for _ in 0..2 {
        let notices = new.notices(&format!("ranch backup '{dir}' --keep 1")).await;
        assert!(notices.contains("kept 1 backup of other ranches"), "{notices}");
    }
    assert_eq!(new.out(&format!("ranch verify '{dir}'")).await.lines().count(), 2);
    let restore = format!("ranch restore '{dir}' --tenant will --as old");
    new.fails(&restore, &format!("--backup {name} (")).await;
    new.out(&format!("{restore} --backup {name}")).await;
    new.fails(&format!("ranch read notes/todo --key {}", old.key), "401").await;
    assert_eq!(new.out("ranch read notes/todo --key \"$(ranch tenant key add old)\"").await, "hay");

    // Nobody reads the output, so the check ends after the first backup.
    let (reader, closed) = std::io::pipe().unwrap();
    drop(reader);
    let verified = new.command(&format!("ranch verify '{dir}'")).stdout(closed).status().await;
    assert!(!verified.unwrap().success());
}

#[tokio::test]
async fn control_characters_are_escaped_except_in_data() {
    let shell = Shell::start().await;
    shell.save("n/a.md", "\u{1b}[2J");
    shell.save("n/\u{1b}[2J\n.png", "");
    let notices = refusal(&shell.run("ranch import n/").await);
    assert!(notices.contains("n/\\u001b[2J\\u000a.png"), "{notices:?}");
    assert_eq!(shell.out("ranch read a.md").await, "\u{1b}[2J");
    let on_terminal = shell.out("script -qec \"'$0' read a.md\" /dev/null").await;
    assert_eq!(on_terminal.trim_end(), "\\u001b[2J");
}

#[tokio::test]
async fn an_import_of_an_exported_folder_applies_only_the_changes_of_its_user() {
    let shell = Shell::start().await;
    let names = "edited cleared appended deleted moved both removed needed";
    shell.out(&format!("for n in {names}; do ranch write $n.md old; done; ranch export v/")).await;
    let others = "ranch append appended.md +; ranch delete deleted.md; ranch mv moved.md done/; \
                  ranch write both.md theirs; ranch write needed.md new; ranch write agent.md new; \
                  ranch touch appended.md --ttl 1h";
    shell.out(others).await;
    shell.out("cd v; printf new | tee edited.md both.md added.md; : > cleared.md").await;
    shell.out("rm v/removed.md v/needed.md").await;
    let state = "for n in $(ranch list); do printf '%s=%s ' $n \"$(ranch read $n)\"; done";
    let before = shell.out(state).await;
    let planned = shell.out("ranch import v --replace --dry-run").await;
    assert!(planned.contains("1 new, 2 changed, 1 deleted"), "{planned}");
    assert_eq!(shell.out(state).await, before);
    shell.fails("ranch import v --replace", "both.md: both the file and the scroll").await;
    let mut after: Vec<_> = shell.out(state).await.split_whitespace().map(str::to_owned).collect();
    after.sort();
    let expected = "added.md=new agent.md=new appended.md=old+ both.md=theirs cleared.md= \
                    done/moved.md=old edited.md=new needed.md=new";
    assert_eq!(after.join(" "), expected);
    assert!(shell.out("ranch list appended.md --json").await.contains("ttl_s"));

    // A second edit is no conflict with the first, and the advice resolves the real one.
    shell.out("printf newer > v/edited.md; ranch import v/both.md --at both.md --update").await;
    assert_eq!(shell.out("ranch import v --update && ranch read edited.md").await, "newer");
    let copy = "RANCH_KEY=$(ranch tenant add ann); ranch import v --update && ranch list";
    assert_eq!(shell.out(copy).await.lines().count(), 7, "another tenant gets all files");
    // Releases up to 0.3.0 did not record the source.
    shell.out(r#"sed -i 's|"/source":"[^"]*",||' v/.ranch-export; ranch import v --update"#).await;
    assert_eq!(shell.out("! grep source v/.ranch-export && ranch read appended.md").await, "old+");
    shell.out("ranch sync s --init").await;
    shell.fails("ranch import s --update", "use `ranch sync`").await;
}

#[tokio::test]
async fn every_import_and_export_keeps_the_record_of_the_folder_right() {
    let shell = Shell::start().await;
    // As a release up to 0.3.0 has imported it.
    shell.save("v/wide.md", b"\xff\xfeh\0i\0");
    shell.out("ranch write notes/wide.md hi && ranch write notes/p/a.md old").await;
    shell.out("ranch export v/ --at notes/ && ranch import v --at notes/ --update").await;
    assert_eq!(shell.out("ranch read notes/wide.md").await, "hi");

    let update = "ranch import v --at notes/ --update && ranch read notes/new.md";
    shell.out("printf 1 > v/new.md; ranch import v --at notes/").await;
    assert_eq!(shell.out(&format!("printf 2 > v/new.md; {update}")).await, "2");
    shell.out("printf 3 > v/new.md; ranch import v/new.md --at notes/new.md --update").await;
    assert_eq!(shell.out(&format!("printf 4 > v/new.md; {update}")).await, "4");

    shell.out("ranch write notes/p/a.md A && ranch write notes/p/b.md B").await;
    shell.out("ranch import v/p --at notes/p/ --replace").await;
    assert_eq!(shell.out("ranch read notes/p/a.md && ranch read notes/p/b.md").await, "AB");

    shell.out("printf mine > v/todo.md; ranch write notes/todo.md theirs").await;
    shell.fails("ranch export v/ --at notes/", "kept: v/todo.md").await;
    shell.out("rm v/todo.md; ranch import v --at notes/ --replace").await;
    assert_eq!(shell.out("ranch read notes/todo.md").await, "theirs");

    shell.out("ranch sync s notes/ --init").await;
    shell.fails("ranch import s/p --at notes/p/ --replace", "use `ranch sync`").await;
}
