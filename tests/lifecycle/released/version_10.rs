//! The part of a release's data that uses cluster version 10: the right to erase, undo accounts,
//! inherited expiries, new kinds of moves and erasures, an archive's revision, access that has
//! ended after a backup, and a synced folder with packed marks. `listed.rs` has the rest.

use std::fs;
use std::path::Path;

use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Layout, Ranch, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::version_9::{client, is_valid, key_id, list_in_file, run};
use super::{admin, back_up, members, run_own, succeeded};
use crate::support::{
    BINARY, assert_contains, assert_refused, cli, parse_json, path, save, stdout, wait_until,
};

const TENANT: &str = "meadow";
const PHEXT: &str = "grass";
/// A tenant whose child key has filled its undo account.
const FULL: &str = "paddock";
/// A tenant that has changed since its archive.
const ARCHIVED: &str = "fallow";
/// A tenant whose key a tenants file has replaced after the first backup. It is also disabled.
const DROPPED: &str = "dropped";
/// The name of the synced folder, and of its phext.
pub const FOLDER: &str = "journal";
/// Files in an ignored folder. A sync packs their marks if there are more than 256.
const LOGS: usize = 300;

#[derive(Debug, Deserialize, Serialize)]
pub struct Version10 {
    owner: String,
    /// A key that expires, and the parent of `agent` and `janitor`.
    parent: String,
    /// It has inherited its expiry, and may not erase.
    agent: String,
    /// It has its own expiry, and may erase.
    janitor: String,
    /// An operator's key that may not erase.
    clerk: String,
    /// The child key of [`FULL`].
    glutton: String,
    /// The revision before the moves and the erasure.
    revision: u64,
    first_backup: String,
    /// The keys that were valid in that backup: a revoked one, and the one of [`DROPPED`].
    ended: [String; 2],
}

async fn read(ranch: &Ranch, key: &str, place: &str) -> String {
    succeeded(client(ranch, key).read(PHEXT, place).await.unwrap()).text()
}

/// Sends a request with its target as the idempotency key. After a refusal at the release's router,
/// the first attempt at another one can get 503.
async fn post_once(ranch: &Ranch, key: &str, target: &str, body: &str) -> Response {
    let (headers, target) = ([("idempotency-key", target)], format!("/api/v2/{target}"));
    let mut client = client(ranch, key);
    let mut send = async || client.send(Method::POST, &target, &headers, body.to_owned()).await;
    let first = send().await.unwrap();
    if first.status == 503 { send().await.unwrap() } else { first }
}

/// Moves a folder, and then two single scrolls. A repetition gets the first reports.
async fn move_scrolls(ranch: &Ranch, key: &str) {
    let list = r#"{"moves":[{"from":"one","to":"first"},{"from":"two","to":"second"}]}"#;
    for (target, body) in [("move?p=grass&from=drafts/&to=notes/", ""), ("moves?p=grass", list)] {
        let report = succeeded(post_once(ranch, key, target, body).await).json();
        assert_eq!(members(&report, &["done", "scrolls"]), json!({"done": true, "scrolls": 2}));
    }
}

async fn touch(ranch: &Ranch, key: &str) -> u16 {
    post_once(ranch, key, "touch/sessions/7?p=grass&ttl_s=3600", "").await.status
}

/// Causes a refusal of the meta group, which stores its code.
async fn add_tenant_again(ranch: &Ranch) {
    let tenant = json!({"tenant_id": TENANT}).to_string();
    let refused = post_once(ranch, ADMIN_KEY, "admin/tenants/add", &tenant).await;
    assert!(refused.status == 409 && refused.text().contains(TENANT), "{}", refused.text());
}

/// Lets the agent move a scroll, which the owner then edits.
async fn edit_after_move(ranch: &Ranch, owner: &str, agent: &str, name: &str) {
    run(ranch, agent, &format!("mv inbox/{name} attic/{name} --phext {PHEXT}")).await;
    succeeded(client(ranch, owner).write(PHEXT, &format!("attic/{name}"), "edited").await.unwrap());
}

/// Returns a child key that has replaced more of the owner's texts than its share keeps.
async fn fill_undo_account(ranch: &Ranch) -> String {
    let owner = run(ranch, "", &format!("tenant add {FULL} --history 3650d --quota-mb 1")).await;
    let glutton = run(ranch, &owner, "key add glutton").await;
    for number in 0..10 {
        let (place, text) = (format!("bales/{number}"), format!("hay{number}").repeat(50_000));
        succeeded(client(ranch, &owner).write(PHEXT, &place, text).await.unwrap());
        if client(ranch, &glutton).write(PHEXT, &place, "eaten").await.unwrap().status == 507 {
            return glutton;
        }
    }
    panic!("the undo account has no limit");
}

/// Whether a commit in a folder's state has the format with packed marks.
fn has_packed_marks(folder: &Path) -> bool {
    let journal = fs::read(folder.join(".ranch-sync/state")).unwrap();
    let mut rest = &journal[..];
    while let Some((header, commit)) = rest.split_first_chunk::<12>() {
        if commit.starts_with(&[8, 2]) {
            return true;
        }
        rest = &commit[u32::from_be_bytes(*header.first_chunk().unwrap()) as usize..];
    }
    false
}

/// Gives a folder the ignored files `logs/DAY.csv`.
pub fn ignore_logs(folder: &Path) {
    save(folder, ".ranchignore", "logs/\n");
    for day in 0..LOGS {
        save(folder, &format!("logs/{day}.csv"), format!("the takings of day {day}"));
    }
}

/// Repeats a sync, which packs marks only once the disk's clock has advanced.
pub async fn sync_until_packed(folder: &Path, sync: impl AsyncFn() -> String) {
    let is_packed = async || {
        sync().await;
        has_packed_marks(folder)
    };
    wait_until("packed marks", is_packed).await;
}

/// Syncs a shared folder with an ignored subfolder, and lets it follow a folder move.
async fn sync_folder(ranch: &Ranch, key: &str) {
    let folder = ranch.dir().join(FOLDER);
    save(&folder, "seeds/sage.md", "sage");
    ignore_logs(&folder);
    let sync = ["sync", FOLDER, "--phext", FOLDER, "--shared"];
    sync_until_packed(&folder, async || run_own(ranch, key, &sync).await).await;
    run(ranch, key, &format!("mv seeds/ plants/ --phext {FOLDER}")).await;
    run_own(ranch, key, &sync).await;
    assert!(folder.join("plants/sage.md").exists());
}

/// Uses the features with the binary of a release.
pub async fn add(ranch: &Ranch) -> Version10 {
    let owner = run(ranch, "", &format!("tenant add {TENANT} --history 3650d")).await;
    let add_key =
        async |options: &str| run(ranch, "", &format!("tenant key add {TENANT} {options}")).await;
    let parent = add_key("--expires-at 3650d").await;
    let clerk = add_key("--erase-history off").await;
    let agent = run(ranch, &parent, "key add agent").await;
    let janitor = "key add janitor --erase-history on --expires-at 3640d";
    let janitor = run(ranch, &parent, janitor).await;

    let mut writer = client(ranch, &owner);
    let mut revision = 0;
    let moved = ["drafts/a", "drafts/b", "one", "two", "inbox/idea", "inbox/plan"];
    for place in moved.into_iter().chain(["users/7/name", "users/7/mail", "users/70"]) {
        revision = succeeded(writer.write(PHEXT, place, place).await.unwrap()).revision().unwrap();
    }
    move_scrolls(ranch, &owner).await;
    edit_after_move(ranch, &owner, &agent, "idea").await;
    run(ranch, &owner, &format!("revert --by agent --all --at {revision}")).await;
    edit_after_move(ranch, &owner, &agent, "plan").await;
    for line in [
        "cp users/7/name copies/name",
        "delete -r users/7",
        "delete users/70",
        "history users/7 --erase -r",
    ] {
        run(ranch, &janitor, &format!("{line} --phext {PHEXT}")).await;
    }
    assert_eq!(touch(ranch, &owner).await, 404);
    add_tenant_again(ranch).await;
    let glutton = fill_undo_account(ranch).await;
    sync_folder(ranch, &owner).await;

    let archived = ranch.add_tenant(ARCHIVED).await.unwrap();
    run_own(ranch, "", &["tenant", "archive", ARCHIVED]).await;
    run(ranch, &archived, "write late oats").await;

    let ended = [add_key("--label lost").await, ranch.add_tenant(DROPPED).await.unwrap()];
    list_in_file(ranch, DROPPED, &ended[1]).await;
    let first_backup = back_up(ranch).await;
    let lost = key_id(ranch, &ended[0]).await;
    run(ranch, "", &format!("tenant key revoke {TENANT} {lost}")).await;
    list_in_file(ranch, DROPPED, "pmb-v1-fedcba9876543210fedcba9876543210").await;
    run(ranch, "", &format!("tenant disable {DROPPED}")).await;
    Version10 { owner, parent, agent, janitor, clerk, glutton, revision, first_backup, ended }
}

impl Version10 {
    /// Asserts what only the nodes contain. This changes the tenants.
    pub async fn assert_continues(&self, ranch: &Ranch) {
        let mut owner = client(ranch, &self.owner);
        move_scrolls(ranch, &self.owner).await;
        let changes = format!("/api/v2/watch?p={PHEXT}&every=true&wait=1&from={}", self.revision);
        let changes = succeeded(owner.get(&changes).await.unwrap()).text();
        assert_contains(&changes, &[r#""folder_move":{"from":"drafts/","to":"notes/"}"#]);
        let history = owner.get(&resource("history", PHEXT, "second")).await.unwrap();
        assert_contains(&succeeded(history).text(), &[r#""two""#]);
        for (place, status) in [("users/7/name", 410), ("users/7/mail", 410), ("users/70", 200)] {
            let earlier = format!("{}&at={}", resource("read", PHEXT, place), self.revision);
            assert_eq!(owner.get(&earlier).await.unwrap().status, status, "{place}");
        }

        run(ranch, &self.owner, &format!("revert --by agent --all --at {}", self.revision)).await;
        for name in ["idea", "plan"] {
            assert_eq!(read(ranch, &self.owner, &format!("inbox/{name}")).await, "edited");
            assert_eq!(owner.read(PHEXT, &format!("attic/{name}")).await.unwrap().status, 404);
        }
        succeeded(owner.write(PHEXT, "sessions/7", "open").await.unwrap());
        assert_eq!(touch(ranch, &self.owner).await, 200);
        add_tenant_again(ranch).await;

        let refused = client(ranch, &self.glutton).write(PHEXT, "bales/0", "more").await.unwrap();
        assert!(refused.status == 507 && refused.text().contains("for an undo"), "{refused:?}");
        let purge = cli(ranch, "", ["tenant", "purge", ARCHIVED, "--yes"]).await;
        assert_refused(&purge, &["since its last archive"]);
    }

    /// Asserts that the folder is in step and still shared, and that its packed files stay out
    /// without their rule, even under another name.
    pub async fn assert_sync_continues(&self, ranch: &Ranch) {
        let (folder, sync) = (ranch.dir().join(FOLDER), ["sync", FOLDER]);
        save(&folder, ".ranchignore", "");
        fs::rename(folder.join("logs/7.csv"), folder.join("plants/takings.csv")).unwrap();
        run(ranch, &self.owner, &format!("write plants/mint.md mint --phext {FOLDER}")).await;
        run_own(ranch, &self.owner, &sync).await;
        let list = run(ranch, &self.owner, &format!("list --phext {FOLDER}")).await;
        assert_eq!(list, "plants/mint.md\nplants/sage.md");

        save(ranch.dir(), "ordinary", "");
        let permissions = |file: &Path| fs::metadata(file).unwrap().permissions();
        let ordinary = permissions(&ranch.dir().join("ordinary"));
        assert_eq!(permissions(&folder.join("plants/mint.md")), ordinary);
    }

    /// Asserts what both the nodes and a backup contain: the scrolls, the rights to erase, and
    /// which key takes the expiry of its parent's successor.
    pub async fn assert_keys_continue(&self, ranch: &Ranch) {
        for (place, text) in [("notes/a", "drafts/a"), ("first", "one"), ("inbox/idea", "edited")] {
            assert_eq!(read(ranch, &self.agent, place).await, text);
        }
        let history = resource("history", PHEXT, "first");
        for (key, status) in [(&self.agent, 403), (&self.clerk, 403), (&self.janitor, 200)] {
            let erased = client(ranch, key).call(Method::DELETE, &history).await.unwrap();
            assert_eq!(erased.status, status, "{}", erased.text());
        }

        let (old, new) = (key_id(ranch, &self.parent).await, key_id(ranch, &self.owner).await);
        run(ranch, "", &format!("tenant key revoke {TENANT} {old} --successor {new}")).await;
        let keys = admin(ranch, &format!("{TENANT}/keys")).await;
        let expires = |label: &str| {
            let mut keys = keys["keys"].as_array().unwrap().iter();
            keys.find(|key| key["label"] == label).unwrap()["expires_at"] != Value::Null
        };
        assert_eq!((expires("agent"), expires("janitor")), (false, true), "{keys}");
    }

    /// Asserts that the first backup brings back no access that the second one has seen end.
    pub async fn assert_access_stays_ended(&self, repository: &Path) {
        let layout = Layout { nodes: 1, shards: 1, replicas: 1, ..Layout::default() };
        let ranch = Ranch::launch(BINARY, &layout).await.unwrap();
        let restore = ["restore", path(repository), "--backup", &self.first_backup, "--json"];
        let report = parse_json(&stdout(&cli(&ranch, "", restore).await));
        assert_eq!(report["closed_tenants"], json!([DROPPED]), "{report}");
        run(&ranch, "", &format!("tenant restore {DROPPED}")).await;
        assert!(is_valid(&ranch, &self.owner).await);
        for key in &self.ended {
            assert!(!is_valid(&ranch, key).await);
        }
    }
}
