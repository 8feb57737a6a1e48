//! The real machines of a deployment, which it reaches over SSH.
//!
//! Administrative commands run on a machine. So the operator's computer needs neither an admin key
//! nor a route to a router.

use std::cell::Cell;
use std::fmt::Write as _;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ranch_api::admin::{Cluster, Node, NodeResponse};
use ranch_cli::error::CliError;
use ranch_cli::restart::{Admin, Rolling};
use ranch_cli::{output, prompt};
use ranch_config::NodeConfig;
use ranch_machines::ssh::{Ssh, SshError};
use ranch_terminal::{notice, text};

use super::DeployError;
use super::health::give_up_hung_nodes;
use super::plan::Wanted;
use super::plan::endpoint::Endpoint;
use super::sequence::{Machines, Step, for_all};
use super::survey::{Facts, Machine, Survey, has_leader, parse_status, target};
use crate::server::upgrade::binary::Binary;
use crate::server::upgrade::remote::{Remote, STEP_TIMEOUT, without_pid};
use crate::server::upgrade::rollout::{Rollout, Verdict};

/// Maximum time for the first login, in which ssh may ask about the host's key.
const GREETING_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time for an administrative command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(75);
/// Maximum time to stop a machine's services.
const DISABLE_TIMEOUT: Duration = Duration::from_mins(2);

macro_rules! units {
    ($($path:literal: $file:literal,)+) => {
        [$(($path, include_str!(concat!("../../../deploy/", $file)))),+]
    };
}

/// The files that `scripts/install` also installs, by their paths below the prefix.
const UNITS: &[(&str, &str)] = &units! {
    "lib/systemd/system/ranch-node.service": "ranch-node.service",
    "lib/systemd/system/ranch-router.service": "ranch-router.service",
    "lib/systemd/system/ranch-backup.service": "ranch-backup.service",
    "lib/systemd/system/ranch-backup.timer": "ranch-backup.timer",
    "lib/systemd/system/ranch-backup-due.service": "ranch-backup-due.service",
    "lib/systemd/system/ranch-backup-due.timer": "ranch-backup-due.timer",
    "lib/sysusers.d/ranch.conf": "ranch.sysusers.conf",
    "lib/tmpfiles.d/ranch.conf": "ranch.tmpfiles.conf",
};

/// What a command brings to each machine.
#[derive(Clone, Copy)]
pub struct Supplies<'a> {
    pub wanted: &'a Wanted,
    /// The file that the machines get.
    pub text: &'a str,
    pub binary: &'a Binary,
    /// The output of `cksum` for the binary.
    pub checksum: &'a str,
    /// The owner of its leases; empty in a dry run, which takes none.
    pub owner: &'a str,
    pub wait_s: u64,
}

pub struct Fleet<'a> {
    supplies: Supplies<'a>,
    /// The nodes that are not skipped.
    pub nodes: Vec<&'a NodeConfig>,
    pub ssh: Ssh,
    pub remote: Remote<'a>,
    /// The index of the machine that runs the next administrative command.
    asked: Cell<usize>,
}

impl<'a> Fleet<'a> {
    pub fn new(supplies: Supplies<'a>, ssh: Ssh) -> Self {
        let (file, owner) = (text::quoted(supplies.text), text::quoted(supplies.owner));
        let mut script =
            format!("OWNER={owner}\nconfig() {{ printf %s {file}; }}\neach_unit() {{\n");
        for (path, text) in UNITS {
            let _ = writeln!(script, "$1 {path} {}", text::quoted(text));
        }
        script += concat!("}\n", include_str!("deploy.sh"));
        let remote =
            Remote::new(ssh.clone(), supplies.binary, supplies.wait_s).with_deployment(script);
        Self {
            supplies,
            nodes: supplies.wanted.nodes().collect(),
            ssh,
            remote,
            asked: Cell::new(0),
        }
    }

    /// Logs in to a machine without retries, because its address may be wrong.
    pub async fn greet(&self, node: &Node) -> Result<Facts, SshError> {
        let printed = self.remote.step_once(node, "deploy_greet", &[], GREETING_TIMEOUT).await?;
        Ok(Facts::parse(&printed))
    }

    /// The variables with which a step finds a node's files.
    fn places(&self, node: &'a NodeConfig) -> [(&'static str, &'a str); 2] {
        // The paths come from a TOML file, so they are text.
        let identity_dir = self.supplies.wanted.config.tls.identity_dir.as_deref();
        [
            ("DATA_DIR", node.data_dir.to_str().unwrap_or_default()),
            ("IDENTITY_DIR", identity_dir.and_then(|it| it.to_str()).unwrap_or_default()),
        ]
    }

    async fn run(
        &self,
        node: &NodeConfig,
        step: &str,
        variables: &[(&str, &str)],
    ) -> Result<Facts, CliError> {
        let all = [variables, &self.places(node)].concat();
        Ok(Facts::parse(&self.remote.step(&target(node), step, &all, STEP_TIMEOUT).await?))
    }

    async fn stage(&self, machine: &Machine) -> Result<(), CliError> {
        let node = machine.target();
        self.remote.step(&node, "prepare", &[], STEP_TIMEOUT).await?;
        if !machine.facts.has("has_binary") {
            self.remote.upload(&node).await?;
        }
        let units = [("NODE_UNIT", "ranch-node"), ("UNITS", machine.units())];
        let variables = [units, self.places(&machine.node)].concat();
        let facts = Facts::parse(&self.remote.inspect(&node, "deploy_inspect", &variables).await?);
        for finding in facts.get("findings").lines().filter(|line| !line.is_empty()) {
            notice(&format!("{}: {finding}", node.name));
        }
        Ok(())
    }

    /// Runs a step that prints the facts `output` and `errors`. Without output, it has failed.
    async fn output_of(
        &self,
        node: &NodeConfig,
        step: &str,
        variables: &[(&str, &str)],
    ) -> Result<String, CliError> {
        let (all, node) = ([variables, &self.places(node)].concat(), target(node));
        let facts = Facts::parse(&self.remote.step_once(&node, step, &all, COMMAND_TIMEOUT).await?);
        if facts.get("output").is_empty() {
            // Notices about retries precede the error.
            let last = facts.get("errors").rsplit("\nranch: ").next().unwrap_or_default();
            let reason = last.trim_start_matches("ranch: ").to_owned();
            return Err(DeployError::Refused { name: node.name, reason }.into());
        }
        Ok(facts.get("output").to_owned())
    }

    /// Runs `ranch` on one machine, and returns its output unless that is empty.
    pub async fn ask_at(
        &self,
        node: &NodeConfig,
        command: &str,
        argument: &str,
    ) -> Result<String, CliError> {
        self.output_of(node, "deploy_ask", &[("COMMAND", command), ("ARGUMENT", argument)]).await
    }

    /// Runs `ranch` on the first machine where it gives a usable result. Any may be restarting.
    async fn ask_any<T>(
        &self,
        command: &str,
        argument: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, CliError> {
        let mut first_error = None;
        for _ in &self.nodes {
            let node = self.nodes[self.asked.get()];
            match self.ask_at(node, command, argument).await.map(|it| parse(&it)) {
                Ok(Some(result)) => return Ok(result),
                Ok(None) => {}
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.asked.set((self.asked.get() + 1) % self.nodes.len());
        }
        Err(first_error.unwrap_or_else(|| DeployError::NoLeader.into()))
    }

    /// Sends a request about the backup schedules or the webhook.
    pub async fn ask_declared(&self, node: &NodeConfig, request: &str) -> Result<String, CliError> {
        let (node, variables) = (target(node), [("REQUEST", request)]);
        Ok(self.remote.step_once(&node, "deploy_declared", &variables, COMMAND_TIMEOUT).await?)
    }
}

impl Machines for Fleet<'_> {
    async fn survey(&self) -> Result<Survey, CliError> {
        let variables = [("CHECKSUM", self.supplies.checksum)];
        let machines = for_all(&self.nodes, async |node| {
            Ok(Machine::new((*node).clone(), self.run(node, "deploy_survey", &variables).await?))
        });
        let mut survey = Survey { machines: machines.await?, ..Survey::default() };
        for status in survey.machines.iter_mut().filter_map(|it| it.status.as_mut()) {
            give_up_hung_nodes(status, self.supplies.wanted);
        }
        let led = survey.machines.iter().filter(|it| it.status.as_ref().is_some_and(has_leader));
        let led: Vec<_> = led.map(|it| &it.node).collect();
        if let Some(node) = led.first() {
            // Without the sizes, the cluster's own check still protects the disks.
            let sizes = self.ask_at(node, "cluster plan --json", "").await;
            survey.sizes = sizes.ok().and_then(|json| serde_json::from_str(&json).ok());
            let ask = async |node: &NodeConfig, it: &str| self.ask_declared(node, it).await;
            survey.declared = self.supplies.wanted.declared.survey(&led, &ask).await;
        }
        Ok(survey)
    }

    async fn step(&self, machine: &Machine, step: Step<'_>) -> Result<(), CliError> {
        let (name, variable) = match step {
            Step::Stage => return self.stage(machine).await,
            Step::CleanUp => {
                self.remote.clean_up(&machine.target()).await;
                return Ok(());
            }
            Step::Start { secret } => ("deploy_start", Some(("JOIN_SECRET", secret))),
            Step::RepairRouter => ("deploy_repair_router", None),
            Step::GoBack => ("deploy_go_back", None),
            Step::Rewrite(text) => ("deploy_rewrite", text.map(|it| ("TEXT", it))),
            Step::ForgetSecret => ("deploy_forget_secret", None),
            Step::ReleaseDrain => ("deploy_release_drain", None),
        };
        let variables: Vec<_> = variable.into_iter().chain([("UNITS", machine.units())]).collect();
        self.run(&machine.node, name, &variables).await.map(drop)
    }

    async fn status(&self, at: Option<&Machine>) -> Result<Cluster, CliError> {
        let Some(machine) = at else { return self.ask_status(false).await };
        let status = parse_status(&self.ask_at(&machine.node, "status --json", "").await?);
        Ok(status.filter(has_leader).ok_or(DeployError::NoLeader)?)
    }

    async fn ask(&self, command: &str, argument: &str) -> Result<String, CliError> {
        self.ask_any(command, argument, |it| Some(it.to_owned())).await
    }

    async fn probe(&self, from: &Machine, at: &Endpoint) -> Result<(), CliError> {
        let variables =
            [("URL", &*at.url), ("HAS_OUR_CA", if at.has_our_ca() { "yes" } else { "" })];
        self.output_of(&from.node, "deploy_probe", &variables).await.map(drop)
    }

    async fn restart(&self, machines: &[&Machine], verdict: &Verdict<'_>) -> Result<(), CliError> {
        let Supplies { wanted, binary, wait_s, .. } = self.supplies;
        let status = self.ask_status(true).await?;
        let (is_single, cluster_version) = (status.nodes.len() == 1, status.cluster_version);
        let rolling = Rolling { admin: self, wait_s, skipped: &wanted.skipped, is_single };
        let place = |node: &Node| machines.iter().position(|it| it.node.id == node.id);
        let mut nodes = rolling.plan(&|node| place(node).is_some()).await?;
        nodes.sort_by_key(|it| (it.state == "up" && it.duty != "draining").then(|| place(it)));
        for node in &mut nodes {
            node.addr = place(node).map_or_default(|at| machines[at].node.addr.clone());
        }
        let verdict = Some(verdict);
        let rollout = Rollout { rolling, binary, nodes: &nodes, cluster_version, verdict };
        Box::pin(rollout.run_jobs(&self.remote, &[])).await
    }

    async fn disable(&self, node: &Node) {
        let node = without_pid(node);
        let ended = self.remote.step_once(&node, "deploy_disable", &[], DISABLE_TIMEOUT).await;
        ended.err().inspect(|error| notice(&error.to_string()));
    }

    fn say(&self, text: &str) -> Result<(), CliError> {
        output::line(text)
    }

    async fn confirm(&self, question: &str) -> bool {
        prompt::confirm(question).await
    }
}

impl Admin for Fleet<'_> {
    fn ask_status(&self, _: bool) -> LocalBoxFuture<'_, Result<Cluster, CliError>> {
        Box::pin(async move {
            let led = |json: &str| parse_status(json).filter(has_leader);
            let mut cluster = match self.ask_any("status --json", "", led).await {
                Ok(cluster) => cluster,
                // Without a leader, the status still says which node is down.
                Err(_) => self.ask_any("status --json", "", parse_status).await?,
            };
            give_up_hung_nodes(&mut cluster, self.supplies.wanted);
            Ok(cluster)
        })
    }

    fn act<'a>(
        &'a self,
        name: &'a str,
        action: &'a str,
    ) -> LocalBoxFuture<'a, Result<NodeResponse, CliError>> {
        Box::pin(async move {
            let command = format!("node {action} --json");
            self.ask_any(&command, name, |json| serde_json::from_str(json).ok()).await
        })
    }
}
