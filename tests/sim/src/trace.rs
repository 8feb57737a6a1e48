//! The trace of a run, and the counts of its log messages and rare paths.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;

use crate::cluster::Host;
use crate::world::World;

pub(crate) struct Trace {
    file: Option<Mutex<Output>>,
    counts: Mutex<BTreeMap<String, u64>>,
}

struct Output {
    writer: BufWriter<File>,
    /// The first failure to write.
    result: io::Result<()>,
}

impl Trace {
    pub(crate) fn create(path: Option<&Path>) -> io::Result<Self> {
        let file = path.map(File::create).transpose()?;
        let output = |file| Mutex::new(Output { writer: BufWriter::new(file), result: Ok(()) });
        Ok(Self { file: file.map(output), counts: Mutex::default() })
    }

    pub(crate) fn write(&self, ms: u64, host: Host, text: &dyn Display) {
        let Some(mut output) = self.file.as_ref().map(Mutex::lock) else { return };
        if output.result.is_ok() {
            output.result = writeln!(output.writer, "{}.{:03} {host} {text}", ms / 1000, ms % 1000);
        }
    }

    /// Does not wait for the lock, because the thread that has it may be the one that panics.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let Some(mut output) = self.file.as_ref().and_then(Mutex::try_lock) else { return Ok(()) };
        std::mem::replace(&mut output.result, Ok(()))?;
        output.writer.flush()
    }

    pub(crate) fn count(&self, name: &str) {
        let mut counts = self.counts.lock();
        match counts.get_mut(name) {
            Some(count) => *count += 1,
            None => _ = counts.insert(name.to_owned(), 1),
        }
    }

    pub(crate) fn counts(&self) -> BTreeMap<String, u64> {
        self.counts.lock().clone()
    }
}

/// Counts the log messages of all servers, and writes them to the trace.
pub(crate) struct Logger {
    pub(crate) world: &'static World,
    pub(crate) filter: Targets,
}

/// The counts decide the verdict, so they must not depend on the filter.
fn is_counted(metadata: &Metadata<'_>) -> bool {
    *metadata.level() <= Level::INFO && metadata.target().starts_with("ranch")
}

impl Logger {
    fn is_traced(&self, metadata: &Metadata<'_>) -> bool {
        self.filter.would_enable(metadata.target(), metadata.level())
    }
}

impl Subscriber for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && (is_counted(metadata) || self.is_traced(metadata))
    }

    fn event(&self, event: &Event<'_>) {
        let (metadata, mut line) = (event.metadata(), Line::default());
        event.record(&mut line);
        if is_counted(metadata) {
            self.world.trace.count(&line.message);
        }
        if self.is_traced(metadata) {
            self.world.note(&format_args!("{} {}{}", metadata.level(), line.message, line.fields));
        }
    }

    fn new_span(&self, _span: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _span: &Id, _values: &Record<'_>) {}

    fn record_follows_from(&self, _span: &Id, _follows: &Id) {}

    fn enter(&self, _span: &Id) {}

    fn exit(&self, _span: &Id) {}
}

#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
