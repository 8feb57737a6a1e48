//! Counts the files and bytes that have been transferred since the sync was last idle.

use super::{Engine, Steps};
use crate::local::Local;
use crate::plan::Action;
use crate::remote::Remote;
use crate::report::Progress;

impl<L: Local, R: Remote> Engine<L, R> {
    /// Calls `show` before the transfers of each round, and whenever bytes have arrived.
    pub fn on_progress(&mut self, show: impl FnMut(Progress) + 'static) {
        self.show_progress = Box::new(show);
    }

    /// The size of what a step uploads or downloads.
    pub(super) fn transferred_bytes(&self, action: &Action, path: &str) -> Option<u64> {
        match action {
            Action::Upload => Some(self.state.trees.get(path).local?.size),
            Action::Download => Some(self.state.trees.get(path).remote?.size),
            _ => None,
        }
    }

    /// Sets the totals for the steps of a round and for the queue.
    pub(super) fn begin_progress(&mut self, steps: &Steps) {
        let was_idle = self.progress.files >= self.progress.total_files;
        let Progress { files, bytes, .. } =
            if was_idle { Progress::default() } else { self.progress };
        let sizes = steps.iter().filter_map(|(action, path)| self.transferred_bytes(action, path));
        let (total_files, total_bytes) = sizes
            .chain(self.queue.sizes())
            .fold((files, bytes), |(files, bytes), size| (files + 1, bytes + size));
        self.progress = Progress { files, total_files, bytes, total_bytes };
        self.advance(0, 0);
    }

    /// Counts files whose transfer has ended, also if it has failed.
    pub(super) fn advance(&mut self, files: usize, bytes: u64) {
        self.progress.files += files;
        self.progress.bytes += bytes;
        if !self.options.dry_run && self.progress.total_files > 0 {
            let arrived = self.queue.running().map(|it| it.arrived.get().min(it.step.size));
            let bytes = self.progress.bytes + arrived.sum::<u64>();
            (self.show_progress)(Progress { bytes, ..self.progress });
        }
    }
}
