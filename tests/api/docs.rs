//! The examples of the API reference are correct.

use std::fs;
use std::path::Path;
use std::process::Command;

use ranch_chaos::ranch::ADMIN_KEY;

use crate::support::ranch_with;

/// Examples that the reference only links to. They continue from the state that it leaves.
const ADMIN_EXAMPLES: &str = include_str!("admin-examples.txt");

/// The `curl` lines of the reference, each with its documented response.
fn examples() -> Vec<(String, String)> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/api.md");
    let text = fs::read_to_string(page).unwrap();
    let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let blocks = blocks.chain([ADMIN_EXAMPLES]);
    let lines = blocks.flat_map(str::lines).filter(|line| line.starts_with("curl "));
    lines
        .map(|line| {
            let (command, answer) = line.rsplit_once(" #").unwrap_or_else(|| panic!("{line}"));
            (command.to_owned(), answer.trim().replace(" ⏎ ", "\n"))
        })
        .collect()
}

/// Whether a response matches the documented one, in which `…` stands for any text.
fn matches(response: &str, documented: &str) -> bool {
    let mut parts = documented.split('…');
    let Some(mut rest) = response.strip_prefix(parts.next().unwrap_or_default()) else {
        return false;
    };
    let mut last = "";
    for part in parts {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
        last = part;
    }
    // The part after the last `…` must be the end of the response.
    if documented.contains('…') { response.ends_with(last) } else { rest.is_empty() }
}

#[tokio::test]
async fn every_curl_example_gets_the_documented_response() {
    let (ranch, key) = ranch_with("demo").await;
    let examples = examples();
    assert!(examples.len() > 40, "{}", examples.len());
    for (command, documented) in examples {
        let output = Command::new("sh")
            .args(["-c", &command])
            .env("at", format!("{}/api/v2", ranch.url()))
            .env("auth", format!("Authorization: Bearer {key}"))
            .env("admin", format!("Authorization: Bearer {ADMIN_KEY}"))
            .output()
            .unwrap();
        let response = String::from_utf8(output.stdout).unwrap();
        assert!(
            matches(response.trim_end(), &documented),
            "{command}\nresponse:   {response}\ndocumented: {documented}"
        );
    }
}
