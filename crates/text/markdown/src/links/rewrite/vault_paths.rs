//! Rewrites the paths in canvases and bases, which begin at the root of their vault.
//!
//! Outside of a marked vault, that root is unknown. It is then the outermost folder above the text
//! from which the path leads somewhere.

use super::{Folders, Move, NewPath};
use crate::links::find::Link;
use crate::links::spelling::Syntax;
use crate::links::vaults::folders_above;

impl Move {
    pub(super) fn new_vault_path(&self, link: &Link, folders: Folders<'_>) -> NewPath {
        let (path, vault) = (link.path.as_str(), self.before.vaults.of(folders.old));
        let is_folder = link.spelling.syntax == Syntax::Folder;
        // The place to which the path leads from a root, before and after the move.
        let follow = |root: &str| {
            if is_folder {
                let old = format!("{root}{path}/");
                self.moved_folder(&old).or_else(|| vault.map(|_| old.clone())).map(|new| (old, new))
            } else {
                let old = self.before.get(&format!("{root}{path}"))?.to_owned();
                let new = self.moved_path(&old).unwrap_or_else(|| old.clone());
                Some((old, new))
            }
        };
        let mut roots = folders_above(folders.old).filter(|it| vault.is_none_or(|own| own == *it));
        let Some((root, (old, new))) = roots.find_map(|root| Some((root, follow(root)?))) else {
            return NewPath::Same;
        };
        let moved_root = self.moved_folder(root);
        let new_root = self.after.vaults.of(folders.new).or(moved_root.as_deref()).unwrap_or(root);
        match new.strip_prefix(new_root).filter(|_| folders.new.starts_with(new_root)) {
            None | Some("") => NewPath::Unreachable,
            Some(rest) if old.get(root.len()..) == Some(rest) => NewPath::Same,
            Some(rest) => NewPath::Changed(rest.trim_end_matches('/').to_owned()),
        }
    }
}
