//! Large files: they hold up no note, resume, fail alone, and are not transferred for a rename.

use std::rc::Rc;

use ranch_sync::names::{self, Naming};
use ranch_sync::{Options, Problem};

use crate::world::folder::{DiskFolder, Folder as _};
use crate::world::{CLIENT, Chances, MemoryFolder, Syncable, World};

const SIZE: usize = 1_000;

fn world<F: Syncable>() -> Rc<World<F>> {
    World::new(0, Naming::default())
}

fn take_transferred<F: Syncable>(world: &World<F>) -> usize {
    std::mem::take(&mut world.tenant.borrow_mut().transferred)
}

fn paths<F: Syncable>(world: &World<F>) -> [Vec<String>; 2] {
    [world.machines[0].folder.files(), world.tenant.borrow().files()]
        .map(|files| files.into_keys().collect())
}

#[test]
fn notes_pass_large_files_in_both_directions() {
    let world = world::<MemoryFolder>();
    world.write(0, "a.mp4", &[1; SIZE]);
    world.write(CLIENT, "b.mp4", &[2; SIZE]);
    world.sync_promptly(0, 3).unwrap();
    world.write(0, "mine.md", b"mine");
    world.write(CLIENT, "theirs.md", b"theirs");
    world.sync_promptly(0, 0).unwrap();
    assert_eq!(
        paths(&world),
        [["a.mp4", "mine.md", "theirs.md"], ["b.mp4", "mine.md", "theirs.md"]]
    );
    world.sync_promptly(0, 4).unwrap();
    assert_eq!(world.machines[0].folder.files(), world.tenant.borrow().files());
    assert_eq!(take_transferred(&world), 2 * SIZE + "minetheirs".len());
}

#[test]
fn a_new_process_continues_the_transfers_even_of_a_moved_scroll() {
    let world = world::<DiskFolder>();
    world.write(0, "a.mp4", &[1; SIZE]);
    world.write(CLIENT, "b.mp4", &[2; SIZE]);
    world.sync_promptly(0, 4).unwrap();
    assert_eq!(take_transferred(&world), SIZE);
    world.tenant.borrow_mut().rename("b.mp4", "c.mp4").unwrap();
    world.sync_with(0, Options::default()).unwrap();
    assert_eq!(take_transferred(&world), SIZE);
    assert_eq!(world.machines[0].folder.files(), world.tenant.borrow().files());
    assert!(!world.machines[0].folder.path().join(".ranch-sync/downloads").exists());
}

#[test]
fn the_upload_of_a_changed_file_is_abandoned() {
    let world = world::<MemoryFolder>();
    world.write(0, "a.mp4", &[1; SIZE]);
    world.sync_promptly(0, 4).unwrap();
    assert_eq!(world.tenant.borrow().uploads.len(), 1);
    world.write(0, "a.mp4", &[2; SIZE]);
    world.sync_with(0, Options::default()).unwrap();
    assert_eq!(world.tenant.borrow().files()["a.mp4"], [2; SIZE]);
    assert!(world.tenant.borrow().uploads.is_empty());
}

#[test]
fn a_download_ends_although_its_scroll_keeps_changing() {
    let world = world::<MemoryFolder>();
    for version in 1..=6 {
        world.write(CLIENT, "a.log", &[version; SIZE]);
        world.sync_promptly(0, 1).unwrap();
    }
    world.sync_promptly(0, 1).unwrap();
    assert_eq!(world.machines[0].folder.files()["a.log"], [1; SIZE]);
    world.sync(0).unwrap();
    assert_eq!(world.machines[0].folder.files()["a.log"], [6; SIZE]);
}

#[test]
fn a_transfer_that_breaks_fails_alone() {
    let has_failed_alone = |seed| {
        let world = World::<MemoryFolder>::new(seed, Naming::default());
        world.write(0, "a.mp4", &[1; SIZE]);
        world.write(0, "b.mp4", &[2; SIZE]);
        world.chances.set(Chances { error: 30, ..Chances::default() });
        let problem = world.sync(0).ok().and_then(|mut outcome| outcome.problems.remove("a.mp4"));
        matches!(problem, Some(Problem::Interrupted { .. })) && paths(&world)[1] == ["b.mp4"]
    };
    assert!((0..200).any(has_failed_alone));
}

#[test]
fn a_rename_transfers_no_contents_on_either_side() {
    let world = world::<MemoryFolder>();
    let files = [("a.md", 10), ("b.png", 30), ("c.mp4", SIZE)];
    for (name, size) in files {
        world.write(0, &format!("old/{name}"), &vec![b'x'; size]);
    }
    for who in [0, 1] {
        world.sync_with(who, Options::default()).unwrap();
    }
    take_transferred(&world);
    for (name, _) in files {
        assert!(world.machines[0].folder.move_file(&format!("old/{name}"), &format!("new/{name}")));
    }
    for who in [0, 1] {
        world.sync_with(who, Options::default()).unwrap();
    }
    assert_eq!(take_transferred(&world), 0);
    assert_eq!(world.machines[1].folder.files(), world.machines[0].folder.files());
}

#[test]
fn files_that_do_not_fit_in_memory_are_replaced_searched_and_kept_in_a_conflict() {
    let world = world::<DiskFolder>();
    let version = |end: &str| [&vec![0xf0; 4 << 20][..], end.as_bytes()].concat();
    world.write(CLIENT, "a.bin", &version("1"));
    world.sync(0).unwrap();
    world.write(0, "a.bin", &version("mine"));
    world.write(CLIENT, "a.bin", &version("theirs"));
    world.write(0, "key.bin", &version(&format!("pmb-v1-{}", "5a".repeat(20))));
    assert!(matches!(world.sync(0).unwrap().problems["key.bin"], Problem::Secret(_)));
    let mut scrolls = world.tenant.borrow().files();
    assert!(scrolls.remove("a.bin") == Some(version("theirs")));
    let (copy, contents) = scrolls.pop_first().unwrap();
    assert!(names::is_conflict_copy(&copy) && contents == version("mine") && scrolls.is_empty());
    assert!(world.machines[0].folder.files()["a.bin"] == version("theirs"));
}
