//! The rule for one path, by which a sync, an import and an export decide which side wins.
//!
//! For an import or export, `.ranch-export` takes the place of the synced tree.

/// What brings a file and its scroll in step. A sync carries out every step. An import or an export
/// carries out those of its direction, and reports the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Both sides are equal, or both are gone.
    Nothing,
    Upload,
    DeleteRemote,
    Download,
    RemoveLocal,
    /// Both sides have changed.
    Merge,
}

impl Step {
    /// Compares a file and a scroll with the version on which they last agreed, for example by
    /// their digests. `None` stands for a missing version.
    pub fn of<T: PartialEq + Copy>(synced: Option<T>, local: Option<T>, remote: Option<T>) -> Self {
        match (local, remote) {
            _ if local == remote => Self::Nothing,
            (None, _) if remote == synced => Self::DeleteRemote,
            (_, None) if local == synced => Self::RemoveLocal,
            // An edit beats a deletion.
            _ if remote == synced || remote.is_none() => Self::Upload,
            _ if local == synced || local.is_none() => Self::Download,
            _ => Self::Merge,
        }
    }
}
