//! Output of commands: results on standard output, notices and progress on standard error.
//!
//! With `--json`, standard output has only JSON: [`report`] and its relatives print their value
//! instead of their text, and [`line`] prints on standard error.
//!
//! Messages escape control characters. Data is exact unless it goes to a terminal.

use std::io::{self, IsTerminal};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use ranch_terminal::notice;
use ranch_terminal::text::escaped_lines;
use serde::Serialize;

use crate::error::CliError;

/// Whether standard output is for JSON. Like that stream, the choice belongs to the process.
static IS_JSON: AtomicBool = AtomicBool::new(false);

pub fn set_json(is_json: bool) {
    IS_JSON.store(is_json, Relaxed);
}

/// Whether the command has the flag `--json`.
pub(crate) fn is_json() -> bool {
    IS_JSON.load(Relaxed)
}

/// Prints the result of a command.
pub fn report(value: &impl Serialize, text: &str) -> Result<(), CliError> {
    if is_json() { json(value) } else { line(text) }
}

/// Prints one of a series of results. As JSON, each takes one line.
pub(crate) fn event(value: &impl Serialize, text: &str) -> Result<(), CliError> {
    if is_json() { json_line(value) } else { line(text) }
}

/// Reports what a command has done elsewhere, such as in a file. The text is only a notice.
pub(crate) fn summary(value: &impl Serialize, text: &str) -> Result<(), CliError> {
    if is_json() {
        return json(value);
    }
    notice(text);
    Ok(())
}

/// Prints a key or token alone, so that `$(…)` captures it. Its explanation is a notice.
pub(crate) fn secret(
    value: &impl Serialize,
    secret: &str,
    explanation: &str,
) -> Result<(), CliError> {
    report(value, secret)?;
    advice(explanation);
    Ok(())
}

/// Prints a notice that explains the text of a result, or says what to do next. JSON gets none.
pub fn advice(text: &str) {
    if !is_json() {
        notice(text);
    }
}

/// Prints data: exactly, or on a terminal with escapes.
pub fn raw(bytes: &[u8]) -> Result<(), CliError> {
    if io::stdout().is_terminal() {
        return print(escaped_lines(&String::from_utf8_lossy(bytes)).as_bytes());
    }
    print(bytes)
}

/// Prints a text, with a line break at the end if it has none. With `--json`, it is a notice.
pub fn line(text: &str) -> Result<(), CliError> {
    if is_json() {
        notice(text.trim_end());
        return Ok(());
    }
    styled_line(&escaped_lines(text))
}

/// Prints a line with colours. The caller must have escaped all other control characters.
pub(crate) fn styled_line(text: &str) -> Result<(), CliError> {
    let end = if text.ends_with('\n') { "" } else { "\n" };
    print(format!("{text}{end}").as_bytes())
}

fn print(bytes: &[u8]) -> Result<(), CliError> {
    ranch_terminal::print(bytes).map_err(|source| CliError::Output { source })
}

/// Prints a scroll like [`raw`], but on a terminal with a line break at the end. A terminal gets
/// only UTF-8.
pub(crate) fn scroll(text: &[u8]) -> Result<(), CliError> {
    if io::stdout().is_terminal() && str::from_utf8(text).is_err() {
        return Err(CliError::BinaryOutput { bytes: text.len() });
    }
    raw(text)?;
    let lacks_newline = !text.is_empty() && !text.ends_with(b"\n");
    if lacks_newline && io::stdout().is_terminal() { raw(b"\n") } else { Ok(()) }
}

/// Prints a value as indented JSON.
pub fn json(value: &impl Serialize) -> Result<(), CliError> {
    written(serde_json::to_string_pretty(value))
}

/// Prints a value as one line of JSON.
pub fn json_line(value: &impl Serialize) -> Result<(), CliError> {
    written(serde_json::to_string(value))
}

fn written(text: serde_json::Result<String>) -> Result<(), CliError> {
    json_text(&text.map_err(|error| CliError::Output { source: io::Error::from(error) })?)
}

/// Prints JSON that is already encoded, with a line break at the end.
pub(crate) fn json_text(text: &str) -> Result<(), CliError> {
    styled_line(&escaped_lines(text))
}

/// A progress bar for `total` steps, which is visible only if standard error is a terminal.
pub(crate) fn progress(total: u64, what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new(total);
    // For `per_sec`, the number after the colon is the number of decimals.
    let template = "{prefix} {wide_bar} {human_pos}/{human_len} ({per_sec:0}, {eta} left)";
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.set_prefix(what);
    bar
}

/// A progress bar for `total` bytes, which is visible only if standard error is a terminal.
pub(crate) fn progress_bytes(total: u64, what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new(total);
    let template = concat!(
        "{prefix} {wide_bar} {binary_bytes}/{binary_total_bytes} ",
        "({binary_bytes_per_sec}, {eta} left)"
    );
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.set_prefix(what);
    bar
}

/// A spinner with a text, which is visible only if standard error is a terminal.
pub fn spinner(mut text: String) -> ProgressBar {
    text.retain(|character| !character.is_control());
    let spinner = ProgressBar::new_spinner().with_message(text);
    spinner.enable_steady_tick(Duration::from_millis(100));
    spinner
}

/// Formats bytes with binary units.
pub fn human_bytes(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

/// Formats a duration in milliseconds.
pub fn human_ms(time: Duration) -> String {
    let ms = time.as_secs_f64() * 1e3;
    if ms < 10.0 { format!("{ms:.2} ms") } else { format!("{ms:.0} ms") }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use indicatif::{ProgressDrawTarget, TermLike};
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn rates_are_whole_numbers() {
        let terminal = Terminal::default();
        let bar = progress(1_000, "importing");
        bar.set_draw_target(ProgressDrawTarget::term_like(Box::new(terminal.clone())));
        bar.inc(7);
        bar.abandon();
        let drawn = terminal.0.lock().clone();
        assert!(drawn.contains("7/1,000 (") && drawn.contains("/s, "), "{drawn}");
        assert!(!drawn.contains('.'), "{drawn}");
    }

    /// Records what is drawn.
    #[derive(Clone, Debug, Default)]
    struct Terminal(Arc<Mutex<String>>);

    impl TermLike for Terminal {
        fn width(&self) -> u16 {
            100
        }
        fn move_cursor_up(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_down(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_right(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_left(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn write_line(&self, text: &str) -> io::Result<()> {
            self.write_str(text)
        }
        fn write_str(&self, text: &str) -> io::Result<()> {
            self.0.lock().push_str(text);
            Ok(())
        }
        fn clear_line(&self) -> io::Result<()> {
            Ok(())
        }
        fn flush(&self) -> io::Result<()> {
            Ok(())
        }
    }
}
