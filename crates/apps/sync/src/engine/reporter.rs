//! Reports changes, and the files and bytes transferred since the sync was last idle.

use super::queue::Queue;
use crate::remote::Arrived;
use crate::report::{Event, Progress};

pub struct Reporter {
    show_event: Box<dyn FnMut(Event<'_>)>,
    pub show_progress: Box<dyn FnMut(Progress)>,
    progress: Progress,
    /// The large transfers in progress, with their sizes.
    running: Vec<(Arrived, u64)>,
}

impl Reporter {
    pub fn new(show_event: impl FnMut(Event<'_>) + 'static) -> Self {
        Self {
            show_event: Box::new(show_event),
            show_progress: Box::new(|_| ()),
            progress: Progress::default(),
            running: Vec::new(),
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
        self.follow(queue);
        self.advance(0, 0);
    }

    /// Call this whenever a large transfer has begun or ended.
    pub fn follow(&mut self, queue: &Queue) {
        self.running = queue.running().map(|it| (it.arrived.clone(), it.step.size)).collect();
    }

    /// Counts files whose transfer has ended, even if it has failed.
    pub fn advance(&mut self, files: usize, bytes: u64) {
        self.progress.files += files;
        self.progress.bytes += bytes;
        if self.progress.total_files > 0 {
            let arrived = self.running.iter().map(|(arrived, size)| arrived.get().min(*size));
            let bytes = self.progress.bytes + arrived.sum::<u64>();
            (self.show_progress)(Progress { bytes, ..self.progress });
        }
    }
}
