//! Records the kinds of commands that this process has applied.

use std::collections::BTreeSet;
use std::fmt::{self, Debug, Write as _};

use parking_lot::Mutex;

static APPLIED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Each kind as its family and its name, such as `op Append`.
pub fn kinds() -> BTreeSet<String> {
    APPLIED.lock().clone()
}

/// Records the name of a variant of an enum.
pub(crate) fn note_applied(family: &str, variant: &impl Debug) {
    /// Stops the formatting before the fields.
    struct Name(String);
    impl fmt::Write for Name {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            text.chars().all(char::is_alphabetic).then(|| self.0.push_str(text)).ok_or(fmt::Error)
        }
    }
    let mut name = Name(format!("{family} "));
    let _ = write!(name, "{variant:?}");
    APPLIED.lock().insert(name.0);
}
