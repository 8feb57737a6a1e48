//! Commands for scrolls and tenants, and `ranch status`.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;

use ranch_http_client::test_server;
use rustix::process::{Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::support::{
    assert_contains, assert_refused, binary, cli, parse_json, pid_of, ranch_with, refusal,
    small_ranch, stdout,
};

#[tokio::test]
async fn scrolls_from_the_shell() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |args: &[&str]| cli(&ranch, &key, args).await;
    let at = "1.1.1/2.2.2/3.3.3";

    assert_eq!(stdout(&run(&["write", at, "Hello"]).await), "Updated 5 bytes\n");
    assert_eq!(stdout(&run(&["append", at, ", ranch"]).await), "Inserted 7 bytes\n");
    assert_eq!(stdout(&run(&["read", at]).await), "Hello, ranch", "the scroll and nothing else");
    stdout(&run(&["write", "notes/todo", "hay", "--phext", "farm"]).await);
    assert_eq!(stdout(&run(&["list", "notes", "--phext", "farm"]).await), "notes/todo\n");
    assert_eq!(stdout(&run(&["list"]).await), format!("{at}\n"));
    let misspelt = refusal(&run(&["list", "--phext", "fram"]).await);
    assert!(misspelt.contains("no phext \"fram\": the tenant has farm, index"), "{misspelt}");
    let file = ranch.dir().join("farm.phext");
    let export = run(&["export", &file.to_string_lossy(), "--phext", "fram"]).await;
    assert!(refusal(&export).contains("no phext \"fram\": the tenant has farm, index"));
    std::fs::write(&file, "hay").unwrap();
    let export = run(&["export", &file.to_string_lossy(), "--phext", "fram"]).await;
    assert!(refusal(&export).contains("no phext \"fram\""));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "hay", "the file is not replaced");
    assert_eq!(stdout(&run(&["list", "2.1", "--phext", "farm"]).await), "");
    assert_eq!(stdout(&run(&["search", "HAY"]).await), "farm notes/todo: hay\n");
    assert_eq!(stdout(&run(&["search", "todo", "hay"]).await), "farm notes/todo: hay\n");
    assert_eq!(stdout(&run(&["search", "todo", "--no-titles"]).await), "");
    let nothing = run(&["search", "Where is the hay?"]).await;
    assert!(String::from_utf8_lossy(&nothing.stderr).contains("try --any"));
    for question in ["Where is the hay?", &"hay ".repeat(1_000)] {
        assert_eq!(stdout(&run(&["search", "--any", question]).await), "farm notes/todo: hay\n");
    }
    stdout(&run(&["write", "n1", "Häusern", "--phext", "farm"]).await);
    let finds = async |options: &[&str]| {
        let found = run(&[&["search", "--any", "Haus"], options].concat()).await;
        String::from_utf8_lossy(&found.stdout).contains("Häusern")
    };
    assert!(!finds(&[]).await && finds(&["--language", "de"]).await);
    stdout(&run(&["tenant", "set", "will", "--language", "german"]).await);
    assert!(finds(&[]).await && !finds(&["--language", "english"]).await);
    assert_refused(&run(&["search", "--any", "hay", "--language", "klingon"]).await, &["language"]);
    stdout(&run(&["delete", "n1", "--phext", "farm"]).await);
    let found = stdout(&run(&["search", "--regex", "r.n", "--json", "--order", "newest"]).await);
    let found = parse_json(&found);
    assert_eq!(found["results"][0]["coordinate"], at);
    assert_eq!(found["results"][0]["parts"], serde_json::json!(["Hello, ", "ran", "ch"]));
    assert_refused(&run(&["search", "--regex", "a("]).await, &["character 2"]);
    assert_eq!(stdout(&run(&["delete", at]).await), "Removed 12 bytes\n");
    assert_refused(&run(&["read", at]).await, &[at]);

    let versions = parse_json(&stdout(&run(&["history", at, "--json"]).await));
    let ops: Vec<_> = (0..3).map(|index| versions["results"][index]["op"].as_str()).collect();
    assert_eq!(ops, [Some("delete"), Some("append"), Some("write")]);
    let written = versions["results"][2]["revision"].to_string();
    assert_eq!(stdout(&run(&["read", at, "--at", &written]).await), "Hello");
    assert_eq!(stdout(&run(&["revert", at, "--at", &written]).await), "Restored 5 bytes\n");
    assert_eq!(stdout(&run(&["read", at]).await), "Hello");
    let watched = ["watch", "notes/", "--phext", "farm", "--from", "0", "--limit", "1"];
    let watched = stdout(&run(&watched).await);
    assert!(watched.ends_with("\twrite\tfarm\tnotes/todo\t3\n"), "{watched}");

    // A misspelt option is not stored as text.
    assert_refused(&run(&["write", "notes/a", "--if-abset"]).await, &["--if-absent"]);
    assert!(refusal(&run(&["append", "notes/a", "-x"]).await).contains("-- -x"));
    refusal(&run(&["read", "notes/a"]).await);
    stdout(&run(&["append", "notes/a", "--", "-x"]).await);
    assert_eq!(stdout(&run(&["read", "notes/a"]).await), "-x");

    assert_refused(&run(&["read", "1.2.3"]).await, &["1.2.3"]);
    let taken =
        refusal(&run(&["write", "notes/todo", "x", "--phext", "farm", "--if-absent"]).await);
    assert!(taken.contains("revision"), "{taken}");
    let wrong = cli(&ranch, "pmb-v1-00000000000000000000000000000000", ["list"]).await;
    let wrong = refusal(&wrong);
    assert!(wrong.contains("key") && !wrong.contains("pmb-v1-0000"), "{wrong}");
}

#[tokio::test]
async fn tenants_and_status_from_the_shell() {
    let (ranch, key) = ranch_with("will").await;
    let run = async |args: &[&str]| cli(&ranch, &key, args).await;
    let added = stdout(&run(&["tenant", "add", "ada", "--quota-mb", "5"]).await);
    let mut ada = ranch.client(Some(added.trim()));
    assert_eq!(ada.write("p", "1.1.1/1.1.1/1.1.1", "x").await.unwrap().status, 200);
    assert_contains(&stdout(&run(&["tenant", "list"]).await), &["ada", "will"]);
    assert_refused(&run(&["tenant", "add", "ada"]).await, &["ada"]);

    let status = parse_json(&stdout(&run(&["status", "--json"]).await));
    let nodes = status["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 3);
    for node in nodes {
        for field in ["id", "name", "addr", "pid", "state", "version"] {
            assert!(!node[field].is_null(), "{field} in {node}");
        }
    }
    let shards = status["shards"].as_array().unwrap();
    assert_eq!(shards.len(), 4);
    for shard in shards {
        for field in ["id", "leader", "replicas", "term", "lag"] {
            assert!(!shard[field].is_null(), "{field} in {shard}");
        }
    }
    let tenants = status["tenants"].as_array().unwrap();
    let ids: Vec<_> = tenants.iter().map(|tenant| tenant["id"].as_str().unwrap()).collect();
    assert_eq!(ids, ["ada", "will"]);
    assert_contains(&stdout(&run(&["status"]).await), &["node1", "LEADER"]);
}

#[tokio::test]
async fn a_retrying_append_states_its_outcome_after_ctrl_c() {
    let head = "HTTP/1.1 503 Busy\r\nconnection: close\r\nretry-after: 0\r\n";
    for (code, outcome) in [("overloaded", "changed nothing"), ("outcome-unknown", "been applied")]
    {
        // A rate limit makes the command wait, so that the signal arrives between two attempts.
        let limit = head.replace("503", "429").replace(": 0", ": 500") + "\r\n";
        let answers = vec![&*format!("{head}x-ranch-error: {code}\r\n\r\n").leak(), &*limit.leak()];
        let router = test_server::start(answers).await;
        let mut append = tokio::process::Command::from(binary());
        append.args(["append", "a.md", "hay", "--key", "k", "--url", router.base()]);
        let mut append = append.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(append.stderr.take().unwrap()).lines();
        lines.next_line().await.unwrap().expect("a notice about the wait");
        kill_process(pid_of(&append), Signal::INT).unwrap();
        let last = lines.next_line().await.unwrap().expect("the outcome");
        assert!(last.contains("interrupted") && last.ends_with(outcome), "{last}");
        assert_eq!(append.wait().await.unwrap().signal(), Some(Signal::INT.as_raw()));
    }
}
