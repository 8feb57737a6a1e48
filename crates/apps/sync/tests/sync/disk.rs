//! The folder on a disk: links, names, timestamps, and edits at the moment of a replacement.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ranch_sync::local::{Failure, FileWrite, Scan, Stat};
use ranch_sync::remote::Attributes;
use ranch_sync::trees::Digest;
use ranch_sync::{Disk, Ignore, Local as _, Problem, Selection, SyncError};

use crate::world::folder::{DiskFolder, Folder as _};

fn open() -> (DiskFolder, Disk) {
    let folder = DiskFolder::new();
    let disk = Disk::open(folder.path()).unwrap();
    (folder, disk)
}

fn scan(disk: &mut Disk) -> Scan {
    let ignore = Ignore::parse(b"", disk.naming()).unwrap();
    disk.scan(&Selection::ALL, &ignore, &<_>::default()).unwrap()
}

fn write(disk: &mut Disk, path: &str, text: &str, old: Option<&str>) -> Result<Stat, Failure> {
    let replaces = old.map(|old| Digest::of(old.as_bytes()));
    let (contents, attributes) = (Bytes::from(text.to_owned()).into(), Attributes::default());
    disk.write(&[FileWrite { path, contents, attributes, replaces, is_private: false }]).remove(0)
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn nothing_outside_of_the_folder_is_read_or_written() {
    let ((folder, mut disk), outside) = (open(), DiskFolder::new());
    outside.save("secret", b"old", true);
    symlink(outside.path(), folder.path().join("dir")).unwrap();
    symlink(outside.path().join("secret"), folder.path().join("file")).unwrap();
    folder.save("a", b"a", true);
    for path in ["dir/secret", "file", "../secret", ".ranch-sync/state"] {
        assert!(disk.read(path, 100).is_err(), "{path}");
        assert!(write(&mut disk, path, "new", Some("old")).is_err(), "{path}");
        assert!(write(&mut disk, path, "new", None).is_err(), "{path}");
        assert!(disk.remove(path, Digest::of(b"old")).is_err(), "{path}");
        assert!(disk.rename("a", path).is_err(), "{path}");
    }
    assert!(write(&mut disk, "dir/deep/new", "new", None).is_err());
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
    assert_eq!(text(&folder.path().join("file")), "old");
    let skipped = scan(&mut disk).skipped;
    assert!(skipped.len() == 2 && skipped.iter().all(|(_, problem)| *problem == Problem::Link));
    let linked = DiskFolder::new();
    symlink(outside.path(), linked.path().join(".ranch-sync")).unwrap();
    assert!(Disk::open(linked.path()).is_err());
}

#[test]
fn a_stamp_never_hides_an_edit() {
    let (folder, mut disk) = open();
    for round in 0..300 {
        let name = format!("{round}");
        let written = write(&mut disk, &name, "aaa", None).unwrap();
        assert_eq!(
            scan(&mut disk).files,
            [(name.clone(), written)],
            "a download is not read again"
        );
        folder.save(&name, b"bbb", true);
        assert_ne!(scan(&mut disk).files[0].1.stamp, written.stamp);
        let (read, _) = disk.read(&name, 3).unwrap();
        // As `rsync --times --inplace` does.
        let file = File::options().write(true).open(folder.path().join(&name)).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        folder.save(&name, b"ccc", true);
        file.set_modified(modified).unwrap();
        assert_ne!(scan(&mut disk).files[0].1.stamp, read.stamp);
        folder.delete(&name);
    }
}

#[test]
fn removed_and_replaced_files_go_to_the_trash() {
    let (folder, mut disk) = open();
    let trash = folder.path().join(".ranch-sync/trash");
    let (today, old_day) = (trash.join(disk.today()), trash.join("2020-01-01"));
    for version in ["first", "second"] {
        folder.save("d/a.md", version.as_bytes(), true);
        assert_eq!(disk.remove("d/a.md", Digest::of(b"other")), Err(Failure::Changed));
        disk.remove("d/a.md", Digest::of(version.as_bytes())).unwrap();
    }
    assert!(disk.has_folder("d"));
    disk.remove_folder("d");
    assert!(!folder.path().join("d").exists());
    folder.save("run.sh", b"old", true);
    let script = folder.path().join("run.sh");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).unwrap();
    for (old, new) in [("old", "new"), ("new", "newer"), ("newer", "newest")] {
        write(&mut disk, "run.sh", new, Some(old)).unwrap();
    }
    assert_eq!(script.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    fs::create_dir_all(old_day.join("removed")).unwrap();
    disk.clean_up(0, std::collections::HashSet::new);
    assert!(!old_day.exists());
    let kept = ["removed/d/a.md", "removed-2/d/a.md", "replaced/run.sh", "replaced-last/run.sh"]
        .map(|it| text(&today.join(it)));
    assert_eq!(kept, ["first", "second", "old", "newer"]);
}

/// An editor saves by renaming, as fast as it can, while the sync replaces and removes the file.
#[test]
fn an_edit_at_the_moment_of_a_replacement_survives() {
    let (folder, mut disk) = open();
    for round in 0..1_000 {
        folder.save("a.md", b"old", true);
        let is_started = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                is_started.store(true, Ordering::SeqCst);
                (0..round * 8).for_each(|_| std::hint::spin_loop());
                folder.save("a.md", b"edit", false);
            });
            while !is_started.load(Ordering::SeqCst) {
                std::thread::yield_now();
            }
            let _ = match round % 2 {
                0 => write(&mut disk, "a.md", "new", Some("old")).map(drop),
                _ => disk.remove("a.md", Digest::of(b"old")),
            };
        });
        let files = folder.files();
        assert!(files.values().any(|contents| contents == b"edit"), "round {round}: {files:?}");
        for path in files.keys() {
            folder.delete(path);
        }
    }
}

#[test]
fn a_file_that_is_opened_at_the_last_moment_stays() {
    let (folder, mut disk) = open();
    folder.save("a.md", b"old", true);
    folder.keep_open(Some("a.md"));
    assert_eq!(write(&mut disk, "a.md", "new", Some("old")), Err(Failure::Changed));
    scan(&mut disk);
    assert_eq!(disk.remove("a.md", Digest::of(b"old")), Err(Failure::Changed));
    assert!(disk.being_written(&["a.md"]).contains("a.md") && folder.files().len() == 1);
}

#[test]
fn a_file_that_a_crash_has_left_in_staging_is_put_back() {
    for (displaced, has_replacement) in [("edit", false), ("edit", true), ("old", false)] {
        let (folder, mut disk) = open();
        folder.save("a.md", b"old", true);
        write(&mut disk, "a.md", "new", Some("old")).unwrap();
        drop(disk);
        // The note of this replacement is still there.
        fs::write(folder.path().join(".ranch-sync/staging/displaced"), displaced).unwrap();
        if !has_replacement {
            folder.delete("a.md");
        }
        Disk::open(folder.path()).unwrap();
        let (path, contents) = folder.files().pop_first().unwrap();
        assert_eq!((path == "a.md", contents), (!has_replacement, displaced.into()));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn files_keep_the_unicode_form_of_their_names() {
    let (folder, mut disk) = open();
    folder.save("cafe\u{301}/a\u{308}.md", b"old", true);
    assert_eq!(scan(&mut disk).files[0].0, "café/ä.md");
    write(&mut disk, "café/ä.md", "new", Some("old")).unwrap();
    write(&mut disk, "café/b.md", "b", None).unwrap();
    assert!(folder.files().into_keys().eq(["cafe\u{301}/a\u{308}.md", "cafe\u{301}/b.md"]));
    folder.save("café/c.md", b"c", true);
    assert_eq!(scan(&mut disk).skipped, [("café".to_owned(), Problem::TwoSpellings)]);
}

#[test]
fn one_sync_runs_at_a_time_and_notices_that_its_folder_is_replaced() {
    let (folder, mut disk) = open();
    assert!(matches!(Disk::open(folder.path()), Err(SyncError::Busy { .. })));
    fs::remove_dir_all(folder.path()).and_then(|()| fs::create_dir(folder.path())).unwrap();
    assert!(matches!(disk.read_ignore_file(), Err(SyncError::FolderGone { .. })));
}

#[test]
fn bases_survive_a_torn_write_and_a_compaction() {
    let (folder, mut disk) = open();
    let texts: Vec<_> = (0..20).map(|byte| vec![byte; 1 << 20]).collect();
    for text in &texts {
        disk.keep_base(Digest::of(text), text);
    }
    drop(disk);
    let file = folder.path().join(".ranch-sync/bases");
    File::options().write(true).open(&file).unwrap().set_len(39 << 19).unwrap();
    let mut disk = Disk::open(folder.path()).unwrap();
    disk.keep_base(Digest::of(b"last"), b"last");
    disk.clean_up(1 << 20, || [Digest::of(&texts[3]), Digest::of(b"last")].into());
    assert!(file.metadata().unwrap().len() < 2 << 20);
    assert_eq!(disk.base(Digest::of(&texts[3])).as_ref(), Some(&texts[3]));
    assert_eq!(disk.base(Digest::of(b"last")).unwrap(), b"last");
}
