//! Programs from conda-forge, which `scripts/deps` installs if the machine has micromamba.

use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

/// Finds a program. If it is missing, the calling test must return: `scripts/nextest` then names it
/// as skipped. With `RANCH_SKIP_NO_TESTS=1`, as in CI, the test fails instead.
pub fn find_or_skip(program: &str) -> Option<PathBuf> {
    let installed = env::home_dir().map(|home| home.join(".cache/ranch/programs/bin"));
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = installed.into_iter().chain(env::split_paths(&path));
    let found = dirs.map(|dir| dir.join(program)).find(|file| file.is_file());
    if found.is_none() {
        let remedy = format!("{program} is missing; install micromamba, then run `make test`");
        let may_skip = env::var_os("RANCH_SKIP_NO_TESTS").is_none_or(|value| value != "1");
        assert!(may_skip, "{remedy}");
        let test = std::thread::current().name().unwrap_or("a test").to_owned();
        let line = format!("SKIPPED {test}: {remedy}\n");
        eprint!("{line}");
        if let Some(list) = env::var_os("RANCH_SKIPPED_TESTS") {
            let mut list = OpenOptions::new().append(true).open(list).unwrap();
            list.write_all(line.as_bytes()).unwrap();
        }
    }
    found
}
