//! Decides about tests that cannot run on this machine, for lack of a program or a privilege.

// The suites of `raft` and `chaos` include this file, and use only some of the functions.
#![allow(dead_code)]

use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

/// Reports that the calling test, or a part of it, cannot run: `scripts/nextest` then names it as
/// skipped. With `RANCH_SKIP_NO_TESTS=1`, as in CI, the test fails instead.
pub fn skip(reason: &str) {
    let may_skip = env::var_os("RANCH_SKIP_NO_TESTS").is_none_or(|value| value != "1");
    assert!(may_skip, "{reason}");
    let test = std::thread::current().name().unwrap_or("a test").to_owned();
    let line = format!("SKIPPED {test}: {reason}\n");
    eprint!("{line}");
    if let Some(list) = env::var_os("RANCH_SKIPPED_TESTS") {
        let mut list = OpenOptions::new().append(true).open(list).unwrap();
        list.write_all(line.as_bytes()).unwrap();
    }
}

/// Finds a program, also among those that `scripts/deps` installs from conda-forge. If it is
/// missing, [skips](skip) the test, which must then return.
pub fn find_or_skip(program: &str) -> Option<PathBuf> {
    let installed = env::home_dir().map(|home| home.join(".cache/ranch/programs/bin"));
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = installed.into_iter().chain(env::split_paths(&path));
    let found = dirs.map(|dir| dir.join(program)).find(|file| file.is_file());
    if found.is_none() {
        skip(&format!("{program} is missing; `make test-all` installs it with apt or micromamba"));
    }
    found
}
