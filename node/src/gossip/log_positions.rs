//! The durable log positions that the other nodes have reported. A node that restarts with a
//! shorter log was rolled back, for example by restoring a backup of its disk: it has forgotten
//! votes and entries that it acknowledged, and must not take part under its old incarnation. Only
//! the other nodes can know that.
//!
//! The file is not synced: a crash of the machine loses the last seconds at most, and a restored
//! backup would be older than that.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use ranch_platform::atomic_file::{AtomicFile, SHARED};
use ranch_proto::schema::Gossip;
use ranch_proto::{NodeId, hex};

const FILE: &str = "peers.txt";
const HEADER: &str = "ranch-peers 1";

/// For each node: its incarnation, and the highest log position that it has reported in that
/// incarnation.
type LogEnds = BTreeMap<NodeId, (u32, u64)>;

/// The log positions of the other nodes, and the file that stores them.
pub(crate) struct LogPositions {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct State {
    ends: LogEnds,
    unsaved: bool,
}

impl LogPositions {
    /// Reads the file in `dir`. One that is unreadable or belongs to another ranch is ignored.
    pub(crate) fn open(dir: &Path, cluster_id: &[u8]) -> Self {
        let path = dir.join(FILE);
        let text = fs::read_to_string(&path).unwrap_or_default();
        let ends = parse(&text, cluster_id).unwrap_or_default();
        Self { path, state: Mutex::new(State { ends, unsaved: false }) }
    }

    /// Merges the log position that a node reports. Returns the previously known position of its
    /// incarnation, or `u64::MAX` if the node has a later incarnation.
    pub(crate) fn merge(&self, gossip: &Gossip) -> u64 {
        let (incarnation, end) = (gossip.incarnation, gossip.log_end);
        if incarnation == 0 {
            return 0;
        }
        let mut state = self.state.lock();
        let known = state.ends.entry(NodeId(gossip.node)).or_default();
        let before = match known.0.cmp(&incarnation) {
            Ordering::Greater => return u64::MAX,
            Ordering::Equal => known.1,
            Ordering::Less => 0,
        };
        if before < end || known.0 < incarnation {
            *known = (incarnation, end);
            state.unsaved = true;
        }
        before
    }

    /// What [`Self::merge`] would return for this incarnation.
    pub(crate) fn known(&self, node: NodeId, incarnation: u32) -> u64 {
        match self.state.lock().ends.get(&node) {
            Some(&(known, end)) if known == incarnation => end,
            Some(&(known, _)) if known > incarnation && incarnation != 0 => u64::MAX,
            _ => 0,
        }
    }

    /// Writes the file if anything has changed. Blocks on the disk.
    pub(crate) fn save(&self, cluster_id: &[u8]) -> io::Result<()> {
        let text = {
            let mut state = self.state.lock();
            if !std::mem::take(&mut state.unsaved) {
                return Ok(());
            }
            render(&state.ends, cluster_id)
        };
        let mut file = AtomicFile::create_named(&self.path, "peers.new".as_ref(), SHARED)?;
        file.write_all(text.as_bytes())?;
        file.rename()
    }
}

fn render(ends: &LogEnds, cluster_id: &[u8]) -> String {
    let mut text = format!("{HEADER} {}\n", hex::encode(cluster_id));
    for (node, (incarnation, end)) in ends {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{} {incarnation} {end}", node.0);
    }
    text
}

fn parse(text: &str, cluster_id: &[u8]) -> Option<LogEnds> {
    let mut lines = text.lines();
    if lines.next()? != format!("{HEADER} {}", hex::encode(cluster_id)) {
        return None;
    }
    let row = |line: &str| {
        let mut words = line.split(' ');
        let node = NodeId(words.next()?.parse().ok()?);
        Some((node, (words.next()?.parse().ok()?, words.next()?.parse().ok()?)))
    };
    lines.map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gossip(node: u32, incarnation: u32, log_end: u64) -> Gossip {
        Gossip { node, incarnation, log_end, ..Gossip::default() }
    }

    #[test]
    fn detects_a_shorter_log_but_not_a_new_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let positions = LogPositions::open(dir.path(), b"a ranch");
        assert_eq!(positions.merge(&gossip(2, 1, 50)), 0);
        assert_eq!(positions.merge(&gossip(2, 1, 70)), 50);
        assert_eq!(positions.merge(&gossip(2, 1, 60)), 70, "the log is shorter");
        assert_eq!(positions.merge(&gossip(2, 1, 70)), 70, "the longer end is kept");
        positions.save(b"a ranch").unwrap();
        let positions = LogPositions::open(dir.path(), b"a ranch");
        assert_eq!(positions.merge(&gossip(2, 1, 71)), 70);
        assert_eq!(positions.merge(&gossip(2, 2, 3)), 0, "a new incarnation starts from 0");
        assert_eq!(positions.merge(&gossip(2, 1, 99)), u64::MAX, "the old incarnation is over");
        assert_eq!(positions.merge(&gossip(3, 0, 0)), 0, "no incarnation yet");
        positions.save(b"a ranch").unwrap();
        assert_eq!(LogPositions::open(dir.path(), b"another").merge(&gossip(2, 1, 1)), 0);
        fs::write(dir.path().join(FILE), "ranch-peers 1 \n2 x").unwrap();
        assert_eq!(LogPositions::open(dir.path(), b"").merge(&gossip(2, 1, 1)), 0);
    }
}
