//! Replicas compare their rows, so no release may write other rows than its predecessors.
//!
//! Replicated state therefore has no English, which could never be reworded. A refusal is a status
//! or a code, and gets its words when a server answers. Nor may a state machine use a value that
//! moves with releases.

use crate::assert_none;
use crate::messages::literals;
use crate::sources::{Source, files};

/// The code that decides which rows a log entry writes.
const STATE_MACHINES: [&str; 8] = [
    "crates/data/meta/src",
    "crates/data/store/src/compat",
    "crates/data/store/src/history",
    "crates/data/store/src/meta",
    "crates/data/store/src/scrolls",
    "crates/data/store/src/shard",
    "proto/src/child_key.rs",
    "proto/src/grant.rs",
];
/// What precedes a text that stays in this process: a label for an error, a check or a lint.
const LABELS: [&str; 5] = ["assert!(", "what: \"", "reached(\"", "reason = \"", "tracing::"];
/// The files that may ask for a refusal's words: for old cluster versions, and in place of a node.
const WITH_WORDS: [&str; 2] = ["meta/src/compat.rs", "meta/src/in_memory.rs"];

/// Names whose values differ between releases.
const OF_THE_RELEASE: [&str; 9] = [
    "SERVED_MIN",
    "FORMATS",
    "PROTOCOLS",
    "SupportedVersions",
    "Limit::Format",
    "CARGO_PKG_VERSION",
    "check_served()",
    "is_served()",
    "awaits_upgrade()",
];
/// Besides the state machines, the code that an entry's result depends on.
const APPLIED: [&str; 3] = ["crates/data/meta/src/", "crates/data/store/src/", "proto/src/"];
/// The files that define these names.
const DEFINITIONS: [&str; 2] = ["proto/src/versions.rs", "proto/src/directory.rs"];
/// The only use in the store: a binary stops at a format that it does not know.
const REFUSAL: [&str; 2] =
    ["SupportedVersions::ours().opened()", "use ranch_proto::versions::SupportedVersions;"];

fn sentences(source: &str) -> Vec<String> {
    let lines = source.lines().filter(|line| !LABELS.iter().any(|label| line.contains(label)));
    let texts = literals(&lines.collect::<Vec<_>>().join("\n"));
    texts.into_iter().filter(|text| text.split_whitespace().count() > 2).collect()
}

#[test]
fn state_machines_have_no_sentences() {
    let (mut faults, sources) = (Vec::new(), files(&["rs"]));
    for prefix in STATE_MACHINES {
        assert!(sources.iter().any(|it| it.path.starts_with(prefix)), "{prefix} has moved");
    }
    for Source { path, text } in sources {
        if !STATE_MACHINES.iter().any(|it| path.starts_with(it)) || path.ends_with("tests.rs") {
            continue;
        }
        let mut found = sentences(&text);
        if path.contains("/meta") && !WITH_WORDS.iter().any(|it| path.ends_with(it)) {
            let code = text.split("#[cfg(test)]").next().unwrap();
            let calls = [".explained()", ".to_string()"].into_iter().filter(|it| code.contains(it));
            found.extend(calls.map(str::to_owned));
        }
        faults.extend(found.iter().map(|it| format!("{path}: {it:?} may be stored; use a code")));
    }
    assert_none(&faults);
}

#[test]
fn state_machines_use_no_value_that_moves_with_releases() {
    let mut faults = Vec::new();
    for Source { path, text } in files(&["rs"]) {
        let is_applied = APPLIED.iter().any(|it| path.starts_with(it));
        if !is_applied || path.ends_with("tests.rs") || DEFINITIONS.contains(&path.as_str()) {
            continue;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let code = REFUSAL.iter().fold(code.to_owned(), |code, it| code.replace(it, ""));
        let found = OF_THE_RELEASE.iter().filter(|name| code.contains(**name));
        faults.extend(found.map(|name| format!("{path} uses {name}; ask for a `Feature` instead")));
    }
    assert_none(&faults);
}

#[test]
fn finds_sentences() {
    assert_eq!(
        sentences("Code::NoKey(format!(\"{id} has \\\n   expired\"))"),
        ["{id} has expired"]
    );
    assert!(sentences("StateError::Row { what: \"owner of a vector\" }").is_empty());
}
