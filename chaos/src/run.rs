//! Runs a scenario: starts a ranch and a load, injects faults, and judges the result.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use fastrand::Rng;

use crate::check::search::{Sample, Sampling, search};
use crate::check::{SCROLL_COST, Violation, check, recovery};
use crate::error::HarnessError;
use crate::fault::{FaultKind, Need};
use crate::folders::{self, FolderClients, Size};
use crate::footprint::Footprint;
use crate::growth::RunningGrowth;
use crate::history::Operation;
use crate::layout::Layout;
use crate::locks::{self, Lockers};
use crate::neighbour::{self, Turn};
use crate::nemesis::{Nemesis, RECOVERY_WAIT};
use crate::probes::{self, Probes};
use crate::ranch::{ADMIN_KEY, OLD_BACKUP, Ranch};
use crate::scenario::{Promise, RanchShape, Scenario};
use crate::sites::{self, CalmPhase};
use crate::states::States;
use crate::verdict::{Evidence, FaultRecord, Times, Verdict};
use crate::workload::{Mix, RunningWorkload, Workload};
use crate::world::World;
use crate::{ageing, bad_day, disaster};

/// Number of writes that must succeed before the first fault.
const FIRST_WRITES: u64 = 50;
/// Size in MiB at which a tenant is large enough for a search index.
const INDEXED_MIB: u32 = 1;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub scenario: Scenario,
    /// Seed of all random choices. The timing of processes still differs between runs.
    pub seed: u64,
    /// Duration of the faults.
    pub duration: Duration,
    /// The `ranch` binary to test.
    pub binary: PathBuf,
    /// The second binary for upgrades; a copy of the first if absent.
    pub other_binary: Option<PathBuf>,
    /// Factor by which the promised times are multiplied.
    pub slack: f64,
    /// The world that this process is in, if the scenario needs one.
    pub world: Option<World>,
}

/// The result of a run.
#[derive(Default)]
pub struct Outcome {
    /// The operations of all clients.
    pub history: Vec<Operation>,
    pub faults: Vec<FaultRecord>,
    /// The turns of a loud tenant.
    pub turns: Vec<Turn>,
    /// A verdict on each promise of the scenario.
    pub verdicts: Vec<(Promise, Verdict)>,
    /// The verdict on the calm phase of distant sites.
    pub calm: Option<Verdict>,
    /// The result of the search for an order.
    pub sample: Sample,
    /// How long writes failed after each kind of fault; the kind is `None` for overlapping faults.
    pub recovery: Vec<(Option<FaultKind>, Times)>,
    /// The result of comparing all replicas at the end.
    pub states: States,
    /// Kinds of faults that had no effect too often, as text.
    pub ineffective: Vec<String>,
    /// Faults of the scenario that this machine does not support, each with the reason.
    pub unsupported: Vec<String>,
    /// The logs of all processes, by name.
    pub logs: Vec<(String, String)>,
}

impl Outcome {
    /// Whether the faults took effect, every promise was tested and held, and all replicas are
    /// identical.
    pub fn is_good(&self) -> bool {
        let mut verdicts = self.verdicts.iter().map(|(_, verdict)| verdict).chain(&self.calm);
        let kept = verdicts.all(|verdict| matches!(verdict, Verdict::Kept(_)));
        let identical = self.states.faults.is_empty();
        identical && self.ineffective.is_empty() && kept
    }

    /// The outcome of a scenario with its own load and checks. `story` is their summary, or what
    /// has stopped them: a command that fails, or a cluster that does not return, is a finding too.
    pub(crate) async fn of_story(
        plan: &Plan,
        ranch: &mut Ranch,
        story: Result<String, HarnessError>,
    ) -> Result<Self, HarnessError> {
        let (verdict, states) = match story {
            Ok(summary) => (Verdict::Kept(summary), States::compare(ranch, false).await?),
            Err(error) => (Verdict::Broken(vec![error.to_string()]), States::default()),
        };
        let verdicts = plan.scenario.promises.iter().map(|it| (*it, verdict.clone())).collect();
        Ok(Self { verdicts, states, logs: ranch.logs(), ..Self::default() })
    }

    /// The verdict on a promise, if the scenario has it.
    fn verdict_mut(&mut self, promise: Promise) -> Option<&mut Verdict> {
        self.verdicts.iter_mut().find(|(it, _)| *it == promise).map(|(_, verdict)| verdict)
    }
}

/// Runs a plan, and reports its progress to `say`.
///
/// # Errors
/// When the harness itself fails: the ranch cannot be started, or does not serve at the end.
pub async fn run(plan: &Plan, say: impl Fn(String)) -> Result<Outcome, HarnessError> {
    if let Some(settings) = &plan.scenario.ageing {
        return Box::pin(ageing::run(settings, plan, layout(plan), say)).await;
    }
    match &plan.scenario.bad_day {
        Some(day) => bad_day::run(day, plan, layout(plan), say).await,
        None => Box::pin(run_under_load(plan, say)).await,
    }
}

async fn run_under_load(plan: &Plan, say: impl Fn(String)) -> Result<Outcome, HarnessError> {
    let mut ranch = launch(plan).await?;
    if plan.scenario.has_fault(FaultKind::Upgrade) {
        ranch.provide_other_binary(plan.other_binary.as_deref())?;
    }
    let workload = prepare_workload(plan, &ranch).await?;
    let (first_tenant, first_key) = workload.tenants[0].clone();
    let running = workload.start();
    running.progress(FIRST_WRITES, RECOVERY_WAIT).await?;
    running.wait_for_flood(RECOVERY_WAIT).await?;
    let lockers = start_lockers(plan, &ranch, &running).await?;
    let folder_clients = start_folder_clients(plan, &ranch).await?;
    let probes = start_probes(plan, &ranch).await?;
    let calm = stay_calm(plan, &ranch, &running).await?;
    let before = Footprint::of(ranch.node_pids());
    let mut turns = Vec::new();
    if let Some(neighbour) = &plan.scenario.neighbour {
        let quiet = (&running, first_tenant.as_str(), first_key.as_str());
        let clients = plan.scenario.workload.clients.into();
        turns = neighbour::run(neighbour, &mut ranch, quiet, clients, plan.duration, &say).await?;
    }
    let (mut faults, recoveries) = disaster::run(plan, &mut ranch, &running, &say).await?;
    let growth = plan.scenario.growth.map(|growth| RunningGrowth::begin(growth, &ranch, plan.seed));
    let rng = Rng::with_seed(plan.seed);
    let mut nemesis = Nemesis::new(ranch, running, rng, first_tenant);
    nemesis.run(plan, &say).await?;
    let failover = nemesis.downtimes.judge(plan.slack);
    let (mut ranch, running, injected) = nemesis.into_parts();
    faults.extend(injected);
    let mut incomplete = None;
    if let Some(growth) = growth {
        incomplete = growth.finish().await.map(|moves| say(format!("{moves} tenants moved"))).err();
    }
    let probe_verdict = probes.map(Probes::finish);
    let locks = match lockers {
        Some(lockers) => Some(lockers.finish().await?),
        None => None,
    };
    let folders = folder_clients.finish().await;
    let (mut history, mut violations) = (running.finish().await?, Vec::new());
    if !recoveries.is_empty() {
        history = recovery::surviving(&history, &recoveries, &mut violations);
    }
    let states = States::compare(&mut ranch, plan.scenario.needs(Need::Disks, plan.world)).await?;
    let after = Footprint::of(ranch.node_pids());
    let (snapshots, backups_detected) = (ranch.snapshots_sent(), ranch.restarted_empty(OLD_BACKUP));
    let calm = calm.map(|calm| calm.judge(sites::elections(&ranch).len(), plan.slack));
    let logs = ranch.logs();
    drop(ranch);
    let mut outcome = judge(plan, history, violations, faults, turns, backups_detected, states);
    (outcome.calm, outcome.logs) = (calm, logs);
    outcome.ineffective.extend(incomplete);
    if let Some(verdict) = outcome.verdict_mut(Promise::R10) {
        *verdict = after.judge(&before, verdict.clone());
    }
    if let Some((verdict, probe_verdict)) = outcome.verdict_mut(Promise::R2).zip(probe_verdict) {
        *verdict = verdict.clone().and(probe_verdict);
    }
    if let Some(verdict) = outcome.verdict_mut(Promise::R3).filter(|_| !folders.is_empty()) {
        *verdict = folders::check::judge(&folders, verdict.clone());
    }
    let outages: Vec<_> = outcome.faults.iter().map(FaultRecord::outage).collect();
    if let Some((verdict, locks)) = outcome.verdict_mut(Promise::R17).zip(locks) {
        *verdict = locks.judge(&outages, plan.slack);
    }
    if let Some(verdict) = outcome.verdict_mut(Promise::R23) {
        *verdict = failover;
    }
    let per_minute = f64::from(plan.scenario.ranch.snapshots_per_minute);
    let least = per_minute * plan.duration.as_secs_f64() / 60.0;
    if (snapshots as f64) < least {
        let few = format!("{snapshots} snapshots were sent, which is less than {least:.1}");
        outcome.ineffective.push(few);
    }
    Ok(outcome)
}

/// Adds the tenants and their ballast.
async fn prepare_workload(plan: &Plan, ranch: &Ranch) -> Result<Workload, HarnessError> {
    let Scenario { workload: load, .. } = &plan.scenario;
    let mut tenants = Vec::new();
    for number in 1..=load.tenants {
        let id = format!("tenant-{number}");
        let quota_mb = load.quota_kb.map_or(1024.0, |kb| f64::from(kb) / 1024.0);
        let rate_per_s = load.tenant_rate_per_s;
        let key = ranch.add_tenant_with(&id, quota_mb, rate_per_s).await?;
        tenants.push((id, key));
    }
    if plan.scenario.ranch.ballast_mib > 0 {
        let key = ranch.add_tenant("ballast").await?;
        store_ballast(ranch, &key, plan.scenario.ranch.ballast_mib).await?;
    }
    let indexed_mib = if load.quota_kb.is_none() { INDEXED_MIB } else { 0 };
    let ballast_bytes = store_ballast(ranch, &tenants[0].1, indexed_mib).await?;
    Ok(Workload {
        routers: routers(plan, ranch)?.into_iter().map(Into::into).collect(),
        tenants,
        admin: Some(ADMIN_KEY.to_owned()),
        clients: load.clients,
        scrolls: load.scrolls,
        circle: load.circle,
        seed: plan.seed,
        mix: if plan.scenario.disasters.is_empty() { load.mix } else { Mix::APPENDS },
        keyed_percent: load.keyed_percent,
        large_bytes: load.large_bytes,
        rate_per_s: load.rate_per_s.map(f64::from),
        open_loop: load.open_loop,
        flood: load.flood,
        watchers: load.watchers,
        ballast_bytes,
        ..Workload::new(ranch.addr(), "", "")
    })
}

/// The routers of the clients: that of each site, or else the stand-alone one.
fn routers(plan: &Plan, ranch: &Ranch) -> Result<Vec<SocketAddr>, HarnessError> {
    if plan.scenario.sites.is_none() {
        return Ok(vec![ranch.addr()]);
    }
    embedded_routers(ranch)
}

fn embedded_routers(ranch: &Ranch) -> Result<Vec<SocketAddr>, HarnessError> {
    ranch.node_ids().into_iter().map(|node| sites::router_of(ranch, node)).collect()
}

async fn stay_calm(
    plan: &Plan,
    ranch: &Ranch,
    running: &RunningWorkload,
) -> Result<Option<CalmPhase>, HarnessError> {
    let Some(sites) = &plan.scenario.sites else { return Ok(None) };
    sites.stay_calm(ranch, running, Rng::with_seed(plan.seed)).await.map(Some)
}

async fn start_folder_clients(plan: &Plan, ranch: &Ranch) -> Result<FolderClients, HarnessError> {
    let count = plan.scenario.workload.folder_clients;
    let key = if count == 0 { String::new() } else { ranch.add_tenant("folders").await? };
    Ok(FolderClients::start(ranch.addr(), &key, count, plan.seed, Size::Large))
}

async fn start_probes(plan: &Plan, ranch: &Ranch) -> Result<Option<Probes>, HarnessError> {
    if !plan.scenario.workload.probes {
        return Ok(None);
    }
    let key = ranch.add_tenant(probes::TENANT).await?;
    Ok(Some(Probes::start(&embedded_routers(ranch)?, &key, plan.seed)))
}

async fn start_lockers(
    plan: &Plan,
    ranch: &Ranch,
    running: &RunningWorkload,
) -> Result<Option<Lockers>, HarnessError> {
    let count = plan.scenario.workload.lockers;
    if count == 0 {
        return Ok(None);
    }
    let key = ranch.add_tenant("locks").await?;
    let (router, began) = (ranch.addr(), running.began());
    Ok(Some(Lockers::start(router, &key, count, plan.seed, began, locks::PAUSE)))
}

async fn launch(plan: &Plan) -> Result<Ranch, HarnessError> {
    if plan.scenario.ranch.released_data {
        return Ranch::launch_released(&plan.binary, &layout(plan), plan.seed).await;
    }
    let mut ranch = Ranch::prepare(&plan.binary, &layout(plan))?;
    if let Some(neighbour) = &plan.scenario.neighbour {
        neighbour.configure(&mut ranch)?;
    }
    if let Some(sites) = &plan.scenario.sites {
        sites.separate(&ranch)?;
    }
    ranch.start_all()?;
    ranch.wait_ready().await?;
    Ok(ranch)
}

/// Stores `mib` MiB for a tenant before the load begins. Returns the usage that they add.
async fn store_ballast(ranch: &Ranch, key: &str, mib: u32) -> Result<u64, HarnessError> {
    let mut client = ranch.client(Some(key));
    let text = bytes::Bytes::from("stone ".repeat((512 << 10) / 6));
    for number in 1..=2 * mib {
        let at = format!("1.1.1/1.1.1/1.{}.{}", number / 90 + 1, number % 90 + 1);
        let answer = client.write("ballast", &at, text.clone()).await;
        let status = answer.map_err(|error| error.to_string()).map(|answer| answer.status);
        if !matches!(status, Ok(200..=299)) {
            let reason = format!("ballast was not stored: {status:?}");
            return Err(HarnessError::Scenario { name: "ballast_mib".to_owned(), reason });
        }
    }
    Ok(u64::from(2 * mib) * (text.len() as u64 + SCROLL_COST))
}

fn layout(plan: &Plan) -> Layout {
    let Plan { scenario, world, seed, .. } = plan;
    let RanchShape { nodes, shards, replicas, disk_mib, .. } = scenario.ranch;
    let RanchShape { flush_interval_ms, log_keep_entries, verify_interval_s, .. } = scenario.ranch;
    let has_sites = scenario.sites.is_some();
    Layout {
        nodes,
        embedded: has_sites
            || scenario.workload.probes
            || scenario.promises.contains(&Promise::R23),
        zones: if has_sites { nodes } else { scenario.ranch.zones },
        spare: scenario.ranch.spare,
        replace_dead_after_s: scenario.ranch.replace_dead_after_s,
        shards,
        replicas,
        flush_interval_ms,
        log_keep_entries,
        verify_interval_s,
        snapshot_rate_mb_s: scenario.ranch.snapshot_rate_mb_s,
        world: *world,
        disk_mib,
        tls: scenario.ranch.tls,
        host_names: scenario.faults.iter().any(|fault| fault.kind.needs_names()),
        clocks: scenario.needs(Need::Clocks, *world),
        detour_seed: (has_sites || scenario.needs(Need::Detour, *world)).then_some(*seed),
        relayed: scenario.has_fault(FaultKind::Backlogs),
        election_ms: scenario.ranch.election_ms,
        ..Layout::default()
    }
}

fn judge(
    plan: &Plan,
    history: Vec<Operation>,
    mut violations: Vec<Violation>,
    faults: Vec<FaultRecord>,
    turns: Vec<Turn>,
    backups_detected: usize,
    states: States,
) -> Outcome {
    violations.extend(check(&history).err().unwrap_or_default());
    let sampling = Sampling { seed: plan.seed, ..Sampling::default() };
    let searched = search(&history, sampling);
    let sample = searched.as_ref().copied().unwrap_or_default();
    violations.extend(searched.err().unwrap_or_default());
    let evidence = Evidence {
        scenario: &plan.scenario,
        history: &history,
        violations: &violations,
        faults: &faults,
        turns: &turns,
        backups_detected,
        states: &states,
        slack: plan.slack,
    };
    let verdicts = evidence.verdicts();
    let recovery = evidence.recovery_times().into_iter().collect();
    let ineffective = evidence.ineffective();
    let unsupported = plan.scenario.unsupported(plan.world);
    Outcome {
        history,
        faults,
        turns,
        verdicts,
        sample,
        recovery,
        states,
        ineffective,
        unsupported,
        ..Outcome::default()
    }
}
