//! A state that turns up in a copy of its folder, as a tool such as iCloud delivers it.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{Setup, files, read};
use crate::support::save;

/// Copies the contents of a folder with their times and modes, and replaces existing files.
fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status().unwrap().success());
}

#[tokio::test]
async fn a_state_that_arrives_before_its_files_destroys_nothing() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    for path in ["edited.md", "merged.md", "same.md", "diary.md"] {
        save(a, path, format!("{path}\ntwo\nthree\n"));
    }
    save(a, ".ranchignore", "diary.md\n");
    setup.sync(a).await;
    copy(a, b);
    assert_eq!(setup.sync(b).await, [""; 0]);

    save(a, "new.md", "an idea");
    save(a, "edited.md", "an hour of work");
    setup.sync(a).await;
    copy(&a.join(".ranch-sync"), &b.join(".ranch-sync"));
    fs::remove_file(b.join(".ranchignore")).unwrap();
    let planned = setup.sync_with(b, "--dry-run").await.join("\n");
    assert!(planned.contains("download new.md") && !planned.contains("delete"), "{planned}");
    setup.sync(b).await;
    assert_eq!([read(b, "new.md"), read(b, "edited.md")], ["an idea", "an hour of work"]);
    assert_eq!(setup.run("read notes/edited.md").await, "an hour of work");
    let copies = files(b).into_iter().filter(|(path, _)| path.contains("(conflict"));
    assert!(copies.map(|(_, text)| text).eq([b"edited.md\ntwo\nthree\n"]));
    assert!(!setup.run("list").await.contains("diary"));

    // The copy is now a synced folder like any other, and has the merge bases.
    save(a, "merged.md", "one\ntwo\nthree\n");
    setup.sync(a).await;
    save(b, "merged.md", "merged.md\ntwo\n3\n");
    fs::remove_file(b.join("same.md")).unwrap();
    let expected = ["delete there same.md", "merge merged.md", "upload merged.md"];
    assert_eq!(setup.sync(b).await, expected);
}

#[tokio::test]
async fn a_moved_folder_is_no_copy() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    for path in ["deleted.md", "edited.md"] {
        save(a, path, path);
    }
    setup.sync(a).await;
    let moved = b.join("vault");
    fs::rename(a, &moved).and_then(|()| fs::remove_file(moved.join("deleted.md"))).unwrap();
    save(&moved, "edited.md", "edited");
    assert_eq!(setup.sync(&moved).await, ["delete there deleted.md", "upload edited.md"]);
}
