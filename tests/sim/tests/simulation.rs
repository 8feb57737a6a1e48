//! Runs `ranch-sim` with fixed seeds.

// A test fails by panicking.
#![allow(clippy::unwrap_used)]

use std::process::Command;

/// Events that `make test` checks under load only in the simulation.
const RELIED_ON: [&str; 11] = [
    "fault: PowerCutOfAll",
    "fault: LostDisk",
    "fault: Deaths",
    "operation: Recovery",
    "a write exceeds the quota",
    "a holder loses its lock",
    "a command is sent in parts",
    "fault: RouterHang",
    "fault: ClientHang",
    "a former leader catches up behind a slow link",
    "the smaller side of a split has the majority of a shard",
];
/// The first seed and the number of seeds of each range.
const FIXED_SEEDS: [(&str, &str); 7] =
    [("3", "1"), ("8", "14"), ("25", "3"), ("30", "1"), ("42", "1"), ("55", "1"), ("163", "1")];

/// Runs the command, which must succeed, and returns its output.
fn simulate(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_ranch-sim")).args(args).output().unwrap();
    let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{out}{errors}");
    out.into_owned()
}

fn trace(seed: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    simulate(&["--seed", seed, "--seeds", "2", "--trace", file.path().to_str().unwrap()]);
    std::fs::read_to_string(file).unwrap()
}

#[test]
fn fixed_seeds_pass() {
    let mut output = String::new();
    for (first, count) in FIXED_SEEDS {
        output += &simulate(&["--seed", first, "--seeds", count]);
        assert!(output.ends_with(&format!("seeds: {count}, failed: 0\n")), "{output}");
    }
    for event in RELIED_ON {
        assert!(output.contains(&format!("  {event}\n")), "choose seeds with {event:?}:\n{output}");
    }
}

/// R8, R14, R15.
#[test]
fn histories_on_small_disks_pass() {
    let output = simulate(&["--small-disks", "--seed", "1", "--seeds", "12"]);
    for event in ["Fill gets 507", "DeleteAndErase gets 200"] {
        assert!(output.contains(&format!("  {event}\n")), "choose seeds with {event:?}:\n{output}");
    }
}

#[test]
fn a_seed_gives_the_same_trace_and_another_seed_does_not() {
    let (first, second) = (trace("5"), trace("5"));
    let difference = first.lines().zip(second.lines()).find(|(first, second)| first != second);
    assert_eq!(difference, None);
    assert!(first == second, "one trace is longer");
    let events = |run: &str| run.lines().skip(1).take(1_000).collect::<String>();
    let (one, two) = first.split_once(" clients seed 6\n").unwrap();
    assert!(one.lines().count() > 1_000 && one.contains("node1 < node2"));
    assert_ne!(events(one), events(two));
}
