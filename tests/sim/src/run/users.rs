//! Users of the real client, which knows several routers, retries, and fails over. They share a
//! laptop, whose process and links have faults of their own.
//!
//! Each user makes one call at a time, on data that nobody else changes. So only one answer is
//! right, however many attempts a call has taken, and whenever an abandoned attempt arrives.

mod administrator;
mod former_holder;
mod late_attempt;
mod possible;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use fastrand::Rng;
use ranch_http_client::{ClientError, Http, PATIENCE, Trust};
use ranch_platform::host;
use ranch_proto::api_key::Secret;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::failure::{Failure, ensure};
use super::plan::{UserPlan, chance, milliseconds};
use crate::cluster::{ADMIN_KEY, Cluster, Host};
use administrator::Administrator;
use writer::Writer;

/// The tenant of the writers.
pub const TENANT: &str = "users";
/// The tenant that the administrator changes.
pub const MANAGED_TENANT: &str = "managed";

const WRITERS: u32 = 2;
/// Maximum time of a call while a router can serve it (R23).
const CALL_MAX: Duration = Duration::from_secs(6);
/// Percentage of the calls that begin without connections and at the first router, as a command
/// does.
const NEW_CLIENT_PERCENT: u32 = 25;
const DISK_FULL: u16 = 507;

const TAKEN: &str = "a user's batch returns a text that it has replaced";
const NEW_KEY_USED: &str = "a user presents a key that has just become valid";
const GIVEN_UP: &str = "a user's call fails after a hang";
const LATE_NUMBERED: &str = "a numbered attempt arrives after its refusal";
const LATE_UNNUMBERED: &str = "an unnumbered attempt continues after its refusal";
pub const RARE_PATHS: [&str; 5] = [TAKEN, NEW_KEY_USED, GIVEN_UP, LATE_NUMBERED, LATE_UNNUMBERED];

pub struct Users {
    laptop: Arc<Laptop>,
    tasks: JoinSet<Result<(), Failure>>,
}

/// What all users have in common.
struct Laptop {
    cluster: Cluster,
    plan: UserPlan,
    /// Time after which no router works on a request any more.
    request_deadline: Duration,
    /// Number of times that its process has hung.
    hangs: AtomicU32,
    is_stopped: AtomicBool,
}

/// The client of one user.
struct Session {
    laptop: Arc<Laptop>,
    key: Secret,
    http: Http,
    rng: Rng,
}

impl Users {
    /// `key` is that of [`TENANT`], and `managed_key` that of [`MANAGED_TENANT`].
    pub fn start(
        cluster: &Cluster,
        plan: &UserPlan,
        request_deadline: Duration,
        [key, managed_key]: [&str; 2],
        rng: &mut Rng,
    ) -> Result<Self, Failure> {
        cluster.start_laptop()?;
        let laptop = Arc::new(Laptop {
            cluster: cluster.clone(),
            plan: plan.clone(),
            request_deadline,
            hangs: AtomicU32::new(0),
            is_stopped: AtomicBool::new(false),
        });
        let mut users = Self { laptop, tasks: JoinSet::new() };
        for number in 1..=WRITERS {
            let session = Session::new(&users.laptop, key, rng.fork())?;
            users.spawn(Writer::new(number, session).run());
        }
        let session = Session::new(&users.laptop, ADMIN_KEY, rng.fork())?;
        users.spawn(Administrator::new(session, managed_key).run());
        // Otherwise, a shard's leader may be unable to learn of a revocation.
        if plan.has_lone_faults && !plan.may_split_groups {
            users.spawn(former_holder::run(Session::new(&users.laptop, ADMIN_KEY, rng.fork())?));
        }
        Ok(users)
    }

    fn spawn(&mut self, user: impl Future<Output = Result<(), Failure>> + Send + 'static) {
        let (cluster, user) = (self.laptop.cluster.clone(), Box::pin(user));
        self.tasks.spawn(async move { cluster.run_on(Host::Laptop, user).await });
    }

    /// Suspends the process of all users. The calls that this interrupts may be late or fail.
    pub fn hang(&self) {
        self.laptop.hangs.fetch_add(1, Relaxed);
        self.laptop.cluster.pause(Host::Laptop);
    }

    /// Lets each user check its data once more, and returns what they have found.
    pub async fn finish(self) -> Vec<Failure> {
        self.laptop.is_stopped.store(true, Relaxed);
        self.tasks.join_all().await.into_iter().filter_map(Result::err).collect()
    }
}

impl Laptop {
    fn connect(&self, key: &Secret) -> Result<Http, ClientError> {
        let url = |router: &Host| format!("http://{}", router.http_addr());
        let urls: Vec<_> = self.plan.routers.iter().map(url).collect();
        let http = Http::for_routers(&urls.join(","), &Trust::System, Some(key))?;
        Ok(http.with_patience(PATIENCE).with_idle_timeout(self.plan.idle_timeout))
    }

    /// Judges how a call with a valid key ends, and returns its error if that is acceptable.
    /// `can_be_served` is false if a lone fault may leave no router that can serve it.
    async fn call<T>(
        &self,
        what: &str,
        can_be_served: bool,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<Result<T, ClientError>, Failure> {
        let (began, hangs) = (Instant::now(), self.hangs.load(Relaxed));
        self.cluster.trace(format_args!("call begins: {what}"));
        let result = call.await;
        let (took, has_hung) = (began.elapsed(), self.hangs.load(Relaxed) > hangs);
        self.cluster.trace(format_args!("call ends: {what}, {:?}", result.as_ref().err()));
        let must_succeed = self.plan.has_lone_faults && can_be_served && !has_hung;
        if let Err(error) = &result {
            let status = error.status().map(|status| status.as_u16());
            ensure(!matches!(status, Some(401 | 403)), || {
                format!("R23: a valid key was rejected in {what}: {error}")
            })?;
            ensure(error.is_transient() || status == Some(DISK_FULL), || {
                format!("R3: a valid call was refused, {what}: {error}")
            })?;
            ensure(!must_succeed, || {
                format!("R23: although a router could serve it, {what} failed: {error}")
            })?;
            if has_hung {
                host::reached(GIVEN_UP);
            }
            // A router may still be working on the last attempt.
            sleep(self.request_deadline).await;
        }
        ensure(!must_succeed || took <= CALL_MAX, || {
            format!("R23: although a router could serve it, {what} took {took:?}")
        })?;
        Ok(result)
    }
}

impl Session {
    fn new(laptop: &Arc<Laptop>, key: &str, rng: Rng) -> Result<Self, ClientError> {
        let key = Secret::new(key);
        Ok(Self { laptop: Arc::clone(laptop), http: laptop.connect(&key)?, key, rng })
    }

    /// Waits until the next call is due. Returns false if the faults have ended.
    async fn next_turn(&mut self) -> Result<bool, ClientError> {
        sleep(milliseconds(&mut self.rng, 60..=600)).await;
        if chance(&mut self.rng, NEW_CLIENT_PERCENT) {
            self.http = self.laptop.connect(&self.key)?;
        }
        Ok(!self.laptop.is_stopped.load(Relaxed))
    }
}
