//! The kinds of commands that the schema defines, and those that a node's log contains.
//!
//! Each field of `Command` and `MetaCommand` counts as a kind, and so does each kind of `Op` and
//! `RangeOp`. The names look like `Command.range` and `RangeOp.MOVE`.

use std::collections::BTreeSet;
use std::path::Path;

use ranch_proto::versions::FORMATS;
use serde_json::Value;
use tokio::process::Command;

use super::{previous_binary, read_list};
use crate::support::{BINARY, files_below, parse_json, stdout, text};

/// What to do about a missing kind.
pub const ADVICE: &str = "extend tests/lifecycle/released/every-command, or name the next cluster \
                          version in the field's comment, or explain in unsent-commands.txt why no \
                          leader has sent";

fn is_uppercase(name: &str) -> bool {
    !name.contains(char::is_lowercase)
}

/// The kinds in the schema, except those whose comment names the unreleased cluster version.
fn defined() -> BTreeSet<String> {
    let files = files_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("proto/schema"));
    let schema: String = files.values().map(|file| text(file)).collect();
    let unreleased = format!("cluster version {}", FORMATS.max);
    let mut kinds = BTreeSet::new();
    for message in ["Command", "MetaCommand", "Op", "RangeOp"] {
        let body = schema.split_once(&format!("\nmessage {message} {{")).unwrap().1;
        let mut comment = String::new();
        for line in body.lines().take_while(|line| *line != "}") {
            if let Some(words) = line.trim().strip_prefix("//") {
                comment += words;
            } else if !std::mem::take(&mut comment).contains(&unreleased)
                && let Some((declaration, _)) = line.split_once(" = ")
                && let Some(name) = declaration.rsplit(' ').next()
                && name != "UNSPECIFIED"
                && is_uppercase(name) == message.ends_with("Op")
            {
                kinds.insert(format!("{message}.{name}"));
            }
        }
    }
    kinds
}

/// The kinds that leaders must send during an upgrade.
pub fn expected() -> BTreeSet<String> {
    &(&defined() - &read_list("unsent-commands.txt")) - &of_recovery()
}

/// The kinds that only a recovery causes.
pub fn of_recovery() -> BTreeSet<String> {
    let meta = ["recover", "reconcile", "clear_loss"].map(|name| format!("MetaCommand.{name}"));
    meta.into_iter().chain(["Command.skip_revisions".to_owned()]).collect()
}

/// The entries of all groups of a stopped node.
pub struct Log(Vec<Value>);

impl Log {
    /// Also asserts that the previous release knows every field of every command.
    pub async fn read(data_dir: &Path) -> Self {
        let log = Self::read_with(Path::new(BINARY), data_dir).await;
        let unknown = &log.fields() - &Self::read_with(&previous_binary(), data_dir).await.fields();
        assert!(unknown.is_empty(), "these fields need a `Feature`: {unknown:?}");
        log
    }

    async fn read_with(binary: &Path, data_dir: &Path) -> Self {
        let mut command = Command::new(binary);
        command.args(["debug", "log", "--dir"]).arg(data_dir).env_clear().current_dir(data_dir);
        Self(stdout(&command.output().await.unwrap()).lines().map(parse_json).collect())
    }

    /// The paths of all fields in the commands, such as `.ops.ttl_ms`.
    fn fields(&self) -> BTreeSet<String> {
        fn collect(value: &Value, path: &str, found: &mut BTreeSet<String>) {
            items(value).for_each(|item| collect(item, path, found));
            for (name, member) in value.as_object().into_iter().flatten() {
                let path = format!("{path}.{name}");
                collect(member, &path, found);
                found.insert(path);
            }
        }
        let mut found = BTreeSet::new();
        self.0.iter().for_each(|entry| collect(&entry["commands"], "", &mut found));
        found
    }

    /// Keeps the entries that other nodes than `follower` have proposed since a time of day.
    pub fn received(mut self, follower: u32, since_ms: u64) -> Self {
        let own = format!("{follower}.");
        self.0.retain(|entry| {
            entry["stamp_ms"].as_u64() >= Some(since_ms)
                && !entry["leader"].as_str().unwrap().starts_with(&own)
        });
        self
    }

    pub fn kinds(&self) -> BTreeSet<String> {
        let mut kinds = BTreeSet::new();
        for entry in &self.0 {
            let message = if entry["shard"] == 0 { "MetaCommand" } else { "Command" };
            for command in items(&entry["commands"]) {
                let fields = command.as_object().unwrap().keys();
                kinds.extend(fields.map(|field| format!("{message}.{field}")));
                let ops = items(&command["ops"]).map(|op| ("Op", op));
                for (message, op) in ops.chain([("RangeOp", &command["range"])]) {
                    kinds.extend(op["kind"].as_str().map(|kind| format!("{message}.{kind}")));
                }
            }
        }
        kinds
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[test]
fn the_exceptions_name_kinds_of_the_schema() {
    let unknown = &(&read_list("unsent-commands.txt") | &of_recovery()) - &defined();
    assert!(unknown.is_empty(), "the schema has no {unknown:?}");
    for kind in ["Command.stage", "MetaCommand.add_key", "Op.TOUCH", "RangeOp.MOVE"] {
        assert!(expected().contains(kind), "{kind}");
    }
}
