//! Takes the actions out of a plan that would upload a secret, or change a file without consent.
//!
//! A download of a file that exists stays in the plan, because it may only confirm that both sides
//! are equal. The engine checks it when it has the contents of the scroll.

use super::{Action, Input, Plan};

impl Input<'_> {
    /// Whether a path is synced in neither direction.
    pub(super) fn leaves_out(&self, path: &str) -> bool {
        self.ignore.contains(path) || self.consent.private(self.ignore, path).is_some()
    }

    /// Whether nothing in the ranch may cause a file to be removed or renamed.
    pub(super) fn is_pinned(&self, path: &str) -> bool {
        self.secrets.contains_key(path)
            || self.consent.check_change(self.ignore, path, None).is_err()
    }
}

pub fn withhold<'a>(input: Input<'a>, plan: &mut Plan<'a>) {
    let Plan { actions, blocked } = plan;
    actions.retain(|path, action| {
        let has_secret = input.secrets.contains_key(*path);
        let check_change = || input.consent.check_change(input.ignore, path, None);
        let consent = match action {
            Action::Upload if has_secret => return false,
            // The user still needs the file after deleting a leaked key from the ranch.
            Action::RemoveLocal | Action::SetAside if has_secret => {
                *action = Action::Forget;
                Ok(())
            }
            Action::RemoveLocal | Action::SetAside => check_change(),
            Action::Download
                if input.consent.concerns(path) && input.trees.get(path).local.is_none() =>
            {
                check_change()
            }
            Action::SetExecutable(is_set) => input.consent.check_bit(input.ignore, path, *is_set),
            _ => Ok(()),
        };
        consent.map_err(|problem| blocked.insert(*path, problem)).is_ok()
    });
}
