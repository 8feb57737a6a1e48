//! Writes the text of request lines without `core::fmt`, which would take a tenth of the CPU time
//! that a router needs for a read. The result is the same as with the default format.

use std::fmt::{self, Write as _};
use std::time::SystemTime;

use chrono::{DateTime, SecondsFormat, Utc};
use ranch_config::REQUEST_LOG;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Enough for most lines.
const LINE_BYTES: usize = 320;

/// Leaves all other lines to the default format.
#[derive(Default)]
pub struct RequestLines(Format);

impl<S, N> FormatEvent<S, N> for RequestLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if (event.metadata().target(), *event.metadata().level()) != (REQUEST_LOG, Level::INFO) {
            return self.0.format_event(context, writer, event);
        }
        let now = DateTime::<Utc>::from(SystemTime::now());
        let time = now.to_rfc3339_opts(SecondsFormat::Micros, true);
        let mut line = Line(String::with_capacity(LINE_BYTES));
        line.0.extend([&time, "  INFO ", REQUEST_LOG, ":"]);
        event.record(&mut line);
        line.0.push('\n');
        writer.write_str(&line.0)
    }
}

struct Line(String);

impl Visit for Line {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.extend([" ", field.name(), "=", itoa::Buffer::new().format(value)]);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if value.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\')) {
            self.0.extend([" ", field.name(), "=\"", value, "\""]);
        } else {
            self.record_debug(field, &value);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.0.push(' '),
            name => self.0.extend([" ", name, "="]),
        }
        // Writing to a String cannot fail.
        let _ = write!(self.0, "{value:?}");
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::Registry;
    use tracing_subscriber::fmt::format::DefaultFields;

    use super::*;

    /// The digits of each line's time are replaced with zeros.
    fn lines(
        format: impl FormatEvent<Registry, DefaultFields> + Send + Sync + 'static,
    ) -> Vec<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).with_writer(file.reopen().unwrap());
        tracing::subscriber::with_default(log.event_format(format).finish(), || {
            for letter in ('\0'..='\u{a0}').chain(['é', '\u{202e}']) {
                let (path, key, status) = (format!("/a{letter}"), None::<&str>, 200_u16);
                tracing::info!(target: REQUEST_LOG, path, status, key, client = %"::1", "request");
            }
            tracing::warn!(count = 1, "another line");
        });
        let text = std::fs::read_to_string(file).unwrap();
        text.lines().map(|line| line.replacen(|it: char| it.is_ascii_digit(), "0", 20)).collect()
    }

    #[test]
    fn lines_match_the_default_format_whatever_they_contain() {
        let expected = lines(Format::default());
        assert_eq!((lines(RequestLines::default()), 164), (expected.clone(), expected.len()));
    }
}
