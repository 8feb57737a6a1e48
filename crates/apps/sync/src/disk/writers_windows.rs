//! Finds the files that programs have open for writing, by opening them without write sharing.

use std::fs::File;
use std::os::windows::fs::OpenOptionsExt as _;

use super::Dir;
use crate::local::is_in_use;

const FILE_SHARE_READ: u32 = 1;
const FILE_SHARE_DELETE: u32 = 4;

#[derive(Default)]
pub struct Writers {}

impl Writers {
    #[expect(clippy::unused_self, reason = "the signature of Unix")]
    pub fn has(&self, dir: &Dir, name: &str) -> bool {
        let mut options = File::options();
        options.read(true).share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE);
        options.open(dir.0.join(name)).is_err_and(|error| is_in_use(&error))
    }
}
