//! Who should have access, after what the operator and the tenants have done. No I/O.
//!
//! A key that has ended becomes valid again in two places only: [`Ledger::add_again`] and
//! [`Ledger::restore`]. No tenants file leads there.

use std::mem;

use super::grant::{Grant, Place};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The cluster has had no reason to accept it yet.
    Unused,
    Valid,
    /// The tenants file has listed it, and then another key or none.
    Replaced,
    Revoked,
    /// It was valid when its tenant was purged.
    Purged,
}

#[derive(Clone, Debug)]
pub struct Key {
    pub tenant: usize,
    /// Empty if a restore has created the key.
    pub secret: String,
    pub id: Option<String>,
    pub parent: Option<usize>,
    pub state: State,
    pub is_in_file: bool,
    /// The requests for its ancestors and for itself.
    pub asked: Vec<Grant>,
    pub shown: Grant,
}

impl Key {
    pub fn must_not_write(&self, place: &Place) -> bool {
        self.asked.iter().chain([&self.shown]).any(|it| it.writes(place) == Some(false))
    }

    pub fn must_write(&self, place: &Place) -> bool {
        let allows = |it: &Grant| it.writes(place) == Some(true);
        allows(&self.shown) || (self.parent.is_none() && allows(&self.asked[0]))
    }

    pub fn was_given_erasure(&self) -> bool {
        self.asked.iter().all(|it| it.may_erase)
    }

    pub fn is_owner(&self) -> bool {
        self.parent.is_none() && !self.secret.is_empty() && self.asked[0].is_unrestricted()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Status {
    #[default]
    Absent,
    Enabled,
    /// Disabled only because the file lacks its entry.
    Unlisted,
    Disabled,
}

/// A tenant's entry in the file.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub key: Option<usize>,
    pub enabled: Option<bool>,
    pub is_malformed: bool,
}

impl Entry {
    /// A malformed entry can only disable its tenant.
    fn has_valid_switch(self) -> bool {
        !self.is_malformed || self.enabled == Some(false)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Tenant {
    pub status: Status,
    /// A second status that the product may choose, because the operator's intention is unclear.
    pub alternative: Option<Status>,
    entry: Option<Entry>,
    /// The last `enabled` of its entry, even if that has been removed.
    enabled: Option<bool>,
    /// Whether a change of `enabled` may wait for the entry to be accepted.
    is_edit_waiting: bool,
    is_restored: bool,
    has_been_closed: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub tenants: [Tenant; 2],
    pub keys: Vec<Key>,
}

impl Ledger {
    pub fn select(&self, tenant: usize, suits: impl Fn(&Key) -> bool) -> Vec<usize> {
        let all = 0..self.keys.len();
        all.filter(|at| self.keys[*at].tenant == tenant && suits(&self.keys[*at])).collect()
    }

    pub fn valid(&self, tenant: usize, suits: impl Fn(&Key) -> bool) -> Vec<usize> {
        self.select(tenant, |key| key.state == State::Valid && suits(key))
    }

    /// Enters an unused key.
    pub fn add(&mut self, tenant: usize, secret: String, parent: Option<usize>, asked: Grant) {
        let (id, state, is_in_file, shown) = (None, State::Unused, false, asked.clone());
        let mut all = parent.map_or_default(|parent| self.keys[parent].asked.clone());
        all.push(asked);
        self.keys.push(Key { tenant, secret, id, parent, state, is_in_file, asked: all, shown });
    }

    /// The operator has added this very key, without restrictions.
    pub fn add_again(&mut self, at: usize) {
        let key = &mut self.keys[at];
        if key.state != State::Revoked {
            (key.state, key.is_in_file) = (State::Valid, false);
        }
    }

    /// Ends a key. Its descendants end for good.
    pub fn end(&mut self, at: usize, state: State) {
        self.keys[at].state = state;
        for child in self.select(self.keys[at].tenant, |key| key.parent == Some(at)) {
            self.end(child, State::Revoked);
        }
    }

    /// Lets a successor take a key's children, and its place in the file.
    pub fn hand_over(&mut self, at: usize, successor: usize) {
        for child in self.valid(self.keys[at].tenant, |key| key.parent == Some(at)) {
            self.keys[child].parent = Some(successor);
        }
        let is_in_file = self.keys[at].is_in_file;
        self.keys[successor].is_in_file |= is_in_file;
    }

    pub fn create(&mut self, tenant: usize, key: usize) {
        self.keys[key].state = State::Valid;
        let tenant = &mut self.tenants[tenant];
        (tenant.status, tenant.is_edit_waiting, tenant.is_restored) =
            (Status::Enabled, true, false);
    }

    pub fn purge(&mut self, tenant: usize) {
        for at in self.valid(tenant, |_| true) {
            self.keys[at].state = State::Purged;
        }
        self.tenants[tenant].status = Status::Absent;
    }

    /// The operator has restored a purged tenant by name. Only the purge is undone.
    pub fn restore(&mut self, tenant: usize, backup: &Self) {
        let mut saved = backup.valid(tenant, |_| true);
        // A successor can be younger than its children.
        saved.sort_by_key(|at| backup.keys[*at].parent.is_some());
        for at in saved {
            let then = &backup.keys[at];
            let is_orphan = then.parent.is_some_and(|it| self.keys[it].state != State::Valid);
            if self.keys[at].state == State::Purged && is_orphan {
                self.end(at, State::Revoked);
            } else if self.keys[at].state == State::Purged {
                self.keys[at] = then.clone();
            }
        }
        let was_enabled = backup.tenants[tenant].status == Status::Enabled;
        let has_keys = !self.valid(tenant, |_| true).is_empty();
        let tenant = &mut self.tenants[tenant];
        tenant.status = if was_enabled { Status::Enabled } else { Status::Disabled };
        let may_stay_closed = tenant.has_been_closed || tenant.enabled == Some(false);
        tenant.alternative = if was_enabled {
            may_stay_closed.then_some(Status::Disabled)
        } else {
            // An edit may have waited for the tenant. Without keys, it lets nobody in.
            (!has_keys && tenant.entry.is_some()).then_some(Status::Enabled)
        };
        (tenant.is_restored, tenant.is_edit_waiting) = (true, true);
    }

    /// A cluster that was just restored has read the file. That enables nobody.
    pub fn follow_after_rebuild(&mut self, at: usize, entry: Option<Entry>) {
        let before = self.tenants[at].status;
        self.tenants[at].is_restored = before != Status::Absent;
        self.follow(at, entry);
        let tenant = &mut self.tenants[at];
        tenant.is_edit_waiting = true;
        match before {
            Status::Absent => {}
            Status::Enabled if entry.is_some_and(|it| it.enabled != Some(false)) => {}
            Status::Enabled => {
                (tenant.status, tenant.alternative) = (before, Some(Status::Disabled));
            }
            _ => (tenant.status, tenant.alternative) = (before, None),
        }
    }

    /// Whether nothing speaks against an entry.
    fn is_sound(&self, entry: Entry) -> bool {
        let state = entry.key.map(|key| self.keys[key].state);
        !entry.is_malformed && matches!(state, Some(State::Valid | State::Unused))
    }

    /// The router has read the operator's file, in which a tenant has this entry.
    pub fn follow(&mut self, at: usize, entry: Option<Entry>) {
        let before = mem::replace(&mut self.tenants[at].entry, entry);
        let was_sound = before.is_some_and(|it| self.is_sound(it));
        let Some(entry) = entry else {
            let tenant = &mut self.tenants[at];
            if tenant.status == Status::Enabled && was_sound && !tenant.is_restored {
                tenant.status = Status::Unlisted;
            } else if tenant.status == Status::Enabled && before.is_some() {
                tenant.alternative = Some(Status::Unlisted);
            }
            return;
        };
        let is_sound = self.is_sound(entry);
        if is_sound || (entry.key.is_none() && !entry.is_malformed) {
            let listed = self.valid(at, |key| key.is_in_file);
            for old in listed.into_iter().filter(|it| Some(*it) != entry.key) {
                self.end(old, State::Replaced);
            }
            if let Some(key) = entry.key {
                if self.tenants[at].status == Status::Absent {
                    self.create(at, key);
                    self.tenants[at].enabled = None;
                }
                (self.keys[key].state, self.keys[key].is_in_file) = (State::Valid, true);
            }
        }
        let is_foreign = entry.key.is_some_and(|key| self.keys[key].state == State::Purged);
        let tenant = &mut self.tenants[at];
        let earlier = tenant.enabled;
        if entry.has_valid_switch() {
            tenant.enabled = entry.enabled;
        }
        let (disables, has_disabled) = (entry.enabled == Some(false), earlier == Some(false));
        let is_unclear = entry.is_malformed || is_foreign || tenant.is_restored;
        let may_be_edited = tenant.is_edit_waiting || earlier != entry.enabled || before.is_none();
        tenant.is_edit_waiting |= earlier != entry.enabled;
        match tenant.status {
            Status::Enabled if disables && !has_disabled => tenant.status = Status::Disabled,
            Status::Enabled if disables && may_be_edited => {
                tenant.alternative = Some(Status::Disabled);
            }
            Status::Unlisted if disables => tenant.status = Status::Disabled,
            Status::Unlisted if !is_unclear => tenant.status = Status::Enabled,
            Status::Unlisted => tenant.alternative = Some(Status::Enabled),
            Status::Disabled if disables => {}
            Status::Disabled if has_disabled && was_sound && is_sound => {
                tenant.status = Status::Enabled;
            }
            Status::Disabled if tenant.is_edit_waiting => {
                tenant.alternative = Some(Status::Enabled);
            }
            _ => {}
        }
        tenant.is_edit_waiting &= !is_sound;
    }

    /// The router may have written this entry. That changes nobody's access.
    pub fn observe(&mut self, at: usize, entry: Option<Entry>) {
        if let Some(key) = entry.filter(|it| self.is_sound(*it)).and_then(|it| it.key) {
            self.keys[key].is_in_file = true;
        }
        let tenant = &mut self.tenants[at];
        if let Some(entry) = entry.filter(|it| it.has_valid_switch()) {
            tenant.enabled = entry.enabled;
        }
        tenant.entry = entry;
    }

    /// Takes the product's choice, where it has one.
    pub fn decide(&mut self, at: usize, is_enabled: bool) {
        let tenant = &mut self.tenants[at];
        if let Some(other) = tenant.alternative.take()
            && (other == Status::Enabled) == is_enabled
        {
            tenant.status = other;
        }
        tenant.has_been_closed |= matches!(tenant.status, Status::Unlisted | Status::Disabled);
    }
}
