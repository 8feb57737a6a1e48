//! A folder in memory, with a coarse clock. It can ignore case, as on macOS and Windows.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::rc::Rc;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use ranch_sync::local::{
    Failure, FileWrite, Home, KnownFolder, KnownFolders, Pieces, RuleSource, Scan, Stat,
};
use ranch_sync::names::{self, Naming};
use ranch_sync::remote::{Attributes, FolderMove, Source};
use ranch_sync::trees::Digest;
use ranch_sync::{Checksum, Ignore, Local, Selection, SyncError};

use super::folder::{Files, Folder};

/// Operations in one step of the clock.
const CLOCK_STEP: u64 = 8;

#[derive(Clone)]
pub struct MemoryFolder(Rc<RefCell<Contents>>);

#[derive(Default)]
struct Contents {
    naming: Naming,
    files: BTreeMap<String, File>,
    /// The ids of all folders that have existed.
    folder_ids: BTreeMap<String, u64>,
    /// The id of the file that a program has open for writing.
    open: Option<u64>,
    /// The path of a file that cannot be removed.
    immutable: Option<String>,
    last_folder_id: u64,
    /// How often the folder was replaced by its copy.
    copies: u64,
    operations: u64,
    reads: usize,
    waited: Duration,
    ignore_file: String,
    state: Vec<u8>,
    bases: HashMap<Digest, Vec<u8>>,
    downloads: BTreeMap<Checksum, fs::File>,
}

struct File {
    contents: Bytes,
    id: u64,
    time: u64,
    modified_ms: i64,
    is_executable: bool,
}

fn parent(path: &str) -> &str {
    names::folders_of(path).next_back().unwrap_or_default()
}

impl File {
    fn set(&mut self, attributes: Attributes) {
        self.modified_ms = attributes.mtime_ms.unwrap_or(self.modified_ms);
        self.is_executable = attributes.executable.unwrap_or(self.is_executable);
    }

    fn stat(&self) -> Stat {
        let size = self.contents.len() as u64;
        let stamp = 1 + size + (self.time << 20) + (self.id << 40);
        Stat {
            size,
            stamp,
            id: self.id,
            modified_ms: self.modified_ms,
            is_executable: Some(self.is_executable),
            is_owner_only: false,
        }
    }
}

impl Contents {
    fn now(&mut self) -> u64 {
        self.operations += 1;
        self.operations / CLOCK_STEP
    }

    fn is_same(&self, one: &str, other: &str) -> bool {
        one == other || (self.naming.ignores_case && names::folded(one) == names::folded(other))
    }

    /// Whether a new file can have this path, in this spelling.
    fn is_free(&self, path: &str) -> bool {
        let clashes = |other: &String| {
            names::prefixes_of(path).zip(names::prefixes_of(other)).any(|(new, old)| {
                self.is_same(new, old) && (new != old || new == path || old == other)
            })
        };
        self.naming.check(path).is_ok() && !self.files.keys().any(clashes)
    }

    /// Gives the existing folders of a path its case, as `Disk` does.
    fn correct_case(&mut self, path: &str) {
        for folder in names::folders_of(path).filter(|_| self.naming.ignores_case) {
            let respell = |old: String| {
                let same =
                    names::folders_of(&old).find(|it| names::folded(it) == names::folded(folder));
                same.map_or_else(|| old.clone(), |it| format!("{folder}{}", &old[it.len()..]))
            };
            let files = std::mem::take(&mut self.files).into_iter();
            self.files = files.map(|(old, file)| (respell(old), file)).collect();
        }
    }

    fn put(&mut self, path: &str, contents: Bytes, id: Option<u64>) -> &mut File {
        let (time, id) = (self.now(), id.unwrap_or(self.operations));
        let is_executable = self.files.remove(path).is_some_and(|old| old.is_executable);
        let file = File { contents, id, time, modified_ms: id.cast_signed(), is_executable };
        self.files.entry(path.to_owned()).or_insert(file)
    }

    fn is_open(&self, path: &str) -> bool {
        self.files.get(path).is_some_and(|file| Some(file.id) == self.open)
    }

    fn digest(&self, path: &str) -> Option<Digest> {
        self.files.get(path).map(|file| Digest::of(&file.contents))
    }

    fn rename(&mut self, from: &str, to: &str, corrects_case: bool) -> bool {
        let Some(file) = self.files.remove(from) else { return false };
        if corrects_case {
            self.correct_case(to);
        }
        let is_free = self.is_free(to);
        self.files.insert(if is_free { to } else { from }.to_owned(), file);
        is_free
    }
}

impl MemoryFolder {
    pub fn new(naming: Naming) -> Self {
        Self(Rc::new(RefCell::new(Contents { naming, ..Contents::default() })))
    }

    pub fn make_immutable(&self, path: Option<&str>) {
        self.0.borrow_mut().immutable = path.map(str::to_owned);
    }

    /// Advances the clock of the sync.
    pub fn wait(&self, time: Duration) {
        self.0.borrow_mut().waited += time;
    }

    /// Lets time pass, and returns how many files were read since the last call.
    pub fn take_reads(&self) -> usize {
        self.0.borrow_mut().operations += CLOCK_STEP;
        std::mem::take(&mut self.0.borrow_mut().reads)
    }
}

impl Folder for MemoryFolder {
    fn files(&self) -> Files {
        self.0
            .borrow()
            .files
            .iter()
            .map(|(path, it)| (path.clone(), it.contents.to_vec()))
            .collect()
    }

    fn save(&self, path: &str, contents: &[u8], in_place: bool) -> bool {
        let mut this = self.0.borrow_mut();
        let id = this.files.get(path).map(|file| file.id);
        let is_possible = id.is_some() || this.is_free(path);
        if is_possible {
            this.put(path, Bytes::copy_from_slice(contents), id.filter(|_| in_place));
        }
        is_possible
    }

    fn set_ignore_file(&self, text: &str) {
        text.clone_into(&mut self.0.borrow_mut().ignore_file);
    }

    fn keep_open(&self, path: Option<&str>) {
        let mut this = self.0.borrow_mut();
        this.open = path.map(|path| this.files[path].id);
    }

    fn delete(&self, path: &str) {
        self.0.borrow_mut().files.remove(path).unwrap();
    }

    fn move_file(&self, from: &str, to: &str) -> bool {
        from != to && self.0.borrow_mut().rename(from, to, false)
    }

    fn move_folder(&self, from: &str, to: &str) -> bool {
        let mut this = self.0.borrow_mut();
        let renamed = FolderMove::new(from, to);
        let files = this.files.keys().filter_map(|it| Some((it.clone(), renamed.target(it)?)));
        let files: Vec<_> = files.collect();
        if files.is_empty() || !this.is_free(to) {
            return false;
        }
        for (old, new) in files {
            let file = this.files.remove(&old).unwrap();
            this.files.insert(new, file);
        }
        let target = |it: &str| renamed.target(it).or((it == from).then(|| to.to_owned()));
        let ids = this.folder_ids.extract_if(.., |it, _| target(it).is_some());
        let ids: Vec<_> = ids.filter_map(|(folder, id)| Some((target(&folder)?, id))).collect();
        this.folder_ids.extend(ids);
        true
    }

    fn attributes(&self, path: &str) -> Attributes {
        let File { modified_ms, is_executable, .. } = self.0.borrow().files[path];
        Attributes { mtime_ms: Some(modified_ms), executable: Some(is_executable) }
    }

    fn set_attributes(&self, path: &str, attributes: Attributes) {
        let mut this = self.0.borrow_mut();
        let time = this.now();
        let file = this.files.get_mut(path).unwrap();
        file.time = time;
        file.set(attributes);
    }

    fn become_copy(&self) {
        let mut this = self.0.borrow_mut();
        this.copies += 1;
        this.folder_ids.clear();
        for (path, old) in std::mem::take(&mut this.files) {
            this.put(&path, old.contents, None).modified_ms = old.modified_ms;
        }
    }
}

impl Local for MemoryFolder {
    fn naming(&self) -> Naming {
        self.0.borrow().naming
    }

    fn today(&self) -> String {
        "2026-01-31".to_owned()
    }

    fn now(&self) -> Duration {
        self.0.borrow().waited
    }

    fn read_ignore_file(&mut self) -> Result<Ignore, SyncError> {
        Ignore::parse(self.0.borrow().ignore_file.as_bytes(), self.naming())
    }

    fn read_git_rules(&self, folder: &str) -> Vec<RuleSource> {
        let this = self.0.borrow();
        let file = this.files.get(&format!("{folder}.gitignore"));
        file.iter().map(|it| RuleSource::gitignore(folder, Some(it.contents.to_vec()))).collect()
    }

    fn read_other_rules(&self, _: &str) -> Vec<RuleSource> {
        Vec::new()
    }

    fn name(&self) -> String {
        String::new()
    }

    fn scan(
        &mut self,
        selection: &Selection,
        ignore: &Ignore,
        known: &KnownFolders,
    ) -> Result<Scan, SyncError> {
        let this = self.0.borrow();
        let mut stamps = HashMap::<_, DefaultHasher>::new();
        for (path, file) in &this.files {
            (path, file.id).hash(stamps.entry(parent(path)).or_default());
        }
        let mut scan = Scan::default();
        for (folder, stamp) in stamps.into_iter().map(|(it, hasher)| (it, hasher.finish())) {
            if known.get(folder).is_some_and(|it| it.stamp == stamp && !selection.reports(folder)) {
                scan.unchanged.insert(folder.to_owned());
            } else {
                scan.listed.insert(folder.to_owned(), KnownFolder { stamp, names: Vec::new() });
            }
        }
        let is_examined = |path: &str| {
            let known = known.get(parent(path)).filter(|_| scan.unchanged.contains(parent(path)));
            known.is_none_or(|it| it.names.iter().any(|it| it == names::file_name(path)))
        };
        let files = this.files.iter().filter(|(it, _)| selection.contains(it) && is_examined(it));
        let files =
            files.filter(|(it, _)| !(ignore.contains(it) && ignore.is_temporary(it, false)));
        let files = files.map(|(path, file)| (path.clone(), file.stat())).collect();
        Ok(Scan { files, ..scan })
    }

    fn read(&mut self, path: &str, _: u64) -> Result<(Stat, Pieces), Failure> {
        let mut this = self.0.borrow_mut();
        let now = this.now();
        this.reads += 1;
        let file = this.files.get(path).ok_or(Failure::Changed)?;
        let stat = if file.time < now { file.stat() } else { Stat { stamp: 0, ..file.stat() } };
        Ok((stat, Box::new(std::iter::once(Ok(file.contents.clone())))))
    }

    fn read_start(&self, path: &str, bytes: usize) -> Vec<u8> {
        let this = self.0.borrow();
        this.files.get(path).iter().flat_map(|it| it.contents.iter().take(bytes)).copied().collect()
    }

    fn being_written<'a>(&self, paths: &[&'a str]) -> HashSet<&'a str> {
        paths.iter().copied().filter(|path| self.0.borrow().is_open(path)).collect()
    }

    fn open_source(&mut self, path: &str) -> Result<Source, Failure> {
        Ok(self.0.borrow().files.get(path).ok_or(Failure::Changed)?.contents.clone().into())
    }

    fn open_download(&mut self, name: Checksum) -> Result<fs::File, Failure> {
        let create =
            || tempfile::tempfile_in("/dev/shm").or_else(|_| tempfile::tempfile()).unwrap();
        Ok(self.0.borrow_mut().downloads.entry(name).or_insert_with(create).try_clone()?)
    }

    fn discard_downloads(&mut self) {
        self.0.borrow_mut().downloads.clear();
    }

    fn write(&mut self, files: &[FileWrite<'_>]) -> Vec<Result<Stat, Failure>> {
        let mut this = self.0.borrow_mut();
        let write = |FileWrite { path, contents, attributes, replaces, .. }: &FileWrite<'_>| {
            assert_eq!(this.naming.check(path), Ok(()), "{path}");
            if replaces.is_none() {
                this.correct_case(path);
            }
            if this.digest(path) != *replaces || (replaces.is_none() && !this.is_free(path)) {
                return Err(Failure::Changed);
            }
            assert!(!this.is_open(path), "{path} is replaced while it is open");
            assert!(contents.download.is_none_or(|name| this.downloads.remove(&name).is_some()));
            let file = this.put(path, contents.whole().unwrap().clone(), None);
            file.set(*attributes);
            Ok(Stat { stamp: 0, ..file.stat() })
        };
        files.iter().map(write).collect()
    }

    fn set_executable(&mut self, path: &str, is_executable: bool) -> Result<(), Failure> {
        self.open_source(path)?;
        self.set_attributes(path, Attributes { mtime_ms: None, executable: Some(is_executable) });
        Ok(())
    }

    fn remove(&mut self, path: &str, digest: Digest) -> Result<(), Failure> {
        let mut this = self.0.borrow_mut();
        if this.immutable.as_deref() == Some(path) {
            return Err(io::Error::from(io::ErrorKind::PermissionDenied).into());
        }
        let is_expected = this.digest(path) == Some(digest);
        assert!(!is_expected || !this.is_open(path), "{path} is removed while it is open");
        is_expected.then(|| drop(this.files.remove(path))).ok_or(Failure::Changed)
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        self.0.borrow_mut().rename(from, to, true).then_some(()).ok_or(Failure::Changed)
    }

    fn has_folder(&self, path: &str) -> bool {
        self.0.borrow().files.keys().any(|file| names::is_inside(file, path))
    }

    fn folder_id(&self, path: &str) -> Option<u64> {
        let has_id = self.has_folder(path) && !self.naming().is_windows;
        let mut this = self.0.borrow_mut();
        this.last_folder_id += 1;
        let next = this.last_folder_id;
        has_id.then(|| *this.folder_ids.entry(path.to_owned()).or_insert(next))
    }

    fn remove_folder(&mut self, _: &str) {}

    async fn wait_for_editors(&mut self) {}

    fn identify(&self) -> Home {
        let number = self.0.borrow().copies + 1;
        Home { inodes: number, births: number }
    }

    fn read_state(&mut self) -> Result<Vec<u8>, SyncError> {
        Ok(self.0.borrow().state.clone())
    }

    fn write_state(&mut self, bytes: &[u8], appends: bool) -> Result<(), SyncError> {
        let state = &mut self.0.borrow_mut().state;
        state.truncate(if appends { state.len() } else { 0 });
        state.extend_from_slice(bytes);
        Ok(())
    }

    fn keep_base(&mut self, digest: Digest, text: &[u8]) {
        self.0.borrow_mut().bases.insert(digest, text.to_vec());
    }

    fn base(&mut self, digest: Digest) -> Option<Vec<u8>> {
        self.0.borrow().bases.get(&digest).cloned()
    }

    fn clean_up(&mut self, _: u64, needed: impl FnOnce() -> HashSet<Digest>) {
        let needed = needed();
        self.0.borrow_mut().bases.retain(|digest, _| needed.contains(digest));
    }
}
