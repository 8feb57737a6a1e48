//! A benchmark of applying writes, to be run by hand.

use std::time::{Duration, Instant};

use ranch_proto::schema::ShardEntry;
use ranch_proto::versions::Feature;
use ranch_store::StateOptions;

use crate::support::*;

const ENTRIES: u64 = 400;
const COMMANDS: u64 = 32;
const SCROLLS: u64 = 4_096;
const ROUNDS: u64 = 5;

/// Entries of a cluster version, each with commands that write or append one text.
fn entries(version: u32, round: u64, appends: bool) -> Vec<ShardEntry> {
    let text = "a note of an ordinary length, ".repeat(8);
    let op = |n: u64| {
        let place = format!("1.1.1/1.1.{}/1.1.{}", n / 64 + 1, n % 64 + 1);
        if appends { append(&place, "a line\n") } else { write(&place, &format!("{round} {text}")) }
    };
    let entry = |index: u64| {
        let numbers = index * COMMANDS..(index + 1) * COMMANDS;
        let commands = numbers.map(|n| command(vec![op(n % SCROLLS)])).collect();
        ShardEntry { version, ..entry(round * 1_000_000 + index, commands) }
    };
    (0..ENTRIES).map(entry).collect()
}

fn seconds(replica: &mut Replica, entries: &[ShardEntry]) -> f64 {
    let began = Instant::now();
    for some in entries.chunks(4) {
        replica.apply(some);
    }
    began.elapsed().as_secs_f64()
}

/// Compares writes with and without recorded changes, in turns: `cargo test --release -p
/// ranch-store --test state_machines throughput -- --ignored --nocapture`
#[test]
#[ignore = "a benchmark"]
fn throughput() {
    let new = || Replica::with(StateOptions::default());
    let versions = [Feature::Changes.since() - 1, Feature::Changes.since()];
    let mut replicas = versions.map(|version| (version, new()));
    for (name, appends) in [("writes", false), ("appends", true)] {
        let mut best = [Duration::MAX.as_secs_f64(); 2];
        for round in 0..ROUNDS {
            for (best, (version, replica)) in best.iter_mut().zip(&mut replicas) {
                let entries = entries(*version, round, appends);
                *best = best.min(seconds(replica, &entries));
            }
        }
        let rates = best.map(|seconds| (ENTRIES * COMMANDS) as f64 / seconds);
        println!("{name}: {rates:.0?} per second, {:.2} with changes", rates[1] / rates[0]);
    }
}
