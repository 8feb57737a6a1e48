//! Three routers with a shared ledger, in steps of one second.
//!
//! `RANCH_HISTORIES=10000` chooses the number of generated histories.

use super::*;

const HOLD_S: u64 = 10;
const SECOND: Duration = Duration::from_secs(1);

struct Router {
    notifier: Notifier,
    is_up: bool,
    reaches_webhook: bool,
    /// Problems that only this router sees.
    own_problems: BTreeSet<Key>,
    clock_error_ms: u64,
    /// A claimed message, which goes out in the next step.
    sending: Option<Message>,
}

struct World {
    routers: Vec<Router>,
    stored: Ledger,
    revision: u64,
    now_s: u64,
    has_majority: bool,
    problems: BTreeSet<Key>,
    attempts: usize,
    retry_after_ms: u64,
    received: Vec<Message>,
    rng: fastrand::Rng,
}

fn key(code: &str) -> Key {
    Key::new(code, "")
}

impl World {
    fn new(seed: u64) -> Self {
        let router = |id| Router {
            notifier: Notifier::new(id, SECOND * HOLD_S as u32, Ledger::new(1)),
            is_up: true,
            reaches_webhook: true,
            own_problems: BTreeSet::new(),
            clock_error_ms: id * 700,
            sending: None,
        };
        Self {
            routers: (1..=3).map(router).collect(),
            stored: Ledger::new(1),
            revision: 0,
            now_s: 1_000_000,
            has_majority: true,
            problems: BTreeSet::new(),
            attempts: 0,
            retry_after_ms: 0,
            received: Vec::new(),
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    /// Starts a new process, which has only its file.
    fn restart(&mut self, index: usize) {
        let id = self.routers.iter().map(|it| it.notifier.id).max().unwrap() + 1;
        let router = &mut self.routers[index];
        let unsaved = Ledger::parse(&router.notifier.unsaved.to_json(), 1);
        router.notifier = Notifier::new(id, router.notifier.hold, unsaved);
        (router.is_up, router.sending) = (true, None);
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_s += 1;
            // All routers decide on the same copy, so their writes race.
            let copy = (self.stored.clone(), self.revision);
            let mut order = [0, 1, 2];
            self.rng.shuffle(&mut order);
            for index in order {
                if self.routers[index].is_up {
                    self.step(index, &copy.0, copy.1);
                }
            }
        }
    }

    fn store(&mut self, ledger: Ledger, if_revision: u64) -> bool {
        let succeeds = self.has_majority && if_revision == self.revision;
        if succeeds {
            (self.stored, self.revision) = (ledger, self.revision + 1);
        }
        succeeds
    }

    fn step(&mut self, index: usize, stored: &Ledger, revision: u64) {
        let now_ms = self.now_s * 1_000 + self.routers[index].clock_error_ms;
        let routers = self.routers.iter().filter(|it| it.is_up).map(|it| it.notifier.id).collect();
        let router = &mut self.routers[index];
        if let Some(message) = router.sending.take() {
            let failure = (!router.reaches_webhook).then(|| "down".to_owned());
            router.notifier.record(&message, failure, self.retry_after_ms, stored, now_ms);
            self.attempts += 1;
            self.received.extend(router.reaches_webhook.then_some(message));
        } else {
            let is_replaced =
                |it: &Key| it.code() == "disk_low" && self.problems.contains(&key("disk_full"));
            let problems = self.problems.union(&router.own_problems).filter(|it| !is_replaced(it));
            let findings: BTreeSet<Key> = problems.cloned().collect();
            let problems = findings.iter().map(|it| (it.clone(), format!("at {now_ms}"))).collect();
            let has_majority = self.has_majority;
            let down = self.problems.iter().filter(|key| key.code() == "node_down");
            let silent = down.map(|key| key.subject().to_owned()).collect();
            let view =
                View { now_ms, elapsed: SECOND, problems, findings, silent, has_majority, routers };
            if let Some(message) = router.notifier.observe(&view, stored, revision) {
                let lasts = message.problems.iter().any(|(key, _)| self.problems.contains(key));
                assert!(message.event != Event::AllClear || !lasts, "false {message:?}");
                let claim = router.notifier.claim(stored);
                if !has_majority || self.store(claim, revision) {
                    self.routers[index].sending = Some(message);
                }
                return;
            }
        }
        let update = self.routers[index].notifier.update(&self.stored, now_ms);
        if update.is_some_and(|ledger| self.store(ledger, self.revision)) {
            self.routers[index].notifier.saved();
        }
    }

    fn events(&self, key: &Key) -> Vec<Event> {
        let messages = self.received.iter();
        let about = messages.filter(|it| it.problems.iter().any(|(other, _)| other == key));
        about.map(|message| message.event).collect()
    }

    fn set(&mut self, key: &Key, is_present: bool, seconds: u64) {
        self.problems.remove(key);
        self.problems.extend(is_present.then(|| key.clone()));
        self.run(seconds);
    }

    /// A problem comes and goes, and is present for at least a fifth of the time.
    fn flap(&mut self, key: &Key) {
        self.restart(0);
        self.routers[0].reaches_webhook = true;
        let present_s = self.rng.u64(1..HOLD_S);
        let (absent_s, end_s) = (self.rng.u64(1..=4 * present_s), self.now_s + 20 * HOLD_S);
        let before = self.events(key);
        while before.last() != Some(&Event::Alarm) && self.events(key) == before {
            assert!(self.now_s < end_s, "no alarm for {present_s} s after each {absent_s} s");
            self.set(key, true, present_s);
            self.set(key, false, absent_s);
        }
    }

    /// Only one router survives, and it may restart.
    fn lose_majority(&mut self) {
        let survivor = self.rng.usize(..3);
        self.has_majority = false;
        (0..3).for_each(|index| self.routers[index].is_up = index == survivor);
        self.routers[survivor].reaches_webhook = true;
        self.problems.insert(key("no_leader"));
        for _ in 0..self.rng.usize(1..3) {
            self.restart(survivor);
            self.run(3 * HOLD_S);
            assert_eq!(self.events(&key("no_leader")).last(), Some(&Event::Alarm));
        }
        self.has_majority = true;
        self.problems.remove(&key("no_leader"));
        (0..3).for_each(|index| self.restart(index));
        self.run(2);
    }
}

#[test]
fn histories_alternate_alarms_and_true_all_clears() {
    let keys = ["disk_low", "disk_full", "a", "no_leader"].map(key);
    for seed in 0..std::env::var("RANCH_HISTORIES").map_or(100, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let mut world = World::new(seed);
        for _ in 0..40 {
            let (index, flag) = (world.rng.usize(..3), world.rng.bool());
            match world.rng.u8(..14) {
                0..5 => world.set(&keys[index], flag, 0),
                5..7 => world.restart(index),
                7 => world.routers[index].is_up = false,
                8..11 => world.routers[index].reaches_webhook = flag,
                11 => world.routers[index].clock_error_ms = world.rng.u64(..1 << 32),
                12 => world.flap(&keys[2]),
                _ => world.lose_majority(),
            }
            let seconds = world.rng.u64(..3 * HOLD_S);
            world.run(seconds);
        }
        for index in 0..3 {
            world.restart(index);
            world.routers[index].reaches_webhook = true;
        }
        world.set(&keys[1], false, 40 * HOLD_S);
        for key in &keys {
            let events = world.events(key);
            let expected = [Event::Alarm, Event::AllClear].into_iter().cycle().take(events.len());
            assert_eq!(events, expected.collect::<Vec<_>>(), "seed {seed}, {key:?}");
            assert_eq!(events.len() % 2 == 1, world.problems.contains(key), "seed {seed}, {key:?}");
        }
        assert_eq!(world.stored.failure(), None, "seed {seed}");
    }
}

#[test]
fn a_rolling_restart_sends_and_writes_nothing() {
    let mut world = World::new(0);
    for node in 0..9 {
        let down = Key::new("node_down", &node.to_string());
        world.restart(node % 3);
        world.set(&key("no_leader"), true, 1);
        world.set(&key("no_leader"), false, 0);
        world.set(&down, true, HOLD_S - 1);
        world.set(&down, false, 1);
    }
    world.run(10 * HOLD_S);
    assert_eq!((world.attempts, world.revision), (0, 0));
}

#[test]
fn a_flapping_problem_is_reported_without_a_flood() {
    for (present_s, absent_s, messages) in [(8, 2, 1), (15, 15, 3), (15, 100, 9)] {
        let mut world = World::new(0);
        for _ in 0..50 {
            world.set(&key("a"), true, present_s);
            world.set(&key("a"), false, absent_s);
        }
        assert_eq!(world.received.len(), messages, "{present_s} s of {absent_s} s");
    }
}

#[test]
fn a_problem_that_ends_while_the_webhook_is_down_is_still_reported() {
    let mut world = World::new(0);
    (0..3).for_each(|index| world.routers[index].reaches_webhook = false);
    world.set(&key("a"), true, 2 * HOLD_S);
    world.set(&key("a"), false, 100 * HOLD_S);
    assert!(world.stored.failure().is_some() && world.attempts < 3 * 110, "{}", world.attempts);
    world.routers[2].reaches_webhook = true;
    world.run(5 * HOLD_S);
    assert_eq!(world.events(&key("a")), [Event::Alarm, Event::AllClear]);
}

#[test]
fn only_the_router_that_sees_a_problem_ends_it_even_after_its_restart() {
    let mut world = World::new(0);
    world.routers[1].own_problems.insert(key("certificate"));
    world.run(5 * HOLD_S);
    world.restart(1);
    world.run(5 * HOLD_S);
    assert_eq!(world.events(&key("certificate")), [Event::Alarm]);
    world.routers[1].is_up = false;
    world.run(2 * HOLD_S);
    assert_eq!(world.events(&key("certificate")), [Event::Alarm, Event::AllClear]);
}

#[test]
fn several_survivors_send_one_alarm_and_no_false_all_clear() {
    let (mut world, disk) = (World::new(0), Key::new("disk_full", "node 2"));
    world.set(&disk, true, 2 * HOLD_S);
    world.set(&key("replica_late"), true, 2 * HOLD_S);
    world.problems = [Key::new("node_down", "node 2"), key("no_leader")].into();
    world.has_majority = false;
    world.run(5 * HOLD_S);
    assert_eq!(world.events(&key("replica_late")), [Event::Alarm]);
    world.has_majority = true;
    world.set(&key("no_leader"), false, 5 * HOLD_S);
    assert_eq!(world.events(&key("no_leader")), [Event::Alarm, Event::AllClear]);
    assert_eq!(world.events(&disk), [Event::Alarm], "its node is still down");
}

#[test]
fn other_survivors_report_a_lost_majority_if_the_first_cannot() {
    let mut world = World::new(0);
    (world.routers[0].reaches_webhook, world.routers[2].is_up) = (false, false);
    world.has_majority = false;
    world.set(&key("majority_lost"), true, 2 * HOLD_S);
    assert!(world.received.is_empty());
    world.run(10 * HOLD_S);
    assert_eq!(world.events(&key("majority_lost")), [Event::Alarm]);
}

#[test]
fn a_router_announces_a_past_disaster_only_if_it_was_cut_off_repeatedly() {
    let mut world = World::new(0);
    for expected in [&[][..], &[Event::Alarm, Event::AllClear]] {
        (0..3).for_each(|index| world.routers[index].reaches_webhook = false);
        world.has_majority = false;
        world.set(&key("majority_lost"), true, 10 * HOLD_S);
        world.has_majority = true;
        world.set(&key("majority_lost"), false, 2);
        (0..3).for_each(|index| world.routers[index].reaches_webhook = true);
        world.run(10 * HOLD_S);
        assert_eq!(world.events(&key("majority_lost")), expected);
        assert_eq!(world.stored.failure(), None);
    }
}

#[test]
fn many_problems_share_a_message_and_cannot_crowd_out_the_cluster() {
    let mut world = World::new(0);
    world.problems = (0..500).map(|node| Key::new("disk_full", &node.to_string())).collect();
    world.run(2 * HOLD_S);
    world.set(&key("no_leader"), true, 2 * HOLD_S);
    let sizes: Vec<_> = world.received.iter().map(|it| it.problems.len()).collect();
    assert_eq!(sizes, [ALARMS_MAX, 1]);
}

#[test]
fn maintenance_is_reported_only_if_it_is_left_unfinished() {
    for key in ["node_drained", "upgrade_unfinished"].map(key) {
        let mut world = World::new(1);
        world.set(&key, true, 3_500);
        assert_eq!(world.events(&key), []);
        world.run(200);
        assert_eq!(world.events(&key), [Event::Alarm]);
    }
}

#[test]
fn a_finding_that_is_not_sent_still_delays_an_all_clear() {
    // Router 1 observes, and router 2 is gone.
    for (open, owner, finding, is_delayed) in [
        ("router_down", 1, key("node_drained"), true),
        ("certificate", 2, Key::new("node_drained", "node 2"), true),
        ("certificate", 1, Key::new("node_drained", "node 2"), false),
        ("tenants_file", 2, Key::new("node_down", "node 2"), true),
        ("clock_wrong", 2, Key::new("router_down", "node 2"), true),
        ("clock_wrong", 1, Key::new("clock_wrong", "node 2"), true),
        ("disk_low", 1, key("disk_low"), true),
    ] {
        let (mut sender, stored) = (Notifier::new(owner, SECOND, Ledger::new(1)), Ledger::new(1));
        let problems = vec![(key(open), String::new())];
        sender.record(&Message { event: Event::Alarm, problems, open: 0 }, None, 0, &stored, 1);
        let mut notifier = Notifier::new(1, SECOND, sender.unsaved);
        for (findings, ends) in [([finding].into(), !is_delayed), (BTreeSet::new(), true)] {
            let view = View { elapsed: SECOND, findings, has_majority: true, ..View::default() };
            assert_eq!((0..5).any(|_| notifier.observe(&view, &stored, 0).is_some()), ends);
        }
    }
}

#[test]
fn every_router_obeys_retry_after_even_after_a_restart() {
    let mut world = World::new(0);
    (0..3).for_each(|index| world.routers[index].reaches_webhook = false);
    world.retry_after_ms = 100_000;
    world.set(&key("a"), true, 50);
    world.restart(0);
    (0..3).for_each(|index| world.routers[index].reaches_webhook = true);
    world.retry_after_ms = 0;
    world.run(50);
    assert_eq!(world.attempts, 1);
    world.run(2 * HOLD_S);
    assert_eq!(world.events(&key("a")), [Event::Alarm]);
}
