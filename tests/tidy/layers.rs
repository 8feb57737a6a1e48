//! Keeps the dependencies between crates, and the files that they include, pointing down.
//! `ARCHITECTURE.md` explains the layers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::assert_none;
use crate::sources::{Source, files, root};

/// The layers from the bottom up, each with the folders of its crates.
const LAYERS: [(&str, &[&str]); 7] = [
    ("base", &["proto", "crates/base"]),
    ("replicated core", &["raft"]),
    ("text", &["crates/text"]),
    ("tenant data", &["crates/data", "node"]),
    ("gateway", &["router", "crates/gateway"]),
    ("applications", &["crates/apps"]),
    ("tools", &["chaos", "bench", "tests"]),
];
/// The package at the root is the binary.
const ROOT_LAYER: &str = "applications";

/// What the layers would allow: crates, and what they must not depend on even indirectly.
const APART: [(&[&str], &[&str], &str); 7] = [
    (&["router", "control"], &["disk", "raft", "node"], "a router has no database"),
    (
        &["cli", "backup", "sync", "chaos"],
        &["disk", "raft", "node", "router"],
        "clients use the HTTP API, and also run on macOS and Windows",
    ),
    (&["chaos"], &["cli"], "chaos runs the binary, as users do"),
    (&["backup", "sync"], &["backup", "sync", "cli"], "applications are independent"),
    (
        &["front-matter", "markdown", "merge", "search", "compression"],
        &["platform", "raft"],
        "these libraries have no I/O",
    ),
    (&["raft", "store", "groups", "meta", "placement"], &["net"], "only the node has sockets"),
    (&["model"], &["proto", "front-matter"], "the specification shares no code with the product"),
];
/// Libraries that only some crates may use.
const RESTRICTED: [(&str, &[&str]); 3] = [
    ("saphyr-parser", &["front-matter"]),
    ("rocksdb", &["disk", "store", "raft"]),
    ("openraft", &["raft", "groups", "node", "sim"]),
];

/// The ways in which a source file can name another file for the compiler.
const INCLUDES: [&str; 4] = ["include_str!(", "include_bytes!(", "include!(", "#[path"];
/// Files that a lower layer may include. The explorer links to them, because an npm package cannot
/// contain links.
const SHARED_SCRIPTS: [&str; 3] = [
    "clients/typescript/src/parts.js",
    "clients/typescript/src/sha256.js",
    "clients/typescript/src/xxh3.js",
];

/// A crate of the workspace. Names lack the prefix `ranch-`.
struct Package {
    /// Index into [`LAYERS`].
    layer: usize,
    dependencies: Vec<String>,
    test_dependencies: Vec<String>,
}

fn packages() -> BTreeMap<String, Package> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .expect("cargo runs, since it runs this test");
    let metadata: Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    let name = |it: &Value| it["name"].as_str().unwrap().trim_start_matches("ranch-").to_owned();
    let package = |package: &Value| {
        let folder = Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap();
        let folder = folder.strip_prefix(metadata["workspace_root"].as_str().unwrap()).unwrap();
        let names = |for_tests: bool| {
            let all = package["dependencies"].as_array().unwrap().iter();
            all.filter(|it| (it["kind"] == "dev") == for_tests).map(name).collect()
        };
        let (dependencies, test_dependencies) = (names(false), names(true));
        (name(package), Package { layer: layer_of(folder), dependencies, test_dependencies })
    };
    metadata["packages"].as_array().unwrap().iter().map(package).collect()
}

fn layer_of(folder: &Path) -> usize {
    let found = LAYERS.iter().position(|(name, folders)| {
        folders.iter().any(|it| folder.starts_with(it))
            || (folder.is_empty() && *name == ROOT_LAYER)
    });
    found.unwrap_or_else(|| panic!("{} is in no layer", folder.display()))
}

/// The layer of a file. Files outside the layers' folders belong to the package at the root.
fn layer_of_file(file: &Path) -> usize {
    let is_in = |folders: &[&str]| folders.iter().any(|it| file.starts_with(it));
    let found = LAYERS.iter().position(|(_, folders)| is_in(folders));
    found.unwrap_or_else(|| layer_of(Path::new("")))
}

/// The relative paths that `code` includes, without generated files. Of a concatenated path, this
/// is the first piece, which must name a folder.
fn included_paths(code: &str) -> Vec<&str> {
    let arguments = INCLUDES.iter().flat_map(|include| code.split(include).skip(1));
    let paths = arguments.filter_map(|argument| {
        let argument = argument.trim_start_matches([' ', '=', '\n']);
        let argument = argument.trim_start_matches("concat!(").trim_start();
        let is_generated = argument.starts_with(r#"env!("OUT_DIR")"#);
        (!is_generated).then(|| argument.split('"').nth(1).unwrap_or_default())
    });
    paths.collect()
}

/// The file at `path`, or the entries of the folder there, with symbolic links resolved.
fn resolve(path: &Path) -> Vec<PathBuf> {
    let found = match std::fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| entry.unwrap().path()).collect(),
        Err(_) => vec![path.to_owned()],
    };
    let real = |it: &PathBuf| it.canonicalize().unwrap_or_else(|_| panic!("no {}", it.display()));
    found.iter().map(real).collect()
}

/// The workspace's crates that are compiled into the crate `name`.
fn reachable<'a>(packages: &'a BTreeMap<String, Package>, name: &str) -> BTreeSet<&'a str> {
    let ours = packages[name].dependencies.iter().filter(|it| packages.contains_key(*it));
    ours.flat_map(|it| reachable(packages, it).into_iter().chain([it.as_str()])).collect()
}

#[test]
fn dependencies_point_down() {
    let (packages, mut faults) = (packages(), Vec::new());
    for (name, package) in &packages {
        // Tests of the gateway and the applications may use the tools.
        let may_use_tools = matches!(LAYERS[package.layer].0, "gateway" | "applications");
        let of_tests = package.test_dependencies.iter().filter(|_| !may_use_tools);
        for dependency in package.dependencies.iter().chain(of_tests) {
            if let Some(used) = packages.get(dependency).filter(|it| it.layer > package.layer) {
                let [low, high] = [package, used].map(|it| LAYERS[it.layer].0);
                faults.push(format!("{name} ({low}) must not depend on {dependency} ({high})"));
            }
        }
    }
    assert_none(&faults);
}

/// Tests are exempt, because they share examples across crates and languages.
#[test]
fn included_files_come_from_no_higher_layer() {
    let (root, mut faults) = (root().canonicalize().unwrap(), Vec::new());
    for Source { path, text } in files(&["rs"]) {
        if path.split('/').any(|name| name == "tests" || name == "tests.rs") {
            continue;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let (own, folder) = (layer_of_file(Path::new(&path)), root.join(&path).with_file_name(""));
        for file in included_paths(code).into_iter().flat_map(|it| resolve(&folder.join(it))) {
            let file = file.strip_prefix(&root).unwrap();
            let layer = layer_of_file(file);
            if layer > own && !SHARED_SCRIPTS.iter().any(|it| file == Path::new(it)) {
                let (low, high, file) = (LAYERS[own].0, LAYERS[layer].0, file.display());
                faults.push(format!("{path} ({low}) must not include {file} ({high})"));
            }
        }
    }
    assert_none(&faults);
}

#[test]
fn every_way_to_include_a_file_is_seen() {
    let code = r#"
        const A: &str = include_str!("../a.json");
        const B: &[u8] = include_bytes!(concat!("../b/", $name));
        include!(
            "c.rs"
        );
        include!(concat!(env!("OUT_DIR"), "/generated.rs"));
        #[path = "../d.rs"]
        mod d;
    "#;
    assert_eq!(included_paths(code), ["../a.json", "../b/", "c.rs", "../d.rs"]);
}

#[test]
fn independent_crates_stay_apart() {
    let (packages, mut faults) = (packages(), Vec::new());
    for (users, forbidden, reason) in APART {
        assert!(forbidden.iter().all(|it| packages.contains_key(*it)), "{forbidden:?} must exist");
        for user in users {
            let used = reachable(&packages, user);
            let found = forbidden.iter().filter(|it| used.contains(**it));
            faults.extend(found.map(|it| format!("{user} must not depend on {it}: {reason}")));
        }
    }
    assert_none(&faults);
}

#[test]
fn restricted_libraries_have_only_permitted_users() {
    for (name, package) in packages() {
        for (library, users) in RESTRICTED {
            let mut all = package.dependencies.iter().chain(&package.test_dependencies);
            let uses = all.any(|it| it == library);
            assert!(!uses || users.contains(&name.as_str()), "{name} must not use {library}");
        }
    }
}
