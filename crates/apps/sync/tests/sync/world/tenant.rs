//! A tenant in memory, with the behaviour that docs/reference/api.md and docs/how-to/folders.md
//! describe.

use std::collections::BTreeMap;

use bytes::Bytes;
use ranch_sync::local::Failure;
use ranch_sync::names::is_inside;
use ranch_sync::remote::{
    Attributes, Change, ChangeCause, Changes, FolderMove, Identity, LargeWrite, Metadata, Scroll,
    ScrollWrite, Version,
};
use ranch_sync::trees::RemoteFile;
use ranch_sync::{Checksum, Problem};

use super::folder::Files;

#[derive(Clone)]
struct Entry {
    revision: u64,
    time: u64,
    path: String,
    contents: Option<Bytes>,
    moved_from: Option<(String, u64)>,
    folder_move: Option<Box<FolderMove>>,
    cause: Option<ChangeCause>,
    key_id: String,
    mtime_ms: Option<i64>,
    is_executable: bool,
}

#[derive(Clone)]
pub struct Tenant {
    pub identity: Identity,
    pub revision: u64,
    pub time: u64,
    /// Seconds to live, by path.
    pub ttl_s: BTreeMap<String, u64>,
    /// Paths that the key may read but not write.
    pub read_only: Vec<String>,
    /// Folders that are excluded from the search by meaning.
    pub excluded: Vec<String>,
    /// The bytes that open uploads have received.
    pub uploads: BTreeMap<(String, Checksum), Vec<u8>>,
    /// Bytes of contents that syncs have sent or received.
    pub transferred: usize,
    /// The beginnings of the contents that must never arrive.
    pub secrets: Vec<Vec<u8>>,
    /// The id of the key with which the next changes are reverts.
    pub reverting_key: Option<String>,
    /// The id of the key that makes the next changes, unless it is the folders' key.
    pub acting_key: Option<String>,
    /// False for the changes that a cluster has stored below version 10.
    pub records_folders: bool,
    /// The changes up to this revision are incomplete.
    forgotten: u64,
    log: Vec<Entry>,
}

impl Default for Tenant {
    fn default() -> Self {
        let identity = Identity {
            may_write: true,
            scroll_bytes_max: 1 << 20,
            file_bytes_max: 1 << 30,
            ..Identity::default()
        };
        Self {
            identity,
            revision: 0,
            time: 0,
            ttl_s: BTreeMap::new(),
            read_only: Vec::new(),
            excluded: Vec::new(),
            uploads: BTreeMap::new(),
            transferred: 0,
            secrets: Vec::new(),
            reverting_key: None,
            acting_key: None,
            records_folders: true,
            forgotten: 0,
            log: Vec::new(),
        }
    }
}

impl Tenant {
    fn latest(&self) -> BTreeMap<&str, &Entry> {
        self.log.iter().map(|entry| (entry.path.as_str(), entry)).collect()
    }

    pub fn files(&self) -> Files {
        let file = |entry: &Entry| Some((entry.path.clone(), entry.contents.as_ref()?.to_vec()));
        self.latest().into_values().filter_map(file).collect()
    }

    pub fn read(&self, path: &str) -> Option<Scroll> {
        let entry = self.log.iter().rfind(|entry| entry.path == path)?;
        let ttl_s = self.ttl_s.get(path).copied();
        let attributes = Attributes::stored(entry.mtime_ms, entry.is_executable);
        Some(Scroll {
            revision: entry.revision,
            contents: entry.contents.clone()?,
            ttl_s,
            attributes,
        })
    }

    pub fn describe(&self, path: &str) -> Option<Metadata> {
        let Scroll { revision, contents, ttl_s, attributes } = self.read(path)?;
        let (size, hash) = (contents.len() as u64, Some(Checksum::of(&contents).to_string()));
        Some(Metadata { revision, size, hash, media_type: None, attributes, ttl_s })
    }

    pub fn is_executable(&self, path: &str) -> bool {
        self.read(path).is_some_and(|scroll| scroll.attributes.executable == Some(true))
    }

    pub fn assert_public(&self, contents: &[u8]) {
        let has = |secret: &&Vec<u8>| contents.windows(secret.len()).any(|it| it == &secret[..]);
        let leaked = self.secrets.iter().find(has).map(|it| String::from_utf8_lossy(it));
        assert!(
            leaked.is_none(),
            "the secret {} has reached the ranch",
            leaked.unwrap_or_default()
        );
    }

    pub fn put(&mut self, path: &str, contents: Option<&[u8]>) -> u64 {
        self.put_with(path, contents, Attributes::default())
    }

    pub fn put_with(&mut self, path: &str, contents: Option<&[u8]>, attributes: Attributes) -> u64 {
        self.assert_public(contents.unwrap_or_default());
        (self.revision, self.time) = (self.revision + 1, self.time + 1);
        let key = self.reverting_key.as_ref().or(self.acting_key.as_ref());
        self.log.push(Entry {
            revision: self.revision,
            time: self.time,
            path: path.to_owned(),
            contents: contents.map(Bytes::copy_from_slice),
            moved_from: None,
            folder_move: None,
            cause: self.reverting_key.as_ref().map(|_| ChangeCause::Restore),
            key_id: key.unwrap_or(&self.identity.key_id).clone(),
            mtime_ms: attributes.mtime_ms,
            is_executable: attributes.executable.unwrap_or_else(|| self.is_executable(path)),
        });
        self.revision
    }

    pub fn commit(&mut self, write: &LargeWrite, attributes: Attributes) -> Result<u64, Failure> {
        let LargeWrite { path, checksum, if_revision, .. } = write;
        let key = (path.clone(), *checksum);
        // The other folder may have committed or abandoned the same upload.
        let received = self.uploads.get(&key).filter(|it| Checksum::of(it) == *checksum);
        let contents = Bytes::from(received.ok_or(Failure::Changed)?.clone());
        let (contents, if_revision) = (Some(contents), *if_revision);
        let revision = self.write(&ScrollWrite { path, contents, if_revision, attributes })?;
        self.uploads.remove(&key);
        Ok(revision)
    }

    pub fn write(&mut self, write: &ScrollWrite<'_>) -> Result<u64, Failure> {
        if self.read(write.path).map_or(0, |scroll| scroll.revision) != write.if_revision {
            return Err(Failure::Changed);
        }
        if !self.identity.may_write {
            return Err(Failure::Problem(Problem::ReadOnlyKey));
        }
        self.check_scope(write.path)?;
        Ok(self.put_with(write.path, write.contents.as_deref(), write.attributes))
    }

    fn check_scope(&self, path: &str) -> Result<(), Failure> {
        let refusal = Failure::Problem(Problem::Refused { reason: "403".to_owned() });
        if self.read_only.iter().any(|it| it == path) { Err(refusal) } else { Ok(()) }
    }

    /// Also moves the scrolls below the source, and moves a single scroll into an existing folder.
    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        self.check_scope(from).and(self.check_scope(to))?;
        let files = self.files();
        let folder = format!("{}/", from.trim_end_matches('/'));
        let is_source = |path: &&String| *path == from || path.starts_with(&folder);
        let sources: Vec<_> = files.keys().filter(is_source).collect();
        let enters = sources == [from]
            && !files.contains_key(to)
            && files.keys().any(|path| path.starts_with(&format!("{to}/")));
        let name = ranch_sync::names::file_name(from);
        let to = if enters { format!("{to}/{name}") } else { to.to_owned() };
        let target = |source: &str| format!("{to}{}", &source[from.len()..]);
        let is_taken = sources.iter().any(|source| files.contains_key(&target(source)));
        if sources.is_empty() || is_taken || is_source(&&to) || self.would_expose(from, &to) {
            return Err(Failure::Changed);
        }
        let moved = FolderMove::new(from.trim_end_matches('/'), to.trim_end_matches('/'));
        let is_whole =
            !self.read_only.iter().any(|it| is_inside(it, &moved.from) || is_inside(it, &moved.to));
        for source in sources {
            self.move_scroll(source, &target(source));
            if self.records_folders && is_whole && source != from {
                for entry in self.log.iter_mut().rev().take(2) {
                    entry.folder_move = Some(Box::new(moved.clone()));
                }
            }
        }
        Ok(())
    }

    pub fn rename_each(&mut self, moves: &[(&str, &str)]) -> bool {
        let is_possible = |&(from, to): &(&str, &str)| {
            self.check_scope(from).and(self.check_scope(to)).is_ok()
                && self.read(from).is_some()
                && self.read(to).is_none()
                && !self.would_expose(from, to)
        };
        let is_accepted = moves.iter().all(is_possible);
        for (from, to) in moves.iter().filter(|_| is_accepted) {
            self.move_scroll(from, to);
        }
        is_accepted
    }

    fn move_scroll(&mut self, from: &str, to: &str) {
        let Scroll { attributes, revision, contents, .. } = self.read(from).unwrap();
        self.put_with(to, Some(&contents), attributes);
        self.log.last_mut().unwrap().moved_from = Some((from.to_owned(), revision));
        self.put(from, None);
        for entry in self.log.iter_mut().rev().take(2) {
            entry.cause = Some(ChangeCause::Move);
        }
    }

    pub fn would_expose(&self, from: &str, to: &str) -> bool {
        if self.excluded.is_empty() {
            return false;
        }
        let is_excluded = |path: &str| self.excluded.iter().any(|folder| is_inside(path, folder));
        let files = self.files();
        let is_source = |path: &str| path == from || is_inside(path, from.trim_end_matches('/'));
        let mut sources = files.keys().filter(|path| is_source(path) && is_excluded(path));
        sources.any(|path| !is_excluded(&format!("{to}{}", &path[from.len()..])))
    }

    /// Drops all earlier versions and all deletions.
    pub fn drop_history(&mut self) {
        let current = self.latest().into_values().filter(|entry| entry.contents.is_some());
        let mut log: Vec<_> = current.cloned().collect();
        log.sort_by_key(|entry| entry.revision);
        (self.log, self.forgotten) = (log, self.revision);
    }

    pub fn changes(&self, after: u64) -> Option<Changes> {
        if after > self.revision || (1..self.forgotten).contains(&after) {
            return None;
        }
        let is_wanted = |it: &&Entry| it.revision > after && (after > 0 || it.contents.is_some());
        let mut entries: Vec<_> = self.latest().into_values().filter(is_wanted).collect();
        entries.sort_by_key(|entry| entry.revision);
        let change = |entry @ Entry { revision, time, path, contents, .. }: &Entry| Change {
            revision: *revision,
            path: path.clone(),
            scroll: contents
                .as_ref()
                .map(|it| RemoteFile { revision: *revision, size: it.len() as u64 }),
            cause: entry.cause.or_else(|| {
                (contents.is_none() && self.ttl_s.contains_key(path)).then_some(ChangeCause::Expiry)
            }),
            folder_move: entry.folder_move.clone(),
            key_id: entry.key_id.clone(),
            modified: time.to_string(),
            checksum: contents.as_ref().map(|it| Checksum::of(it)),
            is_executable: entry.is_executable,
        };
        Some(Changes {
            changes: entries.into_iter().map(change).collect(),
            revision: self.revision,
        })
    }

    /// Includes the versions from before moves, unless the path had another text at their time.
    pub fn history(&self, path: &str) -> Vec<Version> {
        let (mut ends, mut versions) = (BTreeMap::from([(path, u64::MAX)]), Vec::new());
        for (at, entry) in self.log.iter().enumerate().rev() {
            if ends.get(entry.path.as_str()).is_none_or(|end| entry.revision > *end) {
                continue;
            }
            if let Some((source, revision)) = &entry.moved_from {
                ends.entry(source).or_insert(*revision);
            }
            let hides = |own: &Entry| {
                own.contents.is_some()
                    && entry.moved_from.as_ref().is_none_or(|it| it.1 != own.revision)
            };
            let own = || self.log[..at].iter().rfind(|it| it.path == path);
            if entry.path == path || !own().is_some_and(hides) {
                versions.push(Version {
                    revision: entry.revision,
                    size: entry.contents.as_ref().map(|contents| contents.len() as u64),
                    modified: entry.time.to_string(),
                    path: Some(entry.path.clone()),
                    cause: entry.cause,
                    moved_from: entry.moved_from.clone(),
                });
            }
        }
        versions
    }

    pub fn version(&self, revision: u64) -> Option<Bytes> {
        self.log.iter().find(|entry| entry.revision == revision)?.contents.clone()
    }
}
