//! Checks the test filters, and that `make test-all` keeps a real-process test for each promise.

use std::fs;

use crate::sources::{files, root};

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// The name prefixes that nextest's default profile excludes.
fn long_prefixes() -> Vec<String> {
    let config = read(".config/nextest.toml");
    let (_, rest) = config.split_once("\nall()\n").expect("the default filter");
    let prefix = |line: &str| Some(line.strip_prefix("- test(/^")?.strip_suffix("/)")?.to_owned());
    let lines = rest.lines().take_while(|line| !line.starts_with('"'));
    lines.map(|line| prefix(line).expect(line)).collect()
}

/// All tests that are not ignored, named by their files: `tests::api::sq::NAME`.
fn tests() -> Vec<String> {
    let mut tests = Vec::new();
    for file in files(&["rs"]) {
        let module = file.path.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::");
        for (attribute, line) in file.text.lines().zip(file.text.lines().skip(1)) {
            if (attribute == "#[test]" || attribute.starts_with("#[tokio::test"))
                && let Some((_, signature)) = line.split_once("fn ")
                && let Some((name, _)) = signature.split_once('(')
            {
                tests.push(format!("{module}::{name}"));
            }
        }
    }
    tests
}

/// Otherwise a renamed test would silently leave its stage, such as a TLS pass.
#[test]
fn every_prefix_in_a_filter_matches_a_test() {
    let (tests, filters) = (tests(), read(".config/nextest.toml") + &read("Makefile"));
    let patterns = filters.split("test(/^").skip(1).filter_map(|rest| rest.split("/)").next());
    let mut unused: Vec<_> = patterns.filter(|pattern| !pattern.contains('|')).collect();
    assert!(unused.len() > long_prefixes().len());
    unused.retain(|prefix| !tests.iter().any(|test| test.contains(&format!("::{prefix}"))));
    assert!(unused.is_empty(), "no test begins with {unused:?}");
}

#[test]
fn every_promise_has_a_process_test_that_is_not_long() {
    let (tests, long) = (tests(), long_prefixes());
    let table = read("chaos/README.md");
    let guarantees = read("docs/explanation/guarantees.md");
    let promises: Vec<_> =
        guarantees.lines().filter_map(|line| line.strip_prefix("### R")?.split_once(':')).collect();
    assert!(promises.len() >= 21, "{promises:?}");
    for (number, _) in promises {
        let start = format!("| R{number} | `");
        let test = table.lines().find_map(|line| line.strip_prefix(&start)?.split_once('`'));
        let (test, _) = test.unwrap_or_else(|| panic!("the table of promises lacks R{number}"));
        assert!(tests.contains(&format!("tests::{test}")), "R{number}: there is no test {test}");
        assert!(!long.iter().any(|prefix| test.starts_with(prefix)), "R{number}: {test} is long");
    }
}
