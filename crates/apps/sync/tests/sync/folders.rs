//! Folders that are emptied, deleted or renamed.

use std::fs;
use std::path::PathBuf;
use std::rc::Rc;

use ranch_sync::names::Naming;
use ranch_sync::{Deletions, Options, Outcome, Problem};

use crate::world::folder::{DiskFolder, Folder as _};
use crate::world::{CLIENT, World};

/// Two folders on a disk that are in step.
struct Setup(Rc<World<DiskFolder>>);

impl Setup {
    fn new(paths: &[&str]) -> Self {
        let setup = Self(World::new(0, Naming::default()));
        for path in paths {
            setup.0.write(0, path, path.as_bytes());
        }
        setup.sync(&[0, 1]);
        setup
    }

    /// Returns the last outcome.
    fn sync(&self, order: &[usize]) -> Outcome {
        let options = || Options { deletions: Deletions::Allow, ..Options::default() };
        order.iter().fold(Outcome::default(), |_, who| self.0.sync_with(*who, options()).unwrap())
    }

    fn path(&self, who: usize, path: &str) -> PathBuf {
        self.0.machines[who].folder.path().join(path)
    }

    /// Renames a file or folder in the first folder, and leaves its parent in place.
    fn rename(&self, from: &str, to: &str) {
        fs::create_dir_all(self.path(0, to).parent().unwrap()).unwrap();
        self.0.renamed_folders.borrow_mut()[0] |= self.path(0, from).is_dir();
        fs::rename(self.path(0, from), self.path(0, to)).unwrap();
    }

    fn move_in_ranch(&self, from: &str, to: &str) {
        self.0.tenant.borrow_mut().rename(from, to).unwrap();
    }

    fn conflicts(&self) -> Vec<String> {
        self.0.log.borrow().iter().filter(|line| line.contains("Conflict")).cloned().collect()
    }

    fn scrolls(&self) -> Vec<String> {
        self.0.tenant.borrow().files().into_keys().collect()
    }

    #[track_caller]
    fn assert_everywhere(&self, paths: &[&str]) {
        assert_eq!(self.scrolls(), paths);
        for machine in &self.0.machines {
            assert_eq!(machine.folder.files(), self.0.tenant.borrow().files());
        }
    }
}

#[test]
fn an_emptied_folder_stays_and_a_deleted_one_goes() {
    let setup = Setup::new(&["inbox/a.md", "drafts/b.md", "agent/c.md", "old/d/e.md", "old/f.md"]);
    fs::remove_file(setup.path(0, "inbox/a.md")).unwrap();
    setup.rename("drafts/b.md", "done/b.md");
    setup.0.tenant.borrow_mut().put("agent/c.md", None);
    fs::remove_dir_all(setup.path(0, "old")).unwrap();
    setup.0.write(1, "drafts/new.md", b"new");
    setup.sync(&[0, 1, 0]);
    setup.assert_everywhere(&["done/b.md", "drafts/new.md"]);
    for who in [0, 1] {
        let exists = ["inbox", "agent", "old"].map(|folder| setup.path(who, folder).exists());
        assert_eq!(exists, [true, true, false], "{who}");
    }
}

#[test]
fn a_new_note_follows_a_renamed_folder_in_either_order() {
    for order in [[0, 1, 0], [1, 0, 1]] {
        for (notes, to) in
            [(&["p/old/a.md", "p/old/d/b.md"][..], "p/new"), (&["p/old/a.md"], "q/old")]
        {
            let setup = Setup::new(&[notes, &["q/z.md"]].concat());
            setup.rename("p/old", to);
            setup.0.write(1, "p/old/e/new.md", b"new");
            setup.sync(&order);
            let moved = notes.iter().chain(&["p/old/e/new.md"]).map(|it| it.replace("p/old", to));
            let moved: Vec<_> = moved.chain(["q/z.md".to_owned()]).collect();
            setup.assert_everywhere(&moved.iter().map(String::as_str).collect::<Vec<_>>());
            let exists =
                ["p", "p/old"].map(|folder| [0, 1].map(|it| setup.path(it, folder).exists()));
            assert_eq!(exists, [[true; 2], [false; 2]], "{order:?} {to}");
        }
    }
}

#[test]
fn a_new_note_follows_neither_single_notes_nor_into_a_place_for_programs() {
    let setup = Setup::new(&["inbox/a.md", "done/b.md", "tools/a.md"]);
    for (from, to) in [("inbox/a.md", "done/a.md"), ("tools/", ".tools/")] {
        setup.0.tenant.borrow_mut().rename(from, to).unwrap();
    }
    setup.0.write(0, "inbox/new.md", b"new");
    setup.0.write(0, "tools/hooks/run", b"run");
    setup.sync(&[0, 1]);
    let expected = [".tools/a.md", "done/a.md", "done/b.md", "inbox/new.md", "tools/hooks/run"];
    setup.assert_everywhere(&expected);
}

#[test]
fn a_new_note_stays_if_all_notes_of_its_folder_were_moved() {
    for names in [&["a.md"][..], &["a.md", "b.md"]] {
        for (who, order) in [(CLIENT, [1, 0, 1]), (0, [0, 1, 0]), (0, [1, 0, 1])] {
            let paths = |folder| names.iter().map(move |name| format!("{folder}/{name}"));
            let drafts: Vec<_> = paths("drafts").collect();
            let setup = Setup::new(&drafts.iter().map(String::as_str).collect::<Vec<_>>());
            for (from, to) in drafts.iter().zip(paths("public")) {
                if who == CLIENT {
                    setup.move_in_ranch(from, &to);
                } else {
                    // The emptied folder is deleted too.
                    assert!(setup.0.machines[0].folder.move_file(from, &to));
                }
            }
            setup.0.write(1, "drafts/new.md", b"new");
            setup.sync(&order);
            assert_eq!(setup.scrolls()[0], "drafts/new.md", "{who} {order:?}");
        }
    }
}

#[test]
fn a_new_note_follows_the_recorded_moves_of_its_folder() {
    for (moves, expected) in [
        (&[("a/", "old/")][..], "old/s/new.md"),
        (&[("a", "b"), ("b/", "c/")], "c/s/new.md"),
        (&[("a/", "b/"), ("b/", "a/")], "a/s/new.md"),
        (&[("a/s/", "t/"), ("a/", "b/")], "t/new.md"),
        (&[("a/", "b/"), ("b/s/", "t/")], "t/new.md"),
        (&[("old/", "older/"), ("a/", "old/")], "old/s/new.md"),
        (&[("a/", "b/"), ("b/s/y.md", "b/s/z.md"), ("b/x.md", "x.md")], "b/s/new.md"),
        (&[("a/", "b/"), ("b/s/y.md", "y.md"), ("b/x.md", "x.md")], "a/s/new.md"),
    ] {
        let setup = Setup::new(&["a/x.md", "a/s/y.md", "old/o.md"]);
        setup.0.write(0, "a/s/new.md", b"new");
        for (from, to) in moves {
            setup.move_in_ranch(from, to);
        }
        // Only the deletions still show the moves.
        for path in setup.scrolls() {
            setup.0.write(CLIENT, &path, b"edited");
        }
        setup.sync(&[0]);
        assert!(setup.scrolls().contains(&expected.to_owned()), "{moves:?}: {:?}", setup.scrolls());
    }
}

#[test]
fn a_new_note_stays_after_an_undone_unrecorded_or_earlier_move() {
    let situations: [fn(&Setup); 3] = [
        |setup| {
            setup.move_in_ranch("a/", "b/");
            setup.0.write(CLIENT, "a/x.md", b"a/x.md");
            setup.0.tenant.borrow_mut().put("b/x.md", None);
        },
        |setup| {
            setup.0.tenant.borrow_mut().records_folders = false;
            setup.move_in_ranch("a/", "b/");
        },
        |setup| {
            setup.move_in_ranch("a/", "b/");
            setup.0.write(CLIENT, "a/y.md", b"later");
            setup.sync(&[0]);
            setup.move_in_ranch("a/y.md", "b/y.md");
        },
    ];
    for situation in situations {
        let setup = Setup::new(&["a/x.md"]);
        situation(&setup);
        setup.0.write(0, "a/new.md", b"new");
        setup.sync(&[0]);
        assert_eq!(setup.scrolls()[0], "a/new.md");
    }
}

#[test]
fn a_renamed_folder_takes_along_only_what_is_still_in_it() {
    for is_refused in [false, true] {
        let setup = Setup::new(&["a/x.md", "a/deleted.md", "a/own.md", "a/s/y.md"]);
        fs::remove_file(setup.path(0, "a/deleted.md")).unwrap();
        for (from, to) in [("a/own.md", "own.md"), ("a/s", "t"), ("a", "b")] {
            setup.rename(from, to);
        }
        setup.0.tenant.borrow_mut().read_only.extend(is_refused.then(|| "own.md".to_owned()));
        setup.0.write(1, "a/new.md", b"new");
        setup.0.write(1, "a/s/new.md", b"new too");
        setup.sync(&[0, 1]);
        let expected = if is_refused {
            ["a/new.md", "a/own.md", "b/x.md", "t/new.md", "t/y.md"]
        } else {
            ["b/new.md", "b/x.md", "own.md", "t/new.md", "t/y.md"]
        };
        assert_eq!(setup.scrolls(), expected);
    }
}

#[test]
fn a_folder_is_renamed_even_if_an_editor_has_replaced_its_only_note() {
    let setup = Setup::new(&["a/x.md", "d/y.md"]);
    for (who, from, to, note) in
        [(0, "a", "b", "b/x.md"), (0, "d", "e", "e/y.md"), (1, "d", "f", "f/y.md")]
    {
        setup.0.move_folder(who, from, to);
        assert!(setup.0.machines[who].folder.save(note, note.as_bytes(), false));
    }
    setup.0.write(1, "a/new.md", b"new");
    setup.sync(&[0, 1, 0]);
    setup.assert_everywhere(&["b/new.md", "b/x.md", "e/y.md", "f/y.md"]);
    assert_eq!(setup.conflicts(), [r#"1:   Conflict { path: "e/", copy: "f/" }"#]);
}

#[test]
fn two_different_renames_are_a_conflict() {
    for (records_folders, expected) in [
        (true, &[r#"1:   Conflict { path: "b/", copy: "c/" }"#][..]),
        (
            false,
            &[
                r#"1:   Conflict { path: "b/s/y.md", copy: "c/s/y.md" }"#,
                r#"1:   Conflict { path: "b/x.md", copy: "c/x.md" }"#,
            ],
        ),
    ] {
        let setup = Setup::new(&["a/x.md", "a/s/y.md", "same/z.md"]);
        setup.0.tenant.borrow_mut().records_folders = records_folders;
        for (who, to) in [(0, "b"), (1, "c")] {
            setup.0.move_folder(who, "a", to);
            setup.0.move_folder(who, "same", "z");
        }
        setup.sync(&[0, 1, 0, 1]);
        setup.assert_everywhere(&["b/s/y.md", "b/x.md", "c/s/y.md", "c/x.md", "z/z.md"]);
        assert_eq!(setup.conflicts(), expected);
    }
}

#[test]
fn a_rule_with_wildcards_follows_a_moved_folder() {
    for name in [".gitignore", ".ranchignore"] {
        for (rule, note) in
            [("p/*/own.md", "own.md"), ("*/[a-c]/own*", "own.md"), ("p/**/own.md", "d/own.md")]
        {
            let setup = Setup::new(&["p/a/x.md", "p/b/y.md"]);
            setup.0.write(0, name, rule.as_bytes());
            setup.sync(&[0]);
            setup.move_in_ranch("p/a/", "old/q/a/");
            setup.sync(&[0]);
            let private = format!("old/q/a/{note}");
            setup.0.write(0, &private, b"private");
            setup.0.write(0, "old/q/a/new.md", b"new");
            setup.sync(&[0]);
            assert!(!setup.scrolls().contains(&private), "{name}: {rule}");
            assert!(setup.scrolls().contains(&"old/q/a/new.md".to_owned()), "{name}: {rule}");
        }
    }
}

#[test]
fn a_lock_stays_when_its_folder_is_renamed() {
    let setup = Setup::new(&["old/a.md", "old/b.md"]);
    setup.0.tenant.borrow_mut().ttl_s.insert("old/lock".to_owned(), 300);
    setup.0.write(CLIENT, "old/lock", b"Ann");
    setup.rename("old", "new");
    setup.sync(&[0, 1]);
    assert_eq!(setup.scrolls(), ["new/a.md", "new/b.md", "old/lock"]);
    assert!(!setup.path(1, "old").exists());
}

#[test]
fn the_rename_of_an_excluded_folder_waits_until_its_new_name_is_excluded() {
    for notes in [&["private/a.md"][..], &["private/a.md", "private/b.md", "private/d/c.md"]] {
        let setup = Setup::new(notes);
        setup.0.tenant.borrow_mut().excluded.push("private".to_owned());
        setup.rename("private", "diary");
        assert!(setup.0.machines[0].folder.save("diary/a.md", b"edited", false));
        setup.0.write(0, "diary/new.md", b"new");
        let problems = setup.sync(&[0, 0]).problems;
        assert!(matches!(problems["diary/new.md"], Problem::Excluded { .. }), "{problems:?}");
        assert_eq!(setup.scrolls(), notes);
        setup.0.tenant.borrow_mut().excluded.push("diary".to_owned());
        assert!(setup.sync(&[0]).problems.is_empty());
        assert_eq!(setup.0.tenant.borrow().files(), setup.0.machines[0].folder.files());
    }
}

#[test]
fn a_single_note_waits_until_its_new_path_is_excluded() {
    for (notes, is_rewritten) in [(1, false), (1, true), (2, false), (2, true)] {
        let notes = &["private/a.md", "private/b.md"][..notes];
        let setup = Setup::new(notes);
        setup.0.tenant.borrow_mut().excluded.push("private".to_owned());
        setup.rename("private/a.md", "old/a.md");
        assert!(!is_rewritten || setup.0.machines[0].folder.save("old/a.md", b"edited", false));
        let problems = setup.sync(&[0, 0]).problems;
        assert!(matches!(problems["old/a.md"], Problem::ExcludedNote { .. }), "{problems:?}");
        assert_eq!(setup.scrolls(), notes);
        setup.0.tenant.borrow_mut().excluded.push("old".to_owned());
        assert!(setup.sync(&[0]).problems.is_empty());
        assert_eq!(setup.0.tenant.borrow().files(), setup.0.machines[0].folder.files());
    }
}
