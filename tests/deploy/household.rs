//! A household's years with its cluster, generated from a seed (R24).
//!
//! An operator sets up, moves, replaces and upgrades the machines. Commands are interrupted at a
//! random moment. The operator then only repeats them, or follows their advice. A laptop that
//! logged in on the first day keeps writing. The seed decides the events, but not their timing.

mod checks;
mod events;
mod laptop;
mod operator;
mod servers;

use std::time::Instant;

use fastrand::Rng;

use super::{Machines, with_sshd};
use events::Event;
use laptop::Laptop;
use operator::Operator;
use servers::Servers;

#[test]
fn a_few_months_pass() {
    with_sshd(|machines| live(machines, 3, 3));
}

/// Uses a new seed, unless `RANCH_HOUSEHOLD_SEED` names one.
#[test]
fn years_pass() {
    let named = std::env::var("RANCH_HOUSEHOLD_SEED").map(|seed| seed.parse().unwrap());
    let seed = named.unwrap_or_else(|_| fastrand::u64(..1_000_000));
    with_sshd(|machines| live(machines, seed, 15));
}

struct Household<'a> {
    servers: Servers<'a>,
    laptop: Laptop<'a>,
    operator: Operator<'a>,
    /// The servers that belong to the cluster. Between events, there are three or four.
    members: Vec<&'static str>,
    /// Whether the members run the newer binary.
    is_upgraded: bool,
    /// Days since the first day.
    day: i32,
    /// Number of restores so far. Each new cluster has its own backup repository.
    restores: u32,
    rng: Rng,
}

fn live(machines: &Machines, seed: u64, events: usize) {
    println!("RANCH_HOUSEHOLD_SEED={seed}");
    let (mut rng, began) = (Rng::with_seed(seed), Instant::now());
    let servers = Servers::install(machines);
    let (laptop, operator) = (Laptop(machines), Operator { servers, rng: rng.fork() });
    let members = Vec::new();
    let mut household = Household {
        servers,
        laptop,
        operator,
        members,
        is_upgraded: false,
        day: 0,
        restores: 0,
        rng,
    };
    household.first_day();
    household.check();
    for number in 1..=events {
        let event = Event::choose(&mut household.rng, household.members.len());
        println!("{:4} s: event {number}: {event:?}", began.elapsed().as_secs());
        household.go_through(event);
        household.check();
    }
}

impl Household<'_> {
    fn check(&self) {
        checks::cluster_settles(self.servers, &self.members);
        self.laptop.has_lost_nothing();
        self.laptop.knows_exactly(self.members.iter().map(|name| self.servers.ip(name)));
    }
}
