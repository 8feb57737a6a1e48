//! Replicated state has no English: replicas compare their rows, so a stored sentence could never
//! be reworded. A refusal is a status or a code, and gets its words when a server answers.

use crate::assert_none;
use crate::messages::literals;
use crate::sources::{Source, files};

/// The code that decides which rows a log entry writes.
const STATE_MACHINES: [&str; 7] = [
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
const WITH_WORDS: [&str; 2] = ["compat/meta.rs", "meta/in_memory.rs"];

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
fn finds_sentences() {
    assert_eq!(
        sentences("Code::NoKey(format!(\"{id} has \\\n   expired\"))"),
        ["{id} has expired"]
    );
    assert!(sentences("StateError::Row { what: \"owner of a vector\" }").is_empty());
}
