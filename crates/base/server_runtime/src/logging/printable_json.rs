//! Escapes the same characters in JSON logs as in text logs. JSON allows raw line separators,
//! direction overrides and C1 controls, with which a request could affect a reader's terminal.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Wraps a JSON format. The parsed values stay the same.
pub struct PrintableJson<F>(pub F);

impl<S, N, F> FormatEvent<S, N> for PrintableJson<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut escaping = Escaping(writer);
        self.0.format_event(context, Writer::new(&mut escaping), event)
    }
}

struct Escaping<'a>(Writer<'a>);

impl fmt::Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        // Characters above `~` occur only within strings, where an escape is valid.
        let is_unprintable = |letter: char| letter > '~' && letter.escape_debug().len() > 1;
        let mut written = 0;
        for (at, found) in text.match_indices(is_unprintable) {
            self.0.write_str(&text[written..at])?;
            for unit in found.encode_utf16() {
                write!(self.0, "\\u{unit:04x}")?;
            }
            written = at + found.len();
        }
        self.0.write_str(&text[written..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unprintable_characters_are_escaped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).json();
        tracing::subscriber::with_default(log.map_event_format(PrintableJson).finish(), || {
            tracing::info!(path = "/é\u{2028}\u{202e}\u{85}\u{9b}\u{7f}\u{e0001}\n/z", "request");
        });
        let text = std::fs::read_to_string(file).unwrap();
        assert!(text.contains(r"/é\u2028\u202e\u0085\u009b\u007f\udb40\udc01\n/z"), "{text}");
        assert!(text.ends_with("}\n"), "{text}");
    }
}
