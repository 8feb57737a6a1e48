//! The keys that a tenant has created with a release, at cluster version 8.

use ranch_chaos::Ranch;
use serde::{Deserialize, Serialize};

use super::Tenant;
use crate::lifecycle::LIMIT;
use crate::support::{cli, stdout};

#[derive(Debug, Deserialize, Serialize)]
pub struct ChildKeys {
    parent: String,
    child: String,
    /// Its scope is `issue/`.
    grandchild: String,
    revoked: String,
}

async fn run(ranch: &Ranch, key: &str, line: &str) -> String {
    stdout(&cli(ranch, key, line.split(' ')).await).trim().to_owned()
}

/// The statuses of a read inside the grandchild's scope, and of one outside.
async fn reads(ranch: &Ranch, key: &str) -> [u16; 2] {
    let mut client = ranch.client(Some(key)).with_limit(LIMIT);
    let mut read = async |place| client.read("notes", place).await.unwrap().status;
    [read("issue/7").await, read("notes/todo").await]
}

/// Uses the feature with the binary of a release.
pub async fn add(ranch: &Ranch, tenant: &Tenant) -> ChildKeys {
    let child = run(ranch, &tenant.key, "key add laptop --manage-keys on").await;
    let grandchild = run(ranch, &child, "key add triage --in notes:issue/").await;
    let revoked = run(ranch, &child, "key add lost").await;
    run(ranch, &child, "key revoke lost").await;
    ChildKeys { parent: tenant.key.clone(), child, grandchild, revoked }
}

impl ChildKeys {
    pub async fn assert_unchanged(&self, ranch: &Ranch) {
        assert_eq!(reads(ranch, &self.child).await, [200, 200]);
        assert_eq!(reads(ranch, &self.grandchild).await, [200, 403]);
        assert_eq!(reads(ranch, &self.revoked).await, [401, 401]);
    }

    /// Asserts that the child still creates keys, and that revoking it ends its descendants.
    pub async fn assert_revocable(&self, ranch: &Ranch) {
        let new = run(ranch, &self.child, "key add phone").await;
        run(ranch, &self.parent, "key revoke laptop").await;
        for key in [&self.child, &self.grandchild, &new] {
            assert_eq!(reads(ranch, key).await, [401, 401]);
        }
    }
}
