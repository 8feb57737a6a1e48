//! Tells from its metadata whether a file has changed.
//!
//! Timestamps advance in steps, of two seconds on FAT. An edit in the same step as the one before
//! it can leave all metadata as it was. So a stamp counts only if the clock of the file system had
//! left that step before the file was read. Git solves its "racily clean" entries in a similar way.

use std::fs::{File, Metadata};
use std::io::{self, Seek as _, Write as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ranch_http_client::api::Attributes;
use xxhash_rust::xxh3::xxh3_64;

use super::Disk;
use crate::local::{Home, Stat, is_owner_only};

/// The longest step of any file system's clock.
const STEP_MAX: Duration = Duration::from_secs(2);
/// The longest step of a clock that has fractions of seconds, with a margin.
const SHORT_STEP_MAX: Duration = Duration::from_millis(50);

/// A file's [stamp](Stat::stamp), if every edit from now on changes it. Unlike a sync, this cannot
/// ask the disk for its clock. Without Unix's time of the last change, no stamp is proof enough.
#[must_use]
pub fn settled_stamp(file: &Metadata) -> Option<u64> {
    let is_past = |time: SystemTime| {
        let has_fraction = time.duration_since(UNIX_EPOCH).is_ok_and(|it| it.subsec_nanos() > 0);
        time.elapsed().is_ok_and(|age| age > if has_fraction { SHORT_STEP_MAX } else { STEP_MAX })
    };
    let is_settled = cfg!(unix) && is_past(changed(file)) && is_past(file.modified().ok()?);
    is_settled.then(|| stat(file, false).stamp)
}

pub(crate) fn stat(file: &Metadata, has_executable_bit: bool) -> Stat {
    let nanos = |time: SystemTime| match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos() as u64,
        Err(before) => !(before.duration().as_nanos() as u64),
    };
    let hash = |numbers: [u64; 4]| xxh3_64(numbers.map(u64::to_le_bytes).as_flattened()).max(1);
    let (modified, (_, inode)) = (file.modified().map_or(0, nanos), identity(file));
    // The inode of a deleted file is used again at once, so it needs the time of birth.
    let born = file.created().ok().filter(|_| inode != 0);
    let Attributes { mtime_ms, executable } = Attributes::of_file(file);
    Stat {
        size: file.len(),
        stamp: hash([file.len(), modified, nanos(changed(file)), inode]),
        id: born.map_or(0, |born| hash([inode, nanos(born), 0, 0])),
        modified_ms: mtime_ms.unwrap_or(0),
        is_executable: executable.filter(|_| has_executable_bit),
        is_owner_only: is_owner_only(file),
    }
}

pub(super) fn home(folders: [&Metadata; 2], has_stable_inodes: bool) -> Home {
    let hash = |numbers: [u64; 2]| {
        let hash = xxh3_64(numbers.map(u64::to_le_bytes).as_flattened());
        if numbers == [0; 2] { 0 } else { hash }
    };
    let born = |folder: &Metadata| folder.created().ok()?.duration_since(UNIX_EPOCH).ok();
    Home {
        inodes: if has_stable_inodes { hash(folders.map(|it| identity(it).1)) } else { 0 },
        births: hash(folders.map(|it| born(it).unwrap_or_default().as_nanos() as u64)),
    }
}

/// The device and the inode.
#[cfg(unix)]
pub(super) fn identity(file: &Metadata) -> (u64, u64) {
    use std::os::unix::fs::MetadataExt as _;
    (file.dev(), file.ino())
}

#[cfg(not(unix))]
pub(super) fn identity(_: &Metadata) -> (u64, u64) {
    (0, 0)
}

/// The time of the last change. On Unix, programs cannot set it.
#[cfg(unix)]
fn changed(file: &Metadata) -> SystemTime {
    use std::os::unix::fs::MetadataExt as _;
    let [seconds, nanos] =
        [file.ctime(), file.ctime_nsec()].map(|it| u64::try_from(it).unwrap_or(0));
    UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_nanos(nanos)
}

#[cfg(not(unix))]
fn changed(file: &Metadata) -> SystemTime {
    file.modified().unwrap_or(UNIX_EPOCH)
}

/// Gives a new file its time of modification, or else moves its time back by one step of the clock.
/// Returns the new time if it is in the past, so that every later edit changes it.
pub(super) fn backdate(file: &File, mtime_ms: Option<i64>) -> Option<SystemTime> {
    let written = file.metadata().ok()?.modified().ok()?;
    if mtime_ms.is_some() {
        Attributes { mtime_ms, executable: None }.apply(file).ok()?;
        return file.metadata().ok()?.modified().ok().filter(|time| *time < written);
    }
    [Duration::from_micros(1), STEP_MAX].into_iter().find_map(|step| {
        file.set_modified(written.checked_sub(step)?).ok()?;
        file.metadata().ok()?.modified().ok().filter(|time| *time < written)
    })
}

#[cfg(any(windows, target_os = "macos"))]
pub(super) fn set_created(file: &File, time: SystemTime) {
    #[cfg(target_os = "macos")]
    use std::os::macos::fs::FileTimesExt as _;
    #[cfg(windows)]
    use std::os::windows::fs::FileTimesExt as _;

    // Not every file system has this time.
    let _ = file.set_times(std::fs::FileTimes::new().set_created(time));
}

/// Linux has no call that sets the time of creation.
#[cfg(not(any(windows, target_os = "macos")))]
pub(super) fn set_created(_: &File, _: SystemTime) {}

impl Disk {
    /// Whether every edit of a file from now on changes its stamp.
    pub(super) fn is_settled(&mut self, file: &Metadata) -> bool {
        // FAT has no time of the last change, and archives can have dates in the future.
        let modified = file.modified().ok().filter(|time| *time < SystemTime::now() + STEP_MAX);
        let latest = changed(file).max(modified.unwrap_or(UNIX_EPOCH));
        if latest >= self.clock {
            self.clock = self.read_clock().unwrap_or_else(|_| SystemTime::now() - STEP_MAX);
        }
        latest < self.clock
    }

    /// The clock of a network file system is that of its server, so this writes a file.
    fn read_clock(&self) -> io::Result<SystemTime> {
        let mut lock = self.lock.as_ref().ok_or(io::ErrorKind::ReadOnlyFilesystem)?;
        lock.rewind()?;
        lock.write_all(b"\n")?;
        lock.metadata()?.modified()
    }
}
