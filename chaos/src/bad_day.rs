//! A bad day: outages, false alarms and real losses in a seeded order, while backups are taken and
//! pruned. The [`ledger`] checks that the tools for disasters make no loss larger (R19).

mod ledger;
mod operator;

use std::time::{Duration, Instant};

use fastrand::Rng;
use serde::Deserialize;

use self::operator::Operator;
use crate::error::HarnessError;
use crate::layout::Layout;
use crate::ranch::Ranch;
use crate::run::{Outcome, Plan};

/// Time for which a survivor runs alone after a cancellation: longer than a plan needs to take
/// effect.
const ALONE: Duration = Duration::from_secs(5);
/// Runs of the backup timer after a loss: enough to prune all earlier backups.
const BACKUPS_AFTER_A_LOSS: usize = 2;

/// The settings of a bad day, in a cluster of three nodes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BadDay {
    /// The numbers of replicas from which the seed chooses.
    pub replicas: Vec<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Episode {
    /// One node fails and returns.
    Outage,
    /// A recovery is prepared, but the other nodes return and serve.
    MajorityReturns,
    /// As before, but they are down again when the survivor starts.
    MajorityReturnsAndFails,
    /// A recovery is prepared and cancelled.
    Cancellation,
    /// One node is lost for good.
    LostNode,
    /// Two nodes are lost for good.
    LostMajority,
}

const FALSE_ALARMS: [Episode; 3] =
    [Episode::MajorityReturns, Episode::MajorityReturnsAndFails, Episode::Cancellation];
const LOSSES: [Episode; 2] = [Episode::LostNode, Episode::LostMajority];

/// Runs rounds of episodes until the time or the spare machines are used up; at least one round.
pub(crate) async fn run(
    day: &BadDay,
    plan: &Plan,
    layout: Layout,
    say: impl Fn(String),
) -> Result<Outcome, HarnessError> {
    let mut rng = Rng::with_seed(plan.seed);
    let replicas = rng.choice(&day.replicas).copied().unwrap_or(layout.replicas);
    say(format!("replicas of each shard: {replicas}"));
    let ranch = Ranch::launch(&plan.binary, &Layout { replicas, ..layout }).await?;
    let operator = Operator::new(ranch, plan.scenario.workload.tenants, replicas).await?;
    let mut day = Day { operator, rng };
    let story = day.live(plan, say).await.map(|()| day.operator.ledger.summary());
    Outcome::of_story(plan, &mut day.operator.ranch, story).await
}

struct Day {
    operator: Operator,
    rng: Rng,
}

impl Day {
    async fn live(&mut self, plan: &Plan, say: impl Fn(String)) -> Result<(), HarnessError> {
        self.operator.settle().await?;
        self.operator.write(&[]).await?;
        self.operator.back_up()?;
        let began = Instant::now();
        // A round needs at most four spare machines.
        for _ in 0..(plan.scenario.ranch.spare / 4).max(1) {
            for episode in self.round() {
                say(format!("{:>7.1} s  {episode:?}", began.elapsed().as_secs_f64()));
                self.play(episode).await?;
                self.operator.settle().await?;
                self.check().await?;
            }
            if began.elapsed() >= plan.duration {
                break;
            }
        }
        // This shows that the backups have what the cluster lacks.
        for tenant in self.operator.ledger.marked().clone() {
            self.operator.restore(&tenant)?;
        }
        self.check().await
    }

    /// A false alarm, a lost majority and any third episode, in any order.
    fn round(&mut self) -> Vec<Episode> {
        let any = [&FALSE_ALARMS[..], &LOSSES, &[Episode::Outage, Episode::LostNode]].concat();
        let mut round = vec![Episode::LostMajority];
        round.extend(self.rng.choice(FALSE_ALARMS));
        round.extend(self.rng.choice(any));
        self.rng.shuffle(&mut round);
        round
    }

    async fn check(&self) -> Result<(), HarnessError> {
        let (present, marked) = (self.operator.present().await?, self.operator.marked()?);
        let checked = self.operator.ledger.check(&present, &marked);
        checked.map_err(|reason| HarnessError::Tool { tool: "the checker".to_owned(), reason })
    }

    async fn play(&mut self, episode: Episode) -> Result<(), HarnessError> {
        let mut others = self.operator.ranch.node_ids();
        self.rng.shuffle(&mut others);
        let one = others.remove(0);
        let is_backed_up = self.rng.bool();
        // The node that fails first misses writes, which a backup may or may not get.
        self.operator.write(&[]).await?;
        if is_backed_up {
            self.operator.back_up()?;
        }
        self.operator.ranch.kill_nodes(&[one])?;
        self.operator.write(&[one]).await?;
        if self.rng.bool() {
            self.operator.try_to_back_up();
        }
        match episode {
            Episode::Outage => self.operator.ranch.start_nodes(&[one]),
            Episode::LostNode => match self.operator.recover(one).await? {
                Some(tenants) => self.after_a_loss(&tenants, &[one]).await,
                None => self.operator.ranch.start_nodes(&[one]),
            },
            Episode::LostMajority => {
                let tenants = self.prepare(one, &others)?;
                self.operator.ranch.start_nodes(&[one])?;
                self.operator.wait_for_decision(one).await?;
                self.operator.ranch.wait_ready().await?;
                self.after_a_loss(&tenants, &others).await
            }
            Episode::Cancellation => {
                self.prepare(one, &others)?;
                self.operator.cancel(one)?;
                self.operator.ranch.start_nodes(&[one])?;
                tokio::time::sleep(ALONE).await;
                self.operator.ranch.start_nodes(&others)
            }
            Episode::MajorityReturns | Episode::MajorityReturnsAndFails => {
                self.prepare(one, &others)?;
                self.operator.ranch.start_nodes(&others)?;
                self.operator.serve_without(one).await?;
                let failing =
                    if episode == Episode::MajorityReturns { &[][..] } else { &others[..] };
                self.operator.ranch.kill_nodes(failing)?;
                self.operator.ranch.start_nodes(&[one])?;
                self.operator.wait_for_decision(one).await?;
                self.operator.ranch.start_nodes(failing)
            }
        }
    }

    /// Kills the other nodes, and confirms a recovery on the survivor: once, twice, or again after
    /// a cancellation. Returns the tenants that the plan names.
    fn prepare(&mut self, survivor: u32, others: &[u32]) -> Result<Vec<String>, HarnessError> {
        self.operator.ranch.kill_nodes(others)?;
        if self.rng.bool() {
            self.operator.prepare(survivor)?;
            if self.rng.bool() {
                self.operator.cancel(survivor)?;
            }
        }
        self.operator.prepare(survivor)
    }

    /// Lets the backup timer run, replaces the lost nodes, and restores some of the tenants.
    async fn after_a_loss(&mut self, tenants: &[String], lost: &[u32]) -> Result<(), HarnessError> {
        let operator = &mut self.operator;
        let present = operator.present().await?;
        operator.ledger.recovered(tenants, &present);
        operator.ranch.return_lost_nodes(lost).await?;
        for _ in lost {
            let missing = || HarnessError::NotRunning { name: "a spare machine".to_owned() };
            let spare = operator.ranch.next_spare().ok_or_else(missing)?;
            operator.ranch.join(spare)?;
        }
        operator.settle().await?;
        for _ in 0..BACKUPS_AFTER_A_LOSS {
            operator.write(&[]).await?;
            operator.back_up()?;
        }
        self.check().await?;
        for tenant in self.operator.ledger.marked().clone() {
            match self.rng.u8(..4) {
                0 => self.operator.accept_loss(&tenant)?,
                1 => self.operator.restore(&tenant)?,
                _ => {}
            }
        }
        Ok(())
    }
}
