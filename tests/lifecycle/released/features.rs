//! The part of a release's data that uses cluster version 4: expiry, scopes, moves, and the
//! settings and history of a tenant.

use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::{Client, Ranch};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Scroll, Tenant, admin, includes, members, succeeded};
use crate::lifecycle::LIMIT;
use crate::support::{cli, stdout, wait_until};

/// The phext of the scrolls that this module writes.
const PHEXT: &str = "office";
/// The longest time to live and the longest retention: ten years.
const LONGEST_S: u64 = 315_360_000;
const SETTINGS: [&str; 3] = ["weight", "language", "history_s"];

const EXPIRING: &str = "sessions/ann";
const EXPIRED: &str = "sessions/bob";
const DRAFT: &str = "drafts/plan";
const MOVED: &str = "plans/plan";

/// What the release has answered for one tenant.
#[derive(Debug, Deserialize, Serialize)]
pub struct Features {
    tenant: String,
    key: String,
    settings: Value,
    scoped_keys: Vec<ScopedKey>,
    versions: Vec<Version>,
}

/// A key with a scope, and the places of the phext `notes` by its access to them.
#[derive(Debug, Deserialize, Serialize)]
struct ScopedKey {
    key: String,
    scope: Vec<String>,
    /// Empty if the scope is ambiguous. Such a key may lose access, but must not gain any.
    readable: Vec<String>,
    hidden: Vec<String>,
}

/// An entry of the history.
#[derive(Debug, Deserialize, Serialize)]
struct Version {
    place: String,
    /// As `history` lists it.
    entry: Value,
    /// `None` for a deletion.
    text: Option<String>,
}

/// Uses the features with the binary of a release. `scrolls` are those of the tenant.
pub async fn add(ranch: &Ranch, tenant: &Tenant, scrolls: &[Scroll]) -> Features {
    let id = tenant.id.as_str();
    let settings = ["--weight", "3", "--language", "german", "--history", "3650d"];
    stdout(&cli(ranch, "", ["tenant", "set", id].into_iter().chain(settings)).await);
    let mut client = ranch.client(Some(&tenant.key)).with_limit(LIMIT);
    for (place, ttl_s) in [(EXPIRING, LONGEST_S), (EXPIRED, 1)] {
        let target = format!("{}&ttl_s={ttl_s}", resource("write", PHEXT, place));
        succeeded(client.send(Method::PUT, &target, &[], place).await.unwrap());
    }
    let is_gone = async || client.read(PHEXT, EXPIRED).await.is_ok_and(|it| it.status == 404);
    wait_until("a scroll to expire", is_gone).await;
    succeeded(client.write(PHEXT, DRAFT, "sow").await.unwrap());
    succeeded(client.insert(PHEXT, DRAFT, " and reap").await.unwrap());
    succeeded(client.write(PHEXT, DRAFT, "plough ".repeat(700)).await.unwrap());
    let target = format!("/api/v2/move?p={PHEXT}&from=drafts/&to=plans/");
    succeeded(client.call(Method::POST, &target).await.unwrap());
    succeeded(client.write(PHEXT, MOVED, "rest").await.unwrap());

    let mut scoped_keys =
        vec![add_key(ranch, id, &["notes:loft/", "issue/:ro", "notes/todo"], scrolls).await];
    for ambiguous in ["1.2", "a.b", "v1.2.3/logs/", "v2.0.1/notes/7", "agent.*"] {
        let key = add_key(ranch, id, &[ambiguous], scrolls).await;
        scoped_keys.push(ScopedKey { readable: Vec::new(), ..key });
    }
    let mut versions = Vec::new();
    for place in [EXPIRED, DRAFT, MOVED] {
        for entry in history(&mut client, place).await {
            let text = text_of(&mut client, place, &entry).await;
            versions.push(Version { place: place.to_owned(), entry, text });
        }
    }
    let settings = members(&admin(ranch, id).await, &SETTINGS);
    Features { tenant: id.to_owned(), key: tenant.key.clone(), settings, scoped_keys, versions }
}

async fn add_key(ranch: &Ranch, id: &str, scope: &[&str], scrolls: &[Scroll]) -> ScopedKey {
    let rules = scope.iter().flat_map(|rule| ["--scope", rule]);
    let added = cli(ranch, "", ["tenant", "key", "add", id].into_iter().chain(rules)).await;
    let key = stdout(&added).trim().to_owned();
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    let (mut readable, mut hidden) = (Vec::new(), Vec::new());
    for Scroll { place, .. } in scrolls.iter().filter(|scroll| scroll.phext == "notes") {
        match client.read("notes", place).await.unwrap().status {
            200 => readable.push(place.clone()),
            403 => hidden.push(place.clone()),
            status => panic!("{scope:?} {place}: {status}"),
        }
    }
    ScopedKey { key, scope: scope.iter().map(ToString::to_string).collect(), readable, hidden }
}

impl Features {
    /// Asserts what both the nodes and a backup contain.
    pub async fn assert_unchanged(&self, ranch: &Ranch) {
        assert_eq!(members(&admin(ranch, &self.tenant).await, &SETTINGS), self.settings);
        let mut client = ranch.client(Some(&self.key)).with_limit(LIMIT);
        let expiring = succeeded(client.read(PHEXT, EXPIRING).await.unwrap());
        let ttl_s: u64 = expiring.header("x-ranch-ttl").parse().expect("it expires");
        assert!((LONGEST_S / 2..=LONGEST_S).contains(&ttl_s), "{ttl_s}");
        let moved = succeeded(client.read(PHEXT, MOVED).await.unwrap());
        assert_eq!((moved.text().as_str(), moved.header("x-ranch-ttl")), ("rest", ""));
        for place in [EXPIRED, DRAFT] {
            assert_eq!(client.read(PHEXT, place).await.unwrap().status, 404, "{place}");
        }
        for ScopedKey { key, scope, readable, hidden } in &self.scoped_keys {
            let mut client = ranch.client(Some(key)).with_limit(LIMIT);
            for place in readable {
                let status = client.read("notes", place).await.unwrap().status;
                assert_eq!(status, 200, "{scope:?} {place}");
            }
            for place in hidden {
                let status = client.read("notes", place).await.unwrap().status;
                assert!(matches!(status, 403 | 404), "{scope:?} {place}: {status}");
            }
            let written = client.write("notes", "issue/7", "closed").await.unwrap();
            assert_eq!(written.status, 403, "{scope:?}");
        }
    }

    /// Asserts that the history has the same entries and texts.
    pub async fn assert_history(&self, ranch: &Ranch) {
        let mut client = ranch.client(Some(&self.key)).with_limit(LIMIT);
        for versions in self.versions.chunk_by(|a, b| a.place == b.place) {
            let entries = history(&mut client, &versions[0].place).await;
            assert_eq!(entries.len(), versions.len(), "{entries:?}");
            for (now, Version { place, entry, text }) in entries.iter().zip(versions) {
                assert!(includes(now, entry), "{place}: {now} was {entry}");
                assert_eq!(&text_of(&mut client, place, entry).await, text, "{place}: {entry}");
            }
        }
    }
}

async fn history(client: &mut Client, place: &str) -> Vec<Value> {
    let page = succeeded(client.get(&resource("history", PHEXT, place)).await.unwrap()).json();
    page["results"].as_array().unwrap().clone()
}

/// The text of a scroll at the revision of an entry of its history.
async fn text_of(client: &mut Client, place: &str, entry: &Value) -> Option<String> {
    let target = format!("{}&at={}", resource("read", PHEXT, place), entry["revision"]);
    let read = client.get(&target).await.unwrap();
    (read.status != 404).then(|| succeeded(read).text())
}
