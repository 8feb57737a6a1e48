//! Scrolls that expire, with clocks that the tests advance.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ranch_platform::boot_clock::BootClocks;
use ranch_proto::Command;
use ranch_proto::schema::{
    Cause, GetScroll, KeyAncestors, ListChanges, ListVersions, Op, OpResult, OpStatus, Origin,
    ReadRequest, Scroll, ShardEntry, op::Kind, read_reply, read_request,
};
use ranch_store::{
    ApplyResult, EXPIRY_GRACE_MS, ShardReader, StateMachine, StateStore, is_postponed,
};

use crate::support::{
    CommandBuilder as _, GROUP, PHEXT, TENANT, append, at_revision, command, delete, entry, key,
    normal, options, read, real_disk, rows, write,
};

const YEAR_MS: u64 = 365 * 86_400_000;

/// A replica on a machine of its own.
struct Node {
    machine: StateMachine,
    reader: ShardReader,
    store: Arc<StateStore>,
    _dir: tempfile::TempDir,
    /// The real time, which all nodes share.
    time_ms: Arc<AtomicU64>,
    wall_ms: u64,
    log: Vec<ShardEntry>,
}

impl Node {
    fn new() -> Self {
        Self::on_machine(1, Arc::default())
    }

    fn on_machine(boot: u64, time_ms: Arc<AtomicU64>) -> Self {
        let (dir, time) = (real_disk(), Arc::clone(&time_ms));
        let clocks = BootClocks::new(boot, move || boot * YEAR_MS + time.load(Relaxed));
        let store = StateStore::open_with_clocks(dir.path(), options(), clocks).unwrap();
        let (machine, reader) = StateMachine::shard(&store, GROUP).unwrap();
        Self { machine, reader, store, _dir: dir, time_ms, wall_ms: YEAR_MS, log: Vec::new() }
    }

    fn pass(&self, ms: u64) {
        self.time_ms.fetch_add(ms, Relaxed);
    }

    fn restart(&mut self) {
        (self.machine, self.reader) = StateMachine::shard(&self.store, GROUP).unwrap();
    }

    /// Applies the entries of another node that this one lacks, in as few batches as possible.
    fn follow(&mut self, leader: &Self) {
        let new = leader.log.iter().zip(0..).skip(self.log.len());
        self.machine.replay(new.map(|(entry, index)| normal(index, entry))).unwrap();
        self.log.clone_from(&leader.log);
    }

    fn propose(&mut self, command: Command) -> Vec<OpResult> {
        let clock = Some(self.reader.expiry().entry_clock());
        let entry = ShardEntry { clock, ..entry(self.wall_ms, vec![command]) };
        let applied = self.machine.replay([normal(self.log.len() as u64, &entry)]).unwrap();
        self.log.push(entry);
        let [ApplyResult::Commands(results)] = &applied[..] else { panic!("no results") };
        results[0].results.clone()
    }

    fn op(&mut self, op: Op) -> OpResult {
        self.propose(command(vec![op])).remove(0)
    }

    /// Does what a leader does. Returns the tenant and size of each command.
    fn expire(&mut self) -> Vec<(String, usize)> {
        let mut commands = Vec::new();
        while let Some(mut due) = self.reader.expiry().take_due() {
            let (tenant, ops) = (due.id().to_owned(), due.operations().unwrap());
            if !ops.is_empty() {
                commands.push((tenant.clone(), ops.len()));
                let results = self.propose(Command::independent(tenant, ops));
                assert!(results.iter().all(|result| result.bytes > 0), "{results:?}");
                self.pass(1);
                due.continue_at_once();
            }
        }
        commands
    }

    fn scroll(&self, path: &str) -> Option<Scroll> {
        let get = GetScroll { phext: PHEXT.into(), coordinate: key(path).into() };
        let kind = Some(read_request::Kind::Get(get));
        let request = ReadRequest { tenant: TENANT.into(), kind, ..ReadRequest::default() };
        match self.reader.read(&request).unwrap().kind {
            Some(read_reply::Kind::Get(reply)) => reply.scroll,
            other => panic!("{other:?}"),
        }
    }

    fn ttl_ms(&self, path: &str) -> Option<u64> {
        self.scroll(path).map(|scroll| scroll.ttl_ms)
    }
}

fn expiring(ttl_ms: u64, op: Op) -> Op {
    Op { ttl_ms: Some(ttl_ms), ..op }
}

fn touch(path: &str, ttl_ms: u64) -> Op {
    Op { kind: Kind::Touch.into(), ..expiring(ttl_ms, read(path)) }
}

#[test]
fn expiry_is_a_deletion_with_a_cause() {
    let mut node = Node::new();
    let signed = command(vec![expiring(5_000, write("a", "x"))]).by_key("k-1");
    assert_eq!(node.propose(signed)[0].ttl_ms, 5_000);
    node.pass(3_000);
    assert_eq!((node.ttl_ms("a"), node.op(read("a")).ttl_ms), (Some(2_000), 2_000));
    node.pass(2_000 + EXPIRY_GRACE_MS - 1);
    assert!(!node.reader.expiry().is_due() && !node.reader.expiry().needs_entry());
    node.restart();
    assert_eq!((node.expire(), node.ttl_ms("a")), (Vec::new(), Some(1)));
    node.pass(1);
    assert_eq!((node.expire().len(), node.ttl_ms("a")), (1, None));
    assert_eq!(node.reader.usage(TENANT).unwrap().storage_bytes, 0);

    let list = ListChanges { after: 1, ..ListChanges::default() };
    let changes = node.reader.changes(TENANT, &list, false).unwrap().changes;
    assert_eq!(changes[0].details.as_ref().unwrap().cause(), Cause::Expiry);
    let list =
        ListVersions { phext: PHEXT.into(), coordinate: key("a").into(), ..Default::default() };
    let versions = node.reader.versions(TENANT, &list).unwrap().versions;
    let details: Vec<_> = versions.into_iter().map(|version| version.details.unwrap()).collect();
    assert_eq!((details[0].cause(), &details[0].key_id[..]), (Cause::Expiry, ""));
    assert_eq!((details[1].cause(), &details[1].key_id[..]), (Cause::Unspecified, "k-1"));
}

#[test]
fn the_details_of_a_change_outlive_the_history() {
    let mut node = Node::new();
    let origin = Origin { phext: "old".into(), coordinate: key("a").into(), revision: 7 };
    let origin = Some(Box::new(origin));
    node.op(write("gone", "x"));
    node.op(Op { cause: Cause::Move.into(), origin: origin.clone(), ..write("b", "x") });
    node.op(Op { cause: Cause::Restore.into(), ..delete("gone") });
    for _ in 0..10 {
        node.wall_ms += 86_400_000;
        node.propose(Command::expire_history(TENANT, None));
    }
    assert_eq!(node.reader.history_bytes(), 0);
    let list = ListChanges { after: 1, ..ListChanges::default() };
    let changes = node.reader.changes(TENANT, &list, false).unwrap().changes;
    let details = changes.into_iter().map(|change| change.details.unwrap());
    let found: Vec<_> = details.map(|details| (details.cause(), details.origin)).collect();
    assert_eq!(found, [(Cause::Move, origin), (Cause::Restore, None)]);
}

#[test]
fn each_kind_of_write_keeps_or_replaces_the_deadline() {
    let mut node = Node::new();
    // In the body row, and in rows of its own.
    for text in ["x".to_owned(), "x".repeat(9_000)] {
        for (op, ttl_ms, keeps_revision) in [
            (write("a", "y"), 0, false),
            (Op { keeps_expiry: true, ..write("a", "y") }, 9_000, false),
            (append("a", "y"), 9_000, false),
            (append("a", &"y".repeat(5_000)), 9_000, false),
            (expiring(500, append("a", "y")), 500, false),
            (expiring(500, append("a", "")), 500, true),
            (expiring(0, append("a", "y")), 0, false),
            (touch("a", 20_000), 20_000, true),
            (touch("a", 0), 0, true),
        ] {
            let revision = node.op(expiring(10_000, write("a", &text))).revision;
            let before = node.scroll("a").unwrap();
            node.pass(1_000);
            let result = node.op(op);
            let after = node.scroll("a").unwrap();
            assert_eq!((result.ttl_ms, after.ttl_ms), (ttl_ms, ttl_ms));
            assert_eq!(after.revision == revision, keeps_revision);
            assert_eq!((after.text, after.hash) == (before.text, before.hash), keeps_revision);
        }
    }
    assert_eq!(node.op(touch("missing", 1_000)).revision, 0);
    node.pass(YEAR_MS);
    assert!(node.expire().is_empty(), "no earlier deadline is left in the queue");
}

#[test]
fn a_renewal_overtakes_the_deletion_but_not_if_it_is_reverted() {
    let mut node = Node::new();
    let token = node.op(expiring(1_000, write("lock", "anna"))).revision;
    node.pass(2_000);
    let ops = node.reader.expiry().take_due().unwrap().operations().unwrap();
    assert_eq!(node.op(at_revision(token, touch("lock", 1_000))).revision, token);
    assert_eq!(node.propose(command(ops))[0].bytes, 0);
    let failed = node.propose(command(vec![touch("lock", 0), at_revision(99, delete("lock"))]));
    assert_eq!(failed[1].status(), OpStatus::OpPreconditionFailed);
    assert_eq!(node.ttl_ms("lock"), Some(1_000));
    node.pass(2_000);
    assert_eq!((node.expire().len(), node.ttl_ms("lock")), (1, None));
}

/// Checks promise R17.
#[test]
fn neither_wall_clocks_nor_new_leaders_shorten_the_time() {
    let mut first = Node::new();
    let [mut second, mut third] =
        [2, 3].map(|boot| Node::on_machine(boot, Arc::clone(&first.time_ms)));
    first.op(expiring(10_000, write("a", "x")));
    first.wall_ms += 10 * YEAR_MS;
    first.op(write("b", "x"));
    assert_eq!(first.ttl_ms("a"), Some(10_000), "it would expire early or late");

    // The second node has a clock reading of the first node, and so also counts the time in which
    // there was no leader.
    first.pass(1_000);
    second.store.clocks().observe(first.store.clocks().now());
    second.follow(&first);
    second.pass(3_000);
    assert!(second.reader.expiry().needs_entry());
    second.op(write("b", "y"));
    assert_eq!(second.ttl_ms("a"), Some(6_003), "it would expire early or late");

    // The third node has no reading of another clock, as after a power cut.
    third.follow(&second);
    third.pass(4_000);
    third.op(write("b", "z"));
    third.pass(6_000);
    assert_eq!((third.expire(), third.ttl_ms("a")), (Vec::new(), Some(3)));
    third.pass(3 + EXPIRY_GRACE_MS);
    assert_eq!((third.expire().len(), third.ttl_ms("a")), (1, None));
}

#[test]
fn many_scrolls_expire_in_steps_between_those_of_other_tenants() {
    let mut node = Node::new();
    let many = (0..300).map(|number| expiring(1_000, write(&format!("n/{number}"), "x")));
    node.propose(command(many.collect()));
    node.propose(Command::atomic("ann", vec![expiring(1_500, write("a", "x"))]));
    node.pass(5_000);
    let expected = [(TENANT, 128), ("ann", 1), (TENANT, 128), (TENANT, 44)];
    assert_eq!(node.expire(), expected.map(|(tenant, count)| (tenant.to_owned(), count)));
    assert_eq!(node.reader.scrolls(), 0);
}

#[test]
fn a_lock_does_not_wait_for_the_scrolls_that_expired_before_it() {
    let mut node = Node::new();
    let many = (0..300).map(|number| expiring(1_000, write(&format!("n/{number}"), "x")));
    node.propose(command(many.collect()));
    node.op(expiring(5_000, write("lock", "x")));
    let overdue = |node: &Node| node.reader.expiry().overdue(TENANT, &read("lock")).unwrap();
    node.pass(4_000);
    assert_eq!(overdue(&node), None);
    node.pass(1_001 + EXPIRY_GRACE_MS);
    let first = node.reader.expiry().take_due().unwrap().operations().unwrap();
    assert!(first.len() < 200 && first.contains(&overdue(&node).unwrap()));
}

#[test]
fn scrolls_outside_a_job_expire_while_it_holds_others() {
    let mut node = Node::new();
    node.propose(command(["held", "lock"].map(|path| expiring(1_000, write(path, "x"))).into()));
    node.propose(Command { begins_job: true, ..command(vec![read("held"), write("other", "x")]) });
    node.pass(5_000);
    assert_eq!(node.expire(), [(TENANT.to_owned(), 1)]);
    assert_eq!(["held", "lock"].map(|path| node.scroll(path).is_some()), [true, false]);
}

#[test]
fn rows_do_not_depend_on_batches() {
    let (mut leader, mut rng) = (Node::new(), fastrand::Rng::with_seed(7));
    for _ in 0..300 {
        let op = |_| {
            let (path, ttl_ms) = (format!("n/{}", rng.u8(..5)), rng.u64(..4) * 400);
            let text = "x".repeat([1, 3_000, 9_000][rng.usize(..3)]);
            match rng.u8(..8) {
                0 => write(&path, &text),
                1 => append(&path, &text),
                2 => delete(&path),
                3 => at_revision(1, read(&path)),
                4 | 5 => touch(&path, ttl_ms),
                _ => expiring(ttl_ms, write(&path, &text)),
            }
        };
        leader.propose(command((0..3).map(op).collect()));
        leader.pass(rng.u64(..300));
        leader.expire();
    }
    let mut follower = Node::on_machine(2, Arc::default());
    follower.follow(&leader);
    assert_eq!(rows(&follower.store, GROUP), rows(&leader.store, GROUP));
    leader.pass(YEAR_MS);
    leader.expire();
    assert!((0..5).all(|number| leader.ttl_ms(&format!("n/{number}")).unwrap_or(0) == 0));
}

#[test]
fn a_deadline_is_postponed_until_the_leader_sends_its_clock() {
    let mut replica = crate::support::Replica::new();
    assert!(is_postponed(&replica.run(1_000, command(vec![expiring(1_000, write("a", "x"))]))));
    assert_eq!(replica.text("a"), None);
}

#[test]
fn an_expiry_keeps_the_version_if_another_key_has_set_the_deadline() {
    let by = |undo_account: u64, op: Op| {
        command(vec![op])
            .by_key(&format!("k-{undo_account}"))
            .with_ancestors(KeyAncestors { key_ids: Vec::new(), undo_account })
            .with_quota(1 << 20)
    };
    for (touchers, is_kept) in [([1, 1], false), ([2, 2], true), ([2, 1], true)] {
        let mut node = Node::new();
        node.propose(by(1, write("note", &"x".repeat(9_000))));
        // Key 1 uses up its share.
        for _ in 0..140 {
            node.propose(by(1, write("scratch", &"y".repeat(8_000))));
            node.propose(by(1, delete("scratch")));
        }
        node.propose(by(touchers[0], touch("note", 2_000)));
        node.propose(by(touchers[1], touch("note", 1_000)));
        node.pass(1_000 + EXPIRY_GRACE_MS);
        let history_bytes = |node: &Node| node.reader.usage(TENANT).unwrap().history_bytes;
        let before = history_bytes(&node);
        let ops = node.reader.expiry().take_due().unwrap().operations().unwrap();
        node.propose(command(ops).with_quota(1 << 20).independently());
        assert!(node.scroll("note").is_none());
        assert_eq!(history_bytes(&node) > before + 4_000, is_kept, "{touchers:?}");
    }
}
