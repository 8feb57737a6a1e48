//! Loads with the patterns that take longest to match.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::tenant::{LoudTenant, insist};
use super::traffic::{Request, Tally, Traffic};
use crate::client::Client;
use crate::error::HarnessError;

/// Number of scrolls that each batch of the watched tenant writes.
const WATCHED_WRITES: u32 = 500;
/// Pause before a watch that has failed is opened again.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// Patterns that match long beginnings of the paths of [`path`] in many ways, and then fail.
fn slow_patterns() -> [String; 4] {
    [
        format!("**/{}none", format!("{}/", "*".repeat(250)).repeat(4)),
        format!("{}none", "**/d/".repeat(15)),
        format!("**/{}*b/**/none", "*a".repeat(120)),
        format!("**/*{}b*/**", "a".repeat(120)),
    ]
}

/// A path with the most words, or one with the longest words.
fn path(folder: &str, number: u32) -> String {
    let words = if number.is_multiple_of(2) {
        "d/".repeat(29)
    } else {
        format!("{}/", "a".repeat(245)).repeat(4)
    };
    format!("{folder}/{words}n{number}.md")
}

/// A list and a dry run of a deletion for each pattern.
pub(super) async fn lists(tenant: &LoudTenant, scrolls: u32) -> Result<Traffic, HarnessError> {
    let write = |number, text: &str| json!({"op": "write", "c": path("d", number), "text": text});
    tenant.store(scrolls, 1, write).await?;
    let requests = slow_patterns().into_iter().flat_map(|pattern| {
        let dry_run = format!("/api/v2/delete/{pattern}?recursive=true&dry_run=true");
        [Request::get(&format!("/api/v2/list/{pattern}")), Request::new(Method::DELETE, dry_run)]
    });
    Ok(Traffic::Repeat(requests.collect()))
}

/// Adds a key for each watch. Its scope has a folder of its own, and a slow pattern. Half of the
/// watches also have such a pattern, and the others get the changes of their folder.
pub(super) async fn watches(tenant: &LoudTenant, count: u32) -> Result<Traffic, HarnessError> {
    let (mut admin, mut watches) = (tenant.admin(), Vec::new());
    for (number, slow) in (0..count).zip(slow_patterns().iter().cycle()) {
        let scope = json!([{"in": format!("agents/a{number}/")}, {"in": slow}]);
        let body = json!({"role": "ro", "scope": scope}).to_string().into();
        let add = Request { body, ..Request::new(Method::POST, tenant.admin_target("keys")) };
        let added = insist(&mut admin, &add).await?;
        let added = serde_json::from_slice::<Value>(&added.body).unwrap_or_default();
        let pattern = if number % 8 < 4 { "**/*.md" } else { slow };
        let key = added["api_key"].as_str().unwrap_or_default().to_owned();
        watches.push((key, format!("/api/v2/watch?in={pattern}")));
    }
    let write = |number: u32| {
        let folder = format!("agents/a{}", number % count.max(1));
        json!({"op": "write", "c": path(&folder, number), "text": "x"})
    };
    let ops: Vec<_> = (0..WATCHED_WRITES).map(write).collect();
    Ok(Traffic::Watch { watches, write: Request { amount: |_| 0, ..Request::batch(&ops, false) } })
}

/// Counts the changes that a watch receives.
pub(super) async fn watch(client: Client, target: String, tally: Arc<Tally>) {
    loop {
        let failure = match client.events(&target, &[]).await {
            Ok(mut stream) if stream.status == 200 => {
                while let Ok(Some(event)) = stream.next().await {
                    tally.add((event.name == "change").into());
                }
                "a watch has ended".to_owned()
            }
            Ok(stream) => stream.status.to_string(),
            Err(error) => error.to_string(),
        };
        tally.fail(failure).await;
        tokio::time::sleep(REOPEN_PAUSE).await;
    }
}
