//! The model's machines as one command reaches them: the steps of `deploy.sh` and `job.sh`, and the
//! administrative commands. The command can be killed before any call that has an effect.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use ranch::deploy::{
    DeployError, Endpoint, Facts, Machine, Machines, Step, Survey, Verdict, Wanted,
};
use ranch_api::admin::{Cluster, ClusterPlan, Node, PlannedNode, ShardSize};
use ranch_cli::error::CliError;
use ranch_config::NodeConfig;

use crate::world::{CAPACITY, CLOSED_PORT, File, Host, Process, Ranch, SHARDS, World};

pub struct Remote<'a> {
    pub world: RefCell<World>,
    pub wanted: &'a Wanted,
    pub file: Rc<File>,
    pub build: u32,
    /// Calls with an effect that the command may still make.
    pub calls_left: Cell<u32>,
    /// Whether an operator at a terminal answers every question with yes.
    pub says_yes: bool,
    /// All output and questions.
    pub said: RefCell<String>,
    /// The output before each machine got the file.
    pub announced: RefCell<BTreeMap<u32, String>>,
    /// The machines that have the file and the binary at hand, as they were then.
    pub staged: RefCell<BTreeMap<u32, Host>>,
}

fn has_leader(status: &Cluster) -> bool {
    status.meta.as_ref().is_some_and(|it| it.leader.is_some())
}

fn refused(reason: &str) -> CliError {
    DeployError::Refused { name: "model".to_owned(), reason: reason.to_owned() }.into()
}

impl Remote<'_> {
    /// Never returns once the command has been killed.
    async fn survive(&self) {
        match self.calls_left.get().checked_sub(1) {
            Some(left) => self.calls_left.set(left),
            None => std::future::pending().await,
        }
    }

    fn change<T>(&self, id: u32, change: impl FnOnce(&mut Host) -> T) -> T {
        assert!(!self.wanted.skipped.contains(&id), "ranch{id} is skipped, but was changed");
        change(self.world.borrow_mut().host(id))
    }

    fn install(&self, id: u32, host: &mut Host) {
        assert!(self.staged.borrow().contains_key(&id), "nothing is staged on ranch{id}");
        self.announced.borrow_mut().entry(id).or_insert_with(|| self.said.borrow().clone());
        (host.file, host.build, host.is_edited) = (Some(Rc::clone(&self.file)), self.build, true);
    }

    /// The cluster of the first machine whose router sees a leader.
    fn cluster(&self) -> Result<usize, CliError> {
        let world = self.world.borrow();
        let answers = |it: &&NodeConfig| world.status(it.id).is_some_and(|it| has_leader(&it));
        let node = self.wanted.nodes().find(answers).ok_or_else(|| refused("no router answers"))?;
        Ok(world.hosts[&node.id].cluster.unwrap())
    }

    fn machine(&self, node: &NodeConfig) -> Machine {
        let host = self.world.borrow_mut().host(node.id).clone();
        let world = self.world.borrow();
        let is_old =
            |process: &Option<Process>| process.as_ref().is_some_and(|it| it.build != self.build);
        let flags = [
            ("router", host.router.is_some()),
            ("pid 1", host.node.is_some()),
            ("enabled ranch-node\nenabled ranch-router", host.is_enabled),
            ("key", host.cluster.is_some()),
            ("removed", host.has_left),
            ("drain", host.has_drain_note),
            ("other_text", host.file.as_ref().is_none_or(|it| it.text != self.file.text)),
            ("edited", host.is_edited && host.node.is_some()),
            (
                "other_binary",
                host.build != self.build || is_old(&host.node) || is_old(&host.router),
            ),
        ];
        let mut facts = format!("free_bytes {CAPACITY}\ndisk_bytes 0\n");
        facts.extend(flags.iter().filter(|it| it.1).map(|it| it.0.to_owned() + "\n"));
        facts.extend(host.secret.iter().map(|it| format!("secret {it}\n")));
        facts.extend(
            host.file.iter().flat_map(|it| it.text.lines()).map(|it| format!("config {it}\n")),
        );
        if let Some(index) = host.cluster {
            writeln!(facts, "cluster {index}\nid {}", node.id).unwrap();
            let Ranch { members, removed, .. } = &world.clusters[index];
            let member = |id: &u32| {
                format!(
                    "{{id={id},name='ranch{id}',key='k{id}',removed={}}},",
                    removed.contains(id)
                )
            };
            let list: String = members.keys().chain(removed).map(member).collect();
            writeln!(facts, "members member=[{list}]").unwrap();
        }
        let (installed, status) = (host.file.map(|it| it.config.clone()), world.status(node.id));
        Machine { node: node.clone(), facts: Facts::parse(&facts), installed, status }
    }

    fn set_draining(&self, id: u32, is_draining: bool) {
        let index = self.change(id, |host| {
            host.has_drain_note = is_draining;
            host.cluster.unwrap()
        });
        if let Some(member) = self.world.borrow_mut().clusters[index].members.get_mut(&id) {
            member.is_draining = is_draining;
        }
    }

    fn undo(&self, id: u32) {
        let before = self.staged.borrow()[&id].clone();
        self.change(id, |host| {
            (host.file, host.build) =
                (before.file, before.node.map_or(before.build, |it| it.build));
            host.restart();
        });
    }
}

/// Applies a command that moves data, as the meta group's leader would.
fn move_data(world: &World, cluster: &Ranch, words: &[&str]) -> Result<Ranch, CliError> {
    let (mut next, is_forced) = (cluster.clone(), words.contains(&"--force"));
    let staying = cluster.members.values().filter(|it| it.leaving.is_none()).count();
    if let ["cluster", "set", "--replicas", count, ..] = words {
        next.replicas = count.parse().unwrap();
        assert!(next.replicas >= cluster.replicas || words.contains(&"--yes"), "{words:?}");
        if next.replicas as usize > staying {
            return Err(refused("too few nodes"));
        }
    } else {
        let id: u32 = words.last().unwrap().parse().unwrap();
        let needed = cluster.members.len().min(cluster.replicas as usize);
        if !cluster.members.contains_key(&id) || (staying <= needed && cluster.members.len() != 2) {
            return Err(refused("the node is unknown or needed"));
        }
        next.begin_removal(id);
        let rest = || next.members.iter().filter(|it| it.1.leaving.is_none());
        if world.is_up(id) && rest().filter(|it| world.is_up(*it.0)).count() * 2 <= rest().count() {
            assert!(!is_forced, "--force has overridden the majority check");
            return Err(refused("the meta group would have no majority"));
        }
    }
    let mut placed = next.clone();
    placed.place();
    if placed.shards[0].is_empty() {
        return Err(refused("no node is left"));
    }
    if placed.is_fuller_than(cluster) && !is_forced {
        return Err(refused("a node has too little disk space. Nothing was changed"));
    }
    Ok(if next.replicas == cluster.replicas { next } else { placed })
}

impl Machines for Remote<'_> {
    async fn survey(&self) -> Result<Survey, CliError> {
        if self.wanted.nodes().any(|it| self.world.borrow_mut().host(it.id).is_dead) {
            return Err(refused("no route to host"));
        }
        let sizes = self.cluster().ok().map(|index| {
            let world = self.world.borrow();
            let cluster = &world.clusters[index];
            let node = |&id: &u32| {
                let (bytes, capacity_bytes) =
                    (cluster.bytes_on(id), world.is_up(id).then_some(CAPACITY));
                let (name, free_bytes) = (String::new(), capacity_bytes.map(|it| it - bytes));
                PlannedNode { id, name, bytes, planned_bytes: bytes, free_bytes, capacity_bytes }
            };
            let shards = (1..=SHARDS as u32).map(|id| ShardSize { id, bytes: cluster.shard_bytes });
            let (nodes, shards) = (cluster.members.keys().map(node).collect(), shards.collect());
            ClusterPlan { balance_tenants: false, steps: Vec::new(), nodes, shards }
        });
        let machines = self.wanted.nodes().map(|it| self.machine(it)).collect();
        Ok(Survey { machines, sizes, ..Survey::default() })
    }

    async fn step(&self, machine: &Machine, step: Step<'_>) -> Result<(), CliError> {
        self.survive().await;
        let id = machine.node.id;
        match step {
            Step::Stage => {
                self.staged.borrow_mut().insert(id, self.world.borrow_mut().host(id).clone());
            }
            Step::CleanUp => drop(self.staged.borrow_mut().remove(&id)),
            Step::Start { secret } => self.change(id, |host| {
                if host.cluster.is_none() || host.node.is_none() {
                    self.install(id, host);
                    host.secret =
                        Some(secret.to_owned()).filter(|it| !it.is_empty()).or(host.secret.take());
                    host.restart();
                } else if host.router.is_none() {
                    host.restart_router();
                }
                host.is_enabled = true;
            }),
            Step::RepairRouter => self.change(id, |host| {
                host.is_enabled = true;
                if host.router.is_none() {
                    host.restart_router();
                }
                if host.router.is_none() {
                    self.install(id, host);
                    host.restart_router();
                }
            }),
            Step::GoBack => self.change(id, |host| {
                host.file.clone_from(&self.staged.borrow()[&id].file);
                host.restart();
            }),
            Step::Rewrite(text) => self.change(id, |host| {
                host.file = Some(text.map_or_else(|| Rc::clone(&self.file), File::parse));
            }),
            Step::ForgetSecret => self.change(id, |host| host.secret = None),
            Step::ReleaseDrain => self.change(id, |host| host.has_drain_note = false),
        }
        Ok(())
    }

    async fn status(&self, at: Option<&Machine>) -> Result<Cluster, CliError> {
        if at.is_none() {
            self.survive().await;
        }
        self.world.borrow_mut().tick();
        let world = self.world.borrow();
        let status = match at {
            Some(machine) => world.status(machine.node.id).filter(has_leader),
            None => self.wanted.nodes().find_map(|it| world.status(it.id)),
        };
        status.ok_or_else(|| refused("no status"))
    }

    async fn ask(&self, command: &str, argument: &str) -> Result<String, CliError> {
        self.survive().await;
        let (index, mut world) = (self.cluster()?, self.world.borrow_mut());
        let words: Vec<_> =
            command.split(' ').chain(Some(argument).filter(|it| !it.is_empty())).collect();
        let mut cluster = world.clusters[index].clone();
        match words[..] {
            ["node", "secret"] => cluster.secret += "+",
            ["node", "undrain", "--json", name] => {
                let member =
                    cluster.members.get_mut(&name.trim_start_matches("ranch").parse().unwrap());
                let member = member.ok_or_else(|| refused("no such node"))?;
                (member.leaving, member.is_draining) = (None, false);
            }
            ["cluster", "set", "--replace-dead-after", period] => {
                assert_ne!(period, "0", "the command takes `off` instead");
                cluster.delay_s = Some(if period == "off" { 0 } else { period.parse().unwrap() });
            }
            ["node", "remove", ..] | ["cluster", "set", "--replicas", ..] => {
                cluster = move_data(&world, &cluster, &words)?;
            }
            _ => panic!("unknown command {words:?}"),
        }
        world.clusters[index] = cluster;
        Ok(world.clusters[index].secret.clone())
    }

    async fn probe(&self, from: &Machine, at: &Endpoint) -> Result<(), CliError> {
        let (world, from) = (self.world.borrow(), from.node.id);
        let has_binary =
            world.hosts[&from].build == self.build || self.staged.borrow().contains_key(&from);
        assert!(has_binary, "the binary of ranch{from} cannot check a router");
        let serves = |(&id, host): (&u32, &Host)| {
            let Some(Process { file, .. }) = &host.router else { return false };
            let is_reachable =
                if file.is_public() { file.port() != CLOSED_PORT } else { id == from };
            is_reachable
                && file.url(id) == at.url
                && world.status(id).is_some_and(|it| has_leader(&it))
        };
        if world.hosts.iter().any(serves) { Ok(()) } else { Err(refused("no connection")) }
    }

    async fn restart(&self, machines: &[&Machine], verdict: &Verdict<'_>) -> Result<(), CliError> {
        for Machine { node, .. } in machines.iter().copied() {
            self.survive().await;
            let (id, index) = (node.id, self.cluster()?);
            let may_stop = {
                let world = self.world.borrow();
                let cluster = &world.clusters[index];
                let mut down = cluster.members.keys().filter(|it| !world.is_up(**it));
                down.clone().next().is_none()
                    || (down.all(|it| self.wanted.skipped.contains(it))
                        && world.survives(cluster, &[id]))
            };
            if !may_stop {
                return Err(refused("no node was stopped"));
            }
            self.set_draining(id, true);
            self.survive().await;
            // The job finishes or undoes the change by itself.
            let has_started = self.change(id, |host| {
                self.install(id, host);
                host.restart();
                host.node.is_some() && host.router.is_some()
            });
            if !has_started {
                self.undo(id);
            }
            self.survive().await;
            let is_kept = has_started && verdict(&Node { id, ..Node::default() }).await.is_ok();
            if has_started && !is_kept {
                self.undo(id);
            }
            self.set_draining(id, false);
            self.staged.borrow_mut().remove(&id);
            if !is_kept {
                return Err(refused("the deployment has stopped"));
            }
        }
        Ok(())
    }

    async fn disable(&self, node: &Node) {
        self.survive().await;
        self.change(node.id, |host| {
            host.stop();
            host.is_enabled = false;
        });
    }

    fn say(&self, text: &str) -> Result<(), CliError> {
        writeln!(self.said.borrow_mut(), "{text}").unwrap();
        Ok(())
    }

    async fn confirm(&self, question: &str) -> bool {
        writeln!(self.said.borrow_mut(), "QUESTION: {question}").unwrap();
        self.says_yes
    }
}
