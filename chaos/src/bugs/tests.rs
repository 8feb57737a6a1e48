//! Checks that the seeded bugs are valid and apply. `make bugs` checks that they are caught.

use super::*;

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A change to code that a patch touches must update the patch.
#[test]
fn every_bug_can_be_put_back() {
    let bugs = bank(&checkout()).unwrap();
    assert!(bugs.len() >= 15, "{} bugs", bugs.len());
    let dir = tempfile::tempdir().unwrap();
    let mut outdated = Vec::new();
    for bug in &bugs {
        let check = Step::new("git").within(&checkout()).args(["apply", "--check", "--verbose"]);
        let log = dir.path().join("log");
        let ran = check.args([&bug.patch]).run(&log, GIT_TIMEOUT).unwrap();
        // Outside a work tree, git silently skips files that it cannot patch.
        if !ran.is_good() || ran.output.contains("Skipped") {
            outdated.push(format!("{}: {}", bug.name, ran.output));
        }
    }
    assert!(outdated.is_empty(), "{}", outdated.join("\n"));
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
    let catcher = Catcher::Test { suite: "s".into(), name: "n".into() };
    let (what, promise, says) = (String::new(), "R1".to_owned(), "lost it".to_owned());
    let manifest =
        Manifest { what, promise, within_s: 1, says, catcher, simulation: None, model: None };
    let bug = Bug { name: "00-x".into(), patch: PathBuf::new(), manifest };
    let took = Duration::from_secs(1);
    let judged = |code, output: &str| {
        bug.judge(&StepOutput { code, output: output.into(), took }, "l".into())
    };
    assert_eq!(judged(Some(101), "it lost it"), CatchOutcome::Caught(took));
    assert_eq!(judged(Some(101), "no such test"), CatchOutcome::OtherReason("l".into()));
    assert_eq!(judged(Some(0), "lost it"), CatchOutcome::Missed);
    assert_eq!(judged(None, "lost it"), CatchOutcome::TimedOut);
}

#[test]
fn a_manifest_can_name_the_simulation_as_a_second_catcher() {
    let text = "what = 'w'\npromise = 'R3'\nwithin_s = 1\nsays = 'panicked'\n\
                [catcher.test]\nsuite = 's'\nname = 'n'\n";
    let simulated = |text: &str| {
        let manifest = toml::from_str(text).unwrap();
        Bug { name: "00-x".into(), patch: PathBuf::new(), manifest }.in_simulation()
    };
    assert!(simulated(text).is_none());
    let bug = simulated(&format!("{text}[simulation]\nseeds = 40\nsays = 'R3: '")).unwrap();
    assert_eq!(bug.manifest.catcher, Catcher::Simulation { seeds: 40 });
    assert_eq!(bug.manifest.says, "R3: ");
}

#[test]
fn a_bug_is_tried_in_each_layer_of_its_manifest() {
    let text = "what = 'w'\npromise = 'R3'\nwithin_s = 1\nsays = 'panicked'\n\
                [catcher.test]\nsuite = 's'\nname = 'n'\n[model]\nseeds = 7\n";
    let manifest = toml::from_str(text).unwrap();
    let layers = Bug { name: "00-x".into(), patch: PathBuf::new(), manifest }.in_each_layer();
    let catchers: Vec<_> = layers.iter().map(|bug| bug.manifest.catcher.layer()).collect();
    assert_eq!(catchers, ["test", "model"]);
    assert_eq!(layers[1].manifest.catcher, Catcher::Model { seeds: 7 });
}

#[test]
fn a_command_has_a_time_limit_and_its_output_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let shell = |script: &str| Step::new("sh").args(["-c", script]);
    let ran = shell("echo out; echo err >&2; exit 3").run(&log, GIT_TIMEOUT).unwrap();
    assert_eq!((ran.code, ran.output.as_str()), (Some(3), "out\nerr\n"));
    let ran = shell("echo on; sleep 600").run(&log, Duration::from_millis(200)).unwrap();
    assert_eq!((ran.code, ran.is_good()), (None, false));
    assert!(ran.took < Duration::from_mins(1));
}

#[test]
fn a_patch_in_place_needs_a_clean_checkout_and_is_reverted() {
    let dir = tempfile::tempdir().unwrap();
    let (tree, scratch) = (dir.path().join("tree"), dir.path().join("scratch"));
    let script = "git init -q tree && cd tree && echo '# good' > Cargo.toml && git add . \
                  && git -c user.name=n -c user.email=e -c commit.gpgsign=false commit -qm m \
                  && echo seeded > Cargo.toml && git diff-files -p > ../patch && git checkout -q .";
    let create = Step::new("sh").args(["-c", script]).within(dir.path());
    assert!(create.run(&dir.path().join("log"), GIT_TIMEOUT).unwrap().is_good());
    let bug = Bug { patch: dir.path().join("patch"), ..bank(&checkout()).unwrap().remove(0) };
    let catch = || bug.catch_in_place(&tree, &dir.path().join("target"), &scratch);

    let CatchOutcome::NotBuilt(log) = catch().unwrap() else { panic!("the build must fail") };
    assert!(fs::read_to_string(log).unwrap().contains("seeded"));
    let file = tree.join("Cargo.toml");
    assert_eq!(fs::read_to_string(&file).unwrap(), "# good\n");

    fs::write(&file, "edited").unwrap();
    assert!(matches!(catch(), Err(HarnessError::Uncommitted { .. })));
    assert_eq!(fs::read_to_string(&file).unwrap(), "edited");
}
