//! Repeats the rename or deletion of a folder, and keeps a folder that has only become empty.
//!
//! The changes of a tenant do not tell these cases apart. So an emptied folder stays, unless its
//! files have moved to a new folder. Where that rule would be wrong, the computer that has made the
//! change announces the truth first, in a scroll that it deletes at once.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::{Engine, Steps};
use crate::error::SyncError;
use crate::local::Local;
use crate::names::{self, Spellings};
use crate::plan::folders::{self, FolderMove};
use crate::plan::{Action, is_single_move};
use crate::remote::Remote;
use crate::report::Side;

/// No version of Ranch downloads a scroll with this reserved path.
const ANNOUNCEMENTS_PATH: &str = ".ranch-folders";
/// Maximum folders in one version of that scroll.
const ANNOUNCED_MAX: usize = 1_000;

#[derive(Message)]
struct Announcement {
    #[prost(string, repeated, tag = "1")]
    folders: Vec<String>,
    #[prost(bool, tag = "2")]
    is_kept: bool,
}

type Renames = BTreeMap<String, FolderMove>;

impl<L: Local, R: Remote> Engine<L, R> {
    /// Adds the steps for the folders that were renamed, deleted or emptied on this computer.
    pub(super) async fn plan_local_folders(&mut self, steps: &mut Steps) -> Result<(), SyncError> {
        let (trees, moves) = (&self.state.trees, folders::remote_moves(steps));
        let leaving = paths_of(steps, &Action::DeleteRemote).chain(moves.iter().map(|it| it.0));
        let emptied = folders::emptied(trees, Side::Local, leaving);
        let mut renames = folders::moved(trees, &emptied, &moves);
        let (kept, gone): (Vec<_>, Vec<_>) =
            emptied.into_iter().map(str::to_owned).partition(|it| self.local.has_folder(it));
        renames.retain(|_, it| it.looks_renamed);
        for folder in kept {
            if renames.remove(&folder).is_some() {
                steps.push((Action::Announce { is_kept: true }, folder));
            }
        }
        self.move_new_scrolls(steps, &renames).await?;
        folders::join_moves(&self.state.trees, steps);
        let joined = steps.iter().filter_map(|(action, _)| match action {
            Action::MoveRemote { folders: Some(folders), .. } => Some(folders.0.as_str()),
            _ => None,
        });
        let evident: BTreeSet<_> = joined.filter(|from| renames.contains_key(*from)).collect();
        let is_evident = |folder: &str| {
            names::prefixes_of(folder).any(|it| evident.contains(it))
                || renames.get(folder).is_some_and(|it| it.files == 1)
        };
        let removed: Vec<_> = gone.into_iter().filter(|folder| !is_evident(folder)).collect();
        steps.extend(removed.into_iter().map(|it| (Action::Announce { is_kept: false }, it)));
        Ok(())
    }

    /// Moves the scrolls that others have added to a renamed folder, instead of downloading them.
    async fn move_new_scrolls(
        &mut self,
        steps: &mut Steps,
        renames: &Renames,
    ) -> Result<(), SyncError> {
        let mut found = self.find_followers(steps, &Action::Download, renames);
        found.retain(|(at, to, _)| {
            is_single_move(&self.state.trees, &steps[*at].1, to)
                && !self.holds.refused_moves.contains(to)
                && self.holds.until(to).is_none()
        });
        let paths: Vec<_> = found.iter().map(|(at, ..)| steps[*at].1.as_str()).collect();
        let locks = self.find_locks(&paths).await?;
        for (at, to, _) in found {
            if !locks.contains(&steps[at].1) {
                let from = std::mem::replace(&mut steps[at].1, to);
                steps[at].0 = Action::MoveRemote { folders: None, from };
            }
        }
        Ok(())
    }

    /// Adds the steps for the folders that were renamed or deleted on the other side.
    pub(super) async fn plan_remote_folders(&mut self, steps: &mut Steps) -> Result<(), SyncError> {
        let moves = steps.iter().filter(|(action, _)| matches!(action, Action::MoveLocal { .. }));
        let moves: Vec<_> =
            moves.filter_map(|(action, to)| Some((action.source()?, to.as_str()))).collect();
        let leaving = paths_of(steps, &Action::RemoveLocal).chain(moves.iter().map(|it| it.0));
        let emptied = folders::emptied(&self.state.trees, Side::Remote, leaving);
        let mut renames = folders::moved(&self.state.trees, &emptied, &moves);
        let announced = self.read_announcements(&emptied).await?;
        renames.retain(|from, it| it.looks_renamed && announced.get(from) != Some(&true));
        for FolderMove { from, to, .. } in renames.values() {
            self.protection.privacy.extend_rules(&self.local, from, to);
        }
        let mut answers = BTreeMap::new();
        let mut followers = self.find_followers(steps, &Action::Upload, &renames);
        let paths: Vec<_> = followers.iter().map(|(at, ..)| steps[*at].1.as_str()).collect();
        let open = self.local.being_written(&paths);
        followers.retain(|(at, ..)| !open.contains(steps[*at].1.as_str()));
        for (at, to, rename) in followers {
            let exposes = match answers.get(&rename.from) {
                Some(answer) => *answer,
                None => self.would_expose_new_notes(rename).await?,
            };
            answers.insert(rename.from.clone(), exposes);
            if !exposes && self.may_follow(&steps[at].1, &to) {
                let from = std::mem::replace(&mut steps[at].1, to);
                steps[at].0 = Action::Follow { from };
            }
        }
        let removed = announced.into_iter().filter(|(_, is_kept)| !is_kept).map(|(path, _)| path);
        steps.extend(removed.chain(renames.into_keys()).map(|it| (Action::RemoveFolder, it)));
        Ok(())
    }

    /// The positions of the steps that would create something in a renamed folder, each with the
    /// free path that it has in the new folder, and with the rename.
    fn find_followers<'a>(
        &self,
        steps: &Steps,
        creation: &Action,
        renames: &'a Renames,
    ) -> Vec<(usize, String, &'a FolderMove)> {
        let trees = &self.state.trees;
        let mut taken = BTreeSet::new();
        let target = |(at, (action, path)): (usize, &(Action, String))| {
            let rename = names::folders_of(path).rev().find_map(|folder| renames.get(folder))?;
            let (row, to) = (trees.get(path), rename.target(path)?);
            let is_new = row.synced.is_none() && row.local.is_some() != row.remote.is_some();
            let is_free = names::prefixes_of(&to).all(|it| trees.get(it).is_empty())
                && trees.below(&to).next().is_none()
                && !self.protection.privacy.ignore.contains(&to);
            (action == creation && is_new && is_free && taken.insert(to.clone()))
                .then_some((at, to, rename))
        };
        steps.iter().enumerate().filter_map(target).collect()
    }

    /// Whether the other side may cause a file to move to this path.
    fn may_follow(&mut self, from: &str, to: &str) -> bool {
        self.protection.privacy.git.load(&self.local, to);
        let is_executable = self.state.trees.get(from).has_executable_file();
        let has_other_case = || {
            let (mut spellings, top) = (Spellings::default(), to.split('/').next().unwrap_or(to));
            for (path, _) in self.state.trees.below(top).filter(|(_, row)| row.remote.is_some()) {
                spellings.claim(path);
            }
            names::folded(from) == names::folded(to) || spellings.claim(to).is_some()
        };
        [from, to]
            .iter()
            .all(|path| self.protection.check_change(&self.state.trees, path, None).is_ok())
            && self.protection.check_bit(to, is_executable).is_ok()
            && names::gitignore_folder(from).is_none()
            && !self.protection.leaves_out(&self.state.trees, to)
            && !(self.local.naming().ignores_case && has_other_case())
    }

    pub(super) async fn announce(
        &mut self,
        paths: &[&str],
        is_kept: bool,
    ) -> Result<(), SyncError> {
        for chunk in paths.chunks(ANNOUNCED_MAX).filter(|_| !self.options.dry_run) {
            let folders = chunk.iter().map(|path| (*path).to_owned()).collect();
            let contents = Announcement { folders, is_kept }.encode_to_vec();
            self.remote.publish(ANNOUNCEMENTS_PATH, contents.into()).await?;
        }
        Ok(())
    }

    /// Whether these folders are kept, if that was announced after the last write of their files.
    async fn read_announcements(
        &mut self,
        folders: &BTreeSet<&str>,
    ) -> Result<BTreeMap<String, bool>, SyncError> {
        let last_write = |folder: &str| {
            let synced = self.state.trees.below(folder).filter_map(|(_, row)| row.synced);
            synced.map(|it| it.revision).max().unwrap_or(0)
        };
        let writes: BTreeMap<_, _> = folders.iter().map(|it| (*it, last_write(it))).collect();
        let mut announced = BTreeMap::new();
        let Some(&after) = writes.values().min() else { return Ok(announced) };
        for (revision, contents) in self.read_published(ANNOUNCEMENTS_PATH, after).await? {
            let Announcement { mut folders, is_kept } =
                Announcement::decode(contents).unwrap_or_default();
            folders.retain(|it| writes.get(it.as_str()).is_some_and(|last| *last < revision));
            announced.extend(folders.into_iter().map(|folder| (folder, is_kept)));
        }
        Ok(announced)
    }
}

/// The paths of the steps with an action.
pub(super) fn paths_of<'a>(steps: &'a Steps, wanted: &Action) -> impl Iterator<Item = &'a str> {
    steps.iter().filter(move |(action, _)| action == wanted).map(|(_, path)| path.as_str())
}
