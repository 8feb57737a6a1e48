//! Runs the state machine through every short sequence of outcomes, and checks its promises.

use ranch_proto::Command;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{CommandResult, OpResult, RangeProgress, RecordCall};

use super::*;

const LIMIT: Duration = Duration::from_secs(5);
const NODE: NodeId = NodeId(1);
const SENT_AFTER: u64 = 7;
const REFUSED_AT: u64 = 99;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Applied,
    TooOld,
    PartsMissing,
    Queued,
    Unanswered,
    Unreachable,
    Redirected,
    Overloaded,
    Moving,
    Moved,
    DiskFull,
}
use Outcome::{
    Applied, DiskFull, Moved, Moving, Overloaded, PartsMissing, Queued, Redirected, TooOld,
    Unanswered, Unreachable,
};

const FAILURES: [Outcome; 7] =
    [Unanswered, Unreachable, Redirected, Overloaded, Moving, Moved, DiskFull];
const REPLIES: [Outcome; 4] = [Applied, TooOld, PartsMissing, Queued];

impl Outcome {
    fn of_attempt(self) -> Result<reply::Body, ShardError> {
        let reply = |status: OpStatus, range: Option<RangeProgress>| {
            let results = vec![OpResult { status: status.into(), ..OpResult::default() }];
            let (index, range) = (REFUSED_AT, range.map(Box::new));
            Ok(reply::Body::Command(CommandResult { results, index, range, ..Default::default() }))
        };
        let queued = RangeProgress { state: State::Checking.into(), ..RangeProgress::default() };
        match self {
            Applied => reply(OpStatus::OpOk, None),
            TooOld => reply(OpStatus::OpTooOld, None),
            PartsMissing => reply(OpStatus::OpNotStaged, None),
            Queued => reply(OpStatus::OpOk, Some(queued)),
            Unanswered => Err(ShardError::Unknown { detail: String::new() }),
            Unreachable => Err(ShardError::unavailable("")),
            Redirected => Err(ShardError::NotLeader { leader: Some(NodeId(2)), term: 1 }),
            Overloaded => Err(ShardError::Overloaded { detail: String::new() }),
            Moving => Err(ShardError::Moving { is_final: false }),
            Moved => Err(ShardError::Moving { is_final: true }),
            DiskFull => Err(ShardError::DiskFull { node: NODE }),
        }
    }
}

/// A request on a simulated clock. An unanswered attempt takes all of its time, and others none.
struct Run {
    retries: Retries,
    request: Request,
    now: Instant,
}

impl Run {
    fn new(kind: RequestKind) -> Self {
        let mut command = Command::default();
        command.retry.sent_after = Some(SENT_AFTER);
        let body = Some(request::Body::Command(command));
        let request =
            Request { body, record_call: Some(RecordCall::default()), ..Request::default() };
        let now = Instant::now();
        Self { retries: Retries::new(kind, now, LIMIT), request, now }
    }

    fn attempt(&mut self, outcome: Outcome) -> Step {
        let Self { retries, request, now } = self;
        if *now >= retries.deadline() {
            return Step::Fail(retries.policy.timeout_error());
        }
        let until = retries.begin_attempt(request, *now, Duration::ZERO, Duration::ZERO);
        assert!(until <= retries.deadline() && request.deadline_ms > 0);
        assert_eq!(request.expires_at_us, clock_us(retries.deadline()));
        if outcome == Unanswered {
            *now = until;
        }
        let step = retries.after(request, Some(NODE), outcome.of_attempt(), *now);
        if let Step::Retry { pause, .. } = step {
            *now += pause;
        }
        step
    }

    fn sent_after(&self) -> Option<u64> {
        let Some(request::Body::Command(command)) = &self.request.body else { return None };
        command.retry.sent_after
    }
}

/// Calls `check` with the last step of every sequence of up to five outcomes.
fn explore(kind: RequestKind, path: &mut Vec<Outcome>, check: &impl Fn(&[Outcome], &Run, &Step)) {
    let replies = if kind == RequestKind::Write { &REPLIES[..] } else { &[Applied] };
    for outcome in FAILURES.iter().chain(replies) {
        let mut run = Run::new(kind);
        for earlier in path.iter() {
            run.attempt(*earlier);
        }
        let has_expired = run.now >= run.retries.deadline();
        let step = run.attempt(*outcome);
        if has_expired {
            return check(path, &run, &step);
        }
        path.push(*outcome);
        check(path, &run, &step);
        if path.len() < 5 && matches!(step, Step::Retry { .. } | Step::Renew) {
            explore(kind, path, check);
        }
        path.pop();
    }
}

/// Whether an unanswered attempt may have taken effect, and no shard has ruled that out.
fn is_in_doubt(path: &[Outcome]) -> bool {
    path.iter().rfind(|it| matches!(it, Unanswered | Moved)) == Some(&Unanswered)
}

#[test]
fn a_write_in_doubt_keeps_its_identity_and_is_never_called_failed() {
    explore(RequestKind::Write, &mut Vec::new(), &|path, run, step| {
        let in_doubt = is_in_doubt(path);
        assert_eq!(run.retries.may_follow_tenant(), !in_doubt, "{path:?}");
        match step {
            Step::Fail(error) => {
                assert_eq!(*error == ForwardError::OutcomeUnknown, in_doubt, "{path:?}");
            }
            Step::Renew => assert!(!in_doubt && run.sent_after() == Some(REFUSED_AT), "{path:?}"),
            Step::Done(_) if in_doubt => assert_eq!(path.last(), Some(&Applied), "{path:?}"),
            Step::Done(_) | Step::Retry { .. } => {}
        }
        assert!(path.contains(&TooOld) || run.sent_after() == Some(SENT_AFTER), "{path:?}");
    });
}

#[test]
fn a_call_is_recorded_by_exactly_one_attempt_that_may_reach_the_leader() {
    explore(RequestKind::Write, &mut Vec::new(), &|path, run, step| {
        if matches!(step, Step::Retry { .. } | Step::Renew) {
            let may_be_recorded =
                path.iter().any(|it| matches!(it, Unanswered | Overloaded | TooOld));
            assert_eq!(run.request.record_call.is_none(), may_be_recorded, "{path:?}");
        }
    });
}

#[test]
fn a_read_never_has_an_unknown_outcome() {
    explore(RequestKind::Read, &mut Vec::new(), &|path, run, step| {
        assert!(run.retries.may_follow_tenant(), "{path:?}");
        assert_ne!(*step, Step::Fail(ForwardError::OutcomeUnknown), "{path:?}");
    });
}

#[test]
fn a_queued_operation_is_repeated_only_while_an_earlier_attempt_is_open() {
    assert!(matches!(Run::new(RequestKind::Write).attempt(Queued), Step::Done(_)));

    let mut run = Run::new(RequestKind::Write);
    let first_deadline = run.retries.deadline();
    run.attempt(Unanswered);
    while run.now < first_deadline {
        assert!(matches!(run.attempt(Queued), Step::Retry { .. }));
    }
    assert!(matches!(run.attempt(Queued), Step::Done(_)));
}

#[test]
fn overload_ends_a_write_while_an_attempt_still_has_time() {
    let mut run = Run::new(RequestKind::Write);
    let last = std::iter::repeat_with(|| run.attempt(Overloaded))
        .find(|step| !matches!(step, Step::Retry { .. }));
    assert_eq!(last, Some(Step::Fail(ForwardError::Overloaded)));
    assert!(run.now + FIRST_ATTEMPT_TIMEOUT <= run.retries.deadline());
}

#[test]
fn a_request_that_follows_its_tenant_keeps_its_deadline() {
    let mut run = Run::new(RequestKind::Write);
    let deadline = run.retries.deadline();
    run.attempt(Unanswered);
    run.attempt(Moved);
    run.retries.follow_tenant();
    assert_eq!(run.retries.deadline(), deadline);
    assert!(matches!(run.attempt(Queued), Step::Done(_)), "the old shard's attempt is closed");
}
