//! Reports changes, and the files and bytes transferred since the sync was last idle.

use super::queue::Queue;
use crate::report::{Event, Progress};

pub struct Reporter {
    show_event: Box<dyn FnMut(Event<'_>)>,
    pub show_progress: Box<dyn FnMut(Progress)>,
    progress: Progress,
}

impl Reporter {
    pub fn new(show_event: impl FnMut(Event<'_>) + 'static) -> Self {
        Self {
            show_event: Box::new(show_event),
            show_progress: Box::new(|_| ()),
            progress: Progress::default(),
        }
    }

    pub fn event(&mut self, event: Event<'_>) {
        (self.show_event)(event);
    }

    /// Sets the totals for the queue, and for a round with transfers of these sizes.
    pub fn begin_round(&mut self, queue: &Queue, sizes: impl Iterator<Item = u64>) {
        let was_idle = self.progress.files >= self.progress.total_files;
        let Progress { files, bytes, .. } =
            if was_idle { Progress::default() } else { self.progress };
        let (total_files, total_bytes) = sizes
            .chain(queue.sizes())
            .fold((files, bytes), |(files, bytes), size| (files + 1, bytes + size));
        self.progress = Progress { files, total_files, bytes, total_bytes };
        self.advance(queue, 0, 0);
    }

    /// Counts files whose transfer has ended, even if it has failed.
    pub fn advance(&mut self, queue: &Queue, files: usize, bytes: u64) {
        self.progress.files += files;
        self.progress.bytes += bytes;
        if self.progress.total_files > 0 {
            let arrived = queue.running().map(|it| it.arrived.get().min(it.step.size));
            let bytes = self.progress.bytes + arrived.sum::<u64>();
            (self.show_progress)(Progress { bytes, ..self.progress });
        }
    }
}
