//! R20 and R29: a mistyped rule holds back what it means, and a valid one keeps git's meaning.

use std::rc::Rc;

use ranch_sync::names::Naming;
use ranch_sync::{ImportRules, Options};

use crate::protection::suggested;
use crate::world::World;
use crate::world::folder::{DiskFolder, Folder as _};
use crate::world::git::git;

/// Rules, the files that they keep back, and the files that are uploaded. The explorer's tests use
/// the same examples.
type Example = (String, Vec<String>, Vec<String>);

#[derive(serde::Deserialize)]
struct Examples {
    mistyped: Vec<Example>,
    valid: Vec<Example>,
    misnamed: Vec<String>,
}

fn examples() -> Examples {
    serde_json::from_str(include_str!("../../../../../tests/explorer/ignores.json")).unwrap()
}

/// Checks a first sync with these rules in a folder, and returns the world and the notices.
fn sync(folder: &str, name: &str, example: &Example) -> (Rc<World<DiskFolder>>, String) {
    let (rules, held, uploaded) = example;
    let world = World::<DiskFolder>::new(0, Naming::default());
    let paths: Vec<_> = held.iter().chain(uploaded).map(|it| format!("{folder}{it}")).collect();
    for path in &paths {
        world.write(0, path, path.as_bytes());
    }
    world.write(0, &format!("{folder}{name}"), rules.as_bytes());
    let vault = world.machines[0].folder.path();
    let import = ImportRules::read(vault, &paths).unwrap();
    let outcome = world.sync_with(0, Options::default()).unwrap();
    for (index, path) in paths.iter().enumerate() {
        let is_held = index < held.len();
        let is_stored = world.tenant.borrow().files().contains_key(path);
        assert_eq!(is_stored, !is_held, "{name}: {rules:?}: {path}");
        let objection = import.objection(path, &vault.join(path).metadata().unwrap(), true);
        assert_eq!(objection.is_some(), is_held && !name.contains("git"), "{rules:?}: {path}");
    }
    let notices = outcome.problems.values().map(ToString::to_string).collect();
    (world, notices)
}

#[test]
fn a_mistyped_rule_holds_back_its_files_until_the_owner_decides() {
    for example in examples().mistyped {
        for (folder, name) in
            [("", ".ranchignore"), ("d/vault/", ".ranchignore"), ("", ".gitignore")]
        {
            let (world, notices) = sync(folder, name, &example);
            let line = example.0.lines().count();
            assert!(notices.contains(&format!("`{folder}{name}:{line}:")), "{notices}");
            let outcome = world.sync_with(0, Options::default()).unwrap();
            assert_eq!(outcome.held(), example.1.len());
            let own = if folder.is_empty() && name == ".ranchignore" { &*example.0 } else { "" };
            world.machines[0].folder.set_ignore_file(&format!("{own}\n{}", suggested(&outcome)));
            assert!(
                world.sync_with(0, Options::default()).unwrap().problems.is_empty(),
                "{notices}"
            );
        }
    }
}

#[test]
fn a_misnamed_file_holds_back_what_it_lists() {
    let example = ("*.md\n!b.md".to_owned(), vec!["a.md".to_owned()], vec!["b.md".to_owned()]);
    for name in examples().misnamed {
        for folder in ["", "d/e/"] {
            let (world, notices) = sync(folder, &name, &example);
            assert!(notices.contains(&format!("`{folder}{name}:1:*.md` seems to")), "{notices}");
            assert!(!world.tenant.borrow().files().keys().any(|it| it.contains("ranch")));
        }
    }
}

#[test]
fn a_valid_rule_means_what_it_means_to_git() {
    for example in examples().valid {
        assert_eq!(sync("", ".ranchignore", &example).1, "");
        let (world, notices) = sync("", ".gitignore", &example);
        assert!(!notices.contains("seems to"), "{notices}");
        let ignores =
            |path| git(world.machines[0].folder.path(), &format!("init; check-ignore ./{path}"));
        assert!(example.1.iter().all(ignores) && !example.2.iter().any(ignores), "{}", example.0);
    }
}

#[test]
fn git_may_ignore_case_on_any_disk() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    assert!(git(world.machines[0].folder.path(), "init; config core.ignorecase true"));
    for path in ["a.pdf", "d/B.PDF", "d/C.MD", "d/e.md"] {
        world.write(0, path, b"text");
    }
    world.write(0, ".git/info/exclude", b"*.pdf");
    world.write(0, "d/.gitignore", b"[a-c].md");
    assert_eq!(world.sync(0).unwrap().held(), 0);
    assert!(world.tenant.borrow().files().keys().eq(["d/.gitignore", "d/e.md"]));
}

#[test]
fn a_repository_that_minds_case_has_no_typos_of_case() {
    let world = World::<DiskFolder>::new(0, Naming::default());
    assert!(git(world.machines[0].folder.path(), "init; config core.ignorecase false"));
    for path in ["BUILD", "Core/a.c", "Diary/a.md"] {
        world.write(0, path, path.as_bytes());
    }
    world.write(0, ".gitignore", b"build\ncore\nDiary/ # private");
    assert_eq!(world.sync(0).unwrap().held(), 1);
    assert!(world.tenant.borrow().files().keys().eq([".gitignore", "BUILD", "Core/a.c"]));
}
