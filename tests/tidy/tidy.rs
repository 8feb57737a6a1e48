//! Rules for this repository that no other tool checks: dependencies between crates, the contents
//! of source files, and references in documents.

// A test fails by panicking.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod layers;
mod long_tests;
mod messages;
mod node_handles;
mod old_features;
mod replicated_words;
mod sources;

use std::process::Command;

use sources::{Source, files, root};

/// Functions that the state machines must not call: applying a command must have the same result on
/// every replica, and when it is repeated.
const NOT_DETERMINISTIC: [&str; 4] =
    ["SystemTime::now", "Instant::now", "fastrand::", "getrandom::"];
/// What servers must take from `ranch_platform::host`.
const NOT_SIMULATED: [&str; 7] = [
    "task::spawn_blocking",
    "thread::spawn",
    "thread::park",
    ".blocking_send",
    ".blocking_recv",
    "SystemTime::now",
    "net::Tcp",
];

/// Modules at the top level of `node/src`.
const NODE_MODULES: &[&str] = &[
    "backup_reader",
    "calls",
    "cluster",
    "compat",
    "disaster_recovery",
    "embeddings",
    "error",
    "gossip",
    "handles",
    "leader",
    "lib",
    "membership",
    "network",
    "node",
    "options",
    "periodic_tasks",
    "placement",
    "replicas",
    "replication",
    "server",
    "storage",
    "tasks",
    "verify",
];
/// Modules of `crates/data/store/src`. Each may import only those before it, and `compat`.
const STORE_LAYERS: &[&str] = &[
    "keys",
    "value",
    "background",
    "error",
    "format",
    "db",
    "scrolls",
    "history",
    "shard",
    "meta",
    "compat",
    "read",
    "snapshot",
    "state_machine",
    "inspect",
    "lib",
];
/// Modules of `router/src`, likewise. A front end imports no other front end.
const ROUTER_LAYERS: &[&str] = &[
    "paths",
    "truncate",
    "metrics",
    "http",
    "options",
    "forwarding",
    "describe",
    "notes",
    "front",
    "routes",
    "control_plane",
    "routes::handler",
    "routes::table",
    "dispatch",
    "server",
    "toolkit",
    "lib",
];
/// Modules of `crates/gateway/control/src`, likewise.
const CONTROL_LAYERS: &[&str] = &[
    "error",
    "tenant_records",
    "tenants_file",
    "cluster",
    "notifications",
    "admin",
    "openapi",
    "routes",
    "lib",
];
/// Phrases about earlier builds, which belong in `CHANGELOG.md`.
const HISTORY: [&str; 9] = [
    "earlier build",
    "previous build",
    "formerly",
    "previously",
    "originally",
    "used to be",
    "was renamed",
    "in the past",
    "nowadays",
];

const COLUMNS_MAX: usize = 100;

/// Panics with a line for each fault.
fn assert_none(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn every_file_begins_with_its_description() {
    let mut faults = Vec::new();
    let rust = files(&["rs"]);
    assert!(rust.len() > 50, "the sources were not found");
    for file in &rust {
        if !file.text.starts_with("//! ") {
            faults.push(format!("{} does not begin with //!", file.path));
        }
    }
    assert_none(&faults);
}

#[test]
fn lines_have_at_most_100_columns() {
    let mut faults = Vec::new();
    for Source { path, text } in files(&["rs", "proto"]) {
        for (number, line) in text.lines().enumerate() {
            let columns = line.chars().count();
            if columns > COLUMNS_MAX {
                faults.push(format!("{path}:{}: {columns} columns", number + 1));
            }
        }
    }
    assert_none(&faults);
}

/// A test that reports a skip by itself would also skip in CI.
#[test]
fn tests_skip_only_through_the_shared_function() {
    let mut faults = Vec::new();
    for Source { path, text } in files(&["rs"]) {
        let skips = |line: &str| line.to_lowercase().contains("println!(\"skip");
        if path.contains("tests/") && text.lines().any(skips) {
            faults.push(format!("{path}: call `skip` of tests/support/programs.rs"));
        }
    }
    assert_none(&faults);
}

#[test]
fn files_have_no_open_tasks_and_no_paths_of_a_machine() {
    // Composed here, so that this file does not contain it.
    let undone = ["TO", "FIX", "XX"].map(|start| {
        format!(
            "{start}{}",
            if start == "TO" {
                "DO"
            } else if start == "FIX" {
                "ME"
            } else {
                "X"
            }
        )
    });
    let machine = ["work", "root", "home", "Users"].map(|top| format!("/{top}/"));
    let mut faults = Vec::new();
    let everywhere =
        ["rs", "proto", "toml", "md", "sh", "yml", "Makefile", "deps", "nextest", "run"];
    for Source { path, text } in files(&everywhere) {
        for (number, line) in text.lines().enumerate() {
            for word in undone.iter().chain(&machine) {
                if line.contains(word.as_str()) {
                    faults.push(format!("{path}:{}: {word}", number + 1));
                }
            }
        }
    }
    assert_none(&faults);
}

/// A reader could not follow such a value from where it is set to where it is used.
#[test]
fn no_context_travels_in_a_task_local() {
    // Composed here, so that this file does not contain it.
    let name = ["task_local", "!"].concat();
    let users = files(&["rs"]).into_iter().filter(|file| file.text.contains(&name));
    let faults = users.map(|file| format!("{}: pass the value instead of using {name}", file.path));
    assert_none(&faults.collect::<Vec<_>>());
}

#[test]
fn state_machines_are_deterministic() {
    let mut faults = Vec::new();
    let folders = ["crates/data/meta/src", "crates/data/store/src"];
    let state: Vec<_> = files(&["rs"])
        .into_iter()
        .filter(|file| folders.iter().any(|folder| file.path.starts_with(folder)))
        .filter(|file| !file.path.ends_with("/tests.rs"))
        .collect();
    assert!(!state.is_empty(), "the state machines have moved: change this path");
    for file in state {
        for (number, line) in file.text.lines().enumerate() {
            for word in NOT_DETERMINISTIC.iter().filter(|word| line.contains(**word)) {
                faults.push(format!("{}:{}: {word}", file.path, number + 1));
            }
        }
    }
    assert_none(&faults);
}

#[test]
fn servers_use_nothing_that_the_simulation_cannot_replace() {
    let servers = [
        "crates/base/disk/src",
        "crates/base/net/src",
        "crates/data/groups/src",
        "crates/data/meta/src",
        "crates/data/store/src",
        "crates/gateway/control/src",
        "raft/src",
        "node/src",
        "router/src",
    ];
    let mut faults = Vec::new();
    for Source { path, text } in files(&["rs"]) {
        if servers.iter().any(|dir| path.starts_with(dir)) && !path.ends_with("tests.rs") {
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let found = NOT_SIMULATED.iter().filter(|word| code.contains(**word));
            faults.extend(
                found.map(|word| format!("{path}: replace {word} by ranch_platform::host")),
            );
        }
    }
    assert_none(&faults);
}

/// Every file that a document names exists, and so does every document that a comment names.
#[test]
fn references_to_files_are_valid() {
    let paths: Vec<_> =
        files(&["rs", "md", "proto", "toml"]).into_iter().map(|file| file.path).collect();
    // Documents may omit the first directories of a path.
    let exists = |name: &str| {
        paths.iter().any(|path| {
            path.strip_suffix(name).is_some_and(|dir| dir.is_empty() || dir.ends_with('/'))
        })
    };
    let mut faults = Vec::new();
    for Source { path, text } in files(&["md", "rs", "proto", "toml", "sh", "yml"]) {
        let is_document = is_markdown(&path);
        for (number, line) in text.lines().enumerate() {
            let names: Vec<_> = if is_document {
                let quoted = line.split('`').skip(1).step_by(2);
                quoted
                    .filter(|name| name.strip_suffix(".rs").is_some() || is_document_path(name))
                    .collect()
            } else if line.trim_start().starts_with(['/', '#']) {
                let words = line.split_whitespace();
                let words = words.map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()));
                words.filter(|name| is_document_path(name)).collect()
            } else {
                Vec::new()
            };
            let missing = names.into_iter().filter(|name| !name.contains(' ') && !exists(name));
            faults.extend(missing.map(|name| format!("{path}:{}: no file {name}", number + 1)));
        }
    }
    assert_none(&faults);
}

/// The site has only the pages that are listed in one of the two tables of contents.
#[test]
fn every_page_is_in_the_table_of_contents() {
    let mut faults = Vec::new();
    for Source { path, .. } in files(&["md"]).iter().filter(|file| file.path.starts_with("docs/")) {
        let (index, name) = match path.strip_prefix("docs/decisions/") {
            Some(name) => ("docs/decisions/README.md", name),
            None => ("docs/SUMMARY.md", path.trim_start_matches("docs/")),
        };
        let contents = std::fs::read_to_string(root().join(index)).unwrap();
        if path != index && !contents.contains(&format!("]({name})")) {
            faults.push(format!("{path}: add it to {index}"));
        }
    }
    assert_none(&faults);
}

fn is_markdown(path: &str) -> bool {
    path.strip_suffix(".md").is_some()
}

/// Whether a word is the path of a document, such as `docs/reference/api.md`. Others that end like
/// that are often a user's files in an example.
fn is_document_path(word: &str) -> bool {
    word.strip_suffix(".md").is_some_and(|stem| {
        stem.starts_with("docs/") || stem.len() > 1 && stem.chars().all(|c| c.is_ascii_uppercase())
    })
}

/// The node's other modules belong in the folders of these.
#[test]
fn the_node_has_few_modules_at_its_top_level() {
    let mut faults = Vec::new();
    for Source { path, .. } in files(&["rs"]) {
        let module = path.strip_prefix("node/src/").and_then(|file| file.strip_suffix(".rs"));
        if module.is_some_and(|name| !name.contains('/') && !NODE_MODULES.contains(&name)) {
            faults.push(format!("{path}: move it into a folder"));
        }
    }
    assert_none(&faults);
}

#[test]
fn modules_import_only_lower_layers() {
    let mut faults = Vec::new();
    for (folder, layers) in [
        ("crates/data/store/src/", STORE_LAYERS),
        ("router/src/", ROUTER_LAYERS),
        ("crates/gateway/control/src/", CONTROL_LAYERS),
    ] {
        let layer = |module: &str| {
            let is_in = |layer: &&str| format!("{module}::").starts_with(&format!("{layer}::"));
            layers.iter().rposition(is_in)
        };
        for (module, used) in imports(folder) {
            let Some(own) = layer(&module) else { panic!("{module}: add it to the layers") };
            if layer(&used).is_some_and(|layer| layer > own) && !used.starts_with("compat") {
                faults.push(format!("{folder}: {module} imports {used}"));
            }
        }
    }
    assert_none(&faults);
}

#[test]
fn front_ends_are_independent_and_act_only_for_their_caller() {
    let front = |module: &str| module.strip_prefix("front::")?.split("::").next().map(String::from);
    let mut faults = Vec::new();
    for (module, used) in imports("router/src/") {
        if front(&module).zip(front(&used)).is_some_and(|(own, other)| own != other) {
            faults.push(format!("{module} imports {used}"));
        }
    }
    // A location without the caller's key would have no scope.
    let ways = ["TenantLocation::", "TenantLocation {", "on_behalf_of"];
    for Source { path, text } in files(&["rs"]) {
        if path.starts_with("router/src/front/") {
            let found = ways.iter().filter(|way| text.contains(**way));
            faults.extend(found.map(|way| format!("{path} uses {way}")));
        }
    }
    assert_none(&faults);
}

/// Unlike the check of the layers, this also finds a path that no `use` names.
#[test]
fn forwarding_knows_nothing_about_notes() {
    let words = ["notes::", "ranch_front_matter", "ranch_markdown", "ranch_merge", "ranch_search"];
    let mut forwarding = files(&["rs"]);
    forwarding.retain(|file| file.path.starts_with("router/src/forwarding"));
    assert!(!forwarding.is_empty(), "the module has moved: change this path");
    let mut faults = Vec::new();
    for Source { path, text } in forwarding {
        let found = words.iter().filter(|word| text.contains(**word));
        faults.extend(found.map(|word| format!("{path} uses {word}")));
    }
    assert_none(&faults);
}

/// R14: an iterator of the database itself would do work that no meter counts.
#[test]
fn the_store_iterates_only_with_a_meter() {
    // The check of the files serves no tenant, and counts the bytes of its own steps.
    let metered = [
        "crates/data/store/src/db/read/rows.rs",
        "crates/data/store/src/db/read/view.rs",
        "crates/data/store/src/db/disk/file_check.rs",
        // These iterate over a snapshot's inbox, which is a separate database.
        "crates/data/store/src/db/inbox/install.rs",
        "crates/data/store/src/snapshot/draft.rs",
    ];
    let ways = ["iterator(", "iterator_opt(", "iterator_cf", "DBRawIterator", "DBIterator"];
    let mut faults = Vec::new();
    for Source { path, text } in files(&["rs"]) {
        if path.starts_with("crates/data/store/src/") && !metered.contains(&path.as_str()) {
            let found = ways.iter().filter(|way| text.contains(**way));
            faults.extend(found.map(|way| format!("{path} uses {way}; iterate through a View")));
        }
    }
    assert_none(&faults);
}

/// Each module in a crate's `folder` with each path that it imports, without tests.
fn imports(folder: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for Source { path, text } in files(&["rs"]) {
        let Some(file) = path.strip_prefix(folder) else { continue };
        let module = file.trim_end_matches(".rs").replace('/', "::");
        let code = text.split("#[cfg(test)]").next().filter(|_| !module.contains("tests"));
        for import in code.unwrap_or_default().split("use crate::").skip(1) {
            let import = import.split(';').next().unwrap_or_default();
            let (parent, names) = import.split_once('{').unwrap_or(("", import));
            let paths = names.split([',', '}']).map(|name| format!("{parent}{}", name.trim()));
            found.extend(paths.map(|used| (module.clone(), used)));
        }
    }
    found
}

#[test]
fn documents_describe_only_the_present() {
    let mut faults = Vec::new();
    for Source { path, text } in files(&["md"]) {
        if !path.starts_with("docs/") {
            continue;
        }
        // Phrases may continue on the next line.
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
        let found = HISTORY.iter().filter(|phrase| text.contains(**phrase));
        faults.extend(found.map(|phrase| format!("{path}: {phrase}")));
    }
    assert_none(&faults);
}

#[test]
fn all_ways_to_start_a_node_tune_glibc_alike() {
    let tunables = |path: &str| {
        let text = std::fs::read_to_string(root().join(path)).unwrap();
        // The value may continue on the next line.
        let text = text.replace(['"', '\\', ' ', '\n'], "");
        let rest = text.split_once("glibc.malloc.").expect(path).1.chars();
        rest.take_while(|it| it.is_alphanumeric() || "._=:".contains(*it)).collect::<String>()
    };
    for path in [
        "deploy/ranch-node.service",
        "docs/reference/limits.md",
        "bench/measurements/support/sites.py",
        "scripts/release/image",
    ] {
        assert_eq!(tunables(path), tunables("src/server/up/child.rs"), "{path}");
    }
}

/// A variable in `MAKEFLAGS` would override that of jemalloc's own Makefile.
#[test]
fn arguments_of_make_do_not_reach_the_builds_of_libraries() {
    let probe = ["--silent", "--eval", r#"probe: ; @echo "$$DESTDIR,$$MAKEFLAGS""#, "probe"];
    let mut make = Command::new("make");
    make.current_dir(root()).env_remove("MAKEFLAGS").args(probe).arg("DESTDIR=/staging");
    assert_eq!(String::from_utf8(make.output().unwrap().stdout).unwrap(), "/staging,\n");
}
