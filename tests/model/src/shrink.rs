//! Shortens the operations of a failure, by replaying fewer and plainer ones.

use crate::generate::setup::Setup;
use crate::op::{Action, Api, OWNER, Op};
use crate::session::{Driver, Failure, Session, Step};

/// The shortest failure found with at most `attempts` replays. `start` makes a driver whose cluster
/// has the limits of a setup, and does not have its tenant.
pub async fn shrink<D: Driver>(
    failure: Box<Failure>,
    attempts: usize,
    start: impl AsyncFnMut(&Setup) -> D,
) -> Box<Failure> {
    let mut shrinker = Shrinker { best: failure, attempts, start, replays: 0 };
    let mut length = shrinker.best.steps.len() / 2;
    while length > 1 {
        shrinker.remove_runs(length).await;
        length /= 2;
    }
    while shrinker.remove_runs(1).await | shrinker.simplify().await {}
    shrinker.best
}

struct Shrinker<F> {
    best: Box<Failure>,
    attempts: usize,
    replays: usize,
    start: F,
}

impl<D: Driver, F: AsyncFnMut(&Setup) -> D> Shrinker<F> {
    /// Removes each run of this many steps that the failure does not need.
    async fn remove_runs(&mut self, length: usize) -> bool {
        let (mut start, mut has_shrunk) = (0, false);
        while start + length < self.best.steps.len() {
            let mut steps = self.best.steps.clone();
            steps.drain(start..start + length);
            if self.still_fails(self.best.setup.clone(), &steps).await {
                has_shrunk = true;
            } else {
                start += length;
            }
        }
        has_shrunk
    }

    async fn simplify(&mut self) -> bool {
        let mut has_shrunk = false;
        for number in 0..self.best.setup.limits.each_mut().len() {
            let (mut setup, steps) = (self.best.setup.clone(), self.best.steps.clone());
            if setup.limits.each_mut()[number].take().is_some() {
                has_shrunk |= self.still_fails(setup, &steps).await;
            }
        }
        for at in 0..self.best.steps.len() {
            let ops = self.best.steps.get(at).map(|step| simpler(&step.op));
            for op in ops.into_iter().flatten() {
                let mut steps = self.best.steps.clone();
                steps[at].op = op;
                if self.still_fails(self.best.setup.clone(), &steps).await {
                    has_shrunk = true;
                    break;
                }
            }
        }
        has_shrunk
    }

    async fn still_fails(&mut self, mut setup: Setup, steps: &[Step]) -> bool {
        if self.replays == self.attempts {
            return false;
        }
        self.replays += 1;
        setup.tenant_id = format!("model-{}-{}", setup.seed, self.replays);
        let driver = (self.start)(&setup).await;
        let Err(failure) = replay(driver, setup, steps).await else { return false };
        self.best = failure;
        true
    }
}

/// Variants of an operation with one detail less.
fn simpler(op: &Op) -> Vec<Op> {
    let api = if matches!(op.action, Action::Edit { .. }) { op.api } else { Api::Rest };
    let plain = Op { api, key: op.key, ..Op::new(op.action.clone()) };
    let mut ops = vec![
        plain,
        Op { key: OWNER, ..op.clone() },
        Op { api, ..op.clone() },
        Op { idempotency_key: None, ..op.clone() },
        Op { body_hash: None, ..op.clone() },
        Op { is_compressed: false, ..op.clone() },
        Op { fault: None, ..op.clone() },
    ];
    if let Action::Batch { accesses, .. } = &op.action
        && accesses.len() > 1
    {
        ops.extend((0..accesses.len()).map(|left_out| {
            let mut op = op.clone();
            if let Action::Batch { accesses, .. } = &mut op.action {
                accesses.remove(left_out);
            }
            op
        }));
    }
    ops.retain(|simpler| simpler != op);
    ops
}

/// Performs recorded steps, some of which may be missing. A revision in an operation is replaced by
/// the one that the same step makes now.
pub async fn replay<D: Driver>(
    driver: D,
    setup: Setup,
    steps: &[Step],
) -> Result<(), Box<Failure>> {
    let mut session = Session::open_bare(driver, setup).await?;
    let mut replayed = Vec::new();
    for step in steps {
        let (before, mut op) = (session.tenant().revision(), step.op.clone());
        op.action.renumber(|old| {
            if old > step.before {
                return before + (old - step.before);
            }
            let made_by = steps.iter().zip(&replayed).rfind(|(step, _)| step.before < old);
            made_by
                .map_or(0, |(step, &(before, after))| u64::min(before + (old - step.before), after))
        });
        session.perform(op).await?;
        replayed.push((before, session.tenant().revision()));
    }
    Ok(())
}
