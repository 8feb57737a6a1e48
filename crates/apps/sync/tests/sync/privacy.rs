//! R20: what is left out stays out, git's rules come from everywhere, and a sync can say why.

use std::fs;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use ranch_sync::names::{self, Naming};
use ranch_sync::{Deletions, Disk, Explanation, Local, Options, Problem};

use crate::protection::{Setup, suggested};
use crate::world::folder::{DiskFolder, Folder};
use crate::world::git::{COPIES, git};
use crate::world::{MemoryFolder, World};

const AGENT_RULES: &str = "*\n!*/\n!*.py\n";

#[test]
fn a_file_stays_out_after_its_rule_is_gone() {
    let setup = Setup::new(&[(".gitignore", "app/\n")]);
    for name in ["credentials.json", "local.cfg", "passwords.md", "draft.md"] {
        setup.save(&format!("app/{name}"), name);
    }
    setup.sync();
    setup.folder.delete(".gitignore");
    setup.save("app/later.md", "later");
    setup.sync();
    assert!(setup.scrolls().is_empty(), "a left-out file is uploaded");

    // An editor replaces one file, and the others get harmless names.
    assert!(setup.folder.save("app/local.cfg", b"edited", false));
    assert!(setup.folder.move_file("app/credentials.json", "notes.md"));
    assert!(setup.folder.move_file("app/passwords.md", ".trash/list.md"));
    setup.folder.wait(Duration::from_hours(24 * 365));
    let outcome = setup.sync();
    assert!(setup.scrolls().is_empty(), "a left-out file is uploaded");
    setup.folder.set_ignore_file(&suggested(&outcome));
    assert!(setup.sync().problems.is_empty());
    assert_eq!(setup.scrolls().len(), 5);
}

#[test]
fn a_file_stays_out_after_git_has_removed_the_state() {
    for (top, rules) in [
        (".", ".ranchignore"),
        ("..", ".ranchignore"),
        (".", "d/.ranchignore"),
        (".", ".gitignore"),
    ] {
        let world = World::<DiskFolder>::new(0, Naming::default());
        let (folder, sync) = (&world.machines[0].folder, || world.sync_with(0, Options::default()));
        world.write(0, "a.md", b"public");
        world.write(0, "d/diary.md", b"private");
        assert!(git(&folder.path().join(top), "init; add -A; commit -m first"));
        world.write(0, rules, b"diary.md\nsite/");
        world.write(0, "d/site/a.md", b"public");
        sync().unwrap();
        assert!(git(folder.path(), "clean -fdx") && !folder.path().join(".ranch-sync").exists());
        assert!(folder.move_file("d/diary.md", "moved.md"));
        assert!(sync().unwrap().problems.keys().eq(["moved.md"]), "{rules}");
        assert!(!world.tenant.borrow().files().contains_key("moved.md"));
    }
}

#[test]
fn a_rule_that_the_ignore_file_loses_keeps_applying() {
    let setup = Setup::new(&[]);
    setup.folder.set_ignore_file("diary-*.md");
    setup.sync();
    setup.save("diary-1.md", "private");
    setup.folder.set_ignore_file("");
    assert_eq!(suggested(&setup.sync()), "!/diary-1.md\n");
    setup.folder.set_ignore_file("!diary-*.md");
    assert_eq!(setup.sync().files, 1);
}

#[test]
fn an_allow_list_keeps_applying_while_the_ignore_file_is_gone() {
    let setup = Setup::new(&[("a.md", "public")]);
    setup.folder.set_ignore_file("*\n!a.md");
    setup.sync();
    setup.folder.set_ignore_file("");
    setup.save("diary.md", "private");
    assert_eq!(suggested(&setup.sync()), "!/diary.md\n");
    setup.folder.set_ignore_file("# no rules");
    setup.save("new.md", "new");
    setup.sync();
    assert_eq!(setup.scrolls(), ["a.md", "new.md"]);
}

#[test]
fn a_rule_that_an_inner_ignore_file_loses_keeps_applying() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let add_and_sync = |paths: &[&str]| {
        for path in paths {
            world.write(0, path, path.as_bytes());
        }
        world.sync_with(0, Options::default()).unwrap();
    };
    world.write(0, "d/.ranchignore", b"my-*\n/top.md\n!my-cv.md");
    add_and_sync(&["d/a.md"]);
    add_and_sync(&["d/my-cv.md"]);
    fs::remove_file(world.machines[0].folder.path().join("d/.ranchignore")).unwrap();
    add_and_sync(&["d/e/my-1.md", "d/e/top.md", "d/top.md", "my-2.md"]);
    let expected = ["d/a.md", "d/e/top.md", "d/my-cv.md", "my-2.md"];
    assert!(world.tenant.borrow().files().keys().eq(expected));
}

/// A synced folder without inodes, whose `Diary/` has these files and is left out.
fn diary_without_inodes(files: &[&str]) -> Rc<World<MemoryFolder>> {
    let world = World::<MemoryFolder>::new(0, Naming::default());
    world.machines[0].has_inodes.set(false);
    world.machines[0].folder.set_ignore_file("/Diary/");
    world.write(0, "Drafts/idea.md", b"public");
    for name in files {
        world.write(0, &format!("Diary/{name}"), name.as_bytes());
    }
    world.sync_with(0, Options::default()).unwrap();
    world
}

#[test]
fn a_renamed_folder_stays_out_although_its_only_file_was_edited() {
    for name in ["monday.md", "weight.csv"] {
        let world = diary_without_inodes(&[name]);
        world.write(0, &format!("Diary/{name}"), b"a longer private text");
        world.move_folder(0, "Diary", "Journal");
        world.sync_with(0, Options::default()).unwrap();
        world.write(0, "Journal/tuesday.md", b"private");
        world.sync_with(0, Options::default()).unwrap();
        assert!(world.tenant.borrow().files().keys().eq(["Drafts/idea.md"]));
    }
}

#[test]
fn one_common_name_does_not_make_a_new_folder_a_left_out_one() {
    let world = diary_without_inodes(&["README.md", "monday.md", "tuesday.md"]);
    let folder = &world.machines[0].folder;
    for path in folder.files().keys().filter(|it| it.starts_with("Diary/")) {
        folder.delete(path);
    }
    world.write(0, "Shop/README.md", b"a public text");
    world.write(0, "Shop/prices.md", b"public too");
    world.sync_with(0, Options::default()).unwrap();
    assert!(world.tenant.borrow().files().contains_key("Shop/prices.md"));
}

#[test]
fn a_folder_does_not_become_a_left_out_one_when_the_sync_moves_its_notes_away() {
    let world = diary_without_inodes(&["monday.md"]);
    assert!(world.machines[0].folder.move_file("Diary/monday.md", "Drafts/monday.md"));
    world.tenant.borrow_mut().rename("Drafts/", "Public/").unwrap();
    // New rules cause a second scan in the same run.
    world.tenant.borrow_mut().put(".gitignore", Some(b"*.log"));
    world.sync_with(0, Options::default()).unwrap();
    world.write(0, "Drafts/new.md", b"new");
    world.sync_with(0, Options::default()).unwrap();
    let expected = [".gitignore", "Drafts/new.md", "Public/idea.md"];
    assert!(world.tenant.borrow().files().keys().eq(expected));
}

#[test]
fn rules_that_wait_for_their_download_follow_a_renamed_folder() {
    for is_copy in [true, false] {
        let world = World::<MemoryFolder>::new(0, Naming::default());
        let (folder, sync) = (&world.machines[0].folder, || world.sync_with(0, Options::default()));
        world.write(0, "Work/plan.md", b"public");
        sync().unwrap();
        world.tenant.borrow_mut().put(".gitignore", Some(b"/Work/1on1*"));
        if is_copy {
            sync().unwrap();
            folder.become_copy();
            folder.delete(".gitignore");
        }
        world.tenant.borrow_mut().rename("Work/", "Job/").unwrap();
        sync().unwrap();
        world.write(0, "Job/1on1.md", b"private");
        sync().unwrap();
        let scrolls: Vec<_> = world.tenant.borrow().files().into_keys().collect();
        assert_eq!(scrolls, [".gitignore", "Job/plan.md"], "{is_copy}");
    }
}

#[test]
fn rules_follow_a_renamed_folder() {
    let renames: [fn(&World<DiskFolder>, &str, &str); 5] = [
        |it, from, to| {
            it.tenant.borrow_mut().rename(&format!("{from}/"), &format!("{to}/")).unwrap();
        },
        |it, from, to| it.move_folder(0, from, to),
        |it, from, to| {
            it.move_folder(0, from, to);
            it.write(0, &format!("{from}/.keep"), b"a new folder with the old name");
        },
        |it, from, to| move_each(&it.machines[0].folder, from, to, false),
        |it, from, to| move_each(&it.machines[0].folder, from, to, true),
    ];
    for (file, rule) in [
        ("d/.ranchignore", "my-*"),
        (".ranchignore", "d/my-*"),
        (".ranchignore", "d\\my-*"),
        (".ranchignore", "d/*.md\n!d/?.md"),
        (".gitignore", "d/my-*"),
        (".gitignore", "**/d/*.md\n!/d/?.md"),
        (".git/info/exclude", "/d/my-*"),
    ] {
        for (number, rename) in renames.into_iter().enumerate() {
            let world = World::<DiskFolder>::new(0, Naming::default());
            let sync = || world.sync_with(0, Options::default()).unwrap();
            world.write(0, file, rule.as_bytes());
            world.write(0, "d/a.md", b"public");
            world.write(0, "d/b.md", b"public too");
            sync();
            rename(&world, "d", "between");
            sync();
            rename(&world, "between", "e");
            if number == 0 {
                sync();
            }
            world.write(0, "e/my-diary.md", b"private");
            world.write(0, "e/c.md", b"new");
            sync();
            let mut notes = world.tenant.borrow().files();
            notes.retain(|path, _| names::is_document(path));
            let notes: Vec<_> = notes.into_keys().collect();
            assert_eq!(notes, ["e/a.md", "e/b.md", "e/c.md"], "{rule} stays behind: {number}");
        }
    }
}

/// Renames a folder file by file. With `rewrites`, each gets a new inode, as in a checkout.
fn move_each(folder: &impl Folder, from: &str, to: &str, rewrites: bool) {
    for (path, contents) in folder.files() {
        let Some(new) = path.strip_prefix(&format!("{from}/")).map(|it| format!("{to}/{it}"))
        else {
            continue;
        };
        assert!(
            folder.move_file(&path, &new) && (!rewrites || folder.save(&new, &contents, false))
        );
    }
}

#[test]
fn a_left_out_folder_stays_out_if_a_new_one_takes_its_name() {
    for file in [".gitignore", ".ranchignore"] {
        let world = World::<DiskFolder>::new(0, Naming::default());
        world.write(0, file, b"Diary/");
        world.write(0, "Diary/2026/a.md", b"private");
        world.sync_with(0, Options::default()).unwrap();
        world.write(0, "Diary/2026/b.md", b"no sync has seen this");
        assert!(world.machines[0].folder.move_folder("Diary/2026", "Archive"));
        world.write(0, "Diary/2026/c.md", b"private too");
        world.sync_with(0, Options::default()).unwrap();
        assert!(world.tenant.borrow().files().keys().all(|it| it == file), "{file}");
    }
}

#[test]
fn moving_the_last_file_of_a_folder_is_no_rename() {
    let setup = Setup::new(&[(".gitignore", "Diary/"), ("Diary/a.md", "private")]);
    setup.sync();
    assert!(setup.folder.move_file("Diary/a.md", "Trips/a.md"));
    setup.save("Trips/b.md", "public");
    setup.sync();
    assert_eq!(setup.scrolls(), [".gitignore", "Trips/b.md"]);
}

#[test]
fn a_released_or_restored_folder_keeps_syncing_under_a_new_name() {
    let setup = Setup::new(&[(".gitignore", "Files/\n.trash/"), ("Files/a.md", "public")]);
    setup.sync();
    setup.save("Files/my.md", "private");
    setup.folder.set_ignore_file("!/Files/\nmy.md");
    setup.sync();
    for (from, to) in [("Files", "Notes"), ("Notes", ".trash/Notes"), (".trash/Notes", "Back")] {
        setup.world.move_folder(1, from, to);
        setup.sync();
    }
    setup.save("Back/b.md", "new");
    setup.sync();
    assert_eq!(setup.scrolls(), [".gitignore", "Back/a.md", "Back/b.md"]);
}

#[test]
fn contents_are_forgotten_once_they_vanish_from_a_trash() {
    for (has_new_inode, is_seen_empty) in [(false, false), (false, true), (true, true)] {
        let setup = Setup::new(&[("Diary/a.md", "template")]);
        setup.folder.set_ignore_file("Diary/\n.trash/");
        setup.sync();
        assert!(setup.folder.move_file("Diary/a.md", ".trash/a.md"));
        assert!(setup.folder.save(".trash/a.md", b"template", !has_new_inode));
        setup.sync();
        setup.folder.delete(".trash/a.md");
        if is_seen_empty {
            setup.sync();
        }
        setup.save("monday.md", "template");
        setup.sync();
        assert_eq!(setup.scrolls(), ["monday.md"], "an emptied trash holds back a note");
        // A synced note may take the same way.
        for (from, to) in [("monday.md", ".trash/a.md"), (".trash/a.md", "monday.md")] {
            assert!(setup.folder.move_file(from, to));
            setup.sync();
        }
        assert_eq!(setup.scrolls(), ["monday.md"]);
    }
}

#[test]
fn a_path_is_free_again_after_a_visit_of_a_private_file() {
    let setup = Setup::new(&[("Diary/Untitled.md", "private")]);
    setup.folder.set_ignore_file("Diary/");
    setup.sync();
    assert!(setup.folder.move_file("Diary/Untitled.md", "Untitled.md"));
    setup.sync();
    assert!(setup.folder.save("Untitled.md", b"still private", false));
    setup.sync();
    setup.folder.delete("Untitled.md");
    setup.sync();
    assert!(setup.scrolls().is_empty());
    setup.save("Untitled.md", "public");
    setup.sync();
    assert_eq!(setup.scrolls(), ["Untitled.md"]);
}

#[test]
fn the_latest_contents_of_a_moved_file_identify_it() {
    let setup = Setup::new(&[(".gitignore", "/a.md"), ("a.md", "private")]);
    setup.sync();
    setup.save("a.md", "edited");
    assert!(setup.folder.move_file("a.md", "b.md"));
    setup.sync();
    setup.folder.delete("b.md");
    setup.sync();
    setup.save("c.md", "edited");
    setup.sync();
    assert_eq!(setup.scrolls(), [".gitignore"]);
}

#[test]
fn a_private_file_may_arrive_late_in_a_copy_of_its_folder() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let (folder, sync) = (&world.machines[0].folder, || world.sync_with(0, Options::default()));
    world.write(0, ".gitignore", b"/a.md");
    world.write(0, "a.md", b"private");
    sync().unwrap();
    assert!(folder.move_file("a.md", "b.md"));
    sync().unwrap();
    world.stop(0);
    let original = folder.path().with_file_name("original");
    fs::rename(folder.path(), &original).unwrap();
    for path in [".ranch-sync/state", ".gitignore"] {
        assert!(folder.save(path, &fs::read(original.join(path)).unwrap(), true));
    }
    sync().unwrap();
    world.write(0, "b.md", b"edited in the original");
    sync().unwrap();
    assert!(world.tenant.borrow().files().keys().eq([".gitignore"]));
}

#[test]
fn a_file_that_vanishes_holds_back_its_name_and_the_trash_for_one_run() {
    let text = "This long line of a private file would once have identified it.\n";
    for from in ["Own/credentials.json", "Own/.token", "Own/diary.md", "Own/run.log"] {
        for (file, is_later) in
            [(".gitignore", false), (".ranchignore", false), (".gitignore", true)]
        {
            let world = World::<DiskFolder>::new(0, Naming::default());
            world.write(0, file, b"Own/");
            world.write(0, from, text.as_bytes());
            world.sync(0).unwrap();
            // The write reports the path to the running sync.
            world.write(0, from, text.as_bytes());
            world.machines[0].folder.delete(from);
            if is_later {
                world.sync(0).unwrap();
            }
            let name = names::file_name(from);
            let paths = [name, ".trash/other.dat", &format!("new-{name}"), "excerpt.txt"];
            for path in paths {
                world.write(0, path, format!("{text}{path}").as_bytes());
            }
            world.sync(0).unwrap();
            let arrived = paths.map(|it| world.tenant.borrow().files().contains_key(it));
            assert_eq!(arrived, [is_later, is_later, true, true], "{file}: {from}");
        }
    }
}

#[test]
fn a_note_is_recognized_if_git_or_an_editor_writes_it_elsewhere() {
    let text = "# Monday\nDear diary, this line is nobody's business.\n";
    for (to, addition) in
        [("synced.md", ""), ("journal.md", ""), ("a.md", "more"), ("Journal/a.md", "")]
    {
        let setup = Setup::new(&[("Diary/a.md", text), ("synced.md", "public")]);
        setup.folder.set_ignore_file("Diary/");
        setup.sync();
        setup.folder.delete("Diary/a.md");
        assert!(setup.folder.save(to, format!("{addition}{text}{addition}").as_bytes(), false));
        if to.contains('/') {
            setup.save("Journal/b.md", "new");
        }
        setup.sync();
        assert_eq!(setup.scrolls(), ["synced.md"], "{to}");
        assert_eq!(setup.scroll("synced.md").unwrap(), "public");
    }
}

#[test]
fn a_new_note_may_resemble_a_deleted_private_one() {
    let template = "# Day\nWhat has happened today, and what comes next?\n";
    let setup = Setup::new(&[("template.md", template)]);
    setup.folder.set_ignore_file("template.md");
    setup.sync();
    setup.folder.delete("template.md");
    setup.save("monday.md", &format!("{template}Bought hay\n"));
    assert_eq!((setup.sync().held(), setup.scrolls().len()), (0, 1));
}

#[test]
fn neither_a_temporary_file_nor_a_deleted_copy_stops_a_synced_file() {
    let setup = Setup::new(&[("a.md", "public"), ("site/a.md", "public"), ("data.json", "1")]);
    setup.folder.set_ignore_file("site/\n*.new\nmy-*");
    setup.save("data.json.new", "22");
    setup.save("my-diary.md", "private");
    setup.sync();
    for path in ["a.md", "site/a.md", "data.json"] {
        setup.folder.delete(path);
    }
    setup.save("b.md", "public");
    assert!(setup.folder.move_file("data.json.new", "data.json"));
    assert!(setup.folder.move_file("my-diary.md", "diary.md"));
    assert!(setup.sync().problems.keys().eq(["diary.md"]));
    assert_eq!(setup.scrolls(), ["b.md", "data.json"]);
}

#[test]
fn a_move_releases_nothing() {
    for (to, rule) in [("plan.md", "!/plan.md\n"), ("Files/b.md", "!Files/b.md\n")] {
        let setup = Setup::new(&[(".gitignore", "Files/"), ("Files/a.png", "image")]);
        setup.sync();
        setup.folder.set_ignore_file("*.private\n!/Files/");
        setup.save("plan.md.private", "private");
        setup.sync();
        assert!(setup.folder.move_file("plan.md.private", to));
        assert_eq!(suggested(&setup.sync()), rule);
        assert_eq!(setup.scrolls(), [".gitignore", "Files/a.png"]);
        setup.folder.set_ignore_file(&format!("!/Files/\n{rule}"));
        assert_eq!(setup.sync().files, 3);
    }
}

#[test]
fn an_older_exception_releases_nothing() {
    for exception in ["!*.md", "!/notes/"] {
        let setup = Setup::new(&[("notes/diary/a.md", "one"), ("notes/b.md", "two")]);
        setup.folder.set_ignore_file(&format!("{exception}\ndiary/\nb.md"));
        setup.sync();
        setup.folder.set_ignore_file(exception);
        assert_eq!(suggested(&setup.sync()), "!notes/b.md\n!notes/diary/\n");
        setup.folder.set_ignore_file("!notes/b.md\n!notes/diary/\n");
        assert_eq!(setup.sync().files, 2);
    }
}

#[test]
fn an_equal_scroll_releases_nothing() {
    let setup = Setup::new(&[(".gitignore", "diary.md"), ("diary.md", "template")]);
    setup.sync();
    setup.put("diary.md", Some("template"));
    setup.sync();
    setup.save("diary.md", "private");
    assert!(matches!(setup.sync().problems["diary.md"], Problem::Exposed(_)));
    assert_eq!(setup.scroll("diary.md").unwrap(), "template");
}

#[test]
fn an_ignored_note_that_the_ranch_has_is_named_and_stays_stopped() {
    let setup = Setup::new(&[("diary.md", "one")]);
    setup.sync();
    setup.put("theirs.md", Some("not wanted here"));
    for (rules, held) in [("diary.md\ntheirs.md", 0), ("theirs.md", 1)] {
        setup.folder.set_ignore_file(rules);
        setup.save("diary.md", "private");
        let outcome = setup.sync();
        assert!(matches!(outcome.problems["diary.md"], Problem::Exposed(_)));
        assert_eq!((outcome.problems.len(), outcome.held()), (1, held));
        assert_eq!(setup.scroll("diary.md").unwrap(), "one");
    }
}

#[test]
fn a_file_stays_out_if_a_synced_one_takes_its_old_path() {
    let files = [(".gitignore", "local.cfg\n"), ("local.cfg", "secret"), ("a.cfg", "shared")];
    let setup = Setup::new(&files);
    setup.sync();
    setup.put("local.cfg", Some("decoy"));
    setup.sync();
    assert!(setup.folder.move_file("local.cfg", "moved.dat"));
    setup.put("local.cfg", None);
    setup.move_scroll("a.cfg", "local.cfg");
    // New rules cause a full scan directly after the move, if they are too small for the queue.
    setup.put(".gitignore", Some("local.cfg\nout/\n"));
    setup.sync();
    assert_eq!(setup.scrolls(), [".gitignore", "local.cfg"]);
}

#[test]
fn the_transfer_of_an_ignored_file_is_reported() {
    let setup = Setup::new(&[(".gitignore", "local.yml"), ("a.md", "note")]);
    assert!(setup.sync().despite_git.is_empty());
    setup.put("local.yml", Some("template"));
    assert_eq!(setup.sync().despite_git["local.yml"], ".gitignore:1:local.yml");
    assert!(setup.sync().despite_git.is_empty());
    setup.save("local.yml", "edited");
    assert_eq!(setup.sync().despite_git.len(), 1);
    setup.folder.set_ignore_file("!/local.yml");
    setup.save("local.yml", "edited again");
    assert!(setup.sync().despite_git.is_empty());
}

/// Repeats the last commit without a flag of the head, as an earlier release leaves it.
fn clear_flag(local: &mut impl Local, field: u8) {
    let journal = local.read_state().unwrap();
    let (mut rest, mut last) = (&journal[..], &[][..]);
    while let Some((length, after)) = rest.split_first_chunk() {
        (last, rest) = after[8..].split_at(u32::from_be_bytes(*length) as usize);
    }
    let commit = [last, &[18, 2, field << 3, 0]].concat();
    let length = u32::try_from(commit.len()).unwrap().to_be_bytes();
    let checksum = xxhash_rust::xxh3::xxh3_64(&commit).to_be_bytes();
    local.write_state(&[&length[..], &checksum, &commit].concat(), true).unwrap();
}

#[test]
fn an_upgrade_stops_no_file_because_of_git_settings() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let vault = world.machines[0].folder.path();
    world.write(0, ".obsidian/app.json", b"1");
    world.write(0, "rules", b".obsidian/");
    world.sync_with(0, Options::default()).unwrap();
    clear_flag(&mut Disk::open(vault).unwrap(), 15);
    assert!(git(vault, "init; config core.excludesFile rules"));
    world.write(0, ".obsidian/app.json", b"22");
    assert!(world.sync(0).unwrap().despite_git.keys().eq([".obsidian/app.json"]));
}

#[test]
fn an_upgrade_stops_no_synced_file() {
    let mut setup = Setup::new(&[("a/prod.env", "1"), ("later.pem", "2"), (".token", "3")]);
    setup.sync();
    clear_flag(&mut setup.folder, 14);
    setup.save(".gitignore", "*.env\n.token");
    setup.save("a/prod.env", "edited");
    let outcome = setup.sync();
    assert!(outcome.problems.keys().eq([".token"]));
    assert!(outcome.despite_git.keys().eq(["a/prod.env"]));
    assert!(setup.folder.move_file("a/prod.env", "b/prod.env"));
    setup.save(".gitignore", "*.env\n.token\n*.pem");
    assert!(setup.sync().problems.keys().eq([".token", "later.pem"]));
    assert_eq!(setup.scroll("b/prod.env").unwrap(), "edited");
}

#[test]
fn a_secret_is_recognized_after_a_rename_and_a_new_version() {
    let setup = Setup::new(&[(".gitignore", "/a/credentials.json"), ("a/credentials.json", "1")]);
    setup.sync();
    setup.folder.delete("a/credentials.json");
    setup.save("b/credentials.json", "2");
    setup.sync();
    assert_eq!(setup.scrolls(), [".gitignore"]);
}

#[test]
fn a_copy_stays_out_with_its_original() {
    let setup = Setup::new(&[("diary 2.md", "synced")]);
    setup.sync();
    setup.folder.set_ignore_file("diary.md\nMine/");
    let others = ["diary 2.md", "diary 2026.md", "diary of a trip.md", "diary.pdf"];
    let copies = COPIES.map(|copy| copy.replace('@', "diary").replace('$', ".md"));
    let more_copies = ["Mine copy/a.md", "Copy of diary.md"];
    for path in copies.iter().map(String::as_str).chain(others).chain(more_copies) {
        setup.save(path, path);
    }
    let outcome = setup.sync();
    assert_eq!(setup.scrolls(), others);
    assert_eq!(setup.scroll("diary 2.md").unwrap(), "diary 2.md");
    setup.folder.set_ignore_file(&format!("diary.md\nMine/\n{}", suggested(&outcome)));
    assert!(setup.sync().problems.is_empty());
}

#[test]
fn a_copy_stays_out_if_its_original_is_named_like_a_copy() {
    let setup = Setup::new(&[("a.md", "synced")]);
    setup.sync();
    setup.folder.set_ignore_file("Copy of plan.md\nnotes 2.md");
    for path in ["Copy of plan.md.orig", "Copy of plan (1).md", "Copy of notes 2.md"] {
        setup.save(path, path);
    }
    setup.sync();
    assert_eq!(setup.scrolls(), ["a.md"]);
}

#[test]
fn a_copy_of_a_moved_backup_stays_out() {
    let setup = Setup::new(&[("a.md", "synced")]);
    setup.folder.set_ignore_file("/x.txt");
    setup.save("x.txt.bak", "private");
    setup.sync();
    assert!(setup.folder.move_file("x.txt.bak", "d/x.txt.bak"));
    setup.sync();
    setup.save("d/x.txt.bak.orig", "private, and edited");
    setup.sync();
    assert_eq!(setup.scrolls(), ["a.md"]);
}

#[test]
fn an_exception_counts_only_if_the_owner_has_written_or_accepted_it() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let (folder, sync) = (&world.machines[0].folder, || world.sync_with(0, Options::default()));
    let vault = folder.path();
    for path in ["old.md", "mine.md", "diary.md"] {
        world.write(0, path, path.as_bytes());
    }
    folder.set_ignore_file("*.md\n!old.md\n");
    assert!(git(vault, "init -b main; add .ranchignore; commit -m first; checkout -b theirs"));
    folder.set_ignore_file("*.md\n!old.md\n!diary.md\n");
    assert!(git(vault, "commit -am theirs; checkout main"));
    assert_eq!(sync().unwrap().files, 1);
    folder.set_ignore_file("*.md\n!old.md\n!mine.md\n");
    assert_eq!(sync().unwrap().files, 2);
    assert!(git(vault, "checkout -f theirs"));
    let error = Disk::open(vault).err().unwrap().to_string();
    assert!(error.contains("git may have added !diary.md, which"), "{error}");
    assert!(git(vault, "clean -fdx .ranch-sync"));
    assert!(Disk::inspect(vault).unwrap().read_ignore_file().is_err(), "an import accepts it");
    assert!(Disk::open(vault).unwrap().read_ignore_file().is_err(), "git has accepted its rule");
    fs::copy(vault.join(".ranchignore"), vault.join(".ranch-sync/.ranchignore")).unwrap();
    sync().unwrap();
    assert!(world.tenant.borrow().files().contains_key("diary.md"));
}

#[test]
fn the_owner_may_commit_an_exception_before_a_sync() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let (folder, sync) = (&world.machines[0].folder, || world.sync_with(0, Options::default()));
    world.write(0, "a.md", b"text");
    folder.set_ignore_file("a.md\n");
    assert_eq!(sync().unwrap().files, 0);
    folder.set_ignore_file("!a.md\n");
    assert!(git(folder.path(), "init; add .ranchignore; commit -m mine"));
    assert_eq!(sync().unwrap().files, 1);
    folder.set_ignore_file("a.md\n");
    sync().unwrap();
    assert!(git(folder.path(), "restore .ranchignore"));
    // Git counts whole seconds.
    let file = fs::File::open(folder.path().join(".ranchignore")).unwrap();
    file.set_modified(SystemTime::now() + Duration::from_secs(2)).unwrap();
    assert!(Disk::open(folder.path()).is_err(), "git has brought the rule back");
}

#[test]
fn a_commit_stops_the_sync_only_if_it_may_release_a_file() {
    for (old, new, is_utf16, stops) in [
        ("diary.md\n", "diary.md\r!diary.md\r", false, true),
        ("\u{feff}день.md\n", "\u{feff}день.md\n!день.md\n", true, true),
        ("*\n!*.json\n", "!*.json\n", false, true),
        ("Mine/\n!README.md\n", "!README.md\n", false, true),
        ("!/a/.env\na/\n", "!/a/.env\n", false, true),
        ("!/a/\ndiary-*\n", "!/a/\n", false, true),
        ("*.tmp\n!/a/\n!/.env\n", "!/a/\n!/.env\n", false, false),
        ("!/.env\nbuild/\n", "!/.env\n", false, false),
        ("*\n!a.md\n", "build/\n", false, true),
        ("*.md\n", "*.md\nbuild/\n", false, false),
    ] {
        let world = World::<DiskFolder>::new(0, Naming::default());
        let vault = world.machines[0].folder.path();
        let commit = |rules: &str| {
            let wide: Vec<u8> = rules.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let bytes = if is_utf16 { wide.as_slice() } else { rules.as_bytes() };
            fs::write(vault.join(".ranchignore"), bytes).unwrap();
            assert!(git(vault, "init; add .ranchignore; commit -m rules; reset --hard"));
        };
        commit(old);
        world.sync_with(0, Options::default()).unwrap();
        commit(new);
        let error = Disk::open(vault).err().map(|error| error.to_string());
        assert_eq!(error.map(|it| it.contains("git may have ")), stops.then_some(true), "{old}");
        assert!(git(vault, "clean -fdx"));
        assert!(!stops || Disk::inspect(vault).unwrap().read_ignore_file().is_err(), "{old}");
    }
}

#[test]
fn what_the_ignore_file_lists_is_remembered() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let folder = &world.machines[0].folder;
    let sync = || {
        world.stop(0);
        world.sync(0).unwrap()
    };
    folder.set_ignore_file(".env\nid.pem\npriv/");
    for path in [".env", "id.pem", "priv/a/credentials.json", "priv/a.md", "priv/a.png"] {
        world.write(0, path, b"text");
    }
    assert!(sync().problems.is_empty());
    assert!(folder.save(".env", b"edited", false));
    sync();
    assert!(folder.move_file(".env", "d/env.old"));
    world.write(0, "priv/new.pem", b"text");
    fs::rename(folder.path().join("priv"), folder.path().join("pub")).unwrap();
    folder.set_ignore_file("");
    sync();
    world.write(0, "pub/later.md", b"later");
    assert!(sync().problems.contains_key("pub"));
    assert!(world.tenant.borrow().files().is_empty());
}

#[test]
fn a_new_file_stays_out_with_its_renamed_folder() {
    for folder in ["secrets", "local"] {
        let path = |name: &str| format!("{folder}/{name}");
        let setup = Setup::new(&[(".gitignore", folder), (&path("a/b.yml"), "1")]);
        setup.sync();
        setup.save(&path("c.yml"), "2");
        setup.save(&path("d.md"), "3");
        assert!(setup.folder.move_folder(folder, "moved"));
        setup.sync();
        assert_eq!(setup.scrolls(), [".gitignore"]);
    }
}

#[test]
fn a_gitignore_that_is_too_large_lists_everything() {
    let rules = "# comment\n".repeat(110_000) + "x.yml";
    let setup = Setup::new(&[("big/.gitignore", &rules), ("big/x.yml", "1"), ("a.md", "2")]);
    assert!(setup.sync().problems["big/x.yml"].to_string().contains("too large"));
    assert_eq!(setup.scrolls(), ["a.md"]);
}

#[test]
fn the_owner_can_drop_a_rule_that_the_ranch_has_removed() {
    for key in ["", "another"] {
        let setup = Setup::new(&[("a.md", "note")]);
        setup.put(".gitignore", Some("journal/"));
        setup.sync();
        setup.world.tenant.borrow_mut().reverting_key = Some(key.to_owned());
        setup.put(".gitignore", None);
        setup.world.tenant.borrow_mut().reverting_key = None;
        setup.sync();
        if key == "another" {
            setup.world.sync(1).unwrap();
            assert!(matches!(setup.world.explain(1, "journal/1.md"), Explanation::Held { .. }));
            setup.folder.set_ignore_file("!/.gitignore");
        }
        setup.save("journal/1.md", "note");
        setup.sync();
        assert_eq!(setup.scrolls(), ["a.md", "journal/1.md"]);
    }
}

#[test]
fn a_repository_that_ignores_the_folder_keeps_its_secrets_private() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let repository = world.machines[0].folder.path().parent().unwrap();
    fs::create_dir(repository.join(".git")).unwrap();
    fs::write(repository.join(".gitignore"), "vault/").unwrap();
    for path in [".hidden", ".obsidian/app.json", "a.md", "d/credentials.json"] {
        world.write(0, path, b"text");
    }
    assert_eq!(suggested(&world.sync(0).unwrap()), "!/.hidden\n!d/credentials.json\n");
    assert!(world.tenant.borrow().files().keys().eq([".obsidian/app.json", "a.md"]));
}

#[test]
fn a_secret_does_not_replace_a_synced_file() {
    let setup = Setup::new(&[(".env", "secret"), ("a.md", "note")]);
    setup.sync();
    setup.folder.delete("a.md");
    assert!(setup.folder.move_file(".env", "a.md"));
    assert!(matches!(setup.sync().problems["a.md"], Problem::Exposed(_)));
    assert_eq!(setup.scroll("a.md").unwrap(), "note");
}

#[test]
fn a_synced_file_returns_only_from_the_trash() {
    for file in [".gitignore", ".ranchignore"] {
        let world = World::<DiskFolder>::new(0, Naming::default());
        let move_and_sync = |moves: &[(&str, &str)]| {
            assert!(moves.iter().all(|(from, to)| world.machines[0].folder.move_file(from, to)));
            world.sync_with(0, Options::default()).unwrap();
            world.tenant.borrow().files().into_keys().filter(|it| it != file).collect::<Vec<_>>()
        };
        world.write(0, file, b".trash/\ndrafts/\n.*.new");
        for path in ["a.png", "b.md", ".c.md.new"] {
            world.write(0, path, path.as_bytes());
        }
        assert_eq!(move_and_sync(&[]), ["a.png", "b.md"]);
        assert!(move_and_sync(&[("a.png", ".trash/a.png"), ("b.md", "drafts/b.md")]).is_empty());
        let back = [(".trash/a.png", "a.png"), ("drafts/b.md", "b.md"), (".c.md.new", "c.md")];
        assert_eq!(move_and_sync(&back), ["a.png", "c.md"]);
    }
}

#[test]
fn a_synced_secret_stops_once_git_ignores_it() {
    let setup = Setup::new(&[("credentials.json", "template")]);
    setup.sync();
    setup.save(".gitignore", "credentials.json");
    setup.save("credentials.json", "password");
    let outcome = setup.sync();
    assert!(matches!(outcome.problems["credentials.json"], Problem::Exposed(_)));
    assert_eq!(outcome.held(), 1);
    setup.folder.delete(".gitignore");
    setup.sync();
    assert_eq!(setup.scroll("credentials.json").unwrap(), "template");
    setup.folder.set_ignore_file("!/credentials.json");
    assert!(setup.sync().problems.is_empty());
    assert_eq!(setup.scroll("credentials.json").unwrap(), "password");
}

#[test]
fn a_rule_in_the_ranch_applies_before_its_download() {
    let setup = Setup::new(&[(".gitignore", "build/\n")]);
    setup.sync();
    setup.put(".gitignore", Some("build/\nlocal.cfg\n"));
    setup.save("local.cfg", "secret");
    let preview = setup.world.sync_with(1, Options { dry_run: true, ..Options::default() });
    assert!(preview.unwrap().problems.contains_key("local.cfg"), "the rule comes too late");
    setup.folder.keep_open(Some(".gitignore"));
    setup.sync();
    assert_eq!(setup.scrolls(), [".gitignore"], "the rule comes too late");
}

#[test]
fn a_rule_that_the_ranch_removes_keeps_applying() {
    let setup = Setup::new(&[(".gitignore", "diary/\n.token\nmine.md\n"), ("a.md", "note")]);
    setup.sync();
    for text in [Some("mine.md\n"), Some("mine.md\n*\n"), Some("mine.md\n")] {
        setup.put(".gitignore", text);
        setup.sync();
        assert_eq!(setup.file(".gitignore").as_deref(), text);
    }
    for path in ["diary/today.md", ".token", "mine.md", "new.md"] {
        setup.save(path, path);
    }
    setup.save(".gitignore", "# nothing\n");
    let outcome = setup.sync();
    assert_eq!(
        setup.scrolls(),
        [".gitignore", "a.md", "mine.md", "new.md"],
        "a scroll exposes a file"
    );
    assert_eq!((suggested(&outcome).as_str(), outcome.held()), ("!/.token\n!/diary/\n", 2));
}

#[test]
fn a_catch_all_from_the_ranch_is_reported_and_can_be_undone() {
    let setup = Setup::new(&[("a.md", "note"), (".obsidian/app.json", "1")]);
    setup.sync();
    setup.put("d/.gitignore", Some("!*"));
    setup.sync();
    setup.put(".gitignore", Some(AGENT_RULES));
    for path in ["Today.md", "d/photo.png", ".obsidian/app.json"] {
        setup.save(path, "new");
    }
    assert_eq!(setup.sync().held(), 2);
    assert_eq!(setup.scroll("Today.md"), None);
    setup.put(".gitignore", None);
    setup.sync();
    setup.save("Tomorrow.md", "newer");
    let outcome = setup.sync();
    assert_eq!((suggested(&outcome).as_str(), outcome.held()), ("!/Today.md\n!d/photo.png\n", 2));
    setup.folder.set_ignore_file("!/Today.md\n!d/photo.png");
    assert!(setup.sync().problems.is_empty());
    assert_eq!(setup.folder.files(), setup.world.tenant.borrow().files());
    assert_eq!(setup.scrolls().len(), 6);
}

#[test]
fn the_ranch_cannot_remove_the_owners_allow_list() {
    let setup = Setup::new(&[(".gitignore", "*\n!.gitignore\n!public.md\n")]);
    setup.save("public.md", "note");
    setup.save("diary.md", "secret");
    assert_eq!(setup.sync().held(), 0);
    for text in [Some("*\n"), None] {
        setup.put(".gitignore", text);
        setup.sync();
        assert_eq!(setup.scroll("diary.md"), None);
    }
}

#[test]
fn the_rules_of_the_repository_apply_unless_they_ignore_every_note() {
    for whole in ["", "vault/", "*", "/vault/**", "*/", "*.md"] {
        let world = World::<DiskFolder>::new(0, Naming::default());
        let folder = &world.machines[0].folder;
        let repository = folder.path().parent().unwrap();
        assert!(git(repository, "init; config include.path other"));
        fs::create_dir_all(repository.join(".git/info")).unwrap();
        fs::write(repository.join(".git/info/exclude"), "local.cfg\r").unwrap();
        fs::write(repository.join(".git/other"), "[core]\nexcludesFile = my rules # c").unwrap();
        fs::write(repository.join("my rules"), "*.bak").unwrap();
        fs::write(repository.join(".gitignore"), format!("/vault/a/*.log\n{whole}\n")).unwrap();
        world.write(0, "inner/.git/info/exclude", b"/own.md");
        for path in ["a/b.log", "a/b.md", "b.bak", "local.cfg", "inner/own.md", "own.md"] {
            world.write(0, path, b"text");
        }
        world.sync(0).unwrap();
        assert!(world.tenant.borrow().files().keys().eq(["a/b.md", "own.md"]), "{whole}");

        // No event tells a watch about a file outside its folder.
        fs::write(repository.join(".git/info/exclude"), "local.cfg\rlater.cfg\r").unwrap();
        world.write(0, "later.cfg", b"text");
        world.sync_deciding(0, Deletions::Guard).unwrap();
        assert_eq!(world.tenant.borrow().files().len(), 2, "{whole}");
    }
}

#[test]
fn an_explanation_follows_the_ignore_file_of_an_empty_folder() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    world.write(0, "d/.ranchignore", b"my-*\n!my-cv.md");
    world.write(0, "d/my-diary.md", b"private");
    world.sync_with(0, Options::default()).unwrap();
    world.machines[0].folder.delete("d/my-diary.md");
    world.sync(0).unwrap();
    assert!(matches!(world.explain(0, "d/my-cv.md"), Explanation::Synced { .. }));
}

#[test]
fn an_explanation_cites_the_rule() {
    let setup = Setup::new(&[("old.log", "synced")]);
    setup.sync();
    setup.save(".gitignore", "# logs\n*.log\n");
    setup.save("new.log", "left out");
    setup.folder.set_ignore_file("\nbuild/\n!/kept.log");
    setup.world.sync(1).unwrap();
    let rule = |path: &str| match setup.world.explain(1, path) {
        Explanation::Ignored { rule, .. } => format!("ignored {rule}"),
        Explanation::Held { rule, .. } => format!("held {}", rule.unwrap_or_default()),
        Explanation::Synced { consent, despite, .. } => {
            format!("synced {}", despite.or(consent).unwrap_or_default())
        }
    };
    for (path, expected) in [
        ("new.log", "held .gitignore:2:*.log"),
        ("not/there.log", "held .gitignore:2:*.log"),
        ("old.log", "synced .gitignore:2:*.log"),
        ("kept.log", "synced .ranchignore:3:!/kept.log"),
        ("build/a.md", "ignored .ranchignore:2:build/"),
        ("a.md~", "ignored built in:*~"),
        (".env", "held built in:.env"),
        (".git/config", "held "),
        ("a.md", "synced "),
    ] {
        assert_eq!(rule(path), expected, "{path}");
    }
}
