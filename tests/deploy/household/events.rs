//! The events in a cluster's life, and what the operator does about each.

use fastrand::Rng;

use super::operator::Task;
use super::servers::{SERVERS, copy, pause};
use super::{Household, checks};
use crate::deploy::machines::NAMES;
use crate::deploy::paste;
use crate::deploy::upgrade::{MAKE_BINARIES, UPGRADE};
use crate::support::assert_contains;

const BINARY: &str = "usr/local/bin/ranch";

#[derive(Clone, Copy, Debug)]
pub enum Event {
    Join,
    /// A copy of a member's disk boots, and is told to join.
    Clone,
    Removal,
    /// A member dies, and a new machine takes its name or its address.
    Replacement,
    Reboot,
    NewAddress,
    /// All machines are off for months, and then get new addresses.
    MovingHouse,
    /// Members with Wi-Fi lose their cables for a moment.
    LooseCable,
    WrongClock,
    /// A member is down, and the operator names another one by mistake.
    WrongName,
    /// An upgrade, or the rollback of the last one.
    OtherVersion,
    BrokenUpgrade,
    NewCa,
    /// All machines are lost, and new ones restore a backup.
    Restore,
}

impl Event {
    pub fn choose(rng: &mut Rng, members: usize) -> Self {
        let resizing =
            if members < SERVERS.len() { [Self::Join, Self::Clone] } else { [Self::Removal; 2] };
        let chores = [Self::Replacement, Self::NewAddress, Self::OtherVersion, Self::NewCa];
        let slips = [Self::LooseCable, Self::WrongClock, Self::WrongName];
        let frequent = [&resizing[..], &chores, &slips].concat();
        let rare = [Self::Reboot, Self::MovingHouse, Self::BrokenUpgrade, Self::Restore];
        rng.choice([&frequent[..], &frequent, &rare].concat()).unwrap()
    }
}

impl Household<'_> {
    /// The laptop logs in while there is only one server.
    pub fn first_day(&mut self) {
        self.servers.run("desk", MAKE_BINARIES);
        let version = env!("CARGO_PKG_VERSION");
        let rename = format!("s/{}/9{}/g", version.replace('.', r"\."), &version[1..]);
        self.servers.run("desk", &format!("LC_ALL=C sed -i '{rename}' /tmp/new"));
        self.init("ranch1");
        let added = self.servers.run("ranch1", "ranch tenant add will 2>&1");
        self.laptop.log_in(&added, added.lines().find(|it| it.starts_with("pmb-")).unwrap());
        self.laptop.start();
        if self.rng.bool() {
            self.unplug_cables();
        }
        self.join("ranch2");
        self.join("ranch3");
    }

    pub fn go_through(&mut self, event: Event) {
        self.rng.shuffle(&mut self.members);
        let member = self.members[0];
        // The operator's login follows the cluster only as often as it is used.
        self.servers.run("desk", "ranch tenant list");
        match event {
            Event::Join => self.join(self.spare().unwrap()),
            Event::Clone => self.join_clone(member),
            Event::Removal => self.remove(),
            Event::Replacement => self.replace(),
            Event::Reboot => self.servers.reboot(member),
            Event::NewAddress => self.change_addresses(),
            Event::MovingHouse => self.move_house(),
            Event::LooseCable => self.unplug_cables(),
            Event::WrongClock => self.set_wrong_clock(member),
            Event::WrongName => self.mistype_name(),
            Event::OtherVersion => self.change_version(),
            Event::BrokenUpgrade => self.try_broken_binary(),
            Event::NewCa => self.replace_ca(member),
            Event::Restore => self.restore(),
        }
    }

    fn perform(&mut self, on: &'static str, line: &str, duration_s: f64) -> String {
        self.operator.perform(Task { on, line, duration_s }, &self.members)
    }

    fn spare(&self) -> Option<&'static str> {
        SERVERS.iter().copied().find(|name| !self.members.contains(name))
    }

    fn init(&mut self, name: &'static str) {
        let printed = self.perform(name, "ranch init", 3.0);
        self.members = vec![name];
        let login = format!("ssh root@{name} ranch admin-key add | ranch login …");
        self.servers.run("desk", &paste(&login, &printed));
    }

    fn join(&mut self, name: &'static str) {
        self.install_current_version(name);
        let printed = self.servers.run(self.members[0], "ranch node token 2>&1");
        let token = printed.lines().find(|line| line.len() > 40 && !line.contains(' ')).unwrap();
        let line = paste("RANCH_JOIN_TOKEN=…", &printed).replace("=TOKEN", &format!("={token}"));
        self.perform(name, &line, 4.0);
        self.members.push(name);
    }

    fn join_clone(&mut self, original: &str) {
        let clone = self.spare().unwrap();
        self.servers.clone_disk(original, clone);
        self.servers.power_on(original);
        self.check();
        self.servers.power_on(clone);
        self.join(clone);
    }

    /// Removes a machine that is running, or off until afterwards.
    fn remove(&mut self) {
        let (name, is_off) = (self.members.pop().unwrap(), self.rng.bool());
        if is_off {
            self.servers.power_off(name);
        }
        self.perform("desk", &format!("ranch node remove {name} --wait"), 4.0);
        if is_off {
            self.servers.power_on(name);
        }
        checks::stays_removed(self.servers, name, &self.laptop);
    }

    fn replace(&mut self) {
        let other = self.spare().filter(|_| self.rng.bool());
        let dead = self.members.pop().unwrap();
        self.servers.wipe(dead);
        if let Some(other) = other {
            self.servers.wipe(other);
            let (its_ip, other_ip) = (self.servers.ip(dead), self.servers.ip(other));
            self.servers.lease(dead, other_ip);
            self.servers.lease(other, its_ip);
            self.servers.power_on(other);
        }
        self.servers.power_on(dead);
        self.join(other.unwrap_or(dead));
    }

    /// One or two members get a new lease, while they run or when they boot.
    fn change_addresses(&mut self) {
        for name in &self.members[..self.rng.usize(1..=2)] {
            let ip = self.servers.free_ip(&mut self.rng);
            if self.rng.bool() {
                self.servers.lease(name, ip);
            } else {
                self.servers.power_off(name);
                self.servers.lease(name, ip);
                self.servers.power_on(name);
            }
        }
    }

    fn move_house(&mut self) {
        self.laptop.pause();
        for name in &self.members {
            self.servers.power_off(name);
            self.servers.lease(name, self.servers.free_ip(&mut self.rng));
        }
        self.day += self.rng.i32(30..500);
        for name in NAMES {
            self.servers.set_clock(name, self.day);
        }
        for name in &self.members {
            self.servers.power_on(name);
        }
        let others = self.members[1..].iter().map(|name| self.servers.ip(name).to_string());
        let line = format!("ranch node reconnect {}", others.collect::<Vec<_>>().join(" "));
        let printed = self.perform(self.members[0], &line, 5.0);
        self.laptop.log_in(&printed, "");
        self.laptop.resume();
        self.servers.run("desk", &paste("echo | ranch login …", &printed));
        // The status asks for one after such a long time.
        self.back_up();
    }

    /// Afterwards, the members serve at their cables' addresses again, and need no Wi-Fi.
    fn unplug_cables(&mut self) {
        let (servers, names) =
            (self.servers, &self.members[..self.rng.usize(1..=self.members.len())]);
        let ips: Vec<_> = names.iter().map(|name| servers.ip(name)).collect();
        for name in names {
            servers.switch_to_wifi(name);
            pause(self.rng.f64() * 12.0);
        }
        if self.rng.bool() {
            servers.reboot(names[0]);
        }
        pause(self.rng.f64() * 8.0);
        for (name, ip) in names.iter().zip(ips) {
            servers.lease(name, ip);
        }
        checks::members_use_cables(servers, &self.members);
        self.laptop.has_lost_nothing();
        for name in names {
            servers.switch_wifi_off(name);
        }
    }

    /// The clock is wrong from a boot or a jump on, until the status reports it (R27).
    fn set_wrong_clock(&mut self, name: &str) {
        let error_days = self.rng.choice([-20_000, -3_650, -1, 1, 400]).unwrap();
        println!("        {name} is off by {error_days} days");
        let label = format!("guest{}", self.rng.u32(..));
        let expired = self.laptop.expired_key(&label);
        self.servers.set_clock(name, self.day + error_days);
        if self.rng.bool() {
            self.servers.reboot(name);
        }
        checks::status_reports(self.servers, self.members[1], &[name, "clock"]);
        checks::key_is_refused(self.servers, name, &expired);
        self.laptop.has_lost_nothing();
        self.servers.set_clock(name, self.day);
    }

    /// Among three members, each of these commands would end the majority (R26).
    fn mistype_name(&mut self) {
        if self.members.len() > 3 {
            self.remove();
            self.check();
        }
        let (down, named, on) =
            (self.members[0], self.members[1], self.members[self.rng.usize(1..3)]);
        self.servers.power_off(down);
        pause(self.rng.f64() * 5.0);
        let mut commands = ["certs revoke", "node drain", "node remove"];
        self.rng.shuffle(&mut commands);
        for command in commands {
            let task = Task { on, line: &format!("ranch {command} {named}"), duration_s: 1.0 };
            let refusal = self.operator.run(task).expect_err(task.line);
            let is_guarded = refusal.contains("no majority") && refusal.contains(down);
            assert!(is_guarded || refusal.contains("the name of two machines"), "{refusal}");
        }
        self.laptop.has_lost_nothing();
        self.servers.power_on(down);
    }

    fn change_version(&mut self) {
        self.is_upgraded = !self.is_upgraded;
        let file = if self.is_upgraded { "/tmp/new" } else { "/tmp/ranch.deb" };
        self.perform("desk", &format!("{UPGRADE} {file}"), 30.0);
        self.assert_version();
    }

    fn try_broken_binary(&mut self) {
        let task = Task { on: "desk", line: &format!("{UPGRADE} /tmp/broken"), duration_s: 15.0 };
        self.operator.start_and_interrupt(task, &self.members);
        assert_contains(&self.operator.run(task).unwrap_err(), &["runs its previous binary again"]);
        self.assert_version();
    }

    fn has_current_version(&self, name: &str) -> bool {
        self.servers.run(name, "ranch --version").starts_with("ranch 9") == self.is_upgraded
    }

    fn assert_version(&self) {
        for name in &self.members {
            assert!(self.has_current_version(name), "{name}");
        }
    }

    fn install_current_version(&self, name: &str) {
        if !self.has_current_version(name) {
            copy(self.members[0], name, BINARY);
        }
    }

    fn replace_ca(&mut self, on: &'static str) {
        let servers = self.servers;
        let last_lines = || servers.run(on, "tail -n 3 /var/lib/ranch/identity/ca.crt");
        let old = last_lines();
        self.perform(on, "ranch certs replace-ca", 2.0);
        self.check();
        let trusts = |ca: &str| self.laptop.has_stored(ca.lines().next().unwrap());
        assert!(trusts(&last_lines()) && !trusts(&old));
    }

    fn back_up(&mut self) {
        self.perform("desk", &format!("ranch backup /backups/{}", self.restores), 1.0);
        // An old or restored cluster also warns until notifications are set.
        self.servers.run("desk", "until ranch notify --off; do sleep 1; done");
    }

    fn restore(&mut self) {
        self.laptop.pause();
        self.back_up();
        let mut names = SERVERS.to_vec();
        self.rng.shuffle(&mut names);
        self.install_current_version(names[0]);
        self.members.clear();
        for name in SERVERS {
            self.servers.wipe(name);
            self.servers.power_on(name);
        }
        self.init(names[0]);
        self.join(names[1]);
        self.join(names[2]);
        let printed =
            self.perform("desk", &format!("ranch restore /backups/{}", self.restores), 1.0);
        self.restores += 1;
        self.laptop.log_in(&printed, "");
        self.laptop.resume();
        self.back_up();
    }
}
