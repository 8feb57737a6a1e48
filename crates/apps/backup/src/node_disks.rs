//! Recognizes a repository that would be lost together with a node.

use std::path::Path;

/// The device numbers of the nodes' data directories on this machine, and of its root.
#[derive(Clone, Debug, Default)]
pub struct NodeDisks(Vec<u64>);

impl NodeDisks {
    /// The disks of this machine; none unless one of the nodes' `data_dirs` exists here.
    pub fn find<'a>(data_dirs: impl Iterator<Item = &'a Path>) -> Self {
        let mut devices: Vec<_> = data_dirs.filter_map(device).collect();
        if !devices.is_empty() {
            devices.extend(device(Path::new("/")));
        }
        Self(devices)
    }

    /// Whether the repository with this name is a directory on one of these disks.
    pub fn hold(&self, name: &str) -> bool {
        !self.0.is_empty() && device(Path::new(name)).is_some_and(|it| self.0.contains(&it))
    }
}

#[cfg(unix)]
fn device(path: &Path) -> Option<u64> {
    Some(std::os::unix::fs::MetadataExt::dev(&path.metadata().ok()?))
}

/// Nodes need Linux.
#[cfg(not(unix))]
const fn device(_: &Path) -> Option<u64> {
    None
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn only_a_machine_with_a_node_has_node_disks() {
        let with = |data_dir| NodeDisks::find([Path::new(data_dir)].into_iter());
        assert!(with("/proc").hold("/proc/self") && with("/proc").hold("/"));
        assert!(!with("/").hold("/proc") && !with("/").hold("s3://bucket/ranch"));
        assert!(!with("/proc/absent").hold("/"));
    }
}
