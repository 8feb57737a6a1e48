//! A disk for one node: an ext4 file system in a sparse file, mounted through a loop device.
//!
//! Only this world sees the mount. It ends with the world, and the loop device ends with it.

use std::path::{Path, PathBuf};

use crate::error::HarnessError;
use crate::tool;

/// A file system that stays mounted until this value is dropped.
#[derive(Debug)]
pub struct Disk {
    /// The node that uses it.
    pub node: u32,
    /// The file that contains it.
    pub image: PathBuf,
    /// The mount point. The node's data is in a directory below it, because a mount point cannot be
    /// removed or renamed.
    pub mount: PathBuf,
}

impl Disk {
    /// Creates a file system of `mib` MiB for a node in `dir`, and mounts it.
    pub fn make(dir: &Path, node: u32, mib: u64) -> Result<Self, HarnessError> {
        let mount = dir.join(format!("disk{node}"));
        let image = dir.join(format!("disk{node}.img"));
        let doing = || format!("making the disk of node {node}");
        std::fs::create_dir(&mount).map_err(HarnessError::io(doing()))?;
        let file = std::fs::File::create_new(&image).map_err(HarnessError::io(doing()))?;
        file.set_len(mib << 20).map_err(HarnessError::io(doing()))?;
        let disk = Self { node, image, mount };
        tool::run("mkfs.ext4", &["-q", "-m", "0", &disk.image.to_string_lossy()])?;
        disk.mount()?;
        Ok(disk)
    }

    /// Mounts it again after [`Self::unmount`].
    ///
    /// # Errors
    /// When it is mounted already, or too damaged.
    pub fn mount(&self) -> Result<(), HarnessError> {
        let (image, mount) = (self.image.to_string_lossy(), self.mount.to_string_lossy());
        tool::run("mount", &["-o", "loop,noatime", &image, &mount]).map(drop)
    }

    /// Unmounts it, which also frees the loop device.
    pub fn unmount(&self) -> Result<(), HarnessError> {
        tool::run("umount", &[&self.mount.to_string_lossy()]).map(drop)
    }

    /// The directory for the node's data.
    pub fn data_dir(&self) -> PathBuf {
        self.mount.join("data")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // It may be unmounted already. If this fails, it ends with the world.
        let _ = self.unmount();
    }
}
