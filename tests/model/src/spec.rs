//! What the API of a tenant means.
//!
//! A [`Tenant`] is the list of all its changes. [`Tenant::expect`] is a pure function from an
//! operation to the responses that are allowed, and to its [`Effect`]. Where the documents leave
//! the product a choice, the answer has bounds:
//!
//! - If several reasons for a refusal apply, any of their statuses is allowed.
//! - The history must keep some versions, may keep others, and must drop yet others: [`retention`].
//! - A deadline lies between the start and the end of the request that set it, plus its time to
//!   live: [`expiry`].
//! - An operation on many scrolls changes them in any order.
//!
//! If even its effect is open, an operation is [unspecified](Stop::Unspecified), and is not sent.

mod authors;
mod erasure;
mod eviction;
pub mod expiry;
mod folders;
mod history;
pub mod idempotency;
pub mod keys;
pub mod links;
mod lists;
pub mod names;
pub mod retention;
mod scrolls;
mod search;
mod uploads;
mod watch;

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128;

use crate::generate::setup::{Environment, Limits, Setup};
use crate::op::{
    Action, Admin, BodyHash, Content, Moment, OWNER, Op, OwnKeys, Place, Revision, Selection,
};
use crate::shape::{Certainty, Shape, fields};
use expiry::{Deadline, Span};
use idempotency::Remembered;
use keys::Key;
use names::Pattern;
use retention::Retention;
use uploads::{Upload, UploadId};

/// A version of a scroll, or its deletion.
#[derive(Clone, Debug)]
pub struct Change {
    pub revision: Revision,
    pub place: Place,
    /// `None` for a deletion.
    pub content: Option<Content>,
    pub is_append: bool,
    /// Whether the product must know the hash of the content while the version is current.
    pub has_hash: bool,
    pub cause: Option<&'static str>,
    /// The old and the new path of the folder with which the scroll was moved.
    pub folders: Option<[String; 2]>,
    /// The version from which the content was moved or copied, or restored across a move.
    pub origin: Option<Revision>,
    /// The version at the same place that a restore has brought back.
    pub reverts_to: Option<Revision>,
    /// The changes that a restore has merged out of that version.
    pub undone: Vec<Revision>,
    /// The number of the key that made the change.
    pub key: Option<usize>,
    /// The last deadline that the version had.
    pub deadline: Option<Deadline>,
    /// The time of day, as the product has reported it.
    pub modified: String,
}

#[derive(Clone, Debug)]
pub struct Tenant {
    /// Revision n is at index n - 1.
    changes: Vec<Change>,
    /// The revisions of the changes of each place, oldest first.
    places: BTreeMap<Place, Vec<Revision>>,
    keys: BTreeMap<usize, Key>,
    /// By idempotency key, and by the number of the key if that has a scope.
    remembered: BTreeMap<(String, usize), Remembered>,
    uploads: BTreeMap<UploadId, Upload>,
    /// For each key, the revision at which its touch last gave a lasting scroll a deadline.
    pub(crate) dooming_touches: BTreeMap<usize, Revision>,
    retention: Retention,
    quota: Option<u64>,
    /// Bytes that count towards the quota.
    used: u64,
    has_memory_profile: bool,
    /// Whether folder moves are recorded. A cluster under faults may have the previous version.
    records_folders: Certainty,
    limits: Limits,
    /// Milliseconds by which the product's time may lag.
    lateness_ms: u64,
}

/// The allowed responses to an operation.
#[derive(Debug)]
pub struct Expected {
    /// The response if the operation is carried out; `None` if it must be refused.
    pub success: Option<Shape>,
    /// The statuses with which it may be refused. A refusal has no effect.
    pub refusals: Vec<u16>,
    pub effect: Effect,
    /// Bytes that count towards the quota after the effect.
    pub used: u64,
}

/// What a successful operation does.
#[derive(Clone, Debug, Default)]
pub struct Effect {
    pub changes: Vec<Change>,
    /// The index of each place's last change, while the operation is evaluated.
    latest: BTreeMap<Place, usize>,
    /// New deadlines of versions.
    touches: BTreeMap<Revision, Option<Deadline>>,
    /// The revision at which a touch gives a lasting scroll a deadline.
    dooms_at: Option<Revision>,
    /// The versions that it erases.
    erased: Vec<Revision>,
    /// The new state of an upload; `None` ends it.
    upload: Option<(UploadId, Option<Upload>)>,
    /// Whether the operation has an effect at all. It then uses up its idempotency key.
    is_accepted: bool,
}

/// Why the specification has no successful response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Refused,
    Unspecified(&'static str),
}

/// An operation while it is evaluated.
struct Call<'a> {
    tenant: &'a Tenant,
    op: &'a Op,
    key: &'a Key,
    time: Span,
    effect: Effect,
    /// The tenant's usage after the effect so far.
    used: u64,
    refusals: Vec<u16>,
    is_refused: bool,
}

type Answer = Result<Shape, Stop>;

impl Tenant {
    pub fn new(setup: &Setup, environment: &Environment) -> Self {
        Self {
            changes: Vec::new(),
            places: BTreeMap::new(),
            keys: BTreeMap::from([(OWNER, Key::owner())]),
            remembered: BTreeMap::new(),
            uploads: BTreeMap::new(),
            dooming_touches: BTreeMap::new(),
            retention: Retention::new(environment),
            quota: None,
            used: 0,
            has_memory_profile: setup.has_memory_profile,
            records_folders: Certainty::yes_or(!environment.has_faults, Certainty::Maybe),
            limits: setup.limits,
            lateness_ms: environment.lateness_ms,
        }
    }

    /// The allowed responses to an operation that runs at some point of `time`.
    ///
    /// # Errors
    /// With the reason, if the operation is unspecified.
    pub fn expect(&self, op: &Op, time: Span) -> Result<Expected, &'static str> {
        let key = self.keys.get(&op.key).ok_or("the key does not exist")?;
        if self.next_deadline().is_some_and(|deadline| deadline.earliest_ms() <= time.end_ms) {
            return Err("a scroll may expire meanwhile");
        }
        if op.action.clone().moments_mut().into_iter().any(|it| self.resolve(*it).is_err()) {
            return Err("the revision has no time");
        }
        let (effect, used, refusals) = (Effect::default(), self.used, Vec::new());
        let mut call =
            Call { tenant: self, op, key, time, effect, used, refusals, is_refused: false };
        // A damaged request changes nothing, and neither uses up nor repeats its idempotency key.
        let is_damaged = op.body_hash == Some(BodyHash::Wrong);
        let answer = if is_damaged { Call::answer } else { Call::answer_once };
        let answer = call.authorize().and_then(|()| answer(&mut call));
        call.refuse_if(is_damaged, 422);
        let success = match answer {
            Err(Stop::Unspecified(reason)) => return Err(reason),
            answer => answer.ok().filter(|_| !call.is_refused),
        };
        Ok(Expected { success, refusals: call.refusals, effect: call.effect, used: call.used })
    }

    /// Applies the effect of an operation that has succeeded with this response.
    pub fn apply(&mut self, op: &Op, time: Span, response: Shape, effect: Effect) {
        if effect.is_accepted {
            self.remember(op, time, Some(response));
        }
        let peak = self.append(effect.changes, time, matches!(op.action, Action::Folder { .. }));
        for (revision, deadline) in effect.touches {
            self.changes[revision as usize - 1].deadline = deadline;
        }
        self.dooming_touches.extend(effect.dooms_at.map(|revision| (op.key, revision)));
        self.erase(effect.erased);
        if let Some((id, upload)) = effect.upload {
            let is_new = self.uploads.remove(&id).is_none();
            if let Some(new) = upload.as_ref().filter(|it| is_new && it.reserved > 0) {
                self.displace_uploads(self.used + new.reserved);
            }
            self.uploads.extend(upload.map(|upload| (id, upload)));
        }
        if peak > 0 {
            self.displace_uploads(peak);
        }
        match &op.action {
            Action::Erase(_) | Action::EraseAll { .. } => self.forget_reads(),
            Action::Admin(Admin::AddKey { number, grant }) => self.add_key(*number, grant),
            Action::OwnKeys(OwnKeys::Add { number, grant, manages_keys }) => {
                self.add_child_key(op.key, *number, grant, *manages_keys);
            }
            Action::Admin(Admin::RevokeKey(number)) | Action::OwnKeys(OwnKeys::Revoke(number)) => {
                self.revoke_key(*number);
            }
            Action::Admin(Admin::SetQuota(quota)) => self.quota = *quota,
            Action::Admin(Admin::SetRetention(seconds)) => self.retention.seconds = *seconds,
            _ => {}
        }
    }

    /// Returns the highest usage after a change that has raised it; 0 if there is none.
    fn append(&mut self, changes: Vec<Change>, time: Span, is_folder: bool) -> u64 {
        let mut peak = 0;
        let mut usages = Vec::new();
        for change in changes {
            let before = self.current(&change.place).map_or(0, Change::cost);
            self.used = self.used + change.cost() - before;
            if change.cost() > before {
                peak = peak.max(self.used);
            }
            usages.push(self.used);
            self.places.entry(change.place.clone()).or_default().push(change.revision);
            self.changes.push(change);
        }
        self.retain_versions(&usages, time, is_folder);
        peak
    }

    pub fn revision(&self) -> Revision {
        self.changes.len() as u64
    }

    pub fn used(&self) -> u64 {
        self.used
    }

    pub fn quota(&self) -> Option<u64> {
        self.quota
    }

    pub fn change(&self, revision: Revision) -> &Change {
        &self.changes[revision as usize - 1]
    }

    /// All places that have or had a scroll.
    pub fn places(&self) -> impl ExactSizeIterator<Item = &Place> {
        self.places.keys()
    }

    /// The changes of a place, oldest first.
    pub fn changes_of(&self, place: &Place) -> impl DoubleEndedIterator<Item = &Change> + use<'_> {
        self.places.get(place).into_iter().flatten().map(|revision| self.change(*revision))
    }

    pub fn current(&self, place: &Place) -> Option<&Change> {
        self.version_at(place, Revision::MAX)
    }

    pub fn scrolls(&self) -> impl Iterator<Item = &Change> {
        self.places().filter_map(|place| self.current(place))
    }

    fn version_at(&self, place: &Place, at: Revision) -> Option<&Change> {
        self.changes_of(place).rfind(|it| it.revision <= at).filter(|it| it.content.is_some())
    }

    /// The version that a change has replaced or deleted.
    fn replaced_by(&self, change: &Change) -> Option<&Change> {
        self.version_at(&change.place, change.revision - 1)
    }

    /// The next change of the same place.
    fn successor(&self, change: &Change) -> Option<&Change> {
        self.changes_of(&change.place).find(|it| it.revision > change.revision)
    }

    /// The tenant's revision at a moment. A future revision is refused; resolving it to the present
    /// finds the other reasons for a refusal.
    fn resolve(&self, moment: Moment) -> Result<Revision, Stop> {
        match moment {
            Moment::Revision(revision) => Ok(revision.min(self.revision())),
            Moment::TimeOf(revision) if (1..=self.revision()).contains(&revision) => {
                let time = &self.change(revision).modified;
                Ok(self.changes.partition_point(|change| change.modified <= *time) as u64)
            }
            Moment::TimeOf(_) => Err(Stop::Unspecified("the revision has no time")),
        }
    }
}

impl Change {
    fn new(revision: Revision, place: &Place, content: Option<Content>) -> Self {
        let (place, modified) = (place.clone(), String::new());
        let (cause, origin, reverts_to, key, deadline) = (None, None, None, None, None);
        Self {
            revision,
            place,
            content,
            is_append: false,
            has_hash: false,
            cause,
            folders: None,
            origin,
            reverts_to,
            undone: Vec::new(),
            key,
            deadline,
            modified,
        }
    }

    pub fn size(&self) -> u64 {
        self.content.as_ref().map_or(0, Content::size)
    }

    pub fn media_type(&self) -> Option<&'static str> {
        self.content.as_ref()?.media_type
    }

    /// The members in which responses report the attributes.
    fn attributes(&self) -> Shape {
        let attributes = self.content.as_ref().map_or_default(|it| it.attributes);
        fields! { "mtime_ms": attributes.mtime_ms, "executable": attributes.executable }
    }

    /// The hash of the content. The product may omit it unless it `is_required`.
    fn hash(&self, is_required: bool) -> Shape {
        let hash = self.content.as_ref().map(|it| format!("{:032x}", xxh3_128(&it.bytes)));
        Shape::from(hash).when(Certainty::yes_or(is_required, Certainty::Maybe), Shape::null())
    }

    /// Bytes that a scroll counts towards the quota.
    fn cost(&self) -> u64 {
        self.content.as_ref().map_or(0, |content| content.size() + name_cost(&self.place))
    }
}

/// The phext name and the address count as at least 64 bytes.
fn name_cost(place: &Place) -> u64 {
    (place.phext.len() + place.address.name().len()).max(64) as u64
}

impl<'a> Call<'a> {
    fn answer(&mut self) -> Answer {
        let last = self.tenant.revision();
        for moment in self.op.action.clone().moments_mut() {
            self.refuse_if(matches!(*moment, Moment::Revision(it) if it > last), 400);
        }
        match &self.op.action {
            Action::Change(access) => self.change_one(access),
            Action::Edit { place, old, new } => self.edit(place, old, new),
            Action::Merge { place, base, text } => self.merge(place, *base, text),
            Action::Batch { accesses, is_atomic, at, .. } => self.batch(accesses, *is_atomic, *at),
            Action::Read { place, at, cached, condition, range } => {
                self.read(place, *at, *cached, condition, range.clone())
            }
            Action::Restore { place, at, lifetime, condition } => {
                self.restore(place, *at, *lifetime, condition)
            }
            Action::Folder { change, is_dry_run } => self.change_folder(change, *is_dry_run),
            Action::Upload(name, step) => self.upload(name, step),
            Action::Parts { place, at } => self.parts(place, *at),
            Action::Usage => self.usage(),
            Action::History(place) => self.history(place),
            Action::Erase(place) => self.erase_one(place),
            Action::EraseAll { phext, pattern } => {
                self.erase_all(&Selection { phext: Some(phext), pattern: pattern.clone() })
            }
            Action::List { phext, pattern, at, listing } => {
                let selection = Selection { phext: Some(phext), pattern: pattern.clone() };
                self.list(&selection, *at, *listing)
            }
            Action::Export { phext, at, format } => self.export(phext, *at, *format),
            Action::Phexts { at } => self.phexts(*at),
            Action::Diff { selection, at, until, by } => self.diff(selection, (*at, *until), *by),
            Action::Watch { selection, from, every, texts } => {
                self.watch(selection, *from, *every, *texts)
            }
            Action::Search { selection, query, .. } => self.search(selection, query),
            Action::Admin(Admin::AddKey { number, grant }) => self.add_key(*number, grant),
            Action::Admin(Admin::RevokeKey(number)) => self.revoke_key(*number),
            Action::OwnKeys(request) => self.own_keys(request),
            Action::Admin(Admin::Usage) => Ok(fields! { "storage_used_bytes": self.used }),
            Action::Admin(_) | Action::Wait(_) => Ok(Shape::Any),
        }
    }

    /// Notes a reason for which the operation must be refused. Others may follow.
    fn refuse_if(&mut self, applies: bool, status: u16) {
        self.may_refuse_if(applies, status);
        self.is_refused |= applies;
    }

    fn may_refuse_if(&mut self, applies: bool, status: u16) {
        self.refusals.extend(applies.then_some(status));
    }

    /// Refuses the operation, without considering further reasons.
    fn stop_if(&mut self, applies: bool, status: u16) -> Result<(), Stop> {
        self.refuse_if(applies, status);
        if applies { Err(Stop::Refused) } else { Ok(()) }
    }

    /// Whether lists and changes must report the hash of a version.
    fn knows_hash(&self, version: &Change) -> bool {
        version.has_hash && self.tenant.successor(version).is_none()
    }

    /// The places of a selection that have or had a scroll. For a key, nothing exists outside its
    /// scope.
    fn select(&self, selection: &Selection) -> Result<Vec<&'a Place>, Stop> {
        let pattern = Pattern::parse(&selection.pattern)?;
        let is_selected = |place: &&Place| {
            selection.phext.is_none_or(|phext| phext == place.phext)
                && pattern.selects(&place.address)
                && self.key.may_read(place)
        };
        Ok(self.tenant.places().filter(is_selected).collect())
    }

    /// The scroll at a place after the effect so far.
    fn scroll(&self, place: &Place) -> Option<Change> {
        let changed = self.effect.latest.get(place).map(|index| &self.effect.changes[*index]);
        let mut scroll = changed.or_else(|| self.tenant.current(place))?.clone();
        if let Some(deadline) = self.effect.touches.get(&scroll.revision) {
            scroll.deadline = *deadline;
        }
        scroll.content.is_some().then_some(scroll)
    }

    fn revision(&self) -> Revision {
        self.tenant.revision() + self.effect.changes.len() as u64
    }

    /// A change by this key with the next revision.
    fn new_change(&self, place: &Place, content: Option<Content>) -> Change {
        Change { key: Some(self.op.key), ..Change::new(self.revision() + 1, place, content) }
    }

    fn usage_after(&self, change: &Change) -> u64 {
        self.used + change.cost() - self.scroll(&change.place).map_or(0, |scroll| scroll.cost())
    }

    fn push(&mut self, change: Change) {
        self.used = self.usage_after(&change);
        self.effect.latest.insert(change.place.clone(), self.effect.changes.len());
        self.effect.changes.push(change);
    }

    /// A tenant that is over its quota may still do anything that does not increase its usage.
    fn exceeds_quota(&self, before: u64, after: u64) -> bool {
        after > before && self.tenant.quota.is_some_and(|quota| after > quota)
    }
}
