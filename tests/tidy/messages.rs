//! The messages and help texts of commands have real plurals, and no terms of the implementation.
//!
//! `tests/network/output.rs` checks what the commands print when they run.

use super::sources::{files, root};

/// The folders whose messages the commands print.
const FOLDERS: [&str; 8] = [
    "src/",
    "crates/apps/cli/src/",
    "crates/apps/connection/src/",
    "crates/apps/machines/src/",
    "crates/apps/terminal/src/",
    "crates/apps/sync/src/",
    "crates/apps/backup/src/",
    "crates/base/http_client/src/",
];
/// Terms that only the readers of `ARCHITECTURE.md` know.
const INTERNAL_TERMS: &str =
    "tenure fence incarnation generation tombstone gossip learner admission intent anchor";
/// What messages count. `ranch_platform::plural` gives these nouns the right form.
const COUNTED: &str = "backups bytes certificates changes chunks clients conflicts contexts \
    deletions files folders groups keys links machines nodes notes others paths phexts problems \
    replicas requests rounds routers scrolls shards tenants versions";
/// Words that may stand between a number and its noun.
const ADJECTIVES: &str = "damaged earlier failed more new old other recent";

fn is_in(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

/// What is wrong with a text, if anything.
fn fault(text: &str) -> Option<&'static str> {
    let mut words = text.split(|character: char| !character.is_alphabetic());
    if words.any(|word| is_in(INTERNAL_TERMS, word.to_lowercase().trim_end_matches('s'))) {
        Some("has an internal term")
    } else if text.contains("(s)") || text.split('{').skip(1).any(has_fixed_plural) {
        Some("needs `plural::counted`")
    } else {
        None
    }
}

/// Whether a text that begins inside of a placeholder is like `count} files`.
fn has_fixed_plural(text: &str) -> bool {
    let Some((name, rest)) = text.split_once("} ") else { return false };
    let is_variable = name.chars().all(|it| it.is_lowercase() || it == '_');
    let noun = rest.split(' ').find(|word| !is_in(ADJECTIVES, word)).unwrap_or_default();
    is_variable && is_in(COUNTED, noun.trim_end_matches(|it: char| !it.is_alphabetic()))
}

/// The string literals of a file of Rust, without those of its tests.
pub fn literals(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or(source);
    let joined: String = code.split("\\\n").map(str::trim_start).collect();
    let joined = joined.replace("\\\"", "").replace("'\"'", "");
    let lines = joined.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.flat_map(|line| line.split('"').skip(1).step_by(2)).map(str::to_owned).collect()
}

#[test]
fn messages_have_real_plurals_and_no_internal_terms() {
    let mut texts = Vec::new();
    for file in files(&["rs"]) {
        if FOLDERS.iter().any(|it| file.path.starts_with(it)) && !file.path.contains("test") {
            texts.extend(literals(&file.text).into_iter().map(|text| (file.path.clone(), text)));
        }
    }
    // Another test keeps this page equal to the help texts.
    let page = "docs/reference/commands.md";
    let help = std::fs::read_to_string(root().join(page)).unwrap();
    texts.extend(help.lines().map(|line| (page.to_owned(), line.to_owned())));
    assert!(texts.len() > 3_000, "only {} texts", texts.len());
    let describe =
        |(path, text): &(String, String)| Some(format!("{path}: {text:?} {}", fault(text)?));
    let faults: Vec<_> = texts.iter().filter_map(describe).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn finds_wrong_messages() {
    for (source, faults) in [
        ("format!(\"moved {count} scroll(s)\")", 1),
        ("format!(\"removed {} \\\n    old backups, and more\", n)", 1),
        ("#[error(\"the \\\"Fences\\\" differ\")]", 1),
        ("// \"{count} files\"\nSome(s) => format!(\"{files} of {FILES_MAX} files\")", 0),
    ] {
        let found = literals(source).iter().filter_map(|text| fault(text)).count();
        assert_eq!(found, faults, "{source}");
    }
}
