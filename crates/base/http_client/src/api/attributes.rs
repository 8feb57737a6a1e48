//! What a file system knows about a file besides its contents, and a ranch can store with it.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::HeaderMap;

use super::scrolls::header;
use crate::Call;

/// The times of modification that a ranch accepts: the years 1 to 9999.
const MTIMES_MS: Range<i64> = -62_135_596_800_000..253_402_300_800_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The time of modification, in milliseconds since the Unix epoch.
    pub mtime_ms: Option<i64>,
    /// `None` leaves the flag of the scroll or the file as it is.
    pub executable: Option<bool>,
}

impl Attributes {
    /// The attributes that a ranch reports. Of a scroll without any, the flag counts as unknown:
    /// its writer may have had no file.
    pub fn stored(mtime_ms: Option<i64>, executable: bool) -> Self {
        Self { mtime_ms, executable: (executable || mtime_ms.is_some()).then_some(executable) }
    }

    pub(super) fn in_headers(headers: &HeaderMap) -> Self {
        let mtime_ms = header(headers, "x-ranch-mtime-ms").and_then(|ms| ms.parse().ok());
        Self::stored(mtime_ms, header(headers, "x-ranch-executable") == Some("true"))
    }

    /// The attributes of a local file. Windows has no executable bit.
    pub fn of_file(file: &fs::Metadata) -> Self {
        let milliseconds = |time: SystemTime| match time.duration_since(UNIX_EPOCH) {
            Ok(after) => i64::try_from(after.as_millis()).ok(),
            Err(before) => i64::try_from(before.duration().as_millis()).ok().map(|ms| -ms),
        };
        #[cfg(unix)]
        let executable = Some(std::os::unix::fs::MetadataExt::mode(file) & 0o100 != 0);
        #[cfg(not(unix))]
        let executable = None;
        let mtime_ms = file.modified().ok().and_then(milliseconds);
        Self { mtime_ms: mtime_ms.filter(|ms| MTIMES_MS.contains(ms)), executable }
    }

    /// Gives a file those attributes that are present, after its last write. Only those who may
    /// read the file may execute it, so the umask applies.
    pub fn apply(self, file: &File) -> io::Result<()> {
        #[cfg(unix)]
        if let Some(is_executable) = self.executable {
            use std::os::unix::fs::PermissionsExt as _;

            let mode = file.metadata()?.permissions().mode();
            if is_executable != (mode & 0o100 != 0) {
                let mode = if is_executable { mode | ((mode & 0o444) >> 2) } else { mode & !0o111 };
                file.set_permissions(fs::Permissions::from_mode(mode))?;
            }
        }
        let time = self.mtime_ms.and_then(|ms| {
            let distance = Duration::from_millis(ms.unsigned_abs());
            if ms < 0 { UNIX_EPOCH.checked_sub(distance) } else { UNIX_EPOCH.checked_add(distance) }
        });
        time.map_or(Ok(()), |time| file.set_modified(time))
    }
}

impl Call {
    pub(super) fn with_attributes(self, attributes: Attributes) -> Self {
        let Attributes { mtime_ms, executable } = attributes;
        self.with_some("mtime_ms", mtime_ms).with_some("executable", executable)
    }
}
