//! The names and mistakes that the rules for uploads know. The explorer applies the same table
//! in the browser, so an expression must mean the same in Rust and in JavaScript.

use std::sync::LazyLock;

use ranch_api::secrets::NAME_TABLE_JSON;
use regex_automata::meta::Regex;
use serde::Deserialize;

#[derive(Deserialize)]
pub struct NameTable {
    /// Matches the names that people give to an ignore file, in lower case.
    pub file_name: String,
    /// What git, editors, file managers and other sync tools add to the name of a copy. The two
    /// groups are the parts of the original name. Additions that can overlap need separate
    /// expressions, because each finds only one original.
    pub copy_names: Vec<String>,
    /// Rules for the temporary files of editors, browsers and systems, and for the vault marker.
    pub temporary: Vec<String>,
    /// Rules for visible names that commonly hold secrets if git ignores them, separated by spaces.
    pub secret_names: Vec<String>,
    /// A mistake in a rule, the expression that finds it, and its replacement.
    pub repairs: Vec<(String, String, String)>,
}

#[expect(clippy::expect_used, reason = "the table is a constant, and the tests use it")]
pub static TABLE: LazyLock<NameTable> =
    LazyLock::new(|| serde_json::from_str(NAME_TABLE_JSON).expect("the table is valid"));

#[expect(clippy::expect_used, reason = "the table is a constant, and the tests use it")]
pub fn compile(flags: &str, expression: &str) -> Regex {
    Regex::new(&format!("(?{flags}){expression}")).expect("it is valid")
}
