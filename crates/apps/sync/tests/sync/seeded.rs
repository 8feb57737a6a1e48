//! Seeded runs of two folders and a client of the API, with failures and crashes at any step.
//! Two in three runs also plant secrets, which must never reach the tenant.
//!
//! `RANCH_SYNC_SEEDS=0..10000` chooses the seeds. The first failure prints all that happened.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use ranch_sync::names::Naming;
use ranch_sync::{Damage, Deletions, Problem, SyncError};

use crate::notes::{canvas, markdown, tokens};
use crate::world::folder::DiskFolder;
use crate::world::history::History;
use crate::world::{CLIENT, Chances, Format, LOCK, MemoryFolder, Syncable, World, is_special};

const TURNS: usize = 40;
/// Syncs of each folder after the last fault, after which both must be in step.
const FINAL_SYNCS: usize = 4;
/// Maximum runs until one does not crash.
const ATTEMPTS: usize = 200;
const HISTORY_TURNS: u64 = 50;
/// What the logs of a few hundred histories must contain.
const HISTORY_EVENTS: [&str; 12] = [
    "crash",
    "Merged",
    "Conflict",
    "Moved { side: Local",
    "Moved { side: Remote",
    "Agent: move",
    "Mcp: move",
    "Git: move",
    "move the folder",
    "to .trash/",
    ".orig",
    "copied late",
];

#[test]
fn folders_in_memory_converge_and_lose_no_edit() {
    run_seeds::<MemoryFolder>(0..400);
}

#[test]
fn folders_on_a_disk_converge_and_lose_no_edit() {
    run_seeds::<DiskFolder>(0..60);
}

/// The ranch moves a synced file to the path that a left-out file has just left.
#[test]
fn a_reused_path_releases_no_secret() {
    run_seeds::<MemoryFolder>(1888..1889);
}

#[test]
fn nothing_that_real_git_does_releases_a_private_note() {
    // In seed 522, an edited backup of an ignored note moves to the trash.
    for seed in seeds(0..40).chain([522]) {
        let world = World::<DiskFolder>::new(seed, Naming::default());
        let result = catch_unwind(AssertUnwindSafe(|| world.work_with_git(TURNS)));
        assert!(result.is_ok(), "{}\nseed {seed} has failed", world.log.borrow().join("\n"));
    }
}

#[test]
fn histories_in_memory_keep_every_text_in_its_place() {
    run_histories::<MemoryFolder>(0..250);
}

#[test]
fn histories_on_a_disk_keep_every_text_in_its_place() {
    run_histories::<DiskFolder>(0..25);
}

/// Prints a shortened history for the first seed that breaks each promise.
fn run_histories<F: Syncable>(default: Range<u64>) {
    let all: Vec<_> = (0..HISTORY_TURNS).collect();
    let (seeds, mut failed) = (seeds(default), BTreeMap::<_, Vec<_>>::new());
    let mut counts = BTreeMap::from(HISTORY_EVENTS.map(|event| (event, 0)));
    for seed in seeds.clone() {
        let (log, broken) = play::<F>(seed, &all);
        for (event, count) in &mut counts {
            *count += log.matches(event).count();
        }
        let Some(promise) = broken else { continue };
        let others = failed.entry(promise.clone()).or_default();
        if others.is_empty() {
            let mut turns = all.clone();
            for turn in all.iter().rev() {
                let fewer: Vec<_> = turns.iter().copied().filter(|it| it != turn).collect();
                if play::<F>(seed, &fewer).1.as_ref() == Some(&promise) {
                    turns = fewer;
                }
            }
            println!("seed {seed}, shortened:\n{}\n", play::<F>(seed, &turns).0);
        }
        others.push(seed);
    }
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
    println!("seeds {seeds:?} have passed: {counts:?}");
    assert!(seeds.count() < 200 || counts.values().all(|it| *it > 0), "the histories are too tame");
}

/// Returns the log of a history, and the promise that it has broken.
fn play<F: Syncable>(seed: u64, turns: &[u64]) -> (String, Option<String>) {
    let mut history = History::<F>::new(seed);
    let panic = catch_unwind(AssertUnwindSafe(|| history.play(turns))).err();
    let message = panic.map(|it| it.downcast::<String>().map_or_default(|message| *message));
    if let Some(message) = &message {
        history.world.note(message.clone());
    }
    let promise = message.map(|it| it.replace(|it: char| it.is_ascii_digit(), ""));
    let promise = promise.map(|it| it.split(": ").next().unwrap_or_default().to_owned());
    (history.world.log.borrow().join("\n"), promise)
}

pub fn seeds(default: Range<u64>) -> Range<u64> {
    std::env::var("RANCH_SYNC_SEEDS").map_or(default, |text| {
        let (first, end) = text.split_once("..").expect("a range such as 0..10000");
        first.parse().unwrap()..end.parse().unwrap()
    })
}

fn run_seeds<F: Syncable>(default: Range<u64>) {
    let seeds = seeds(default);
    let kinds = [
        "crash",
        "Merged",
        "Conflict",
        "Moved { side: Local",
        "Moved { side: Remote",
        "ManyOverwrites",
        "cut off",
        "InUse",
        "Undecided",
        "executable: Some(true)",
        "plant ",
        "copy the secret",
        "switch the branch",
        "to .trash/",
        "only the ignore file",
    ];
    let (mut counts, mut failed) = ([0; 15], Vec::new());
    for seed in seeds.clone() {
        let naming = Naming { ignores_case: seed % 2 == 1, is_windows: seed % 4 == 3 };
        let world = World::<F>::new(seed, naming);
        world.has_one_author.set(seed % 5 == 0);
        world.tenant.borrow_mut().records_folders = seed % 7 != 0;
        if seed % 3 != 0 {
            world.enable_secrets();
        }
        let result = catch_unwind(AssertUnwindSafe(|| run(&world)));
        let log = world.log.borrow();
        if result.is_err() {
            if failed.is_empty() {
                eprintln!("{}", log.join("\n"));
            }
            failed.push(seed);
        }
        for (kind, count) in kinds.iter().zip(&mut counts) {
            *count += log.iter().filter(|line| line.contains(kind)).count();
        }
    }
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
    println!("seeds {seeds:?} have passed: {:?}", kinds.iter().zip(counts).collect::<Vec<_>>());
    assert!(seeds.count() < 50 || !counts.contains(&0), "the runs are too tame");
}

fn run<F: Syncable>(world: &Rc<World<F>>) {
    let chance = |choices: [u32; 3]| world.random.borrow_mut().choice(choices).unwrap();
    world.chances.set(Chances {
        edit: chance([0, 20, 100]),
        other_sync: chance([0, 5, 20]),
        error: chance([0, 5, 30]),
        crash: chance([2, 15, 50]),
    });
    for _ in 0..TURNS {
        let who = usize::from(world.happens(500));
        if world.happens(150) {
            let folder = &world.machines[who].folder;
            let path = world.random.borrow_mut().choice(folder.files().into_keys());
            world.note(format!("{who}: keep {path:?} open"));
            folder.keep_open(path.as_deref());
        }
        if world.happens(600) {
            world.edit();
        } else {
            if world.happens(500) {
                world.stop(who);
            }
            world.sync_despite_faults(who);
        }
    }
    settle(world);
    if world.remove_catch_all() {
        settle(world);
    }
    let mut rules = [String::new(), String::new()];
    while world.release_ordinary_files(&mut rules) {
        assert!(rules.concat().lines().count() < ATTEMPTS, "a suggested rule has no effect");
        settle(world);
    }
    if !world.has_one_author.get() && world.happens(200) {
        undo_accident(world);
    }
    check(world);
}

fn settle<F: Syncable>(world: &Rc<World<F>>) {
    world.chances.set(Chances::default());
    for machine in &world.machines {
        machine.folder.keep_open(None);
    }
    for who in [0, 1].repeat(FINAL_SYNCS) {
        // A folder in memory does not report that a download has changed the case of a subfolder.
        world.stop(1);
        world.sync(who).unwrap();
    }
}

/// Damages over a quarter of the files on one side. The damage must not spread, whatever crashes.
fn undo_accident<F: Syncable>(world: &Rc<World<F>>) {
    let count = 10 + world.tenant.borrow().files().len() / 3;
    let paths: Vec<_> = (0..count).map(|number| format!("vault/{number}.md")).collect();
    for contents in ["an earlier text", "the last text"] {
        for path in &paths {
            world.write(0, path, contents.as_bytes());
        }
        world.sync(0).unwrap();
    }
    let good = world.tenant.borrow().files();
    let kinds = [Damage::Emptied, Damage::Zeroed, Damage::Unreadable, Damage::SetBack];
    let who = if world.happens(500) { 0 } else { CLIENT };
    for path in &paths {
        let damage = world.random.borrow_mut().choice(kinds).unwrap();
        world.write_damage(who, path, damage, b"an earlier text");
    }
    let both_sides = || (world.machines[0].folder.files(), world.tenant.borrow().files());
    let before = both_sides();
    world.chances.set(Chances { crash: 15, ..Chances::default() });
    let stops =
        || matches!(world.sync_deciding(0, Deletions::Guard), Err(SyncError::ManyOverwrites(_)));
    assert!((0..ATTEMPTS).any(|_| stops()), "the guard does not stop the sync");
    let holds = || world.sync_promptly(0, 2).is_ok_and(|it| !it.questions.is_empty());
    assert!((0..ATTEMPTS).any(|_| holds()), "a watch does not hold the damage");
    assert_eq!(both_sides(), before, "the damage has spread");
    let has_undone = || world.sync_deciding(0, Deletions::Undo).is_ok();
    assert!((0..ATTEMPTS).any(|_| has_undone()), "the sync does not end");
    settle(world);
    assert_eq!(world.tenant.borrow().files(), good, "the damage is not undone");
}

fn check<F: Syncable>(world: &Rc<World<F>>) {
    let (scrolls, revision) = (world.tenant.borrow().files(), world.tenant.borrow().revision);
    let stored: BTreeSet<_> = scrolls.values().flat_map(tokens).collect();
    let live = world.live_tokens.borrow().clone();
    let lost = &live - &stored;
    assert!(lost.is_empty(), "lost edits: {lost:?}");
    for (path, contents) in &scrolls {
        let text = String::from_utf8_lossy(contents);
        match Format::of(path) {
            Format::Lines => {}
            Format::Canvas => drop(canvas::facts(&text)),
            Format::Note => {
                for (token, place) in markdown::places(&text) {
                    assert_eq!(world.places.borrow()[&token], place, "{token} in {path}: {text}");
                }
            }
        }
    }
    for (who, machine) in world.machines.iter().enumerate() {
        let mut files = machine.folder.files();
        assert!(!files.contains_key(LOCK), "a lock has become a file in folder {who}");
        world.stop(who);
        let outcome = world.sync(who).unwrap();
        assert_eq!(machine.folder.files(), files, "folder {who} does not come to rest");
        let mut expected = scrolls.clone();
        // The rules must agree. Secrets differ by design.
        let is_compared = |path: &String| !is_special(path) || path.ends_with(".gitignore");
        for side in [&mut files, &mut expected] {
            side.retain(|path, _| is_compared(path));
        }
        for (path, problem) in outcome.problems.iter().filter(|(path, _)| is_compared(path)) {
            let is_about_name = matches!(
                problem,
                Problem::FolderOfSameName
                    | Problem::SameButForCase { .. }
                    | Problem::ForbiddenOnWindows
                    | Problem::Reserved
                    | Problem::ExpiresSoon
                    | Problem::OutsideOfFolder
            );
            assert!(is_about_name && expected.remove(path).is_some(), "{path}: {problem}");
        }
        assert_eq!(files, expected, "folder {who} differs from the tenant");
        for path in files.keys().filter(|path| world.tenant.borrow().is_executable(path)) {
            assert_eq!(machine.folder.attributes(path).executable, Some(true), "{who}: {path}");
        }
    }
    assert_eq!(world.tenant.borrow().revision, revision, "the tenant does not come to rest");
    if world.has_one_author.get() {
        // Whatever crashes, the author's folder is not changed, and the other one only follows.
        let forbidden = ["0:   Down", "0:   Merged", "0:   Conflict", "0:   Deleted { side: Local"];
        let log = world.log.borrow();
        let change = log.iter().find(|line| forbidden.iter().any(|it| line.starts_with(it)));
        assert_eq!(change, None);
        assert_eq!(stored, live, "deleted tokens have come back");
    }
}
