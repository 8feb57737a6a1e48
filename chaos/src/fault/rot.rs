//! Damaged data: bytes that changed while a node was stopped, or an old backup.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use super::{FaultKind, Injection};
use crate::error::HarnessError;
use crate::ranch::Ranch;
use crate::tool;

/// Size of the damaged part, as in a bad sector or a misdirected write.
const BLOCK: u64 = 4096;
/// Name of the backup directory, beside the data.
const BACKUP: &str = "backup";

/// Nodes that will start from damaged or old data.
#[derive(Debug)]
pub struct DamagedData {
    kind: FaultKind,
    nodes: Vec<u32>,
    /// Number of changed bytes, or of backups that are older than the data.
    changed: u64,
}

impl DamagedData {
    /// Stops the nodes and damages their data. For a stale backup, copies the data instead and lets
    /// the nodes continue.
    pub fn begin(
        injection: Injection<'_>,
        ranch: &mut Ranch,
        rng: &mut Rng,
    ) -> Result<Self, HarnessError> {
        let Injection { spec, nodes, .. } = injection;
        let mut changed = 0;
        ranch.revive()?;
        for &node in nodes {
            ranch.node(node)?.kill()?;
            let dir = ranch.node_config(node)?.data_dir.clone();
            if spec.kind == FaultKind::StaleBackup {
                copy(&dir, &backup_of(&dir))?;
                ranch.node(node)?.start()?;
            } else {
                changed += damage(&dir, rng).map_err(HarnessError::io("damaging files"))?;
            }
        }
        Ok(Self { kind: spec.kind, nodes: nodes.to_vec(), changed })
    }

    /// Starts the nodes with the changed data. Returns the number of effects.
    pub fn heal(mut self, ranch: &mut Ranch) -> Result<u64, HarnessError> {
        for &node in &self.nodes {
            if self.kind == FaultKind::StaleBackup {
                if ranch.node(node)?.is_running() {
                    ranch.node(node)?.kill()?;
                }
                let dir = ranch.node_config(node)?.data_dir.clone();
                let backup = backup_of(&dir);
                self.changed += u64::from(newest(&dir) > newest(&backup));
                fs::remove_dir_all(&dir).map_err(HarnessError::io("restoring a backup"))?;
                fs::rename(&backup, &dir).map_err(HarnessError::io("restoring a backup"))?;
            }
            ranch.node(node)?.start()?;
        }
        Ok(self.changed)
    }
}

fn backup_of(dir: &Path) -> PathBuf {
    dir.with_file_name(BACKUP)
}

fn copy(from: &Path, to: &Path) -> Result<(), HarnessError> {
    let _ = fs::remove_dir_all(to);
    let paths = [from.to_string_lossy(), to.to_string_lossy()];
    tool::run("cp", &["-a", "--sparse=always", &paths[0], &paths[1]]).map(drop)
}

/// When the log was last written.
fn newest(dir: &Path) -> Option<std::time::SystemTime> {
    fs::metadata(dir.join("log/watermark")).ok()?.modified().ok()
}

/// Changes a few bytes of one file of a node. Returns their number.
fn damage(dir: &Path, rng: &mut Rng) -> std::io::Result<u64> {
    let mut files = Vec::new();
    for part in ["log", "log/segments", "state/db"] {
        for entry in fs::read_dir(dir.join(part))?.flatten() {
            let path = entry.path();
            // Nothing reads RocksDB's text log.
            let read =
                !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("LOG"));
            if read && entry.metadata()?.is_file() && entry.metadata()?.len() > 0 {
                files.push(path);
            }
        }
    }
    files.sort();
    let mut changed = 0;
    // Zeroing a block that has only zeros changes nothing: then damage another file.
    while changed == 0 && !files.is_empty() {
        let path = files.swap_remove(rng.usize(..files.len()));
        changed = damage_file(&path, rng)?;
    }
    Ok(changed)
}

fn damage_file(path: &Path, rng: &mut Rng) -> std::io::Result<u64> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    // Segments of the log end with zeros that nobody reads.
    let Some(last) = fs::read(path)?.iter().rposition(|byte| *byte != 0) else { return Ok(0) };
    let length = last as u64 + 1;
    let blocks = length.div_ceil(BLOCK);
    let at = rng.u64(..blocks) * BLOCK;
    let mut block = vec![0; BLOCK.min(length - at) as usize];
    file.read_exact_at(&mut block, at)?;
    let before = block.clone();
    match rng.u8(..4) {
        // Flip a bit.
        0 => {
            let bit = rng.usize(..block.len() * 8);
            block[bit / 8] ^= 1 << (bit % 8);
        }
        // Zero the block.
        1 => block.fill(0),
        // Put another block of the file in its place.
        2 if blocks > 1 => {
            let other = rng.u64(..blocks) * BLOCK;
            let mut replacement = vec![0; block.len().min((length - other) as usize)];
            file.read_exact_at(&mut replacement, other)?;
            block[..replacement.len()].copy_from_slice(&replacement);
        }
        // Cut off the end.
        _ => {
            let keep = length - rng.u64(1..=length.min(BLOCK));
            file.set_len(keep)?;
            file.sync_all()?;
            return Ok(length - keep);
        }
    }
    file.write_all_at(&block, at)?;
    file.sync_all()?;
    Ok(before.iter().zip(&block).filter(|(a, b)| a != b).count() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_returns_the_number_of_changed_bytes() {
        let dir = tempfile::tempdir().unwrap();
        for part in ["log/segments", "state/db"] {
            fs::create_dir_all(dir.path().join(part)).unwrap();
        }
        let bytes: Vec<u8> = (0..20_000_u32).map(|at| (at * 7 % 251) as u8).collect();
        let path = dir.path().join("state/db/1.sst");
        fs::write(dir.path().join("state/db/LOG"), "not this one").unwrap();
        for seed in 0..40 {
            fs::write(&path, &bytes).unwrap();
            let changed = damage(dir.path(), &mut Rng::with_seed(seed)).unwrap();
            let found = fs::read(&path).unwrap();
            let cut = (bytes.len() - found.len()) as u64;
            let differ = bytes.iter().zip(&found).filter(|(a, b)| a != b).count() as u64;
            assert_eq!(changed, cut + differ);
            assert!(changed > 0 || differ == 0, "seed {seed}");
        }
        assert_eq!(fs::read(dir.path().join("state/db/LOG")).unwrap(), b"not this one");
    }
}
