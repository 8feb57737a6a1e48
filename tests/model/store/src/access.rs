//! Generated histories of keys, scopes, a tenants file, purges and restores.
//!
//! The oracle is in `ledger` and `grant`. It knows what people have asked for, and sees the product
//! only through HTTP and the tenants file. [`ENDED`] and the next constants are its invariants.

mod changes;
mod cluster;
mod grant;
mod ledger;
mod operator;

use std::panic::catch_unwind;
use std::path::Path;

use fastrand::Rng;
use parking_lot::Mutex;
use ranch_model::Response;
use serde_json::Value;

use crate::campaign::{Campaign, Totals, block_on};
use cluster::{Backup, Cluster};
use ledger::{Key, Ledger, Status};

pub const ENDED: &str = "ended access never works again";
pub const KEPT: &str = "access that nobody has ended keeps working";
pub const SCOPE: &str = "a key changes nothing outside its writable scope";
pub const LISTING: &str = "a key does what its listing shows";

/// With more tenants, the router would reject most truncated files.
const IDS: [&str; 2] = ["ann", "bob"];
const PHEXTS: [&str; 2] = ["index", "work"];
const FOLDERS: [&str; 5] = ["notes/", "notes/diary/", "notes/diary/open/", "shared/", "*"];
const NOTES: [&str; 5] =
    ["top.md", "notes/a.md", "notes/diary/b.md", "notes/diary/open/c.md", "shared/d.md"];
const STEPS: usize = 30;
/// Maximum number of replays that shrink one failure.
const REPLAYS_MAX: usize = 80;

#[derive(Clone, Copy, Debug)]
enum Kind {
    AddKey,
    AddOwner,
    AddChild,
    Change,
    Flood,
    Revoke,
    AddAgain,
    EditKey,
    EditFields,
    Truncate,
    RollBack,
    Switch,
    Purge,
    BackUp,
    Rebuild,
}

/// Each kind with its weights in histories that are about scopes, about tenants, and about both.
const KINDS: [(Kind, [usize; 3]); 15] = [
    (Kind::AddKey, [6, 1, 6]),
    (Kind::AddOwner, [1, 3, 1]),
    (Kind::AddChild, [8, 4, 6]),
    (Kind::Change, [40, 0, 20]),
    (Kind::Flood, [1, 0, 1]),
    (Kind::Revoke, [2, 5, 3]),
    (Kind::AddAgain, [0, 4, 1]),
    (Kind::EditKey, [0, 8, 2]),
    (Kind::EditFields, [0, 4, 1]),
    (Kind::Truncate, [0, 3, 1]),
    (Kind::RollBack, [0, 8, 2]),
    (Kind::Switch, [0, 3, 1]),
    (Kind::Purge, [0, 4, 1]),
    (Kind::BackUp, [0, 2, 1]),
    (Kind::Rebuild, [0, 1, 1]),
];

/// A step draws its details from its own seed, so that it survives the removal of other steps.
#[derive(Clone, Copy)]
struct Step {
    kind: Kind,
    tenant: usize,
    seed: u64,
}

/// A broken invariant, and how it shows.
struct Problem(&'static str, String);

type Outcome<T = ()> = Result<T, Problem>;

struct Failure {
    problem: Problem,
    /// The steps up to the one that has failed.
    steps: Vec<Step>,
    log: Vec<String>,
}

struct Run {
    cluster: Cluster,
    ledger: Ledger,
    file: operator::File,
    backups: Vec<(Backup, Ledger)>,
    scrolls: [Option<changes::Scrolls>; 2],
    /// The tenant and the random numbers of the current step.
    at: usize,
    rng: Rng,
    log: Vec<String>,
}

/// Runs a campaign's seeds, in memory or against a binary. Shrinks and prints the first failure of
/// each invariant.
pub fn run(campaign: &Campaign, binary: Option<&Path>) -> Totals {
    campaign.run_each(|seed, totals| run_seed(seed, binary, totals))
}

fn run_seed(seed: u64, binary: Option<&Path>, totals: &Mutex<Totals>) {
    let mut rng = Rng::with_seed(seed);
    let (steps, is_file_writable) = (generate(&mut rng), rng.u8(..3) > 0);
    let replay = |steps: &[Step]| catch_unwind(|| block_on(play(steps, binary, is_file_writable)));
    let result = replay(&steps);
    let mut totals = totals.lock();
    totals.seeds += 1;
    if let Ok(Ok(actions)) = result {
        totals.coverage.operations += actions as u64;
        return;
    }
    totals.failed.insert(seed);
    let Ok(Err(mut failure)) = result else { return println!("seed {seed} failed: a panic") };
    let invariant = failure.problem.0;
    println!("seed {seed} failed: {invariant}: {}", failure.problem.1);
    if !totals.kinds.insert(invariant.to_owned()) {
        return;
    }
    drop(totals);
    let (mut end, mut length) = (failure.steps.len() - 1, 4);
    // Real processes are too slow for many replays.
    let replays = if binary.is_some() { 0 } else { REPLAYS_MAX };
    for _ in 0..replays {
        if end == 0 && length == 1 {
            break;
        } else if end == 0 {
            (end, length) = (failure.steps.len() - 1, 1);
        }
        let (mut fewer, start) = (failure.steps.clone(), end.saturating_sub(length));
        fewer.drain(start..end);
        if let Ok(Err(shorter)) = replay(&fewer)
            && shorter.problem.0 == invariant
        {
            failure = shorter;
        }
        end = start.min(failure.steps.len() - 1);
    }
    println!(
        "# Ranch disagrees with the model in seed {seed}. The tenants file is {}.\n{}\n\
         # Broken: {invariant}: {}\n",
        if is_file_writable { "writable" } else { "read-only" },
        failure.log.join("\n"),
        failure.problem.1,
    );
}

fn generate(rng: &mut Rng) -> Vec<Step> {
    let theme = rng.usize(..3);
    let kinds = KINDS.iter().flat_map(|(kind, weights)| vec![*kind; weights[theme]]);
    let kinds: Vec<Kind> = kinds.collect();
    let step = |number| {
        let kind = match (number, theme) {
            (0, _) => Kind::EditKey,
            (1, 0 | 2) => Kind::AddKey,
            _ => kinds[rng.usize(..kinds.len())],
        };
        let tenant = usize::from(number > 1 && theme > 0 && rng.u8(..6) == 0);
        Step { kind, tenant, seed: rng.u64(..) }
    };
    (0..STEPS).map(step).collect()
}

/// Returns the number of actions.
async fn play(
    steps: &[Step],
    binary: Option<&Path>,
    is_file_writable: bool,
) -> Result<usize, Box<Failure>> {
    let mut run = Run {
        cluster: Cluster::start(binary, is_file_writable).await,
        ledger: Ledger::default(),
        file: operator::File::default(),
        backups: Vec::new(),
        scrolls: [None, None],
        at: 0,
        rng: Rng::with_seed(0),
        log: Vec::new(),
    };
    for (number, step) in steps.iter().enumerate() {
        (run.at, run.rng) = (step.tenant, Rng::with_seed(step.seed));
        let mut outcome = Box::pin(run.perform(step.kind)).await;
        if outcome.is_ok() && number + 1 == steps.len() {
            run.at = 0;
            outcome = run.finish().await;
        }
        if let Err(problem) = outcome {
            let steps = steps[..=number].to_vec();
            return Err(Box::new(Failure { problem, steps, log: run.log }));
        }
    }
    Ok(run.log.len())
}

impl Run {
    async fn perform(&mut self, kind: Kind) -> Outcome {
        match kind {
            Kind::EditKey => self.edit_key().await,
            Kind::EditFields => self.edit_fields().await,
            Kind::Truncate => self.truncate().await,
            Kind::RollBack => self.roll_back().await,
            Kind::BackUp => self.back_up().await,
            Kind::Rebuild => self.rebuild().await,
            // The other kinds need a tenant, so they reuse its id or restore it.
            _ if self.status() == Status::Absent => {
                if self.rng.bool() {
                    self.add_tenant().await
                } else {
                    self.restore().await
                }
            }
            Kind::AddKey => self.add_key(false).await,
            Kind::AddOwner => self.add_key(true).await,
            Kind::AddChild => self.add_child().await,
            Kind::Change => self.change().await,
            Kind::Flood => self.flood().await,
            Kind::Revoke => self.revoke().await,
            Kind::AddAgain => self.add_again().await,
            Kind::Switch => self.switch().await,
            Kind::Purge => self.purge().await,
        }
    }

    fn id(&self) -> &'static str {
        IDS[self.at]
    }

    fn status(&self) -> Status {
        self.ledger.tenants[self.at].status
    }

    /// A key that should work.
    fn choose_actor(&mut self, suits: impl Fn(&Key) -> bool) -> Option<usize> {
        let keys = self.ledger.valid(self.at, |key| !key.secret.is_empty() && suits(key));
        self.rng.choice(keys).filter(|_| self.status() == Status::Enabled)
    }

    /// Without a key, the operator sends the request.
    async fn send(
        &mut self,
        key: Option<usize>,
        method: &'static str,
        target: &str,
        body: Vec<u8>,
    ) -> Outcome<Response> {
        let secret = key.map(|key| self.ledger.keys[key].secret.as_str());
        let response = self.cluster.send(secret, method, target, body).await;
        ensure(response.status < 500, KEPT, || format!("{method} {target}: {}", response.text()))?;
        Ok(response)
    }

    async fn get(&mut self, key: Option<usize>, target: &str) -> Outcome<Response> {
        self.send(key, "GET", target, Vec::new()).await
    }

    /// Sends a request that is part of the printed history.
    async fn act(
        &mut self,
        key: Option<usize>,
        method: &'static str,
        target: &str,
        body: &Value,
    ) -> Outcome<Response> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = self.send(key, method, target, body.clone().into()).await?;
        let sender = key.map_or_else(|| "operator".to_owned(), |key| format!("key {key}"));
        self.log.push(format!("{sender}: {method} {target} {body} -> {}", response.status));
        Ok(response)
    }
}

fn ensure(holds: bool, invariant: &'static str, how: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(Problem(invariant, how())) }
}

fn json_of(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_default()
}
