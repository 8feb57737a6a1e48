//! Importing an export or an archive restores the same data, for all kinds of scrolls.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, TestRunner};
use ranch_chaos::client::endpoint;
use ranch_chaos::{Client, Ranch};
use serde_json::{Value, json};

use crate::cli::shell::Shell;
use crate::support::{as_admin, assert_contains, cli, parse_json, refusal, small_ranch, stdout};

/// A phext whose scrolls are all deleted before the export.
const EMPTIED: &str = "emptied";
/// Names of phexts that could conflict with names of files.
const PHEXTS: [&str; 6] = ["index", "a b&c", "ü.x", ".", "-x", "named-scrolls"];
const NAMES: [&str; 4] =
    ["notes/todo", "notes/2026/x", "agent.1.1/notes.x.1/1.1.1", "1.1.1/1.1.1/1.1.z"];
const UNUSUAL: [&str; 13] = [
    "-",
    "--replace",
    "\n",
    "\r\n",
    "\0",
    "\u{feff}",
    "\u{2}\u{3}",
    "{\"c\":\"a/b\"}",
    "\\",
    "\"",
    "牧場",
    "🐎",
    " \t",
];

#[derive(Clone, Debug)]
struct Scroll {
    phext: &'static str,
    at: String,
    text: String,
}

fn scroll() -> impl Strategy<Value = Scroll> {
    let component = prop_oneof![9 => 1..4_u32, 1 => 1..3_000_u32];
    let numeric = vec(component, 9).prop_map(|c| {
        format!("{}.{}.{}/{}.{}.{}/{}.{}.{}", c[0], c[1], c[2], c[3], c[4], c[5], c[6], c[7], c[8])
    });
    let at = prop_oneof![
        16 => numeric,
        6 => select(&NAMES[..]).prop_map(str::to_owned),
        // In phext format, four billion delimiters would precede it.
        1 => Just("1.1.1/1.1.1/1.1.4294967295".to_owned()),
    ];
    let piece = prop_oneof![select(&UNUSUAL[..]).prop_map(str::to_owned), "[a-zäß]{1,20}"];
    let text = vec(piece, 1..8).prop_map(|pieces| pieces.concat());
    (select(&PHEXTS[..]), at, text).prop_map(|(phext, at, text)| Scroll { phext, at, text })
}

fn write_op(Scroll { phext, at, text }: &Scroll) -> Value {
    json!({"op": "write", "p": phext, "c": at, "text": text})
}

async fn batch(client: &mut Client, ops: Vec<Value>) {
    let body = json!({ "ops": ops }).to_string();
    let answer = client.send(http::Method::POST, "/api/v2/batch", &[], body).await.unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// All scrolls of a phext as JSON.
async fn contents(client: &mut Client, phext: &str) -> Value {
    let target = endpoint("json-export", phext, "1.1.1/1.1.1/1.1.1");
    let answer = client.get(&target).await.unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    serde_json::from_slice(&answer.body).unwrap()
}

async fn assert_same(from: &mut Client, to: &mut Client, phexts: &BTreeSet<&str>, how: &str) {
    for phext in phexts {
        let (expected, found) = (contents(from, phext).await, contents(to, phext).await);
        assert_eq!(found, expected, "phext {phext:?} after {how}");
    }
}

/// Writes scrolls that an import with `--replace` must delete.
async fn write_obsolete(client: &mut Client, phexts: &BTreeSet<&str>, places: &[&str]) {
    let ops = phexts.iter().flat_map(|phext| {
        let op = move |at: &&str| json!({"op": "write", "p": phext, "c": at, "text": "obsolete"});
        places.iter().map(op)
    });
    batch(client, ops.collect()).await;
}

async fn round_trip(ranch: &Ranch, case: usize, scrolls: &[Scroll]) {
    let add = async |name: &str| ranch.add_tenant(&format!("{name}-{case}")).await.unwrap();
    let from_id = format!("from-{case}");
    let (from_key, archive_key, export_key) =
        (add("from").await, add("archive").await, add("export").await);
    let mut from = ranch.client(Some(&from_key));
    batch(&mut from, scrolls.iter().map(write_op).collect()).await;
    let emptied = |op: &str| json!({"op": op, "p": EMPTIED, "c": "1.1.1/1.1.1/1.1.1"});
    let mut filled = emptied("write");
    filled["text"] = "for now".into();
    batch(&mut from, vec![filled, emptied("delete")]).await;
    let mut phexts: BTreeSet<&str> = scrolls.iter().map(|scroll| scroll.phext).collect();

    // An archive is complete, so its import can also replace all data.
    let tar = ranch.dir().join(format!("{from_id}.tar"));
    let tar = tar.to_str().unwrap();
    stdout(&cli(ranch, "", ["tenant", "archive", &from_id, tar]).await);
    let mut to = ranch.client(Some(&archive_key));
    write_obsolete(&mut to, &phexts, &["1.1.1/1.1.1/1.1.2", "obsolete/at/a/name"]).await;
    stdout(&cli(ranch, &archive_key, ["import", tar, "--replace"]).await);
    assert_same(&mut from, &mut to, &phexts, "an archive").await;
    // A second import changes and reports nothing.
    stdout(&cli(ranch, &archive_key, ["import", tar]).await);

    let dir = ranch.dir().join(&from_id);
    fs::create_dir(&dir).unwrap();
    phexts.insert(EMPTIED);
    for phext in &phexts {
        let file = dir.join(format!("{phext}.phext"));
        let phext = format!("--phext={phext}");
        stdout(
            &cli(ranch, &from_key, ["export", file.to_str().unwrap(), &phext, "--allow-empty"])
                .await,
        );
    }
    let mut to = ranch.client(Some(&export_key));
    write_obsolete(&mut to, &phexts, &["1.1.1/1.1.1/1.1.2"]).await;
    stdout(
        &cli(ranch, &export_key, ["import", dir.to_str().unwrap(), "--replace", "--allow-empty"])
            .await,
    );
    assert_same(&mut from, &mut to, &phexts, "exports").await;
    assert_eq!(contents(&mut to, EMPTIED).await, json!([]));
}

#[test]
fn import_reverses_archive_and_export() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (ranch, _) = runtime.block_on(small_ranch("other"));
    let config = Config { cases: 8, max_shrink_iters: 40, ..Config::default() };
    let case = std::cell::Cell::new(0);
    let outcome = TestRunner::new(config).run(&vec(scroll(), 1..40), |scrolls| {
        case.set(case.get() + 1);
        runtime.block_on(round_trip(&ranch, case.get(), &scrolls));
        Ok(())
    });
    outcome.unwrap_or_else(|error| panic!("{error}"));
    runtime.block_on(async move { drop(ranch) });
}

#[tokio::test]
async fn the_largest_texts_move_to_another_ranch_with_their_tenant() {
    let (ranch, key) = small_ranch("will").await;
    let line = "0123456789 -\n";
    let largest = line.repeat((64 << 20) / line.len());
    let places = [("index", "1.1.1/1.1.1/1.1.2"), ("notes", "notes/largest")];
    let mut client = ranch.client(Some(&key));
    for (phext, at) in places {
        assert_eq!(client.write(phext, at, largest.clone()).await.unwrap().status, 200);
    }
    let zeros = "\0".repeat(3 << 20);
    assert_eq!(client.write("notes", "notes/zeros", zeros.clone()).await.unwrap().status, 200);
    stdout(&cli(&ranch, "", ["tenant", "set", "will", "--calls-per-day", "70000"]).await);
    let tar = ranch.dir().join("will.tar");
    stdout(&cli(&ranch, "", ["tenant", "archive", "will", tar.to_str().unwrap()]).await);
    let export = ranch.dir().join("notes.phext");
    let file = export.to_str().unwrap();
    stdout(&cli(&ranch, &key, ["export", file, "--phext", "notes"]).await);

    let (other, other_key) = small_ranch("other").await;
    let key = stdout(&as_admin(&other, ["import", tar.to_str().unwrap()]).await);
    let key = key.trim().strip_prefix("will\t").expect("the tenant's new key").to_owned();
    let about = parse_json(&stdout(&cli(&other, "", ["tenant", "show", "will", "--json"]).await));
    assert_eq!((&about["calls_per_day"], &about["quota_mb"]), (&json!(70_000), &json!(1024.0)));
    stdout(&cli(&other, &other_key, ["import", file, "--phext", "notes"]).await);
    for (key, places) in [(key, &places[..]), (other_key, &places[1..])] {
        let mut client = other.client(Some(&key));
        for (phext, at) in places {
            assert!(client.read(phext, at).await.unwrap().body == largest.as_bytes(), "{at}");
        }
        assert!(client.read("notes", "notes/zeros").await.unwrap().body == zeros.as_bytes());
    }
}

#[tokio::test]
async fn existing_texts_are_replaced_and_deleted_only_with_a_flag() {
    let shell = Shell::start().await;
    let import = "ranch import journal.phext --phext journal";
    shell.save("journal.phext", "one\u{17}two\u{17}three");
    shell.out(import).await;

    // The first scroll of the file was changed and the last one deleted.
    shell.save("journal.phext", "ONE\u{17}two");
    let message = refusal(&shell.run(import).await);
    assert!(message.contains("1 scroll has another text"), "{message}");
    assert!(message.contains("such as 1.1.1/1.1.1/1.1.3; --replace deletes such"), "{message}");
    assert_eq!(shell.out("ranch export --phext journal").await, "one\u{17}two\u{17}three");
    shell.out(&format!("{import} --replace")).await;
    assert_eq!(shell.out("ranch export --phext journal").await, "ONE\u{17}two");
}

#[tokio::test]
async fn a_text_file_is_imported_only_with_a_coordinate() {
    let shell = Shell::start().await;
    shell.out("ranch write 1.1.1/1.1.1/1.1.1 'the origin'").await;
    for (file, text) in [("a.md", "# A\n"), ("gateway.toml", "token = \"secret\"\n")] {
        shell.save(file, text);
        let message = refusal(&shell.run(&format!("ranch import {file}")).await);
        assert!(message.contains(file) && message.contains("--at"), "{message}");
    }
    assert_eq!(shell.out("ranch import a.md --at notes/a && ranch read notes/a").await, "# A\n");
    shell.save("b.md", "-b");
    shell.fails("ranch import b.md --at notes/a", "notes").await;
    assert_eq!(shell.out("ranch read notes/a").await, "# A\n");
    shell.out("ranch import b.md --at notes/a --replace").await;
    assert_eq!(shell.out("ranch read notes/a").await, "-b");
    assert_eq!(shell.out("ranch read 1.1.1/1.1.1/1.1.1").await, "the origin");
}

/// Folders of this size are read by several threads, and written with few flushes.
#[tokio::test]
async fn a_large_folder_returns_without_replacing_an_edited_file() {
    let shell = Shell::start().await;
    let note = |n: usize| (format!("t{}/n{n}.md", n % 7), format!("{n} ").repeat(n * n / 50));
    let notes: Vec<_> = (0..1_100).step_by(5).map(note).collect();
    for (name, text) in &notes {
        shell.save(&format!("from/{name}"), text);
    }
    shell.out("ranch import from/ --at notes/ && ranch write notes/t3 'like a folder'").await;
    shell.save("to/t0/n0.md", "mine");

    let message = refusal(&shell.run("ranch export to/ --at notes/").await);
    let parts = ["exported 219 scrolls", "n0.md differs", "1 scroll cannot be a file"];
    assert_contains(&message, &parts);
    assert_eq!(shell.file("to/t0/n0.md"), "mine");
    let permissions = |file: String| fs::metadata(shell.dir.join(file)).unwrap().permissions();
    for (name, text) in &notes[1..] {
        assert!(shell.file(&format!("to/{name}")) == *text, "{name}");
        assert_eq!(permissions(format!("to/{name}")).mode() & 0o777, 0o600, "{name}");
    }
    let files = shell.out("find to -mindepth 2").await;
    assert_eq!(files.lines().count(), notes.len(), "no temporary file is left");
}

#[tokio::test]
async fn named_scrolls_are_exported_or_reported_as_left_out() {
    let shell = Shell::start().await;
    shell.out("ranch write notes/todo hay && ranch write 1.1.1/1.1.1/1.1.2 two").await;
    let output = shell.run("ranch export").await;
    assert_eq!(output.stdout, b"\x17two");
    assert!(refusal(&output).contains("left out 1 scroll that"));
    assert_eq!(shell.out("ranch export --format phext").await, "\u{17}two");
    let lines = shell.out("ranch export --format jsonl").await;
    assert_eq!(lines.lines().count(), 2, "{lines}");

    shell.out("ranch export copy.phext").await;
    assert!(shell.file("copy.named-scrolls.jsonl").contains("hay"));
    assert_eq!(shell.file("copy.phext"), "\u{17}two");
    shell.out("ranch delete notes/todo && ranch export copy.phext").await;
    assert_eq!(shell.out("ls").await, "copy.phext\n", "a second file would restore the scroll");
}
