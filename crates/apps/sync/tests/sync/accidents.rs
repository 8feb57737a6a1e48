//! Mass changes that must not spread, folders without a state, and restored tenants.

use std::fs::File;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use ranch_sync::names::{self, Naming};
use ranch_sync::{Asked, Damage, Deletions, Options, Overwrites, Side, SyncError};

use crate::world::folder::{DiskFolder, Files, Folder as _};
use crate::world::{CLIENT, MemoryFolder, Syncable, World};

const NOTES: usize = 40;

fn path(number: usize) -> String {
    format!("{number:02}.md")
}

/// Writes a version of the first `count` notes.
fn write_notes<F: Syncable>(world: &World<F>, who: usize, count: usize, version: &str) {
    for number in 0..count {
        world.write(who, &path(number), format!("{version} of note {number}\n").as_bytes());
    }
}

/// The first folder has synced two versions of each note, and the second folder only the last.
fn vault<F: Syncable>() -> Rc<World<F>> {
    let world = World::<F>::new(0, Naming::default());
    for version in ["first", "second"] {
        write_notes(&world, 0, NOTES, version);
        world.sync_with(0, Options::default()).unwrap();
    }
    world.sync_with(1, Options::default()).unwrap();
    world
}

fn both_sides<F: Syncable>(world: &World<F>, who: usize) -> [Files; 2] {
    [world.machines[who].folder.files(), world.tenant.borrow().files()]
}

/// Asserts that a sync stops before it changes anything, and returns why.
#[track_caller]
fn stop<F: Syncable>(world: &Rc<World<F>>, who: usize) -> Overwrites {
    let before = both_sides(world, who);
    let result = world.sync_with(who, Options::default());
    let Err(SyncError::ManyOverwrites(overwrites)) = result else { panic!("{result:?}") };
    assert_eq!(both_sides(world, who), before);
    overwrites
}

fn decide<F: Syncable>(world: &Rc<World<F>>, who: usize, deletions: Deletions) {
    world.sync_with(who, Options { deletions, ..Options::default() }).unwrap();
}

#[test]
fn mass_damage_on_either_side_waits_for_a_decision() {
    let kinds = [Damage::Emptied, Damage::Zeroed, Damage::Unreadable, Damage::SetBack];
    for (damage, who) in kinds.into_iter().flat_map(|it| [(it, 0), (it, CLIENT)]) {
        for choice in [Deletions::Undo, Deletions::Allow] {
            let world = vault::<MemoryFolder>();
            world.tenant.borrow_mut().drop_history();
            write_notes(&world, who, NOTES, "third");
            let [good, _] = both_sides(&world, 1);
            for number in 0..11 {
                let first = format!("first of note {number}\n");
                world.write_damage(who, &path(number), damage, first.as_bytes());
            }
            let mut wanted = both_sides(&world, 0)[usize::from(who == CLIENT)].clone();
            let found = stop(&world, 0);
            let side = if who == CLIENT { Side::Local } else { Side::Remote };
            assert_eq!(
                (found.side, found.count, found.total, found.damage),
                (side, 11, 40, damage)
            );
            decide(&world, 0, choice);
            if choice == Deletions::Undo {
                wanted.extend(good.into_iter().take(11));
            }
            assert_eq!(both_sides(&world, 0), [wanted.clone(), wanted], "{damage:?} {choice:?}");
        }
    }
}

#[test]
fn a_watch_holds_a_mass_deletion_until_it_gets_an_answer() {
    for (choice, kept) in [(Deletions::Undo, NOTES), (Deletions::Allow, NOTES - 11)] {
        let world = vault::<MemoryFolder>();
        for number in 0..11 {
            world.tenant.borrow_mut().put(&path(number), None);
        }
        // Neither new notes, nor a pause, nor a restart is an answer.
        for round in 1..=3 {
            (0..20).for_each(|it| world.write(0, &format!("{round}/{it}.md"), b"new"));
            let outcome = world.sync_promptly(0, 0).unwrap();
            let sizes = both_sides(&world, 0).map(|side| side.len() - 20 * round);
            assert_eq!(sizes, [NOTES, NOTES - 11], "the deletion is no longer held");
            assert_eq!(
                (outcome.questions.len(), outcome.held(), outcome.is_settled),
                (1, 11, true)
            );
            world.machines[0].folder.wait(Duration::from_hours(2));
            world.stop(0);
        }
        assert!(world.sync_with(0, Options::default()).unwrap_err().needs_decision());
        decide(&world, 0, choice);
        assert_eq!(both_sides(&world, 0).map(|side| side.len() - 60), [kept; 2]);
    }
}

#[test]
fn an_answer_covers_only_its_question() {
    for (answer, kept) in [(Deletions::Allow, NOTES - 11), (Deletions::Undo, NOTES)] {
        for later in [0, CLIENT] {
            let world = vault::<MemoryFolder>();
            (0..11).for_each(|number| world.machines[0].folder.delete(&path(number)));
            let asked = Asked::of(&[world.sync_with(0, Options::default()).unwrap_err()]);
            for number in 20..32 {
                if later == CLIENT {
                    world.tenant.borrow_mut().put(&path(number), None);
                } else {
                    world.machines[0].folder.delete(&path(number));
                }
            }
            let result =
                world.sync_with(0, Options { deletions: answer, asked, ..Options::default() });
            let is_asked = matches!(result, Err(SyncError::ManyDeletions { count: 12, .. }));
            assert!(is_asked, "the answer covers another question: {result:?}");
            let sizes = if later == CLIENT { [kept, kept - 12] } else { [kept - 12, kept] };
            assert_eq!(both_sides(&world, 0).map(|side| side.len()), sizes);
        }
    }
}

#[test]
fn a_revert_is_no_damage() {
    for key in ["", "another"] {
        let world = vault::<MemoryFolder>();
        world.tenant.borrow_mut().reverting_key = Some(key.to_owned());
        write_notes(&world, CLIENT, 15, "first");
        for number in 15..30 {
            world.tenant.borrow_mut().put(&path(number), None);
        }
        world.tenant.borrow_mut().reverting_key = None;
        if !key.is_empty() {
            for _ in 0..2 {
                let result = world.sync_with(0, Options::default());
                assert!(matches!(result, Err(SyncError::ManyReverts { count: 30, .. })));
            }
            decide(&world, 0, Deletions::Allow);
        }
        decide(&world, 0, Deletions::Guard);
        // The revert does not count towards the next mass change.
        world.tenant.borrow_mut().put(&path(0), None);
        decide(&world, 0, Deletions::Guard);
        let [files, scrolls] = both_sides(&world, 0);
        assert_eq!((files.len(), files), (24, scrolls));
    }
}

#[test]
fn held_damage_is_read_once_and_a_repair_ends_the_question() {
    let world = vault::<MemoryFolder>();
    write_notes(&world, CLIENT, 15, "first");
    assert_eq!(world.sync_promptly(0, 0).unwrap().held(), 15);
    let before = world.tenant.borrow().transferred;
    world.write(CLIENT, &path(20), b"edited");
    assert_eq!(world.sync_promptly(0, 0).unwrap().held(), 15);
    assert_eq!(world.machines[0].folder.files()[&path(20)], b"edited");
    assert!(world.tenant.borrow().transferred - before <= 2 * "edited".len());

    write_notes(&world, CLIENT, 15, "second");
    assert_eq!(world.sync_promptly(0, 0).unwrap().held(), 0);
    world.tenant.borrow_mut().put(&path(0), None);
    assert_eq!(world.sync_promptly(0, 0).unwrap().files, NOTES - 1);
}

#[test]
fn mass_edits_and_repairs_pass() {
    let world = vault::<MemoryFolder>();
    let write_all = |contents: &[u8]| {
        for number in 0..NOTES {
            world.write(0, &path(number), contents);
        }
    };
    for contents in [&b"short"[..], b"Latin-1: gr\xfcn\n", b"\xff\xfea\0", b"\x89PNG\0\x01"] {
        write_all(contents);
        for who in [0, 1] {
            decide(&world, who, Deletions::Guard);
        }
    }
    write_all(b"\x9c\x01\xf3\x02");
    assert_eq!(stop(&world, 0).damage, Damage::Unreadable);
    for who in [0, 1] {
        decide(&world, who, Deletions::Allow);
    }
    write_notes(&world, 0, NOTES, "second");
    for who in [0, 1] {
        decide(&world, who, Deletions::Guard);
    }
    assert_eq!(world.machines[1].folder.files()["00.md"], b"second of note 0\n");
}

#[test]
fn the_history_shows_versions_that_a_folder_has_never_seen() {
    for who in [1, CLIENT] {
        let world = vault::<MemoryFolder>();
        write_notes(&world, who, NOTES, "first");
        assert_eq!(stop(&world, 1).count, NOTES);
    }
}

#[test]
fn a_backup_from_before_the_first_sync_shows_by_its_times() {
    let world = vault::<DiskFolder>();
    write_notes(&world, 0, NOTES, "draft");
    for number in 0..NOTES {
        let file =
            File::options().write(true).open(world.machines[0].folder.path().join(path(number)));
        file.unwrap().set_modified(SystemTime::now() - Duration::from_hours(24)).unwrap();
    }
    assert_eq!(stop(&world, 0).damage, Damage::SetBack);
}

#[test]
fn slow_damage_and_deletions_count_together_but_each_file_only_once() {
    let world = vault::<MemoryFolder>();
    for version in ["first", "second"].repeat(15) {
        write_notes(&world, 0, 1, version);
        decide(&world, 0, Deletions::Guard);
    }
    for number in 1..=8 {
        world.write(0, &path(number), b"");
        decide(&world, 0, Deletions::Guard);
    }
    world.write(0, &path(9), b"");
    for number in [10, 11] {
        world.machines[0].folder.delete(&path(number));
    }
    let found = stop(&world, 0);
    assert_eq!((found.count, found.deleted, found.recent), (3, 2, 8));
    world.machines[0].folder.wait(Duration::from_hours(1));
    decide(&world, 0, Deletions::Guard);
}

#[test]
fn a_prefix_is_not_guessed_if_both_sides_have_contents() {
    let guessed = || Options { is_prefix_guessed: true, ..Options::default() };
    let world = World::<MemoryFolder>::new(0, Naming::default());
    for (who, path) in [(0, "d/a.md"), (CLIENT, "vault/d/a.md"), (CLIENT, "payroll.md")] {
        world.write(who, path, b"text");
    }
    let before = both_sides(&world, 0);
    for _ in 0..2 {
        let result = world.sync_with(0, guessed());
        assert!(
            matches!(result, Err(SyncError::UnknownPrefix { likely: Some(it) }) if it == "vault/")
        );
    }
    assert_eq!(both_sides(&world, 0), before);
    for _ in 0..2 {
        assert_eq!(world.sync_with(1, guessed()).unwrap().files, 2);
    }
}

/// Restores a backup of `v1` after the first folder has synced `versions[0]`, and the second folder
/// the later `versions[1]`. Returns the text that keeps the name, and those of the conflict copies.
fn reconnect(order: [usize; 2], versions: [&str; 2], edits: [Option<&str>; 2]) -> Vec<String> {
    let world = World::<MemoryFolder>::new(0, Naming::default());
    world.write(CLIENT, "a.md", b"v1");
    let mut backup = world.tenant.borrow().clone();
    for (who, version) in versions.into_iter().enumerate() {
        if world.tenant.borrow().files()["a.md"] != version.as_bytes() {
            world.write(CLIENT, "a.md", version.as_bytes());
        }
        decide(&world, who, Deletions::Guard);
        if let Some(edit) = edits[who] {
            world.write(who, "a.md", edit.as_bytes());
        }
    }
    backup.revision = 1_800_000_000_000_000;
    backup.drop_history();
    world.tenant.replace(backup);
    for who in order.repeat(2) {
        let options = Options { reconnect: true, is_prefix_guessed: true, ..Options::default() };
        world.sync_with(who, options).unwrap();
    }
    let [mut files, scrolls] = both_sides(&world, 0);
    assert_eq!([&files, &world.machines[1].folder.files()], [&scrolls; 2]);
    let note = files.remove("a.md");
    assert!(files.keys().all(|path| names::is_conflict_copy(path)), "{files:?}");
    note.into_iter().chain(files.into_values()).map(|it| String::from_utf8(it).unwrap()).collect()
}

#[test]
fn after_a_restore_the_newest_text_keeps_the_name_in_any_order() {
    for (versions, edits, texts) in [
        (["v2", "v3"], [None, None], &["v3"][..]),
        (["v1", "v3"], [None, None], &["v3"]),
        (["v2", "v3"], [Some("mine"), None], &["v3", "mine"]),
        (["v1", "v3"], [Some("mine"), None], &["v3", "mine"]),
        (["v2", "v3"], [None, Some("mine")], &["mine"]),
        (["v2", "v2"], [Some("mine"), None], &["mine"]),
        (["v2", "v3"], [Some("old"), Some("new")], &["new", "old"]),
    ] {
        for order in [[0, 1], [1, 0]] {
            assert_eq!(
                reconnect(order, versions, edits),
                texts,
                "{order:?} {versions:?} {edits:?}"
            );
        }
    }
    let [one, other] = [[0, 1], [1, 0]].map(|it| reconnect(it, ["v2"; 2], [Some("a"), Some("b")]));
    assert_eq!((one.len(), &one), (2, &other));
}
