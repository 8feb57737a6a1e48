//! Checks the directory for temporary files, in which a router keeps large HTTP/1.0 replies.

use std::io::{self, Write as _};
use std::path::Path;

use super::finding::Finding;

const CHECK: &str = "TMPDIR";

/// Writes one byte to an unnamed file in `dir`.
pub fn inspect(dir: &Path) -> io::Result<()> {
    tempfile::tempfile_in(dir)?.write_all(b"\n")
}

pub fn judge(dir: &Path, written: &io::Result<()>) -> Finding {
    let dir = dir.display();
    match written {
        Ok(()) => Finding::ok(CHECK, format!("{dir} is writable")),
        Err(error) => {
            let says =
                format!("cannot write to {dir}, so large responses fail over HTTP/1.0: {error}");
            let remedy = format!("mount a writable volume at {dir}, or set TMPDIR to one");
            Finding::problem(CHECK, says, remedy)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    #[test]
    fn the_directory_must_be_writable() {
        let dir = tempfile::tempdir().unwrap();
        let level = |dir: &Path| judge(dir, &inspect(dir)).level;
        assert_eq!(level(dir.path()), Level::Ok);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left");
        assert_eq!(level(&dir.path().join("missing")), Level::Problem);
    }
}
