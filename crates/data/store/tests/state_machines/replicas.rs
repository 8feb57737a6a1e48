//! Replicas agree on the results and rows of random commands, however entries are batched, whether
//! commands arrive in parts, and although one replica restarts and crashes. The crate `ranch-model`
//! checks that the results are right.

use proptest::prelude::*;
use ranch_proto::schema::{CommandResult, Idempotency, Op, ScanScrolls, Scroll, ShardEntry, Usage};
use ranch_proto::sizes::{PIECE_BYTES, scroll_cost};
use ranch_proto::{Command, CommandKind};

use crate::support::*;

const TENANTS: [&str; 2] = ["will", "will-b"];
const PHEXTS: [&str; 2] = ["index", "other"];
const COORDINATES: [&str; 3] = ["1.1.1/1.1.1/1.1.1", "4294967295.1.1/1.1.1/1.1.9", "notes/todo"];

/// The scroll size limit of all commands.
const SCROLL_MAX: u64 = 5 << 20;

fn any_op() -> impl Strategy<Value = Op> {
    let text = prop_oneof![
        64 => "[a-c\n]{0,12}",
        // Around the size from which texts have rows of their own.
        8 => (4_090..4_100_usize).prop_map(|length| "w".repeat(length)),
        // Above the size from which texts are stored in blob files.
        8 => (9_000..12_000_usize).prop_map(|length| "x".repeat(length)),
        // Around the size from which texts are stored in parts.
        1 => (PIECE_BYTES - 2..PIECE_BYTES + 3).prop_map(|length| "y".repeat(length)),
        1 => (400_000..2_500_000_usize).prop_map(|length| "z".repeat(length)),
    ];
    let kind = prop_oneof![Just(1_i32), Just(2), Just(2), Just(3), Just(3), Just(3), Just(4)];
    let revision = prop::option::weighted(0.2, 0..4_u64);
    (kind, 0..PHEXTS.len(), 0..COORDINATES.len(), text, revision).prop_map(
        |(kind, phext, coordinate, text, if_revision)| Op {
            kind,
            phext: PHEXTS[phext].into(),
            coordinate: key(COORDINATES[coordinate]).into(),
            text: text.into(),
            if_revision,
            ..Op::default()
        },
    )
}

/// A command. Request ids and idempotency keys are drawn from few, so that they repeat.
fn any_command() -> impl Strategy<Value = Command> {
    let (one, few) = (prop::collection::vec(any_op(), 1), prop::collection::vec(any_op(), 0..5));
    let ops = prop_oneof![2 => one, 1 => few];
    let idempotency = prop::option::weighted(0.3, (0..3_u8, 0..2_u8));
    let quota = prop_oneof![100..20_000_u64, 1_000_000..6_000_000_u64];
    let quota = prop::option::weighted(0.4, quota);
    (0..40_u8, 0..TENANTS.len(), ops, any::<bool>(), quota, idempotency).prop_map(
        |(id, tenant, ops, independent, quota_bytes, idempotency)| Command {
            request_id: vec![id; 16].into(),
            ..Command::request(TENANTS[tenant], CommandKind::ops(ops, independent))
                .with_quota(quota_bytes)
                .with_scroll_max(SCROLL_MAX)
                .with_idempotency(idempotency.map(|(key, content)| Idempotency {
                    key: vec![key; 16].into(),
                    content: vec![content; 16].into(),
                }))
        },
    )
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Nothing,
    Flush,
    Reopen,
    Crash,
}

fn any_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => Just(Event::Nothing),
        1 => Just(Event::Flush),
        1 => Just(Event::Reopen),
        1 => Just(Event::Crash),
    ]
}

/// A command, and whether it arrives in parts.
type SentCommand = (Command, bool);

/// An entry, its commands before some were cut into parts, whether a batch ends after it, and the
/// event that follows in the second replica.
type Step = (ShardEntry, Vec<SentCommand>, bool, Event);

fn any_history() -> impl Strategy<Value = Vec<Step>> {
    let sent = (any_command(), prop::bool::weighted(0.3));
    // In any order, because the clocks of leaders differ and jump.
    let stamp_ms = 0..2_000_u64;
    let one = (prop::collection::vec(sent, 0..4), stamp_ms, any::<bool>(), any_event());
    let step = one.prop_map(|(sent, stamp_ms, ends, event)| {
        let commands =
            sent.iter().flat_map(
                |(command, cut)| {
                    if *cut { in_parts(command) } else { vec![command.clone()] }
                },
            );
        (entry(stamp_ms, commands.collect()), sent, ends, event)
    });
    prop::collection::vec(step, 1..40)
}

/// The expected answers to an entry: all parts are accepted, and a commit gets the answer that
/// `plain` gives to its whole command.
fn answers(
    plain: &mut Replica,
    index: u64,
    stamp_ms: u64,
    sent: &[SentCommand],
) -> Vec<CommandResult> {
    let staged = CommandResult { results: vec![ok(0, 0)], ..CommandResult::default() };
    let each = sent.iter().flat_map(|(command, cut)| {
        let parts = if *cut { in_parts(command).len() - 1 } else { 0 };
        let whole = plain.run(stamp_ms, command.clone());
        vec![staged.clone(); parts].into_iter().chain([whole])
    });
    each.map(|answer| CommandResult { index, ..answer }).collect()
}

fn apply_event(replica: &mut Replica, event: Event) {
    match event {
        Event::Nothing => {}
        Event::Flush => {
            replica.store().flush_and_publish().unwrap();
            assert_eq!(replica.reader().durable_applied(), replica.reader().applied());
        }
        Event::Reopen => replica.reopen(),
        Event::Crash => {
            let durable = replica.reader().durable_applied();
            let next = replica.crash();
            assert!(next > durable || next == 0 && durable == 0, "{next} {durable}");
        }
    }
}

fn pages(replica: &Replica, tenant: &str, mut scan: ScanScrolls) -> Vec<Scroll> {
    let mut scrolls = Vec::new();
    loop {
        let page = replica.reader().scan(tenant, &scan).unwrap();
        scrolls.extend(page.scrolls);
        if !page.more {
            return scrolls;
        }
        scan.after = page.next_after;
    }
}

/// The scrolls of a tenant with their whole texts. Checks their hashes and the tenant's totals.
fn checked_scrolls(replica: &Replica, tenant: &str) -> Vec<Scroll> {
    let (mut all, mut phexts) = (Vec::new(), 0);
    for phext in PHEXTS {
        let scan = ScanScrolls { phext: phext.into(), texts: true, ..Default::default() };
        let scrolls = pages(replica, tenant, scan);
        phexts += u64::from(!scrolls.is_empty());
        for mut scroll in scrolls {
            let found = replica.reader().get(tenant, phext, &scroll.coordinate);
            let (header, text) = found.unwrap().unwrap();
            assert_eq!(header.revision, scroll.revision);
            assert_eq!(scroll.hash[..], xxhash_rust::xxh3::xxh3_128(&text).to_be_bytes());
            // A page lacks only the texts that are stored in parts.
            assert!(scroll.text.as_ref().map_or(scroll.parts > 1, |listed| *listed == text));
            scroll.text = Some(text);
            all.push(scroll);
        }
    }
    let usage = replica.reader().usage(tenant).unwrap();
    let storage_bytes = all.iter().map(|scroll| scroll_cost(scroll.length)).sum();
    let totals = Usage { storage_bytes, scrolls: all.len() as u64, phexts, ..usage.clone() };
    assert_eq!(usage, totals);
    all
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, max_shrink_iters: 200, ..Default::default() })]

    #[test]
    fn replicas_agree(history in any_history()) {
        let mut plain = Replica::new();
        let (mut steady, mut shaken) = (Replica::new(), Replica::new());
        let mut pending: Vec<ShardEntry> = Vec::new();
        let mut expected: Vec<Vec<CommandResult>> = Vec::new();
        let entries: Vec<_> = history.iter().map(|(entry, ..)| entry.clone()).collect();
        for (entry, sent, ends, event) in history {
            let index = expected.len() as u64;
            expected.push(answers(&mut plain, index, entry.stamp_ms, &sent));
            pending.push(entry);
            if ends {
                let first = expected.len() - pending.len();
                prop_assert_eq!(steady.apply(&std::mem::take(&mut pending)), &expected[first..]);
            }
            let from = usize::try_from(shaken.next).unwrap();
            let answers = shaken.apply(&entries[from..expected.len()]);
            prop_assert_eq!(answers, &expected[from..]);
            apply_event(&mut shaken, event);
        }
        steady.apply(&pending);
        let from = usize::try_from(shaken.next).unwrap();
        shaken.apply(&entries[from..]);
        for tenant in TENANTS {
            let expected = checked_scrolls(&plain, tenant);
            for replica in [&steady, &shaken] {
                prop_assert!(checked_scrolls(replica, tenant) == expected, "{}", tenant);
            }
        }
        prop_assert_eq!(steady.rows(), shaken.rows());
        prop_assert_eq!(ranch_store::audit(steady.store(), GROUP).unwrap().problems, [""; 0]);
    }
}
