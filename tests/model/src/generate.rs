//! Generates the operations of a seed. Each is chosen with a look at the tenant, so that most
//! succeed and some just fail.

mod names;
pub mod setup;
mod uploads;

use fastrand::Rng;

use crate::http;
use crate::op::{
    ANY_REVISION, Access, Action, Admin, Api, BodyHash, Content, Fault, FolderChange, Format,
    Grant, Lifetime, Listing, Moment, OWNER, Op, OwnKeys, Place, Query, Revision, Rule, Selection,
    Transfer, Verb,
};
use crate::spec::Tenant;
use crate::spec::expiry::Span;
use names::{AWKWARD_WORDS, PLAIN_WORDS};
use setup::Feature::{
    self, Appends, Authors, AwkwardNames, Batches, Conditions, Erasure, Expiry, Exports, Faults,
    Files, FolderDeletions, History, IdempotencyKeys, Links, Mcp, Merges, Pages, Quota, Restores,
    Retention, Scopes, Search, Sq, Times, Transfers, Uploads, Waits, Watches,
};
use setup::{Environment, Features, Setup};

const HOUR_MS: u64 = 3_600_000;
const WAITS_MS: &[u64] = &[1_000, 1_000, 60_000, 200_000, 3 * HOUR_MS, 64 * HOUR_MS, 200 * HOUR_MS];
/// Scrolls from which on nothing is copied.
const SCROLLS_MAX: usize = 30;

/// A kind of action: the feature that it needs, its weight, and how it is made.
type Kind = (Option<Feature>, u32, fn(&mut Draw<'_>) -> Action);

const KINDS: &[Kind] = &[
    (None, 24, |draw| draw.change()),
    (None, 6, |draw| draw.read()),
    (None, 4, |draw| draw.list()),
    (Some(Batches), 8, |draw| draw.batch()),
    (Some(Uploads), 2, |draw| draw.upload()),
    (Some(Uploads), 2, |draw| draw.parts()),
    (Some(Uploads), 1, |_| Action::Usage),
    (Some(Transfers), 10, |draw| draw.transfer()),
    (Some(FolderDeletions), 3, |draw| draw.delete_folder()),
    (Some(Restores), 7, |draw| draw.restore_folder()),
    (Some(Restores), 3, |draw| draw.restore()),
    (Some(History), 5, |draw| Action::History(draw.place())),
    (Some(History), 4, |draw| draw.diff()),
    (Some(Merges), 3, |draw| draw.merge()),
    (Some(Erasure), 2, |draw| draw.erase()),
    (Some(Feature::FolderErasures), 1, |draw| draw.erase_folder()),
    (Some(Exports), 3, |draw| draw.export()),
    (Some(Watches), 4, |draw| draw.watch()),
    (Some(Search), 3, |draw| draw.search()),
    (Some(Mcp), 2, |draw| Action::Edit { place: draw.place(), old: "hay", new: "oats" }),
    (Some(Waits), 2, |draw| draw.wait()),
    (Some(Quota), 1, |_| Action::Admin(Admin::Usage)),
    (Some(Quota), 2, |draw| draw.quota()),
    (Some(Retention), 1, |draw| draw.retention()),
    (Some(Scopes), 2, |draw| draw.change_keys()),
];

pub struct Generator {
    rng: Rng,
    /// Separate, so that hashes do not change the other choices of a seed.
    hash_rng: Rng,
    pub features: Features,
    environment: Environment,
    /// The weight of each of [`KINDS`] in this seed.
    weights: Vec<u32>,
    words: Vec<&'static str>,
    places_wanted: usize,
    has_huge_texts: bool,
    /// The operations that had an idempotency key.
    keyed: Vec<Op>,
    /// The next operations, the last one first.
    planned: Vec<Op>,
}

/// The generator while it makes one operation.
struct Draw<'a> {
    rng: &'a mut Rng,
    features: Features,
    words: &'a [&'static str],
    places_wanted: usize,
    has_huge_texts: bool,
    wait_max_ms: u64,
    has_child_keys: bool,
    /// The next operations, the last one first.
    planned: &'a mut Vec<Op>,
    tenant: &'a Tenant,
    key: usize,
}

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

impl Generator {
    pub fn new(setup: &Setup, environment: &Environment) -> Self {
        let mut rng = Rng::with_seed(!setup.seed);
        let groups = if setup.features.has(AwkwardNames) { rng.usize(1..=2) } else { 0 };
        let words: Vec<_> =
            (0..groups).flat_map(|_| pick(&mut rng, AWKWARD_WORDS)).copied().collect();
        Self {
            features: setup.features,
            environment: environment.clone(),
            weights: KINDS.iter().map(|kind| kind.1 * pick(&mut rng, &[1, 1, 2, 4])).collect(),
            words: if words.is_empty() { PLAIN_WORDS.to_vec() } else { words },
            places_wanted: pick(&mut rng, &[2, 4, 8, 16]),
            has_huge_texts: rng.u8(..16) == 0,
            keyed: Vec::new(),
            planned: Vec::new(),
            hash_rng: Rng::with_seed(setup.seed),
            rng,
        }
    }

    fn draw<'a>(&'a mut self, tenant: &'a Tenant) -> Draw<'a> {
        let Self { features, places_wanted, has_huge_texts, .. } = *self;
        let (rng, words, wait_max_ms) = (&mut self.rng, &self.words, self.environment.wait_max_ms);
        Draw {
            rng,
            features,
            words,
            places_wanted,
            has_huge_texts,
            wait_max_ms,
            has_child_keys: !self.environment.has_faults,
            planned: &mut self.planned,
            tenant,
            key: OWNER,
        }
    }

    /// The operations that give a new tenant its keys and settings.
    pub fn prologue(&mut self, tenant: &Tenant) -> Vec<Op> {
        let mut draw = self.draw(tenant);
        let mut actions = Vec::new();
        if draw.features.has(Scopes) {
            actions.extend((1..=2).map(|number| draw.add_key(number)));
        }
        actions.extend(draw.features.has(Quota).then(|| draw.quota()));
        actions.extend(draw.features.has(Retention).then(|| draw.retention()));
        actions.into_iter().map(Op::new).collect()
    }

    pub fn next(&mut self, tenant: &Tenant) -> Op {
        let percent = self.hash_rng.u8(..100);
        let op = Op { is_compressed: percent.is_multiple_of(4), ..self.next_without_hash(tenant) };
        match percent {
            // The client sends a damaged request again, with the same idempotency key.
            ..4 if op.action.has_body() => {
                self.planned.push(op.clone());
                Op { body_hash: Some(BodyHash::Wrong), fault: None, ..op }
            }
            ..40 => Op { body_hash: Some(BodyHash::Right), ..op },
            _ => op,
        }
    }

    fn next_without_hash(&mut self, tenant: &Tenant) -> Op {
        if let Some(op) = self.planned.pop() {
            return op;
        }
        let op = self.choose(tenant);
        let Some(quota) = self.tight_quota(&op, tenant) else { return op };
        let set_quota = |quota| Op::new(Action::Admin(Admin::SetQuota(quota)));
        self.planned = vec![set_quota(tenant.quota()), op];
        set_quota(Some(quota))
    }

    /// Sometimes a quota that the result of a write just fits, or just exceeds. Random quotas
    /// rarely have this size, at which the order of the changes within an operation matters.
    fn tight_quota(&mut self, op: &Op, tenant: &Tenant) -> Option<u64> {
        let percent = if matches!(op.action, Action::Folder { .. }) { 25 } else { 2 };
        let is_cheap = !self.environment.has_faults && self.environment.propagation_ms == 0;
        if !(is_cheap && self.draw(tenant).uses(Quota, percent)) {
            return None;
        }
        let expected = tenant.expect(op, Span { start_ms: 0, end_ms: 0 }).ok()?;
        let (before, after) = (tenant.used(), expected.used);
        let quota = pick(&mut self.rng, &[before.max(after), after, after.saturating_sub(1)]);
        (quota > 1 && !expected.effect.changes.is_empty()).then_some(quota)
    }

    fn choose(&mut self, tenant: &Tenant) -> Op {
        let earlier = self.keyed.len().checked_sub(self.rng.usize(1..=3));
        if let Some(earlier) = earlier.filter(|_| self.rng.u8(..100) < 8) {
            let earlier = self.keyed[earlier].clone();
            return self.draw(tenant).repeat(earlier);
        }
        let mut op = loop {
            let make = self.kind();
            let op = self.draw(tenant).op(make);
            let changes_settings = matches!(&op.action, Action::Admin(it) if *it != Admin::Usage);
            if !(changes_settings && self.environment.has_faults) {
                break op;
            }
        };
        if op.action.takes_idempotency_key() && self.draw(tenant).uses(IdempotencyKeys, 30) {
            let reused = usize::from(self.rng.u8(..10) == 0);
            op.idempotency_key = Some(format!("k{}", self.keyed.len().saturating_sub(reused)));
            self.keyed.push(op.clone());
        }
        op
    }

    fn kind(&mut self) -> fn(&mut Draw<'_>) -> Action {
        let total: u32 = self.weights.iter().sum();
        loop {
            let mut left = self.rng.u32(..total);
            for ((feature, _, make), weight) in KINDS.iter().zip(&self.weights) {
                if left < *weight && feature.is_none_or(|feature| self.features.has(feature)) {
                    return *make;
                }
                left = left.wrapping_sub(*weight);
            }
        }
    }
}

impl Draw<'_> {
    fn chance(&mut self, percent: u8) -> bool {
        self.rng.u8(..100) < percent
    }

    fn uses(&mut self, feature: Feature, percent: u8) -> bool {
        self.features.has(feature) && self.chance(percent)
    }

    fn op(&mut self, make: fn(&mut Draw<'_>) -> Action) -> Op {
        if self.uses(Scopes, 45) {
            let keys: Vec<_> = self.tenant.valid_keys().collect();
            self.key = if self.chance(3) { self.rng.usize(..4) } else { pick(self.rng, &keys) };
        }
        let action = make(self);
        if matches!(action, Action::Admin(_) | Action::Wait(_)) {
            return Op::new(action);
        }
        let api = self.api(&action);
        let has_pages = match action {
            Action::List { .. } | Action::Search { .. } => true,
            Action::History(_) | Action::Phexts { .. } | Action::Diff { .. } => api == Api::Rest,
            _ => false,
        };
        let limit = (has_pages && self.uses(Pages, 60)).then(|| self.rng.u64(1..=3));
        let fault = if action.is_write() { self.fault() } else { None };
        let is_respelled = self.uses(AwkwardNames, 15);
        Op { key: self.key, api, limit, is_respelled, fault, ..Op::new(action) }
    }

    fn fault(&mut self) -> Option<Fault> {
        self.uses(Faults, 6).then(|| {
            let command = pick(self.rng, &[0, 0, 0, 1, 2, 3, 5]);
            if self.chance(20) { Fault::LoseReply(command) } else { Fault::Restart(command) }
        })
    }

    fn api(&mut self, action: &Action) -> Api {
        let is_mcp = matches!(action, Action::Edit { .. }) || self.uses(Mcp, 30);
        let plain = if self.uses(Files, 40) { Api::Files } else { Api::Rest };
        let other = if self.uses(Sq, 30) { Api::Sq } else { plain };
        let api = if is_mcp { Api::Mcp } else { other };
        if http::is_served(api, action) { api } else { Api::Rest }
    }

    /// An earlier operation with its idempotency key, perhaps with one difference.
    fn repeat(&mut self, mut op: Op) -> Op {
        let is_changed = self.chance(40);
        match &mut op.action {
            Action::Change(access) if is_changed => self.vary(access),
            Action::Batch { accesses, .. } if is_changed => self.vary(&mut accesses[0]),
            Action::Restore { lifetime, .. } if is_changed => *lifetime = self.lifetime(),
            Action::Folder { change: FolderChange::Transfer(it), .. } if is_changed => {
                it.overwrites ^= true;
            }
            _ if self.uses(Scopes, 30) => op.key = self.rng.usize(..3),
            _ => {}
        }
        Op { api: self.api(&op.action), ..op }
    }

    fn vary(&mut self, access: &mut Access) {
        match (&mut access.verb, self.rng.u8(..4)) {
            (Verb::Write(_, lifetime), 0 | 1) => *lifetime = self.lifetime(),
            (Verb::Write(content, _), 2) => *content = self.content(),
            (Verb::Append(text, _), 2) => *text = self.text(),
            (Verb::AppendLine(text, lifetime), 0..=2) => {
                access.verb = Verb::Append(text.clone(), *lifetime);
            }
            _ => access.condition = self.condition(&access.place, 1),
        }
    }

    fn recent_revision(&mut self) -> Revision {
        let reach = pick(self.rng, &[2, 5, 15, 60]);
        self.tenant.revision().saturating_sub(self.rng.u64(..=reach))
    }

    fn moment(&mut self) -> Moment {
        let revision = self.recent_revision();
        match self.rng.u8(..30) {
            0 => Moment::Revision(self.tenant.revision() + 2),
            _ if revision > 0 && self.uses(Times, 30) => Moment::TimeOf(revision),
            _ => Moment::Revision(revision),
        }
    }

    /// Mostly a moment at which a place has changed.
    fn moment_of(&mut self, place: &Place) -> Moment {
        let changes = self.tenant.changes_of(place).rev().take(6);
        let revisions: Vec<_> =
            changes.map(|change| change.origin.unwrap_or(change.revision)).collect();
        let revision = self.rng.choice(revisions).filter(|_| self.chance(70));
        revision.map_or_else(|| self.moment(), Moment::Revision)
    }

    fn earlier(&mut self) -> Option<Moment> {
        self.uses(History, 40).then(|| self.moment())
    }

    fn ttl_s(&mut self) -> u64 {
        match pick(self.rng, &[0, 2, 100, 100, 5_000, 5_000, 300_000]) {
            2 if !self.uses(Waits, 50) => 4_000,
            100 if self.wait_max_ms < 100_000 => 3_000,
            ttl_s => ttl_s,
        }
    }

    fn lifetime(&mut self) -> Lifetime {
        match self.rng.u8(..6) {
            0 | 1 if self.features.has(Expiry) => Lifetime::Seconds(self.ttl_s()),
            2 if self.features.has(Expiry) => Lifetime::Keep,
            _ => Lifetime::Default,
        }
    }

    fn condition(&mut self, place: &Place, length_max: usize) -> Vec<Revision> {
        let length = if self.uses(Conditions, 25) { self.rng.usize(1..=length_max) } else { 0 };
        // Like lists, the wildcard exists only in headers.
        if length > 1 && self.chance(40) {
            return vec![ANY_REVISION];
        }
        let current = self.tenant.current(place).map_or(0, |scroll| scroll.revision);
        let mut revision = || match self.rng.u8(..6) {
            0 => 0,
            1 => self.recent_revision(),
            _ => current,
        };
        (0..length).map(|_| revision()).collect()
    }

    fn access(&mut self, conditions_max: usize) -> Access {
        let place = self.place();
        let verb = match self.rng.u8(..10) {
            0 => Verb::Delete,
            kind @ 1..=3 if self.features.has(Appends) => {
                let lifetime = self.lifetime();
                let append = if kind == 3 { Verb::AppendLine } else { Verb::Append };
                append(
                    self.text(),
                    if lifetime == Lifetime::Keep { Lifetime::Default } else { lifetime },
                )
            }
            4 if self.features.has(Expiry) => Verb::Touch(self.ttl_s()),
            _ => Verb::Write(self.content(), self.lifetime()),
        };
        Access { condition: self.condition(&place, conditions_max), place, verb }
    }

    fn change(&mut self) -> Action {
        Action::Change(self.access(2))
    }

    fn read(&mut self) -> Action {
        let place = self.place();
        let at = self.uses(History, 60).then(|| self.moment_of(&place));
        let start = pick(self.rng, &[0, 1, 4, 4_095, 5_000, (1 << 20) - 1]);
        let range = self.uses(Files, 30).then(|| start..=start + pick(self.rng, &[0, 2, 40_000]));
        let (cached, condition) = (self.condition(&place, 1).pop(), self.condition(&place, 2));
        Action::Read { place, at, cached, condition, range }
    }

    fn parts(&mut self) -> Action {
        let place = self.place();
        Action::Parts { at: self.uses(History, 50).then(|| self.moment_of(&place)), place }
    }

    fn restore(&mut self) -> Action {
        let place = self.place();
        let (at, condition) = (self.moment_of(&place), self.condition(&place, 2));
        Action::Restore { place, at, lifetime: self.lifetime(), condition }
    }

    fn batch(&mut self) -> Action {
        let percent_reads = pick(self.rng, &[0, 0, 30, 100]);
        let at = self.earlier().filter(|_| percent_reads == 100);
        let accesses = (0..self.rng.usize(1..=6)).map(|_| {
            let access = self.access(1);
            let condition = if at.is_some() { Vec::new() } else { access.condition };
            let verb = if self.chance(percent_reads) { Verb::Read } else { access.verb };
            Access { place: access.place, verb, condition }
        });
        let accesses = accesses.collect();
        Action::Batch {
            accesses,
            is_atomic: self.chance(60),
            reads_files: self.uses(Files, 60),
            at,
        }
    }

    fn folder(&mut self, change: FolderChange) -> Action {
        Action::Folder { change, is_dry_run: self.chance(15) }
    }

    fn transfer(&mut self) -> Action {
        let (source, target) = (self.place(), self.place());
        let (mut from, mut to) = (self.prefix(&source.address), self.prefix(&target.address));
        match self.rng.u8(..20) {
            0 => (from, to) = ("/".to_owned(), "/".to_owned()),
            1 => from = "/".into(),
            2 => to = "/".into(),
            3..=6 => (from, to) = (source.address.spelled(), target.address.spelled()),
            7 | 8 if !source.address.is_path() => (from, to) = ("1.2".to_owned(), "7.7".to_owned()),
            _ => {}
        }
        let is_move = self.chance(65) || self.tenant.scrolls().count() >= SCROLLS_MAX;
        let (phext, to_phext, overwrites) = (source.phext, target.phext, self.chance(50));
        let updates_links = is_move && phext == to_phext && self.uses(Links, 60);
        self.folder(FolderChange::Transfer(Transfer {
            is_move,
            phext,
            from,
            to_phext,
            to,
            overwrites,
            updates_links,
        }))
    }

    fn erase(&mut self) -> Action {
        let place = self.moved_place();
        let start = place.address.name().split('*').next().unwrap_or_default();
        let may_be_folder =
            self.tenant.places().any(|it| *it != place && it.address.name().starts_with(start));
        if may_be_folder && !self.uses(Feature::FolderErasures, 100) {
            return Action::History(place);
        }
        Action::Erase(place)
    }

    fn erase_folder(&mut self) -> Action {
        let (phext, pattern) = self.pattern();
        Action::EraseAll { phext, pattern }
    }

    fn delete_folder(&mut self) -> Action {
        let (phext, pattern) = self.pattern();
        self.folder(FolderChange::Delete { phext, pattern })
    }

    fn restore_folder(&mut self) -> Action {
        let mut selection = self.selection();
        if self.chance(30) {
            "*".clone_into(&mut selection.pattern);
        }
        let (at, skips_lost) = (self.moment(), self.chance(25));
        let until = self.uses(Links, 40).then(|| self.moment());
        let by = self.author();
        if let Some(by) = by.filter(|_| self.chance(30)) {
            return self.plan_undo(by);
        }
        self.folder(FolderChange::Restore { selection, at, until, by, skips_lost })
    }

    /// Writes a note. Then a key's family and the owner take turns at adding a first line, the note
    /// may expire, and the owner undoes the key's changes twice.
    fn plan_undo(&mut self, by: usize) -> Action {
        let (place, revision) = (self.place(), self.tenant.revision());
        let write = |text: &str, lifetime| {
            let verb = Verb::Write(Content::text(text), lifetime);
            Action::Change(Access { place: place.clone(), verb, condition: Vec::new() })
        };
        let (mut text, mut ops) = ("hay\n".to_owned(), Vec::new());
        let first = write(&text, Lifetime::Default);
        for turn in 0..self.rng.u64(1..=4) {
            text = format!("{}\n{text}", revision + turn);
            let key = if turn % 2 == 0 { pick(self.rng, &self.tenant.family(by)) } else { OWNER };
            ops.push(Op { key, ..Op::new(write(&text, self.lifetime())) });
        }
        ops.extend(self.uses(Waits, 50).then(|| Op::new(self.wait())));
        let (selection, at) =
            (Selection { phext: None, pattern: "*".to_owned() }, Moment::Revision(revision + 1));
        let change =
            FolderChange::Restore { selection, at, until: None, by: Some(by), skips_lost: false };
        ops.extend([self.folder(change.clone()), self.folder(change)].map(Op::new));
        self.planned.extend(ops.into_iter().rev());
        first
    }

    /// Sometimes the key of a recent change.
    fn author(&mut self) -> Option<usize> {
        let revision = self.uses(Authors, 50).then(|| self.recent_revision());
        self.tenant.change(revision.filter(|it| *it > 0)?).key
    }

    /// Adds a first line to one of a scroll's last versions.
    fn merge(&mut self) -> Action {
        let (place, tenant) = (self.place(), self.tenant);
        let base = tenant.changes_of(&place).nth_back(self.rng.usize(..3));
        let old = base.and_then(|it| it.content.as_ref()).map_or("", Content::as_text);
        let text = Content::text(&format!("{}\n{old}", tenant.revision()));
        Action::Merge { place, base: base.map_or(0, |it| it.revision), text }
    }

    fn list(&mut self) -> Action {
        let (phext, pattern) = self.pattern();
        let listing = match self.rng.u8(..8) {
            0 => return Action::Phexts { at: self.earlier() },
            1 => Listing::Groups(pick(self.rng, &[3, 6, 9])),
            2 | 3 if self.features.has(History) => Listing::Deleted,
            4 => Listing::Hashes,
            _ => Listing::Scrolls,
        };
        Action::List { phext, pattern, at: self.earlier(), listing }
    }

    fn export(&mut self) -> Action {
        use Format::{Checksum, Delta, Fetch, Get, JsonExport, Seed, Status, Toc};
        let formats = [
            JsonExport,
            JsonExport,
            Get,
            Get,
            Seed,
            Delta,
            Checksum,
            Status,
            Format::Query,
            Fetch,
            Toc,
        ];
        let format = pick(self.rng, &formats);
        let at = self.earlier().filter(|_| matches!(format, JsonExport | Get));
        Action::Export { phext: self.phext(), at, format }
    }

    fn diff(&mut self) -> Action {
        Action::Diff {
            selection: self.selection(),
            at: self.moment(),
            until: self.earlier(),
            by: self.author(),
        }
    }

    fn watch(&mut self) -> Action {
        let from = match self.rng.u8(..20) {
            0 => self.tenant.revision() + 1,
            1..=4 => 0,
            _ => self.recent_revision(),
        };
        Action::Watch {
            selection: self.selection(),
            from,
            every: self.chance(40),
            texts: self.chance(40),
        }
    }

    fn search(&mut self) -> Action {
        let word = pick(self.rng, &["hay", "oats", "horse", "tache", "Tâche", "haystack"]);
        let query = match self.rng.u8(..6) {
            0 => Query::Any(vec![word, "oats"]),
            1 => Query::Substring(pick(self.rng, &["hay", "Horse", "horse", "âche"])),
            2 | 3 => Query::All(vec![word, pick(self.rng, &["hay*", "-oats", "hay", "-horse"])]),
            _ => Query::All(vec![word]),
        };
        let order = pick(self.rng, &["rank", "coordinate", "newest"]);
        Action::Search { selection: self.selection(), query, order }
    }

    fn wait(&mut self) -> Action {
        Action::Wait(pick(self.rng, WAITS_MS).min(self.wait_max_ms))
    }

    /// Mostly close to the usage.
    fn quota(&mut self) -> Action {
        let used = self.tenant.used();
        let room = pick(self.rng, &[0, 68, 150, 400, 1_500, 6_000, 30_000]);
        let quota = if used == 0 { room + 400 } else { used + room };
        let quota =
            pick(self.rng, &[Some(quota), Some(quota), Some(quota), Some(used * 3 / 4 + 1), None]);
        Action::Admin(Admin::SetQuota(quota.filter(|quota| *quota > 1)))
    }

    fn retention(&mut self) -> Action {
        Action::Admin(Admin::SetRetention(pick(
            self.rng,
            &[Some(0), Some(3_600), Some(48 * 3_600), None],
        )))
    }

    fn change_keys(&mut self) -> Action {
        let number = self.rng.usize(1..8);
        let unused = (1..=255).find(|number| self.tenant.key(*number).is_none()).unwrap_or(number);
        if self.has_child_keys && self.chance(65) {
            return Action::OwnKeys(self.own_keys(unused));
        }
        if self.tenant.key(number).is_some() && self.chance(40) {
            return Action::Admin(Admin::RevokeKey(number));
        }
        self.add_key(unused)
    }

    /// Mostly by a key that manages keys.
    fn own_keys(&mut self, number: usize) -> OwnKeys {
        let tenant = self.tenant;
        let is_manager = |key: &usize| tenant.key(*key).is_some_and(|key| key.manages_keys);
        if self.chance(85) {
            self.key = pick(self.rng, &tenant.valid_keys().filter(is_manager).collect::<Vec<_>>());
        }
        match self.rng.u8(..10) {
            0 => OwnKeys::List,
            1 | 2 => OwnKeys::Revoke(self.rng.usize(..number)),
            _ => {
                let Grant { may_write, scope } = self.grant();
                let grant = Grant { may_write, scope: scope.filter(|_| self.chance(70)) };
                OwnKeys::Add { number, grant, manages_keys: self.chance(70) }
            }
        }
    }

    fn add_key(&mut self, number: usize) -> Action {
        Action::Admin(Admin::AddKey { number, grant: self.grant() })
    }

    fn grant(&mut self) -> Grant {
        let rule = |draw: &mut Self| {
            let (phext, pattern) = draw.pattern();
            let pattern = if draw.chance(2) { String::new() } else { pattern };
            let may_write = pick(draw.rng, &[None, None, None, Some(true), Some(false)]);
            let (phext, pattern) =
                (draw.chance(40).then_some(phext), draw.chance(92).then_some(pattern));
            Rule { phext, pattern, may_write }
        };
        let rules = if self.chance(2) { 0 } else { self.rng.usize(1..=3) };
        // Keys without a scope more often change the same scrolls.
        let is_scoped = self.chance(90) && !self.uses(Authors, 40);
        let scope = is_scoped.then(|| (0..rules).map(|_| rule(self)).collect());
        Grant { may_write: self.chance(85), scope }
    }
}
