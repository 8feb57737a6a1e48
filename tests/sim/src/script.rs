//! Runs a test that controls a simulated cluster step by step.
//!
//! `RANCH_SIM_SEED` chooses another order of events, and `RANCH_SIM_TRACE` names a file for the
//! trace.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs, thread};

use crate::campaign::{create_scratch, stay_on_core};
use crate::cluster::Cluster;
use crate::run::Outcome;
use crate::simulate::{DEFAULT_LOG, simulate};

/// Set in the process that simulates.
const IS_CHILD: &str = "RANCH_SIM_CHILD";
const ITSELF: &str = "/proc/self/exe";
const THREADS: &str = "RUST_TEST_THREADS";
const TRACE: &str = "RANCH_SIM_TRACE";
/// The usual size of a main thread's stack, in bytes.
const STACK_BYTES: usize = 8 << 20;

/// Runs the current test again in a process of its own, and simulates `test` there.
///
/// # Panics
/// If the test or a server panics.
pub fn run(test: impl AsyncFnOnce(Cluster) + Send + 'static) {
    let trace = env::var_os(TRACE).map(PathBuf::from);
    if env::var_os(THREADS).is_none_or(|threads| threads != "1") {
        // With several threads, the test harness waits with a timeout. It would spin, because the
        // clock of this binary stands still outside of a simulation.
        let error = Command::new(ITSELF).args(env::args_os().skip(1)).env(THREADS, "1").exec();
        panic!("cannot start the tests again: {error}");
    }
    if env::var_os(IS_CHILD).is_none() {
        let (dir, mut child) = (create_scratch().unwrap(), Command::new(ITSELF));
        child.args(["--exact", "--nocapture", thread::current().name().unwrap()]);
        child.current_dir(&dir).env(IS_CHILD, "1").env("TMPDIR", &dir);
        let output = child.envs(trace.map(|it| (TRACE, std::path::absolute(it).unwrap()))).output();
        fs::remove_dir_all(dir).unwrap();
        let output = output.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert!(String::from_utf8_lossy(&output.stdout).contains("running 1 test"));
        return;
    }
    stay_on_core(rustix::thread::sched_getcpu()).unwrap();
    let seed = env::var("RANCH_SIM_SEED").map_or(1, |seed| seed.parse().unwrap());
    let main = async |cluster| {
        test(cluster).await;
        Outcome::default()
    };
    let run = move || simulate(seed, trace.as_deref(), DEFAULT_LOG.parse().unwrap(), main);
    // A new thread takes the keys of its hash maps from the seed.
    let report = thread::Builder::new().stack_size(STACK_BYTES).spawn(run).unwrap().join();
    assert_eq!(report.unwrap().unwrap().outcome.failure, None);
}
