//! Rules for cluster versions that are no longer served belong in their crate's `compat` module.

use crate::assert_none;
use crate::sources::{Source, files, root};

/// The crates that this rule covers: those that a server consists of.
const CRATES: [&str; 6] =
    ["crates/base/", "crates/data/", "crates/gateway/", "node/", "proto/", "router/"];
/// The files that define features and formats, besides the `compat` modules.
const DEFINITIONS: [&str; 2] = ["proto/src/versions.rs", "crates/data/store/src/format.rs"];

/// The word after each occurrence of `prefix`, outside of comments.
fn words_after<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = code.lines().filter_map(|line| line.split("//").next());
    let rests = lines.flat_map(move |line| line.split(prefix).skip(1));
    rests.filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric()).next())
}

/// Whether every served cluster has a feature, according to the source of `Feature::since`.
fn is_old(feature: &str, versions: &str) -> bool {
    let number = |code: &str, prefix: &str| {
        let mut numbers = code.split_once(prefix).unwrap().1.split(|c: char| !c.is_ascii_digit());
        numbers.find_map(|digits| digits.parse::<u32>().ok()).unwrap()
    };
    let arms = versions.split_once("fn since").unwrap().1;
    let mut rests = arms.match_indices("Self::").map(|(at, _)| &arms[at..]);
    let arm = rests.find(|rest| words_after(rest, "Self::").next() == Some(feature));
    let arm = arm.expect("features are written as `Feature::Name`");
    number(arm, "=>") <= number(versions, "SERVED_MIN: u32 =")
}

#[test]
fn servers_check_for_old_features_only_in_compat() {
    let versions = std::fs::read_to_string(root().join("proto/src/versions.rs")).unwrap();
    let mut faults = Vec::new();
    for Source { path, text } in files(&["rs"]) {
        let Some((folder, file)) = path.split_once("src/") else { continue };
        let is_covered = CRATES.iter().any(|it| folder.starts_with(it));
        if !is_covered || file.starts_with("compat") || DEFINITIONS.contains(&path.as_str()) {
            continue;
        }
        let found = words_after(&text, "Feature::").filter(|name| is_old(name, &versions));
        faults.extend(found.map(|name| format!("{path} checks for {name}; move that to compat")));
    }
    assert_none(&faults);
}
