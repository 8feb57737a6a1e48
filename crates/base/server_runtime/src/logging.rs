//! Logging of nodes and routers: text or JSON on standard error or in a file.
//!
//! Request logs are frequent and not critical: a separate thread writes them in batches. All other
//! lines are written synchronously, so that the last ones are there if the process aborts.

mod printable_json;
mod repeats;
mod request_lines;

use std::fs::File;
use std::io::{self, BufWriter, Write, stderr};
use std::sync::Arc;
use std::time::Duration;

use ranch_config::{LogConfig, LogFormat, LogLevel, REQUEST_LOG};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use printable_json::PrintableJson;
use repeats::RepeatLimit;
use request_lines::RequestLines;

/// Maximum request log lines in the queue. Requests wait when it is full.
const LINES: usize = 8_192;
/// Bytes of request logs that are written at a time.
const WRITE_BYTES: usize = 64 << 10;
/// Time for which request logs are collected after a write.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Pauses after each flush. The thread that writes request logs flushes whenever its queue is
/// empty. Without the pause, nearly every request would wake it, and pay for a write.
struct Paced<W>(W);

impl<W: Write> Write for Paced<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    #[expect(clippy::disallowed_methods, reason = "the writer has a thread of its own")]
    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()?;
        std::thread::sleep(WRITE_INTERVAL);
        Ok(())
    }
}

/// Dropping it writes the remaining request logs, and the number of lines that were dropped.
pub struct LogGuard {
    repeats: RepeatLimit,
    _requests: WorkerGuard,
}

impl Drop for LogGuard {
    fn drop(&mut self) {
        self.repeats.end_period();
    }
}

/// Starts logging for the rest of the process. Request logs are written until the returned guard is
/// dropped. A second call changes nothing. Must be called in a runtime.
pub fn start(config: &LogConfig) -> LogGuard {
    start_in(config, None)
}

/// As [`start`], with a file instead of standard error.
pub fn start_in(config: &LogConfig, file: Option<File>) -> LogGuard {
    let file = file.map(Arc::new);
    let output = move || -> Box<dyn Write + Send> {
        match &file {
            Some(file) => Box::new(Arc::clone(file)),
            None => Box::new(stderr()),
        }
    };
    let filter = EnvFilter::new(directives(config.level));
    let queue = NonBlockingBuilder::default().lossy(false).buffered_lines_limit(LINES);
    let (requests, guard) = queue.finish(Paced(BufWriter::with_capacity(WRITE_BYTES, output())));
    let requests = requests.with_filter(|line| line.target() == REQUEST_LOG);
    let writer = requests.or_else(output);
    let builder = fmt().with_env_filter(filter).with_writer(writer).with_ansi(false);
    let repeats = RepeatLimit::default();
    tokio::spawn(repeats.clone().run());
    // This fails only if logging has started before.
    let _ = match config.format {
        LogFormat::Text => {
            builder.event_format(RequestLines::default()).finish().with(repeats.clone()).try_init()
        }
        LogFormat::Json => {
            let json = builder.json().flatten_event(true).map_event_format(PrintableJson);
            json.finish().with(repeats.clone()).try_init()
        }
    };
    LogGuard { repeats, _requests: guard }
}

/// Only the warnings and errors of libraries appear: their other lines describe internals, and may
/// contain headers with keys. Some messages of openraft are suppressed. openraft warns about every
/// heartbeat to a node that is down, which the links report once. It logs errors when the leader
/// changes during a membership change, and for every message to a group that stops; callers get
/// these errors and handle them. Actions of administrators are always logged.
fn directives(level: LogLevel) -> String {
    let libraries = match level {
        LogLevel::Error => "error",
        LogLevel::Warn | LogLevel::Info => "warn,openraft=error,openraft::raft=off",
        LogLevel::Debug => "warn",
    };
    // A target is a prefix, so `ranch` covers all crates of the workspace.
    format!("{libraries},audit=info,ranch={0},{REQUEST_LOG}={0}", level.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_is_a_valid_filter() {
        for level in [LogLevel::Error, LogLevel::Warn, LogLevel::Info, LogLevel::Debug] {
            assert!(EnvFilter::try_new(directives(level)).is_ok(), "{level:?}");
        }
        assert!(directives(LogLevel::Info).contains("request=info"));
        let info = "warn,openraft=error,openraft::raft=off,audit=info,ranch=info";
        assert!(directives(LogLevel::Info).starts_with(info));
    }
}
