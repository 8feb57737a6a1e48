//! A folder on a disk.
//!
//! Every file is reached from the open folder, one name at a time and without following links, so
//! nothing is read or written outside of it. Its subfolder `.ranch-sync` has:
//!
//! | name | contents |
//! |---|---|
//! | `lock` | locked by the running sync; its timestamp serves as the clock of the file system |
//! | `state` | the [journal](crate::state) |
//! | `spare` | its [copy](spare), unless a git repository has that |
//! | `.ranchignore` | the last version of the ignore file that its owner has written or accepted |
//! | `bases` | the synced texts, for merges |
//! | `executable` | has the executable bit, if the file system can store that |
//! | `downloads/` | large files that are incomplete |
//! | `staging/` | files on their way into or out of the folder |
//! | `trash/` | removed and replaced files |

mod bases;
#[cfg_attr(unix, path = "disk/dir_unix.rs")]
#[cfg_attr(not(unix), path = "disk/dir_portable.rs")]
mod dir;
mod gitignores;
mod paths;
mod repository;
mod scan;
mod spare;
mod stamp;
mod swap;
mod trash;
#[cfg_attr(unix, path = "disk/writers_unix.rs")]
#[cfg_attr(windows, path = "disk/writers_windows.rs")]
mod writers;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ranch_http_client::api::{Attributes, Source};

use crate::contents::{Checksum, HELD_BYTES};
use crate::error::SyncError;
use crate::ignore::Ignore;
use crate::local::{Failure, FileWrite, Home, KnownFolders, Local, Pieces, RuleSource, Scan, Stat};
use crate::names::{IGNORE_FILE, LOCK_FILE, Naming, STATE_FILE, STATE_FOLDER};
use crate::report::Problem;
use crate::selection::Selection;
use crate::trees::Digest;
use bases::Bases;
use dir::Dir;
use repository::GitSettings;
pub use stamp::settled_stamp;
pub(crate) use stamp::stat;
use writers::Writers;

const EXECUTABLE_FILE: &str = "executable";
/// Exists if other accounts may read what the sync downloads.
const SHARED_FILE: &str = "shared";
const DOWNLOADS: &str = "downloads";
/// Time in which an editor replaces a file that it has renamed or deleted.
const EDITOR_PAUSE: Duration = Duration::from_millis(300);
/// An empty folder that is older than this may be the mount point of a missing disk.
const NEW_FOLDER_AGE: Duration = Duration::from_mins(10);

/// How a file is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Read,
    /// Read and write. A missing file is created.
    Update,
    /// Write a file that does not exist yet.
    Create,
}

/// What a path holds before a sync begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderKind {
    Missing,
    /// A folder that is empty and was not just created.
    MaybeUnmounted,
    Usable,
}

impl FolderKind {
    pub fn of(folder: &Path) -> Result<Self, SyncError> {
        let mut entries = match fs::read_dir(folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::Missing),
            entries => entries.map_err(SyncError::file("read the folder", folder))?,
        };
        let age = folder.metadata().and_then(|it| it.modified()).map(|time| time.elapsed());
        let is_old = matches!(age, Ok(Ok(age)) if age > NEW_FOLDER_AGE);
        Ok(if is_old && entries.next().is_none() { Self::MaybeUnmounted } else { Self::Usable })
    }
}

pub struct Disk {
    path: PathBuf,
    root: Dir,
    /// `None` for a dry run, which writes nothing.
    lock: Option<File>,
    naming: Naming,
    /// Whether files can be executable or not. On FAT, for example, all files have the same mode.
    has_executable_bit: bool,
    /// See [`Disk::set_shared`].
    is_shared: bool,
    /// The names on the disk of the files and folders whose names are not in the form NFC.
    spellings: HashMap<String, String>,
    /// Folders that are known to have the case of their path, since the last scan.
    checked_folders: HashSet<String>,
    /// Folders whose changes are not durable yet.
    unflushed: BTreeSet<String>,
    /// A recent time of the file system's clock.
    clock: SystemTime,
    bases: Option<Bases>,
    /// The time spent since the last scan on looking for the writers of displaced files.
    writer_checks: Duration,
    /// The day on which the trash was last emptied.
    emptied_on: String,
    git_settings: GitSettings,
}

impl Disk {
    /// Opens a folder for a dry run.
    pub fn inspect(folder: &Path) -> Result<Self, SyncError> {
        let path = dunce::canonicalize(folder).map_err(SyncError::file("open", folder))?;
        let root = Dir::open(&path).map_err(SyncError::file("open", folder))?;
        let naming = Naming { ignores_case: !cfg!(target_os = "linux"), is_windows: cfg!(windows) };
        Ok(Self {
            path,
            has_executable_bit: has_executable_bit(&root),
            is_shared: root.child(STATE_FOLDER).is_ok_and(|home| home.has(SHARED_FILE)),
            root,
            lock: None,
            naming,
            spellings: HashMap::new(),
            checked_folders: HashSet::new(),
            unflushed: BTreeSet::new(),
            clock: SystemTime::UNIX_EPOCH,
            bases: None,
            writer_checks: Duration::ZERO,
            emptied_on: String::new(),
            git_settings: GitSettings::default(),
        })
    }

    /// Opens and locks a folder, and marks it as synced.
    pub fn open(folder: &Path) -> Result<Self, SyncError> {
        let mut disk = Self::inspect(folder)?;
        // After `git clean -x`, the owner needs a new state folder to accept the ignore file.
        if disk.home().is_ok() || disk.open_spare().is_err() {
            disk.read_ignore_file()?;
        }
        let create = || {
            let home = disk.root.create_child(STATE_FOLDER, true)?;
            if let Ok(mut file) = home.open_file(".gitignore", Mode::Create) {
                file.write_all(b"*\n")?;
            }
            let lock = home.open_file(LOCK_FILE, Mode::Update)?;
            // If the file system refuses these changes, the sync ignores the bit.
            let _ = set_executable(&lock, false);
            let executable = home.open_file(EXECUTABLE_FILE, Mode::Update);
            let _ = executable.and_then(|file| set_executable(&file, true));
            io::Result::Ok(lock)
        };
        let lock = create().map_err(disk.error("create", LOCK_FILE))?;
        match lock.try_lock() {
            Ok(()) => disk.lock = Some(lock),
            Err(TryLockError::WouldBlock) => return Err(SyncError::Busy { folder: disk.path }),
            Err(TryLockError::Error(error)) => return Err(disk.error("lock", LOCK_FILE)(error)),
        }
        let other_case = disk.home().and_then(|home| home.open_file("LOCK", Mode::Read));
        disk.naming.ignores_case = other_case.is_ok();
        disk.has_executable_bit = has_executable_bit(&disk.root);
        disk.unflushed.insert(String::new());
        disk.clear_swap_dir().map_err(disk.error("clean up", swap::SWAP_FOLDER))?;
        Ok(disk)
    }

    /// The outer folder whose sync includes this folder, which need not exist.
    pub fn synced_parent(folder: &Path) -> Option<PathBuf> {
        let folder = std::path::absolute(folder).ok()?;
        let existing = folder.ancestors().find_map(|it| dunce::canonicalize(it).ok())?;
        let device = |path: &Path| path.metadata().ok().map(|it| stamp::identity(&it).0);
        let mut parents = existing.ancestors().take_while(|it| device(it) == device(&existing));
        let parent = parents.find(|it| is_synced(it))?;
        let inner = existing.strip_prefix(parent).ok()?.to_string_lossy();
        let inner = format!("{}/", inner.replace(std::path::MAIN_SEPARATOR, "/"));
        let ignore = Self::inspect(parent).and_then(|mut disk| disk.read_ignore_file());
        let is_ignored = ignore.is_ok_and(|it| it.contains(&crate::names::normalized(&inner)));
        (!is_ignored).then(|| parent.to_owned())
    }

    /// The folder whose rules apply to an import from this one: the innermost that is or was
    /// synced, or else this one if it has an ignore file. The path must have no links.
    pub(crate) fn ruling_folder(folder: &Path) -> Option<&Path> {
        let synced = folder.ancestors().find(|it| is_synced(it));
        let synced = synced.or_else(|| folder.ancestors().find(|it| Self::was_synced(it)));
        let has_misnamed = || Self::inspect(folder).is_ok_and(|it| !it.other_rules("").is_empty());
        synced.or_else(|| (folder.join(IGNORE_FILE).exists() || has_misnamed()).then_some(folder))
    }

    /// Whether a sync has left its state or its spare journal for this folder.
    pub(crate) fn was_synced(folder: &Path) -> bool {
        is_synced(folder) || Self::inspect(folder).is_ok_and(|disk| disk.open_spare().is_ok())
    }

    /// Records whether new files and folders get the permissions that the umask allows. Otherwise
    /// they are private, because a scroll does not say who may read its original.
    pub fn set_shared(&mut self, is_shared: bool) -> Result<(), SyncError> {
        let change = |home: Dir| match (self.is_shared, is_shared) {
            (false, true) => home.open_file(SHARED_FILE, Mode::Create).and_then(|_| home.sync()),
            (true, false) => home.remove_file(SHARED_FILE).and_then(|()| home.sync()),
            _ => Ok(()),
        };
        self.home().and_then(change).map_err(self.error("write", SHARED_FILE))?;
        self.is_shared = is_shared;
        Ok(())
    }

    /// The absolute path of the folder, without links.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn home(&self) -> io::Result<Dir> {
        self.root.child(STATE_FOLDER)
    }

    fn downloads(&self) -> io::Result<Dir> {
        self.home()?.create_child(DOWNLOADS, false)
    }

    /// Opens a regular file of the folder for reading.
    fn open_file(&self, path: &str) -> Result<(File, fs::Metadata), Failure> {
        let (dir, name) = self.locate(path)?;
        let file = dir.open_file(&name, Mode::Read)?;
        let metadata = file.metadata()?;
        if metadata.is_file() { Ok((file, metadata)) } else { Err(Failure::Changed) }
    }

    /// For `map_err` of an operation on an entry of the state folder.
    fn error(
        &self,
        action: &'static str,
        name: &str,
    ) -> impl FnOnce(io::Error) -> SyncError + use<> {
        SyncError::file(action, &self.path.join(STATE_FOLDER).join(name))
    }

    /// Checks that the path still leads to the locked folder.
    fn check_marker(&self) -> Result<(), SyncError> {
        let Some(lock) = &self.lock else { return Ok(()) };
        let found = self.path.join(STATE_FOLDER).join(LOCK_FILE).symlink_metadata();
        match (found, lock.metadata()) {
            (Ok(found), Ok(held)) if stamp::identity(&found) == stamp::identity(&held) => Ok(()),
            _ => Err(SyncError::FolderGone { folder: self.path.clone() }),
        }
    }

    fn bases(&mut self) -> Option<&mut Bases> {
        if self.bases.is_none() {
            let mode = if self.lock.is_some() { Mode::Update } else { Mode::Read };
            self.bases = self.home().and_then(|home| Bases::open(&home, mode)).ok();
        }
        self.bases.as_mut()
    }

    fn store_state(&mut self, bytes: &[u8], appends: bool) -> io::Result<()> {
        self.flush()?;
        let home = self.home()?;
        if !appends {
            return replace_file(&home, STATE_FILE, |file| file.write_all(bytes));
        }
        let mut file = home.open_file(STATE_FILE, Mode::Update)?;
        file.seek(SeekFrom::End(0))?;
        file.write_all(bytes)?;
        file.sync_data()
    }
}

impl Local for Disk {
    fn naming(&self) -> Naming {
        self.naming
    }

    fn today(&self) -> String {
        chrono::Local::now().date_naive().to_string()
    }

    fn now(&self) -> Duration {
        SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
    }

    fn read_ignore_file(&mut self) -> Result<Ignore, SyncError> {
        self.check_marker()?;
        let path = self.path.join(IGNORE_FILE);
        let file = match fs::read(&path) {
            // A broken link is no reason to upload what the file would have excluded.
            Err(_) if path.symlink_metadata().is_err_and(|it| it.kind() == ErrorKind::NotFound) => {
                Vec::new()
            }
            file => file.map_err(SyncError::file("read", &path))?,
        };
        let ignore = Ignore::parse(&file, self.naming)?;
        self.accept_ignore_file(&file)?;
        Ok(ignore)
    }

    fn shelved_rules(&self) -> Vec<String> {
        repository::shelved_rules(&self.path)
    }

    fn read_git_rules(&self, folder: &str) -> Vec<RuleSource> {
        self.git_rules(folder)
    }

    fn read_other_rules(&self, folder: &str) -> Vec<RuleSource> {
        self.other_rules(folder)
    }

    fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    fn scan(
        &mut self,
        selection: &Selection,
        ignore: &Ignore,
        known: &KnownFolders,
    ) -> Result<Scan, SyncError> {
        if self.lock.is_some() {
            self.settle().map_err(self.error("put back a file from", swap::SWAP_FOLDER))?;
        }
        self.writer_checks = Duration::ZERO;
        let scan = self.list(selection, ignore, known);
        self.check_marker()?;
        scan.map_err(SyncError::file("read", &self.path))
    }

    fn read(&mut self, path: &str, bytes_max: u64) -> Result<(Stat, Pieces), Failure> {
        let (file, before) = self.open_file(path)?;
        if before.len() > bytes_max {
            return Err(Failure::Problem(Problem::TooLarge { limit: bytes_max }));
        }
        let is_settled = self.is_settled(&before);
        let stat = stamp::stat(&before, self.has_executable_bit);
        let read = move |start: u64| -> Result<Bytes, Failure> {
            let mut piece = vec![0; HELD_BYTES.min(stat.size - start) as usize];
            (&file).read_exact(&mut piece)?;
            let is_same = stamp::stat(&file.metadata()?, false).stamp == stat.stamp;
            if is_same { Ok(piece.into()) } else { Err(Failure::Changed) }
        };
        let pieces = Box::new((0..stat.size).step_by(HELD_BYTES as usize).map(read));
        Ok((if is_settled { stat } else { Stat { stamp: 0, ..stat } }, pieces))
    }

    fn read_start(&self, path: &str, bytes: usize) -> Vec<u8> {
        let mut start = Vec::new();
        // The transfer reports why a file cannot be read.
        let _ =
            self.open_file(path).map(|(file, _)| file.take(bytes as u64).read_to_end(&mut start));
        start
    }

    fn being_written<'a>(&self, paths: &[&'a str]) -> HashSet<&'a str> {
        let writers = Writers::default();
        let is_open =
            |path: &&str| self.locate(path).is_ok_and(|(dir, name)| writers.has(&dir, &name));
        paths.iter().copied().filter(is_open).collect()
    }

    fn open_source(&mut self, path: &str) -> Result<Source, Failure> {
        Ok(Source::file(self.open_file(path)?.0)?)
    }

    fn open_download(&mut self, name: Checksum) -> Result<File, Failure> {
        Ok(self.downloads()?.open_file(&name.to_string(), Mode::Update)?)
    }

    fn discard_downloads(&mut self) {
        if self.home().is_ok_and(|home| home.has(DOWNLOADS)) {
            // What cannot be deleted only takes space, and a later run tries again.
            let _ = fs::remove_dir_all(self.path.join(STATE_FOLDER).join(DOWNLOADS));
        }
    }

    fn write(&mut self, files: &[FileWrite<'_>]) -> Vec<Result<Stat, Failure>> {
        self.write_by_swapping(files).unwrap_or_else(|error| vec![Err(error.into()); files.len()])
    }

    fn set_executable(&mut self, path: &str, is_executable: bool) -> Result<(), Failure> {
        let (file, _) = self.open_file(path)?;
        // After a power failure, the old bit would count as a change by the user.
        Ok(set_executable(&file, is_executable).and_then(|()| Dir::sync_file(&file))?)
    }

    fn remove(&mut self, path: &str, digest: Digest) -> Result<(), Failure> {
        self.displace(path, digest, None)
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        let (source, old_name) = self.locate(from)?;
        let (target, new_name) = self.prepare(to)?;
        let is_same_file =
            self.naming.ignores_case && crate::names::folded(from) == crate::names::folded(to);
        if is_same_file {
            self.change_case(&target, to, &old_name, &new_name)?;
        } else {
            source.rename(&old_name, &target, &new_name)?;
        }
        self.mark_unflushed(from);
        Ok(())
    }

    fn has_folder(&self, path: &str) -> bool {
        self.locate(path).is_ok_and(|(dir, name)| dir.child(&name).is_ok())
            && (!self.naming.ignores_case || self.has_case_of(path))
    }

    fn folder_id(&self, path: &str) -> Option<u64> {
        let (dir, name) = self.locate(path).ok()?;
        let folder = dir.open_file(&name, Mode::Read).ok()?.metadata().ok()?;
        // Without a time of birth, a new folder could have the id of a deleted one.
        let is_unique = folder.created().is_ok_and(|born| born > SystemTime::UNIX_EPOCH);
        Some(stamp::stat(&folder, false).id).filter(|id| is_unique && *id != 0)
    }

    fn remove_folder(&mut self, path: &str) {
        if let Some((dir, name)) = self.locate(path).ok().filter(|_| self.has_folder(path)) {
            // A folder stays if it has a file, such as an ignored one.
            let _ = self.remove_empty_tree(&dir, path, &name);
        }
    }

    async fn wait_for_editors(&mut self) {
        tokio::time::sleep(EDITOR_PAUSE).await;
    }

    fn identify(&self) -> Home {
        let folders = [self.path.clone(), self.path.join(STATE_FOLDER)].map(fs::metadata);
        let [Ok(top), Ok(home)] = folders else { return Home::default() };
        // FAT and its like have no modes, and get new inodes with each mount.
        stamp::home([&top, &home], self.has_executable_bit)
    }

    fn read_state(&mut self) -> Result<Vec<u8>, SyncError> {
        let mut bytes = Vec::new();
        let file = self.home().and_then(|home| home.open_file(STATE_FILE, Mode::Read));
        match file.and_then(|mut file| file.read_to_end(&mut bytes)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(self.error("read", STATE_FILE)(error))
            }
            _ => Ok(bytes),
        }
    }

    fn read_spare_state(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        // Even a part is of use.
        let _ = self.open_spare().and_then(|mut file| file.read_to_end(&mut bytes));
        bytes
    }

    fn write_state(&mut self, bytes: &[u8], appends: bool) -> Result<(), SyncError> {
        self.check_marker()?;
        self.store_state(bytes, appends).map_err(self.error("write", STATE_FILE))?;
        // A read-only repository must not stop the sync.
        let _ = self.update_spare(appends.then_some(bytes));
        Ok(())
    }

    fn keep_base(&mut self, digest: Digest, text: &[u8]) {
        // Without its base, a text gets a conflict copy instead of a merge.
        let _ = self.bases().map(|bases| bases.add(digest, text));
    }

    fn base(&mut self, digest: Digest) -> Option<Vec<u8>> {
        self.bases()?.get(digest)
    }

    fn clean_up(&mut self, bytes: u64, needed: impl FnOnce() -> HashSet<Digest>) {
        // The folder may have become part of a repository since the last commit.
        let _ = self.update_spare(Some(&[]));
        // What cannot be deleted only takes space, and a later run tries again.
        let Ok(home) = self.home() else { return };
        if Bases::is_wasteful(&home, bytes) && self.bases().is_some() {
            let _ = self.bases.take().map(|bases| bases.compact(&home, &needed()));
        }
        let today = self.today();
        if self.emptied_on != today {
            let _ = self.empty_old_trash();
            self.emptied_on = today;
        }
    }
}

fn is_synced(folder: &Path) -> bool {
    folder.join(STATE_FOLDER).join(STATE_FILE).is_file()
}

fn set_executable(file: &File, is_executable: bool) -> io::Result<()> {
    Attributes { mtime_ms: None, executable: Some(is_executable) }.apply(file)
}

fn has_executable_bit(root: &Dir) -> bool {
    let bit = |name| {
        let file = root.child(STATE_FOLDER).and_then(|home| home.open_file(name, Mode::Read));
        Attributes::of_file(&file.and_then(|file| file.metadata()).ok()?).executable
    };
    [LOCK_FILE, EXECUTABLE_FILE].map(bit) == [Some(false), Some(true)]
}

/// Replaces a file of the state folder atomically and durably.
fn replace_file(
    home: &Dir,
    name: &str,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = format!("{name}.new");
    let mut file = home.open_file(&temporary, Mode::Update)?;
    let written = file.set_len(0).and_then(|()| write(&mut file)).and_then(|()| file.sync_all());
    drop(file);
    if written.is_err() {
        // The disk may be full, and the error of the write says more than that of the removal.
        let _ = home.remove_file(&temporary);
        return written;
    }
    home.rename_over(&temporary, home, name)?;
    home.sync()
}
