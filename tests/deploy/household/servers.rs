//! What happens to the servers without any `ranch` command: power, leases, clocks and disks.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use ranch_chaos::tool;
use ranch_chaos::world::network::{BRIDGE, node_ip};

use crate::deploy::machines::{Machines, NAMES};
use crate::deploy::{output_of, use_fake_clock};

pub const SERVERS: &[&str] = NAMES.split_at(4).0;
/// Everything that a server's disk has in addition to the package.
const STATE: &str = "var/lib/ranch etc/ranch/ranch.toml etc/systemd";
/// Maximum wait for a condition. It only detects hangs.
const LIMIT: Duration = Duration::from_mins(3);

#[derive(Clone, Copy)]
pub struct Servers<'a>(pub &'a Machines);

impl<'a> Servers<'a> {
    pub fn install(machines: &'a Machines) -> Self {
        let servers = Self(machines);
        for name in NAMES {
            use_fake_clock(machines, name);
            servers.set_clock(name, 0);
        }
        for name in SERVERS {
            servers.run(name, "dpkg -i ~/*.deb; rm ~/*.deb; sync -f /");
        }
        servers
    }

    pub fn run(self, name: &str, script: &str) -> String {
        output_of(self.0, name, script)
    }

    /// Repeats a check until it passes. Fails with its last complaint.
    pub fn eventually(self, check: impl Fn() -> Result<(), String>) {
        let began = Instant::now();
        while let Err(complaint) = check() {
            assert!(began.elapsed() < LIMIT, "{complaint}\n{}", self.0.logs());
            pause(1.0);
        }
    }

    pub fn power_off(self, name: &str) {
        self.0.power_off(name);
    }

    pub fn power_on(self, name: &str) {
        self.run(name, "ip link set eth0 up; /usr/sbin/sshd -f /etc/sshd_config; systemctl --boot");
    }

    pub fn reboot(self, name: &str) {
        self.power_off(name);
        self.power_on(name);
    }

    pub fn ip(self, name: &str) -> Ipv4Addr {
        self.run(name, "ip -4 -j address show eth0 | jq -j '.[].addr_info[].local'")
            .parse()
            .unwrap()
    }

    /// An address that no machine has. The pool is small, so that addresses change hands.
    pub fn free_ip(self, rng: &mut Rng) -> Ipv4Addr {
        let taken = NAMES.map(|name| self.ip(name));
        let free: Vec<_> = (1..=8).map(node_ip).filter(|ip| !taken.contains(ip)).collect();
        rng.choice(free).unwrap()
    }

    /// Gives a server another address. Only the operator's ssh learns of it.
    pub fn lease(self, name: &str, ip: Ipv4Addr) {
        println!("        {name} gets {ip}");
        self.run(name, &format!("ip -4 address flush eth0; ip address add {ip}/24 dev eth0"));
        self.run("desk", &format!("sed -i 's/.* {name}$/{ip} {name}/' /etc/hosts"));
        self.forget_neighbours();
    }

    /// Replaces the cable's address by another interface in the same network.
    pub fn switch_to_wifi(self, name: &str) {
        let ip = node_ip(50 + name.trim_start_matches("ranch").parse::<u32>().unwrap());
        println!("        {name} has only Wi-Fi, at {ip}");
        let links = format!(
            "link add air-{name} master {BRIDGE} up type veth peer name wlan0 netns {name}\n"
        );
        tool::feed("ip", &["-batch", "-"], &links).unwrap();
        let join = format!("ip link set wlan0 up; ip address add {ip}/24 dev wlan0 metric 600");
        self.run(name, &format!("{join}; ip -4 address flush eth0"));
    }

    pub fn switch_wifi_off(self, name: &str) {
        self.run(name, "ip link delete wlan0");
        self.forget_neighbours();
    }

    fn forget_neighbours(self) {
        for name in NAMES {
            self.run(name, "ip neighbour flush all");
        }
    }

    pub fn set_clock(self, name: &str, day: i32) {
        self.run(name, &format!("cd /etc; echo {day:+}d > next; mv next faketimerc; sync -f ."));
    }

    /// Switches a server off, and leaves it with nothing but the package.
    pub fn wipe(self, name: &str) {
        self.power_off(name);
        self.run(name, &format!("cd /; rm -rf {STATE}; sync -f ."));
    }

    /// Copies one server's state to another. Both are off afterwards.
    pub fn clone_disk(self, original: &str, clone: &str) {
        self.wipe(clone);
        self.power_off(original);
        copy(original, clone, STATE);
    }
}

/// Copies paths, which are relative to the root directory, to the same place on another machine.
pub fn copy(from: &str, to: &str, paths: &str) {
    let copy = format!("cp -a --remove-destination --parents {paths} ../{to}; sync -f ../{to}");
    tool::run("sh", &["-ec", &format!("cd /run/machines/{from}; {copy}")]).unwrap();
}

#[expect(clippy::disallowed_methods, reason = "this test has no runtime")]
pub fn pause(seconds: f64) {
    std::thread::sleep(Duration::from_secs_f64(seconds));
}
