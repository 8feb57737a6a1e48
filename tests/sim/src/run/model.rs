//! Runs the generator of `ranch-model` as one more tenant, and checks it against the model.

use std::cell::Cell;
use std::time::{Duration, Instant};

use ranch_chaos::Client;
use ranch_model::{Driver, Environment, Request, Response, Session};

use super::failure::Failure;
use super::fault::Fault;
use super::plan::Plan;
use super::rare_paths::Counts;

/// Minimum number of operations of a run.
const OPERATIONS_MIN: u32 = 60;
pub const OPERATIONS: &str = "the model checks an operation";
const ABANDONED: &str = "the model cannot follow a session any further";

pub struct ModelClient(Session<SimulatedDriver>);

struct SimulatedDriver {
    environment: Environment,
    client: Client,
    began: Instant,
    /// A jump of the time of day ages the versions.
    has_clock_jumps: bool,
}

impl ModelClient {
    /// Adds the tenant, with its keys and settings. `None` if the plan has no such tenant.
    pub async fn open(plan: &Plan) -> Result<Option<Self>, Failure> {
        let Some(setup) = plan.model.clone() else { return Ok(None) };
        let driver = SimulatedDriver {
            environment: plan.model_environment(),
            client: Client::new(plan.load.routers[0].http_addr(), None),
            began: Instant::now(),
            has_clock_jumps: plan.has(Fault::ClockJump),
        };
        Ok(Some(Self(Session::open(driver, setup).await?)))
    }

    /// Performs operations until the faults have ended.
    pub async fn run(mut self, has_faults: &Cell<bool>, counts: &Counts) -> Result<(), Failure> {
        let mut generated = 0;
        while (has_faults.get() || generated < OPERATIONS_MIN) && !self.0.is_abandoned() {
            self.0.generate(1).await?;
            generated += 1;
            // An operation that is not sent takes no time.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        counts.add(OPERATIONS, self.0.coverage().operations);
        counts.add(ABANDONED, self.0.is_abandoned().into());
        Ok(())
    }
}

impl Driver for SimulatedDriver {
    fn environment(&self) -> &Environment {
        &self.environment
    }

    async fn send(&mut self, request: &Request) -> Result<Response, String> {
        self.client.send_for_model(request).await
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    async fn pause(&mut self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    fn may_have_dropped_history(&mut self) -> bool {
        self.has_clock_jumps
    }
}
