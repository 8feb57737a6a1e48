//! Rules for cluster versions that are no longer served belong in their crate's `compat` module.

use crate::assert_none;
use crate::sources::{Source, files, root};

/// Single conditions within code that all versions share, in their order in each file. Add to this
/// list only when `SERVED_MIN` is raised.
const REMAINING: &[(&str, &[&str])] = &[
    ("shard/job.rs", &["Operations"]),
    ("shard/moving.rs", &["MoveSources"]),
    ("shard/range.rs", &["Operations", "CompleteRestores", "ErasureAcrossMoves"]),
    ("shard/range/erasure.rs", &["ErasureAcrossMoves"]),
    ("shard/recovery.rs", &["LossMarks", "SetAside"]),
    ("shard/repeats.rs", &["TextRows"]),
    ("shard/scroll_executor.rs", &["KeptReads"]),
    (
        "shard/scroll_executor/plan_run.rs",
        &["MoveSources", "LiteralPaths", "ErasureAcrossMoves", "Parts"],
    ),
    (
        "shard/scroll_executor/retention.rs",
        &["ProtectedDeletions", "Parts", "KeptPrefixes", "ProtectedDeletions", "HistoryShares"],
    ),
    ("shard/scroll_executor/scroll_change.rs", &["Parts", "KeptPrefixes"]),
    ("shard/scroll_executor/transaction.rs", &["CompleteUndo", "PhextChanges"]),
    ("shard/scroll_executor/uploads.rs", &["UploadEviction"]),
];

/// The crates that this rule covers: those that a server consists of.
const CRATES: [&str; 5] = ["crates/base/", "crates/data/", "node/", "proto/", "router/"];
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
        let found: Vec<_> =
            words_after(&text, "Feature::").filter(|name| is_old(name, &versions)).collect();
        let listed = REMAINING.iter().find(|it| it.0 == file).map_or(&[][..], |it| it.1);
        if found != listed {
            faults.push(format!("{path} checks for {found:?}, but REMAINING lists {listed:?}"));
        }
    }
    assert_none(&faults);
}
