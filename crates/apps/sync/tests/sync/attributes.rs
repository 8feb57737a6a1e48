//! Times of modification and executable bits.

use std::rc::Rc;

use ranch_sync::names::Naming;
use ranch_sync::remote::Attributes;
use ranch_sync::{Options, Outcome, Problem};

use crate::world::folder::{DiskFolder, Folder as _};
use crate::world::{CLIENT, World};

const OLD_SCRIPT: Attributes =
    Attributes { mtime_ms: Some(1_550_000_000_123), executable: Some(true) };

fn world() -> Rc<World<DiskFolder>> {
    World::new(0, Naming::default())
}

/// Syncs the first folder and then the second, whose outcome it returns.
fn sync_both(world: &Rc<World<DiskFolder>>) -> Outcome {
    let [_, second] = [0, 1].map(|who| world.sync_with(who, Options::default()).unwrap());
    second
}

fn bits(world: &World<DiskFolder>, path: &str) -> [bool; 2] {
    world.machines.each_ref().map(|it| it.folder.attributes(path).executable.unwrap())
}

fn set_bit(world: &World<DiskFolder>, who: usize, path: &str, is_set: bool) {
    let attributes = Attributes { mtime_ms: None, executable: Some(is_set) };
    world.machines[who].folder.set_attributes(path, attributes);
}

#[test]
fn small_and_large_files_arrive_with_their_attributes() {
    let world = world();
    let [first, second] = world.machines.each_ref().map(|machine| &machine.folder);
    for (path, size) in [("small.sh", 5), ("large.sh", 500)] {
        world.write(0, path, &vec![b'#'; size]);
        first.set_attributes(path, OLD_SCRIPT);
        sync_both(&world);
        assert_eq!(second.attributes(path), OLD_SCRIPT);
        set_bit(&world, 0, path, false);
        sync_both(&world);
        assert_eq!(second.attributes(path), Attributes { executable: Some(false), ..OLD_SCRIPT });
    }
}

#[test]
fn a_new_time_alone_is_no_change_and_a_merge_has_the_present_time() {
    let world = world();
    let [first, second] = world.machines.each_ref().map(|machine| &machine.folder);
    let old = Attributes { executable: None, ..OLD_SCRIPT };
    world.write(0, "a.md", b"a\nb\n");
    sync_both(&world);
    first.set_attributes("a.md", old);
    sync_both(&world);
    assert_eq!(world.tenant.borrow().revision, 1);
    world.write(0, "a.md", b"A\nb\n");
    first.set_attributes("a.md", old);
    world.write(1, "a.md", b"a\nB\n");
    sync_both(&world);
    assert_eq!(second.files()["a.md"], b"A\nB\n");
    assert!(second.attributes("a.md").mtime_ms > old.mtime_ms);
}

#[test]
fn a_new_bit_and_an_edit_on_the_other_side_are_both_kept() {
    for (who_sets, who_edits) in [(0, 1), (1, 0)] {
        let world = world();
        world.write(0, "run.sh", b"old");
        sync_both(&world);
        set_bit(&world, who_sets, "run.sh", true);
        world.write(who_edits, "run.sh", b"new");
        for _ in 0..2 {
            sync_both(&world);
        }
        assert_eq!(bits(&world, "run.sh"), [true; 2]);
        assert_eq!(world.machines[who_sets].folder.files()["run.sh"], b"new");
    }
}

#[test]
fn files_that_were_synced_without_their_bits_keep_them_and_are_not_uploaded_again() {
    let world = world();
    world.tenant.borrow_mut().put("run.sh", Some(b"old"));
    world.write(0, "run.sh", b"old");
    set_bit(&world, 0, "run.sh", true);
    for _ in 0..2 {
        sync_both(&world);
    }
    assert_eq!(world.tenant.borrow().revision, 1);
    world.write(1, "run.sh", b"theirs");
    for _ in 0..2 {
        sync_both(&world);
    }
    assert_eq!(bits(&world, "run.sh"), [true, false]);
    world.write(0, "run.sh", b"mine");
    sync_both(&world);
    assert_eq!(bits(&world, "run.sh"), [true; 2]);
}

#[test]
fn a_file_becomes_executable_only_with_consent_where_editors_start_it() {
    let world = world();
    for path in ["gradlew", "app/node_modules/x/cli.js", "env/bin/python3", ".tools/format"] {
        world.tenant.borrow_mut().put_with(path, Some(b"#!"), OLD_SCRIPT);
        let Problem::Program { rule } = &sync_both(&world).problems[path] else { panic!("{path}") };
        world.write(CLIENT, path, b"#!/bin/sh");
        world.write(1, ".ranchignore", rule.as_bytes());
        sync_both(&world);
        assert_eq!(bits(&world, path), [false, true], "{path}");
        world.write(0, path, b"an edit");
        sync_both(&world);
        assert!(world.tenant.borrow().is_executable(path));
    }
}

#[test]
fn neither_a_move_nor_a_write_puts_a_program_where_editors_start_it() {
    let world = world();
    world.write(0, "mvnw", b"mine");
    set_bit(&world, 0, "mvnw", true);
    world.tenant.borrow_mut().put_with("run.sh", Some(b"theirs"), OLD_SCRIPT);
    sync_both(&world);
    world.tenant.borrow_mut().rename("run.sh", "gradlew").unwrap();
    world.write(CLIENT, "mvnw", b"theirs");
    sync_both(&world);
    assert_eq!(bits(&world, "gradlew"), [false; 2]);
    assert_eq!(world.machines[0].folder.files()["mvnw"], b"mine");
}
