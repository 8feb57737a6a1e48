//! The tutorials and the examples of the README work as they are written.

use std::fs;
use std::path::Path;
use std::process::Command;

use ranch_chaos::layout::{free_ports, scratch_dir};

use crate::support::document;
use crate::support::embedding_model::Model;
use crate::support::{BINARY, text};

/// Maximum time for a page, in seconds.
const LIMIT: &str = "150";
/// Ends the output of each block.
const SEPARATOR: &str = "@@@@";
/// Stands in for the second terminal, in which the reader runs `ranch up`.
const UP: &str = "ranch up >up.log 2>&1 &
until grep -qs Ctrl-C up.log; do kill -0 $! || { cat up.log; exit 1; }; sleep 0.1; done";

/// Runs all blocks of a page in one shell and an empty directory. Only the ports differ.
fn follow(page: &str) {
    follow_with(page, |script| script);
}

fn follow_with(page: &str, adapt: impl Fn(String) -> String) {
    let (dir, ports) = (scratch_dir().unwrap(), free_ports(4).unwrap());
    let blocks = document::blocks(page);
    assert!(blocks.len() >= 3, "{page} has too few blocks");
    let scripts = blocks.iter().map(|it| if it.script == "ranch up\n" { UP } else { &it.script });
    let script = scripts.collect::<Vec<_>>().join(&format!("\necho {SEPARATOR}\n"));
    let script = adapt(script).replace("127.0.0.1:1337", &ports[0].to_string());
    let script = format!("trap 'kill $(jobs -rp) 2>&- || true; wait' EXIT\n{script}");
    let variables = ["ROUTER_LISTEN", "NODE_1_ADDR", "NODE_2_ADDR", "NODE_3_ADDR"];
    let variables = variables.map(|name| format!("RANCH_{name}"));
    let bin = Path::new(BINARY).parent().unwrap().display();
    let log = fs::File::create(dir.path().join("output")).unwrap();
    let status = Command::new("timeout")
        .args([LIMIT, "bash", "-ec", &script])
        .current_dir(dir.path())
        .env_clear()
        .env("PATH", format!("{bin}:{}", std::env::var("PATH").unwrap()))
        .envs(variables.into_iter().zip(ports.iter().map(ToString::to_string)))
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .status()
        .unwrap();
    let output = text(&fs::read(dir.path().join("output")).unwrap());
    assert!(status.success(), "{status}\n{output}");
    blocks.iter().zip(output.split(SEPARATOR)).for_each(|(it, output)| it.assert_printed(output));
}

#[test]
fn readme() {
    follow("README.md");
}

#[test]
fn notes_from_a_folder() {
    follow("docs/tutorials/notes.md");
}

#[test]
fn memory_for_an_agent() {
    follow("docs/tutorials/agent.md");
}

/// A small deterministic model takes the place of Ollama.
#[test]
fn search_by_meaning() {
    let model = Model::start();
    follow_with("docs/how-to/search-by-meaning.md", |script| {
        format!("ollama() {{ :; }}\n{}", script.replace("127.0.0.1:11434", &model.addr.to_string()))
    });
}

#[test]
fn files() {
    follow("docs/how-to/files.md");
}

#[test]
fn three_nodes() {
    follow("docs/tutorials/failover.md");
}

#[test]
fn obsidian_with_an_agent() {
    follow("docs/tutorials/obsidian.md");
}
