//! The part of a release's data that uses cluster version 7: an undo of one key's changes.

use http::Method;
use ranch_chaos::{Client, Ranch};
use serde::{Deserialize, Serialize};

use super::{Tenant, succeeded};
use crate::lifecycle::LIMIT;
use crate::support::{cli, stdout};

/// The phext of the scrolls that this module writes.
const PHEXT: &str = "shared";
const LABEL: &str = "agent";

/// A tenant whose second key has made changes, of which the release has undone the later ones.
#[derive(Debug, Deserialize, Serialize)]
pub struct Authors {
    key: String,
    /// The revision before the second key's first change.
    first_revision: u64,
}

async fn write(client: &mut Client, place: &str, text: &'static str) -> u64 {
    succeeded(client.write(PHEXT, place, text).await.unwrap()).revision().unwrap()
}

/// Undoes the second key's changes after a revision, and returns the plan and the owner's note.
async fn undo(owner: &mut Client, at: u64) -> [String; 2] {
    let target = format!("/api/v2/restore/*?p={PHEXT}&recursive=true&at={at}&by={LABEL}");
    succeeded(owner.call(Method::POST, &target).await.unwrap());
    let mut text = async |place| succeeded(owner.read(PHEXT, place).await.unwrap()).text();
    [text("plan").await, text("note").await]
}

/// Uses the feature with the binary of a release.
pub async fn add(ranch: &Ranch, tenant: &Tenant) -> Authors {
    let added = cli(ranch, "", ["tenant", "key", "add", &tenant.id, "--label", LABEL]).await;
    let mut agent = ranch.client(Some(stdout(&added).trim())).with_limit(LIMIT);
    let mut owner = ranch.client(Some(&tenant.key)).with_limit(LIMIT);
    let first_revision = write(&mut owner, "plan", "sow").await;
    let second_revision = write(&mut agent, "plan", "water").await;
    write(&mut agent, "plan", "burn").await;
    write(&mut owner, "note", "keep this").await;
    assert_eq!(undo(&mut owner, second_revision).await, ["water", "keep this"]);
    Authors { key: tenant.key.clone(), first_revision }
}

impl Authors {
    /// Asserts that this version extends the release's undo. This changes the tenant.
    pub async fn assert_undo_continues(&self, ranch: &Ranch) {
        let mut owner = ranch.client(Some(&self.key)).with_limit(LIMIT);
        assert_eq!(undo(&mut owner, self.first_revision).await, ["sow", "keep this"]);
    }
}
