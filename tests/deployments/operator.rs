//! An operator's file and command line, and one run of the real plan and sequence on the model.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use ranch::deploy::{Binary, BinaryVersions, Declared, Deployment, Loss, Wanted};

use crate::remote::Remote;
use crate::world::{File, UNREADABLE_KEY, World};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Zones {
    None,
    OneEach,
    AllInOne,
}

/// What the operator has written. An absent value is a missing line.
#[derive(Clone, Debug, PartialEq)]
pub struct Draft {
    pub name: &'static str,
    pub nodes: BTreeSet<u32>,
    pub zones: Zones,
    /// The port on which the routers accept other machines.
    pub port: Option<u16>,
    pub has_unreadable_key: bool,
    pub replicas: Option<u32>,
    pub delay_s: Option<u64>,
    pub log_keep_mb: u64,
}

impl Draft {
    pub fn new(nodes: impl IntoIterator<Item = u32>) -> Self {
        Self {
            name: "north",
            nodes: nodes.into_iter().collect(),
            zones: Zones::None,
            port: Some(1337),
            has_unreadable_key: false,
            replicas: None,
            delay_s: None,
            log_keep_mb: 64,
        }
    }

    pub fn text(&self) -> String {
        let mut text = format!("[cluster]\nname = '{}'\n", self.name);
        text.extend(self.replicas.map(|it| format!("replicas = {it}\n")));
        text.extend(self.port.map(|it| format!("[router]\nlisten = '0.0.0.0:{it}'\n")));
        if self.has_unreadable_key && self.port.is_some() {
            writeln!(text, "tls_cert = '/etc/ssl/site.crt'\ntls_key = '{UNREADABLE_KEY}'").unwrap();
        }
        text.extend(self.delay_s.map(|it| format!("[placement]\nreplace_dead_after_s = {it}\n")));
        writeln!(text, "[storage]\nlog_keep_mb = {}", self.log_keep_mb).unwrap();
        for id in &self.nodes {
            let zone = match self.zones {
                Zones::None => String::new(),
                Zones::OneEach => format!("z{id}"),
                Zones::AllInOne => "z".to_owned(),
            };
            writeln!(text, "[[node]]\nid = {id}\nname = 'ranch{id}'\nzone = '{zone}'").unwrap();
            writeln!(text, "addr = '10.0.0.{id}:7100'\ndata_dir = '/var/lib/ranch/node'").unwrap();
        }
        text
    }
}

#[derive(Clone, Debug, Default)]
pub struct Flags {
    pub remove: Vec<u32>,
    pub skip: Vec<u32>,
    pub accept: Vec<Loss>,
    pub is_dry: bool,
    /// Whether the operator sits at a terminal, and answers yes.
    pub says_yes: bool,
    /// The number of calls after which the command is killed.
    pub killed_after: Option<u32>,
    /// Tells the operator's binaries apart.
    pub build: u32,
}

#[derive(Debug, PartialEq)]
pub enum End {
    /// With the reported number of nodes.
    Healthy(usize),
    DryRun,
    Failed(String),
    Killed,
}

pub struct Run {
    pub end: End,
    /// All that the operator has read.
    pub said: String,
    /// The part of it that preceded the installation on each machine.
    pub announced: BTreeMap<u32, String>,
}

pub async fn deploy(world: &mut World, draft: &Draft, flags: &Flags) -> Run {
    let (text, name) = (draft.text(), |id: &u32| format!("ranch{id}"));
    let skipped: Vec<_> = flags.skip.iter().map(name).collect();
    let wanted = &Wanted::new(&text, Declared::default(), &skipped).unwrap();
    let remote = Remote {
        world: std::mem::take(world).into(),
        wanted,
        file: File::parse(&text),
        build: flags.build,
        calls_left: flags.killed_after.unwrap_or(u32::MAX).into(),
        says_yes: flags.says_yes,
        said: RefCell::default(),
        announced: RefCell::default(),
        staged: RefCell::default(),
    };
    let (path, versions) = (PathBuf::new(), BinaryVersions::ours());
    let binary = &Binary { path, bytes: 0, in_package: None, versions, unpacked: None };
    let removed = flags.remove.iter().map(name).map(Loss::Node);
    let accepted = RefCell::new(removed.chain(flags.accept.iter().cloned()).collect());
    let deployment = Deployment { machines: &remote, wanted, binary, accepted, wait_s: 3 };
    // The clock is paused, and jumps to the timeout once the command has been killed.
    let run = Box::pin(deployment.run(flags.is_dry));
    let end = match tokio::time::timeout(Duration::from_hours(24), run).await {
        Ok(Ok(outcome)) => outcome.result.map_or(End::DryRun, |it| End::Healthy(it.0.nodes.len())),
        Ok(Err(error)) => End::Failed(error.to_string()),
        Err(_) => End::Killed,
    };
    *world = remote.world.take();
    Run { end, said: remote.said.take(), announced: remote.announced.take() }
}
