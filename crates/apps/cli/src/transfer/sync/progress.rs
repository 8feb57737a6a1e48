//! Shows the progress of a long transfer: as a bar on a terminal, else as lines.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use ranch_platform::plural::counted;
use ranch_sync::Progress;
use ranch_terminal::notice;

use crate::output::{self, human_bytes};

/// A transfer with more files or bytes than these shows its progress.
const LONG_FILES: usize = 100;
const LONG_BYTES: u64 = 1 << 20;
/// Minimum time between two events in JSON.
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two lines in a log.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which the bar is drawn again, which shows that a large file is still on its way.
const TICK: Duration = Duration::from_millis(200);

/// The display of the current transfer, if it is long.
#[derive(Default)]
pub struct Meter(Option<(ProgressBar, Instant)>);

impl Meter {
    pub fn show(&mut self, progress: Progress) {
        let Progress { files, total_files, bytes, total_bytes } = progress;
        let is_long = total_files > LONG_FILES || total_bytes > LONG_BYTES;
        let is_last = files >= total_files;
        let is_first = self.0.is_none() && is_long && !is_last;
        if is_first {
            self.0 = Some((start_bar(total_bytes), Instant::now()));
        }
        let Some((bar, printed)) = &mut self.0 else { return };
        let count = format!("{files} of {}", counted(total_files, "file"));
        if output::is_json() {
            if is_first || is_last || printed.elapsed() >= EVENT_INTERVAL {
                // A closed output must not interrupt the sync.
                let _ = output::json_line(&progress);
                *printed = Instant::now();
            }
        } else if bar.is_hidden() && printed.elapsed() >= LINE_INTERVAL {
            let (bytes, total) = (human_bytes(bytes), human_bytes(total_bytes));
            notice(&format!("syncing: {count}, {bytes} of {total}"));
            *printed = Instant::now();
        }
        bar.set_prefix(count);
        bar.set_length(total_bytes);
        bar.set_position(bytes);
        if is_last {
            self.end();
        }
    }

    /// Removes the bar.
    pub fn end(&mut self) {
        if let Some((bar, _)) = self.0.take() {
            bar.finish_and_clear();
        }
    }

    /// Lets `print` write lines above the bar.
    pub fn above(&self, print: impl FnOnce()) {
        match &self.0 {
            Some((bar, _)) => bar.suspend(print),
            None => print(),
        }
    }
}

fn start_bar(total_bytes: u64) -> ProgressBar {
    if output::is_json() {
        return ProgressBar::hidden();
    }
    let bar = output::progress_bytes(total_bytes, "syncing");
    bar.enable_steady_tick(TICK);
    bar
}
