//! Runs many seeds on several threads, and prints their failures.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::panic::catch_unwind;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_model::{Coverage, Failure, Feature, Session, Setup, shrink};

use crate::driver::{StoreDriver, environment};

const OPERATIONS_PER_SEED: usize = 400;
/// Maximum number of replays that shrink one failure.
const REPLAYS_MAX: usize = 300;

/// The options of a campaign; see `ranch-model --help`.
#[derive(Debug)]
pub struct Campaign {
    pub seeds: Range<u64>,
    /// Features that no seed uses.
    pub without: Vec<Feature>,
    /// Number of seeds that run at the same time.
    pub jobs: usize,
    /// Whether the first failure ends the campaign.
    pub fail_fast: bool,
    /// Time after which no further seed starts.
    pub time_limit: Option<Duration>,
}

/// The results of a campaign.
#[derive(Debug, Default)]
pub struct Totals {
    pub seeds: u64,
    pub failed: BTreeSet<u64>,
    /// What the seeds that passed have reached.
    pub coverage: Coverage,
    /// The kinds of failures that were printed.
    pub(crate) kinds: BTreeSet<String>,
}

impl Campaign {
    /// Runs the seeds. Shrinks and prints the first failure of each kind.
    pub fn run(&self) -> Totals {
        self.run_each(|seed, totals| self.run_seed(seed, totals))
    }

    pub(crate) fn run_each(&self, run_seed: impl Fn(u64, &Mutex<Totals>) + Sync) -> Totals {
        let (seeds, totals) = (Mutex::new(self.seeds.clone()), Mutex::new(Totals::default()));
        let began = Instant::now();
        let is_over = || {
            self.time_limit.is_some_and(|limit| began.elapsed() >= limit)
                || (self.fail_fast && !totals.lock().failed.is_empty())
        };
        let work = || {
            while !is_over() {
                let Some(seed) = seeds.lock().next() else { break };
                run_seed(seed, &totals);
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..self.jobs {
                scope.spawn(work);
            }
        });
        totals.into_inner()
    }

    fn run_seed(&self, seed: u64, totals: &Mutex<Totals>) {
        let mut setup = Setup::random(seed, &environment());
        setup.features = setup.features.without(&self.without);
        let result = catch_unwind(|| block_on(generate(setup)));
        let mut totals = totals.lock();
        totals.seeds += 1;
        if let Ok(Ok(coverage)) = &result {
            return totals.coverage.add(coverage);
        }
        totals.failed.insert(seed);
        let Ok(Err(failure)) = result else { return println!("seed {seed} failed: a panic") };
        let is_new = totals.kinds.insert(failure.kind());
        drop(totals);
        println!("seed {seed} failed: {}", failure.problem);
        // A replay may panic, which has then printed its message.
        let shrunk = || block_on(shrink(failure, REPLAYS_MAX, StoreDriver::start));
        if is_new && let Ok(failure) = catch_unwind(shrunk) {
            println!("{failure}\n");
        }
    }
}

/// Runs a future with a runtime of its own, which ends the tasks of its routers.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

async fn generate(setup: Setup) -> Result<Coverage, Box<Failure>> {
    let mut session = Session::open(StoreDriver::start(&setup).await, setup).await?;
    session.generate(OPERATIONS_PER_SEED).await?;
    assert_eq!(session.driver().wrong_counts(), [""; 0]);
    Ok(session.coverage().clone())
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\nseeds: {}, failed: {}", self.coverage, self.seeds, self.failed.len())?;
        if let Some(first) = self.failed.first() {
            write!(f, " {:?}\nreplay: make model SEED={first} SEEDS=1", self.failed)?;
        }
        Ok(())
    }
}
