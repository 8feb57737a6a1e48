//! Compares watches with a model. The real state machine serves the router's real positions and
//! feed, with small pages, a small history, slow clients and broken connections.
//!
//! At each `ready` and bookmark, a client's mirror must equal the tenant at that revision. A client
//! may get status 410 only under the documented conditions.

// Helpers of tests may panic like the tests themselves, but clippy recognizes only the tests.
#![allow(clippy::unwrap_used)]

mod client;
mod filters;
mod tenant;

use proptest::prelude::*;
use ranch_platform::shares::{Owner, Shares};
use ranch_proto::schema::{ListChanges, op::Kind};
use ranch_router::change_feeds::{Delivery, Window};

use crate::client::Client;
use crate::tenant::{History, State, Tenant};

const PATHS: [&str; 6] = ["a/one", "a/two", "a/three", "b/one", "b/two", "README.md"];
/// `every`, `in` and the scope of each client.
const CLIENTS: [(bool, &str, &[&str]); 5] = [
    (false, "*", &[]),
    (true, "*", &[]),
    (false, "a/", &[]),
    (true, "a/", &[]),
    (false, "**/t*", &["b/", "a/two"]),
];
const PLAIN: usize = 0;
const EVERY: usize = 1;
const FEED_CHANGES_MAX: usize = 4;
/// A limit of pages that leaves the size to the shard.
const UNLIMITED: u32 = 0;

#[derive(Clone, Debug)]
enum Step {
    Change(Vec<(Kind, &'static str)>, History),
    /// Writes and deletes a scroll this number of times.
    Churn(usize, History),
    Backup,
    Restore,
    Purge,
    /// The reader of the feed reads a page with this limit.
    Feed(u32),
    /// The router sends a page with this limit to a client, which receives some events.
    Fetch {
        client: usize,
        limit: u32,
        received: usize,
    },
    /// The wait of a client times out.
    Bookmark(usize),
    Disconnect(usize),
    Reset(usize),
}

struct World {
    tenant: Tenant,
    backup: State,
    feed: Option<Window>,
    clients: [Client; CLIENTS.len()],
}

impl World {
    fn after(steps: impl IntoIterator<Item = Step>) -> Self {
        let clients = CLIENTS.map(|(every, pattern, scope)| Client::new(every, pattern, scope));
        let mut world = Self { tenant: Tenant::new(), backup: State::new(), feed: None, clients };
        steps.into_iter().for_each(|step| world.run(step));
        world
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Change(changes, history) => self.tenant.change(&changes, history),
            Step::Churn(times, history) => {
                let pair = [(Kind::Write, "c/brief"), (Kind::Delete, "c/brief")];
                self.tenant.change(&pair.repeat(times), history);
            }
            Step::Backup => self.backup = self.tenant.state_at(u64::MAX),
            Step::Restore => {
                self.tenant.restore(&self.backup);
                self.end_watches();
            }
            Step::Purge => {
                self.tenant.purge();
                self.end_watches();
            }
            Step::Feed(limit) => self.read_feed(limit),
            Step::Fetch { client, limit, received } => {
                let client = &mut self.clients[client];
                client.fetch(&self.tenant, limit);
                client.receive(&self.tenant, received);
                if let Some(revision) = client.consistent_at() {
                    let new = || Window::new(revision, FEED_CHANGES_MAX);
                    client.join(self.feed.get_or_insert_with(new));
                }
            }
            Step::Bookmark(client) => self.clients[client].bookmark(),
            Step::Disconnect(client) => self.clients[client].disconnect(),
            Step::Reset(client) => self.clients[client].reset(),
        }
    }

    fn read_feed(&mut self, limit: u32) {
        let Some(window) = &self.feed else { return };
        let reply = self.tenant.page(&ListChanges { limit, ..window.request(true) });
        if reply.too_old {
            return self.end_watches();
        }
        let memory = Shares::new(1 << 30, 0, 1);
        if let Some(mut delivery) = Delivery::begin(window, reply, memory, Owner::Admin) {
            while !delivery.run(0, true).unwrap() {}
        }
    }

    fn end_watches(&mut self) {
        self.feed = None;
        self.clients.iter_mut().for_each(Client::disconnect);
    }

    /// Lets a client reach the tenant's last revision. Returns how often it has got status 410.
    fn catch_up(&mut self, client: usize) -> usize {
        for _ in 0..100 {
            self.run(Step::Feed(UNLIMITED));
            self.run(fetch(client, UNLIMITED));
            if self.clients[client].consistent_at() == Some(self.tenant.revision()) {
                return self.clients[client].gone;
            }
        }
        panic!("client {client} does not catch up");
    }
}

/// A client receives a whole page.
fn fetch(client: usize, limit: u32) -> Step {
    Step::Fetch { client, limit, received: usize::MAX }
}

fn write_all(history: History) -> Step {
    Step::Change(PATHS.map(|path| (Kind::Write, path)).to_vec(), history)
}

fn any_history() -> impl Strategy<Value = History> {
    prop_oneof![6 => Just(History::All), 2 => Just(History::Little), 1 => Just(History::Nothing)]
}

fn any_step() -> impl Strategy<Value = Step> {
    let kind = prop::sample::select(vec![Kind::Write, Kind::Write, Kind::Append, Kind::Delete]);
    let changes = prop::collection::vec((kind, prop::sample::select(PATHS.to_vec())), 1..5);
    let client = || 0..CLIENTS.len();
    let limit = || prop_oneof![9 => 1..4_u32, 1 => Just(UNLIMITED)];
    let received = prop_oneof![0..3_usize, Just(usize::MAX)];
    prop_oneof![
        25 => (changes, any_history()).prop_map(|(ops, history)| Step::Change(ops, history)),
        10 => limit().prop_map(Step::Feed),
        50 => (client(), limit(), received)
            .prop_map(|(client, limit, received)| Step::Fetch { client, limit, received }),
        10 => client().prop_map(Step::Bookmark),
        10 => client().prop_map(Step::Disconnect),
        5 => client().prop_map(Step::Reset),
        2 => Just(Step::Backup),
        1 => prop_oneof![3 => Just(Step::Restore), 1 => Just(Step::Purge)],
    ]
}

fn check(steps: Vec<Step>) {
    let mut world = World::after(steps);
    for client in 0..CLIENTS.len() {
        world.catch_up(client);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, max_shrink_iters: 500, ..Default::default() })]

    #[test]
    fn mirrors_equal_the_tenant(steps in prop::collection::vec(any_step(), 0..300)) {
        check(steps);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, max_shrink_iters: 50, ..Default::default() })]

    #[test]
    fn mirrors_equal_the_tenant_after_mass_deletions(
        rounds in prop::collection::vec(
            (prop::collection::vec(any_step(), 0..60), 1_500..4_300_usize, any_history()),
            2..4,
        ),
        last in prop::collection::vec(any_step(), 0..60),
    ) {
        let rounds = rounds.into_iter().flat_map(|(steps, times, history)| {
            steps.into_iter().chain([Step::Churn(times, history)])
        });
        check(rounds.chain(last).collect());
    }
}

#[test]
fn a_listed_write_is_deleted_although_the_history_drops_its_deletion() {
    let mut world = World::after([
        write_all(History::All),
        Step::Change(vec![(Kind::Delete, PATHS[0])], History::All),
        fetch(EVERY, 1),
        Step::Change(vec![(Kind::Write, PATHS[1])], History::Nothing),
    ]);
    assert_eq!(world.catch_up(EVERY), 0);
}

#[test]
fn a_client_that_is_slower_than_the_writers_becomes_ready() {
    let mut world = World::after([write_all(History::All)]);
    for _ in PATHS {
        assert_eq!(world.clients[PLAIN].marks, 0);
        world.run(fetch(PLAIN, 1));
        world.run(write_all(History::All));
    }
    assert_eq!(world.clients[PLAIN].marks, 1);
}

#[test]
fn a_listing_resumes_at_each_event_after_a_restore_or_many_deletions() {
    for before in [Step::Restore, Step::Churn(4_200, History::Nothing)] {
        let mut world = World::after([write_all(History::All), Step::Backup, before]);
        for _ in PATHS {
            world.run(fetch(PLAIN, 1));
            world.run(Step::Disconnect(PLAIN));
        }
        assert_eq!(world.catch_up(PLAIN), 0);
    }
}

#[test]
fn a_mass_deletion_ends_a_watch_only_if_the_history_lacks_it() {
    for (history, gone) in [(History::All, 0), (History::Nothing, 1)] {
        let churn = Step::Churn(4_200, history);
        let mut world = World::after([write_all(History::All), fetch(PLAIN, UNLIMITED), churn]);
        assert_eq!(world.catch_up(PLAIN), gone);
    }
}
