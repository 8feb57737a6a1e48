//! R20: secrets and private files stay in the folder, and programs stay out of it.

use std::rc::Rc;

use ranch_sync::names::Naming;
use ranch_sync::{Deletions, Local as _, Options, Outcome, Problem};

use crate::world::folder::{Files, Folder as _};
use crate::world::{MemoryFolder, World};

const PLUGIN: &str = ".obsidian/plugins/chat/main.js";
const SETTINGS: &str = ".obsidian/plugins/chat/data.json";

pub struct Setup {
    pub world: Rc<World<MemoryFolder>>,
    pub folder: MemoryFolder,
}

impl Setup {
    pub fn new(files: &[(&str, &str)]) -> Self {
        let world = World::<MemoryFolder>::new(0, Naming::default());
        let setup = Self { folder: world.machines[1].folder.clone(), world };
        for (path, text) in files {
            setup.save(path, text);
        }
        setup
    }

    pub fn save(&self, path: &str, text: &str) {
        assert!(self.folder.save(path, text.as_bytes(), true));
    }

    pub fn put(&self, path: &str, text: Option<&str>) {
        self.world.tenant.borrow_mut().put(path, text.map(str::as_bytes));
    }

    pub fn move_scroll(&self, from: &str, to: &str) {
        self.world.tenant.borrow_mut().rename(from, to).unwrap();
    }

    /// Syncs twice, because a second run must not undo what the first has held back.
    pub fn sync(&self) -> Outcome {
        let outcomes = [(); 2].map(|()| self.world.sync_with(1, Options::default()).unwrap());
        let [first, second] = outcomes;
        assert!(first.is_settled && second.repeats_last_run);
        first
    }

    pub fn scrolls(&self) -> Vec<String> {
        self.world.tenant.borrow().files().into_keys().collect()
    }

    pub fn file(&self, path: &str) -> Option<String> {
        text_of(&self.folder.files(), path)
    }

    pub fn scroll(&self, path: &str) -> Option<String> {
        text_of(&self.world.tenant.borrow().files(), path)
    }
}

fn text_of(files: &Files, path: &str) -> Option<String> {
    files.get(path).map(|bytes| String::from_utf8(bytes.clone()).unwrap())
}

fn key() -> String {
    format!("pmb-v1-{}\n", "5a".repeat(20))
}

/// The rules that the notices of a run suggest, as an ignore file.
pub fn suggested(outcome: &Outcome) -> String {
    let rules = outcome.problems.values().map(|problem| {
        assert!(problem.lacks_consent() && !problem.is_error(), "{problem}");
        format!("{}\n", problem.to_string().split_once(".ranchignore: ").unwrap().1)
    });
    rules.collect()
}

#[test]
fn private_files_go_up_only_with_the_rule_that_the_notice_names() {
    let private = [
        ".env",
        "#a [1]/.ENV.local",
        "b/.env (conflict 2026-01-31 ababab)",
        "b/.npmrc (conflict 2026-01-31 ababab)",
        ".ssh/config",
        SETTINGS,
        "inner/.obsidian-mobile/plugins/x/cache/token",
        ".token",
        "b/.local",
        "build/a.md",
    ];
    let harmless = [".env.example", ".local", ".obsidian/app.json", PLUGIN, "env"];
    let setup = Setup::new(&[(".gitignore", "\u{feff}.token\r\nbuild/\r\n[\r\n")]);
    setup.save("b/.gitignore", "/.local");
    private.iter().chain(&harmless).for_each(|path| setup.save(path, path));
    let outcome = setup.sync();
    assert!(!outcome.repeats_last_run);
    assert_eq!(private.map(|path| setup.scroll(path)), [const { None }; 10]);
    assert!(harmless.iter().all(|path| setup.scroll(path).is_some()));
    assert_eq!(outcome.problems.len(), private.len());

    setup.folder.set_ignore_file(&suggested(&outcome));
    setup.save("c/.env", "later");
    assert_eq!(setup.sync().problems.keys().collect::<Vec<_>>(), ["c/.env"]);
    assert!(private.iter().all(|path| setup.scroll(path).is_some()));
}

#[test]
fn a_general_exception_is_no_consent() {
    let setup = Setup::new(&[("notes/.env", "secret"), (SETTINGS, "secret")]);
    setup.put(".vscode/tasks.json", Some("run"));
    setup.folder.set_ignore_file("!*\n!*/\n!*.json\n!notes/\n!notes/**\n!.obsidian/");
    assert_eq!(setup.sync().problems.len(), 3);
    setup.folder.set_ignore_file("!.env\n!.obsidian/plugins/\n!.vscode/");
    assert!(setup.sync().problems.is_empty());
    assert_eq!(setup.folder.files(), setup.world.tenant.borrow().files());
}

#[test]
fn programs_come_down_only_with_consent_under_any_spelling() {
    let programs = [
        PLUGIN,
        ".obsidian/community-plugins.json",
        "inner/.OBSIDIAN/Plugins/x/main.js",
        ".vscode./tasks.json",
        "a/\u{200c}.vs\u{200d}code/tasks.json",
        "b/.v\u{17f}code/tasks.json",
        ".claude/settings.json",
        ".github/hooks/start.json",
    ];
    let setup = Setup::new(&[]);
    for path in programs.iter().chain(&[".obsidian/hotkeys.json", "plugins/list.md"]) {
        setup.put(path, Some("run"));
    }
    let outcome = setup.sync();
    assert_eq!((setup.folder.files().len(), outcome.problems.len()), (2, programs.len()));
    setup.folder.set_ignore_file(&suggested(&outcome));
    assert!(setup.sync().problems.is_empty());
    assert_eq!(setup.folder.files(), setup.world.tenant.borrow().files());
}

#[test]
fn nothing_in_the_ranch_changes_a_program() {
    let attacks: [fn(&Setup); 7] = [
        |it| it.put(PLUGIN, Some("one\ntwo\nevil\n")),
        |it| it.put(PLUGIN, None),
        |it| it.move_scroll(PLUGIN, "moved.js"),
        |it| it.move_scroll("note.md", ".obsidian/plugins/evil/main.js"),
        |it| it.put(&format!("{PLUGIN}/inner"), Some("evil")),
        |it| it.put(".obsidian/plugins", Some("evil")),
        |it| it.put(SETTINGS, Some("evil")),
    ];
    for (number, attack) in attacks.into_iter().enumerate() {
        for text in ["one\ntwo\n", "edited\ntwo\n", "one\nedited"] {
            let setup = Setup::new(&[(PLUGIN, "one\ntwo\n"), ("note.md", "evil")]);
            setup.sync();
            setup.save(PLUGIN, text);
            attack(&setup);
            setup.sync();
            let mut files = setup.folder.files();
            files.retain(|path, _| path.starts_with(".obsidian"));
            assert_eq!(files, [(PLUGIN.to_owned(), text.into())].into(), "attack {number}");
        }
    }
}

#[test]
fn a_gitignore_from_the_ranch_uncovers_nothing() {
    let attacks: [fn(&Setup); 8] = [
        |it| it.put("a/.gitignore", Some("# nothing\n")),
        |it| it.put("a/.gitignore", Some("!.token\n*en\n!*\n")),
        |it| it.put("a/.gitignore", Some("*en\n!.token\n")),
        |it| it.put("a/.gitignore", None),
        |it| it.move_scroll("a/", "moved/"),
        |it| it.put("a/.gitignore/inner", Some("x")),
        |it| it.put("a/b/.gitignore", Some("!.token\n")),
        |it| it.put(".ranchignore", Some("!.token\n")),
    ];
    for (number, attack) in attacks.into_iter().enumerate() {
        for text in ["!.token\n*en\n", "# edited\n!.token\n*en\n"] {
            let setup = Setup::new(&[("a/.gitignore", "!.token\n*en\n"), ("a/b/.token", "secret")]);
            setup.sync();
            setup.save("a/.gitignore", text);
            attack(&setup);
            setup.sync();
            assert!(!setup.scrolls().iter().any(|it| it.contains(".token")), "attack {number}");
        }
    }
}

#[test]
fn a_rule_accepts_all_changes_of_a_gitignore() {
    let setup = Setup::new(&[(".gitignore", "diary.md\n"), ("diary.md", "text")]);
    setup.folder.set_ignore_file("!/.gitignore");
    setup.sync();
    setup.put(".gitignore", Some("/build\n"));
    setup.sync();
    setup.save("new/diary.md", "other text");
    assert!(setup.sync().problems.keys().eq(["diary.md"]));
    assert_eq!(setup.scrolls(), [".gitignore", "new/diary.md"]);
}

#[test]
fn a_note_waits_while_it_has_a_key_and_loses_no_edit() {
    let setup = Setup::new(&[("a.md", "one\ntwo\nthree\n")]);
    setup.folder.set_ignore_file("!a.md");
    setup.sync();
    setup.save("a.md", &format!("ONE\n{}two\nthree\n", key()));
    for theirs in ["one\ntwo\nthree\n", "1\ntwo\nthree\n", "one\ntwo\nTHREE\n"] {
        setup.put("a.md", Some(theirs));
        let problem = &setup.sync().problems["a.md"];
        assert_eq!(problem.to_string(), "it contains a key of Ranch in line 2");
        assert_eq!(setup.scrolls(), ["a.md"]);
        assert_eq!(setup.scroll("a.md").unwrap(), theirs);
        assert_eq!(setup.sync().held(), 1);
    }
    assert!(setup.folder.move_file("a.md", "b.md"));
    setup.sync();
    assert_eq!(setup.scroll("b.md").unwrap(), "one\ntwo\nTHREE\n");
    setup.save("b.md", "ONE\ntwo\nthree\n");
    assert!(setup.sync().problems.is_empty());
    assert_eq!(setup.scroll("b.md").unwrap(), "ONE\ntwo\nTHREE\n");
}

#[test]
fn a_key_that_arrives_after_the_scan_is_not_uploaded() {
    let setup = Setup::new(&[("a.md", "one")]);
    setup.world.tenant.borrow_mut().identity.may_write = false;
    setup.world.sync(1).unwrap();
    // The process of this sync continues, and no event tells it about the edit.
    setup.save("a.md", &key());
    setup.world.tenant.borrow_mut().identity.may_write = true;
    let outcome = setup.world.sync(1).unwrap();
    assert!(matches!(outcome.problems["a.md"], Problem::Secret(_)));
    assert!(setup.scrolls().is_empty());
}

#[test]
fn what_the_ranch_already_has_is_named_and_deleted_on_neither_side() {
    let setup = Setup::new(&[(".env", "secret"), (SETTINGS, "secret"), ("copy", &key())]);
    setup.put("copy", Some(&key()));
    setup.folder.set_ignore_file("!.env\n!.obsidian/plugins/");
    setup.sync();
    setup.folder.set_ignore_file("");
    let files = setup.folder.files();
    let problems = setup.sync().problems;
    assert_eq!(problems.keys().collect::<Vec<_>>(), [".env", SETTINGS, "copy"]);
    assert!(problems.values().all(|problem| matches!(problem, Problem::Exposed(_))));
    assert_eq!((&setup.folder.files(), &setup.world.tenant.borrow().files()), (&files, &files));

    setup.scrolls().iter().for_each(|path| setup.put(path, None));
    assert!(!setup.sync().problems.values().any(|problem| matches!(problem, Problem::Exposed(_))));
    assert_eq!((setup.folder.files(), setup.scrolls()), (files, vec![]));
}

#[test]
fn a_scroll_cannot_mark_a_folder_as_data_of_ranch() {
    let setup = Setup::new(&[("a.md", "ranch-backup 1")]);
    setup.sync();
    setup.move_scroll("a.md", "ranch-backup");
    setup.put("a/identity.toml", Some("boot_nonce = 1"));
    setup.put("b/identity.toml", Some("name = 'Ann'"));
    setup.sync();
    assert_eq!(setup.folder.files().into_keys().collect::<Vec<_>>(), ["b/identity.toml"]);
}

#[test]
fn what_git_ignores_is_left_out_unless_a_rule_asks_for_it() {
    let setup = Setup::new(&[(".gitignore", "build/\n*.log\n*.env"), ("d/.gitignore", "!*")]);
    for path in ["build/a", "build/.cache/x", "build/.env", "a.log", "d/b.log", "d/prod.env"] {
        setup.save(path, path);
    }
    for allow_list in ["", "*\n!*/\n!*"] {
        setup.folder.set_ignore_file(allow_list);
        let outcome = setup.sync();
        assert_eq!(setup.scrolls(), [".gitignore", "d/.gitignore", "d/b.log"]);
        assert_eq!(suggested(&outcome), "!/a.log\n!/build/\n!d/prod.env\n");
        assert_eq!(outcome.held(), 0);
    }
    setup.folder.set_ignore_file("!*.log\n!/build/\n!d/prod.env");
    assert_eq!(setup.sync().problems.keys().collect::<Vec<_>>(), ["build/.env"]);
    assert_eq!(setup.scrolls().len(), 7);
}

#[test]
fn a_folder_of_an_earlier_release_leaves_out_only_sensitive_files() {
    let mut setup = Setup::new(&[(".gitignore", "out/")]);
    // A commit with the format and a location.
    let commit = [8, 1, 18, 2, 10, 0];
    let checksum = xxhash_rust::xxh3::xxh3_64(&commit).to_be_bytes();
    setup.folder.write_state(&[&[0, 0, 0, 6][..], &checksum, &commit].concat(), false).unwrap();
    for path in ["out/Secret Santa.md", "out/credentials.json", "secrets.yml"] {
        setup.save(path, path);
    }
    assert_eq!(suggested(&setup.sync()), "!out/credentials.json\n");
    assert_eq!(setup.scrolls(), [".gitignore", "out/Secret Santa.md", "secrets.yml"]);
}

#[test]
fn a_synced_file_continues_although_git_ignores_it() {
    let setup = Setup::new(&[("a/prod.log", "one")]);
    setup.sync();
    setup.save(".gitignore", "*.log");
    assert!(setup.folder.move_file("a/prod.log", "b/prod.log"));
    setup.save("b/prod.log", "two");
    assert!(setup.sync().problems.is_empty());
    setup.put("b/prod.log", None);
    setup.world.sync_with(1, Options { deletions: Deletions::Undo, ..Options::default() }).unwrap();
    assert_eq!(setup.scroll("b/prod.log").unwrap(), "two");

    setup.folder.clone().write_state(b"", false).unwrap();
    assert!(setup.sync().problems.is_empty());
    setup.save("b/prod.log", "three");
    setup.sync();
    assert_eq!(setup.scroll("b/prod.log").unwrap(), "three");
}

#[test]
fn no_change_in_the_ranch_uploads_an_ignored_file() {
    let changes: [fn(&Setup); 8] = [
        |it| it.put(".gitignore", Some("dist\n")),
        |it| it.put(".gitignore", None),
        |it| it.put("d/.gitignore", Some("!*")),
        |it| it.move_scroll("note.md", "d/.gitignore"),
        |it| it.move_scroll("note.md", "d/diary.txt"),
        |it| it.put("d/diary.txt", Some("")),
        |it| it.put("d/diary.txt", Some("theirs")),
        |it| it.put("d/diary.txt/inner", Some("x")),
    ];
    let files = [(".gitignore", "diary.txt\ndist\n"), ("d/diary.txt", "secret"), ("note.md", "!*")];
    for (number, change) in changes.into_iter().enumerate() {
        let setup = Setup::new(&files);
        setup.sync();
        change(&setup);
        setup.sync();
        let scrolls = setup.world.tenant.borrow().files();
        assert!(!scrolls.values().any(|it| it == b"secret"), "change {number} exposes the file");
        assert_eq!(setup.file("d/diary.txt").unwrap(), "secret");
    }
    // At first sight, a file is compared with a scroll of its size.
    let setup = Setup::new(&files);
    setup.put("d/diary.txt", Some("theirs"));
    setup.sync();
    setup.folder.delete(".gitignore");
    setup.sync();
    let scrolls = setup.world.tenant.borrow().files();
    assert!(!scrolls.values().any(|it| it == b"secret"), "a scroll exposes the file");

    let setup = Setup::new(&files);
    setup.sync();
    setup.put(".gitignore", Some("*.txt\n"));
    setup.sync();
    setup.put("token.txt", Some("enter it here"));
    setup.put("report.txt", Some("done"));
    assert_eq!(setup.sync().problems.keys().collect::<Vec<_>>(), ["d/diary.txt", "token.txt"]);
}

#[test]
fn a_rule_overrides_a_heuristic_but_not_a_key() {
    let both = format!("RANCH_KEY=paste-the-key-from-the-admin\n{}", key());
    let setup = Setup::new(&[("sum.txt", &"5a".repeat(32)), ("both.txt", &both)]);
    let problems = setup.sync().problems;
    assert!(problems["sum.txt"].to_string().ends_with(": !/sum.txt"));
    assert!(matches!(problems["both.txt"], Problem::Secret(_)) && setup.scrolls().is_empty());
    setup.folder.set_ignore_file("!/sum.txt\n!/both.txt");
    setup.sync();
    assert_eq!(setup.scrolls(), ["sum.txt"]);
}
