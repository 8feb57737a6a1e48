//! A copy of the [journal](crate::state), so that a lost or damaged state releases no file.
//!
//! In a git repository, the copy is in `.git`: `git clean -x` and `git stash --all` remove the
//! state folder, but keep the private notes that git tracks.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom, Write as _};

use super::{Dir, Disk, Mode, replace_file, repository};
use crate::names::STATE_FILE;

const SPARE_FILE: &str = "spare";

impl Disk {
    pub(super) fn open_spare(&self) -> io::Result<File> {
        let (dir, name) = self.locate_spare()?;
        dir.open_file(&name, Mode::Read)
    }

    /// Makes the copy equal the journal, which has gained the `appended` bytes or was replaced.
    pub(super) fn update_spare(&self, appended: Option<&[u8]>) -> io::Result<()> {
        let mut journal = self.home()?.open_file(STATE_FILE, Mode::Read)?;
        let (size, (dir, name)) = (journal.metadata()?.len(), self.locate_spare()?);
        let spare = dir.open_file(&name, Mode::Read).and_then(|file| file.metadata());
        let fits = |bytes: &&[u8]| spare.is_ok_and(|it| it.len() + bytes.len() as u64 == size);
        match appended.filter(fits) {
            Some([]) => Ok(()),
            Some(bytes) => {
                let mut file = dir.open_file(&name, Mode::Update)?;
                file.seek(SeekFrom::End(0))?;
                file.write_all(bytes)?;
                file.sync_data()
            }
            None => replace_file(&dir, &name, |file| {
                // The journal names private files. Some file systems have no permissions.
                let _ = Dir::private_permissions().map(|it| file.set_permissions(it));
                io::copy(&mut journal, file).map(drop)
            }),
        }
    }

    fn locate_spare(&self) -> io::Result<(Dir, String)> {
        match repository::spare_file(&self.path) {
            Some((folder, name)) => Ok((Dir::open(&folder)?, name)),
            None => Ok((self.home()?, SPARE_FILE.to_owned())),
        }
    }
}
