//! R20: no command uploads Ranch's credentials or data, and private files need consent.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Output;

use ranch_chaos::ranch::ADMIN_KEY;
use tokio::process::Command;

use super::processes::{start, wait_for};
use super::{Setup, files, read, save};
use crate::support::{BINARY, refusal, stdout, text};

const CHOSEN_KEY: &str = "correct-horse-battery";

impl Setup {
    /// Runs a shell command in the folder `a`.
    pub(super) async fn shell(&self, line: &str) -> Output {
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("ranch() {{ \"$0\" \"$@\"; }}; {line}"), BINARY]);
        command.env("RANCH_URL", self.ranch.url()).env("RANCH_KEY", &self.key);
        command.env("RANCH_ADMIN_KEY", ADMIN_KEY).current_dir(&self.a).output().await.unwrap()
    }

    async fn notices(&self, line: &str) -> String {
        let output = self.shell(line).await;
        stdout(&output);
        text(&output.stderr)
    }

    async fn paths(&self) -> Vec<String> {
        self.run("list").await.lines().map(str::to_owned).collect()
    }
}

fn mode(file: &Path) -> u32 {
    file.metadata().unwrap().permissions().mode() & 0o777
}

#[tokio::test]
async fn credentials_of_other_services_need_consent() {
    let setup = Setup::new().await;
    let token = format!("ghp_{}", "0a1b".repeat(9));
    save(&setup.a, "note.md", format!("Deploy with {token}."));
    save(&setup.a, "credentials.json", r#"{"client_secret": "0a1b2c3d4e5f6a7b"}"#);
    save(&setup.a, "hay.md", "hay");
    for command in ["ranch sync . synced/", "ranch import . --at imported/"] {
        let notices = setup.notices(command).await;
        assert_eq!(notices.matches("a credential of another service").count(), 2, "{notices}");
    }
    assert_eq!(setup.paths().await, ["imported/hay.md", "synced/hay.md"]);

    save(&setup.a, ".ranchignore", "!/note.md");
    setup.notices(&format!("ranch sync .; echo {token} | ranch write token")).await;
    assert_eq!(setup.paths().await[2..], ["synced/note.md", "token"]);
}

#[tokio::test]
async fn sync_and_import_leave_out_keys_and_data_under_any_name() {
    let setup = Setup::new().await;
    let a = &setup.a;
    let identity = setup.ranch.node_config(1).unwrap().data_dir.join("identity.toml");
    for folder in ["data/node1", "deep/old"] {
        save(a, &format!("{folder}/identity.toml"), fs::read(&identity).unwrap());
        save(a, &format!("{folder}/state/rows"), "rows");
    }
    save(a, "data/router.log", "started");
    save(a, "data/admin.key", CHOSEN_KEY);
    save(a, "chosen.md", format!("Log in with {CHOSEN_KEY}."));
    let windows = format!("\u{feff}key\r\n{}\r\n", setup.key);
    save(
        a,
        "deep/windows.txt",
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
    );
    save(a, "guide.md", "RANCH_KEY=pmb-v1-...");
    save(a, ".ranchignore", "!data/\n!chosen.md\n!hay\n!invitation\n!authority");
    let create =
        "ranch backup --new-key hay; ranch backup deep/copies; ranch node token > invitation
        (cd ..; ranch certs init > /dev/null; cp certs/ca.key a/authority)";
    setup.notices(create).await;

    for command in ["ranch sync . synced/", "ranch import . --at imported/"] {
        let notices = setup.notices(command).await;
        for (path, reason) in [
            ("data", "a data directory"),
            ("deep/old", "a data directory"),
            ("deep/copies", "a backup repository"),
            ("chosen.md", "a key of Ranch in line 1"),
            ("deep/windows.txt", "a key of Ranch in line 2"),
            ("hay", "a key for backups"),
            ("invitation", "a join token"),
            ("authority", "a private key"),
        ] {
            let is_named =
                |line: &str| line.contains(&format!("{path}: ")) && line.contains(reason);
            assert!(notices.lines().any(is_named), "{command}: {path}: {notices}");
        }
    }
    for (command, reason) in [
        ("ranch sync data x/", "a data directory"),
        ("ranch sync deep/old/state/new x/ --init", "a data directory"),
        ("ranch import deep/copies/chunks --at x/", "a backup repository"),
        ("ranch import deep/old/state/rows --at x", "a data directory"),
        ("ranch import data/admin.key --at x", "--allow-secrets"),
        ("ranch import - --at x < authority", "a private key"),
        ("ranch import invitation --format phext", "a join token"),
        (
            r#"echo "{\"c\":\"x\",\"text\":\"$RANCH_KEY\"}" | ranch import - --format jsonl"#,
            "at x,",
        ),
        ("ranch write x < hay", "a key for backups"),
        ("env | ranch append x", "a key of Ranch"),
    ] {
        let message = refusal(&setup.shell(command).await);
        assert!(message.contains(reason), "{command}: {message}");
    }
    assert_eq!(setup.paths().await, ["imported/guide.md", "synced/guide.md"]);

    let deliberate = "ranch write w --allow-secrets < authority; ranch write x $RANCH_KEY
        printf %064d 7 | ranch write y; ranch import authority --at z --allow-secrets
        ranch tenant archive will; unset RANCH_KEY; ranch import will.tar";
    setup.notices(deliberate).await;
    assert_eq!(setup.paths().await.len(), 6);
}

#[tokio::test]
async fn downloads_are_private_and_keep_syncing_if_git_ignores_them() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    for path in ["farm/herd.csv", "farm/feed.csv"] {
        save(a, path, path);
    }
    setup.sync(a).await;
    setup.sync(b).await;
    assert_eq!((mode(&b.join("farm")), mode(&b.join("farm/herd.csv"))), (0o700, 0o600));
    save(b, ".gitignore", "*.csv");
    setup.sync(b).await;
    fs::rename(b.join("farm/herd.csv"), b.join("farm/cows.csv")).unwrap();
    setup.sync(b).await;
    save(b, "farm/cows.csv", "12");
    assert_eq!(setup.sync(b).await, ["upload farm/cows.csv"]);

    // A file that its owner makes private still stops.
    setup.sync(a).await;
    save(a, "farm/feed.csv", "a password");
    fs::set_permissions(a.join("farm/feed.csv"), fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(setup.sync(a).await, [""; 0]);
}

#[tokio::test]
async fn an_import_leaves_out_what_git_ignores() {
    let setup = Setup::new().await;
    save(&setup.a, "d/.gitignore", "*.txt\n*.json");
    for (path, mode) in [("d/a.txt", 0o644), ("d/own.txt", 0o600), ("d/credentials.json", 0o644)] {
        save(&setup.a, path, path);
        fs::set_permissions(setup.a.join(path), fs::Permissions::from_mode(mode)).unwrap();
    }
    save(&setup.a, "sum", "5a".repeat(32));
    save(&setup.a, "a.md", "public");
    let notices = setup.notices("ranch import . --at x/").await;
    assert_eq!(setup.paths().await, ["x/a.md"]);
    assert!(notices.contains("a.txt: git ignores it (d/.gitignore:1:*.txt)"), "{notices}");
    let rules = notices.lines().filter_map(|line| Some(line.split_once(".ranchignore: ")?.1));
    save(&setup.a, ".ranchignore", rules.collect::<Vec<_>>().join("\n"));
    setup.notices("ranch import . --at x/").await;
    assert_eq!(setup.paths().await.len(), 5);
    save(&setup.a, "d/b.md", "public");
    setup.notices("ranch import d --at u/; echo '[a' > .ranchignore; ranch import d --at v/").await;
    assert_eq!(setup.paths().await.len(), 7, "the rules of an unsynced parent have applied");
    setup.notices("rm sum; echo > .ranchignore; ranch sync . s/").await;
    setup.notices("echo '!credentials.json' > d/.ranchignore; ranch import d --at y/").await;
    let paths = setup.paths().await;
    assert!(!paths.iter().any(|it| it == "y/credentials.json"), "an inner rule has released it");
}

#[tokio::test]
async fn a_git_ignored_source_is_imported_and_its_scrolls_are_spared() {
    let setup = Setup::new().await;
    save(&setup.a, ".git/HEAD", "main");
    save(&setup.a, ".gitignore", "Diary/\nout/\nown.phext");
    save(&setup.a, "Diary/.gitignore", "*.log");
    let built = (0..11).map(|number| format!("out/{number}.js"));
    for path in built.chain(["a.md", "Diary/b.md", "Diary/c.log"].map(str::to_owned)) {
        save(&setup.a, &path, &path);
    }
    let script = "ranch import Diary --at i/Diary/; ranch write i/Diary/old.md old
        ranch write i/gone.md gone; ranch import . --at i/ --replace --allow-secrets";
    let notices = setup.notices(script).await;
    assert!(notices.contains("out, with 11 files: git ignores it"), "{notices}");
    assert_eq!(setup.paths().await, ["i/Diary/b.md", "i/Diary/old.md", "i/a.md"]);
    // The same holds inside a synced folder, and for a single file.
    let script = "ranch sync . s/; ranch import Diary --at j/; ranch import out/1.js --at k";
    setup.notices(script).await;
    let mut paths = setup.paths().await;
    paths.retain(|path| path.starts_with(['j', 'k']));
    assert_eq!(paths, ["j/b.md", "k"]);
    save(&setup.a, "texts/own.phext", "private");
    save(&setup.a, "texts/shared.phext", "public");
    assert!(setup.notices("ranch import texts").await.contains("own.phext: git ignores it"));
    assert!(refusal(&setup.shell("ranch list --phext own").await).contains("no phext"));
}

#[tokio::test]
async fn an_import_leaves_out_what_ignore_files_list() {
    let setup = Setup::new().await;
    for path in ["a.md", "Diary/b.md", "d/c.md", "d/passwords.txt", "texts/old.phext"] {
        save(&setup.a, path, path);
    }
    setup.notices("ranch sync . s/; echo Diary/ > .ranchignore").await;
    for path in ["d/passwords.txt~", "d/#passwords.txt#", "d/passwords.txt.tmp", "a.md~"] {
        save(&setup.a, path, path);
    }
    save(&setup.a, "d/passwords.txt.bak", "copy");
    save(&setup.a, "d/.gitignore", "*.bak\n*~");
    save(&setup.a, "d/.ranchignore", "passwords.txt");
    save(&setup.a, "texts/.ranchignore", "old.*");
    assert!(refusal(&setup.shell("ranch import texts").await).contains(".ranchignore:1:old.*"));
    setup.notices("ranch import . --at i/ --allow-secrets").await;
    let status = stdout(&setup.shell("ranch sync . --status; ranch sync . --why Diary/b.md").await);
    for part in ["already in the ranch: d/passwords.txt: ", "but the ranch has a scroll"] {
        assert!(status.contains(part), "{status}");
    }
    setup.notices("echo c.md >> .ranchignore").await;
    for (part, rule) in [("d", "2:c.md"), ("d/c.md", "2:c.md"), ("Diary", "1:Diary/")] {
        let message = refusal(&setup.shell(&format!("ranch import {part} --at m/")).await);
        assert!(message.contains(&format!(".ranchignore:{rule}). To import it")), "{message}");
    }
    let moved = "ranch sync .; rm .ranchignore; cp Diary/b.md e.md; rm Diary/b.md";
    setup.notices(&format!("{moved}; ranch import . --at j/")).await;
    save(&setup.a, ".ranchignore", "[a");
    assert!(refusal(&setup.shell("ranch import . --at k/").await).contains("line 1 of"));
    let mut paths = setup.paths().await;
    paths.retain(|path| !path.starts_with("s/"));
    assert_eq!(paths, ["i/a.md", "i/d/c.md", "j/a.md"]);
}

#[tokio::test]
async fn a_sync_and_an_import_follow_the_repository_and_say_why() {
    let setup = Setup::new().await;
    let a = &setup.a;
    save(a, ".git/info/exclude", "credentials.json");
    save(a, ".gitignore", "# logs\n*.log");
    for path in ["docs/a.md", "docs/a.log", "docs/credentials.json"] {
        save(a, path, path);
    }
    setup.notices("ranch sync docs s/; rm .git/info/exclude; ranch import docs --at i/").await;
    assert_eq!(setup.paths().await, ["i/a.md", "s/a.md"]);
    save(a, "docs/new.md", "new");
    for (path, answer) in [
        ("a.log", "add this line to .ranchignore: !/a.log\nrule: ../.gitignore:2:*.log\n"),
        ("docs/credentials.json", "left out: credentials.json: it was left out earlier"),
        ("a.md", "synced: a.md: both sides are in step"),
        ("./new.md", "synced: new.md: next: upload new.md"),
    ] {
        let printed = stdout(&setup.shell(&format!("ranch sync docs --why {path}")).await);
        assert!(printed.contains(answer), "{printed}");
    }
    assert!(refusal(&setup.shell("ranch sync docs --why ../.gitignore").await).contains("not in"));
    save(a, "docs/d/diary.md", "private");
    // Like `git clean -x`, this leaves only the spare journal in the repository.
    setup.notices("cd docs; echo diary.md > .ranchignore; ranch sync .; rm -r .ranch*").await;
    let message = refusal(&setup.shell("ranch import docs/d --at j/").await);
    assert!(message.contains("diary.md: it was left out earlier"), "{message}");
    let around = setup.notices("ranch import . --at k/").await;
    assert!(around.contains("diary.md: it was left out earlier"), "{around}");
    save(a, "docs/.ranch-sync/state", "damaged");
    let message = refusal(&setup.shell("ranch import . --at l/").await);
    assert!(message.contains("/docs/: the state in .ranch-sync is damaged"), "{message}");
}

#[tokio::test]
async fn a_mistyped_rule_is_named_and_the_status_lists_each_file() {
    let setup = Setup::new().await;
    for path in ["a.md", "Work/Private/b.md", "Work/Private/c.md"] {
        save(&setup.a, path, path);
    }
    save(&setup.a, ".ranchignore", "Work\\Private\\");
    for command in ["import . --at i/ --allow-secrets", "sync . s/", "sync ."] {
        let notices = setup.notices(&format!("ranch {command}")).await;
        assert!(notices.contains("Private\\` seems to mean it"), "{command}: {notices}");
    }
    for (rules, is_named) in [("", false), ("Work/Private/", true)] {
        save(&setup.a, ".ranchignore", rules);
        let status = stdout(&setup.shell("ranch sync . --status").await);
        let lists = |name: &&str| status.contains(&format!("left out: Work/Private/{name}: "));
        assert_eq!(status.starts_with("in step"), is_named, "{status}");
        assert_eq!(["b.md", "c.md"].iter().all(lists), !is_named, "{status}");
    }
    assert_eq!(setup.paths().await, ["i/a.md", "s/a.md"]);
}

#[tokio::test]
async fn the_first_run_names_what_needs_consent() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    save(a, ".git/HEAD", "main");
    save(a, ".gitignore", "/Vault/.token");
    for path in [".env", ".token", ".obsidian/app.json", ".obsidian/plugins/x/main.js"] {
        save(a, &format!("Vault/{path}"), path);
    }
    let first = setup.notices("ranch sync Vault notes/").await;
    assert!(first.contains("left out: .env: ") && first.contains(": !/.token\n"), "{first}");
    let second = setup.notices("ranch sync Vault").await;
    assert!(second.contains("still left out: 2;") && !second.contains(".env"), "{second}");
    assert!(setup.notices("ranch sync Vault --dry-run").await.contains(": !/.env\n"));

    save(a, "Vault/.ranchignore", "!/.env");
    assert_eq!(setup.sync(&a.join("Vault")).await, ["upload .env"]);
    let other = setup.notices("ranch sync ../b notes/").await;
    assert!(other.contains("already in the ranch: .env: ") && other.contains("--erase"), "{other}");
    assert!(other.contains(": !.obsidian/plugins/x/main.js\n"), "{other}");
    assert_eq!(files(b).into_keys().collect::<Vec<_>>(), [".obsidian/app.json"]);
    save(b, ".ranchignore", "!/.env");
    assert_eq!(setup.sync(b).await, ["download .env"]);
    assert_eq!(mode(&b.join(".env")), 0o600);

    let settings = setup.notices("ranch sync ../.obsidian notes/.obsidian/ --init").await;
    assert!(settings.contains(": !plugins/x/main.js\n"), "{settings}");
}

#[tokio::test]
async fn a_watch_holds_back_what_becomes_secret() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    save(a, "plan.md", "one");
    save(a, ".token", "none yet");
    let _watches = [a, b].map(|folder| start(&setup, folder, &["--watch"]));
    wait_for(b, "plan.md", "one").await;
    wait_for(b, ".token", "none yet").await;
    save(a, ".gitignore", ".token");
    save(a, ".token", "secret");
    // An editor replaces the file, so that the sync never sees it empty.
    save(a, "plan.md~", &setup.key);
    fs::rename(a.join("plan.md~"), a.join("plan.md")).unwrap();
    save(a, "copies/ranch-backup~", "ranch-backup 1");
    fs::rename(a.join("copies/ranch-backup~"), a.join("copies/ranch-backup")).unwrap();
    save(a, "copies/index", "chunks");
    save(a, "last.md", "done");
    wait_for(b, "last.md", "done").await;
    assert_eq!((read(b, "plan.md"), b.join("copies").exists()), ("one".to_owned(), false));
    assert_eq!(setup.run("read notes/.token").await.trim(), "none yet");
    save(a, "plan.md", "two");
    wait_for(b, "plan.md", "two").await;
}
