//! Decides which names the files of an exported folder can have on its disk.

use std::path::Path;

use ranch_sync::names::{Naming, Spellings, normalized};

use crate::transfer::text_folder::{FolderEntry, is_hidden};

pub struct FileNames {
    naming: Naming,
    spellings: Spellings,
}

impl FileNames {
    /// The folder need not exist. Its `entries` keep their case.
    pub fn new(folder: &Path, entries: &[FolderEntry]) -> Self {
        let naming = Naming { ignores_case: ignores_case(folder), is_windows: cfg!(windows) };
        let mut names = Self { naming, spellings: Spellings::default() };
        for name in entries.iter().filter_map(|entry| entry.name.as_deref()) {
            names.claim(name);
        }
        names
    }

    pub fn is_allowed(&self, name: &str) -> bool {
        !is_hidden(name) && self.naming.check(name).is_ok()
    }

    /// Reserves a name. Returns false if the disk would take it, or one of its folders, for another
    /// name. An import would then store the file at the wrong path.
    pub fn claim(&mut self, name: &str) -> bool {
        !self.naming.ignores_case || self.spellings.claim(&normalized(name)).is_none()
    }
}

/// Asks the disk, because each system can mount disks of both kinds.
fn ignores_case(folder: &Path) -> bool {
    let existing = folder.ancestors().find(|it| it.is_dir()).unwrap_or(Path::new("."));
    match tempfile::Builder::new().prefix(".ranch-").tempfile_in(existing) {
        Ok(probe) => {
            let name = probe.path().file_name().unwrap_or_default();
            existing.join(name.to_ascii_uppercase()).exists()
        }
        Err(_) => !cfg!(target_os = "linux"),
    }
}
