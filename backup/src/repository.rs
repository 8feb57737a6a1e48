//! The directory that contains backups:
//!
//! ```text
//! ranch-backup            the version of this format
//! lock                    locked by processes that use the directory
//! chunks/ab/cdef…         chunks by the hex of their digest
//! chunks/ab/cdef….copy    second copy of the tenants' records, which every restore needs
//! checked                 when each chunk was last read, see [`crate::scrub`]
//! backups/NAME/manifest   one backup, see [`crate::manifest`]
//! backups/NAME/sequence   its position among the backups, see [`crate::catalog`]
//! ```
//!
//! A chunk gets its name when it is complete, and a manifest when all its chunks are on disk. An
//! interrupted backup has no manifest; the next run verifies its chunks and uses them.
//!
//! File systems and file managers add entries of their own. These are ignored and never removed.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::UNIX_EPOCH;

use ranch_proto::backup::{DIGEST_BYTES, Digest, digest};
use ranch_proto::hex;

use crate::catalog::{self, CatalogEntry, Origin};
use crate::error::BackupError;
use crate::manifest::{ChunkRef, Manifest};
use crate::platform;
use crate::scrub::CheckedChunks;

const FORMAT: &str = "ranch-backup 1\n";
const FORMAT_FILE: &str = "ranch-backup";
const LOCK_FILE: &str = "lock";
const CHUNKS: &str = "chunks";
const BACKUPS: &str = "backups";
const MANIFEST: &str = "manifest";
const SEQUENCE: &str = "sequence";
/// Suffix of incomplete files.
const PART: &str = ".part";
/// Extension of second copies.
const COPY: &str = "copy";
const CHECKED: &str = "checked";
/// Entries that systems create in an empty directory, besides those that begin with one of `.@#$`.
const SYSTEM_ENTRIES: [&str; 4] =
    ["lost+found", "System Volume Information", "Thumbs.db", "desktop.ini"];

/// A directory of backups.
pub struct BackupDir {
    root: PathBuf,
    /// Number of chunks written so far. It makes the names of temporary files unique.
    begun: AtomicU64,
    _lock: File,
}

/// A backup that can be read.
pub struct StoredBackup {
    pub name: String,
    pub manifest: Manifest,
    /// Digest of the manifest, which identifies the backup.
    pub digest: Digest,
}

/// Result of removing old backups.
#[derive(Debug, Default, PartialEq)]
pub struct PruneResult {
    /// Number of removed backups.
    pub backups: usize,
    /// Number of removed chunks.
    pub chunks: usize,
    /// An old backup that was kept, because no newer one is intact.
    pub spared: Option<String>,
    /// Number of backups that were kept because they belong to other clusters.
    pub of_other_clusters: usize,
}

impl BackupDir {
    /// Opens the directory for writing, and creates it if it does not exist. Fails while another
    /// process uses it.
    pub fn open_or_create(root: &Path) -> Result<Self, BackupError> {
        create_dir(root)?;
        let format = root.join(FORMAT_FILE);
        let is_harmless = |name: &String| name == LOCK_FILE || is_system_entry(name);
        if !format.exists() && !entries(root)?.iter().all(is_harmless) {
            return Err(BackupError::OtherDirectory { path: root.to_owned() });
        }
        let lock = lock(root, File::try_lock)?;
        if !format.exists() {
            write_file(&format, FORMAT.as_bytes()).map_err(BackupError::file("write", &format))?;
        }
        check_format(root)?;
        create_dir(&root.join(CHUNKS))?;
        create_dir(&root.join(BACKUPS))?;
        Ok(Self { root: root.to_owned(), begun: AtomicU64::new(0), _lock: lock })
    }

    /// Opens the directory for reading. Fails while another process writes to it.
    pub fn open(root: &Path) -> Result<Self, BackupError> {
        check_format(root)?;
        let lock = lock(root, File::try_lock_shared)?;
        Ok(Self { root: root.to_owned(), begun: AtomicU64::new(0), _lock: lock })
    }

    /// Names of all backups, oldest first.
    pub fn names(&self) -> Result<Vec<String>, BackupError> {
        Ok(self.catalog()?.into_iter().map(|entry| entry.name).collect())
    }

    fn unsorted_names(&self) -> Result<Vec<String>, BackupError> {
        let backups = self.root.join(BACKUPS);
        let mut names = entries(&backups)?;
        // An operator may have renamed a backup.
        let is_renamed =
            |name: &str| !name.ends_with(PART) && backups.join(name).join(MANIFEST).exists();
        names.retain(|name| catalog::is_generated(name) || is_renamed(name));
        Ok(names)
    }

    /// All backups, oldest first.
    fn catalog(&self) -> Result<Vec<CatalogEntry>, BackupError> {
        let entries = self.unsorted_names()?.into_iter().map(|name| CatalogEntry {
            sequence: self.sequence(&name),
            origin: self.read(&name).ok().map(|stored| Origin::from(&stored.manifest)),
            name,
        });
        Ok(catalog::sorted(entries.collect()))
    }

    fn sequence(&self, name: &str) -> Option<u64> {
        let path = self.root.join(BACKUPS).join(name).join(SEQUENCE);
        fs::read_to_string(path).ok()?.trim().parse().ok()
    }

    /// Reads a backup by name, or the newest one if all are of one cluster.
    pub fn backup(&self, name: Option<&str>) -> Result<StoredBackup, BackupError> {
        let path = self.root.clone();
        if let Some(name) = name {
            if !self.unsorted_names()?.iter().any(|known| known == name) {
                return Err(BackupError::NoBackup { name: name.to_owned(), path });
            }
            return self.read(name);
        }
        let catalog = self.catalog()?;
        let choices = catalog::choices(&catalog);
        if choices.len() > 1 {
            return Err(BackupError::SeveralClusters { path, choices });
        }
        self.read(&catalog.last().ok_or(BackupError::NoCompleteBackup { path })?.name)
    }

    /// Reads a manifest.
    pub fn read(&self, name: &str) -> Result<StoredBackup, BackupError> {
        let path = self.root.join(BACKUPS).join(name).join(MANIFEST);
        let stored = fs::read(&path).map_err(BackupError::file("read", &path))?;
        let decoded = Manifest::decode(&stored);
        let (manifest, digest) =
            decoded.map_err(|fault| BackupError::Manifest { name: name.to_owned(), fault })?;
        Ok(StoredBackup { name: name.to_owned(), manifest, digest })
    }

    /// Returns the chunks of all readable manifests, with their lengths. Manifests are written
    /// after their chunks, so these chunks were on disk.
    pub fn known(&self) -> Result<HashMap<String, u64>, BackupError> {
        let mut known = HashMap::new();
        for name in self.unsorted_names()? {
            // A damaged manifest proves nothing.
            let Ok(stored) = self.read(&name) else { continue };
            let chunks = stored.manifest.chunks();
            known.extend(chunks.map(|chunk| (chunk.digest.clone(), chunk.bytes)));
        }
        Ok(known)
    }

    /// Path of a chunk, which need not exist.
    pub fn path_of(&self, digest: &str) -> PathBuf {
        let (first, rest) = digest.split_at_checked(2).unwrap_or(("", digest));
        self.root.join(CHUNKS).join(first).join(rest)
    }

    /// Whether a file with the length of this chunk exists.
    pub fn has(&self, chunk: &ChunkRef) -> bool {
        fs::metadata(self.path_of(&chunk.digest)).is_ok_and(|about| about.len() == chunk.bytes)
    }

    /// Reads a chunk and verifies its digest.
    pub fn chunk(&self, chunk: &ChunkRef) -> Result<Vec<u8>, BackupError> {
        read_chunk(self.path_of(&chunk.digest), chunk)
    }

    /// Modification time of a chunk's file, in nanoseconds since the Unix epoch; `None` if it does
    /// not exist.
    pub fn modified_ns(&self, digest: &str) -> Option<u64> {
        let modified = fs::metadata(self.path_of(digest)).ok()?.modified().ok()?;
        modified.duration_since(UNIX_EPOCH).ok().map(|since| since.as_nanos() as u64)
    }

    /// Reads a chunk from the disk and verifies it. If it has a second copy, an intact copy
    /// replaces a damaged one.
    pub fn check(&self, chunk: &ChunkRef) -> Result<(), BackupError> {
        let (path, copy) = (self.path_of(&chunk.digest), self.copy_of(&chunk.digest));
        for path in [&path, &copy] {
            if let Ok(file) = File::open(path) {
                // Cached pages may be intact although the disk is damaged.
                platform::drop_cached(&file);
            }
        }
        let first = read_chunk(path.clone(), chunk);
        if !copy.exists() {
            return first.map(drop);
        }
        match (first, read_chunk(copy.clone(), chunk)) {
            (Ok(_), Ok(_)) => Ok(()),
            (Ok(bytes), Err(_)) => self.put_chunk(&copy, &bytes),
            (Err(error), Ok(bytes)) if error.is_damage() => self.put_chunk(&path, &bytes),
            (Err(error), _) => Err(error),
        }
    }

    /// Reads the tenants' records, from the second copy if the first is damaged.
    pub fn records(&self, chunk: &ChunkRef) -> Result<Vec<u8>, BackupError> {
        self.chunk(chunk)
            .or_else(|error| read_chunk(self.copy_of(&chunk.digest), chunk).map_err(|_| error))
    }

    /// Stores the second copy of the tenants' records, unless it exists.
    pub fn store_copy(&self, chunk: &ChunkRef, bytes: &[u8]) -> Result<(), BackupError> {
        let copy = self.copy_of(&chunk.digest);
        match read_chunk(copy.clone(), chunk) {
            Ok(_) => Ok(()),
            Err(_) => self.put_chunk(&copy, bytes),
        }
    }

    fn copy_of(&self, digest: &str) -> PathBuf {
        self.path_of(digest).with_extension(COPY)
    }

    /// Reads the file `checked`; `None` if it is missing or damaged.
    pub fn read_checked(&self) -> Option<CheckedChunks> {
        let stored = fs::read(self.root.join(CHECKED)).ok()?;
        let (written, json) = stored.split_at_checked(2 * DIGEST_BYTES)?;
        (hex::encode(&digest(json)).as_bytes() == written).then_some(())?;
        serde_json::from_slice(json).ok()
    }

    /// Replaces the file `checked`.
    pub fn write_checked(&self, log: &CheckedChunks) -> Result<(), BackupError> {
        let path = self.root.join(CHECKED);
        let written = serde_json::to_vec(log).map_err(io::Error::from).and_then(|mut json| {
            json.insert(0, b'\n');
            write_file(&path, &[hex::encode(&digest(&json)).as_bytes(), &json].concat())
        });
        written.map_err(BackupError::file("write", &path))
    }

    /// Stores a chunk. It is synced to disk with the next manifest.
    pub fn store(&self, chunk: &ChunkRef, bytes: &[u8]) -> Result<(), BackupError> {
        self.put_chunk(&self.path_of(&chunk.digest), bytes)
    }

    fn put_chunk(&self, path: &Path, bytes: &[u8]) -> Result<(), BackupError> {
        if let Some(parent) = path.parent() {
            create_dir(parent)?;
        }
        let part = path.with_extension(format!("{}{PART}", self.begun.fetch_add(1, Relaxed)));
        let written = create_file(&part).and_then(|mut file| {
            file.write_all(bytes)?;
            // Starts to write it back now, instead of all chunks at the end.
            platform::begin_sync(&file)
        });
        let stored = written.and_then(|()| fs::rename(&part, path));
        stored.map_err(|error| {
            // Only the first error matters.
            let _ = fs::remove_file(&part);
            BackupError::file("write", path)(error)
        })
    }

    /// Syncs all chunks and then stores the manifest. Returns the name of the backup, which begins
    /// with `wanted`.
    pub fn finish(&self, wanted: &str, manifest: &Manifest) -> Result<String, BackupError> {
        let backups = self.root.join(BACKUPS);
        platform::finish_sync(&self.root).map_err(BackupError::file("sync", &self.root))?;
        let names = self.unsorted_names()?;
        let last = names.iter().filter_map(|name| self.sequence(name)).max().unwrap_or(0);
        let mut name = wanted.to_owned();
        let mut again = 1;
        while names.contains(&name) {
            again += 1;
            name = format!("{wanted}-{again}");
        }
        let part = backups.join(format!("{name}{PART}"));
        create_dir(&part)?;
        let stored = manifest.encode().map_err(io::Error::from);
        let written = stored.and_then(|stored| {
            write_file(&part.join(SEQUENCE), format!("{}\n", last.saturating_add(1)).as_bytes())?;
            write_file(&part.join(MANIFEST), &stored)?;
            fs::rename(&part, backups.join(&name))?;
            platform::sync_dir(&backups)
        });
        written.map_err(BackupError::file("write", &part.join(MANIFEST)))?;
        Ok(name)
    }

    /// Removes the backups of a cluster except the newest `keep`, and all chunks that no backup
    /// needs any more. If each of the newest needs one of the `damaged` chunks, the newest intact
    /// backup is kept as well. Backups that an operator has renamed stay.
    pub fn prune(
        &self,
        cluster_id: &str,
        keep: usize,
        damaged: &HashSet<String>,
    ) -> Result<PruneResult, BackupError> {
        let (backups, catalog) = (self.root.join(BACKUPS), self.catalog()?);
        if let Some(unreadable) = catalog.iter().find(|entry| entry.origin.is_none()) {
            return Err(BackupError::NotPruned { path: backups.join(&unreadable.name) });
        }
        let (mut own, others): (Vec<_>, Vec<_>) =
            catalog.into_iter().partition(|entry| entry.is_of(cluster_id));
        // The backup just taken stays, even if one without a sequence number seems to be newer.
        let last = own.iter().filter_map(|entry| entry.sequence).max();
        own.sort_by_key(|entry| entry.sequence == last);
        let names = own.into_iter().map(|entry| entry.name);
        let names: Vec<_> = names.filter(|name| catalog::is_generated(name)).collect();
        let old = &names[..names.len().saturating_sub(keep)];
        let is_whole = |name: &&String| {
            self.read(name).is_ok_and(|stored| {
                !stored.manifest.chunks().any(|chunk| damaged.contains(&chunk.digest))
            })
        };
        let spared = names.iter().rev().find(is_whole).filter(|name| old.contains(name));
        let old: Vec<&String> = old.iter().filter(|name| Some(*name) != spared).collect();
        for name in &old {
            let path = backups.join(name);
            let gone = backups.join(format!("{name}{PART}"));
            fs::rename(&path, &gone).map_err(BackupError::file("remove", &path))?;
        }
        platform::sync_dir(&backups).map_err(BackupError::file("sync", &backups))?;
        self.remove_incomplete()?;
        Ok(PruneResult {
            backups: old.len(),
            chunks: self.remove_unknown()?,
            spared: spared.cloned(),
            of_other_clusters: others.len(),
        })
    }

    /// Removes the remains of backups that were pruned or interrupted.
    fn remove_incomplete(&self) -> Result<(), BackupError> {
        let backups = self.root.join(BACKUPS);
        for name in entries(&backups)? {
            if !name.strip_suffix(PART).is_some_and(catalog::is_generated) {
                continue;
            }
            let dir = backups.join(name);
            for path in [MANIFEST, SEQUENCE].map(|file| dir.join(file)) {
                if path.exists() {
                    fs::remove_file(&path).map_err(BackupError::file("remove", &path))?;
                }
            }
            // The directory stays if it has files of others.
            let _ = fs::remove_dir(&dir);
        }
        Ok(())
    }

    /// Removes chunks that no backup needs.
    fn remove_unknown(&self) -> Result<usize, BackupError> {
        let mut needed = HashSet::new();
        for name in self.unsorted_names()? {
            needed.extend(self.read(&name)?.manifest.chunks().map(|chunk| chunk.digest.clone()));
        }
        let chunks = self.root.join(CHUNKS);
        let mut removed = 0;
        for first in entries(&chunks)? {
            if !is_hex(&first, 2) || !chunks.join(&first).is_dir() {
                continue;
            }
            for file in entries(&chunks.join(&first))? {
                let (rest, extension) = file.split_once('.').unwrap_or((&file, ""));
                let is_part = extension.ends_with(PART);
                let is_own = is_hex(rest, 2 * DIGEST_BYTES - 2)
                    && (is_part || ["", COPY].contains(&extension));
                if is_own && (is_part || !needed.contains(&format!("{first}{rest}"))) {
                    let path = chunks.join(&first).join(&file);
                    fs::remove_file(&path).map_err(BackupError::file("remove", &path))?;
                    removed += usize::from(extension != COPY);
                }
            }
        }
        Ok(removed)
    }
}

fn is_hex(name: &str, digits: usize) -> bool {
    name.len() == digits && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_system_entry(name: &str) -> bool {
    name.starts_with(['.', '@', '#', '$']) || SYSTEM_ENTRIES.contains(&name)
}

/// Reads a chunk from a file and verifies its digest.
fn read_chunk(path: PathBuf, chunk: &ChunkRef) -> Result<Vec<u8>, BackupError> {
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(BackupError::MissingChunk { path });
        }
        Err(error) => return Err(BackupError::file("read", &path)(error)),
    };
    if hex::encode(&digest(&bytes)) != chunk.digest || bytes.len() as u64 != chunk.bytes {
        return Err(BackupError::DamagedChunk { path });
    }
    Ok(bytes)
}

fn entries(path: &Path) -> Result<Vec<String>, BackupError> {
    let entries = fs::read_dir(path).map_err(BackupError::file("read", path))?;
    let name = |entry: io::Result<fs::DirEntry>| {
        entry.map(|entry| entry.file_name().to_string_lossy().into_owned())
    };
    entries.map(name).collect::<Result<_, _>>().map_err(BackupError::file("read", path))
}

fn check_format(root: &Path) -> Result<(), BackupError> {
    let path = root.join(FORMAT_FILE);
    match fs::read_to_string(&path) {
        Ok(text) if text == FORMAT => Ok(()),
        Ok(text) => Err(BackupError::Format { path, found: text.trim().to_owned() }),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Err(BackupError::NoDirectory { path: root.to_owned() })
        }
        Err(error) => Err(BackupError::file("read", &path)(error)),
    }
}

fn lock(root: &Path, try_lock: fn(&File) -> Result<(), TryLockError>) -> Result<File, BackupError> {
    let path = root.join(LOCK_FILE);
    let mut options = OpenOptions::new();
    let opened = if path.exists() { options.read(true) } else { options.create(true).write(true) };
    let file = platform::owner_only(opened).open(&path);
    let file = file.map_err(BackupError::file("open", &path))?;
    match try_lock(&file) {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(BackupError::InUse { path: root.to_owned() }),
        Err(TryLockError::Error(error)) => Err(BackupError::file("lock", &path)(error)),
    }
}

/// Creates a directory that only its owner can read, because backups contain all texts.
fn create_dir(path: &Path) -> Result<(), BackupError> {
    platform::create_private_dir(path).map_err(BackupError::file("create", path))
}

fn create_file(path: &Path) -> io::Result<File> {
    platform::owner_only(OpenOptions::new().write(true).create(true).truncate(true)).open(path)
}

fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    let mut file = tempfile::Builder::new().prefix(".ranch-").suffix(PART).tempfile_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    platform::sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(chunks: &[&ChunkRef]) -> Manifest {
        let records = chunks[0].clone();
        let chunks = chunks.iter().map(|chunk| (*chunk).clone()).collect();
        let tenant = crate::manifest::StoredTenant { chunks, ..Default::default() };
        Manifest {
            begun: String::new(),
            version: String::new(),
            cluster_id: String::new(),
            cluster_name: String::new(),
            records,
            shards: Vec::new(),
            tenants: vec![tenant],
        }
    }

    /// The name of a backup of this year.
    fn year(year: u32) -> String {
        catalog::name_of(&format!("{year}-01-01T00:00:00Z"))
    }

    fn stored(dir: &BackupDir, text: &[u8]) -> ChunkRef {
        let chunk = ChunkRef::new(&digest(text), text.len() as u64);
        dir.store(&chunk, text).unwrap();
        chunk
    }

    #[test]
    fn chunks_that_only_old_backups_need_are_removed() {
        let place = tempfile::tempdir().unwrap();
        let dir = BackupDir::open_or_create(&place.path().join("b")).unwrap();
        let [both, old, new] = [&b"both"[..], b"old", b"new"].map(|text| stored(&dir, text));
        let (first, second) = (year(2026), format!("{}-2", year(2026)));
        assert_eq!(dir.finish(&first, &manifest(&[&both, &old])).unwrap(), first);
        assert_eq!(dir.finish(&first, &manifest(&[&both, &new])).unwrap(), second);
        stored(&dir, b"cut short");
        let none = HashSet::new();
        let removed = |backups, chunks| PruneResult { backups, chunks, ..PruneResult::default() };
        assert_eq!(dir.prune("", 2, &none).unwrap(), removed(0, 1));
        assert_eq!(dir.prune("", 1, &none).unwrap(), removed(1, 1));
        assert_eq!(dir.names().unwrap(), [second.as_str()]);
        assert!(dir.has(&both) && dir.has(&new) && !dir.has(&old));
        assert_eq!(dir.chunk(&new).unwrap(), b"new");
        assert_eq!(dir.backup(None).unwrap().name, second);
    }

    #[test]
    fn the_newest_intact_backup_is_never_removed() {
        let place = tempfile::tempdir().unwrap();
        let dir = BackupDir::open_or_create(place.path()).unwrap();
        let [a, b, bad] = [&b"a"[..], b"b", b"bad"].map(|text| stored(&dir, text));
        for (name, chunk) in [(2001, &a), (2002, &b), (2003, &bad), (2004, &bad)] {
            dir.finish(&year(name), &manifest(&[chunk])).unwrap();
        }
        let damaged = HashSet::from([bad.digest.clone()]);
        let spared = Some(year(2002));
        assert_eq!(
            dir.prune("", 1, &damaged).unwrap(),
            PruneResult { backups: 2, chunks: 1, spared, of_other_clusters: 0 }
        );
        assert_eq!(dir.names().unwrap(), [2002, 2004].map(year));
        assert!(dir.has(&b) && !dir.has(&a));
        dir.finish(&year(2005), &manifest(&[&a])).unwrap();
        assert_eq!(
            dir.prune("", 2, &damaged).unwrap(),
            PruneResult { backups: 1, chunks: 1, ..PruneResult::default() }
        );
        assert_eq!(dir.names().unwrap(), [2004, 2005].map(year));
    }

    #[test]
    fn records_are_intact_while_one_copy_is() {
        let place = tempfile::tempdir().unwrap();
        let dir = BackupDir::open_or_create(place.path()).unwrap();
        let chunk = stored(&dir, b"hay");
        dir.store_copy(&chunk, b"hay").unwrap();
        dir.finish("t", &manifest(&[&chunk])).unwrap();
        for path in [dir.path_of(&chunk.digest), dir.copy_of(&chunk.digest)] {
            fs::write(&path, b"hey").unwrap();
            assert_eq!(dir.records(&chunk).unwrap(), b"hay");
            dir.check(&chunk).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"hay", "the intact copy replaces it");
        }
        assert_eq!(dir.prune("", 1, &HashSet::new()).unwrap().chunks, 0);
        assert!(dir.copy_of(&chunk.digest).exists());
        fs::remove_file(dir.path_of(&chunk.digest)).unwrap();
        fs::write(dir.copy_of(&chunk.digest), b"hey").unwrap();
        assert!(dir.check(&chunk).unwrap_err().is_damage());
        assert!(matches!(dir.records(&chunk), Err(BackupError::MissingChunk { .. })));
    }

    #[test]
    fn a_damaged_list_of_checks_is_ignored() {
        let place = tempfile::tempdir().unwrap();
        let dir = BackupDir::open_or_create(place.path()).unwrap();
        assert_eq!(dir.read_checked(), None);
        dir.write_checked(&CheckedChunks::default()).unwrap();
        assert_eq!(dir.read_checked(), Some(CheckedChunks::default()));
        let path = place.path().join(CHECKED);
        let whole = fs::read(&path).unwrap();
        for at in [0, whole.len() - 3] {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            fs::write(&path, &changed).unwrap();
            assert_eq!(dir.read_checked(), None, "byte {at}");
        }
        fs::write(&path, &whole[..9]).unwrap();
        assert_eq!(dir.read_checked(), None);
    }

    #[test]
    fn each_kind_of_damage_has_its_own_error() {
        let place = tempfile::tempdir().unwrap();
        let dir = BackupDir::open_or_create(place.path()).unwrap();
        let chunk = stored(&dir, b"hay");
        let name = dir.finish("t", &manifest(&[&chunk])).unwrap();
        fs::write(dir.path_of(&chunk.digest), b"hey").unwrap();
        assert!(matches!(dir.chunk(&chunk), Err(BackupError::DamagedChunk { .. })));
        fs::remove_file(dir.path_of(&chunk.digest)).unwrap();
        assert!(matches!(dir.chunk(&chunk), Err(BackupError::MissingChunk { .. })));
        let file = place.path().join("backups").join(&name).join("manifest");
        let text = fs::read(&file).unwrap();
        fs::write(&file, &text[..text.len() / 2]).unwrap();
        assert!(matches!(dir.backup(None), Err(BackupError::Manifest { .. })));
        assert!(
            dir.prune("", 1, &HashSet::new()).is_err(),
            "nothing is removed while a remaining manifest is unreadable"
        );
        assert!(matches!(dir.backup(Some("x")), Err(BackupError::NoBackup { .. })));
    }

    #[test]
    fn a_directory_contains_only_backups_and_has_one_writer() {
        let place = tempfile::tempdir().unwrap();
        assert!(matches!(BackupDir::open(place.path()), Err(BackupError::NoDirectory { .. })));
        fs::write(place.path().join("x"), "").unwrap();
        let other = BackupDir::open_or_create(place.path());
        assert!(matches!(other, Err(BackupError::OtherDirectory { .. })));
        let path = place.path().join("b");
        let first = BackupDir::open_or_create(&path).unwrap();
        assert!(matches!(BackupDir::open_or_create(&path), Err(BackupError::InUse { .. })));
        assert!(matches!(BackupDir::open(&path), Err(BackupError::InUse { .. })));
        drop(first);
        let readers = (BackupDir::open(&path).unwrap(), BackupDir::open(&path).unwrap());
        assert!(matches!(readers.0.backup(None), Err(BackupError::NoCompleteBackup { .. })));
        drop(readers);
        fs::write(path.join("ranch-backup"), "ranch-backup 2\n").unwrap();
        assert!(matches!(BackupDir::open(&path), Err(BackupError::Format { .. })));
    }

    #[test]
    fn a_wrong_clock_does_not_change_the_order() {
        let place = tempfile::tempdir().unwrap();
        let dir = BackupDir::open_or_create(place.path()).unwrap();
        let chunk = stored(&dir, b"hay");
        for taken in [2099, 2026, 1970] {
            dir.finish(&year(taken), &manifest(&[&chunk])).unwrap();
        }
        dir.prune("", 2, &HashSet::new()).unwrap();
        assert_eq!(dir.names().unwrap(), [2026, 1970].map(year));
        assert_eq!(dir.backup(None).unwrap().name, year(1970));
    }

    #[test]
    fn unreadable_and_renamed_backups_keep_their_chunks() {
        let place = tempfile::tempdir().unwrap();
        let dir = BackupDir::open_or_create(place.path()).unwrap();
        let [old, new] = [b"old", b"new"].map(|text| stored(&dir, text));
        dir.finish(&year(2025), &manifest(&[&old])).unwrap();
        dir.finish(&year(2026), &manifest(&[&new])).unwrap();
        let backup = place.path().join(BACKUPS).join(year(2025));
        let whole = fs::read(backup.join(MANIFEST)).unwrap();
        fs::write(backup.join(MANIFEST), "ranch-backup 2 x\n").unwrap();
        let pruned = dir.prune("", 1, &HashSet::new());
        assert!(matches!(pruned, Err(BackupError::NotPruned { path }) if path == backup));
        fs::write(backup.join(MANIFEST), whole).unwrap();
        fs::rename(&backup, backup.with_file_name("before-upgrade")).unwrap();
        assert_eq!(dir.prune("", 1, &HashSet::new()).unwrap(), PruneResult::default());
        assert!(dir.has(&old));
    }

    #[test]
    fn foreign_entries_are_ignored_and_kept() {
        let place = tempfile::tempdir().unwrap();
        fs::create_dir(place.path().join("lost+found")).unwrap();
        fs::write(place.path().join(".DS_Store"), "").unwrap();
        let dir = BackupDir::open_or_create(place.path()).unwrap();
        let [old, new] = [b"old", b"new"].map(|text| stored(&dir, text));
        dir.finish(&year(2025), &manifest(&[&old])).unwrap();
        dir.finish(&year(2026), &manifest(&[&new])).unwrap();
        let folder = format!("chunks/{}", &old.digest[..2]);
        let strays = ["backups", "backups/@eaDir", "chunks", "chunks/@eaDir", &folder];
        let strays = strays.map(|folder| place.path().join(folder).join("Thumbs.db"));
        for stray in &strays {
            fs::create_dir_all(stray.parent().unwrap()).unwrap();
            fs::write(stray, "").unwrap();
        }
        let pruned = dir.prune("", 1, &HashSet::new()).unwrap();
        assert_eq!((pruned.backups, pruned.chunks), (1, 1));
        assert_eq!(dir.names().unwrap(), [year(2026)]);
        assert!(strays.iter().all(|stray| stray.exists()));
    }
}
