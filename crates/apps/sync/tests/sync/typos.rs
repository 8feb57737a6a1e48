//! R20 and R29: a mistyped rule holds back what it means, and a valid one keeps git's meaning.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;
use std::rc::Rc;

use ranch_sync::names::Naming;
use ranch_sync::{ImportRules, Options};

use crate::protection::{Setup, suggested};
use crate::world::World;
use crate::world::folder::{DiskFolder, Folder as _};
use crate::world::git::git;

type RuleFiles = BTreeMap<String, String>;

/// Rules, the files that they keep back, and the files that are uploaded. The explorer's tests use
/// the same examples.
type Example = (String, Vec<String>, Vec<String>);

#[derive(serde::Deserialize)]
struct Examples {
    mistyped: Vec<Example>,
    valid: Vec<Example>,
    misnamed: Vec<String>,
    /// As the examples above, with several files of rules by their paths.
    folders: Vec<(RuleFiles, Vec<String>, Vec<String>)>,
    /// A rule, a file, and whether the rule releases its credentials.
    credentials: Vec<(String, String, bool)>,
    random: Alphabets,
}

/// The parts of random rules, and the names of the files to which they are applied.
#[derive(serde::Deserialize)]
struct Alphabets {
    parts: Vec<String>,
    names: Vec<String>,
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
        assert_eq!(objection.is_some(), is_held, "{rules:?}: {path}");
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

#[test]
fn a_sync_and_an_import_leave_out_the_same_files() {
    for (rules, held, uploaded) in examples().folders {
        let world = World::<DiskFolder>::new(0, Naming::default());
        let paths = [held.as_slice(), &uploaded].concat();
        for (path, text) in paths.iter().map(|it| (it, it)).chain(&rules) {
            world.write(0, path, text.as_bytes());
        }
        let vault = world.machines[0].folder.path();
        let import = ImportRules::read(vault, &paths).unwrap();
        world.sync_with(0, Options::default()).unwrap();
        for path in &paths {
            let objection = import.objection(path, &vault.join(path).metadata().unwrap(), false);
            let crosses = [objection.is_none(), world.tenant.borrow().files().contains_key(path)];
            assert_eq!(crosses, [uploaded.contains(path); 2], "{rules:?}: {path}");
        }
    }
}

#[test]
fn only_a_rule_that_names_a_file_releases_its_credentials() {
    for (rule, path, is_released) in examples().credentials {
        let setup = Setup::new(&[(&path, &format!("token: ghp_{}", "0a1B".repeat(9)))]);
        setup.folder.set_ignore_file(&rule);
        setup.sync();
        assert_eq!(setup.scroll(&path).is_some(), is_released, "{rule} releases a credential");
    }
}

/// `RANCH_RULE_FILES` sets the number of files with rules.
#[test]
fn random_rules_list_what_git_lists() {
    let (Alphabets { parts, names }, folder) = (examples().random, DiskFolder::new());
    let paths = ["", "d/", "é/d/"].map(|inner| names.iter().map(move |it| format!("{inner}{it}")));
    let paths: Vec<_> = paths.into_iter().flatten().collect();
    assert!(paths.iter().all(|it| folder.save(it, b"text", true)) && git(folder.path(), "init"));
    let metadata = folder.path().join(&paths[0]).metadata().unwrap();
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..std::env::var("RANCH_RULE_FILES").map_or(100, |it| it.parse().unwrap()) {
        let mut rules = String::new();
        for _ in 0..random.usize(1..5) {
            rules += random.choice(["", "", "!"]).unwrap();
            rules.extend((0..random.usize(1..4)).map(|_| random.choice(&parts).unwrap().as_str()));
            rules += "\n";
        }
        // Before release 2.52, git lets such stars match slashes, against its manual.
        let follows_name = |at| !rules[..at].trim_end_matches('*').ends_with(['/', '\n']);
        if rules.match_indices("**/").any(|(at, _)| at > 0 && follows_name(at)) {
            continue;
        }
        fs::write(folder.path().join(".gitignore"), &rules).unwrap();
        let mut git = Command::new("git");
        git.args(["ls-files", "-z", "--others", "--exclude-per-directory=.gitignore"]);
        let kept = git.current_dir(folder.path()).output().unwrap().stdout;
        let kept: BTreeSet<_> = str::from_utf8(&kept).unwrap().split('\0').collect();
        let import = ImportRules::read(folder.path(), &paths).unwrap();
        for path in &paths {
            let reason = import.objection(path, &metadata, false).map(|it| it.reason);
            let is_kept = kept.contains(path.as_str());
            // The other reading of a mistyped rule may hold back more.
            let is_typo = reason.as_ref().is_some_and(|it| it.contains("seems to mean"));
            assert!(is_typo || reason.is_none() == is_kept, "{rules:?}: {path}: {reason:?}");
        }
    }
}
