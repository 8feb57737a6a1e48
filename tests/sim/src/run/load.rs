//! Runs the clients of `ranch-chaos`, and gives what they record to its checkers.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use ranch_chaos::check::QUOTA_EXCEEDED;
use ranch_chaos::check::search::{Sampling, search};
use ranch_chaos::folders::{self, FolderClients, Size};
use ranch_chaos::history::{Operation, Outcome};
use ranch_chaos::locks::Lockers;
use ranch_chaos::probes::{self, Probes};
use ranch_chaos::verdict::Verdict;
use ranch_chaos::workload::RunningWorkload;
use ranch_chaos::{Client, Workload, check};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::admin;
use super::commits::Commits;
use super::failure::Failure;
use super::fault::Fault;
use super::files::{self, FileClients};
use super::plan::{AMPLE_QUOTA_KB, Files, Plan, pick};
use super::rare_paths::{self, Counts};
use super::sites::Sites;
use super::team::Team;
use super::users::{self, Users};
use crate::cluster::{ADMIN_KEY, Cluster};

/// Number of clients that share scrolls. The search for an order takes at most five.
const CIRCLE: u32 = 4;
/// Maximum size of a text in an import, in bytes. Texts over 4 KiB have rows of their own.
const LARGE_BYTES: u64 = 6 << 10;
const LOCKER_PAUSE: Duration = Duration::from_millis(300);
/// Time in which all routers learn of new keys, apart from round trips between sites.
const KEY_DELAY: Duration = Duration::from_millis(100);
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
const TOO_MANY_REQUESTS: u16 = 429;
/// Maximum number of violations in a failure.
const SHOWN_MAX: usize = 3;

pub struct Load {
    workload: RunningWorkload,
    scoped_watcher: Option<JoinHandle<String>>,
    lockers: Option<Lockers>,
    folder_clients: Option<FolderClients>,
    team: Option<Team>,
    file_clients: Option<FileClients>,
    probes: Option<Probes>,
    users: Option<Users>,
    commits: Option<Commits>,
}

impl Load {
    /// Adds the tenants, and starts their clients.
    pub async fn start(cluster: &Cluster, plan: &Plan, rng: &mut Rng) -> Result<Self, Failure> {
        let routers: Vec<_> = plan.load.routers.iter().map(|host| host.http_addr()).collect();
        let (load, seed) = (&plan.load, rng.u64(..));
        let mut tenants = Vec::new();
        for id in (1..=load.tenants).map(|number| format!("tenant-{number}")) {
            let key = admin::add_tenant(&id, load.quota_kb).await?;
            tenants.push((id, key));
        }
        // The locks must not notice the operations of a team in their tenant.
        let team_key = key_if_used("team", load.has_team || load.lockers > 0).await?;
        let folders_key = key_if_used("folders", load.folder_clients > 0).await?;
        let files_key = key_if_used(files::TENANT, load.files != Files::None).await?;
        let probes_key = key_if_used(probes::TENANT, !load.probed_routers.is_empty()).await?;
        let users_key = key_if_used(users::TENANT, plan.users.is_some()).await?;
        let managed_key = key_if_used(users::MANAGED_TENANT, plan.users.is_some()).await?;
        let mut scoped_key = None;
        if load.has_scoped_watcher {
            scoped_key = Some(admin::add_scoped_key(&tenants[0].0, "unused").await?);
        }
        sleep(KEY_DELAY + 2 * plan.sites.as_ref().map_or(Duration::ZERO, Sites::round_trip_max))
            .await;
        // The first tenant's other watcher uses the same router.
        let scoped_watcher = scoped_key
            .map(|key| tokio::spawn(watch_empty_scope(Client::new(routers[0], Some(&key)))));
        let router = pick(rng, &routers);
        let workload = Workload {
            routers: routers.iter().map(|addr| (*addr).into()).collect(),
            tenants,
            admin: Some(ADMIN_KEY.to_owned()),
            clients: load.clients,
            scrolls: load.scrolls,
            circle: CIRCLE,
            seed,
            mix: load.mix,
            keyed_percent: load.keyed_percent,
            large_bytes: LARGE_BYTES,
            rate_per_s: Some(load.rate_per_s.into()),
            watchers: load.tenants,
            watch_events_max: load.watch_events_max,
            relist_percent: load.relist_percent,
            lowered_limits: plan.limits.clone(),
            ..Workload::new(router, "", "")
        }
        .start();
        let began = workload.began();
        let lockers = team_key
            .as_ref()
            .filter(|_| load.lockers > 0)
            .map(|key| Lockers::start(router, key, load.lockers, seed, began, LOCKER_PAUSE));
        let folder_clients = folders_key
            .map(|key| FolderClients::start(router, &key, load.folder_clients, seed, Size::Small));
        let team = team_key.filter(|_| load.has_team).map(|key| Team::start(plan, &key, rng));
        let file_clients = files_key.map(|key| FileClients::start(plan, &key, rng));
        let addresses: Vec<_> = load.probed_routers.iter().map(|host| host.http_addr()).collect();
        let probes = probes_key.map(|key| Probes::start(&addresses, &key, seed));
        let (mut users, mut commits) = (None, None);
        if let (Some(of_users), Some(key), Some(managed)) = (&plan.users, &users_key, &managed_key)
        {
            let deadline = plan.request_deadline();
            users = Some(Users::start(cluster, of_users, deadline, [key, managed], rng)?);
            commits = of_users.has_lone_faults.then(|| Commits::start(&of_users.routers, key));
        }
        Ok(Self {
            workload,
            scoped_watcher,
            lockers,
            folder_clients,
            team,
            file_clients,
            probes,
            users,
            commits,
        })
    }

    pub fn users(&self) -> Option<&Users> {
        self.users.as_ref()
    }

    /// Present if the users' shard must commit during all faults.
    pub fn commits(&self) -> Option<&Commits> {
        self.commits.as_ref()
    }

    /// The time on the clock of the history.
    pub fn elapsed(&self) -> Duration {
        self.workload.began().elapsed()
    }

    pub fn has_served_all_since(&self, since: Duration) -> bool {
        self.workload.has_served_all_since(since.as_micros() as u64)
    }

    /// Stops the clients, and checks what they have recorded. `outages` are the times from the
    /// first fault of each episode until its recovery.
    pub async fn finish(
        self,
        cluster: &Cluster,
        plan: &Plan,
        outages: &[Range<Duration>],
        counts: &Counts,
    ) -> Result<(), Failure> {
        let probe_verdict = self.probes.map(Probes::finish);
        let mut history = self.workload.finish().await?;
        if plan.has(Fault::FullDisk) {
            excuse_full_disks(&mut history, outages);
        }
        for operation in &history {
            cluster.trace(format_args!("{operation:?}"));
        }
        counts.add_history(&history);
        let mut found = check(&history).err().unwrap_or_default();
        if found.is_empty() {
            found = search(&history, Sampling::default()).err().unwrap_or_default();
        }
        let mut violations: Vec<_> = found.iter().map(ToString::to_string).collect();
        if let Some(verdict) = probe_verdict {
            counts.add(rare_paths::PROBED, matches!(verdict, Verdict::Kept(_)).into());
            violations.extend(broken("R2", verdict));
        }
        if let Some(watcher) = self.scoped_watcher {
            watcher.abort();
            if let Ok(change) = watcher.await {
                violations.push(format!("R4: a watcher received {change} from outside its scope"));
            }
        }
        if let Some(lockers) = self.lockers {
            let locks = lockers.finish().await?;
            cluster.trace(format_args!("{locks:?}"));
            counts.add_locks(&locks);
            violations.extend(broken("R17", locks.judge(outages, 1.0)));
        }
        if let Some(clients) = self.folder_clients {
            let folders = clients.finish().await;
            cluster.trace(format_args!("{folders:?}"));
            counts.add_folders(&folders);
            let verdict = folders::check::judge(&folders, Verdict::Kept(String::new()));
            violations.extend(broken("R3", verdict));
        }
        if let Some(team) = self.team {
            violations.extend(team.finish(cluster, counts).await.err().map(|it| it.to_string()));
        }
        if let Some(clients) = self.file_clients {
            violations.extend(clients.finish(counts).await.err().map(|it| it.to_string()));
        }
        if let Some(users) = self.users {
            violations.extend(users.finish().await.iter().map(ToString::to_string));
        }
        violations.truncate(SHOWN_MAX);
        if violations.is_empty() { Ok(()) } else { Err(Failure::Violations { violations }) }
    }
}

/// A history does not tell a full disk from a full quota. So writes that got 507 during faults only
/// count as rejected, and not as a statement about the quota.
fn excuse_full_disks(history: &mut [Operation], outages: &[Range<Duration>]) {
    for operation in history {
        let sent = Duration::from_micros(operation.invoked_us);
        let answered = operation.returned_us.map_or(Duration::MAX, Duration::from_micros);
        if operation.outcome == (Outcome::Refused { status: QUOTA_EXCEEDED })
            && outages.iter().any(|outage| sent <= outage.end && outage.start <= answered)
        {
            operation.outcome = Outcome::Refused { status: TOO_MANY_REQUESTS };
        }
    }
}

/// Watches with a key whose scope has no scrolls. Returns only if it receives a change.
async fn watch_empty_scope(client: Client) -> String {
    loop {
        if let Ok(mut stream) = client.events("/api/v2/watch?from=0", &[]).await {
            while let Ok(Some(event)) = stream.next().await {
                if event.name == "change" {
                    return event.data;
                }
            }
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// Adds a tenant if it has clients, and returns its key.
async fn key_if_used(tenant: &str, is_used: bool) -> Result<Option<String>, Failure> {
    Ok(if is_used { Some(admin::add_tenant(tenant, AMPLE_QUOTA_KB).await?) } else { None })
}

/// The violations of a verdict. One run need not test a promise; a campaign must.
pub fn broken(promise: &str, verdict: Verdict) -> Vec<String> {
    let Verdict::Broken(violations) = verdict else { return Vec::new() };
    violations.iter().map(|violation| format!("{promise}: {violation}")).collect()
}
