//! An edit or a deletion reaches the note for which it was made, whatever has taken its path.

use std::rc::Rc;

use ranch_sync::Options;
use ranch_sync::names::Naming;

use crate::world::folder::Folder as _;
use crate::world::{CLIENT, MemoryFolder, World};

const EDIT: &str = "- 40 % off\n";

/// Notes from one template, so that an edit of one would merge into any other.
fn note(client: &str) -> String {
    format!("# {client}\n\n## Agenda\n\n- Prices\n\n## Decisions\n\n")
}

/// Two folders that are in step. The user works in the first one.
struct Setup(Rc<World<MemoryFolder>>);

impl Setup {
    fn new(notes: &[(&str, &str)]) -> Self {
        let setup = Self(World::new(0, Naming::default()));
        for (path, client) in notes {
            setup.create(0, path, client);
        }
        setup.sync(&[0, 1]);
        setup
    }

    fn sync(&self, order: &[usize]) {
        for who in order {
            let outcome = self.0.sync_with(*who, Options::default()).unwrap();
            assert!(outcome.is_settled && outcome.problems.is_empty(), "{outcome:?}");
        }
    }

    fn create(&self, who: usize, path: &str, client: &str) {
        self.0.write(who, path, note(client).as_bytes());
    }

    fn edit(&self, who: usize, path: &str) {
        let text = &self.0.machines[who].folder.files()[path];
        self.0.write(who, path, &[&text[..], EDIT.as_bytes()].concat());
    }

    fn folder(&self) -> &MemoryFolder {
        &self.0.machines[0].folder
    }

    fn move_scrolls(&self, moves: &[(&str, &str)]) {
        for (from, to) in moves {
            self.0.tenant.borrow_mut().rename(from, to).unwrap();
        }
    }

    fn conflicts(&self) -> usize {
        self.0.log.borrow().iter().filter(|line| line.contains("Conflict")).count()
    }

    /// Syncs, and asserts that everybody has these notes: `PATH=CLIENT`, and a `+` for each edit.
    /// A conflict copy has the path `copy`.
    #[track_caller]
    fn assert_notes(&self, expected: &str, conflicts: usize) {
        self.sync(&[0, 1, 0]);
        let scrolls = self.0.tenant.borrow().files();
        let describe = |(path, text): (&String, &Vec<u8>)| {
            let text = String::from_utf8_lossy(text);
            let path = if path.contains("(conflict") { "copy" } else { path };
            let client = &text.lines().next().unwrap()[2..];
            format!("{path}={client}{}", "+".repeat(text.matches(EDIT).count()))
        };
        let found = scrolls.iter().map(describe).collect::<Vec<_>>().join(" ");
        let log = self.0.log.borrow().join("\n");
        assert_eq!((found.as_str(), self.conflicts()), (expected, conflicts), "{log}");
        assert!(self.0.machines.iter().all(|it| it.folder.files() == scrolls));
    }
}

#[test]
fn an_edit_follows_its_note_although_another_one_has_taken_the_name() {
    // The new note may even equal the old one.
    for (client, drops_history) in [("dairy", false), ("mill", false), ("dairy", true)] {
        let setup = Setup::new(&[("a.md", "mill")]);
        setup.edit(0, "a.md");
        setup.move_scrolls(&[("a.md", "old/b.md")]);
        setup.create(CLIENT, "a.md", client);
        if drops_history {
            setup.0.tenant.borrow_mut().drop_history();
        }
        setup.assert_notes(&format!("a.md={client} old/b.md=mill+"), 0);
    }
}

#[test]
fn an_edit_follows_the_first_of_two_notes_that_have_left_its_path() {
    for (first, second, expected) in
        [("x.md", "y.md", "x.md=mill+ y.md=dairy"), ("y.md", "x.md", "x.md=dairy y.md=mill+")]
    {
        let setup = Setup::new(&[("a.md", "mill")]);
        setup.edit(0, "a.md");
        setup.move_scrolls(&[("a.md", first)]);
        setup.create(CLIENT, "a.md", "dairy");
        setup.move_scrolls(&[("a.md", second)]);
        setup.assert_notes(expected, 0);
    }
}

#[test]
fn edits_follow_notes_that_take_each_others_names() {
    let rotation = &[("b.md", "c.md"), ("a.md", "b.md")][..];
    let swap = &[("a.md", "t.md"), ("b.md", "a.md"), ("t.md", "b.md")][..];
    for (moves, edited, expected, conflicts) in [
        (rotation, &["a.md"][..], "b.md=mill+ c.md=vet", 0),
        (rotation, &["b.md"], "b.md=mill c.md=vet+", 0),
        (rotation, &["a.md", "b.md"], "b.md=mill+ c.md=vet+", 0),
        (swap, &["b.md"], "a.md=vet+ b.md=mill", 0),
        (swap, &["a.md", "b.md"], "copy=mill+ a.md=vet copy=vet+ b.md=mill", 2),
    ] {
        let setup = Setup::new(&[("a.md", "mill"), ("b.md", "vet")]);
        for path in edited {
            setup.edit(0, path);
        }
        setup.move_scrolls(moves);
        setup.assert_notes(expected, conflicts);
    }
}

#[test]
fn a_twin_without_an_edit_does_not_take_the_scroll_of_an_edited_note() {
    let setup = Setup::new(&[("a.md", "new"), ("b.md", "new")]);
    setup.edit(0, "a.md");
    setup.move_scrolls(&[("a.md", "x.md"), ("b.md", "y.md")]);
    setup.assert_notes("x.md=new+ y.md=new", 0);
}

#[test]
fn an_edit_is_a_conflict_if_its_note_is_gone_or_unclear() {
    for (is_moved, expected) in [(false, "copy=mill+ a.md=dairy"), (true, "a.md=mill+ b.md=dairy")]
    {
        let setup = Setup::new(&[("a.md", "mill")]);
        setup.edit(0, "a.md");
        setup.0.tenant.borrow_mut().put("a.md", None);
        setup.create(CLIENT, "a.md", "dairy");
        if is_moved {
            setup.move_scrolls(&[("a.md", "b.md")]);
            setup.0.tenant.borrow_mut().drop_history();
        }
        setup.assert_notes(expected, 1);
    }
}

#[test]
fn an_edit_is_a_conflict_if_a_new_file_has_its_notes_new_name() {
    let setup = Setup::new(&[("a.md", "mill")]);
    setup.edit(0, "a.md");
    setup.move_scrolls(&[("a.md", "b.md")]);
    setup.create(0, "b.md", "vet");
    setup.assert_notes("a.md=mill+ copy=vet b.md=mill", 2);
}

#[test]
fn an_edit_is_merged_into_a_note_that_has_come_back() {
    for is_revert in [false, true] {
        let setup = Setup::new(&[("a.md", "mill")]);
        setup.edit(0, "a.md");
        setup.move_scrolls(&[("a.md", "b.md")]);
        if is_revert {
            setup.0.tenant.borrow_mut().reverting_key = Some("another".to_owned());
            setup.create(CLIENT, "a.md", "mill");
            setup.0.tenant.borrow_mut().put("b.md", None);
            setup.0.tenant.borrow_mut().reverting_key = None;
        } else {
            setup.move_scrolls(&[("b.md", "a.md")]);
        }
        setup.create(CLIENT, "a.md", "old mill");
        setup.assert_notes("a.md=old mill+", 0);
    }
}

#[test]
fn a_deletion_follows_its_note_unless_somebody_has_edited_that() {
    for (written, expected) in [
        (None, "q/b.md=vet"),
        (Some("p/a.md"), "p/a.md=dairy q/b.md=vet"),
        (Some("q/a.md"), "q/a.md=dairy q/b.md=vet"),
    ] {
        let setup = Setup::new(&[("p/a.md", "mill"), ("p/b.md", "vet")]);
        setup.folder().delete("p/a.md");
        setup.move_scrolls(&[("p/", "q/")]);
        if let Some(path) = written {
            setup.create(CLIENT, path, "dairy");
        }
        setup.assert_notes(expected, 0);
    }
}

#[test]
fn a_deletion_follows_its_note_after_a_crash() {
    for steps in 0.. {
        let setup = Setup::new(&[("a.md", "mill"), ("b.md", "vet")]);
        setup.folder().delete("a.md");
        setup.0.steps_left.set(Some(steps));
        let _ = setup.0.sync_with(0, Options::default());
        if setup.0.tenant.borrow_mut().rename("a.md", "c.md").is_err() {
            break;
        }
        setup.0.steps_left.take();
        setup.assert_notes("b.md=vet", 0);
    }
}

#[test]
fn a_dry_run_shows_where_a_deletion_goes() {
    let setup = Setup::new(&[("a.md", "mill")]);
    setup.folder().delete("a.md");
    setup.move_scrolls(&[("a.md", "b.md")]);
    setup.0.log.borrow_mut().clear();
    setup.0.sync_with(0, Options { dry_run: true, ..Options::default() }).unwrap();
    assert_eq!(setup.0.log.borrow()[1], r#"0:   Deleted { side: Remote, path: "b.md" }"#);
    assert!(setup.0.tenant.borrow().read("b.md").is_some());
}

#[test]
fn a_rename_does_not_take_along_the_note_that_has_taken_the_old_name() {
    let setup = Setup::new(&[("a.md", "mill")]);
    assert!(setup.folder().move_file("a.md", "mine.md"));
    setup.edit(0, "mine.md");
    setup.move_scrolls(&[("a.md", "theirs.md")]);
    setup.create(CLIENT, "a.md", "dairy");
    setup.assert_notes("a.md=dairy mine.md=mill+ theirs.md=mill", 1);
}

#[test]
fn an_edit_follows_a_file_that_was_renamed_and_replaced_on_another_computer() {
    for first in [0, 1] {
        let setup = Setup::new(&[("a.md", "mill")]);
        assert!(setup.folder().move_file("a.md", "old/b.md"));
        setup.create(0, "a.md", "dairy");
        setup.edit(1, "a.md");
        setup.sync(&[first]);
        setup.assert_notes("a.md=dairy old/b.md=mill+", 0);
    }
}

#[test]
fn an_edit_is_not_merged_into_a_file_that_was_moved_over_its_own() {
    for (first, expected) in [(0, "copy=mill+ a.md=vet"), (1, "copy=vet a.md=mill+")] {
        let setup = Setup::new(&[("a.md", "mill"), ("b.md", "vet")]);
        setup.folder().delete("a.md");
        assert!(setup.folder().move_file("b.md", "a.md"));
        setup.edit(1, "a.md");
        setup.sync(&[first]);
        setup.assert_notes(expected, 1);
    }
}

#[test]
fn a_namesake_in_a_renamed_folder_is_not_a_note_that_has_moved_elsewhere() {
    let setup = Setup::new(&[("p/a.md", "mill"), ("p/b.md", "vet")]);
    // The scroll cannot follow its file to this path.
    setup.create(CLIENT, "c.md", "farm");
    assert!(setup.folder().move_file("p/a.md", "c.md"));
    setup.create(0, "p/a.md", "dairy");
    setup.0.move_folder(0, "p", "q");
    setup.edit(1, "p/a.md");
    setup.assert_notes("copy=mill c.md=farm p/a.md=mill+ q/a.md=dairy q/b.md=vet", 1);
}

#[test]
fn an_editors_backup_is_not_the_note() {
    let setup = Setup::new(&[("a.md", "mill")]);
    assert!(setup.folder().move_file("a.md", "a.md.bak"));
    setup.create(0, "a.md", "old mill");
    setup.edit(1, "a.md");
    setup.assert_notes("a.md=old mill+ a.md.bak=mill", 0);
}

#[test]
fn a_new_note_follows_no_move_by_another_key() {
    for (keys, expected) in [
        ([None, None], "c/a.md=mill c/new.md=draft"),
        ([Some("agent"), None], "a/new.md=draft c/a.md=mill"),
        ([None, Some(".mcp")], "a/new.md=draft c/a.md=mill"),
    ] {
        let setup = Setup::new(&[("a/a.md", "mill")]);
        setup.create(0, "a/new.md", "draft");
        for (key, moved) in keys.into_iter().zip([("a/", "b/"), ("b/", "c/")]) {
            setup.0.tenant.borrow_mut().acting_key = key.map(str::to_owned);
            setup.move_scrolls(&[moved]);
        }
        setup.0.tenant.borrow_mut().acting_key = None;
        setup.assert_notes(expected, 0);
    }
}

#[test]
fn a_new_note_does_not_follow_the_note_whose_name_it_has_taken() {
    for (mine, keeps_inode) in [("mine.txt", true), ("mine.md", false)] {
        let setup = Setup::new(&[("a.md", "mill")]);
        if keeps_inode {
            assert!(setup.folder().move_file("a.md", mine));
        } else {
            setup.folder().delete("a.md");
            setup.create(0, mine, "mill");
        }
        setup.create(0, "a.md", "draft");
        setup.move_scrolls(&[("a.md", "public/a.md")]);
        setup.assert_notes(&format!("a.md=draft {mine}=mill public/a.md=mill"), 1);
    }
}

/// A scan may fail to read the renamed file, or the new one.
#[test]
fn a_new_note_does_not_follow_the_note_whose_name_it_has_taken_after_an_error() {
    for has_inodes in [true, false] {
        for steps in 0.. {
            let setup = Setup::new(&[("a.md", "mill")]);
            setup.0.machines[0].has_inodes.set(has_inodes);
            assert!(setup.folder().move_file("a.md", "mine.md"));
            setup.create(0, "a.md", "draft");
            setup.move_scrolls(&[("a.md", "public/a.md")]);
            setup.0.steps_until_error.set(Some(steps));
            let _ = setup.0.sync_with(0, Options::default());
            if setup.0.steps_until_error.take().is_some() {
                break;
            }
            setup.sync(&[0]);
            let (scrolls, log) = (setup.0.tenant.borrow().files(), setup.0.log.borrow().join("\n"));
            let drafts = scrolls.iter().filter(|(_, text)| text.starts_with(b"# draft"));
            assert!(drafts.map(|(path, _)| path).eq(["a.md"]), "the draft has moved:\n{log}");
        }
    }
}

#[test]
fn an_edit_is_a_conflict_if_its_note_may_have_been_moved_or_copied() {
    for (first, expected) in
        [(0, "copy=mill+ a.md=dairy b.md=mill"), (1, "copy=dairy a.md=mill+ b.md=mill")]
    {
        let setup = Setup::new(&[("a.md", "mill")]);
        setup.folder().delete("a.md");
        setup.create(0, "b.md", "mill");
        setup.create(0, "a.md", "dairy");
        setup.edit(1, "a.md");
        setup.sync(&[first]);
        setup.assert_notes(expected, 1);
    }
}

#[test]
fn a_note_that_others_have_deleted_does_not_return_with_its_renamed_folder() {
    for (is_edited, expected) in [(false, "q/b.md=vet"), (true, "q/a.md=mill+ q/b.md=vet")] {
        let setup = Setup::new(&[("p/a.md", "mill"), ("p/b.md", "vet")]);
        setup.0.move_folder(0, "p", "q");
        if is_edited {
            setup.edit(0, "q/a.md");
        }
        setup.0.tenant.borrow_mut().put("p/a.md", None);
        setup.assert_notes(expected, 0);
    }
}

#[test]
fn a_deletion_that_follows_its_note_does_not_repeat_an_old_folder_rename() {
    let setup = Setup::new(&[("p/a.md", "mill"), ("b.md", "vet")]);
    setup.0.move_folder(0, "p", "q");
    setup.sync(&[0, 1]);
    setup.folder().delete("b.md");
    setup.create(0, "q/new.md", "draft");
    setup.move_scrolls(&[("b.md", "p/b.md")]);
    setup.create(CLIENT, "p/c.md", "dairy");
    setup.assert_notes("p/c.md=dairy q/a.md=mill q/new.md=draft", 0);
}

#[test]
fn a_deletion_reaches_a_note_that_has_moved_away_and_back() {
    let setup = Setup::new(&[("p/a.md", "mill"), ("p/b.md", "vet")]);
    setup.folder().delete("p/a.md");
    setup.move_scrolls(&[("p/", "q/"), ("q/", "p/")]);
    setup.assert_notes("p/b.md=vet", 0);
}

/// The history of `b.md` hides what has happened at `a.md` while `b.md` had the mill.
#[test]
fn an_edit_follows_the_first_of_two_notes_that_have_taken_the_same_way() {
    let setup = Setup::new(&[("a.md", "mill")]);
    setup.edit(0, "a.md");
    setup.move_scrolls(&[("a.md", "b.md")]);
    setup.create(CLIENT, "a.md", "dairy");
    setup.move_scrolls(&[("b.md", "c.md"), ("a.md", "b.md")]);
    setup.assert_notes("b.md=dairy c.md=mill+", 0);
}

#[test]
fn an_edit_finds_its_renamed_note_among_many_new_ones() {
    let setup = Setup::new(&[("y.md", "mill")]);
    setup.edit(0, "y.md");
    setup.move_scrolls(&[("y.md", "z.md")]);
    for number in 0..450 {
        setup.create(CLIENT, &format!("{number}.md"), &number.to_string());
    }
    setup.sync(&[0]);
    let scrolls = setup.0.tenant.borrow().files();
    assert!(scrolls["z.md"].ends_with(EDIT.as_bytes()) && !scrolls.contains_key("y.md"));
}

/// Here, all scrolls have moved. After an interrupted run, none seems to have.
#[test]
fn an_edit_follows_or_conflicts_if_no_change_points_to_its_note() {
    let changes: [(fn(&Setup), _, _); 3] = [
        (|it| it.move_scrolls(&[("y.md", "z.md")]), "z.md", 0),
        (|it| it.move_scrolls(&[("y.md", "x.md"), ("x.md", "z.md")]), "y (conflict", 1),
        (|it| _ = it.0.tenant.borrow_mut().put("y.md", None), "y.md", 0),
    ];
    for (change, expected, conflicts) in changes {
        let setup = Setup::new(&[("y.md", "mill")]);
        setup.edit(0, "y.md");
        change(&setup);
        for number in 0..450 {
            setup.create(CLIENT, &format!("a/{number}.md"), &number.to_string());
        }
        setup.move_scrolls(&[("a/", "b/")]);
        setup.sync(&[0]);
        let mut scrolls = setup.0.tenant.borrow().files();
        scrolls.retain(|_, text| text.ends_with(EDIT.as_bytes()));
        let edited: Vec<_> = scrolls.into_keys().collect();
        assert!(matches!(&edited[..], [it] if it.starts_with(expected)), "{expected}: {edited:?}");
        assert_eq!(setup.conflicts(), conflicts);
    }
}

#[test]
fn a_change_follows_its_note_to_the_old_path_of_a_renamed_file() {
    // The new name of the vet's file also fits a renamed folder.
    for renames_folder in [false, true] {
        for (is_deleted, mill) in [(true, ""), (false, "p/b.md=mill+ ")] {
            let setup = Setup::new(&[("a.md", "mill"), ("p/b.md", "vet")]);
            if is_deleted {
                setup.folder().delete("a.md");
            } else {
                setup.edit(0, "a.md");
            }
            if renames_folder {
                setup.0.move_folder(0, "p", "q");
            } else {
                assert!(setup.folder().move_file("p/b.md", "q/b.md"));
            }
            setup.move_scrolls(&[("p/b.md", "z.md"), ("a.md", "p/b.md")]);
            setup.assert_notes(&format!("{mill}q/b.md=vet z.md=vet"), 1);
        }
    }
}

#[test]
fn a_deletion_follows_its_note_to_the_path_of_another_deleted_one() {
    let setup = Setup::new(&[("a.md", "mill"), ("b.md", "vet")]);
    setup.folder().delete("a.md");
    setup.folder().delete("b.md");
    setup.create(0, "c.md", "dairy");
    setup.move_scrolls(&[("b.md", "c.md"), ("a.md", "b.md")]);
    setup.assert_notes("copy=dairy c.md=vet", 1);
}

#[test]
fn two_deleted_notes_that_have_swapped_their_names_do_not_block_the_sync() {
    let setup = Setup::new(&[("a.md", "mill"), ("b.md", "vet")]);
    setup.folder().delete("a.md");
    setup.folder().delete("b.md");
    setup.move_scrolls(&[("a.md", "t.md"), ("b.md", "a.md"), ("t.md", "b.md")]);
    setup.sync(&[0]);
    assert_eq!(setup.folder().files(), setup.0.tenant.borrow().files());
}

#[test]
fn an_edit_stays_out_of_a_note_that_has_taken_the_name_after_a_crash() {
    let changes: [fn(&Setup); 4] = [
        |it| it.edit(0, "a.md"),
        |it| it.0.write(CLIENT, "a.md", (note("mill") + "- Flour\n").as_bytes()),
        |it| assert!(it.folder().move_file("a.md", "b.md")),
        |it| it.move_scrolls(&[("a.md", "b.md")]),
    ];
    for (change, has_inodes) in changes.iter().flat_map(|it| [(it, false), (it, true)]) {
        for steps in 0.. {
            let setup = Setup::new(&[("a.md", "mill")]);
            setup.0.machines[0].has_inodes.set(has_inodes);
            change(&setup);
            setup.0.steps_left.set(Some(steps));
            let result = setup.0.sync_with(0, Options::default());
            if setup.0.steps_left.take().is_some() {
                break;
            }
            let (path, text) = setup.folder().files().pop_first().unwrap();
            let is_stored = setup.0.tenant.borrow().files().get(&path) == Some(&text);
            // Without inodes, a sync recognizes only the texts that it has synced.
            if !is_stored && !has_inodes {
                continue;
            }
            assert!(setup.folder().move_file(&path, "old.md"));
            setup.create(0, &path, "dairy");
            setup.sync(&[1]);
            let (theirs, text) = setup.0.machines[1].folder.files().pop_first().unwrap();
            let edited = String::from_utf8(text).unwrap().replace("Prices\n", "Prices\n- Rye\n");
            setup.0.write(1, &theirs, edited.as_bytes());
            setup.sync(&[1, 0, 1, 0]);
            let scrolls = setup.0.tenant.borrow().files();
            let texts = scrolls.values().map(|it| String::from_utf8_lossy(it));
            let edited: Vec<_> = texts.filter(|it| it.contains("Rye")).collect();
            let is_in_place = matches!(&edited[..], [it] if it.starts_with("# mill"));
            assert!(is_in_place, "{result:?}: {edited:?}\n{}", setup.0.log.borrow().join("\n"));
        }
    }
}
