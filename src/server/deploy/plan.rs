//! The difference between the file and the running cluster, as a pure function.
//!
//! The plan depends only on what the machines have now. So a repeated command continues wherever an
//! earlier one has ended. [`checks`] refuses what cannot be done, [`settings`] compares the values,
//! and [`effects`] finds out what clients would notice.

pub mod checks;
pub mod effects;
pub mod endpoint;
mod settings;

use ranch_api::admin::{Cluster, Node};
use ranch_cli::error::CliError;
use ranch_config::{Config, NodeConfig};

use super::declared::Declared;
use super::survey::{Machine, Survey, entry};
use checks::{Known, Obstacle, Refusal};
use effects::{Effects, Harm, Loss};
use settings::Settings;

/// What the operator asks for.
pub struct Wanted {
    pub config: Config,
    /// The same file as a table, which shows the settings that it leaves out.
    stated: toml::Table,
    pub declared: Declared,
    /// The ids of the listed nodes whose machines are left alone.
    pub skipped: Vec<u32>,
}

impl Wanted {
    /// Checks what the file and the names in `--skip` show by themselves.
    pub fn new(text: &str, declared: Declared, skipped: &[String]) -> Result<Self, CliError> {
        let config = Config::parse(text)?;
        checks::check_file(&config)?;
        let id_of = |name: &String| {
            let id = config.node(name).map(|it| it.id);
            id.ok_or_else(|| Refusal { name: name.clone(), obstacle: Obstacle::NotListed })
        };
        let skipped = skipped.iter().map(id_of).collect::<Result<_, _>>()?;
        Ok(Self { config, stated: text.parse().unwrap_or_default(), declared, skipped })
    }

    /// The listed nodes whose machines take part.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeConfig> {
        self.config.nodes.iter().filter(|it| !self.skipped.contains(&it.id))
    }

    pub fn skipped_nodes(&self) -> impl Iterator<Item = &NodeConfig> {
        self.config.nodes.iter().filter(|it| self.skipped.contains(&it.id))
    }
}

/// What a machine needs, in the order in which that happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Start,
    StartRouter,
    Undrain,
    Upgrade,
    Reconfigure,
    Rewrite,
    Join,
    ForgetSecret,
}

impl Action {
    fn describe(self, machine: &Machine) -> String {
        let text = match self {
            Self::Start => "start its services",
            Self::StartRouter => "enable its services, and start its router",
            Self::Undrain => "end the drain of an interrupted command",
            Self::Upgrade => {
                let from = machine.versions().map_or_default(|it| format!(" from {}", it.build()));
                return format!("upgrade{from}, with a restart");
            }
            Self::Reconfigure => "apply the settings and units, with a restart",
            Self::Rewrite => "update its ranch.toml, without a restart",
            Self::Join => "install and start",
            Self::ForgetSecret => "delete its join secret",
        };
        text.to_owned()
    }
}

pub struct Plan<'a> {
    /// Absent unless a majority is running.
    pub status: Option<&'a Cluster>,
    pub machines: &'a [Machine],
    /// The actions of each of the `machines`.
    actions: Vec<Vec<Action>>,
    /// Whether no listed machine is a member of a cluster.
    pub founds: bool,
    /// The listed members whose removal has begun.
    pub kept: Vec<&'a Node>,
    /// The members that the file does not list.
    pub removals: Vec<&'a Node>,
    pub settings: Settings,
    pub effects: Effects,
    /// The changes of the backup schedules and the webhook.
    declared: Vec<String>,
}

impl<'a> Plan<'a> {
    /// `removed` has the names that the operator has given to `--remove`.
    pub fn new(
        wanted: &'a Wanted,
        survey: &'a Survey,
        removed: &[String],
    ) -> Result<Self, Refusal> {
        let (config, machines) = (&wanted.config, &survey.machines[..]);
        let known = Known::new(wanted, machines);
        known.check(removed)?;
        let members = known.status.iter().flat_map(|it| &it.nodes);
        let (mut kept, removals): (Vec<_>, Vec<_>) =
            members.partition(|node| entry(config, node.id).is_some());
        kept.retain(|node| node.duty == "leaving");
        let settings = Settings::new(&known);
        known.check_size(settings.replicas, &removals)?;
        let mut effects = Effects::new(&known, settings.replicas, &removals, survey.sizes.as_ref());
        let prunings = wanted.declared.prunings(&survey.declared).into_iter();
        effects.harms.extend(prunings.map(|text| Harm { loss: Loss::Backups, text }));
        Ok(Self {
            status: known.status,
            machines,
            actions: machines.iter().map(|machine| actions(config, machine)).collect(),
            founds: known.founds(),
            effects,
            kept,
            removals,
            settings,
            declared: wanted
                .declared
                .changes(&survey.declared)
                .iter()
                .map(<_>::to_string)
                .collect(),
        })
    }

    /// The machines that need one of these actions.
    pub fn needing(&self, actions: &[Action]) -> Vec<&'a Machine> {
        let all = self.machines.iter().zip(&self.actions);
        all.filter(|(_, own)| own.iter().any(|it| actions.contains(it))).map(|it| it.0).collect()
    }

    /// Whether the cluster runs, and its machines, members and settings match the file.
    pub fn is_done(&self) -> bool {
        self.status.is_some()
            && self.actions.iter().all(Vec::is_empty)
            && self.kept.is_empty()
            && self.removals.is_empty()
            && !self.settings.changes_cluster()
    }

    /// Whether a member is dead or has lost its disk, so that no other one may restart yet.
    pub fn is_repair(&self) -> bool {
        let joining = self.needing(&[Action::Join]);
        let is_replaced = |node: &Node| {
            self.removals.contains(&node) || joining.iter().any(|it| it.node.id == node.id)
        };
        self.status.iter().flat_map(|it| &it.nodes).any(|it| it.state != "up" && is_replaced(it))
    }

    /// A line for each change.
    pub fn steps(&self) -> Vec<String> {
        let founding = "found a NEW, EMPTY cluster, because no listed machine belongs to one";
        let mut lines = Vec::from_iter(self.founds.then(|| founding.to_owned()));
        lines.extend(self.settings.lines.iter().cloned());
        lines.extend(self.kept.iter().map(|it| format!("{}: cancel its removal", it.name)));
        for (machine, actions) in self.machines.iter().zip(&self.actions) {
            let line = |it: &Action| format!("{}: {}", machine.node.name, it.describe(machine));
            lines.extend(actions.iter().map(line));
        }
        let removal = |it: &&Node| format!("{}: move its replicas away, and REMOVE it", it.name);
        lines.extend(self.removals.iter().map(removal));
        lines.extend(self.declared.iter().cloned());
        lines
    }

    /// The steps, what stays different from the file, and the effects.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = self.steps();
        if self.status.is_none() && !self.founds {
            lines.push("wait for the cluster, and plan the rest once it answers".to_owned());
        } else if lines.is_empty() {
            lines.push("nothing to change".to_owned());
        }
        lines.extend(self.settings.notes.iter().chain(&self.effects.lines).cloned());
        lines.extend(self.effects.harms.iter().map(|harm| format!("HARM: {}", harm.text)));
        lines
    }
}

fn actions(config: &Config, machine: &Machine) -> Vec<Action> {
    let has = |fact| machine.facts.has(fact);
    if !machine.is_member() {
        return vec![Action::Join];
    }
    if !has("pid") {
        return vec![Action::Start];
    }
    // The nodes learn about each other from the cluster.
    let own_part = |config: &Config| {
        let nodes = entry(config, machine.node.id).into_iter().cloned().collect();
        Config { nodes, ..config.clone() }
    };
    let has_settings =
        machine.installed.as_ref().is_some_and(|it| own_part(it) == own_part(config));
    let is_enabled = machine.units().split(' ').all(|it| machine.facts.get("enabled").contains(it));
    let is_started = is_enabled && (has("router") || machine.node.listen.is_some());
    let change = if has("other_binary") {
        Some(Action::Upgrade)
    } else if !has_settings || has("other_units") || has("edited") {
        Some(Action::Reconfigure)
    } else {
        has("other_text").then_some(Action::Rewrite)
    };
    // A restart ends that drain itself.
    let is_drained = has("drain") && matches!(change, None | Some(Action::Rewrite));
    let all = [
        (!is_started).then_some(Action::StartRouter),
        is_drained.then_some(Action::Undrain),
        change,
        has("secret").then_some(Action::ForgetSecret),
    ];
    all.into_iter().flatten().collect()
}
