//! The part of a release's data that uses cluster version 5: a synced folder with files, a move
//! that has updated links, vectors, and the grant of an OAuth client.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Ranch};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Tenant, contexts, path, run_own};
use crate::lifecycle::LIMIT;
use crate::support::{cli, save, stdout};

/// The name of the synced folder, and of its phext.
pub const NAME: &str = "vault";

const LIST: &str = "lists/chores.md";
const CONSENT: &str = "!/.env\n!/.obsidian/plugins/\n!/.obsidian/plugins/tasks/data.json\n";
/// A file that a rule has left out. The folder remembers it since release 0.8.0.
const PRIVATE: &str = "diary.md";
const CALLBACK: &str = "http://127.0.0.1/callback";
/// The example of RFC 7636.
const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";

/// The tenant with which the release has synced the folder.
#[derive(Debug, Deserialize, Serialize)]
pub struct Vault {
    key: String,
}

/// The files on both sides, before or after `Plan.md` has moved.
fn files(is_moved: bool) -> Vec<(&'static str, Vec<u8>)> {
    let (plan, link) = if is_moved { ("Roadmap.md", "Roadmap") } else { ("Plan.md", "Plan") };
    vec![
        (plan, "# Machines\n\nThe tractor needs diesel.\n".into()),
        ("Home.md", format!("See [[{link}]] and ![[horse.png]].\n").into()),
        (LIST, "feed\nmilk\nsweep\n".into()),
        ("windows.md", "\u{feff}one\r\ntwo\r\n".into()),
        ("empty.md", Vec::new()),
        ("v1.2.3/logs/007", "a literal path".into()),
        ("pictures/horse.png", b"\x89PNG\r\n\x1a\n".to_vec()),
        ("pictures/video.mp4", (0..=u8::MAX).cycle().take(1_200_000).collect()),
        (".obsidian/app.json", "{}\n".into()),
        // Release 0.4.0 syncs these without asking, and later ones with `CONSENT`.
        (".env", "PASSWORD=hay\n".into()),
        (".obsidian/plugins/tasks/data.json", "{\"token\":\"straw\"}\n".into()),
        (".obsidian/plugins/tasks/main.js", "console.log(1)\n".into()),
    ]
}

/// Gives all processes the settings for OAuth, and for the model at this address.
pub fn configure(ranch: &mut Ranch, model: SocketAddr) {
    let (url, clients) = (ranch.url(), format!("{{ wiki = ['{CALLBACK}'] }}"));
    ranch.router().set_env("RANCH_OAUTH_URL", Some(&url));
    ranch.router().set_env("RANCH_OAUTH_CLIENTS", Some(&clients));
    // This includes the machines that may join later.
    for id in 1.. {
        let Ok(node) = ranch.node(id) else { break };
        node.set_env("RANCH_EMBEDDINGS_URL", Some(&format!("http://{model}/v1/embeddings")));
        node.set_env("RANCH_EMBEDDINGS_MODEL", Some("words"));
        node.set_env("RANCH_EMBEDDINGS_QUERY_PREFIX", Some("query: "));
    }
}

/// Uses the features with the binary of a release, which syncs a folder in the ranch's directory
/// with the current context.
pub async fn add(ranch: &Ranch, tenant: &Tenant) -> Vault {
    let vault = Vault { key: tenant.key.clone() };
    for (name, contents) in files(false) {
        save(&folder(ranch), name, contents);
    }
    let folder = folder(ranch);
    save(&folder, PRIVATE, "dear diary\n");
    save(&folder, ".ranchignore", format!("{CONSENT}{PRIVATE}\n"));
    let sync = ["sync", path(&folder), "--phext", NAME];
    contexts::run(ranch, &sync).await;
    vault.run(ranch, &["mv", "Plan.md", "Roadmap.md", "--update-links", "--phext", NAME]).await;
    contexts::run(ranch, &sync).await;
    assert_files(&folder, &files(true));
    vault.assert_unchanged(ranch).await;

    stdout(&cli(ranch, "", ["tenant", "set", &tenant.id, "--embeddings", "on"]).await);
    let mut client = vault.client(ranch);
    let has_vectors = async || {
        let page = search(&mut client, "q=hay").await?;
        (page["meaning"]["used"] == true && page["meaning"]["pending"] == 0).then_some(())
    };
    until("all vectors", LIMIT, has_vectors).await.unwrap();
    sign_in(ranch, &tenant.key).await;
    vault
}

/// A grant ends after 30 days, so tests can only show that its record is opened.
async fn sign_in(ranch: &Ranch, key: &str) {
    let mut client = ranch.client(None).with_limit(LIMIT);
    let challenge = format!("code_challenge={CHALLENGE}&code_challenge_method=S256");
    let page = format!("/oauth/authorize?response_type=code&client_id=wiki&{challenge}");
    let consent = client.send(Method::POST, &page, &[], format!("key={key}")).await.unwrap();
    let code = consent.header("location").split(['=', '&']).nth(1).expect("a code");
    let form = format!(
        "grant_type=authorization_code&client_id=wiki&code={code}&code_verifier={VERIFIER}"
    );
    let tokens = client.send(Method::POST, "/oauth/token", &[], form).await.unwrap();
    assert_eq!(tokens.status, 200, "{}", tokens.text());
}

impl Vault {
    /// Asserts what both the nodes and a backup contain.
    pub async fn assert_unchanged(&self, ranch: &Ranch) {
        self.assert_scrolls(ranch, &files(true)).await;
        let picture = self.client(ranch).get(&resource("files", NAME, "pictures/horse.png")).await;
        assert_eq!(picture.unwrap().header("x-ranch-media-type"), "image/png");
    }

    /// Asserts that a search uses the stored vectors. The model must not embed passages.
    pub async fn assert_vectors(&self, ranch: &Ranch) {
        let (mut client, query) = (self.client(ranch), format!("q=vehicle&p={NAME}"));
        let with_meaning =
            async || search(&mut client, &query).await.filter(|it| it["meaning"]["used"] == true);
        let page = until("a search by meaning", LIMIT, with_meaning).await.unwrap();
        assert_eq!(page["results"][0]["coordinate"], "Roadmap.md", "{page}");
    }

    /// Asserts that a file which the release has left out stays out without its rule.
    pub async fn assert_private_file_stays_out(&self, ranch: &Ranch) {
        if folder(ranch).join(PRIVATE).exists() {
            save(&folder(ranch), ".ranchignore", CONSENT);
            self.run(ranch, &["sync", NAME]).await;
            assert_eq!(self.client(ranch).read(NAME, PRIVATE).await.unwrap().status, 404);
        }
    }

    /// Asserts that a sync continues without a question, deletes nothing, and merges with the base
    /// that the release has stored. This changes the tenant.
    pub async fn assert_sync_continues(&self, ranch: &Ranch) {
        let mut expected = files(true);
        assert_eq!(self.run(ranch, &["sync", NAME]).await, "", "the folder is in step");
        fs::write(folder(ranch).join(LIST), "feed twice\nmilk\nsweep\n").unwrap();
        let written = self.client(ranch).write(NAME, LIST, "feed\nmilk\nsweep well\n").await;
        assert_eq!(written.unwrap().status, 200);
        let changes = self.run(ranch, &["sync", NAME]).await;
        assert_eq!(changes.split_whitespace().collect::<Vec<_>>(), ["merge", LIST, "upload", LIST]);
        expected.retain(|(name, _)| *name != LIST);
        expected.push((LIST, "feed twice\nmilk\nsweep well\n".into()));
        assert_files(&folder(ranch), &expected);
        self.assert_scrolls(ranch, &expected).await;
    }

    async fn assert_scrolls(&self, ranch: &Ranch, files: &[(&str, Vec<u8>)]) {
        let mut client = self.client(ranch);
        for (name, contents) in files {
            let read = client.get(&resource("files", NAME, name)).await.unwrap();
            assert!(read.status == 200 && read.body == *contents, "{name}: {}", read.status);
        }
    }

    fn client(&self, ranch: &Ranch) -> Client {
        ranch.client(Some(&self.key)).with_limit(LIMIT)
    }

    /// Runs the binary of the ranch in its directory, and returns the standard output.
    async fn run(&self, ranch: &Ranch, args: &[&str]) -> String {
        run_own(ranch, &self.key, args).await
    }
}

pub fn folder(ranch: &Ranch) -> PathBuf {
    ranch.dir().join(NAME)
}

fn assert_files(folder: &Path, files: &[(&str, Vec<u8>)]) {
    for (name, contents) in files {
        assert!(fs::read(folder.join(name)).is_ok_and(|found| found == *contents), "{name}");
    }
}

async fn search(client: &mut Client, query: &str) -> Option<Value> {
    let response = client.get(&format!("/api/v2/search?match=any&{query}")).await.ok()?;
    serde_json::from_slice(&response.body).ok()
}
