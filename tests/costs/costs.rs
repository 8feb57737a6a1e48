//! R14: input costs memory and CPU time in proportion to its size.
//!
//! A seed chooses a subject, and generates long, nested or repetitive input for it. Each seed runs
//! in a process of its own, so the kernel enforces the caps, and a crash names its seed.

mod input;
mod subjects;

use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs};

use fastrand::Rng;
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use subjects::SUBJECTS;

/// Number of seeds for each subject, unless a duration is given.
const ROUNDS: usize = 6;
/// CPU time for any input, and for each of its bytes. A test build takes a fraction of that.
const FIXED_TIME: Duration = Duration::from_millis(500);
const TIME_PER_BYTE: Duration = Duration::from_micros(4);
/// Memory for any input, in bytes.
const FIXED_MEMORY_BYTES: u64 = 16 << 20;

#[test]
fn generated_input_stays_within_its_caps() {
    let number = |name| env::var(name).ok().map(|value| value.parse::<usize>().unwrap());
    let subject = |seed: usize| SUBJECTS[seed % SUBJECTS.len()];
    if let Some(seed) = number("RANCH_COSTS_ONLY") {
        return subject(seed).1(&mut Rng::with_seed(seed as u64));
    }
    let (first, began) = (number("RANCH_COSTS_SEED").unwrap_or(0), Instant::now());
    let is_due = |seed: &usize| match number("RANCH_COSTS_SECONDS") {
        Some(seconds) => began.elapsed().as_secs() < seconds as u64,
        None => seed - first < ROUNDS * SUBJECTS.len(),
    };
    let (mut count, mut failed) = (0, Vec::new());
    for seed in (first..usize::MAX).take_while(is_due) {
        let mut child = Command::new(env::current_exe().unwrap());
        let child = child.arg("--nocapture").env("RANCH_COSTS_ONLY", seed.to_string());
        // A backtrace would exceed the caps, and hide the first failure.
        let output = child.env("RUST_BACKTRACE", "0").output().unwrap();
        if !output.status.success() {
            let (name, errors) = (subject(seed).0, String::from_utf8_lossy(&output.stderr));
            eprintln!("RANCH_COSTS_ONLY={seed}: {name}: {}\n{errors}", output.status);
            failed.push(seed);
        }
        count += 1;
    }
    eprintln!("{count} seeds from {first} in {:.0?}", began.elapsed());
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

/// Runs the work for an input of `bytes`. The process cannot allocate more than `memory_bytes` for
/// it, besides a fixed amount.
fn capped<T>(bytes: usize, memory_bytes: u64, work: impl FnOnce() -> T) -> T {
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
    let limit = |resource, it| setrlimit(resource, Rlimit { current: Some(it), maximum: None });
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let used_kib = status.split_once("VmData:").unwrap().1.split_whitespace().next().unwrap();
    let used_bytes = used_kib.parse::<u64>().unwrap() << 10;
    let (began, time_max) = (cpu_time(), FIXED_TIME + TIME_PER_BYTE * bytes as u32);
    limit(Resource::Core, 0).unwrap();
    limit(Resource::Cpu, (began + time_max).as_secs() + 2).unwrap();
    limit(Resource::Data, used_bytes + FIXED_MEMORY_BYTES + memory_bytes).unwrap();
    let result = std::hint::black_box(work());
    let took = cpu_time().saturating_sub(began);
    assert!(took <= time_max, "{bytes} bytes took {took:.1?}, more than {time_max:.1?}");
    result
}
