//! A request with an idempotency key takes effect at most once: R3 in
//! `docs/explanation/guarantees.md`.

use super::expiry::Span;
use super::{Answer, Call, Effect, Stop, Tenant};
use crate::op::{Action, Moment, OWNER, Op};
use crate::shape::{Shape, fields};

/// Time for which a key is remembered at least.
const REMEMBERED_MS: u64 = 10 * 60_000;

#[derive(Clone, Debug)]
pub(super) struct Remembered {
    action: Action,
    since_ms: u64,
    /// `None` if the product may or may not remember the request.
    response: Option<Shape>,
    /// Whether the texts that it has read are kept for certain.
    keeps_reads: bool,
}

impl Tenant {
    /// Records that an operation was refused. Its idempotency key stays unused, unless the
    /// operation has several steps, whose progress the key holds.
    pub fn note_refusal(&mut self, op: &Op, time: Span) {
        self.drop_corrupt_upload(op);
        self.retention.promised_from = None;
        let is_split =
            matches!(op.action, Action::Folder { .. }) && self.limits.atomic_scrolls.is_some();
        if is_split || matches!(op.action, Action::EraseAll { .. }) {
            self.remember(op, time, None);
        }
    }

    pub(super) fn remember(&mut self, op: &Op, time: Span, response: Option<Shape>) {
        if let Some(name) = self.idempotency_name(op) {
            let (action, since_ms) = (self.meaning(op), time.start_ms);
            let first = Remembered { action, since_ms, response, keeps_reads: true };
            self.remembered.entry(name).or_insert(first);
        }
    }

    /// An erasure may drop all texts that were kept for retries.
    pub(super) fn forget_reads(&mut self) {
        self.remembered.values_mut().for_each(|first| first.keeps_reads = false);
    }

    /// Each key with a scope has idempotency keys of its own.
    fn idempotency_name(&self, op: &Op) -> Option<(String, usize)> {
        let name = op.idempotency_key.clone().filter(|_| op.action.takes_idempotency_key())?;
        Some((name, if self.keys[&op.key].is_scoped() { op.key } else { OWNER }))
    }

    /// Two requests are the same if they ask for the same, through whichever API.
    fn meaning(&self, op: &Op) -> Action {
        let mut action = match &op.action {
            Action::Change(access) => Action::Change(self.with_profile(op.api, access)),
            action => action.clone(),
        };
        for moment in action.moments_mut() {
            if let (Moment::TimeOf(_), Ok(last)) = (*moment, self.resolve(*moment)) {
                *moment = Moment::TimeOf(last);
            }
        }
        action
    }
}

impl Call<'_> {
    /// A repeated request gets its first response, and another request with the same key gets 422.
    pub(super) fn answer_once(&mut self) -> Answer {
        let (tenant, answer) = (self.tenant, self.answer());
        let name = tenant.idempotency_name(self.op);
        let Some(first) = name.and_then(|name| tenant.remembered.get(&name)) else { return answer };
        if let Err(Stop::Unspecified(_)) = answer {
            return answer;
        }
        let is_recent = self.time.end_ms < first.since_ms + REMEMBERED_MS;
        let response = first.response.clone().filter(|_| is_recent);
        let response = response.ok_or(Stop::Unspecified("the key may be unknown"))?;
        (self.effect, self.is_refused) = (Effect::default(), false);
        if first.action == tenant.meaning(self.op) {
            self.refusals.clear();
            // Another key gets the first answer only if it may send the request itself.
            self.authorize()?;
            return Ok(repeated(response, first.keeps_reads));
        }
        if let Action::Batch { is_atomic: false, accesses, .. } = &self.op.action
            && accesses.iter().any(|access| self.is_invalid(access))
        {
            return Err(Stop::Unspecified("the batches may differ only in invalid operations"));
        }
        self.stop_if(true, 422).map(|()| Shape::Any)
    }
}

/// The response to a repeated request. Times to live are those of now. A read in a batch may get
/// 409 if its text is not kept.
pub fn repeated(first: Shape, keeps_reads: bool) -> Shape {
    let repeated = |shape| repeated(shape, keeps_reads);
    match first {
        Shape::List(results) => Shape::List(results.into_iter().map(repeated).collect()),
        Shape::Fields(fields) => {
            let may_fail = !keeps_reads && fields.iter().any(|(name, _)| *name == "text");
            let kept = fields.into_iter().filter(|(name, _)| *name != "ttl_s");
            let same = Shape::Fields(kept.map(|(name, shape)| (name, repeated(shape))).collect());
            if may_fail { Shape::OneOf(vec![same, fields! { "status": 409_u16 }]) } else { same }
        }
        other => other,
    }
}
