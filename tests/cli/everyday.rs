//! `ranch edit`, `ranch phexts`, lists in JSON, keys with a scope, and shell completion.

use std::fs;
use std::process::Output;

use ranch_chaos::Ranch;
use serde_json::{Value, json};

use crate::support::{
    BINARY, as_admin, binary, cli, parse_json, refusal, small_ranch, stdout, text,
};

fn parsed(output: &Output) -> Value {
    parse_json(&stdout(output))
}

/// Edits `notes/to do.md` with a shell script, which receives the file as `$1`.
async fn edit(ranch: &Ranch, key: &str, script: &str) -> Output {
    let editor = ranch.dir().join("my editor");
    fs::write(&editor, script).unwrap();
    let mut command = tokio::process::Command::from(binary());
    command.args(["edit", "notes/to do.md"]).env("RANCH_URL", ranch.url()).env("RANCH_KEY", key);
    command.env("EDITOR", format!("sh '{}'", editor.display())).env_remove("VISUAL");
    command.env("RANCH", BINARY).env("TMPDIR", ranch.dir()).output().await.unwrap()
}

/// The text in the file that an error names.
fn kept(error: &str) -> String {
    fs::read_to_string(error.trim_end().rsplit_once("Your text is in ").expect(error).1).unwrap()
}

#[tokio::test]
async fn one_scroll_is_changed_and_read_with_json() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |args: &[&str]| cli(&ranch, &key, args).await;
    let change = |n: u64, size: u64| json!({"coordinate": "c.md", "revision": n, "bytes": size});

    assert_eq!(parsed(&run(&["write", "c.md", "- item", "--json"]).await), change(1, 6));
    assert!(refusal(&run(&["write", "c.md", "--if-abset"]).await).contains("--if-absent"));
    assert_eq!(stdout(&run(&["append", "c.md", "s"]).await), "Inserted 1 bytes\n", "as released");
    let scroll = json!({"coordinate": "c.md", "text": "- items", "revision": 2, "ttl_s": null});
    assert_eq!(parsed(&run(&["read", "c.md", "--json"]).await), scroll);
    assert_eq!(parsed(&run(&["read", "c.md", "--at", "1", "--json"]).await)["text"], "- item");
    assert_eq!(parsed(&run(&["delete", "c.md", "--json"]).await), change(3, 7));
    let missing = run(&["read", "c.md", "--json"]).await;
    assert_eq!(refusal(&missing), "ranch: no scroll at c.md\n");
    assert_eq!(text(&missing.stdout), "");
    for line in ["export --json", "tenant archive will - --json"] {
        let both = run(&line.split(' ').collect::<Vec<_>>()).await;
        assert!(refusal(&both).contains("name a file") && both.stdout.is_empty(), "{both:?}");
    }
}

#[tokio::test]
async fn imports_and_exports_report_in_json() {
    let (ranch, key) = small_ranch("will").await;
    let place = |name: &str| format!("{}/{name}", ranch.dir().display());
    let (notes, archive) = (place("notes/"), place("will.tar"));
    let run = async |args: &[&str]| cli(&ranch, &key, [args, &["--json"]].concat()).await;
    stdout(&run(&["write", "a.md", "hay"]).await);
    let exported = parsed(&run(&["export", &notes]).await);
    assert_eq!((&exported["scrolls"], &exported["bytes"]), (&json!(1), &json!(3)));

    fs::write(place("notes/a.md"), "straw").unwrap();
    fs::write(place("notes/b.md"), "oats").unwrap();
    let incomplete = run(&["import", &notes]).await;
    assert!(refusal(&incomplete).contains("1 problem,"));
    let report: Value = serde_json::from_slice(&incomplete.stdout).unwrap();
    assert_eq!((&report["new"], &report["bytes"]), (&json!(1), &json!(4)));
    assert!(report["problems"][0].as_str().unwrap().contains("a.md"), "{report}");

    stdout(&run(&["tenant", "archive", "will", &archive]).await);
    let (other, _) = small_ranch("ann").await;
    let moved = as_admin(&other, ["import", &archive, "--json"]).await;
    let new_key = parsed(&moved)["keys"][0]["api_key"].as_str().unwrap().to_owned();
    assert!(!text(&moved.stderr).contains(&new_key));
    assert_eq!(stdout(&cli(&other, &new_key, ["read", "b.md"]).await), "oats");
}

#[tokio::test]
async fn a_revert_by_key_lists_what_it_keeps() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |args: &[&str]| cli(&ranch, &key, args).await;
    for (path, text) in [("a", "hay"), ("b", "hay"), ("b", "oats")] {
        stdout(&run(&["write", path, text]).await);
    }
    let history = parsed(&run(&["history", "a", "--json"]).await);
    let by = format!("--by={}", history["results"][0]["key_id"].as_str().unwrap());
    let diff = stdout(&run(&["diff", &by, "--at=1h", "--until=2"]).await);
    assert_eq!(diff, "created\tindex\ta\ncreated\tindex\tb\tchanged again since\n");
    let undo = run(&["revert", &by, "--at=1h", "--until=2"]).await;
    let is_listed = text(&undo.stdout).starts_with("kept\tindex\tb\t");
    assert!(is_listed && undo.status.code() == Some(3), "{undo:?}");
    assert_eq!(stdout(&run(&["list"]).await), "b\n");
}

#[tokio::test]
async fn an_edit_is_saved_or_kept_in_its_file() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |args: &[&str]| cli(&ranch, &key, args).await;
    let edit = async |script: &str| edit(&ranch, &key, script).await;
    let read = async || stdout(&run(&["read", "notes/to do.md"]).await);

    assert!(text(&edit("true").await.stderr).contains("unchanged"));
    stdout(&edit(r#"case $1 in *.md) echo hay >"$1" ;; esac"#).await);
    stdout(&run(&["touch", "notes/to do.md", "--ttl", "1000"]).await);
    stdout(&edit(r#"echo oats >>"$1""#).await);
    assert_eq!(read().await, "hay\noats\n");
    let ttl_s = parsed(&run(&["list", "--json"]).await)["results"][0]["ttl_s"].as_u64();
    assert!(ttl_s.is_some_and(|ttl_s| ttl_s <= 1_000), "the scroll keeps its expiry: {ttl_s:?}");
    let is_left = |name: std::ffi::OsString| name.to_string_lossy().starts_with("ranch-edit-");
    assert!(!fs::read_dir(ranch.dir()).unwrap().any(|entry| is_left(entry.unwrap().file_name())));

    stdout(&edit(r#"echo salt >>"$1"; echo straw | "$RANCH" append 'notes/to do.md'"#).await);
    assert_eq!(read().await, "hay\noats\nstraw\nsalt\n");
    let error = refusal(&edit(r#"echo mine >"$1"; "$RANCH" write 'notes/to do.md' theirs"#).await);
    assert!(error.contains("has changed while you edited it"), "{error}");
    assert_eq!(kept(&error), "mine\n");
    let error = refusal(&edit(r#"echo half >"$1"; exit 1"#).await);
    assert_eq!(kept(&error), "half\n");
    let error = refusal(&edit(r#"printf 'a\027b' >"$1""#).await);
    assert_eq!(kept(&error), "a\u{17}b");
    assert!(refusal(&edit(r#": >"$1""#).await).contains("ranch delete"));
    assert_eq!(read().await, "theirs");
    let error = refusal(&edit(r#"echo mine >"$1"; "$RANCH" delete 'notes/to do.md'"#).await);
    assert_eq!(kept(&error), "mine\n");
}

#[tokio::test]
async fn a_scoped_key_lists_its_scrolls_also_after_a_restore() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |args: &[&str]| cli(&ranch, &key, args).await;
    assert_eq!(parsed(&run(&["phexts", "--json"]).await), json!({"results": [], "next": null}));
    for (phext, path) in [("index", "agents/bob/a"), ("farm", "shared/a"), ("vault", "a/b")] {
        stdout(&run(&["write", path, "hay", "--phext", phext]).await);
    }
    assert_eq!(stdout(&run(&["phexts"]).await), "farm\nindex\nvault\n");
    assert!(stdout(&run(&["phexts", "--long"]).await).starts_with("farm\t1\t3\t"));
    let page = parsed(&run(&["phexts", "--json", "--after", "farm", "--limit", "1"]).await);
    assert_eq!((&page["results"][0]["p"], &page["next"]), (&json!("index"), &json!("index")));

    let add = ["tenant", "key", "add", "will", "--label", "anna", "--scope"];
    let with = |rules: &[&'static str]| [&add[..], rules].concat();
    assert!(refusal(&run(&with(&[""])).await).contains("the scope is empty"));
    assert!(refusal(&run(&with(&["a/../b/"])).await).contains("malformed pattern"));
    let anna = stdout(&run(&with(&["index:agents/anna/", "--scope", "shared/:ro"])).await);
    let as_anna = async |args: &[&str]| cli(&ranch, anna.trim(), args).await;
    stdout(&as_anna(&["write", "agents/anna/a", "oats"]).await);
    let history = stdout(&run(&["history", "agents/anna/a", "--long"]).await);
    assert!(history.contains("\tk-") && history.ends_with("\tanna\n"), "{history}");
    let history = parsed(&run(&["history", "agents/anna/a", "--json"]).await);
    assert_eq!(history["results"][0]["key_label"], "anna");

    let backups = ranch.dir().join("backups");
    let backups = backups.to_str().unwrap();
    stdout(&run(&["backup", backups]).await);
    stdout(&run(&["tenant", "purge", "will", "--yes"]).await);
    stdout(&run(&["restore", backups, "--tenant", "will"]).await);
    let keys = stdout(&run(&["tenant", "key", "list", "will"]).await);
    assert!(keys.contains("index:agents/anna/ shared/:ro"), "{keys}");
    assert_eq!(stdout(&as_anna(&["phexts"]).await), "farm\nindex\n");
    let listed = parsed(&as_anna(&["list", "--json"]).await);
    assert_eq!(listed["results"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["results"][0]["coordinate"], "agents/anna/a");
    assert_eq!(stdout(&as_anna(&["search", "hay"]).await), "farm shared/a: hay\n");
    assert!(refusal(&as_anna(&["read", "agents/bob/a"]).await).contains("scope"));
    let write = ["write", "shared/a", "x", "--phext", "farm"];
    assert!(refusal(&as_anna(&write).await).contains("scope"));
}

#[test]
fn the_installed_completion_completes_commands_and_options() {
    let root = tempfile::tempdir().unwrap();
    let mut install =
        std::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/install"));
    install.env("DESTDIR", root.path()).env("PREFIX", "/usr").env("RANCH_BINARY", BINARY);
    stdout(&install.output().unwrap());
    let share = root.path().join("usr/share");
    for file in ["zsh/vendor-completions/_ranch", "fish/vendor_completions.d/ranch.fish"] {
        assert!(fs::read_to_string(share.join(file)).unwrap().contains("phexts"), "{file}");
    }
    let script = r#"source "$1"; shift; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
        _ranch ranch "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;
    for (line, expected) in [("ranch phe", "phexts\n"), ("ranch tenant key add --sc", "--scope\n")]
    {
        let mut bash = std::process::Command::new("bash");
        bash.args(["-c", script, "bash"]).arg(share.join("bash-completion/completions/ranch"));
        assert_eq!(stdout(&bash.args(line.split(' ')).output().unwrap()), expected);
    }
}

#[tokio::test]
async fn writes_and_imports_keep_or_remove_the_expiry() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |args: &[&str]| cli(&ranch, &key, args).await;
    let expiring = async || {
        let list = parsed(&run(&["list", "--json"]).await);
        list["results"].as_array().unwrap().iter().filter(|it| it["ttl_s"].is_u64()).count()
    };
    let file = ranch.dir().join("kept.phext");
    let file = file.to_str().unwrap();
    // One scroll is compared by a read, and several by a batch.
    for (count, at) in [(1, "1.1.1/1.1.1/1.1.1"), (2, "1.1.1/1.1.1/1.1.2")] {
        stdout(&run(&["write", at, "hay"]).await);
        stdout(&run(&["export", file]).await);
        stdout(&run(&["touch", at, "--ttl", "1000"]).await);
        stdout(&run(&["write", at, "hay", "--keep-ttl"]).await);
        assert_eq!(expiring().await, 1, "{count}");
        stdout(&run(&["import", file, "--phext", "index"]).await);
        assert_eq!(expiring().await, 1, "{count}: a plain import replaces nothing");
        stdout(&run(&["import", file, "--phext", "index", "--update"]).await);
        assert_eq!(expiring().await, 0, "{count}");
    }
    let both = run(&["write", "a", "hay", "--keep-ttl", "--ttl", "5"]).await;
    assert_eq!(both.status.code(), Some(2));
}
