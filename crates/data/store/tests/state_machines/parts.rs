//! Moves, copies and restores share contents, and the history pays only for its own bytes.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use ranch_proto::Command;
use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{Attributes, Op, OpStatus, Restored, ScanScrolls};
use ranch_proto::versions::{FORMATS, Feature};
use ranch_store::keys::{ContentsKeys, Kind as Row};
use ranch_store::{HashAt, hash_at};
use xxhash_rust::xxh3::xxh3_128;

use crate::changes::versions;
use crate::journal::rows_of;
use crate::parts_support::{Leader, MIB, adding, file, noise};
use crate::ranges::{range, remove, restore, transfer};
use crate::support::*;

/// The last cluster version that stored all long texts in own rows.
const OLD_VERSION: u32 = Feature::Parts.since() - 1;

fn overwriting(kind: Kind, from: &str, to: &str) -> Command {
    let mut command = transfer(kind, from, to);
    command.range_op_mut().unwrap().overwrite = true;
    command
}

#[test]
fn moves_copies_and_restores_write_no_contents() {
    let (mut leader, text) = (Leader::new(), noise(1, 3 * MIB));
    leader.version = OLD_VERSION;
    leader.change(file("a/old", &text));
    leader.version = FORMATS.max;
    leader.put_file("a/new", &text);
    let written = leader.change(append("a/log", &text[..10_000]));
    leader.change(append("a/log", &text[10_000..]));
    let steps = [
        transfer(Kind::Move, "a/", "b/"),
        transfer(Kind::Copy, "b/", "c/"),
        remove("b/"),
        restore("a/", written + 1),
    ];
    let parts = rows_of(&leader.replica, Row::Part);
    for step in steps {
        let held = leader.batch_bytes(|leader| assert_eq!(leader.finish(&step), State::Done));
        assert!(held < 100_000, "{held} bytes");
    }
    for path in ["a/old", "a/new", "a/log", "c/old", "c/new", "c/log"] {
        assert!(leader.replica.text(path).as_ref() == Some(&text), "{path}");
    }
    assert_eq!(rows_of(&leader.replica, Row::Part), parts + 1, "the last chunk of the log");
    assert!(leader.usage().history_bytes < 50_000, "{:?}", leader.usage());
    leader.finish(&remove("*"));
    leader.assert_all_is_freed();
}

#[test]
fn a_rename_costs_no_history_and_can_be_undone() {
    for version in [OLD_VERSION, FORMATS.max] {
        let mut leader = Leader::with_quota(5 * MIB);
        leader.version = version;
        for n in 0..4 {
            leader.change(file(&format!("pictures/{n}"), &noise(n, MIB)));
        }
        leader.version = FORMATS.max;
        let note = leader.change(write("plan", "the first plan"));
        let before = leader.change(write("plan", "the second plan"));
        for (from, to) in [("pictures/", "photos/"), ("photos/", "images/")] {
            assert_eq!(leader.finish(&transfer(Kind::Move, from, to)), State::Done);
        }
        // A replaced video exceeds the budget, but its loss concerns nothing else.
        leader.quota_bytes = Some(7 * MIB as u64);
        let video = leader.put_file("video", &noise(7, 2 * MIB));
        leader.put_file("video", &noise(8, 2 * MIB));
        assert!(leader.is_dropped("video", video));
        assert_eq!(leader.text_at("plan", note).unwrap(), "the first plan");
        assert!(leader.text_at("pictures/3", before) == Some(noise(3, MIB)));
        assert_eq!(leader.finish(&restore("*", before)), State::Done);
        assert!(leader.replica.text("pictures/0") == Some(noise(0, MIB)));
        leader.assert_sound();
    }
}

#[test]
fn large_versions_go_before_small_ones_and_the_oldest_first() {
    let mut leader = Leader::with_quota(4 * MIB);
    let note = leader.change(write("note", "first"));
    leader.change(write("note", "second"));
    let picture = leader.put_file("picture", &noise(9, 100_000));
    leader.change(delete("picture"));
    let videos: Vec<_> = (0..6).map(|n| leader.put_file("video", &noise(n, MIB))).collect();
    let dropped: Vec<_> = videos.iter().map(|at| leader.is_dropped("video", *at)).collect();
    assert_eq!(dropped, [true, true, false, false, false, false]);
    let listed = versions(&leader.replica, &key("video").into(), 0);
    assert!(listed.iter().rev().map(|version| version.is_dropped).eq(dropped));
    assert!(!leader.is_dropped("note", note) && !leader.is_dropped("picture", picture));
    let usage = leader.usage();
    assert_eq!(
        (usage.history_complete_from, usage.history_complete_from_ms > 0),
        (videos[2], true)
    );
    assert!(usage.storage_bytes + usage.history_bytes <= 4 * MIB as u64 * 11 / 10, "{usage:?}");
    assert_eq!(leader.finish(&restore("note", note)), State::Done);
    assert_eq!(leader.finish(&restore("video", videos[1])), State::HistoryDropped);
    assert_eq!(leader.finish(&restore("*", videos[2])), State::Done);
    leader.assert_sound();
}

#[test]
fn a_moved_file_of_an_earlier_release_is_dropped_with_its_source() {
    let mut leader = Leader::with_quota(3 * MIB);
    leader.version = OLD_VERSION;
    let note = leader.change(write("note", "first"));
    leader.change(write("note", "second"));
    let old = leader.change(file("a/video", &noise(1, 2 * MIB)));
    leader.version = FORMATS.max;
    leader.finish(&transfer(Kind::Move, "a/", "b/"));
    leader.put_file("b/video", &noise(2, 2 * MIB));
    assert!(leader.is_dropped("a/video", old) && !leader.is_dropped("note", note));
    assert!(leader.usage().history_bytes < 1_000, "{:?}", leader.usage());
    leader.assert_sound();
}

#[test]
fn an_earlier_version_costs_only_the_parts_that_have_changed() {
    let (mut leader, text) = (Leader::new(), noise(1, 4 * MIB));
    leader.put_file("book", &text);
    leader.put_file("book", &format!("{}a new line\n{}", &text[..MIB], &text[MIB..]));
    assert!((32_000..600_000).contains(&leader.usage().history_bytes), "{:?}", leader.usage());
}

/// The history exceeds its budget with versions that share almost all their parts. Dropping one
/// of them seems to be enough until its parts are freed, which takes several entries.
fn leader_with_similar_versions() -> Leader {
    lower_on_this_thread(&[(Limit::StepWork, 1)]);
    let (mut leader, text) = (Leader::with_quota(3 * MIB), noise(1, 2 * MIB));
    leader.change(write("note", "first"));
    leader.change(write("note", "second"));
    for end in ["a", "b"] {
        leader.put_file("video", &format!("{text}{end}"));
    }
    leader.put_file("video", &noise(2, 2 * MIB));
    assert!(leader.replica.reader().unfreed_parts() > 0);
    leader
}

#[track_caller]
fn assert_only_small_versions_remain(leader: &Leader) {
    assert_eq!(leader.replica.reader().cleanup_commands(leader.now_ms).unwrap(), []);
    assert!(leader.usage().history_bytes < 1_000, "{:?}", leader.usage());
    assert_eq!(leader.text_at("note", 1).unwrap(), "first");
    leader.assert_sound();
}

#[test]
fn the_history_of_an_idle_tenant_returns_to_its_budget() {
    let mut leader = leader_with_similar_versions();
    leader.clean_up(0);
    assert_only_small_versions_remain(&leader);
}

#[test]
fn the_history_returns_to_its_budget_if_an_upload_frees_its_parts() {
    let mut leader = leader_with_similar_versions();
    for _ in 0..100 {
        leader.add(adding(1, 10_000, 0, &[]));
    }
    assert_eq!(leader.replica.reader().unfreed_parts(), 0);
    assert_eq!(leader.replica.reader().cleanup_commands(leader.now_ms).unwrap().len(), 1);
    leader.replica.reopen();
    leader.clean_up(0);
    assert_only_small_versions_remain(&leader);
}

#[test]
fn a_trim_continues_with_the_budget_of_the_last_write() {
    let mut leader = leader_with_similar_versions();
    leader.quota_bytes = Some(5 * MIB as u64);
    leader.change(write("note", "third"));
    leader.quota_bytes = Some(1);
    leader.clean_up(0);
    assert!(leader.usage().history_bytes > 2 * MIB as u64, "{:?}", leader.usage());
    assert_eq!(leader.replica.reader().cleanup_commands(leader.now_ms).unwrap(), []);
}

#[test]
fn a_trim_does_not_continue_after_the_promise_of_an_undo() {
    lower_on_this_thread(&[(Limit::StepWork, 1)]);
    let (mut leader, text) = (Leader::with_quota(5 * MIB), noise(1, 2 * MIB));
    leader.put_file("picture", &noise(3, 700_000));
    leader.change(write("picture", "replaced"));
    leader.put_file("a/video", &noise(2, 2 * MIB));
    leader.put_file("b/video", &format!("{text}a"));
    let replaced = leader.put_file("b/video", &format!("{text}b"));
    leader.quota_bytes = Some(4 * MIB as u64);
    let moving = overwriting(Kind::Move, "a/", "b/");
    assert_eq!(leader.finish(&moving), State::Done);
    assert!(leader.replica.reader().unfreed_parts() > 0);
    assert_eq!(leader.propose(&moving).range.unwrap().undoable, Some(true));
    leader.clean_up(0);
    assert!(!leader.is_dropped("b/video", replaced));
}

#[test]
fn small_versions_that_share_their_parts_are_dropped_together() {
    let mut leader = Leader::with_quota(100_000);
    for _ in 0..3 {
        leader.put_file("picture", &noise(1, 60_000));
    }
    leader.put_file("picture", &noise(2, 60_000));
    let usage = leader.usage();
    assert!(usage.storage_bytes + usage.history_bytes <= 110_000, "{usage:?}");
    leader.assert_sound();
}

/// The rows of these versions cost almost as much as their texts.
#[test]
fn many_short_versions_stay_while_their_texts_fit() {
    let mut leader = Leader::with_quota(MIB);
    let mut write_all = |text: &str| {
        for first in (0..2_500).step_by(250) {
            let ops = (first..first + 250).map(|n| write(&format!("n{n}"), text));
            leader.propose(&command(ops.collect()));
        }
    };
    write_all(&"a".repeat(150));
    write_all("short");
    leader.change(write("long", &noise(1, 580_000)));
    assert_eq!(leader.text_at("n0", 2_500).unwrap().len(), 150);
}

#[test]
fn attributes_follow_moves_copies_and_restores() {
    let mut leader = Leader::new();
    let script = Attributes { mtime_ms: Some(-5), executable: Some(true) };
    let listed = |leader: &Leader| {
        let scan = ScanScrolls { phext: PHEXT.into(), ..ScanScrolls::default() };
        let scrolls = leader.replica.reader().scan(TENANT, &scan).unwrap().scrolls;
        scrolls.into_iter().map(|scroll| scroll.attributes).collect::<Vec<_>>()
    };
    for (path, length) in [("a/long", 100_000), ("a/short", 10)] {
        leader.change(Op { attributes: Some(script), ..write(path, &noise(1, length)) });
    }
    leader.finish(&transfer(Kind::Move, "a/", "b/"));
    let moved = leader.usage().revision;
    assert_eq!(listed(&leader), [Some(script); 2]);
    assert_eq!(leader.op(read("b/long")).attributes, Some(script));
    leader.change(append("b/long", "!"));
    leader.change(write("b/short", &noise(1, 10)));
    assert_eq!(listed(&leader), [Some(Attributes { mtime_ms: None, ..script }); 2]);
    leader.finish(&restore("b/", moved));
    assert_eq!(listed(&leader), [Some(script); 2]);
    leader.change(write("plain", "text"));
    leader.finish(&overwriting(Kind::Copy, "plain", "b/short"));
    assert_eq!(listed(&leader), [Some(script), None, None]);
}

#[test]
fn a_repeated_write_of_a_backup_releases_the_contents_that_it_replaces() {
    let (mut leader, text) = (Leader::new(), noise(1, 300_000));
    let restored = Some(Restored { revision: 5, created_ms: 1, modified_ms: 2 });
    for id in 0..2 {
        let op = leader.upload(id, Op { restored, ..file("video", &text) });
        let result = leader.propose(&command(vec![op]).restoring());
        assert_eq!(result.results, [ok(5, 300_000)]);
    }
    assert_eq!(rows_of(&leader.replica, Row::Contents), 1);
    assert!(leader.replica.text("video") == Some(text));
    leader.assert_sound();
}

#[test]
fn the_comparison_of_replicas_finds_a_missing_row_of_each_kind() {
    for kind in [Row::Part, Row::PartCount, Row::Contents, Row::ListedPart, Row::LargeVersion] {
        let mut leader = Leader::new();
        leader.put_file("video", &noise(1, 100_000));
        leader.change(delete("video"));
        let miscounted = |replica: &Replica| {
            let hash = hash_at(replica.store(), GROUP, replica.next - 1, Duration::ZERO, |_| true);
            let Ok(HashAt::Hash(hash)) = hash else { panic!("{hash:?}") };
            hash.miscounted
        };
        assert_eq!(miscounted(&leader.replica), [""; 0]);
        let (low, _) = ContentsKeys { group: GROUP, tenant: TENANT }.bounds(kind);
        leader.replica.edit_database(|db| {
            let mut rows = db.raw_iterator();
            rows.seek(low);
            db.delete(rows.key().unwrap()).unwrap();
        });
        assert!(miscounted(&leader.replica)[0].starts_with("tenant will: "), "{kind:?}");
    }
}

const PATHS: [&str; 4] = ["a/x", "a/y", "b/x", "b/y"];

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Writes a prefix of one of a few texts, so that scrolls have parts in common.
    Write {
        path: usize,
        text: (u64, usize),
        is_old: bool,
    },
    Upload {
        path: usize,
        text: (u64, usize),
    },
    /// A write and an append in a command that is then refused.
    Abort {
        path: usize,
        text: (u64, usize),
    },
    Append {
        path: usize,
        text: (u64, usize),
    },
    Delete {
        path: usize,
    },
    Transfer {
        kind: Kind,
        from: usize,
        to: usize,
    },
    Restore {
        state: prop::sample::Index,
    },
    Erase {
        path: usize,
    },
    Quota(Option<u64>),
}

fn any_action() -> impl Strategy<Value = Action> {
    let path = || 0..PATHS.len();
    let text = || (0..3_u64, prop_oneof![1..50_usize, 4_090..9_000_usize, 30_000..80_000_usize]);
    let kind = prop_oneof![Just(Kind::Move), Just(Kind::Copy)];
    prop_oneof![
        4 => (path(), text(), any::<bool>())
            .prop_map(|(path, text, is_old)| Action::Write { path, text, is_old }),
        2 => (path(), text()).prop_map(|(path, text)| Action::Upload { path, text }),
        1 => (path(), text()).prop_map(|(path, text)| Action::Abort { path, text }),
        5 => (path(), text()).prop_map(|(path, text)| Action::Append { path, text }),
        1 => path().prop_map(|path| Action::Delete { path }),
        6 => (kind, path(), path())
            .prop_map(|(kind, from, to)| Action::Transfer { kind, from, to }),
        3 => any::<prop::sample::Index>().prop_map(|state| Action::Restore { state }),
        1 => path().prop_map(|path| Action::Erase { path }),
        2 => prop::option::weighted(0.8, 100_000..400_000_u64).prop_map(Action::Quota),
    ]
}

type Texts = BTreeMap<&'static str, String>;

/// A leader, and the texts that it must have after each action, with their revision.
struct Checked {
    leader: Leader,
    states: Vec<(u64, Texts)>,
    /// Versions before this revision may be erased.
    erased_until: u64,
}

impl Checked {
    /// The texts after an action, unless it is refused.
    fn act(&mut self, action: Action, mut texts: Texts) -> Option<Texts> {
        let leader = &mut self.leader;
        let succeeds = |leader: &mut Leader, op| leader.op(op).status() == OpStatus::OpOk;
        let is_done = match action {
            Action::Write { path, text: (seed, length), is_old } => {
                texts.insert(PATHS[path], noise(seed, length));
                leader.version = if is_old { OLD_VERSION } else { FORMATS.max };
                succeeds(leader, write(PATHS[path], &noise(seed, length)))
            }
            Action::Upload { path, text: (seed, length) } => {
                texts.insert(PATHS[path], noise(seed, length));
                let op =
                    leader.upload(self.states.len() as u8, write(PATHS[path], &texts[PATHS[path]]));
                succeeds(leader, op)
            }
            Action::Abort { path, text: (seed, length) } => {
                let (path, text) = (PATHS[path], noise(seed, length));
                let ops = [write(path, &text), append(path, "x"), at_revision(0, delete(path))];
                leader.propose(&command(ops.to_vec()));
                false
            }
            Action::Append { path, text: (seed, length) } => {
                texts.entry(PATHS[path]).or_default().push_str(&noise(seed, length));
                succeeds(leader, append(PATHS[path], &noise(seed, length)))
            }
            Action::Delete { path } => {
                texts.remove(PATHS[path]);
                succeeds(leader, delete(PATHS[path]))
            }
            Action::Transfer { kind, from, to } => {
                let text = texts.get(PATHS[from]).filter(|_| from != to)?.clone();
                texts.insert(PATHS[to], text);
                texts.retain(|path, _| kind == Kind::Copy || *path != PATHS[from]);
                leader.finish(&overwriting(kind, PATHS[from], PATHS[to])) == State::Done
            }
            Action::Restore { state } => {
                let (at, earlier) = state.get(&self.states);
                let complete_from = leader.usage().history_complete_from.max(self.erased_until);
                let state = leader.finish(&restore("*", *at));
                assert!(state != State::HistoryDropped || *at < complete_from);
                texts.clone_from(earlier);
                state == State::Done
            }
            Action::Erase { path } => {
                self.erased_until = leader.usage().revision;
                leader.finish(&range(Kind::EraseHistory, PATHS[path], |_| ())) == State::Done
            }
            Action::Quota(bytes) => {
                leader.quota_bytes = bytes;
                true
            }
        };
        leader.version = FORMATS.max;
        is_done.then_some(texts)
    }

    /// Checks the counts, the current texts, and all versions that the history has or must have.
    fn check(&self, texts: &Texts) {
        let leader = &self.leader;
        leader.assert_counts();
        let complete_from = leader.usage().history_complete_from.max(self.erased_until);
        for path in PATHS {
            let found = leader.replica.reader().get(TENANT, PHEXT, &key(path)).unwrap();
            let found = found.map(|(header, text)| (header.hash, xxh3_128(&text)));
            let hash = texts.get(path).map(|text| xxh3_128(text.as_bytes()));
            assert_eq!(found, hash.map(|hash| (Some(hash), hash)), "{path}");
            for (at, earlier) in &self.states {
                if *at >= complete_from || !leader.is_dropped(path, *at) {
                    assert!(leader.text_at(path, *at).as_ref() == earlier.get(path), "{path} {at}");
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 100, ..Default::default() })]

    #[test]
    fn counts_stay_right_and_nothing_remains(
        actions in prop::collection::vec(any_action(), 10..40),
    ) {
        lower_on_this_thread(&[(Limit::PartBytes, 4_096), (Limit::StepWork, 30_000)]);
        let (mut leader, mut texts) = (Leader::new(), Texts::new());
        // From now on, old entries are those of a leader that has not learnt the version yet.
        leader.add(adding(u8::MAX, 0, 0, &[]));
        let mut checked = Checked { leader, states: vec![(0, Texts::new())], erased_until: 0 };
        for action in actions {
            texts = checked.act(action, texts.clone()).unwrap_or(texts);
            checked.states.push((checked.leader.usage().revision, texts.clone()));
            checked.check(&texts);
        }
        checked.leader.finish(&remove("*"));
        checked.leader.assert_all_is_freed();
    }
}
