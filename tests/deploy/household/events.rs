//! The events in a cluster's life, and what the operator does about each.

use fastrand::Rng;

use super::operator::Task;
use super::servers::{SERVERS, copy, pause};
use super::{Household, checks};
use crate::deploy::machines::NAMES;
use crate::deploy::paste;
use crate::deploy::upgrade::{MAKE_BINARIES, UPGRADE};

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
    WrongClock,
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
        let frequent = [Self::Replacement, Self::NewAddress, Self::OtherVersion, Self::NewCa];
        let rare =
            [Self::Reboot, Self::MovingHouse, Self::WrongClock, Self::BrokenUpgrade, Self::Restore];
        rng.choice([&resizing[..], &resizing, &frequent, &frequent, &rare].concat()).unwrap()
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
            Event::WrongClock => self.boot_with_wrong_clock(member),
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

    /// The clock is wrong for a few seconds after a boot, until a time server corrects it.
    fn boot_with_wrong_clock(&mut self, name: &str) {
        let error_days = self.rng.choice([-3_650, -1, 1, 400]).unwrap();
        println!("        {name} is off by {error_days} days");
        self.servers.power_off(name);
        self.servers.set_clock(name, self.day + error_days);
        self.servers.power_on(name);
        pause(self.rng.f64() * 8.0);
        self.servers.set_clock(name, self.day);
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
        let refusal = self.operator.run(task).unwrap_err();
        assert!(refusal.contains("runs its previous binary again"), "{refusal}");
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
