//! Sends operations to a cluster, and compares each response with the specification.
//!
//! After each write, the session also asks for the tenant's new changes. So it checks the effect at
//! once, and learns what the product may choose: times, ids of keys, and the order of the changes.

use std::fmt;

use serde_json::Value;

use crate::coverage::Coverage;
use crate::generate::Generator;
use crate::generate::setup::{Environment, Features, Setup};
use crate::http::{Context, Pages, REFUSED, Request, Response};
use crate::op::{Action, Admin, Fault, Op, OwnKeys, Place, Revision, Selection};
use crate::shape::{Shape, abridged};
use crate::spec::expiry::Span;
use crate::spec::idempotency::repeated;
use crate::spec::names::Address;
use crate::spec::{Change, Expected, Tenant};

/// Time for which a request is repeated, well within the time for which its key is remembered.
const RETRY_MS_MAX: u64 = 5 * 60_000;
const RETRY_PAUSE_MS: u64 = 200;
/// Pages after which a response counts as endless.
const PAGES_MAX: usize = 2_000;

/// The connection to a cluster, and its clock.
pub trait Driver {
    fn environment(&self) -> &Environment;

    /// Sends a request once. The error says why no complete response has arrived.
    fn send(&mut self, request: &Request) -> impl Future<Output = Result<Response, String>>;

    /// A monotonic clock that runs as fast as those of the nodes.
    fn now_ms(&self) -> u64;

    fn pause(&mut self, ms: u64) -> impl Future<Output = ()>;

    /// Sets the fault of the following requests. Only for drivers with
    /// [`Feature::Faults`](crate::Feature::Faults).
    fn inject(&mut self, _: Option<Fault>) {}

    /// Whether the history may have lost versions before their time since the last operation began,
    /// as it may when clocks jump.
    fn may_have_dropped_history(&mut self) -> bool {
        false
    }
}

/// An operation that was performed, with the tenant's revisions before and after it.
#[derive(Clone, Debug)]
pub struct Step {
    pub op: Op,
    pub before: Revision,
    pub after: Revision,
}

/// A response that the specification does not allow. It prints as a script for a new cluster.
#[derive(Clone)]
pub struct Failure {
    pub setup: Setup,
    /// The last one has failed.
    pub steps: Vec<Step>,
    pub problem: String,
    script: Vec<Line>,
}

#[derive(Clone, Debug)]
enum Line {
    Request(Request),
    Sleep(u64),
    Fault(Fault),
}

enum Problem {
    Wrong(String),
    /// The state of the tenant is unknown from now on, without any fault of the product.
    Unknown(&'static str),
}

/// One tenant of a cluster, and its model.
pub struct Session<D> {
    driver: D,
    setup: Setup,
    tenant: Tenant,
    generator: Generator,
    steps: Vec<Step>,
    script: Vec<Line>,
    coverage: Coverage,
    is_abandoned: bool,
    /// Whether a request of the current operation was sent again.
    has_repeated: bool,
}

impl<D: Driver> Session<D> {
    /// Creates the tenant, with the keys and settings of the seed.
    pub async fn open(driver: D, setup: Setup) -> Result<Self, Box<Failure>> {
        let mut session = Self::open_bare(driver, setup).await?;
        for op in session.generator.prologue(&session.tenant) {
            session.perform(op).await?;
        }
        Ok(session)
    }

    /// Creates the tenant with only its first key.
    pub async fn open_bare(driver: D, setup: Setup) -> Result<Self, Box<Failure>> {
        let mut session = Self {
            tenant: Tenant::new(&setup, driver.environment()),
            generator: Generator::new(&setup, driver.environment()),
            driver,
            setup,
            steps: Vec::new(),
            script: Vec::new(),
            coverage: Coverage::default(),
            is_abandoned: false,
            has_repeated: false,
        };
        let added = session.add_tenant().await;
        session.conclude(added)?;
        Ok(session)
    }

    /// Generates and performs operations.
    pub async fn generate(&mut self, count: usize) -> Result<(), Box<Failure>> {
        for _ in 0..count {
            let op = self.generator.next(&self.tenant);
            self.perform(op).await?;
        }
        Ok(())
    }

    /// Performs an operation, unless it is unspecified or the session was abandoned.
    pub async fn perform(&mut self, op: Op) -> Result<(), Box<Failure>> {
        if self.is_abandoned {
            return Ok(());
        }
        let before = self.tenant.revision();
        let outcome = self.attempt(&op).await;
        self.steps.push(Step { op, before, after: self.tenant.revision() });
        self.conclude(outcome)
    }

    /// Changes the features that further operations use.
    pub fn set_features(&mut self, features: Features) {
        self.generator.features = features;
    }

    pub fn driver(&mut self) -> &mut D {
        &mut self.driver
    }

    pub fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// Whether the session has stopped, because the model cannot know the state of the tenant.
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    fn conclude(&mut self, outcome: Result<(), Problem>) -> Result<(), Box<Failure>> {
        match outcome {
            Ok(()) => {}
            Err(Problem::Unknown(reason)) => {
                self.is_abandoned = true;
                self.coverage.abandon(reason);
            }
            Err(Problem::Wrong(problem)) => {
                let (setup, steps, script) =
                    (self.setup.clone(), self.steps.clone(), self.script.clone());
                return Err(Box::new(Failure { setup, steps, problem, script }));
            }
        }
        Ok(())
    }

    fn context(&self) -> Context<'_> {
        let admin_key = &self.driver.environment().admin_key;
        Context { tenant: &self.tenant, tenant_id: &self.setup.tenant_id, admin_key }
    }

    async fn add_tenant(&mut self) -> Result<(), Problem> {
        let request = self.context().add_tenant(self.setup.has_memory_profile);
        self.script.push(Line::Request(request.clone()));
        let response = self.send(&request, false).await?;
        if response.status != 201 && !(self.has_repeated && response.status == 409) {
            return Err(Problem::Wrong(format!("cannot add the tenant: {}", response.text())));
        }
        self.driver.pause(self.driver.environment().propagation_ms).await;
        Ok(())
    }

    async fn attempt(&mut self, op: &Op) -> Result<(), Problem> {
        if let Action::Wait(ms) = op.action {
            let start_ms = self.driver.now_ms();
            self.sleep(ms).await;
            self.tenant.note_idle_time(Span { start_ms, end_ms: start_ms + ms });
            self.coverage.count(200);
            return self.await_expiries().await;
        }
        self.await_expiries().await?;
        let Environment { has_faults, margin_ms, propagation_ms, .. } = *self.driver.environment();
        let mut op = op.clone();
        if has_faults && op.idempotency_key.is_none() {
            op.idempotency_key = Some(format!("step-{}", self.steps.len()));
        }
        let start_ms = self.driver.now_ms();
        let may_break_off = match self.expect(&op, Span { start_ms, end_ms: start_ms + margin_ms })
        {
            Ok(expected) => expected.refusals.contains(&410) && !op.action.is_write(),
            Err(reason) => {
                self.coverage.skip(reason);
                return Ok(());
            }
        };

        self.script.extend(op.fault.map(Line::Fault));
        self.script.extend(self.context().request(&op, &Value::Null).map(Line::Request));
        self.has_repeated = false;
        self.driver.inject(op.fault);
        let response = self.fetch(&op, may_break_off).await;
        self.driver.inject(None);
        let (response, time) = (response?, Span { start_ms, end_ms: self.driver.now_ms() });
        if self.has_repeated && matches!(op.action, Action::Admin(Admin::AddKey { .. })) {
            return Err(Problem::Unknown("a key may have been added twice"));
        }
        let mut expected = self.expect(&op, time).map_err(Problem::Unknown)?;
        if op.action.is_write() && (has_faults || op.fault.is_some()) {
            expected.success = expected.success.map(|first| repeated(first, true));
        }
        self.coverage.count(status_of(&response));
        let success = judge(&expected, &response).map_err(Problem::Wrong)?.cloned();
        if op.action.is_write() {
            self.confirm(&op, time, success, expected).await?;
            let undo_at = response["undo_at"].as_u64().filter(|_| response["undoable"] == true);
            if let Some((undo_at, last)) = undo_at.zip(response["revision"].as_u64()) {
                self.tenant.promise_undo(undo_at, last);
            }
            return Ok(());
        }
        if let Some(revision) = response["history_complete_from"].as_u64() {
            self.tenant.promise_history_from(revision);
        }
        if let (Some(success), Action::Admin(_) | Action::OwnKeys(_)) = (success, &op.action) {
            self.tenant.apply(&op, time, success, expected.effect);
            if let Action::Admin(Admin::AddKey { number, .. })
            | Action::OwnKeys(OwnKeys::Add { number, .. }) = op.action
            {
                let text = |name: &str| response[name].as_str().unwrap_or_default();
                self.tenant.learn_key_id(number, text("key_id"));
                self.tenant.learn_secret(number, text("api_key"));
            }
            let is_read =
                matches!(op.action, Action::Admin(Admin::Usage) | Action::OwnKeys(OwnKeys::List));
            self.driver.pause(if is_read { 0 } else { propagation_ms }).await;
        }
        Ok(())
    }

    fn expect(&mut self, op: &Op, time: Span) -> Result<Expected, &'static str> {
        let has_dropped = self.driver.may_have_dropped_history();
        self.tenant.age_history(if has_dropped { u64::MAX } else { time.end_ms });
        let expected = self.tenant.expect(op, time)?;
        let deletions = expected.effect.changes.iter().filter(|it| it.content.is_none()).count();
        if self.setup.limits.deletions.is_some_and(|limit| 2 * deletions as u64 >= limit) {
            return Err("a watch may miss so many deletions");
        }
        Ok(expected)
    }

    /// Applies the effect of a write, and checks that the product has the same changes.
    async fn confirm(
        &mut self,
        op: &Op,
        time: Span,
        success: Option<Shape>,
        Expected { mut effect, .. }: Expected,
    ) -> Result<(), Problem> {
        let from = self.tenant.revision();
        if self.has_repeated && (success.is_none() || !op.action.takes_idempotency_key()) {
            // No key remembers this request, so a delayed copy must find the same state.
            self.driver.pause(self.driver.environment().margin_ms).await;
        }
        let events = self.fetch(&changes_after(from), false).await?;
        if let Some(success) = success {
            let has_any_order = matches!(op.action, Action::Folder { .. });
            adopt(&mut effect.changes, events_of(&events), has_any_order);
            let made = events_of(&events).first().filter(|_| !effect.changes.is_empty());
            if let Some(id) = made.and_then(|event| event["key_id"].as_str()) {
                self.tenant.learn_key_id(op.key, id);
            }
            self.tenant.apply(op, time, success, effect);
        } else {
            self.tenant.note_refusal(op, time);
        }
        self.check_changes(from, &events)
    }

    /// Takes the changes that the model lacks for expiries, and checks all changes after `from`.
    fn check_changes(&mut self, from: Revision, events: &Value) -> Result<(), Problem> {
        let now_ms = self.driver.now_ms();
        for event in events_of(events).iter().filter(|event| event["cause"] == "expiry") {
            let place = self.tenant.places().find(|place| is_at(event, place)).cloned();
            let place = place.ok_or_else(|| Problem::Wrong(format!("{event} has no scroll")))?;
            let modified = event["modified"].as_str().unwrap_or_default();
            self.tenant.expire(&place, modified, now_ms).map_err(Problem::Wrong)?;
        }
        if status_of(events) == 410 && self.setup.limits.deletions.is_some() {
            return Err(Problem::Unknown("more scrolls have expired than a watch remembers"));
        }
        if self.driver.may_have_dropped_history() {
            self.tenant.age_history(u64::MAX);
        }
        self.tenant.age_history(now_ms);
        let watch = changes_after(from);
        let expected = self.tenant.expect(&watch, Span { start_ms: 0, end_ms: 0 });
        let Err(problem) = judge(&expected.map_err(Problem::Unknown)?, events) else {
            return Ok(());
        };
        self.script.extend(self.context().request(&watch, &Value::Null).map(Line::Request));
        Err(Problem::Wrong(problem))
    }

    /// Waits until no scroll can expire during the next operation.
    async fn await_expiries(&mut self) -> Result<(), Problem> {
        while let Some(deadline) = self.tenant.next_deadline()
            && deadline.earliest_ms() <= self.driver.now_ms() + self.driver.environment().margin_ms
        {
            let left_ms = deadline.latest_ms().saturating_sub(self.driver.now_ms());
            self.sleep(left_ms + RETRY_PAUSE_MS).await;
            let (from, asked_ms) = (self.tenant.revision(), self.driver.now_ms());
            let events = self.fetch(&changes_after(from), false).await?;
            self.check_changes(from, &events)?;
            if let Some(scroll) = self.tenant.overdue(asked_ms) {
                return Err(Problem::Wrong(format!("{:?} has not expired", scroll.place)));
            }
        }
        Ok(())
    }

    async fn sleep(&mut self, ms: u64) {
        self.script.push(Line::Sleep(ms));
        self.driver.pause(ms).await;
    }

    /// All pages of the response to an operation.
    async fn fetch(&mut self, op: &Op, may_break_off: bool) -> Result<Value, Problem> {
        let (mut pages, mut after) = (Pages::default(), Value::Null);
        for _ in 0..PAGES_MAX {
            let request = self.context().request(op, &after);
            let request = request.ok_or(Problem::Unknown("the API does not serve an action"))?;
            let request = request.encoded().map_err(Problem::Wrong)?;
            let response = self.send(&request, may_break_off).await?;
            let response = response.decoded(&request).map_err(Problem::Wrong)?;
            after = pages.add(op, &response).map_err(Problem::Wrong)?;
            if after.is_null() {
                return Ok(pages.finish(op));
            }
        }
        Err(Problem::Wrong("the pages do not end".to_owned()))
    }

    /// Sends a request until its outcome is known. A read of a dropped state `may_break_off` a
    /// response that has begun, which is the same as 410.
    async fn send(&mut self, request: &Request, may_break_off: bool) -> Result<Response, Problem> {
        let (has_faults, start_ms) = (self.driver.environment().has_faults, self.driver.now_ms());
        loop {
            self.coverage.request(request);
            match self.driver.send(request).await {
                Ok(response) if !(has_faults && response.is_transient()) => return Ok(response),
                Err(_) if may_break_off => {
                    return Ok(Response { status: 410, ..Response::default() });
                }
                Err(reason) if !has_faults => return Err(Problem::Wrong(reason)),
                _ if self.driver.now_ms() > start_ms + RETRY_MS_MAX => {
                    return Err(Problem::Unknown("the cluster has not answered for minutes"));
                }
                _ => self.has_repeated = true,
            }
            self.driver.pause(RETRY_PAUSE_MS).await;
        }
    }
}

/// The shape of the response if that is a success, or `None` for an allowed refusal.
fn judge<'a>(expected: &'a Expected, response: &Value) -> Result<Option<&'a Shape>, String> {
    let (status, refusals) = (status_of(response), &expected.refusals);
    if refusals.contains(&status) || (status == REFUSED && !refusals.is_empty()) {
        return Ok(None);
    }
    let Some(success) = &expected.success else {
        return Err(format!("expected a status of {refusals:?}, got {}", abridged(response)));
    };
    let has_status = matches!(success, Shape::Fields(all) if all.iter().any(|it| it.0 == "status"));
    let is_success = (200..300).contains(&status) || (has_status && success.fits(response));
    if !is_success {
        return Err(format!("expected {}, got {}", abridged(success), abridged(response)));
    }
    if success.fits(response) { Ok(Some(success)) } else { Err(success.explain(response)) }
}

fn status_of(response: &Value) -> u16 {
    response["status"].as_u64().unwrap_or_default() as u16
}

fn changes_after(from: Revision) -> Op {
    Op::new(Action::Watch { selection: Selection::everything(), from, every: true, texts: false })
}

fn events_of(response: &Value) -> &[Value] {
    response["changes"].as_array().map_or(&[], Vec::as_slice)
}

fn is_at(event: &Value, place: &Place) -> bool {
    event["p"] == place.phext
        && event["coordinate"].as_str().is_some_and(|it| Address::printed(it) == place.address)
}

/// Gives changes the times of their events, and also their order if that is open. A change without
/// an event was replaced in the same step, so it has the time of the next one.
fn adopt(changes: &mut [Change], events: &[Value], has_any_order: bool) {
    let Some(first) = changes.first().map(|change| change.revision) else { return };
    if has_any_order {
        // A change without an event is the target of a move whose links were then updated. It
        // directly precedes the deletion of its source.
        let mut next = 0;
        for change in changes.iter_mut().rev() {
            let is_own = |event: &&Value| {
                is_at(event, &change.place) && event["cause"].as_str() == change.cause
            };
            let found = events.iter().find(is_own).and_then(|event| event["revision"].as_u64());
            next = found.unwrap_or(u64::saturating_sub(next, 1));
            change.revision = next;
        }
        changes.sort_by_key(|change| change.revision);
    }
    for (change, revision) in changes.iter_mut().zip(first..) {
        let mut later = events.iter().filter(|event| event["revision"].as_u64() >= Some(revision));
        let modified = later.next().and_then(|event| event["modified"].as_str());
        change.revision = revision;
        modified.unwrap_or_default().clone_into(&mut change.modified);
    }
}

impl Failure {
    /// A text that failures with the same cause probably share: the route of the last request, and
    /// the beginning of the problem.
    pub fn kind(&self) -> String {
        let route = self.script.iter().rev().find_map(|line| match line {
            Line::Request(request) => Some(request.route),
            _ => None,
        });
        let words = self.problem.chars().filter(|it| !it.is_ascii_digit()).take(24);
        route.unwrap_or_default().chars().chain(words).collect()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Setup { seed, limits, .. } = &self.setup;
        writeln!(f, "# Ranch disagrees with the model in seed {seed}.")?;
        writeln!(f, "# To repeat it, set RANCH_URL and ADMIN, and run this script with bash.")?;
        let limits = format!("{limits:?}");
        let lowered = limits.split([',', '{', '}']).filter(|it| it.contains("Some"));
        for limit in lowered {
            writeln!(f, "# Lowered limit:{}", limit.replace("Some(", "").replace(')', ""))?;
        }
        for line in &self.script {
            match line {
                Line::Request(request) => writeln!(f, "{request}")?,
                Line::Sleep(ms) => writeln!(f, "sleep {}", *ms as f64 / 1_000.0)?,
                Line::Fault(fault) => writeln!(f, "# During the next request: {fault:?}")?,
            }
        }
        write!(f, "# {}", self.problem)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\n{self}")
    }
}

impl std::error::Error for Failure {}
