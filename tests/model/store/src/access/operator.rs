//! The steps that give or end access, and the check of all keys after each.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::grant::Grant;
use super::ledger::{Entry, Key, Ledger, State, Status};
use super::{
    ENDED, FOLDERS, IDS, KEPT, LISTING, NOTES, Outcome, PHEXTS, Problem, Run, ensure, json_of,
};

/// The tenants file, as the operator knows it.
#[derive(Default)]
pub struct File {
    /// Its valid contents so far, including those that the router has written. The last is current.
    versions: Vec<Value>,
    is_cut: bool,
    /// The key behind each id that a listing has shown.
    ids: BTreeMap<String, usize>,
}

impl Run {
    fn new_key(&mut self, asked: &Value) -> usize {
        let number = self.ledger.keys.len();
        let secret = format!("key-{number}-of-tenant-{}", self.id());
        self.ledger.add(self.at, secret, None, Grant::of(asked, true));
        number
    }

    fn secret(&self, key: usize) -> String {
        self.ledger.keys[key].secret.clone()
    }

    /// A request for a key. Its rules often lie inside each other.
    fn draw_request(&mut self) -> Value {
        let (rng, mut scope) = (&mut self.rng, Vec::new());
        let is_read_only = rng.u8(..10) == 0;
        for number in 0..rng.usize(1..=4) {
            let patterns = if rng.u8(..5) == 0 { &NOTES[..] } else { &FOLDERS[..] };
            let pattern = if number == 0 && rng.bool() { None } else { rng.choice(patterns) };
            let mut rule = json!({"in": pattern.unwrap_or(&FOLDERS[0])});
            if rng.u8(..3) == 0 {
                rule["p"] = json!(rng.choice(PHEXTS));
            }
            if number > 0 && rng.u8(..3) > 0 {
                rule["role"] = json!("ro");
            }
            scope.push(rule);
        }
        let mut request = json!({"role": if is_read_only { "ro" } else { "rw" }});
        if rng.u8(..8) > 0 {
            request["scope"] = scope.into();
        }
        for right in ["manages_keys", "erases_history"] {
            if !is_read_only && rng.u8(..5) < 3 {
                request[right] = json!(rng.u8(..6) > 0);
            }
        }
        request
    }

    fn accept(&mut self, number: usize, created: &Value) {
        let (key, id) = (&mut self.ledger.keys[number], created["key_id"].as_str().unwrap());
        (key.state, key.id) = (State::Valid, Some(id.to_owned()));
        key.shown = Grant::of(created, false);
        self.file.ids.insert(id.to_owned(), number);
    }

    async fn admin(&mut self, method: &'static str, rest: &str, body: &Value) -> Outcome<Value> {
        let response = self.act(None, method, &format!("admin/tenants/{rest}"), body).await?;
        ensure(response.status < 300, KEPT, || format!("the operator got {}", response.text()))?;
        Ok(json_of(&response))
    }

    pub(super) async fn add_key(&mut self, is_owner: bool) -> Outcome {
        let mut request = if is_owner { json!({}) } else { self.draw_request() };
        let number = self.new_key(&request);
        request["key"] = self.secret(number).into();
        let created = self.admin("POST", &format!("{}/keys", self.id()), &request).await?;
        self.accept(number, &created);
        if self.ledger.keys[number].shown.is_scoped { Ok(()) } else { self.settle().await }
    }

    pub(super) async fn add_child(&mut self) -> Outcome {
        let is_careless = self.rng.u8(..6) == 0;
        let Some(parent) = self.choose_actor(|key| key.shown.manages_keys || is_careless) else {
            return Ok(());
        };
        let (number, mut request) = (self.ledger.keys.len(), self.draw_request());
        request["label"] = format!("key {number}").into();
        let response = self.act(Some(parent), "POST", "keys", &request).await?;
        let (key, asked) = (&self.ledger.keys[parent], Grant::of(&request, false));
        let may_create = key.shown.manages_keys && key.asked.iter().all(|it| it.manages_keys);
        if response.status != 201 {
            let is_modest = !(asked.is_scoped || asked.may_erase || asked.manages_keys);
            let is_due = may_create && is_modest && key.shown.may_write && key.asked.len() < 4;
            return ensure(!is_due, LISTING, || format!("key {parent} cannot create a key"));
        }
        ensure(may_create, LISTING, || format!("key {parent} has created a key"))?;
        let created = json_of(&response);
        let secret = created["api_key"].as_str().unwrap().to_owned();
        self.ledger.add(self.at, secret, Some(parent), asked);
        self.accept(number, &created);
        self.log.push(format!("key {number} shows the scope {}", created["scope"]));
        Ok(())
    }

    pub(super) async fn revoke(&mut self) -> Outcome {
        let mut keys = self.ledger.valid(self.at, |_| true);
        // Parents are chosen more often, because more depends on them.
        let parents: Vec<_> = keys.iter().filter_map(|it| self.ledger.keys[*it].parent).collect();
        keys.extend(parents);
        let Some(key) = self.rng.choice(keys) else { return Ok(()) };
        let id_of = |key: usize| self.ledger.keys[key].id.clone().unwrap();
        let (id, parent) = (id_of(key), self.ledger.keys[key].parent);
        let owners = self.ledger.valid(self.at, Key::is_owner);
        let heir = self.rng.choice(owners).filter(|it| *it != key && parent.is_none());
        let query = heir.map_or_default(|heir| format!("?successor={}", id_of(heir)));
        self.log.push(format!("revoke key {key}, with the successor {heir:?}"));
        if parent.is_some() && self.status() == Status::Enabled {
            let response = self.act(parent, "DELETE", &format!("keys/{id}"), &Value::Null).await?;
            ensure(response.status == 200, ENDED, || response.text())?;
        } else {
            let target = format!("admin/tenants/{}/keys/{id}{query}", self.id());
            let response = self.act(None, "DELETE", &target, &Value::Null).await?;
            // A successor with a wider scope could widen the descendants' scopes.
            if response.status == 409 && heir.is_some() && self.ledger.keys[key].shown.is_scoped {
                return Ok(());
            }
            ensure(response.status == 200, ENDED, || response.text())?;
        }
        if let Some(heir) = heir {
            self.ledger.hand_over(key, heir);
        }
        self.ledger.end(key, State::Revoked);
        self.settle().await
    }

    fn choose_ended(&mut self) -> Option<usize> {
        let has_ended = |state| !matches!(state, State::Valid | State::Unused);
        self.rng.choice(self.ledger.select(self.at, |key| key.is_owner() && has_ended(key.state)))
    }

    /// `ranch tenant key add` with a key that has ended.
    pub(super) async fn add_again(&mut self) -> Outcome {
        let Some(key) = self.choose_ended() else { return Ok(()) };
        let (target, body) =
            (format!("admin/tenants/{}/keys", self.id()), json!({"key": self.secret(key)}));
        let is_added = self.act(None, "POST", &target, &body).await?.status == 201;
        let is_due = self.ledger.keys[key].state == State::Replaced;
        ensure(is_added || !is_due, KEPT, || format!("key {key} cannot be added again"))?;
        if is_added {
            self.ledger.add_again(key);
        }
        self.settle().await
    }

    pub(super) async fn add_tenant(&mut self) -> Outcome {
        if let Some(key) = self.choose_ended().filter(|_| self.rng.bool()) {
            let body = json!({"tenant_id": self.id(), "key": self.secret(key)});
            self.act(None, "POST", "admin/tenants/add", &body).await?;
        } else {
            let key = self.new_key(&Value::Null);
            let body = json!({"tenant_id": self.id(), "key": self.secret(key)});
            self.admin("POST", "add", &body).await?;
            self.ledger.create(self.at, key);
        }
        self.settle().await
    }

    /// Disables an enabled tenant, and usually enables a disabled one.
    pub(super) async fn switch(&mut self) -> Outcome {
        let (method, rest, status) = if self.status() == Status::Enabled || self.rng.u8(..5) == 0 {
            ("DELETE", "", Status::Disabled)
        } else {
            ("POST", "/restore", Status::Enabled)
        };
        self.admin(method, &format!("{}{rest}", self.id()), &Value::Null).await?;
        self.ledger.tenants[self.at].status = status;
        self.settle().await
    }

    pub(super) async fn purge(&mut self) -> Outcome {
        if self.rng.bool() {
            self.back_up().await?;
        }
        self.admin("DELETE", &format!("{}?purge=true", self.id()), &Value::Null).await?;
        self.ledger.purge(self.at);
        self.scrolls[self.at] = None;
        self.settle().await
    }

    pub(super) async fn back_up(&mut self) -> Outcome {
        self.log.push(format!("take backup {}", self.backups.len()));
        let backup = self.cluster.back_up().await.map_err(|error| Problem(KEPT, error))?;
        self.backups.push((backup, self.ledger.clone()));
        Ok(())
    }

    /// Restores a purged tenant, and enables it if necessary.
    pub(super) async fn restore(&mut self) -> Outcome {
        let mut numbers: Vec<usize> = (0..self.backups.len()).collect();
        // A key that was added again in another cluster is not the one in the backup.
        let has_same_keys = |then: &Ledger| {
            let mut keys = then.valid(self.at, |_| true).into_iter();
            keys.all(|key| then.keys[key].id == self.ledger.keys[key].id)
        };
        numbers.retain(|it| {
            let then = &self.backups[*it].1;
            then.tenants[self.at].status != Status::Absent && has_same_keys(then)
        });
        let Some(number) = self.rng.choice(numbers) else { return Ok(()) };
        let ((backup, then), id) = (self.backups[number].clone(), self.id());
        self.log.push(format!("restore {id} from backup {number}"));
        self.cluster.restore(&backup, Some(id)).await.map_err(|error| Problem(KEPT, error))?;
        self.ledger.restore(self.at, &then);
        self.cluster.send(None, "POST", "reload", Vec::new()).await;
        let is_enabled = self.is_enabled(self.at).await?;
        self.ledger.decide(self.at, is_enabled);
        let is_due = self.status() == Status::Enabled;
        ensure(is_enabled == is_due, if is_due { KEPT } else { ENDED }, || {
            format!("{id} should be {:?}", self.status())
        })?;
        if !is_enabled {
            self.admin("POST", &format!("{id}/restore"), &Value::Null).await?;
            self.ledger.tenants[self.at].status = Status::Enabled;
        }
        self.settle().await
    }

    /// Restores a new backup into a new cluster, which then gets the file or an older copy.
    pub(super) async fn rebuild(&mut self) -> Outcome {
        if !self.cluster.is_real() {
            // Only the real command reads later backups.
            self.backups.clear();
        }
        self.back_up().await?;
        self.log.push("restore it into a new cluster".to_owned());
        self.cluster.replace().await;
        let (backup, _) = self.backups.last().unwrap();
        self.cluster.restore(backup, None).await.map_err(|error| Problem(KEPT, error))?;
        self.scrolls = [None, None];
        let contents = if self.rng.bool() { self.choose_version() } else { self.contents() };
        self.save(contents);
        self.cluster.follow_file().await;
        for at in 0..IDS.len() {
            self.ledger.follow_after_rebuild(at, self.entry(at));
        }
        self.check().await
    }

    fn contents(&self) -> Value {
        self.file.versions.last().cloned().unwrap_or_else(|| json!({"tenants": []}))
    }

    /// Leaves out entries without a key, which may or may not be meant to end the current one.
    fn choose_version(&mut self) -> Value {
        let has_keys = |it: &&Value| !it.to_string().contains(r#""api_key_hash":null"#);
        let versions: Vec<&Value> = self.file.versions.iter().filter(has_keys).collect();
        self.rng.choice(versions).cloned().unwrap_or_else(|| self.contents())
    }

    fn save(&mut self, contents: Value) {
        self.log.push(format!("save the file: {contents}"));
        self.cluster.save_file(&contents.to_string());
        self.file.versions.push(contents);
        self.file.is_cut = false;
    }

    fn entry(&self, at: usize) -> Option<Entry> {
        let entries = self.file.versions.last()?["tenants"].as_array()?;
        let entry = entries.iter().find(|it| it["id"] == IDS[at])?;
        let plain = self.ledger.keys.iter().position(|key| entry["api_key"] == key.secret);
        // A key's id is the beginning of its hash.
        let hash = entry["api_key_hash"].as_str().and_then(|it| it.strip_prefix("blake3:"));
        let hashed = hash.and_then(|hash| self.file.ids.get(&format!("k-{}", &hash[..8])));
        Some(Entry {
            key: plain.or(hashed.copied()),
            enabled: entry["enabled"].as_bool(),
            is_malformed: entry.get("quota_gb").is_some(),
        })
    }

    /// Edits the tenant's entry. If there is none, it adds one with a new key.
    async fn edit(&mut self, change: impl FnOnce(&mut Self, &mut Value)) -> Outcome {
        let mut contents = self.contents();
        let entries = contents["tenants"].as_array_mut().unwrap();
        if let Some(entry) = entries.iter_mut().find(|it| it["id"] == self.id()) {
            change(self, entry);
        } else {
            let key = self.new_key(&Value::Null);
            entries.push(json!({"id": self.id(), "api_key": self.secret(key)}));
        }
        self.save(contents);
        self.settle().await
    }

    /// Lists a new key, or sometimes one that the tenant has or had.
    pub(super) async fn edit_key(&mut self) -> Outcome {
        self.edit(|run, entry| {
            let known = run.rng.choice(run.ledger.select(run.at, Key::is_owner));
            let known = known.filter(|_| run.rng.u8(..4) == 0);
            let key = known.unwrap_or_else(|| run.new_key(&Value::Null));
            entry.as_object_mut().unwrap().remove("api_key_hash");
            entry["api_key"] = run.secret(key).into();
        })
        .await
    }

    /// Inverts `enabled`, or adds or removes a field that gets the entry rejected, or both.
    pub(super) async fn edit_fields(&mut self) -> Outcome {
        self.edit(|run, entry| {
            let choice = run.rng.u8(..5);
            if choice < 4 {
                entry["enabled"] = json!(entry["enabled"] == false);
            }
            if entry.as_object_mut().unwrap().remove("quota_gb").is_none() && choice > 2 {
                entry["quota_gb"] = json!(1);
            }
        })
        .await
    }

    /// Loses the last entries or some bytes. Often, the whole file returns in the same step.
    pub(super) async fn truncate(&mut self) -> Outcome {
        let whole = self.contents();
        if self.rng.u8(..3) == 0 {
            let mut text = whole.to_string();
            text.truncate(self.rng.usize(..text.len()));
            self.log.push(format!("save the file: {text}"));
            self.cluster.save_file(&text);
            self.file.is_cut = true;
        } else {
            let mut contents = whole.clone();
            let entries = contents["tenants"].as_array_mut().unwrap();
            entries.truncate(self.rng.usize(..entries.len().max(1)));
            self.save(contents);
        }
        self.settle().await?;
        if self.rng.u8(..3) == 0 {
            return Ok(());
        }
        self.save(whole);
        self.settle().await
    }

    pub(super) async fn roll_back(&mut self) -> Outcome {
        let contents = self.choose_version();
        self.save(contents);
        self.settle().await
    }

    async fn settle(&mut self) -> Outcome {
        if !self.file.is_cut {
            for at in 0..IDS.len() {
                self.ledger.follow(at, self.entry(at));
            }
        }
        self.check().await
    }

    async fn is_enabled(&mut self, at: usize) -> Outcome<bool> {
        let shown = self.get(None, &format!("admin/tenants/{}", IDS[at])).await?;
        Ok(json_of(&shown)["status"] == "active")
    }

    /// Lets the router read the file, and tries every key.
    async fn check(&mut self) -> Outcome {
        let reloaded = self.cluster.send(None, "POST", "reload", Vec::new()).await;
        let summary = json_of(&reloaded);
        if reloaded.status != 200 || summary.get("rejected").is_some() {
            self.log.push(format!("  the router says: {}", reloaded.text().trim()));
        }
        for at in 0..IDS.len() {
            let has_choice = self.ledger.tenants[at].alternative.is_some();
            let is_enabled = has_choice && self.is_enabled(at).await?;
            self.ledger.decide(at, is_enabled);
            for key in self.ledger.select(at, |key| !key.secret.is_empty()) {
                let (state, status) = (self.ledger.keys[key].state, self.ledger.tenants[at].status);
                let got = self.get(Some(key), "phexts").await?.status;
                let is_due = state == State::Valid && status == Status::Enabled;
                ensure((got == 200) == is_due, if is_due { KEPT } else { ENDED }, || {
                    format!("key {key} is {state:?}, {} is {status:?}, and it gets {got}", IDS[at])
                })?;
            }
            self.check_listing(at).await?;
        }
        if !self.file.is_cut {
            let contents = self.cluster.read_file();
            if contents != self.contents() {
                self.log.push(format!("  the router writes: {contents}"));
                self.file.versions.push(contents);
            }
            for at in 0..IDS.len() {
                self.ledger.observe(at, self.entry(at));
            }
        }
        Ok(())
    }

    /// The listing has exactly the valid keys, even while their tenant is disabled.
    async fn check_listing(&mut self, at: usize) -> Outcome {
        let (id, status) = (IDS[at], self.ledger.tenants[at].status);
        let response = self.get(None, &format!("admin/tenants/{id}/keys")).await?;
        let is_due = status != Status::Absent;
        ensure((response.status == 200) == is_due, if is_due { KEPT } else { ENDED }, || {
            format!("{id} is {status:?}, and its listing gets {}", response.status)
        })?;
        let (listing, mut unseen) = (json_of(&response), self.ledger.valid(at, |_| true));
        let listed = listing["keys"].as_array().map_or(&[][..], Vec::as_slice);
        for shown in listed {
            let key_id = shown["key_id"].as_str().unwrap();
            // The key that the file or the operator has just added has no listed id yet.
            let is_new = |key: &usize| {
                let id = self.ledger.keys[*key].id.as_deref();
                listed.iter().all(|it| it["key_id"].as_str() != id)
            };
            let known = self.file.ids.get(key_id).copied();
            let key = known.or_else(|| unseen.iter().copied().find(is_new));
            let key = key.unwrap_or_else(|| {
                self.ledger.add(at, String::new(), None, Grant::of(&Value::Null, true));
                self.ledger.keys.len() - 1
            });
            let state = self.ledger.keys[key].state;
            let is_valid = state == State::Valid || (known.is_none() && listed.len() == 1);
            ensure(is_valid, ENDED, || format!("key {key} is {state:?}, and listed as {shown}"))?;
            self.accept(key, shown);
            unseen.retain(|it| *it != key);
        }
        ensure(unseen.is_empty(), KEPT, || format!("the keys {unseen:?} are not listed"))
    }
}
