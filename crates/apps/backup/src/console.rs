//! Notices and progress of long operations. The caller decides how to show them.

use indicatif::ProgressBar;

#[derive(Clone, Copy)]
pub struct Console {
    pub print_notice: fn(&str),
    /// Creates a progress bar from the total bytes and the name of a step.
    pub create_bar: fn(u64, &'static str) -> ProgressBar,
}

impl Console {
    pub(crate) fn notice(self, text: &str) {
        (self.print_notice)(text);
    }

    pub(crate) fn progress(self, bytes: u64, step: &'static str) -> ProgressBar {
        (self.create_bar)(bytes, step)
    }
}
