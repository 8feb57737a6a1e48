//! Keeps a node's tasks from reaching more than they need. See `node/src/handles.rs`.

use crate::assert_none;
use crate::sources::{Source, files};

/// Types that reach much of a node, each with the files and folders in `node/src` that may name it.
const WIDE_TYPES: [(&str, &[&str]); 5] = [
    ("Handles", &["handles.rs", "node.rs", "server/lifecycle.rs", "tasks/all.rs"]),
    ("Loopback", &["node.rs", "server.rs", "server/lifecycle.rs", "tasks/all.rs"]),
    ("RequestHandler", &["server/"]),
    ("PeerReports", &["gossip.rs", "gossip/exchange.rs", "handles.rs", "server/status.rs"]),
    (
        "Replicas",
        &[
            "handles.rs",
            "placement.rs",
            "placement/replica_gc.rs",
            "replicas.rs",
            "replicas/lifecycle.rs",
        ],
    ),
];

/// The node's files without their comment lines, by their paths in `node/src`.
fn node_code() -> Vec<Source> {
    let code = |Source { path, text }| {
        let lines: Vec<_> = text.lines().filter(|it| !it.trim_start().starts_with("//")).collect();
        Some(Source { path: path.strip_prefix("node/src/")?.to_owned(), text: lines.join("\n") })
    };
    files(&["rs"]).into_iter().filter_map(code).collect()
}

fn names(code: &str, name: &str) -> bool {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == name)
}

#[test]
fn tasks_take_narrow_handles() {
    let (code, mut faults) = (node_code(), Vec::new());
    for (name, places) in WIDE_TYPES {
        let users: Vec<_> = code.iter().filter(|file| names(&file.text, name)).collect();
        for Source { path, .. } in &users {
            if !places.iter().any(|place| path.starts_with(place)) {
                faults
                    .push(format!("node/src/{path}: replace {name} by the handles that it needs"));
            }
        }
        for place in places {
            if !users.iter().any(|file| file.path.starts_with(place)) {
                faults.push(format!("node/src/{place} does not name {name}: update WIDE_TYPES"));
            }
        }
    }
    assert_none(&faults);
}
