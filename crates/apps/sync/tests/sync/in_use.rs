//! Files that a program is writing to, and databases with their journals.

use std::fs::File;
use std::rc::Rc;

use ranch_sync::names::Naming;
use ranch_sync::{Options, Problem};

use crate::world::folder::{DiskFolder, Folder as _};
use crate::world::{CLIENT, World};

type DiskWorld = Rc<World<DiskFolder>>;

fn problems(world: &DiskWorld) -> Vec<Problem> {
    world.sync_with(0, Options::default()).unwrap().problems.into_values().collect()
}

fn database(version: u8) -> Vec<u8> {
    let mut contents = b"SQLite format 3\0".to_vec();
    contents.resize(512, version);
    contents
}

#[test]
fn an_open_file_is_uploaded_but_stays_in_place_until_it_is_closed() {
    let changes: [fn(&DiskWorld); 4] = [
        |it| it.write(CLIENT, "log", b"theirs"),
        |it| it.write(CLIENT, "log/inner", b"theirs"),
        |it| _ = it.tenant.borrow_mut().put("log", None),
        |it| it.tenant.borrow_mut().rename("log", "moved").unwrap(),
    ];
    for change in changes {
        let world = World::<DiskFolder>::new(0, Naming::default());
        let folder = &world.machines[0].folder;
        world.write(0, "log", b"mine");
        folder.keep_open(Some("log"));
        assert_eq!(problems(&world), []);
        let before = world.tenant.borrow().files();
        change(&world);
        assert_eq!((&problems(&world)[0], &folder.files()), (&Problem::InUse, &before));

        folder.keep_open(None);
        let _reader = File::open(folder.path().join("log")).unwrap();
        assert!(!problems(&world).contains(&Problem::InUse));
        assert_ne!(folder.files(), before);
    }
}

#[test]
fn a_database_crosses_only_while_it_is_closed_and_complete() {
    for (name, log) in [("memory.db", "memory.db-wal"), ("History", "History-journal")] {
        let world = World::<DiskFolder>::new(0, Naming::default());
        let folder = &world.machines[0].folder;
        world.write(0, name, &database(1));
        world.write(0, log, b"commits");
        folder.keep_open(Some(name));
        assert_eq!(problems(&world), [const { Problem::DatabaseInUse }; 2]);
        folder.keep_open(None);
        let found = problems(&world);
        assert!(world.tenant.borrow().files().is_empty(), "half a database was uploaded");
        assert_eq!(found, [const { Problem::UnfinishedDatabase }; 2]);

        world.write(0, log, b"");
        assert_eq!(problems(&world), [Problem::Journal]);
        assert!(world.tenant.borrow().files().into_keys().eq([name]));

        // Release 0.5.0 uploads journals.
        world.write(CLIENT, log, b"other commits");
        world.write(CLIENT, name, &database(2));
        for (who, machine) in world.machines.iter().enumerate() {
            assert_eq!(world.sync_with(who, Options::default()).unwrap().errors(), 0);
            let files = machine.folder.files();
            assert!(files[name] == database(2) && files.get(log).is_none_or(Vec::is_empty));
        }
    }
}

#[test]
fn a_note_may_be_named_like_a_journal() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    for path in ["work", "work-journal", "travel-journal"] {
        world.write(CLIENT, path, &[b'x'; 512]);
    }
    assert_eq!((problems(&world), world.machines[0].folder.files().len()), (vec![], 3));
}
