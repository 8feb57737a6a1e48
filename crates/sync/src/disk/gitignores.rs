//! Reads the `.gitignore` files in and above the folder.

use std::io::{self, ErrorKind, Read as _};
use std::path::{MAIN_SEPARATOR, Path};

use super::{Dir, Disk, Mode};
use crate::gitignore::BYTES_MAX;
use crate::names::{self, GITIGNORE_FILE};

impl Disk {
    pub(super) fn inner_gitignore(&self, folder: &str) -> io::Result<Vec<u8>> {
        match self.locate(&format!("{folder}{GITIGNORE_FILE}")) {
            Ok((dir, _)) => read(&dir),
            // Without access to a folder, the sync cannot upload its files either.
            Err(_) => Err(ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn outer_gitignores(&self) -> Vec<(String, io::Result<Vec<u8>>)> {
        let depth = self.path.ancestors().position(|folder| folder.join(".git").exists());
        let with_way = |outer: &Path| {
            let way = self.path.strip_prefix(outer).unwrap_or(outer).to_string_lossy();
            let way = format!("{}/", names::normalized(&way.replace(MAIN_SEPARATOR, "/")));
            (way, Dir::open(outer).and_then(|dir| read(&dir)))
        };
        self.path.ancestors().skip(1).take(depth.unwrap_or(0)).map(with_way).collect()
    }
}

fn read(dir: &Dir) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    dir.open_file(GITIGNORE_FILE, Mode::Read)?.take(BYTES_MAX + 1).read_to_end(&mut contents)?;
    Ok(contents)
}
