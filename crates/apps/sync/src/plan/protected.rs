//! Takes the actions out of a plan that would upload a new secret, change a file without consent,
//! or touch a held path.
//!
//! A download of a file that exists stays in the plan, because it may only confirm that both sides
//! are equal. The engine checks it when it has the contents of the scroll.

use super::{Action, Input, Plan};
use crate::holds::Until;

impl Input<'_> {
    /// Whether a path is synced in neither direction.
    pub(super) fn leaves_out(&self, path: &str) -> bool {
        self.protection.leaves_out(self.trees, path)
    }

    /// Whether nothing in the ranch may cause a file to be removed or set aside.
    pub(super) fn is_pinned(&self, path: &str) -> bool {
        self.protection.secrets.contains_key(path) || self.keeps_name(path)
    }

    /// Whether a file may not even follow its scroll to another path.
    pub(super) fn keeps_name(&self, path: &str) -> bool {
        self.protection.has_own_secret(path, &self.trees.get(path))
            || self.protection.keeps_file(path)
            || self.holds.until(path) == Some(Until::Round)
            || self.protection.check_place(path).is_err()
    }
}

pub fn withhold<'a>(input: Input<'a>, plan: &mut Plan<'a>) {
    let Plan { actions, blocked, .. } = plan;
    actions.retain(|path, action| {
        let has_secret = input.protection.secrets.contains_key(*path);
        let check_change = || input.protection.check_place(path);
        let consent = match action {
            _ if input.holds.until(path) == Some(Until::Round) => return false,
            Action::Upload if input.protection.has_own_secret(path, &input.trees.get(path)) => {
                return false;
            }
            // The scroll is gone. The edit may follow a move, but must not undo a deletion.
            Action::Upload if has_secret && input.trees.get(path).remote.is_none() => {
                *action = Action::Forget;
                Ok(())
            }
            // The user still needs the file after deleting a leaked key from the ranch.
            Action::RemoveLocal | Action::SetAside if has_secret => {
                *action = Action::Forget;
                Ok(())
            }
            Action::RemoveLocal | Action::SetAside => check_change(),
            Action::Download
                if input.protection.privacy.is_guarded(path)
                    && input.trees.get(path).local.is_none() =>
            {
                check_change()
            }
            Action::SetExecutable(is_set) => input.protection.check_bit(path, *is_set),
            _ => Ok(()),
        };
        consent.map_err(|problem| blocked.insert(*path, problem)).is_ok()
    });
}
