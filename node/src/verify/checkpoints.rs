//! When each local replica was last compared to its end, and how far the current comparison has
//! come. The file is not synced, because losing it only delays or repeats one comparison.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use ranch_platform::atomic_file::{AtomicFile, SHARED};
use ranch_proto::{GroupId, hex};
use ranch_store::keys::anonymous_position;

use super::UNCHANGED_PERIOD;
use crate::calls::now_ms;

const FILE: &str = "verified.txt";
const HEADER: &str = "ranch-verified 1";

pub(crate) struct Checkpoints {
    path: PathBuf,
    groups: Mutex<BTreeMap<GroupId, Checkpoint>>,
}

struct Checkpoint {
    /// When the last comparison ended, or else when the replica was first seen.
    completed_ms: u64,
    /// Where an unfinished comparison continues; empty if there is none.
    position: Vec<u8>,
    /// How long the shard was seen without writes afterwards, up to [`UNCHANGED_PERIOD`].
    unchanged: Duration,
}

impl Checkpoint {
    fn new() -> Self {
        Self::at(now_ms(), Vec::new())
    }

    fn at(completed_ms: u64, position: Vec<u8>) -> Self {
        Self { completed_ms, position, unchanged: Duration::ZERO }
    }

    /// A comparison in the future counts as old, so that a wrong clock cannot postpone the next.
    fn age(&self) -> Duration {
        Duration::from_millis(now_ms().abs_diff(self.completed_ms))
    }
}

impl Checkpoints {
    /// Reads the file in `dir`, unless it is missing or damaged.
    pub(super) fn open(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let groups = fs::read_to_string(&path).ok().and_then(|text| parse(&text));
        Self { path, groups: Mutex::new(groups.unwrap_or_default()) }
    }

    /// Time since a group's last comparison ended.
    pub(super) fn age(&self, group: GroupId) -> Duration {
        self.groups.lock().get(&group).map_or_default(Checkpoint::age)
    }

    /// The same without the time for which the leader may have skipped an unchanged shard.
    pub(crate) fn unverified(&self, group: GroupId) -> Duration {
        let groups = self.groups.lock();
        groups.get(&group).map_or_default(|it| it.age().saturating_sub(it.unchanged))
    }

    /// Notes the time of a shard's last write. The caller repeats this.
    pub(super) fn observe(&self, group: GroupId, written_ms: u64) {
        if let Some(it) = self.groups.lock().get_mut(&group)
            && written_ms <= it.completed_ms
        {
            it.unchanged = it.age().min(UNCHANGED_PERIOD);
        }
    }

    pub(super) fn position(&self, group: GroupId) -> Vec<u8> {
        self.groups.lock().get(&group).map_or_default(|it| it.position.clone())
    }

    pub(super) fn advance(&self, group: GroupId, position: &[u8]) {
        let position = anonymous_position(position).to_vec();
        self.groups.lock().entry(group).or_insert_with(Checkpoint::new).position = position;
    }

    pub(super) fn complete(&self, group: GroupId) {
        self.groups.lock().insert(group, Checkpoint::new());
    }

    /// Keeps a checkpoint for exactly the `local` groups, and returns the file's contents.
    pub(super) fn render(&self, local: impl Iterator<Item = GroupId>) -> String {
        let mut groups = self.groups.lock();
        let mut earlier = std::mem::take(&mut *groups);
        let mut lines = vec![HEADER.to_owned()];
        for group in local {
            let it = earlier.remove(&group).unwrap_or_else(Checkpoint::new);
            lines.push(format!("{} {} {}", group.0, it.completed_ms, hex::encode(&it.position)));
            groups.insert(group, it);
        }
        lines.join("\n")
    }

    /// Replaces the file. Blocks on the disk.
    pub(super) fn save(&self, text: &str) -> io::Result<()> {
        let mut file = AtomicFile::create_named(&self.path, "verified.new".as_ref(), SHARED)?;
        file.write_all(text.as_bytes())?;
        file.rename()
    }
}

fn parse(text: &str) -> Option<BTreeMap<GroupId, Checkpoint>> {
    let mut lines = text.lines();
    lines.next().filter(|line| *line == HEADER)?;
    let row = |line: &str| {
        let mut words = line.split(' ');
        let (group, completed_ms) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some((GroupId(group), Checkpoint::at(completed_ms, hex::decode(words.next()?)?)))
    };
    lines.map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_and_position_survive_a_restart() {
        let (dir, group) = (tempfile::tempdir().unwrap(), GroupId(1));
        fs::write(dir.path().join(FILE), "ranch-verified 1\n1 1000 \n2 1000 60").unwrap();
        let before = Checkpoints::open(dir.path());
        before.advance(group, b"\x21t\0index\0secret.md");
        let text = before.render([group].into_iter());
        assert_eq!(text, "ranch-verified 1\n1 1000 217400");
        before.save(&text).unwrap();
        let (after, year) = (Checkpoints::open(dir.path()), Duration::from_hours(24 * 365));
        assert_eq!((after.position(group), after.age(group) > year), (b"\x21t\0".to_vec(), true));
        after.complete(group);
        assert_eq!((after.position(group), after.age(group) > year), (Vec::new(), false));
    }

    #[test]
    fn up_to_a_day_without_writes_does_not_count_as_unverified() {
        let checkpoints = Checkpoints::open(Path::new("missing"));
        let unverified_hours = |(hours, written_ms): (u64, u64)| {
            let completed = Checkpoint::at(now_ms() - hours * 3_600_000, Vec::new());
            checkpoints.groups.lock().insert(GroupId(1), completed);
            checkpoints.observe(GroupId(1), written_ms);
            checkpoints.unverified(GroupId(1)).as_secs() / 3_600
        };
        assert_eq!([(20, 0), (30, 0), (20, now_ms())].map(unverified_hours), [0, 6, 20]);
    }
}
