//! R16: a model of which credentials work. Each seed mixes edits of a tenants file with the admin
//! API, child keys, OAuth, restores and recoveries. `RANCH_ACCESS_SEEDS=0..2000` runs other seeds.

use std::collections::BTreeSet;
use std::sync::Arc;

use fastrand::Rng;
use futures_util::stream::{self, StreamExt as _};
use ranch_memory_shards::apply_to_directory;
use ranch_proto::schema::{
    FinishRestore, NodeRecord, Recover, RestoreTenant, RestoredFrom, TenantRecord,
    meta_command::Action,
};
use ranch_proto::{Directory, NodeId, Shards as _};
use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::{ADMIN, Router, new_shards, succeed};
use crate::tenants_file::FileDirectory;
use crate::{child_keys, oauth};

const KEYS: &str = "admin/tenants/eve/keys";
const STEPS: usize = 16;

#[derive(Debug)]
struct Credential {
    secret: String,
    id: String,
    parent: Option<usize>,
    is_grant: bool,
    is_valid: bool,
}

struct Model {
    router: Router,
    file: FileDirectory,
    all: Vec<Credential>,
    rng: Rng,
}

fn options(file: &FileDirectory) -> Options {
    Options { tenants_file: Some(file.path()), ..oauth::with_oauth() }
}

fn apply(directory: &mut Directory, action: Action) {
    assert_eq!(apply_to_directory(directory, Some(action), 1).reason, "");
}

impl Model {
    async fn admin(&self, request: &str) -> Value {
        succeed(&self.router.client(ADMIN), request).await.json()
    }

    /// Enters the only key that the model does not know yet.
    async fn enter(&mut self, secret: &Value, parent: Option<usize>, is_grant: bool) {
        let listed = self.admin(&format!("GET {KEYS}")).await;
        let mut ids = listed["keys"].as_array().unwrap().iter().map(|key| &key["key_id"]);
        let id = ids.find(|id| self.all.iter().all(|known| **id != known.id));
        let id = id.unwrap_or_else(|| panic!("a new key is missing in {listed}"));
        let [secret, id] = [secret, id].map(|text| text.as_str().unwrap().to_owned());
        self.all.push(Credential { secret, id, parent, is_grant, is_valid: true });
    }

    fn choose(&mut self, suits: impl Fn(&Credential) -> bool) -> Option<usize> {
        let valid = (0..self.all.len()).filter(|at| self.all[*at].is_valid);
        self.rng.choice(valid.filter(|at| suits(&self.all[*at])).collect::<Vec<_>>())
    }

    /// Ends a key, and returns the ids of the descendants that end with it.
    fn end(&mut self, key: usize) -> BTreeSet<String> {
        self.all[key].is_valid = false;
        let mut ended = BTreeSet::new();
        for child in 0..self.all.len() {
            if self.all[child].parent == Some(key) && self.all[child].is_valid {
                ended.insert(self.all[child].id.clone());
                ended.extend(self.end(child));
            }
        }
        ended
    }

    /// Replaces the key in the file, which the router may have chosen.
    fn edit(&mut self, secret: &str) {
        let (file, directory) = (self.file.json(), self.router.shards.directory().read().clone());
        let entry_of_eve = &file["tenants"][0];
        let is_listed = |key: &Credential| {
            let hash =
                ranch_api::tenants_file::hash_text(&directory.hash_key(&key.secret).unwrap());
            entry_of_eve["api_key"] == key.secret || entry_of_eve["api_key_hash"] == hash
        };
        if let Some(old) = self.all.iter().position(|key| is_listed(key) && key.secret != secret) {
            self.end(old);
        }
        self.list(secret);
    }

    fn list(&self, secret: &str) {
        let mut file = self.file.json();
        file["tenants"][0] = json!({"id": "eve", "api_key": secret});
        self.file.rename_over(&file.to_string());
    }

    async fn edit_to_new_key(&mut self, secret: &str) {
        self.edit(secret);
        self.admin("POST reload").await;
        self.enter(&json!(secret), None, false).await;
    }

    /// Edits the file, and then restores or recovers the cluster as it was before.
    async fn disaster(&mut self, secret: &str, is_restore: bool) {
        let before = self.router.shards.directory().read().clone();
        self.edit(secret);
        self.admin("POST reload").await;
        let (shards, epoch) = (new_shards(), before.epoch);
        let without_file = Router::over(Arc::clone(&shards), Router::options()).await;
        std::mem::replace(&mut self.router, without_file).stop().await;
        {
            let directory = &mut *shards.directory().write();
            if is_restore {
                let keys = before.all_keys_of("eve").filter(|key| key.grant.is_none()).cloned();
                let (child_keys, keys) = keys.partition(|key| key.parent.is_some());
                let from =
                    RestoredFrom { backup: vec![9; 32].into(), enabled: true, complete: false };
                let tenant =
                    Some(TenantRecord { restored: Some(from), ..before.tenants["eve"].clone() });
                let restore = RestoreTenant { tenant, keys, child_keys, ..<_>::default() };
                apply(directory, Action::RestoreTenant(restore));
                let generation = directory.tenants["eve"].generation;
                let finish = FinishRestore { id: "eve".into(), generation };
                apply(directory, Action::FinishRestore(finish));
                directory.cluster.as_mut().unwrap().cluster_id = secret.to_owned().into();
            } else {
                *directory = before;
                let id = 100 + self.all.len() as u32;
                directory.nodes.insert(NodeId(id), NodeRecord { id, ..NodeRecord::default() });
                let recover = Recover { epoch: directory.epoch, lost: vec![id], ..<_>::default() };
                apply(directory, Action::Recover(recover));
                directory.cluster.as_mut().unwrap().reconciliation = None;
            }
            // Earlier tokens must not seem to come from the future.
            directory.epoch = epoch + 1_000;
        }
        self.all.iter_mut().for_each(|key| key.is_valid &= !key.is_grant);
        self.router = Router::over(shards, options(&self.file)).await;
        self.admin("POST reload").await;
        self.enter(&json!(secret), None, false).await;
    }

    async fn step(&mut self, secret: &str) {
        let is_root = |key: &Credential| key.parent.is_none();
        let (root, any_key) = (self.choose(is_root), self.choose(|key| !key.is_grant));
        match (self.rng.u32(..13), root, any_key) {
            (0, ..) => self.edit_to_new_key(secret).await,
            (1, Some(root), _) => self.edit(&self.all[root].secret.clone()),
            (choice @ (2 | 3), ..) => self.disaster(secret, choice == 2).await,
            (4..=6, _, Some(parent)) => {
                let manages_keys = self.all[parent].parent.is_none();
                let body = json!({"label": secret, "manages_keys": manages_keys});
                let client = self.router.client(&self.all[parent].secret);
                let created = client.post("/api/v2/keys", body.to_string()).await;
                if created.status != 403 || manages_keys {
                    self.enter(&created.json()["api_key"], Some(parent), false).await;
                }
            }
            (7, _, Some(parent)) => {
                let tokens =
                    oauth::sign_in(&self.router, &[("key", &self.all[parent].secret)]).await;
                self.enter(&tokens["access_token"], Some(parent), true).await;
            }
            (8, _, Some(key)) => {
                let id = &self.all[key].id;
                let response = match self.all[key].parent {
                    Some(parent) => {
                        let client = self.router.client(&self.all[parent].secret);
                        child_keys::revoke(&client, &json!({"key_id": id})).await.json()
                    }
                    None => self.admin(&format!("DELETE {KEYS}/{id}")).await,
                };
                let named = response["descendants"].as_array().into_iter().flatten();
                let named = named.map(|key| key["key_id"].as_str().unwrap().to_owned());
                assert_eq!(named.collect::<BTreeSet<_>>(), self.end(key), "{response}");
            }
            // For a while, an old copy of the file lists a revoked key.
            (12, ..) => {
                let directory = self.router.shards.directory().read().clone();
                let mut revoked = directory.all_keys_of("eve").filter(|key| key.revoked);
                let old = revoked.find_map(|old| self.all.iter().find(|it| it.id == old.key_id));
                if let Some(old) = old.filter(|old| !old.is_grant) {
                    let current = self.file.json().to_string();
                    self.list(&old.secret);
                    self.admin("POST reload").await;
                    self.file.rename_over(&current);
                }
            }
            (choice, root, _) => {
                let body = json!({"key": secret}).to_string();
                self.router.client(ADMIN).post(&format!("/api/v2/{KEYS}"), body).await;
                self.enter(&json!(secret), None, false).await;
                if let (9, Some(old)) = (choice, root) {
                    let new = self.all.len() - 1;
                    let [id, successor] = [old, new].map(|at| &self.all[at].id);
                    self.admin(&format!("DELETE {KEYS}/{id}?successor={successor}")).await;
                    for child in self.all.iter_mut().filter(|key| key.parent == Some(old)) {
                        child.parent = Some(new);
                    }
                    self.end(old);
                }
            }
        }
    }
}

async fn run(seed: u64) {
    let first = "the-first-key-of-eve";
    let text = json!({"tenants": [{"id": "eve", "api_key": first}]}).to_string();
    let file = FileDirectory::with(&text);
    let router = Router::with(options(&file)).await;
    let mut model = Model { router, file, all: Vec::new(), rng: Rng::with_seed(seed) };
    model.admin("POST reload").await;
    model.enter(&json!(first), None, false).await;
    for step in 0..STEPS {
        println!("seed {seed}, step {step}");
        model.step(&format!("the-key-of-step-{step}")).await;
        model.admin("POST reload").await;
        for key in &model.all {
            let status = oauth::ping(&model.router.client(&key.secret)).await.status;
            let expected = if key.is_valid { 200 } else { 401 };
            assert_eq!(
                status, expected,
                "the model disagrees in seed {seed}, step {step}: {key:?}"
            );
        }
    }
}

#[tokio::test]
async fn only_the_credentials_of_the_model_work() {
    let seeds = std::env::var("RANCH_ACCESS_SEEDS").unwrap_or_else(|_| "0..16".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let seeds = stream::iter(first.parse::<u64>().unwrap()..end.parse().unwrap());
    // Most of a step's time is the router's wait for further edits.
    seeds.for_each_concurrent(8, |seed| Box::pin(run(seed))).await;
}
