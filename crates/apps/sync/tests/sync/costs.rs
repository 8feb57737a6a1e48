//! What a sync examines and requests, and that saving this work releases no file (R20).

use std::fs;
use std::rc::Rc;

use ranch_sync::names::Naming;
use ranch_sync::{Options, Outcome};

use crate::world::folder::{DiskFolder, Folder as _};
use crate::world::{CLIENT, MemoryFolder, Syncable, World};

const RULE_FILES: [&str; 2] = [".gitignore", ".ranchignore"];

/// Syncs in a new process, which has no report of any change.
fn sync<F: Syncable>(world: &Rc<World<F>>) -> Outcome {
    world.sync_with(0, Options::default()).unwrap()
}

/// Syncs until the scan examines only this number of files. A folder is listed again if it has
/// changed in the present step of the disk's clock.
fn settle(world: &Rc<World<DiskFolder>>, files: usize) {
    let examined = |_| (world.examined.set(0), sync(world), world.examined.get()).2;
    assert!((0..100).map(examined).any(|it| it == files), "{}", world.examined.get());
}

fn scrolls<F: Syncable>(world: &World<F>) -> Vec<String> {
    world.tenant.borrow().files().into_keys().filter(|it| it != ".gitignore").collect()
}

/// A note, and an ignored folder with 300 files in 30 subfolders. Also returns the number of files
/// outside that folder.
fn with_ignored_folder(
    rule_file: &str,
    top: &str,
    extension: &str,
) -> (Rc<World<DiskFolder>>, usize) {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let save = |path: &str, text: &str| world.machines[0].folder.save(path, text.as_bytes(), true);
    assert!(save(rule_file, &format!("{top}/\n")) && save("a.md", "public"));
    for number in 0..300 {
        let text = format!("The file number {number:03} of a package has this one long line.\n");
        save(&format!("{top}/p{}/lib/{}.{extension}", number / 10, number % 10), &text);
    }
    let outside = 1 + usize::from(rule_file == ".gitignore");
    settle(&world, outside);
    (world, outside)
}

#[test]
fn no_file_leaves_an_ignored_folder_that_scans_have_skipped() {
    for rule_file in RULE_FILES {
        let (world, outside) = with_ignored_folder(rule_file, "deps", "csv");
        assert_eq!(sync(&world).problems.contains_key("deps"), rule_file == ".gitignore");
        let (folder, at) =
            (&world.machines[0].folder, |it: &str| world.machines[0].folder.path().join(it));
        let copy_out = |from: &str, to: &str| {
            fs::copy(at(from), at(to)).and_then(|_| fs::remove_file(at(from))).unwrap();
        };
        folder.save("deps/p1/lib/new.csv", b"new", true);
        folder.save("deps/p2/lib/0.csv", b"rewritten", true);
        folder.save("deps/p3/lib/1.csv", b"rewritten too", true);
        settle(&world, outside);
        assert!(folder.move_file("deps/p1/lib/new.csv", "new.txt"));
        assert!(folder.move_file("deps/p2/lib/0.csv", "renamed.md"));
        copy_out("deps/p3/lib/1.csv", "1.csv");
        copy_out("deps/p5/lib/3.csv", "copied.md");
        fs::hard_link(at("deps/p6/lib/4.csv"), at("linked.md")).unwrap();
        assert!(folder.move_folder("deps/p7", "package"));
        sync(&world);
        assert!(folder.move_folder("deps", "renamed"));
        folder.save("b.md", b"public too", true);
        sync(&world);
        assert_eq!(scrolls(&world), ["a.md", "b.md"], "{rule_file}");
    }
}

#[test]
fn a_note_among_skipped_files_holds_back_its_copies_and_nothing_else() {
    for rule_file in RULE_FILES {
        let (world, outside) = with_ignored_folder(rule_file, "deps", "csv");
        let (folder, note) = (&world.machines[0].folder, "deps/vendor/offer.md");
        for text in ["first", "rewritten"] {
            folder.save(note, text.as_bytes(), true);
            settle(&world, outside + 1);
        }
        folder.delete(note);
        folder.save("b.md", b"public too", true);
        sync(&world);
        folder.save("later.html", b"rewritten", true);
        folder.save("a.md", b"rewritten", false);
        sync(&world);
        assert_eq!(scrolls(&world), ["a.md", "b.md"], "{rule_file}");
        assert_eq!(world.tenant.borrow().files()["a.md"], b"public", "{rule_file}");
    }
}

#[test]
fn the_files_that_a_build_tool_deletes_hold_back_only_their_copies() {
    for (rule_file, top) in RULE_FILES.iter().flat_map(|it| [(it, "node_modules"), (it, "target")])
    {
        let (world, outside) = with_ignored_folder(rule_file, top, "md");
        let (folder, path) = (&world.machines[0].folder, format!("{top}/p1/lib/0.md"));
        let longer = [&folder.files()[&path], &b"more"[..]].concat();
        fs::write(folder.path().join(path), &longer).unwrap();
        settle(&world, outside);
        fs::remove_dir_all(folder.path().join(top)).unwrap();
        folder.save("0.md", &longer, true);
        folder.save("b.md", b"public too", true);
        sync(&world);
        assert_eq!(scrolls(&world), ["a.md", "b.md"], "{rule_file}: {top}");
    }
}

#[test]
fn released_and_synced_files_in_an_ignored_folder_keep_syncing() {
    let (world, _) = with_ignored_folder(".gitignore", "vendor", "md");
    let folder = &world.machines[0].folder;
    folder.save("vendor/p1/lib/own.js", b"1", true);
    sync(&world);
    folder.set_ignore_file("!/vendor/p1/lib/own.js\n!*.css\n");
    world.write(CLIENT, "vendor/p2/lib/theirs.js", b"1");
    world.write(CLIENT, "vendor/p3/lib/0.md", b"a scroll does not replace a left-out file");
    sync(&world);
    // The notes beside synced files are worth a notice each.
    settle(&world, 304);
    assert_eq!(sync(&world).withheld, 300);
    for path in ["vendor/p1/lib/own.js", "vendor/p2/lib/theirs.js", "vendor/p4/lib/new.css"] {
        folder.save(path, b"edited", true);
        sync(&world);
        assert_eq!(world.tenant.borrow().files()[path], b"edited");
    }
    assert!(folder.files()["vendor/p3/lib/0.md"].starts_with(b"The file"));
    for number in 0..300 {
        let path = format!("vendor/p{}/lib/{}.md", number / 10, number % 10);
        assert!(folder.move_file(&path, &format!("{path}.js")));
    }
    settle(&world, 5);
    folder.save("vendor/p1/lib/own.js", b"again", true);
    sync(&world);
    assert_eq!(world.tenant.borrow().files()["vendor/p1/lib/own.js"], b"again");
}

#[test]
fn a_skipped_file_still_shows_that_a_rule_is_correct() {
    let (world, _) = with_ignored_folder(".gitignore", "vendor", "md");
    let folder = &world.machines[0].folder;
    folder.set_ignore_file("*.pdf\n");
    folder.save("vendor/p9/lib/manual.pdf", b"manual", true);
    folder.save("Scan.PDF", b"scan", true);
    settle(&world, 3);
    folder.save("Other.PDF", b"other", true);
    sync(&world);
    assert_eq!(scrolls(&world), ["Other.PDF", "Scan.PDF", "a.md"]);
}

#[test]
fn a_small_private_folder_is_examined_for_edits() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    let folder = &world.machines[0].folder;
    folder.set_ignore_file("Diary/\n");
    for text in ["first", "second"] {
        folder.save("Diary/today.md", text.as_bytes(), true);
        settle(&world, 1);
    }
    folder.save("copy.md", b"second", true);
    folder.save("public.md", b"public", true);
    folder.delete("Diary/today.md");
    sync(&world);
    assert_eq!(scrolls(&world), ["public.md"]);
}

/// The path from which the last move has taken a scroll.
fn origin(world: &World<MemoryFolder>, path: &str) -> Option<String> {
    Some(world.tenant.borrow().history(path).remove(0).moved_from?.0)
}

#[test]
fn many_renames_take_few_requests_and_equal_files_pair_by_their_paths() {
    let world = World::<MemoryFolder>::new(0, Naming::default());
    let folder = &world.machines[0].folder;
    let copy = |from: &str, to: &str| (folder.save(to, b"equal", true), folder.delete(from));
    for number in 0..100 {
        folder.save(&format!("notes/{number}.md"), number.to_string().as_bytes(), true);
        folder.save(&format!("old/{number}/doc/LICENSE"), b"equal", true);
    }
    sync(&world);
    for number in 0..100 {
        assert!(folder.move_file(&format!("notes/{number}.md"), &format!("notes/x{number}.md")));
        copy(&format!("old/{number}/doc/LICENSE"), &format!("a/new/{number}/doc/LICENSE"));
    }
    world.requests.set(0);
    sync(&world);
    assert!(world.requests.get() < 10, "{} requests", world.requests.get());
    for number in 0..100 {
        let found = origin(&world, &format!("a/new/{number}/doc/LICENSE"));
        assert_eq!(found, Some(format!("old/{number}/doc/LICENSE")));
    }
    // Nothing says which file has become which (R29).
    copy("a/new/1/doc/LICENSE", "one.txt");
    copy("a/new/2/doc/LICENSE", "two.txt");
    sync(&world);
    assert_eq!(["one.txt", "two.txt"].map(|it| origin(&world, it)), [None, None]);
    assert_eq!(folder.files(), world.tenant.borrow().files());
}

#[test]
fn a_refused_move_stops_no_other_one() {
    let world = World::<MemoryFolder>::new(0, Naming::default());
    for name in ["a", "b", "c"] {
        world.write(0, name, name.as_bytes());
    }
    sync(&world);
    world.tenant.borrow_mut().read_only.push("b2".to_owned());
    for name in ["a", "b", "c"] {
        assert!(world.machines[0].folder.move_file(name, &format!("{name}2")));
    }
    assert!(sync(&world).problems.keys().eq(["b2"]));
    assert_eq!(scrolls(&world), ["a2", "b", "c2"]);
    assert_eq!(origin(&world, "c2").as_deref(), Some("c"));
}
