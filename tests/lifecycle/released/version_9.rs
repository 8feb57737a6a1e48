//! The part of a release's data that uses cluster version 9: a merged undo of a key's descendants,
//! a key's successor, a key that a tenants file has listed, an expired child key, and a refusal.

use std::fs;

use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Client, Ranch};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{admin, succeeded};
use crate::lifecycle::LIMIT;
use crate::support::{cli, extra_router, path, stdout, text, wait_until};

const TENANT: &str = "orchard";
const PHEXT: &str = "trees";
/// A tenant that has only a key from the API, which a tenants file has then listed.
const LISTED: &str = "listed";
const REFUSED: &str = "claims/ladder";
/// The child key's edit of the first line is undone, and the owner's edit of the last line stays.
const MERGED: &str = "apple\npear\nplum\nquince\nsour cherry\n";

#[derive(Debug, Deserialize, Serialize)]
pub struct Version9 {
    /// The tenant's first key, which is revoked.
    replaced: String,
    successor: String,
    /// A grandchild of the replaced key.
    intern: String,
    listed: String,
    /// The revision before the changes that the release has not undone.
    revision: u64,
}

pub async fn run(ranch: &Ranch, key: &str, line: &str) -> String {
    stdout(&cli(ranch, key, line.split(' ')).await).trim().to_owned()
}

pub fn client(ranch: &Ranch, key: &str) -> Client {
    ranch.client(Some(key)).with_limit(LIMIT)
}

pub async fn is_valid(ranch: &Ranch, key: &str) -> bool {
    client(ranch, key).get("/api/v2/usage").await.unwrap().status == 200
}

async fn keys(ranch: &Ranch) -> Vec<Value> {
    admin(ranch, &format!("{TENANT}/keys")).await["keys"].as_array().unwrap().clone()
}

pub async fn key_id(ranch: &Ranch, key: &str) -> String {
    let identity = succeeded(client(ranch, key).get("/api/v2/identity").await.unwrap()).json();
    identity["key_id"].as_str().unwrap().to_owned()
}

/// Lets the owner and the intern edit different lines. Returns the revision before the edits.
async fn edit_together(owner: &mut Client, intern: &mut Client, place: &str) -> u64 {
    let first = owner.write(PHEXT, place, "apple\npear\nplum\nquince\ncherry\n").await.unwrap();
    succeeded(intern.write(PHEXT, place, "weed\npear\nplum\nquince\ncherry\n").await.unwrap());
    succeeded(owner.write(PHEXT, place, "weed\npear\nplum\nquince\nsour cherry\n").await.unwrap());
    succeeded(first).revision().unwrap()
}

/// The status of a numbered attempt to create a scroll.
async fn claim(client: &mut Client, attempt: &str) -> u16 {
    let headers =
        [("idempotency-key", "claim"), ("x-ranch-attempt", attempt), ("if-none-match", "*")];
    let target = resource("write", PHEXT, REFUSED);
    client.send(Method::PUT, &target, &headers, "mine").await.unwrap().status
}

/// Runs a router until it has applied a tenants file that lists only this tenant and key.
pub async fn list_in_file(ranch: &Ranch, tenant: &str, key: &str) {
    // The router adds the other tenants to the file, and would disable them if it were rewritten.
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tenants.json");
    fs::write(&file, json!({"tenants": [{"id": tenant, "api_key": key}]}).to_string()).unwrap();
    let (mut router, addr) = extra_router(ranch, &["--tenants", path(&file)]);
    router.set_program(ranch.binary());
    router.start().unwrap();
    let mut admin = Client::new(addr, Some(ADMIN_KEY));
    let is_applied =
        async || admin.call(Method::POST, "/api/v2/reload").await.is_ok_and(|it| it.status == 200);
    wait_until("the tenants file to be applied", is_applied).await;
    assert!(router.stop(LIMIT).await.unwrap().success(), "{}", router.log());
}

/// Uses the features with the binary of a release.
pub async fn add(ranch: &Ranch) -> Version9 {
    let replaced = run(ranch, "", &format!("tenant add {TENANT} --history 3650d")).await;
    let helper = run(ranch, &replaced, "key add helper --manage-keys on").await;
    let intern = run(ranch, &helper, "key add intern").await;
    let brief = run(ranch, &helper, "key add brief --expires-at 3s").await;
    wait_until("a key to expire", async || !is_valid(ranch, &brief).await).await;
    run(ranch, &helper, "key add later").await;
    let successor = run(ranch, "", &format!("tenant key add {TENANT}")).await;
    let (old, new) = (key_id(ranch, &replaced).await, key_id(ranch, &successor).await);
    run(ranch, "", &format!("tenant key revoke {TENANT} {old} --successor {new}")).await;

    let (mut owner, mut editor) = (client(ranch, &successor), client(ranch, &intern));
    let at = edit_together(&mut owner, &mut editor, "rows/north").await;
    run(ranch, &successor, &format!("revert --by helper --all --at {at}")).await;
    assert_eq!(owner.read(PHEXT, "rows/north").await.unwrap().text(), MERGED);
    succeeded(owner.write(PHEXT, "rows/touched", "fig").await.unwrap());
    let revision = edit_together(&mut owner, &mut editor, "rows/south").await;
    run(ranch, &intern, &format!("touch rows/touched --phext {PHEXT} --ttl 3650d")).await;

    succeeded(owner.write(PHEXT, REFUSED, "taken").await.unwrap());
    assert_eq!(claim(&mut owner, "2").await, 412);
    succeeded(owner.delete(PHEXT, REFUSED).await.unwrap());

    let listed = ranch.add_tenant(LISTED).await.unwrap();
    list_in_file(ranch, LISTED, &listed).await;
    Version9 { replaced, successor, intern, listed, revision }
}

impl Version9 {
    /// Asserts what only the nodes contain. This changes the tenant.
    pub async fn assert_continues(&self, ranch: &Ranch) {
        let keys = keys(ranch).await;
        let brief = keys.iter().find(|key| key["label"] == "brief").unwrap();
        assert_eq!(brief["status"], "expired", "{brief}");

        let mut owner = client(ranch, &self.successor);
        assert_ne!(claim(&mut owner, "1").await, 200, "an attempt before the refused one");
        assert_eq!(owner.read(PHEXT, REFUSED).await.unwrap().status, 404);
        assert_eq!(claim(&mut owner, "3").await, 200);

        let undo = format!("revert --by helper --all --at {}", self.revision);
        let undone = cli(ranch, &self.successor, undo.split(' ')).await;
        let said = text(&undone.stdout) + &text(&undone.stderr);
        assert!(undone.status.code() == Some(3) && said.contains("rows/touched"), "{said}");
        assert_eq!(owner.read(PHEXT, "rows/south").await.unwrap().text(), MERGED);
    }

    /// Asserts that the successor's descendants end with it, and that the listed key ends when the
    /// file replaces it. Both the nodes and a backup contain these relations.
    pub async fn assert_keys_end(&self, ranch: &Ranch) {
        assert!(!is_valid(ranch, &self.replaced).await);
        let merged = client(ranch, &self.intern).read(PHEXT, "rows/north").await.unwrap();
        assert_eq!(merged.text(), MERGED);
        let id = key_id(ranch, &self.successor).await;
        run(ranch, "", &format!("tenant key revoke {TENANT} {id}")).await;
        assert!(!is_valid(ranch, &self.intern).await);

        assert!(is_valid(ranch, &self.listed).await);
        list_in_file(ranch, LISTED, "pmb-v1-0123456789abcdef0123456789abcdef").await;
        wait_until("the listed key to end", async || !is_valid(ranch, &self.listed).await).await;
    }
}
