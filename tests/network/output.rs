//! Every command follows the habits of the shell. Each row runs as text and with `--json`, on a
//! good network. `tests/tidy` also checks the messages that no row prints.

use futures_util::{StreamExt, stream};
use serde_json::{Deserializer, Value};

use crate::network::cell::{Cell, Run, Servers};
use crate::network::commands::{self, Row, global, row};
use crate::network::{CONCURRENT_CELLS, empty, state};
use crate::support::stdout;

/// Rows for the commands that the table omits, and for other forms of its commands.
const FURTHER_ROWS: &[Row] = &[
    row("context list", &[]).before("login"),
    row("context use home", &[]).before("login --name home"),
    row("context remove home", &[]).before("login --name home"),
    row("logout", &[]).before("login"),
    global("certs init", &[]),
    global("certs issue node4 --id 4", &[]).before("certs init"),
    global("certs rotate", &[]).before("certs init"),
    global("certs rotate --ca", &[]).before("certs init"),
    global("certs show", &[]).before("certs init"),
    global("certs ca", &[]).before("certs init"),
    global("backup --new-key key", &[]),
    global("node token --revoke-all", &[]),
    global("doctor --config {config}", &[]).or_verdict(" found"),
    global("bench --seconds 1 --warmup-seconds 0 --clients 1 --keys 1 --rate 9", &[]),
];
/// The commands that have no row, with the reason.
const NOT_RUN: &[(&[&str], &str)] = &[
    (&["up", "init", "router", "node join", "completions"], "they report nothing"),
    (&["certs replace-ca", "node reconnect"], "they need a machine from `ranch init`"),
    (&["deploy", "node secret", "node readmit"], "they are for listed machines with own keys"),
    (&["node forget-cluster"], "it needs a machine that has lost its data"),
    (&["debug log", "debug rows", "debug export"], "they print only JSON"),
    (&["node remove", "node restart", "reset"], "they would disturb the cluster of the other rows"),
];
/// The output of these commands belongs to another program.
const RELAYS: [&str; 2] = ["mcp", "lock"];
/// The results of these commands name remedies, which may be other commands.
const ADVISERS: [&str; 4] = ["status", "doctor", "recover", "certs"];
/// Words that end with `s`, and may follow the number 1.
const NO_PLURALS: [&str; 8] = ["s", "ms", "is", "has", "was", "runs", "leads", "as"];

/// What is wrong with the output of a command, if anything.
fn fault(line: &str, text: &Run, json: &Run) -> Option<&'static str> {
    let values: Result<Vec<Value>, _> = Deserializer::from_str(&json.stdout).into_iter().collect();
    let values = values.unwrap_or_default();
    let has_secret = |value: &Value| value["api_key"].is_string() || value["token"].is_string();
    let name = line.split(' ').next().unwrap();
    let all = [text.stdout.as_str(), &text.stderr].concat();
    let is_for_notes = commands::SCROLLS.iter().any(|row| row.line.starts_with(line));
    if values.is_empty() || !values.iter().all(|value| value.is_object() || value.is_array()) {
        Some("with --json, standard output must have JSON and nothing else")
    } else if values.iter().any(has_secret) && text.stdout.split_whitespace().count() != 1 {
        Some("a key or token must be alone on standard output")
    } else if text.stdout.contains("`ranch ") && !ADVISERS.contains(&name) {
        Some("advice belongs on standard error")
    } else if has_wrong_plural(&all) {
        Some("a number and its noun must agree")
    } else if is_for_notes && all.contains("phext") && !line.contains("phext") {
        Some("the user has named no phext, and may not know the word")
    } else {
        None
    }
}

fn has_wrong_plural(text: &str) -> bool {
    let is_plural = |word: &str| word.ends_with('s') && !NO_PLURALS.contains(&word);
    let after_one = text.lines().flat_map(|line| {
        line.split(' ').zip(line.split(' ').skip(1)).filter(|(number, _)| *number == "1")
    });
    let mut nouns = after_one.map(|(_, word)| word.trim_end_matches([',', ';', ':', '.', ')']));
    text.contains("(s)") || nouns.any(is_plural)
}

async fn check_row(servers: Servers<'_>, row: &Row) -> Result<(), String> {
    let line = row.line.replace(" --json", "");
    let line = line.replace("{config}", &format!("{}/ranch.toml", servers.ranch.dir().display()));
    let text = Cell::prepare(servers, row).await.run_line(&line).await?;
    let with_json = line.replace(" --patch", "") + " --json";
    let json = Cell::prepare(servers, row).await.run_line(&with_json).await?;
    if row.verdict.is_some_and(|verdict| json.stdout.is_empty() && json.stderr.contains(verdict)) {
        return Ok(());
    }
    let Some(fault) = fault(&line, &text, &json) else { return Ok(()) };
    Err(format!("`ranch {line}`: {fault}\n{}{}{}", text.stdout, text.stderr, json.stdout))
}

#[tokio::test]
async fn every_command_follows_the_rules_for_output() {
    let ranch = empty(3, 2).await;
    let servers = Servers { ranch: &ranch, s3: None };
    state::add_tenant(&ranch, "will", false).await;
    stdout(&servers.command(&["backup", &servers.location("will")]).output().await.unwrap());
    let mut faults = Vec::new();
    // Backups come first, while there are few tenants and none of them moves.
    for rows in commands::TABLES.into_iter().rev().chain([FURTHER_ROWS]) {
        let rows = rows.iter().filter(|row| !RELAYS.iter().any(|it| row.line.starts_with(it)));
        let runs = stream::iter(rows).map(|row| check_row(servers, row));
        let results: Vec<_> = runs.buffer_unordered(CONCURRENT_CELLS).collect().await;
        faults.extend(results.into_iter().filter_map(Result::err));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

#[test]
fn every_omitted_command_has_a_row_here_or_a_reason() {
    for name in commands::OMITTED.iter().flat_map(|(names, _reason)| *names) {
        let has_row = FURTHER_ROWS.iter().any(|row| row.line.starts_with(name));
        assert!(has_row || NOT_RUN.iter().any(|(names, _)| names.contains(name)), "{name}");
    }
}

#[test]
fn finds_output_that_breaks_a_rule() {
    let run = |stdout: &str| Run { is_success: true, stdout: stdout.into(), stderr: String::new() };
    for (line, text, json) in [
        ("status", "fine", ""),
        ("status", "fine", "{}\nfine"),
        ("node token", "abc\nshown only once", r#"{"token":"abc"}"#),
        ("node drain", "done; see `ranch status`", "{}"),
        ("verify", "intact: 1 scrolls, 2 bytes", "{}"),
        ("import in/", "phexts that were up to date: 0", "{}"),
    ] {
        assert!(fault(line, &run(text), &run(json)).is_some(), "{text}");
    }
    assert_eq!(fault("verify", &run("1 scroll in 1 s, 21 bytes"), &run("[]")), None);
}
