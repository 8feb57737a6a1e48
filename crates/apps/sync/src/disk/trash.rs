//! Keeps the files that a sync removes or replaces, at `trash/DATE/removed/PATH` and
//! `trash/DATE/replaced/PATH`. If a file is replaced again on the same day, its first version
//! stays, and the latest one is at `trash/DATE/replaced-last/PATH`.

use std::{fs, io};

use chrono::{Days, NaiveDate};

use super::{Dir, Disk};
use crate::local::Local as _;
use crate::names::{self, STATE_FOLDER};

const TRASH: &str = "trash";
/// Time for which the trash keeps a file.
const RETENTION: Days = Days::new(30);
/// Maximum folders `removed`, `removed-2` and so on of one day.
const FOLDERS_MAX: u32 = 10_000;

impl Disk {
    /// Moves the file `name`, which was at `path`, to the trash.
    pub(super) fn move_to_trash(
        &self,
        source: &Dir,
        name: &str,
        path: &str,
        is_replaced: bool,
    ) -> io::Result<()> {
        let day = self.home()?.create_child(TRASH, false)?.create_child(&self.today(), false)?;
        let mut result = Ok(());
        for number in 1..=FOLDERS_MAX {
            let top = match (is_replaced, number) {
                (false, 1) => "removed".to_owned(),
                (false, _) => format!("removed-{number}"),
                (true, 1) => "replaced".to_owned(),
                (true, 2) => "replaced-last".to_owned(),
                (true, _) => format!("replaced-last-{}", number - 1),
            };
            let rename = if is_replaced && number > 1 { Dir::rename_over } else { Dir::rename };
            let dir = names::folders_of(path)
                .try_fold(day.create_child(&top, false)?, |dir, it| {
                    dir.create_child(names::file_name(it), false)
                });
            result = dir.and_then(|dir| rename(source, name, &dir, names::file_name(path)));
            let is_taken = |error: &io::Error| {
                use io::ErrorKind::{AlreadyExists, IsADirectory, NotADirectory};
                matches!(error.kind(), AlreadyExists | IsADirectory | NotADirectory)
            };
            if !result.as_ref().is_err_and(is_taken) {
                break;
            }
        }
        result
    }

    pub(super) fn empty_old_trash(&self) -> io::Result<()> {
        // This fails for a link.
        self.home()?.child(TRASH)?;
        let oldest = chrono::Local::now().date_naive() - RETENTION;
        for entry in fs::read_dir(self.path.join(STATE_FOLDER).join(TRASH))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().parse().is_ok_and(|day: NaiveDate| day < oldest)
            {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }
}
