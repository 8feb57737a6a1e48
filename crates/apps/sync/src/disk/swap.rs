//! Creates, replaces and removes files without losing an edit that happens at the same moment.
//!
//! A check before a rename would leave a gap. So the old file is first moved to the swap folder,
//! where no editor looks for it, and is checked there. If it has an unexpected edit, it is put
//! back. A note says where it belongs, so that the next run can finish this after a crash.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::time::{Duration, Instant, SystemTime};

use prost::Message;

use super::paths::syncs_everything;
use super::{Dir, Disk, Mode, Writers, set_executable, stamp};
use crate::local::{Failure, FileWrite, Local as _, Stat};
use crate::names::{self, STATE_FOLDER};
use crate::trees::Digest;

pub(super) const SWAP_FOLDER: &str = "staging";
/// The file that was taken from the folder. Briefly, it is the file that will replace it.
pub(super) const DISPLACED: &str = "displaced";
const NOTE: &str = "note";
/// Maximum time per round for finding programs that opened a file just before it was displaced.
/// Each search lists all open files, so in a mass change only the engine's earlier check remains.
const WRITER_CHECKS_MAX: Duration = Duration::from_millis(200);

#[derive(Message)]
struct Note {
    #[prost(string, tag = "1")]
    path: String,
    /// The digest that the displaced file should have.
    #[prost(message, required, tag = "2")]
    old: Digest,
    /// The digest of its replacement.
    #[prost(message, optional, tag = "3")]
    new: Option<Digest>,
}

impl Disk {
    fn swap_dir(&self) -> io::Result<Dir> {
        self.home()?.create_child(SWAP_FOLDER, false)
    }

    /// Finishes what a crash has interrupted, and deletes unfinished downloads.
    pub(super) fn clear_swap_dir(&mut self) -> io::Result<()> {
        self.settle()?;
        let swap_dir = self.swap_dir()?;
        for entry in fs::read_dir(self.path.join(STATE_FOLDER).join(SWAP_FOLDER))? {
            swap_dir.remove_file(&entry?.file_name().to_string_lossy())?;
        }
        Ok(())
    }

    /// Writes all files durably to the swap folder, and then moves them to their paths.
    pub(super) fn write_by_swapping(
        &mut self,
        files: &[FileWrite<'_>],
    ) -> io::Result<Vec<Result<Stat, Failure>>> {
        let (swap_dir, is_bulk) = (self.swap_dir()?, syncs_everything(files.len()));
        let prepare = |(index, file): (usize, &FileWrite<'_>)| {
            let (prepared, modified) = self.write_new(&swap_dir, &index.to_string(), file)?;
            if !is_bulk {
                Dir::sync_file(&prepared)?;
            }
            Ok(modified)
        };
        let prepared: Vec<Result<_, Failure>> = files.iter().enumerate().map(prepare).collect();
        let synced =
            if is_bulk { swap_dir.sync_everything().map_err(Failure::from) } else { Ok(()) };
        let place = |(index, (file, prepared)): (usize, (&FileWrite<'_>, Result<_, Failure>))| {
            let name = index.to_string();
            let placed =
                synced.clone().and(prepared).and_then(|it| self.place(&swap_dir, &name, file, it));
            if placed.is_err() {
                // The file may never have been created.
                let _ = self.abandon(&swap_dir, &name, file);
            }
            placed
        };
        Ok(files.iter().zip(prepared).enumerate().map(place).collect())
    }

    /// Returns the file with its contents and attributes, and the result of [`stamp::backdate`].
    fn write_new(
        &self,
        swap_dir: &Dir,
        name: &str,
        file: &FileWrite<'_>,
    ) -> io::Result<(File, Option<SystemTime>)> {
        let mut prepared = if let Some(download) = file.contents.download {
            self.downloads()?.rename(&download.to_string(), swap_dir, name)?;
            swap_dir.open_file(name, Mode::Update)?
        } else {
            swap_dir.open_file(name, Mode::Create)?
        };
        let old = file.replaces.and_then(|_| Some(self.open_file(file.path).ok()?.1));
        let private = (file.is_private || !self.is_shared).then(Dir::private_permissions).flatten();
        // Not every file system has permissions.
        if let Some(permissions) = old.as_ref().map(Dir::inherited_permissions).or(private) {
            let _ = prepared.set_permissions(permissions);
        }
        if let Some(is_executable) = file.attributes.executable {
            let _ = set_executable(&prepared, is_executable);
        }
        if file.contents.download.is_none() {
            prepared.write_all(&file.contents.held)?;
        }
        let modified = stamp::backdate(&prepared, file.attributes.mtime_ms);
        if let Some(created) = old.and_then(|old| old.created().ok()).or(modified) {
            stamp::set_created(&prepared, created);
        }
        Ok((prepared, modified))
    }

    /// Removes a prepared file, but keeps a large download for the next attempt.
    fn abandon(&self, swap_dir: &Dir, name: &str, file: &FileWrite<'_>) -> io::Result<()> {
        let kept = file.contents.download.is_some_and(|download| {
            self.downloads()
                .and_then(|it| swap_dir.rename(name, &it, &download.to_string()))
                .is_ok()
        });
        if kept { Ok(()) } else { swap_dir.remove_file(name) }
    }

    fn place(
        &mut self,
        swap_dir: &Dir,
        prepared: &str,
        file: &FileWrite<'_>,
        modified: Option<SystemTime>,
    ) -> Result<Stat, Failure> {
        if let Some(old) = file.replaces {
            self.displace(file.path, old, Some((prepared, file.contents.digest)))?;
        } else {
            let (dir, name) = self.prepare(file.path)?;
            swap_dir.rename(prepared, &dir, &name)?;
        }
        let size = file.contents.size;
        let Ok((_, found)) = self.open_file(file.path) else {
            return Ok(Stat { size, ..Stat::default() });
        };
        let stat = stamp::stat(&found, self.has_executable_bit);
        let is_ours = found.modified().ok() == modified && stat.size == size;
        Ok(if is_ours { stat } else { Stat { size, stamp: 0, ..stat } })
    }

    /// Moves a file with the digest `old` to the trash, and a prepared file, if any, to its path.
    pub(super) fn displace(
        &mut self,
        path: &str,
        old: Digest,
        new: Option<(&str, Digest)>,
    ) -> Result<(), Failure> {
        self.settle()?;
        let (swap_dir, (dir, name)) = (self.swap_dir()?, self.locate(path)?);
        if digest_of(&dir, &name)? != old {
            return Err(Failure::Changed);
        }
        let note = Note { path: path.to_owned(), old, new: new.map(|(_, digest)| digest) };
        let mut file = swap_dir.open_file(NOTE, Mode::Update)?;
        file.set_len(0)?;
        file.write_all(&note.encode_to_vec())?;
        drop(file);
        self.mark_unflushed(path);
        let is_expected = || {
            !self.has_writer(&swap_dir) && digest_of(&swap_dir, DISPLACED).is_ok_and(|it| it == old)
        };
        let swapped =
            swap(&swap_dir, new.map(|(prepared, _)| prepared), (&dir, &name), is_expected);
        let settled = self.settle_after(swapped.is_ok());
        swapped?;
        // A replacement is complete even if the old version is still on its way to the trash.
        if new.is_some() { Ok(()) } else { Ok(settled?) }
    }

    fn has_writer(&mut self, swap_dir: &Dir) -> bool {
        let began = Instant::now();
        let found =
            self.writer_checks < WRITER_CHECKS_MAX && Writers::default().has(swap_dir, DISPLACED);
        self.writer_checks += began.elapsed();
        found
    }

    /// Moves the displaced file, if there is one, to the trash or back into the folder.
    pub(super) fn settle(&mut self) -> io::Result<()> {
        self.settle_after(false)
    }

    /// With `is_swapped`, the replacement is known to have arrived. Its user may have moved it
    /// since, and the old version must not return to the free path.
    fn settle_after(&mut self, is_swapped: bool) -> io::Result<()> {
        let swap_dir = self.swap_dir()?;
        if !swap_dir.has(DISPLACED) {
            return Ok(());
        }
        let mut note = Vec::new();
        let read =
            swap_dir.open_file(NOTE, Mode::Read).and_then(|mut it| it.read_to_end(&mut note));
        let note = read.ok().and_then(|_| Note::decode(note.as_slice()).ok());
        let Some(Note { path, old, new }) = note.filter(|it| self.naming.check(&it.path).is_ok())
        else {
            return self.move_to_trash(&swap_dir, DISPLACED, DISPLACED, false);
        };
        let digest = digest_of(&swap_dir, DISPLACED).ok();
        let is_replaced =
            new.is_some() && (is_swapped || self.locate(&path).is_ok_and(|(dir, it)| dir.has(&it)));
        if digest.is_some() && digest == new {
            return swap_dir.remove_file(DISPLACED);
        }
        let mut result = Ok(());
        if digest == Some(old) && (new.is_none() || is_replaced) {
            result = self.move_to_trash(&swap_dir, DISPLACED, &path, is_replaced);
            if result.is_ok() {
                return result;
            }
            if is_replaced {
                // The disk is probably full, and the history or the merged file has this version.
                return swap_dir.remove_file(DISPLACED);
            }
        }
        let today = self.today();
        let copies = names::conflict_names(&path, &today, digest.unwrap_or_default()).take(100);
        for path in [path.clone()].into_iter().chain(copies) {
            if let Ok((dir, name)) = self.prepare(&path)
                && swap_dir.rename(DISPLACED, &dir, &name).is_ok()
            {
                return result;
            }
        }
        Err(io::Error::other(format!("the file {DISPLACED} belongs at {path}")))
    }
}

/// Moves a file to [`DISPLACED`]. If it is as expected there, the prepared file takes its place.
fn swap(
    swap_dir: &Dir,
    prepared: Option<&str>,
    file: (&Dir, &str),
    is_expected: impl FnOnce() -> bool,
) -> Result<(), Failure> {
    let (dir, name) = file;
    if let Some(prepared) = prepared {
        // With an exchange, the path always has a file.
        swap_dir.rename(prepared, swap_dir, DISPLACED)?;
        if swap_dir.exchange(DISPLACED, dir, name)? {
            if is_expected() {
                return Ok(());
            }
            swap_dir.exchange(DISPLACED, dir, name)?;
            return Err(Failure::Changed);
        }
        swap_dir.rename(DISPLACED, swap_dir, prepared)?;
    }
    dir.rename(name, swap_dir, DISPLACED)?;
    if !is_expected() {
        // If the path has a new file by now, `settle` finds another place.
        let _ = swap_dir.rename(DISPLACED, dir, name);
        return Err(Failure::Changed);
    }
    Ok(prepared.map_or(Ok(()), |prepared| swap_dir.rename(prepared, dir, name))?)
}

fn digest_of(dir: &Dir, name: &str) -> io::Result<Digest> {
    let file: File = dir.open_file(name, Mode::Read)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(ErrorKind::NotFound.into());
    }
    Ok(blake3::Hasher::new().update_reader(file.take(metadata.len() + 1))?.finalize().into())
}
