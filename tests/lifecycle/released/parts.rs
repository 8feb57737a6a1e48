//! The part of a release's data that uses cluster version 6: files that share their parts,
//! attributes, an erasure across a move, a home zone, and rules for embeddings.

use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::{Client, Ranch};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Tenant, admin, members, succeeded};
use crate::lifecycle::LIMIT;
use crate::support::{cli, stdout};

/// The phext of the scrolls that this module writes.
const PHEXT: &str = "media";
const SETTINGS: [&str; 2] = ["home_zone", "embeddings_exclude"];

const FILM: &str = "films/harvest.mp4";
const COPY: &str = "copies/harvest.mp4";
const LOG: &str = "logs/weather.md";
const SECRET: &str = "drafts/secret.md";
const MOVED_SECRET: &str = "final/secret.md";
const FILM_BYTES: usize = 1_500_000;
/// What the second version of the film appends to the first.
const CREDITS: &[u8] = b"\xffthe end";
const MTIME_MS: &str = "1700000000000";

/// What the release has answered for one tenant.
#[derive(Debug, Deserialize, Serialize)]
pub struct Parts {
    tenant: String,
    key: String,
    settings: Value,
    /// The revision of the film's first version.
    first_revision: u64,
    /// The hash of its second version.
    hash: String,
    /// A revision at which the erased text existed.
    erased_revision: u64,
}

/// Binary contents that compress well, although their parts differ.
pub fn contents(size: usize) -> Vec<u8> {
    (0..size).map(|offset| (offset / 1_000 % 251) as u8).collect()
}

fn second_version() -> Vec<u8> {
    [&contents(FILM_BYTES)[..], CREDITS].concat()
}

fn first_log_line() -> String {
    "sunny ".repeat(20_000)
}

/// Uses the features with the binary of a release.
pub async fn add(ranch: &Ranch, tenant: &Tenant) -> Parts {
    let id = tenant.id.as_str();
    let settings = ["--home-zone", "zone1", "--embeddings-exclude", "media:logs/"];
    stdout(&cli(ranch, "", ["tenant", "set", id].into_iter().chain(settings)).await);
    let mut client = ranch.client(Some(&tenant.key)).with_limit(LIMIT);
    let (upload, file) = (resource("uploads", PHEXT, FILM), resource("files", PHEXT, FILM));

    put(&mut client, &file, contents(FILM_BYTES)).await;
    let first_revision = client.get(&file).await.unwrap().etag().unwrap();
    let copy = format!("/api/v2/copy?p={PHEXT}&from=films/&to=copies/");
    succeeded(client.call(Method::POST, &copy).await.unwrap());
    let upload = format!("{upload}&upload=second&size={}", FILM_BYTES + CREDITS.len());
    put(&mut client, &format!("{upload}&offset={FILM_BYTES}"), CREDITS.to_vec()).await;
    let range = format!("from={FILM}&from_revision={first_revision}&length={FILM_BYTES}");
    put(&mut client, &format!("{upload}&{range}"), Vec::new()).await;
    let commit = format!("{file}&upload=second&mtime_ms={MTIME_MS}&executable=true");
    put(&mut client, &commit, Vec::new()).await;
    let hash = client.get(&file).await.unwrap().header("x-ranch-hash").to_owned();

    succeeded(client.write(PHEXT, LOG, first_log_line()).await.unwrap());
    let append = ["append", LOG, "rain", "--new-line", "--phext", PHEXT];
    stdout(&cli(ranch, &tenant.key, append).await);

    let written = succeeded(client.write(PHEXT, SECRET, "the password is hay").await.unwrap());
    let rename = format!("/api/v2/move?p={PHEXT}&from=drafts/&to=final/");
    succeeded(client.call(Method::POST, &rename).await.unwrap());
    succeeded(client.write(PHEXT, MOVED_SECRET, "no password").await.unwrap());
    let history = resource("history", PHEXT, MOVED_SECRET);
    succeeded(client.call(Method::DELETE, &history).await.unwrap());

    let settings = members(&admin(ranch, id).await, &SETTINGS);
    let (key, erased_revision) = (tenant.key.clone(), written.revision().unwrap());
    let parts =
        Parts { tenant: id.to_owned(), key, settings, first_revision, hash, erased_revision };
    parts.assert_unchanged(ranch).await;
    parts.assert_history(ranch).await;
    parts
}

async fn put(client: &mut Client, target: &str, body: Vec<u8>) {
    succeeded(client.send(Method::PUT, target, &[], body).await.unwrap());
}

impl Parts {
    /// Asserts what both the nodes and a backup contain.
    pub async fn assert_unchanged(&self, ranch: &Ranch) {
        assert_eq!(members(&admin(ranch, &self.tenant).await, &SETTINGS), self.settings);
        let mut client = ranch.client(Some(&self.key)).with_limit(LIMIT);
        let film = succeeded(client.get(&resource("files", PHEXT, FILM)).await.unwrap());
        assert!(film.body == second_version(), "{FILM}");
        let headers = ["x-ranch-mtime-ms", "x-ranch-executable", "x-ranch-hash"];
        assert_eq!(headers.map(|name| film.header(name)), [MTIME_MS, "true", self.hash.as_str()]);
        let copy = succeeded(client.get(&resource("files", PHEXT, COPY)).await.unwrap());
        assert!(copy.body == contents(FILM_BYTES), "{COPY}");
        let log = succeeded(client.read(PHEXT, LOG).await.unwrap());
        assert!(log.text() == first_log_line() + "\nrain", "{LOG}");
    }

    /// Asserts that the history keeps the first version of the film, but not the erased text.
    pub async fn assert_history(&self, ranch: &Ranch) {
        let mut client = ranch.client(Some(&self.key)).with_limit(LIMIT);
        let first = format!("{}&at={}", resource("files", PHEXT, FILM), self.first_revision);
        assert!(succeeded(client.get(&first).await.unwrap()).body == contents(FILM_BYTES));
        let erased = format!("{}&at={}", resource("read", PHEXT, SECRET), self.erased_revision);
        let erased = client.get(&erased).await.unwrap();
        assert!(matches!(erased.status, 404 | 410), "{}", erased.text());
    }
}
