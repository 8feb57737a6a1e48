//! What the operations of sessions have reached.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::generate::setup::{Feature, Features};
use crate::http::Request;
use crate::op::{
    Access, Action, Api, Content, FolderChange, Lifetime, Moment, OWNER, Op, Place, Transfer, Verb,
};
use crate::spec::{Change, Tenant};

#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// Operations that were sent and checked.
    pub operations: u64,
    /// Those of them that were refused.
    pub refused: u64,
    /// Requests, including further pages and the session's own watches.
    pub requests: u64,
    /// Methods and routes; see [`Request::route`].
    pub routes: BTreeSet<(&'static str, &'static str)>,
    pub statuses: BTreeSet<u16>,
    /// Operations that were not sent because they were unspecified, by reason.
    pub skipped: BTreeMap<&'static str, u64>,
    /// Sessions that have stopped early, by reason.
    pub abandoned: BTreeMap<&'static str, u64>,
    /// For each feature, those that one operation has used together with it.
    partners: BTreeMap<Feature, Features>,
}

impl Coverage {
    pub fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.refused += other.refused;
        self.requests += other.requests;
        self.routes.extend(&other.routes);
        self.statuses.extend(&other.statuses);
        for (one, more) in &other.partners {
            self.add_partners(*one, *more);
        }
        for (all, more) in
            [(&mut self.skipped, &other.skipped), (&mut self.abandoned, &other.abandoned)]
        {
            for (reason, count) in more {
                *all.entry(reason).or_default() += count;
            }
        }
    }

    pub(crate) fn request(&mut self, request: &Request) {
        self.requests += 1;
        self.routes.insert((request.method, request.route));
    }

    pub(crate) fn skip(&mut self, reason: &'static str) {
        *self.skipped.entry(reason).or_default() += 1;
    }

    pub(crate) fn abandon(&mut self, reason: &'static str) {
        *self.abandoned.entry(reason).or_default() += 1;
    }

    pub(crate) fn count(&mut self, op: &Op, tenant: &Tenant, status: u16) {
        self.operations += 1;
        self.refused += u64::from(!(200..400).contains(&status));
        self.statuses.insert(status);
        let features: Features = of_request(op).chain(of_state(tenant)).collect();
        for one in features.iter() {
            self.add_partners(one, features);
        }
    }

    fn add_partners(&mut self, one: Feature, more: Features) {
        let all = self.partners.entry(one).or_default();
        *all = all.union(more);
    }

    /// The pairs of features that one operation has used, the lesser one first.
    pub fn pairs(&self) -> BTreeSet<(Feature, Feature)> {
        let pairs = self.partners.iter().flat_map(|(one, partners)| {
            partners.iter().filter(move |other| one < other).map(move |other| (*one, other))
        });
        pairs.collect()
    }

    /// A table with a row and a column for each feature, and a mark for each pair that has met.
    pub fn table_of_pairs(&self) -> String {
        let rows = Feature::ALL.iter().enumerate().map(|(number, one)| {
            let marks = Feature::ALL.iter().map(|other| match other {
                _ if one == other => "  \\",
                _ if self.partners.get(one).is_some_and(|it| it.has(*other)) => "  x",
                _ => "  .",
            });
            format!("{number:2} {:16}{}", format!("{one:?}"), marks.collect::<String>())
        });
        let numbers: Vec<_> = (0..Feature::ALL.len()).map(|number| format!("{number:3}")).collect();
        [format!("{:19}{}", "", numbers.concat())]
            .into_iter()
            .chain(rows)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

/// The features that an operation uses itself.
fn of_request(op: &Op) -> impl Iterator<Item = Feature> {
    let mut action = op.action.clone();
    let moments = action.moments_mut();
    let (is_past, has_time) =
        (!moments.is_empty(), moments.iter().any(|it| matches!(it, Moment::TimeOf(_))));
    let (own, pattern) = match &op.action {
        Action::Batch { .. } => (Some(Feature::Batches), None),
        Action::Folder { change: FolderChange::Transfer(_), .. } => {
            (Some(Feature::Transfers), None)
        }
        Action::Folder { change: FolderChange::Delete { pattern, .. }, .. } => {
            (Some(Feature::FolderDeletions), Some(pattern))
        }
        Action::Folder { change: FolderChange::Restore { selection, .. }, .. } => {
            (Some(Feature::Restores), Some(&selection.pattern))
        }
        Action::Restore { .. } => (Some(Feature::Restores), None),
        Action::Merge { .. } => (Some(Feature::Merges), None),
        Action::History(_) => (Some(Feature::History), None),
        Action::Upload(..) | Action::Parts { .. } | Action::Usage => (Some(Feature::Uploads), None),
        Action::Erase(_) => (Some(Feature::Erasure), None),
        Action::EraseAll { pattern, .. } => (Some(Feature::FolderErasures), Some(pattern)),
        Action::Export { .. } => (Some(Feature::Exports), None),
        Action::List { pattern, .. } => (None, Some(pattern)),
        Action::Diff { selection, .. } => (None, Some(&selection.pattern)),
        Action::Watch { selection, .. } => (Some(Feature::Watches), Some(&selection.pattern)),
        Action::Search { selection, .. } => (Some(Feature::Search), Some(&selection.pattern)),
        Action::OwnKeys(_) => (Some(Feature::Scopes), None),
        Action::Wait(_) => (Some(Feature::Waits), None),
        _ => (None, None),
    };
    let accesses: &[Access] = match &op.action {
        Action::Change(access) => std::slice::from_ref(access),
        Action::Batch { accesses, .. } => accesses,
        _ => &[],
    };
    let sets_ttl =
        |it: &Access| matches!(it.verb, Verb::Touch(_) | Verb::Write(_, Lifetime::Seconds(_)));
    let uses_links = matches!(
        &op.action,
        Action::Folder {
            change: FolderChange::Transfer(Transfer { updates_links: true, .. })
                | FolderChange::Restore { until: Some(_), .. },
            ..
        }
    );
    let has_author = matches!(
        &op.action,
        Action::Diff { by: Some(_), .. }
            | Action::Folder { change: FolderChange::Restore { by: Some(_), .. }, .. }
    );
    let used = [
        (Feature::Authors, has_author),
        (Feature::Conditions, accesses.iter().any(|access| !access.condition.is_empty())),
        (Feature::Expiry, accesses.iter().any(sets_ttl)),
        (
            Feature::Wildcards,
            pattern.is_some_and(|pattern| pattern.len() > 1 && pattern.contains('*')),
        ),
        (Feature::History, is_past),
        (Feature::Times, has_time),
        (Feature::IdempotencyKeys, op.idempotency_key.is_some()),
        (Feature::Scopes, op.key != OWNER),
        (Feature::Pages, op.limit.is_some()),
        (Feature::AwkwardNames, op.is_respelled),
        (Feature::Files, op.api == Api::Files),
        (Feature::Links, uses_links),
        (Feature::Sq, op.api == Api::Sq),
        (Feature::Mcp, op.api == Api::Mcp),
        (Feature::Faults, op.fault.is_some()),
    ];
    used.into_iter().filter(|it| it.1).map(|it| it.0).chain(own)
}

/// The features that have shaped the state on which an operation runs.
fn of_state(tenant: &Tenant) -> impl Iterator<Item = Feature> {
    let scrolls: Vec<_> = tenant.scrolls().collect();
    let is_awkward = |place: &Place| place.address.spelled().starts_with("./");
    let caused = |cause| scrolls.iter().any(|scroll| scroll.cause == Some(cause));
    // A generated text has its link after its first words.
    let has_link = |it: &&Change| {
        it.content.as_ref().is_some_and(|it| it.bytes.iter().take(16).any(|it| *it == b'['))
    };
    let present = [
        (Feature::Quota, tenant.quota().is_some()),
        (Feature::Retention, tenant.retention().seconds.is_some()),
        (Feature::Erasure, tenant.has_erased_versions()),
        (Feature::Expiry, scrolls.iter().any(|scroll| scroll.deadline.is_some())),
        (Feature::Files, scrolls.iter().any(|scroll| scroll.media_type().is_some())),
        (
            Feature::Attributes,
            scrolls.iter().flat_map(|it| &it.content).any(Content::has_attributes),
        ),
        (Feature::Appends, scrolls.iter().any(|scroll| scroll.is_append)),
        (Feature::LongTexts, scrolls.iter().any(|scroll| scroll.size() > 4 << 10)),
        (Feature::Coordinates, scrolls.iter().any(|scroll| !scroll.place.address.is_path())),
        (Feature::AwkwardNames, scrolls.first().is_some_and(|scroll| is_awkward(&scroll.place))),
        (Feature::Transfers, caused("move") || caused("copy")),
        (Feature::Restores, caused("restore")),
        (Feature::Links, scrolls.iter().any(has_link)),
    ];
    present.into_iter().filter(|it| it.1).map(|it| it.0)
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operations, refused, requests, .. } = self;
        write!(f, "{operations} operations in {requests} requests, {refused} of them refused")?;
        for (reason, count) in &self.skipped {
            write!(f, "\n{count} more were not sent: {reason}")?;
        }
        for (reason, count) in &self.abandoned {
            write!(f, "\n{count} sessions were abandoned: {reason}")?;
        }
        Ok(())
    }
}
