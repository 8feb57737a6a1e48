//! Carries out plans until nothing is left to do, and then checks the result as a client would.
//!
//! It reaches the machines only through [`Machines`], so that tests can replace them with a model.
//! It removes a running node only while all other routers serve, and restarts one only while those
//! that already have the file do.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use ranch_api::admin::{Cluster, Node};
use ranch_cli::error::CliError;
use ranch_proto::join_secret;
use tokio::time::Instant;

use super::DeployError;
use super::health::{MOVING, moving, other_members, unhealthy};
use super::plan::effects::{Harm, Loss};
use super::plan::endpoint::Endpoint;
use super::plan::{Action, Plan, Wanted};
use super::survey::{Machine, Survey, has_leader};
use crate::server::process::ServerError;
use crate::server::upgrade::binary::Binary;
use crate::server::upgrade::rollout::Verdict;

/// Maximum number of machines that work concurrently.
const CONCURRENCY: usize = 8;
/// Pause between two requests for the status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two lines that say what the command waits for.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum seconds for which a restarted router may fail its check while the cluster is healthy.
const ROUTER_WAIT_S: u64 = 30;
/// Maximum number of machines that try to reach a router, because each may have a fault itself.
const PROBERS_MAX: usize = 2;
/// Maximum number of plans. The first may only start the cluster, and the last one is empty.
const ROUNDS_MAX: usize = 5;

/// A change of one machine.
#[derive(Clone, Copy, Debug)]
pub enum Step<'a> {
    /// Copies the binary and the file to it, and checks them there, without changing what it runs.
    Stage,
    /// Starts its services. Unless its node serves, it first installs what is staged.
    Start {
        secret: &'a str,
    },
    /// Starts its router. If that fails, it installs what is staged, and tries again.
    RepairRouter,
    /// Restarts it with the file from before [`Step::Start`].
    GoBack,
    /// Deletes what is staged.
    CleanUp,
    /// Installs the file, or else this text, without a restart.
    Rewrite(Option<&'a str>),
    ForgetSecret,
    ReleaseDrain,
}

/// All that a deployment does outside its own memory.
#[allow(async_fn_in_trait)] // a deployment runs on one thread
pub trait Machines {
    async fn survey(&self) -> Result<Survey, CliError>;

    async fn step(&self, machine: &Machine, step: Step<'_>) -> Result<(), CliError>;

    /// The status according to this machine's router, or else to any that answers.
    async fn status(&self, at: Option<&Machine>) -> Result<Cluster, CliError>;

    /// Runs `ranch` with these words and one more argument on any member, and returns its output.
    async fn ask(&self, command: &str, argument: &str) -> Result<String, CliError>;

    /// Checks from a machine that a router serves at an endpoint.
    async fn probe(&self, from: &Machine, at: &Endpoint) -> Result<(), CliError>;

    /// Gives members what is staged, one at a time and after the majority check. One that fails
    /// returns to what it had, and the others are left alone.
    async fn restart(&self, machines: &[&Machine], verdict: &Verdict<'_>) -> Result<(), CliError>;

    /// Stops the services of a node that has left, if its machine can be reached.
    async fn disable(&self, node: &Node);

    fn say(&self, text: &str) -> Result<(), CliError>;

    /// Asks the operator. Without a terminal, the answer is no.
    async fn confirm(&self, question: &str) -> bool;
}

/// Runs a task for each item concurrently, and returns the results in order.
pub async fn for_all<I, T>(
    items: impl IntoIterator<Item = I>,
    task: impl AsyncFn(I) -> Result<T, CliError>,
) -> Result<Vec<T>, CliError> {
    stream::iter(items).map(|item| task(item)).buffered(CONCURRENCY).try_collect().await
}

pub struct Outcome {
    /// The steps of all plans.
    pub steps: Vec<String>,
    /// The whole first plan, and its harms.
    pub plan: Vec<String>,
    pub harms: Vec<String>,
    /// The status and the machines after the last check. A dry run has none.
    pub result: Option<(Cluster, Survey)>,
}

pub struct Deployment<'a, M> {
    pub machines: &'a M,
    pub wanted: &'a Wanted,
    pub binary: &'a Binary,
    /// What the operator has confirmed so far.
    pub accepted: RefCell<Vec<Loss>>,
    pub wait_s: u64,
}

impl<M: Machines> Deployment<'_, M> {
    pub async fn run(&self, is_dry: bool) -> Result<Outcome, CliError> {
        let name_of =
            |loss: &Loss| if let Loss::Node(name) = loss { Some(name.clone()) } else { None };
        let mut removed: Vec<_> = self.accepted.borrow().iter().filter_map(name_of).collect();
        let mut outcome =
            Outcome { steps: Vec::new(), plan: Vec::new(), harms: Vec::new(), result: None };
        for round in 0..ROUNDS_MAX {
            let refused =
                |error: CliError| if round == 0 { super::unchanged(&error) } else { error };
            let survey = self.machines.survey().await?;
            let plan = Plan::new(self.wanted, &survey, &std::mem::take(&mut removed));
            let plan = plan.map_err(|it| refused(it.into()))?;
            plan.status.map(|it| self.binary.check(it)).transpose()?;
            self.show(&plan, round == 0, &mut outcome)?;
            if is_dry {
                return Ok(outcome);
            }
            self.confirm(&plan.effects.harms).await.map_err(refused)?;
            if plan.is_done() {
                let status = self.verify(&plan).await?;
                return Ok(Outcome { result: Some((status, survey)), ..outcome });
            }
            // A removal may end at any moment.
            for node in &plan.kept {
                self.machines.ask("node undrain --json", &node.name).await?;
            }
            self.stage(&plan).await.map_err(refused)?;
            if plan.status.is_some() && plan.needing(&[Action::Start]).is_empty() {
                Box::pin(self.change(&plan)).await?;
            } else {
                Box::pin(self.start_cluster(&plan)).await?;
            }
        }
        Err(DeployError::Unstable.into())
    }

    /// Prints the first plan, and a later one if it has news.
    fn show(&self, plan: &Plan<'_>, is_first: bool, outcome: &mut Outcome) -> Result<(), CliError> {
        let (steps, lines) = (plan.steps(), plan.lines());
        let routine = plan.needing(&[Action::ForgetSecret]).len();
        let is_announced = plan.is_done() && steps.iter().all(|it| outcome.steps.contains(it));
        if is_first || (!is_announced && steps.len() > routine) {
            let (name, build) = (&self.wanted.config.cluster.name, self.binary.versions.build());
            let text = lines.join("\n  ");
            self.machines.say(&format!("plan for {name}, with version {build}:\n  {text}"))?;
            outcome.steps.extend(steps);
        } else {
            let mut news = plan.settings.notes.iter().filter(|it| !outcome.plan.contains(it));
            news.try_for_each(|note| self.machines.say(note))?;
        }
        if is_first {
            outcome.plan = lines;
            outcome.harms = plan.effects.harms.iter().map(|it| it.text.clone()).collect();
        }
        Ok(())
    }

    async fn confirm(&self, harms: &[Harm]) -> Result<(), CliError> {
        let mut open = Vec::new();
        for Harm { loss, text } in harms {
            if self.accepted.borrow().contains(loss) {
                continue;
            }
            if open.is_empty() && self.machines.confirm(&format!("{text}. Continue?")).await {
                self.accepted.borrow_mut().push(loss.clone());
            } else {
                open.push(format!("{text}. If you want that, pass {}", loss.flag()));
            }
        }
        if open.is_empty() { Ok(()) } else { Err(DeployError::NotConfirmed { harms: open }.into()) }
    }

    /// Lets each machine that will start or restart check the binary and the file.
    async fn stage(&self, plan: &Plan<'_>) -> Result<(), CliError> {
        use Action::{Join, Reconfigure, Start, StartRouter, Upgrade};
        let machines = plan.needing(&[Start, StartRouter, Upgrade, Reconfigure, Join]);
        let staged = self.on_all(&machines, Step::Stage).await;
        if staged.is_err() {
            self.on_all(&machines, Step::CleanUp).await?;
        }
        staged
    }

    /// Founds the cluster, or starts its stopped members.
    async fn start_cluster(&self, plan: &Plan<'_>) -> Result<(), CliError> {
        let left = plan.machines.iter().map(|it| it.facts.get("secret")).find(|it| !it.is_empty());
        let random = join_secret::generate();
        let random = random.map_err(|it| ServerError::NoRandomness { reason: it.to_string() })?;
        // An interrupted founding needs the secret that it began with.
        let secret = left.unwrap_or(random.expose());
        if plan.founds {
            return self.start(plan, &plan.needing(&[Action::Join]), secret).await;
        }
        let (mut founders, mut routerless) = (Vec::new(), Vec::new());
        if plan.status.is_none() {
            // The members may need these for a majority. Any that they do not admit join later.
            founders = left.map_or_default(|_| plan.needing(&[Action::Join]));
            // Without any router, there is no majority check, and so no restart that repairs one.
            routerless = plan.needing(&[Action::StartRouter]);
        }
        self.on_all(&founders, Step::Start { secret }).await?;
        self.on_all(&routerless, Step::RepairRouter).await?;
        self.start(plan, &plan.needing(&[Action::Start]), "").await?;
        self.on_all(&[founders, routerless].concat(), Step::CleanUp).await?;
        self.await_cluster(|it| (!has_leader(it)).then(|| DeployError::NoLeader.to_string()))
            .await?;
        Ok(())
    }

    /// Starts machines whose nodes do not run. A member that then fails gets its old file back.
    async fn start(
        &self,
        plan: &Plan<'_>,
        machines: &[&Machine],
        secret: &str,
    ) -> Result<(), CliError> {
        let start = async |machine: &&Machine| {
            self.machines.step(machine, Step::Start { secret }).await?;
            self.machines.say(&format!("{}: started", machine.node.name))
        };
        for_all(machines, start).await?;
        let mut failed = machines.to_vec();
        let result = self.await_routers(plan, &mut failed, self.wait_s).await;
        for machine in failed.iter().filter(|it| it.is_member() && it.facts.has("other_text")) {
            self.machines.say(&format!("{}: returning to its previous file", machine.node.name))?;
            self.machines.step(machine, Step::GoBack).await?;
        }
        self.on_all(machines, Step::CleanUp).await?;
        result
    }

    /// Carries out the plan for a running cluster.
    async fn change(&self, plan: &Plan<'_>) -> Result<(), CliError> {
        let skipped = &self.wanted.skipped;
        let mut restarting = plan.needing(&[Action::Upgrade, Action::Reconfigure]);
        for machine in plan.needing(&[Action::StartRouter]) {
            self.machines.step(machine, Step::Start { secret: "" }).await?;
            if restarting.iter().all(|it| it.node.id != machine.node.id) {
                self.machines.step(machine, Step::CleanUp).await?;
            }
        }
        for machine in plan.needing(&[Action::Undrain]) {
            self.await_routers(plan, &mut vec![machine], self.wait_s).await?;
            self.machines.ask("node undrain --json", &machine.node.name).await?;
            self.machines.step(machine, Step::ReleaseDrain).await?;
        }
        // Unless the majority check would refuse, restarts go first: they try the file and the
        // binary with a rollback, and a join may need the new binary.
        if !plan.is_repair() {
            self.restart(plan, &std::mem::take(&mut restarting)).await?;
        }
        let mut outdated = plan.needing(&[Action::Rewrite]);
        self.join(plan, &mut outdated, &restarting).await?;
        if plan.settings.lowers_replicas {
            self.set(&format!("--replicas {} --yes", plan.settings.replicas)).await?;
        }
        // The dead go first, because the cluster is not healthy with them.
        let (live, dead): (Vec<&Node>, Vec<_>) =
            plan.removals.iter().partition(|it| it.state == "up");
        for node in dead {
            self.remove(node).await?;
        }
        if !restarting.is_empty() {
            self.await_cluster(|it| unhealthy(it, skipped)).await?;
            self.restart(plan, &restarting).await?;
        }
        if !live.is_empty() {
            self.await_routers(plan, &mut plan.machines.iter().collect(), self.wait_s).await?;
        }
        for node in live {
            self.remove(node).await?;
        }
        self.on_all(&outdated, Step::Rewrite(None)).await?;
        if !plan.settings.growth.is_empty() {
            self.set(&plan.settings.growth.join(" ")).await?;
        }
        // The nodes now have the file's delay, so another one is a command's override.
        if let Some(delay_s) = plan.settings.healing_delay_s {
            let lacks_delay =
                |it: &Cluster| it.healing.is_none().then(|| DeployError::NoLeader.to_string());
            if self
                .await_cluster(lacks_delay)
                .await?
                .healing
                .is_some_and(|it| it.delay_s != delay_s)
            {
                let period = if delay_s == 0 { "off".to_owned() } else { delay_s.to_string() };
                self.set(&format!("--replace-dead-after {period}")).await?;
            }
        }
        Ok(())
    }

    /// Adds the new machines. The members admit only the nodes in their own files, so those that
    /// are `outdated` or still `restarting` get the list first.
    async fn join(
        &self,
        plan: &Plan<'_>,
        outdated: &mut Vec<&Machine>,
        restarting: &[&Machine],
    ) -> Result<(), CliError> {
        let (config, joining) = (&self.wanted.config, plan.needing(&[Action::Join]));
        if !joining.is_empty() {
            // The old secret must end before the files change.
            let mut secret = String::new();
            if config.uses_machine_keys() {
                secret = self.machines.ask("node secret", "").await?;
            }
            self.on_all(&std::mem::take(outdated), Step::Rewrite(None)).await?;
            for machine in restarting {
                if let Some(text) = machine.with_nodes_of(config) {
                    self.machines.step(machine, Step::Rewrite(Some(&text))).await?;
                }
            }
            self.start(plan, &joining, &secret).await?;
        }
        self.on_all(&plan.needing(&[Action::Join, Action::ForgetSecret]), Step::ForgetSecret).await
    }

    async fn restart(&self, plan: &Plan<'_>, machines: &[&Machine]) -> Result<(), CliError> {
        if machines.is_empty() {
            return Ok(());
        }
        let limit_s = self.wait_s.min(ROUTER_WAIT_S);
        // An interrupted command may have left a machine with this file unchecked. The nodes that
        // do not run are left to the majority check.
        let nodes = || plan.status.iter().flat_map(|it| &it.nodes);
        let is_finished = |it: &&Machine| {
            machines.iter().all(|other| other.node != it.node)
                && nodes().any(|node| node.id == it.node.id && node.state == "up")
        };
        self.await_routers(plan, &mut plan.machines.iter().filter(is_finished).collect(), limit_s)
            .await?;
        let mut machines = machines.to_vec();
        machines.sort_by_key(|it| !it.lacks_router());
        let verdict = |node: &Node| -> LocalBoxFuture<'_, _> {
            let mut own = plan.machines.iter().filter(|it| it.node.id == node.id).collect();
            Box::pin(async move { self.await_routers(plan, &mut own, limit_s).await })
        };
        self.machines.restart(&machines, &verdict).await
    }

    async fn remove(&self, node: &Node) -> Result<(), CliError> {
        let (name, is_up, skipped) = (&node.name, node.state == "up", &self.wanted.skipped);
        if is_up && node.duty != "leaving" {
            // The majority check refuses while a new node catches up.
            self.await_cluster(|it| moving(it, skipped)).await?;
        }
        self.machines.say(&format!("{name}: moving its replicas away"))?;
        let is_listed = |cluster: &Cluster| cluster.nodes.iter().any(|it| it.id == node.id);
        // A removal that had begun may have ended since the survey.
        if node.duty != "leaving" {
            self.move_data("node remove --json", &node.id.to_string()).await?;
        }
        let leaving =
            |it: &Cluster| moving(it, &[]).unwrap_or_else(|| format!("{name} is leaving"));
        self.await_cluster(|cluster| is_listed(cluster).then(|| leaving(cluster))).await?;
        // The command must not log in to a machine that a thief may have.
        if is_up && !node.revoked {
            self.machines.disable(node).await;
        }
        self.machines.say(&format!("{name}: has left, and its data may be deleted (`ranch reset`)"))
    }

    async fn set(&self, flags: &str) -> Result<(), CliError> {
        self.machines.say(&self.move_data(&format!("cluster set {flags}"), "").await?)
    }

    /// Runs a command that the cluster may refuse for lack of disk space, which it knows better
    /// than the plan. `--force` must never override the majority check too.
    async fn move_data(&self, command: &str, argument: &str) -> Result<String, CliError> {
        let error = match self.machines.ask(command, argument).await {
            Err(error) => error,
            done => return done,
        };
        let reason = error.to_string();
        if !reason.contains("too little disk space") || reason.contains("no majority") {
            return Err(error);
        }
        let text = reason.split(". Nothing was changed").next().unwrap_or_default().to_owned();
        self.confirm(&[Harm { loss: Loss::DiskSpace, text }]).await?;
        self.machines.ask(&format!("{command} --force"), argument).await
    }

    /// Waits until the cluster is healthy with the file's members, and all their routers serve.
    async fn verify(&self, plan: &Plan<'_>) -> Result<Cluster, CliError> {
        let obstacle = |it: &Cluster| {
            other_members(it, self.wanted).or_else(|| unhealthy(it, &self.wanted.skipped))
        };
        let status = self.await_cluster(obstacle).await?;
        self.await_routers(plan, &mut plan.machines.iter().collect(), self.wait_s).await?;
        Ok(status)
    }

    async fn on_all(&self, machines: &[&Machine], step: Step<'_>) -> Result<(), CliError> {
        for_all(machines, async |it| self.machines.step(it, step).await).await.map(drop)
    }

    /// Waits until these machines serve. Those that do not are left in `pending`.
    async fn await_routers(
        &self,
        plan: &Plan<'_>,
        pending: &mut Vec<&Machine>,
        limit_s: u64,
    ) -> Result<(), CliError> {
        self.wait(limit_s, async || {
            let checks = stream::iter(pending.clone()).map(|it| self.check_router(plan, it));
            let results: Vec<_> = checks.buffered(CONCURRENCY).collect().await;
            let mut failed = results.iter().map(Result::is_err);
            pending.retain(|_| failed.next() == Some(true));
            results.into_iter().collect()
        })
        .await
    }

    /// Checks that a machine's own router and admin key work, and show its node as up. Then another
    /// member connects to the router as a client would, unless that listens on loopback.
    async fn check_router(&self, plan: &Plan<'_>, machine: &Machine) -> Result<(), String> {
        let (id, name) = (machine.node.id, &machine.node.name);
        let status = self.machines.status(Some(machine)).await;
        let status = status.map_err(|it| format!("the router of {name} gives no status ({it})"))?;
        let is_up = |id: u32| status.nodes.iter().any(|it| it.id == id && it.state == "up");
        let endpoint = Endpoint::of(&machine.effective(&self.wanted.config), id, None);
        let endpoint = endpoint.filter(|_| is_up(id)).ok_or_else(|| format!("{name} is not up"))?;
        let others = plan.machines.iter().filter(|it| it.node.id != id && is_up(it.node.id));
        let mut probers: Vec<_> = others.filter(|_| !endpoint.is_local).take(PROBERS_MAX).collect();
        if probers.is_empty() {
            probers.push(machine);
        }
        let mut failures = Vec::new();
        for from in probers {
            let Err(error) = self.machines.probe(from, &endpoint).await else { return Ok(()) };
            failures.push(error.to_string());
        }
        Err(format!("the router of {name} does not serve at {} ({})", endpoint.url, failures[0]))
    }

    /// Waits for a status without an obstacle, and returns it.
    async fn await_cluster(
        &self,
        obstacle: impl Fn(&Cluster) -> Option<String>,
    ) -> Result<Cluster, CliError> {
        self.wait(self.wait_s, async || {
            let status = self.machines.status(None).await.map_err(|it| it.to_string())?;
            obstacle(&status).map_or(Ok(status), Err)
        })
        .await
    }

    /// Repeats an attempt until it gives no reason to wait. Moves may take any time while they make
    /// progress.
    async fn wait<T>(
        &self,
        limit_s: u64,
        mut attempt: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, CliError> {
        let (mut since, mut printed, mut last) = (Instant::now(), Instant::now(), String::new());
        loop {
            let reason = match attempt().await {
                Ok(result) => return Ok(result),
                Err(reason) => reason,
            };
            if reason != last && reason.starts_with(MOVING) {
                since = Instant::now();
            }
            if since.elapsed() >= Duration::from_secs(limit_s) {
                return Err(DeployError::NotHealthy { seconds: limit_s, reason }.into());
            }
            if printed.elapsed() >= PROGRESS_INTERVAL {
                self.machines.say(&format!("waiting: {reason}"))?;
                printed = Instant::now();
            }
            last = reason;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
