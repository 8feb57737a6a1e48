//! Checks that the seeded bugs are valid and apply. `make bugs` checks that they are caught.

use serde_json::Value;

use super::command::Step;
use super::*;
use crate::{Scenario, tool};

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A bug with these further lines in its manifest.
fn bug(name: &str, lines: &str) -> Bug {
    let start = "what = 'w'\npromise = 'R3'\nwithin_s = 1\nsays = 'lost it'\n\
                 catcher.test = { suite = 's', name = 'n' }\n";
    Bug { name: name.into(), manifest: toml::from_str(&format!("{start}{lines}")).unwrap() }
}

#[test]
fn every_bug_can_be_put_back() {
    let bugs = bank(&checkout()).unwrap();
    assert!(bugs.len() >= 15, "{} bugs", bugs.len());
    if let Err(error) = sources::with_bugs(&checkout(), &bugs) {
        panic!("{error}");
    }
}

#[test]
fn every_catcher_exists() {
    let args = ["metadata", "--no-deps", "--offline", "--format-version", "1"];
    let metadata: Value = serde_json::from_str(&tool::run(env!("CARGO"), &args).unwrap()).unwrap();
    let has_test = |suite: &str, name: &str| {
        let packages = metadata["packages"].as_array().unwrap().iter();
        let mut targets = packages.flat_map(|package| package["targets"].as_array().unwrap());
        let Some(target) = targets.find(|it| it["name"] == suite) else { return false };
        let root = Path::new(target["src_path"].as_str().unwrap());
        let (files, function) = match name.rsplit_once("::") {
            Some((module, function)) => {
                let module = root.with_file_name(module.replace("::", "/"));
                (vec![module.with_extension("rs"), module.join("mod.rs")], function)
            }
            None => (vec![root.to_owned()], name),
        };
        files.iter().flat_map(fs::read_to_string).any(|it| it.contains(&format!("fn {function}(")))
    };
    let is_missing = |bug: &Bug| match &bug.manifest.catcher {
        Catcher::Test { suite, name } => !has_test(suite, name),
        Catcher::Scenario { name, .. } => Scenario::find(name).is_err(),
        Catcher::Simulation { .. } | Catcher::Model { .. } => false,
    };
    let bugs = bank(&checkout()).unwrap().into_iter();
    let outdated: Vec<_> = bugs.filter(is_missing).map(|bug| bug.name).collect();
    assert!(outdated.is_empty(), "the catchers of {outdated:?} do not exist");
}

#[test]
fn edits_nest_and_need_a_unique_anchor() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("f.rs"), "x + y; x").unwrap();
    let edit = |name, keys| bug(name, &format!("edit = [{{ file = 'f.rs', {keys} }}]"));
    let bugs = [
        edit("a", "find = 'y', replace = '1'"),
        edit("b", "find = 'x + y', replace = '2'"),
        edit("c", "find = 'x', below = ';', after = '|| $BUG'"),
    ];
    let [a, b, c] = ["a", "b", "c"].map(|name| sources::condition(name, "f.rs"));
    assert_eq!(
        sources::with_bugs(dir.path(), &bugs).unwrap()["f.rs"],
        format!(" (if {b} {{ 2 }} else {{ x +  (if {a} {{ 1 }} else {{ y }})  }}) ; x || {c} ")
    );
    for keys in ["find = 'x', replace = ''", "find = 'z', replace = ''", "find = 'y'"] {
        assert!(sources::with_bugs(dir.path(), &[edit("d", keys)]).is_err(), "{keys}");
    }
}

#[test]
fn every_manifest_says_what_it_must() {
    let promises =
        std::fs::read_to_string(checkout().join("docs/explanation/guarantees.md")).unwrap();
    for bug in bank(&checkout()).unwrap() {
        let Manifest { what, promise, within_s, says, .. } = &bug.manifest;
        assert!(what.len() > 30 && what.ends_with('.'), "{}", bug.name);
        assert!(promises.contains(&format!("### {promise}:")), "{}: {promise}", bug.name);
        assert!(*within_s <= 900 && !says.is_empty(), "{}", bug.name);
        let number = bug.name.split('-').next().unwrap().to_owned();
        assert!((2..=3).contains(&number.len()), "{}", bug.name);
        assert!(bug.is(&number) && bug.is(&bug.name), "{}", bug.name);
    }
}

#[test]
fn only_a_failure_for_the_right_reason_counts() {
    let bug = bug("00-x", "edit = []");
    let took = Duration::from_secs(1);
    let judged = |code, output: &str| {
        bug.judge(&StepOutput { code, output: output.into(), took }, "l".into())
    };
    let other = CatchOutcome::OtherReason("l".into());
    assert_eq!(judged(Some(101), "running 1 test: lost it"), CatchOutcome::Caught(took));
    assert_eq!(judged(Some(101), "running 1 test: no disk"), other);
    assert_eq!(judged(Some(101), "lost it"), other);
    assert_eq!(judged(Some(0), "running 0 tests"), other);
    assert_eq!(judged(Some(0), "running 1 test: lost it"), CatchOutcome::Missed);
    assert_eq!(judged(None, "lost it"), CatchOutcome::TimedOut);
}

#[test]
fn a_manifest_can_name_the_simulation_as_a_second_catcher() {
    assert!(bug("00-x", "edit = []").in_simulation().is_none());
    let bug = bug("00-x", "edit = []\n[simulation]\nseeds = 40\nsays = 'R3: '");
    let bug = bug.in_simulation().unwrap();
    assert_eq!(bug.manifest.catcher, Catcher::Simulation { seeds: 40 });
    assert_eq!(bug.manifest.says, "R3: ");
}

#[test]
fn a_bug_is_tried_in_each_layer_of_its_manifest() {
    let layers = bug("00-x", "edit = []\n[model]\nseeds = 7").in_each_layer();
    let catchers: Vec<_> = layers.iter().map(|bug| bug.manifest.catcher.layer()).collect();
    assert_eq!(catchers, ["test", "model"]);
    assert_eq!(layers[1].manifest.catcher, Catcher::Model { seeds: 7 });
}

#[test]
fn a_command_has_a_time_limit_and_its_output_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let shell = |script: &str| Step::new("sh").args(["-c", script]);
    let ran = shell("echo out; echo err >&2; exit 3").run(&log, Duration::from_mins(2)).unwrap();
    assert_eq!((ran.code, ran.output.as_str()), (Some(3), "out\nerr\n"));
    let ran = shell("echo on; sleep 600").run(&log, Duration::from_millis(200)).unwrap();
    assert_eq!((ran.code, ran.is_good()), (None, false));
    assert!(ran.took < Duration::from_mins(1));
}

#[test]
fn the_copy_follows_the_checkout_and_keeps_unchanged_files() {
    let dir = tempfile::tempdir().unwrap();
    let (tree, scratch) = (dir.path(), dir.path().join("scratch"));
    tool::run("git", &["init", "--quiet", tree.to_str().unwrap()]).unwrap();
    for name in ["job.sh", "edited", "deleted"] {
        fs::write(tree.join(name), "env -i sh -c 'echo good'").unwrap();
    }
    let bugs = [bug("00-x", "edit = [{ file = 'job.sh', find = 'echo', before = '$BUG ||' }]")];
    let copy = sources::update_copy(tree, &scratch, &bugs).unwrap();
    for (active, expected) in [("", "good\n"), ("00-x", "")] {
        let job = Step::new("sh").args([copy.join("job.sh")]).env(SWITCH, active);
        assert_eq!(job.run(&scratch.join("log"), Duration::from_mins(2)).unwrap().output, expected);
    }

    fs::File::open(copy.join("job.sh")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    fs::write(tree.join("edited"), "new").unwrap();
    fs::remove_file(tree.join("deleted")).unwrap();
    sources::update_copy(tree, &scratch, &bugs).unwrap();
    assert_eq!(copy.join("job.sh").metadata().unwrap().modified().unwrap(), std::time::UNIX_EPOCH);
    assert_eq!(fs::read_to_string(copy.join("edited")).unwrap(), "new");
    assert!(!copy.join("deleted").exists() && !copy.join("scratch").exists());
}
