//! Destroys a majority of the nodes under load, and recovers as an operator would.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use fastrand::Rng;
use ranch_api::admin::RecoverResponse;
use serde::Deserialize;
use serde_json::Value;

use crate::check::recovery::Recovery;
use crate::cluster::Cluster;
use crate::error::HarnessError;
use crate::fault::{FaultKind, Target};
use crate::nemesis::{RECOVERY_WAIT, is_healthy};
use crate::ranch::Ranch;
use crate::run::Plan;
use crate::token;
use crate::verdict::FaultRecord;
use crate::workload::RunningWorkload;

/// Maximum number of acknowledged writes between two steps of a disaster.
const WRITES_MAX: u64 = 40;

/// The circumstances in which a majority is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Disaster {
    /// Whether the nodes that will be lost first acknowledge writes that the survivors do not have.
    pub lagging: bool,
    /// Whether shards are moving to a new node, which is among the survivors.
    pub moving: bool,
}

/// Causes each disaster of the scenario, and repeats them while there are time and spare machines.
pub(crate) async fn run(
    plan: &Plan,
    ranch: &mut Ranch,
    load: &RunningWorkload,
    say: impl Fn(String),
) -> Result<(Vec<FaultRecord>, Vec<Recovery>), HarnessError> {
    let (shape, disasters) = (&plan.scenario.ranch, &plan.scenario.disasters);
    let majority = shape.nodes / 2 + 1;
    let rounds = disasters.iter().cycle().take((shape.spare / majority) as usize);
    let mut site = Site { plan, ranch, load, rng: Rng::with_seed(plan.seed) };
    let (began, mut faults, mut recoveries) = (Instant::now(), Vec::new(), Vec::new());
    for (episode, disaster) in rounds.enumerate() {
        if episode >= disasters.len() && began.elapsed() >= plan.duration {
            break;
        }
        let (lost, recovery) = site.strike(*disaster, majority as usize).await?;
        let healed_us = load.elapsed_us();
        site.rebuild(&lost).await?;
        say(format!("lost the nodes {lost:?} and recovered: {disaster:?}"));
        faults.push(FaultRecord {
            kind: FaultKind::LostDisk,
            target: Target::Majority,
            nodes: lost,
            began_us: recovery.cut_off_us,
            healed_us,
            calm_us: healed_us,
            episode,
            effects: None,
            reported_ready: false,
            recovered_us: Some(load.elapsed_us()),
        });
        recoveries.push(recovery);
    }
    Ok((faults, recoveries))
}

struct Site<'a> {
    plan: &'a Plan,
    ranch: &'a mut Ranch,
    load: &'a RunningWorkload,
    rng: Rng,
}

impl Site<'_> {
    /// Destroys `count` nodes and recovers the ranch. Returns the ids of these nodes.
    async fn strike(
        &mut self,
        disaster: Disaster,
        count: usize,
    ) -> Result<(Vec<u32>, Recovery), HarnessError> {
        self.wait_until_settled().await?;
        self.wait_for_writes().await?;
        let mut lost = self.ranch.node_ids();
        self.rng.shuffle(&mut lost);
        let mut survivors = lost.split_off(count);
        if disaster.moving {
            let new = self.join()?;
            survivors.push(new);
            let is_moving = |cluster: &Cluster| {
                cluster.moves.is_some() && cluster.nodes.iter().any(|node| node.id == new)
            };
            self.ranch.wait_cluster("a move of a shard", RECOVERY_WAIT, is_moving).await?;
            self.wait_for_writes().await?;
        }
        self.ranch.pause_nodes(&survivors)?;
        let cut_off_us = self.load.elapsed_us();
        if disaster.lagging {
            self.wait_for_writes().await?;
        }
        self.ranch.kill_all_nodes()?;

        let logged = self.tokens_of(&survivors)?;
        let lost_since_us = self.recover(survivors[0], &lost)?;
        let restarted_us = self.load.elapsed_us();
        self.ranch.start_nodes(&survivors)?;
        self.ranch.wait_ready().await?;
        Ok((lost, Recovery { cut_off_us, restarted_us, logged, lost_since_us }))
    }

    /// Lets the lost nodes return with their data, then replaces them.
    async fn rebuild(&mut self, lost: &[u32]) -> Result<(), HarnessError> {
        self.wait_for_writes().await?;
        self.ranch.return_lost_nodes(lost).await?;
        while self.ranch.node_ids().len() < self.plan.scenario.ranch.nodes as usize {
            self.join()?;
        }
        self.wait_until_settled().await
    }

    /// Runs `ranch recover`. Returns since when each tenant may have lost writes.
    fn recover(&self, on: u32, lost: &[u32]) -> Result<BTreeMap<String, u64>, HarnessError> {
        let lost = lost.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let printed = self.command(on, &["recover", "--lost", &lost, "--yes", "--json"])?;
        let plan: RecoverResponse = parse(&printed)?;
        let elapsed_us = self.load.elapsed_us();
        let now_us = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        let began_us = now_us as u64 - elapsed_us;
        let tenants = plan.shards.into_iter().flat_map(|shard| {
            let since_us = (shard.lost_since_ms.unwrap_or(0) * 1_000).saturating_sub(began_us);
            shard.tenants.into_iter().map(move |tenant| (tenant, since_us))
        });
        Ok(tenants.collect())
    }

    /// The tokens in the logs and rows of stopped nodes.
    fn tokens_of(&self, nodes: &[u32]) -> Result<BTreeSet<String>, HarnessError> {
        let mut tokens = BTreeSet::new();
        for &node in nodes {
            for part in ["log", "rows"] {
                for line in self.command(node, &["debug", part, "--texts"])?.lines() {
                    collect_tokens(&parse(line)?, &mut tokens);
                }
            }
        }
        if tokens.is_empty() {
            let reason = "it shows no text on any survivor".to_owned();
            return Err(HarnessError::Tool { tool: "ranch debug".to_owned(), reason });
        }
        Ok(tokens)
    }

    fn command(&self, node: u32, args: &[&str]) -> Result<String, HarnessError> {
        self.ranch.command(&[args, &["--name", &node.to_string()]].concat())
    }

    fn join(&mut self) -> Result<u32, HarnessError> {
        let missing = || HarnessError::NotRunning { name: "a spare machine".to_owned() };
        let id = self.ranch.next_spare().ok_or_else(missing)?;
        self.ranch.join(id)?;
        Ok(id)
    }

    async fn wait_for_writes(&mut self) -> Result<(), HarnessError> {
        self.load.progress(self.rng.u64(WRITES_MAX / 4..WRITES_MAX), RECOVERY_WAIT).await
    }

    async fn wait_until_settled(&self) -> Result<(), HarnessError> {
        let (members, replicas) = (self.ranch.node_ids(), self.plan.scenario.ranch.replicas);
        let is_settled = |cluster: &Cluster| {
            cluster.is_settled_on(&members, replicas as usize) && is_healthy(cluster)
        };
        self.ranch.wait_cluster("all replicas", RECOVERY_WAIT, is_settled).await.map(drop)
    }
}

pub(crate) fn parse<T: serde::de::DeserializeOwned>(printed: &str) -> Result<T, HarnessError> {
    let parsed = serde_json::from_str(printed);
    parsed.map_err(|error| HarnessError::io("parsing the output of ranch")(error.into()))
}

fn collect_tokens(value: &Value, tokens: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            let text = fields.get("text").and_then(Value::as_str);
            tokens.extend(text.into_iter().flat_map(token::tokens));
            fields.values().for_each(|field| collect_tokens(field, tokens));
        }
        Value::Array(values) => values.iter().for_each(|value| collect_tokens(value, tokens)),
        _ => {}
    }
}
