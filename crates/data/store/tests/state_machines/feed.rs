//! The feed of the directory's changes, and the installation of a snapshot in the meta group.

use prost::Message;
use ranch_proto::directory::{Directory, Update, WatchReceiver};
use ranch_proto::ids::GroupId;
use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::{Record, WatchEvent, WatchRequest, meta_command::Action};
use ranch_raft::StateMachine as _;
use ranch_store::{FeedPosition, MetaFeed};

use crate::meta_support::*;
use crate::support::{block_on, rows};

/// The round that a follower at this epoch gets.
fn since(feed: &MetaFeed, epoch: u64) -> Vec<WatchEvent> {
    let mut position = feed.position(&WatchRequest { epoch, ..WatchRequest::default() });
    let next = || (!feed.is_complete(&position)).then(|| feed.next_event(&mut position));
    std::iter::from_fn(next).collect()
}

/// The directory of such a follower after a round.
fn follow(feed: &MetaFeed, directory: Directory) -> Directory {
    let mut follower = Follower { directory, ..Follower::default() };
    for event in since(feed, follower.directory.epoch) {
        follower.receive(event);
    }
    follower.directory
}

#[derive(Default)]
struct Follower {
    directory: Directory,
    receiver: WatchReceiver,
    begun_copies: usize,
}

impl Follower {
    fn connect(&mut self, feed: &MetaFeed) -> FeedPosition {
        let request = WatchRequest { epoch: self.directory.epoch, ..WatchRequest::default() };
        feed.position(&self.receiver.begin(request))
    }

    fn receive(&mut self, mut event: WatchEvent) {
        assert!(event.encoded_len() < 500, "the event exceeds a page by more than a record");
        self.begun_copies += usize::from(event.page.as_ref().is_some_and(|page| page.is_first));
        match self.receiver.receive(&mut event, &self.directory) {
            Some(Update::Copy(copy)) => self.directory = *copy,
            Some(Update::Change { epoch, records }) => {
                for record in records {
                    self.directory.apply(record);
                }
                self.directory.epoch = epoch;
            }
            None => {}
        }
    }
}

/// Adds a tenant with several keys, or removes one of them.
fn change_at_random(meta: &mut Meta, random: &mut fastrand::Rng) {
    let number = random.u8(1..40);
    let id = format!("t{number}");
    if random.bool() {
        let keys = (0..6).map(|at| key(number * 6 + at, &id, &format!("k{at}")));
        meta.run(add(&id, keys.collect()));
    } else {
        meta.run(remove(&id, &format!("k{}", random.u8(..6)), random.bool()));
    }
}

#[test]
fn a_follower_always_has_the_directory_of_one_epoch() {
    lower_on_this_thread(&[(Limit::PageBytes, 150), (Limit::DirectoryChanges, 4)]);
    let (mut meta, mut random) = (Meta::bootstrapped(), fastrand::Rng::with_seed(1));
    let (mut follower, mut history) = (Follower::default(), vec![meta.directory()]);
    let (mut position, mut updates) = (follower.connect(&meta.feed), 0);
    for step in 0..6_000 {
        // A burst exceeds the changes that the feed keeps. The second one interrupts a copy.
        let is_burst = matches!(step % 400, 0 | 20);
        let changes = if is_burst { 30 } else { u32::from(random.u8(..20) == 0) };
        for _ in 0..changes {
            change_at_random(&mut meta, &mut random);
            history.push(meta.directory());
        }
        if random.u8(..10) == 0 {
            position = follower.connect(&meta.feed);
        }
        let before = follower.directory.epoch;
        follower.receive(meta.feed.next_event(&mut position));
        let epoch = follower.directory.epoch;
        if epoch != before {
            same(&follower.directory, history.iter().find(|it| it.epoch == epoch).unwrap());
            updates += 1;
        }
        assert_eq!(meta.feed.is_complete(&position), epoch == history.last().unwrap().epoch);
    }
    assert!(follower.begun_copies > 5 && updates > 30, "{} {updates}", follower.begun_copies);
}

#[test]
fn a_copy_ends_although_every_stream_breaks_and_the_directory_keeps_changing() {
    lower_on_this_thread(&[(Limit::PageBytes, 150)]);
    let (mut meta, mut random) = (Meta::bootstrapped(), fastrand::Rng::with_seed(2));
    (0..60).for_each(|_| change_at_random(&mut meta, &mut random));
    let (mut follower, mut streams) = (Follower::default(), 0);
    while follower.directory.epoch != meta.directory().epoch {
        change_at_random(&mut meta, &mut random);
        let mut position = follower.connect(&meta.feed);
        (0..5).for_each(|_| follower.receive(meta.feed.next_event(&mut position)));
        streams += 1;
        assert_eq!(follower.begun_copies, 1, "the copy has begun again");
    }
    assert!(streams > 5);
    same(&follower.directory, &meta.directory());
}

#[test]
fn a_node_that_is_behind_a_partial_copy_begins_another_one() {
    lower_on_this_thread(&[(Limit::PageBytes, 100)]);
    let (mut ahead, behind, mut follower) =
        (Meta::bootstrapped(), Meta::bootstrapped(), Follower::default());
    ahead.run(add("lost", vec![key(2, "lost", "k")]));
    let mut position = follower.connect(&ahead.feed);
    follower.receive(ahead.feed.next_event(&mut position));
    let mut position = follower.connect(&behind.feed);
    while !behind.feed.is_complete(&position) {
        follower.receive(behind.feed.next_event(&mut position));
    }
    assert_eq!(follower.begun_copies, 2);
    same(&follower.directory, &behind.directory());
}

fn same(left: &Directory, right: &Directory) {
    let sorted = |directory: &Directory| {
        let mut records: Vec<Record> = directory.records().collect();
        records.sort_by_key(Message::encode_to_vec);
        (directory.epoch, records)
    };
    assert_eq!(sorted(left), sorted(right));
}

#[test]
fn followers_catch_up_from_any_epoch() {
    lower_on_this_thread(&[(Limit::PageBytes, 300)]);
    let mut meta = Meta::new();
    assert!(since(&meta.feed, 0).is_empty(), "an empty directory has no events");
    let epochs = meta.feed.epochs();
    meta.run(Action::Bootstrap(bootstrap()));
    assert_eq!(*epochs.borrow(), 1);
    let early = follow(&meta.feed, Directory::default());
    same(&early, &meta.directory());
    for n in 0..20_u8 {
        meta.run(add(&format!("t{n}"), vec![key(100 + n, &format!("t{n}"), "k")]));
    }
    meta.run(remove("t3", "k", false));
    let changes = since(&meta.feed, early.epoch);
    assert_eq!(changes.len(), 21);
    assert!(changes.iter().all(|event| event.page.is_none()));
    let late = follow(&meta.feed, early.clone());
    same(&late, &meta.directory());
    assert!(since(&meta.feed, late.epoch).is_empty());
    // A restarted node has no single changes, so it sends the whole directory.
    let before = meta.directory();
    meta.reopen();
    same(&meta.directory(), &before);
    assert_eq!(*meta.feed.epochs().borrow(), before.epoch);
    assert!(since(&meta.feed, early.epoch)[0].page.is_some());
    same(&follow(&meta.feed, early), &before);
}

#[test]
fn a_snapshot_restores_directory_feed_and_remembered_answers() {
    let mut source = Meta::bootstrapped();
    let first = command(add("will", vec![key(2, "will", "k")]));
    let answer = source.send(first.clone());
    source.store().flush_and_publish().unwrap();
    let mut target = Meta::new();
    let mut epochs = target.feed.epochs();
    block_on(async {
        let snapshot = source.machine().build_snapshot(true).await.unwrap();
        target.machine().install_snapshot(&snapshot.meta, snapshot.data).await.unwrap();
    });
    target.next = source.next;
    assert!(epochs.has_changed().unwrap());
    assert_eq!(*epochs.borrow_and_update(), 2);
    same(&target.directory(), &source.directory());
    assert_eq!(rows(target.store(), GroupId::META), rows(source.store(), GroupId::META));
    assert_eq!(target.send(first), answer);
}
