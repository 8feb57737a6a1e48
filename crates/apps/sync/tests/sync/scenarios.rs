//! Single situations that need a tenant in memory, because a real one is hard to bring there.

use std::rc::Rc;
use std::time::Duration;

use ranch_sync::names::Naming;
use ranch_sync::{Local as _, Options, Problem, State, SyncError};

use crate::world::folder::Folder as _;
use crate::world::{MemoryFolder, World};

struct Setup {
    world: Rc<World<MemoryFolder>>,
    /// The second folder, which has the naming.
    folder: MemoryFolder,
}

impl Setup {
    /// Syncs scrolls, each of which has its path as its text.
    fn new(naming: Naming, paths: &[&str]) -> Self {
        let world = World::<MemoryFolder>::new(0, naming);
        let setup = Self { folder: world.machines[1].folder.clone(), world };
        for path in paths {
            setup.put(path, path);
        }
        setup.sync().unwrap();
        setup
    }

    fn sync(&self) -> Result<ranch_sync::Outcome, SyncError> {
        self.world.sync_with(1, Options::default())
    }

    fn reconnect(&self) {
        self.world.sync_with(1, Options { reconnect: true, ..Options::default() }).unwrap();
    }

    fn put(&self, path: &str, text: &str) {
        self.world.tenant.borrow_mut().put(path, Some(text.as_bytes()));
    }

    fn save(&self, path: &str, text: &str) {
        assert!(self.folder.save(path, text.as_bytes(), true));
    }

    /// Asserts that both sides have exactly these files.
    #[track_caller]
    fn assert_both(&self, files: &[(&str, &str)]) {
        let files = files.iter().map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()));
        let files = files.collect();
        assert_eq!((&self.folder.files(), &self.world.tenant.borrow().files()), (&files, &files));
    }
}

fn setup(paths: &[&str]) -> Setup {
    Setup::new(Naming::default(), paths)
}

/// Syncs `count` scrolls in a folder, and also returns their paths.
fn numbered(folder: &str, count: usize) -> (Setup, Vec<String>) {
    let paths: Vec<_> = (0..count).map(|number| format!("{folder}/{number}.md")).collect();
    (setup(&paths.iter().map(String::as_str).collect::<Vec<_>>()), paths)
}

#[test]
fn a_run_without_changes_reads_no_file_and_writes_no_state() {
    let mut setup = setup(&["a.md", "d/b.md"]);
    setup.folder.take_reads();
    setup.sync().unwrap();
    let (_, state) = (setup.folder.take_reads(), setup.folder.read_state().unwrap());
    assert_eq!(setup.sync().unwrap().files, 2);
    assert_eq!((setup.folder.take_reads(), setup.folder.read_state().unwrap()), (0, state));
}

#[test]
fn a_merge_does_not_need_the_history() {
    let setup = setup(&[]);
    setup.put("a.md", "one\ntwo\n");
    setup.sync().unwrap();
    setup.put("a.md", "one\n2\n");
    setup.world.tenant.borrow_mut().drop_history();
    setup.save("a.md", "1\ntwo\n");
    setup.sync().unwrap();
    setup.assert_both(&[("a.md", "1\n2\n")]);
}

#[test]
fn a_recovery_stops_the_sync_and_the_lost_changes_are_uploaded_again() {
    let setup = setup(&["a.md", "b.md", "c.md"]);
    let survivor = setup.world.tenant.borrow().clone();
    setup.save("a.md", "newer");
    setup.save("new.md", "new");
    setup.sync().unwrap();
    setup.world.tenant.replace(survivor);
    setup.world.tenant.borrow_mut().revision = 1_800_000_000_000_000;
    setup.world.tenant.borrow_mut().drop_history();
    setup.put("a.md", "after the recovery");
    setup.put("new.md", "new");
    setup.save("b.md", "edited");
    setup.folder.delete("c.md");
    let before = setup.folder.files();
    assert!(matches!(setup.sync(), Err(SyncError::Restored)));
    assert_eq!(setup.folder.files(), before);
    setup.reconnect();
    let copy = setup.folder.files().into_keys().next().unwrap();
    let rest = [("a.md", "after the recovery"), ("b.md", "edited"), ("c.md", "c.md")];
    setup.assert_both(&[&[(copy.as_str(), "newer"), ("new.md", "new")], &rest[..]].concat());
}

#[test]
fn disks_that_were_rolled_back_stop_the_sync_even_if_revisions_are_used_again() {
    for later_writes in [&[][..], &["x"], &["x", "y", "z"], &["a.md", "x"]] {
        let setup = setup(&["a.md"]);
        let mut snapshot = setup.world.tenant.borrow().clone();
        setup.save("a.md", "newer");
        setup.sync().unwrap();
        snapshot.time += 100;
        setup.world.tenant.replace(snapshot);
        for path in later_writes {
            setup.put(path, "other");
        }
        assert!(matches!(setup.sync(), Err(SyncError::Restored)), "{later_writes:?}");
        setup.reconnect();
        assert!(setup.world.tenant.borrow().files().values().any(|text| text == b"newer"));
    }
}

#[test]
fn a_file_that_was_deleted_while_it_was_ignored_comes_back() {
    let setup = setup(&["a.md", "big/b.md", "big/c.md"]);
    setup.folder.set_ignore_file("big/");
    setup.sync().unwrap();
    setup.folder.delete("big/b.md");
    setup.save("big/c.md", "edited");
    setup.put("big/d.md", "new");
    setup.sync().unwrap();
    assert_eq!((setup.folder.files().len(), setup.world.tenant.borrow().files().len()), (2, 4));
    setup.folder.set_ignore_file("!/big/");
    setup.sync().unwrap();
    let big = [("big/b.md", "big/b.md"), ("big/c.md", "edited"), ("big/d.md", "new")];
    setup.assert_both(&[&[("a.md", "a.md")], &big[..]].concat());
}

#[test]
fn a_scroll_that_has_expired_does_not_come_back() {
    let setup = setup(&[]);
    let ttl_s =
        [("lock", 15), ("claim.md", 3_600)].map(|(path, seconds)| (path.to_owned(), seconds));
    setup.world.tenant.borrow_mut().ttl_s.extend(ttl_s);
    setup.put("lock", "holder");
    setup.put("claim.md", "Ann");
    assert_eq!(setup.sync().unwrap().problems["lock"], Problem::ExpiresSoon);
    setup.save("claim.md", "Will");
    for path in ["lock", "claim.md"] {
        setup.world.tenant.borrow_mut().put(path, None);
    }
    setup.sync().unwrap();
    let copy = setup.folder.files().into_keys().next().unwrap();
    assert!(copy.starts_with("claim (conflict 2026-01-31 "), "{copy}");
    setup.assert_both(&[(&copy, "Will")]);
}

#[test]
fn locks_and_short_lived_scrolls_do_not_become_files() {
    let setup = setup(&[]);
    for (path, text, ttl_s) in [
        ("locks/report", "Ann", 86_400),
        ("plan.md.lock", "Ann", 86_400),
        ("plan.md", "process 7 on barn", 86_400),
        ("cache.json", "{}", 300),
        ("large.json", &"0".repeat(1_000), 300),
        ("cart.md", "hay", 3_600),
    ] {
        setup.world.tenant.borrow_mut().ttl_s.insert(path.to_owned(), ttl_s);
        setup.put(path, text);
    }
    assert_eq!(setup.sync().unwrap().errors(), 0);
    assert!(setup.folder.files().into_keys().eq(["cart.md"]));
    let dry_run = setup.world.sync_with(1, Options { dry_run: true, ..Options::default() });
    assert_eq!(dry_run.unwrap().problems.len(), 5);
}

#[test]
fn no_change_of_its_file_reaches_a_lock() {
    let changes: [fn(&Setup); 3] = [
        |setup| setup.folder.delete("d/job.txt"),
        |setup| setup.save("d/job.txt", "Will"),
        |setup| assert!(setup.folder.move_file("d/job.txt", "e/job.txt")),
    ];
    for change in changes {
        let setup = setup(&[]);
        let set_ttl =
            |seconds| setup.world.tenant.borrow_mut().ttl_s.insert("d/job.txt".into(), seconds);
        // The file comes to exist, as it has with version 0.4.0.
        set_ttl(3_600);
        setup.put("d/job.txt", "Ann");
        setup.sync().unwrap();
        set_ttl(300);
        change(&setup);
        for _ in 0..2 {
            assert_eq!(setup.sync().unwrap().errors(), 0);
        }
        assert_eq!(setup.world.tenant.borrow().read("d/job.txt").unwrap().revision, 1);
        assert!(!setup.folder.files().contains_key("d/job.txt"));
    }
}

#[test]
fn a_disk_that_ignores_case_follows_renames_and_keeps_one_of_two_spellings() {
    let naming = Naming { ignores_case: true, is_windows: true };
    let setup = Setup::new(naming, &["Notes/a.md", "b.md"]);
    setup.world.tenant.borrow_mut().rename("Notes/", "notes/").unwrap();
    assert!(setup.folder.move_file("b.md", "B.md"));
    setup.sync().unwrap();
    setup.assert_both(&[("B.md", "b.md"), ("notes/a.md", "Notes/a.md")]);
    for path in ["b.md", "NOTES/c.md", "what?.md"] {
        setup.put(path, "x");
    }
    let problems = setup.sync().unwrap().problems;
    assert_eq!(problems["b.md"], Problem::SameButForCase { other: "B.md".to_owned() });
    assert_eq!(problems["NOTES/c.md"], Problem::SameButForCase { other: "notes".to_owned() });
    assert_eq!(problems["what?.md"], Problem::ForbiddenOnWindows);
    assert_eq!((setup.folder.files().len(), setup.world.tenant.borrow().files().len()), (2, 5));
}

#[test]
fn a_moved_file_keeps_the_case_of_its_folder() {
    let setup = Setup::new(Naming { ignores_case: true, is_windows: false }, &["d/a.md"]);
    setup.world.tenant.borrow_mut().rename("d/a.md", "d/b.md").unwrap();
    setup.put("D/c.md", "new");
    setup.save("d/a.md", "edited");
    for _ in 0..2 {
        setup.sync().unwrap();
    }
    assert!(setup.world.tenant.borrow().files().into_keys().eq(["D/c.md", "d/b.md"]));
    assert!(setup.folder.files().into_iter().eq([("d/b.md".to_owned(), b"edited".to_vec())]));
}

#[test]
fn only_the_end_of_the_state_may_be_incomplete() {
    let mut folder = setup(&["a.md"]).folder;
    let state = folder.read_state().unwrap();
    let mut load = |bytes: &[u8]| {
        folder.write_state(bytes, false).unwrap();
        State::load(&mut folder).map(|state| state.location().is_some())
    };
    assert!(load(&state[..state.len() - 1]).unwrap());
    assert!(load(&[&state[..], &[0; 100]].concat()).unwrap());
    let mut damaged = state.clone();
    damaged[20] ^= 1;
    assert!(matches!(load(&damaged), Err(SyncError::DamagedState)));
    assert!(matches!(load(b"{}"), Err(SyncError::DamagedState)));
}

#[test]
fn a_scroll_in_another_case_does_not_get_past_the_ignore_file() {
    let setup = Setup::new(Naming { ignores_case: true, is_windows: false }, &[]);
    setup.folder.set_ignore_file("/private/");
    setup.save("private/secret.md", "secret");
    setup.put("Private/x.md", "x");
    for _ in 0..2 {
        setup.sync().unwrap();
    }
    assert!(setup.folder.files().into_keys().eq(["private/secret.md"]));
    assert!(setup.world.tenant.borrow().files().into_keys().eq(["Private/x.md"]));
}

#[test]
fn slow_deletions_count_together_until_they_pause() {
    let (setup, paths) = numbered("d", 40);
    let delete = |path: &str| {
        setup.folder.wait(Duration::from_mins(10));
        setup.world.tenant.borrow_mut().put(path, None);
        setup.sync()
    };
    for _ in 0..20 {
        setup.put("draft.md", "draft");
        setup.sync().unwrap();
        delete("draft.md").unwrap();
    }
    for path in &paths[..9] {
        delete(path).unwrap();
    }
    let stopped = delete(&paths[9]);
    assert!(matches!(stopped, Err(SyncError::ManyDeletions { count: 1, recent: 10, .. })));
    setup.folder.wait(Duration::from_hours(1));
    assert_eq!(setup.sync().unwrap().files, 30);
}

#[test]
fn ignored_files_do_not_hide_a_mass_deletion() {
    let (setup, _) = numbered("attachments", 40);
    let notes = ["a.md", "b.md", "c.md"];
    for path in notes {
        setup.put(path, path);
    }
    setup.sync().unwrap();
    setup.folder.set_ignore_file("attachments/");
    for path in notes {
        setup.folder.delete(path);
    }
    assert!(matches!(setup.sync(), Err(SyncError::ManyDeletions { count: 3, total: 3, .. })));
}

#[test]
fn a_rollback_is_noticed_after_the_newest_scroll_was_deleted() {
    let setup = setup(&["a.md"]);
    let snapshot = setup.world.tenant.borrow().clone();
    setup.save("a.md", "newer");
    setup.sync().unwrap();
    setup.save("tmp.md", "tmp");
    setup.sync().unwrap();
    setup.folder.delete("tmp.md");
    setup.sync().unwrap();
    setup.world.tenant.replace(snapshot);
    for path in ["w", "x", "y", "z"] {
        setup.put(path, "other");
    }
    assert!(matches!(setup.sync(), Err(SyncError::Restored)));
}

#[test]
fn many_scrolls_that_were_moved_and_changed_are_no_mass_deletion() {
    let (setup, paths) = numbered("a", 300);
    setup.world.tenant.borrow_mut().rename("a/", "b/").unwrap();
    for path in paths {
        setup.put(&path.replace("a/", "b/"), "another link");
    }
    assert_eq!(setup.sync().unwrap().files, 300);
    assert_eq!(setup.folder.files(), setup.world.tenant.borrow().files());
}

#[test]
fn an_edit_follows_a_scroll_that_moves_back() {
    for is_revert in [false, true] {
        let setup = setup(&[]);
        setup.put("a.md", "one\n");
        setup.world.tenant.borrow_mut().rename("a.md", "old/a.md").unwrap();
        setup.sync().unwrap();
        setup.save("old/a.md", "one\nmine\n");
        if is_revert {
            setup.world.tenant.borrow_mut().reverting_key = Some("another".to_owned());
            setup.put("a.md", "one\n");
            setup.world.tenant.borrow_mut().put("old/a.md", None);
        } else {
            setup.world.tenant.borrow_mut().rename("old/a.md", "a.md").unwrap();
        }
        setup.sync().unwrap();
        setup.assert_both(&[("a.md", "one\nmine\n")]);
    }
}

#[test]
fn a_refused_move_blocks_neither_path_and_deletes_no_scroll() {
    let setup = setup(&["theirs.md", "mine.md"]);
    setup.world.tenant.borrow_mut().read_only = vec!["theirs.md".to_owned(), "out.md".to_owned()];
    assert!(setup.folder.move_file("theirs.md", "in.md"));
    assert!(setup.folder.move_file("mine.md", "out.md"));
    assert!(setup.sync().unwrap().problems.into_keys().eq(["out.md", "theirs.md"]));
    assert!(setup.world.tenant.borrow().files().into_keys().eq(["in.md", "mine.md", "theirs.md"]));
    setup.world.tenant.borrow_mut().identity.may_write = false;
    setup.put("mine.md", "newer");
    setup.sync().unwrap();
    assert_eq!(setup.folder.files()["mine.md"], b"newer");
}

#[test]
fn an_expiry_that_was_set_after_the_download_is_respected() {
    let setup = setup(&["claim"]);
    setup.world.tenant.borrow_mut().ttl_s.insert("claim".to_owned(), 600);
    setup.save("claim", "Will");
    setup.world.tenant.borrow_mut().put("claim", None);
    setup.sync().unwrap();
    let copy = setup.folder.files().into_keys().next().unwrap();
    assert!(copy.starts_with("claim (conflict "), "{copy}");
    setup.assert_both(&[(&copy, "Will")]);
}

#[test]
fn a_reconnect_keeps_the_file_of_a_lost_scroll_that_had_an_expiry() {
    let setup = setup(&["a.md"]);
    let survivor = setup.world.tenant.borrow().clone();
    setup.world.tenant.borrow_mut().ttl_s.insert("year.md".to_owned(), 31_536_000);
    setup.put("year.md", "only copy");
    setup.sync().unwrap();
    setup.world.tenant.replace(survivor);
    setup.world.tenant.borrow_mut().revision = 1_800_000_000_000_000;
    setup.world.tenant.borrow_mut().drop_history();
    setup.reconnect();
    let copy = setup.folder.files().into_keys().next_back().unwrap();
    setup.assert_both(&[("a.md", "a.md"), (&copy, "only copy")]);
}

#[test]
fn a_renamed_file_does_not_take_along_the_folder_that_has_got_its_name() {
    let setup = setup(&["a.md", "d"]);
    assert!(setup.folder.move_file("d", "e") && setup.folder.move_file("a.md", "d/a.md"));
    setup.sync().unwrap();
    setup.assert_both(&[("d/a.md", "a.md"), ("e", "d")]);
}

#[test]
fn a_folder_keeps_its_case_until_its_deleted_files_are_gone() {
    let naming = Naming { ignores_case: true, is_windows: false };
    for source in [None, Some("a.md"), Some("D/a.md")] {
        let setup = Setup::new(naming, &[&["D/old.md"], source.as_slice()].concat());
        setup.world.tenant.borrow_mut().put("D/old.md", None);
        match source {
            Some(from) => setup.world.tenant.borrow_mut().rename(from, "d/a.md").unwrap(),
            None => setup.put("d/a.md", "new"),
        }
        setup.folder.make_immutable(Some("D/old.md"));
        let problems = setup.sync().unwrap().problems;
        setup.folder.make_immutable(None);
        assert_eq!(setup.sync().unwrap().errors(), 0);
        setup.assert_both(&[("d/a.md", source.unwrap_or("new"))]);
        assert_eq!(problems["d/a.md"], Problem::SameButForCase { other: "D".to_owned() });
    }
}

#[test]
fn an_edit_is_not_merged_into_a_scroll_that_was_moved_over_its_own() {
    let setup = setup(&[]);
    for path in ["today.md", "archive.md"] {
        setup.put(path, "hay\n");
    }
    setup.sync().unwrap();
    // Each side gives up one copy, and relies on the other.
    setup.save("today.md", "oats\n");
    setup.world.tenant.borrow_mut().put("today.md", None);
    setup.world.tenant.borrow_mut().rename("archive.md", "today.md").unwrap();
    setup.sync().unwrap();
    let copy = setup.folder.files().into_keys().next().unwrap();
    assert_ne!(copy, "today.md");
    setup.assert_both(&[(&copy, "oats\n"), ("today.md", "hay\n")]);
}

#[test]
fn a_folder_keeps_its_case_until_its_moved_files_are_gone() {
    let setup = Setup::new(Naming { ignores_case: true, is_windows: false }, &["a.md", "d/b.md"]);
    for (from, to) in [("a.md", "D/a.md"), ("d/b.md", "e/b.md")] {
        setup.world.tenant.borrow_mut().rename(from, to).unwrap();
    }
    for _ in 0..2 {
        assert_eq!(setup.sync().unwrap().errors(), 0);
    }
    setup.assert_both(&[("D/a.md", "a.md"), ("e/b.md", "d/b.md")]);
}

#[test]
fn a_new_file_is_no_edit_of_one_that_was_removed_before_a_crash() {
    let mut setup = Setup::new(Naming { ignores_case: true, is_windows: true }, &["a.md"]);
    setup.world.tenant.borrow_mut().rename("a.md", "what?.md").unwrap();
    setup.sync().unwrap();
    // The crash has interrupted the last write of the state.
    let state = setup.folder.read_state().unwrap();
    setup.folder.write_state(&state[..state.len() - 1], false).unwrap();
    setup.save("a.md", "new");
    setup.world.tenant.borrow_mut().rename("what?.md", "b.md").unwrap();
    setup.sync().unwrap();
    setup.assert_both(&[("a.md", "new"), ("b.md", "a.md")]);
}

#[test]
fn an_edited_placeholder_is_not_overwritten() {
    let setup = setup(&["d/a.md", "d/b.md"]);
    setup.world.tenant.borrow_mut().rename("d/", "e/").unwrap();
    setup.put("d/.ranch-placeholder.md", "hay");
    setup.save("d/new.md", "new");
    setup.sync().unwrap();
    let scrolls = setup.world.tenant.borrow().files();
    assert!(scrolls.keys().eq(["d/.ranch-placeholder.md", "e/a.md", "e/b.md", "e/new.md"]));
}
