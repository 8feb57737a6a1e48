//! Output of commands: results on standard output, notices and progress on standard error.
//!
//! With `--json`, standard output has only JSON: [`report`] and its relatives print their value
//! instead of their text, and [`line`] prints on standard error.
//!
//! Names, labels and texts come from other users, and control characters in them could take over a
//! terminal. So messages escape them as in JSON. Data is exact unless it goes to a terminal.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::error::CliError;
use crate::process::platform;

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
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|source| CliError::Output { source })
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

/// Escapes all control characters, for a text that must stay within its line or column.
pub(crate) fn escaped(text: &str) -> Cow<'_, str> {
    escape_unless(text, |_| false)
}

/// Escapes control characters other than tabs and line breaks.
fn escaped_lines(text: &str) -> Cow<'_, str> {
    escape_unless(text, |rest| rest.starts_with(['\t', '\n']) || rest.starts_with("\r\n"))
}

/// Escapes each control character, unless `is_kept` accepts the text that begins with it.
fn escape_unless(text: &str, is_kept: impl Fn(&str) -> bool) -> Cow<'_, str> {
    let (mut escaped, mut end) = (String::new(), 0);
    for (at, character) in text.char_indices() {
        if character.is_control() && !is_kept(&text[at..]) {
            // Writing to a `String` cannot fail.
            let _ = write!(escaped, "{}\\u{:04x}", &text[end..at], u32::from(character));
            end = at + character.len_utf8();
        }
    }
    if end == 0 { text.into() } else { (escaped + &text[end..]).into() }
}

/// Quotes a word of a command that users may paste into the shell of this system.
pub fn quoted(word: &str) -> String {
    if cfg!(windows) {
        quoted_for_windows(word)
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Like [`quoted`], but leaves a plain word as it is. PowerShell splits words at commas.
pub fn quoted_if_needed(word: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._:/".contains(it);
    if !word.is_empty() && word.chars().all(is_plain) { word.to_owned() } else { quoted(word) }
}

/// Double quotes work in cmd.exe and in PowerShell. A word that one of them would expand in these
/// is quoted for PowerShell, which also takes typographic quotes for quotes.
fn quoted_for_windows(word: &str) -> String {
    if !word.contains(['"', '“', '”', '„', '$', '`', '%', '!', '\\']) {
        return format!("\"{word}\"");
    }
    let quotes = ["'", "‘", "’", "‚", "‛"];
    format!("'{}'", quotes.iter().fold(word.to_owned(), |word, it| word.replace(it, &it.repeat(2))))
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

/// Prints a notice on standard error. Errors are ignored.
pub fn notice(text: &str) {
    let mut err = io::stderr().lock();
    // A progress bar may occupy the line. It is drawn again below the notice.
    if err.is_terminal() {
        platform::clear_line();
    }
    let _ = writeln!(err, "{}", escaped_lines(text));
}

/// Formats rows as aligned columns.
pub fn table(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<_>> =
        rows.iter().map(|row| row.iter().map(|cell| escaped(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max()
    };
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in &rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            // Writing to a `String` cannot fail.
            let _ = write!(line, "{cell:<width$}  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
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
    fn columns_are_aligned() {
        let row = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let text = table(&[row(["id", "name"]), row(["1", "nöde"]), row(["10", ""])]);
        assert_eq!(text, "id  name\n1   nöde\n10\n");
        assert_eq!(table(&[]), "");
    }

    #[test]
    fn words_are_quoted_for_the_shells_of_windows() {
        assert_eq!(quoted_for_windows("Ann's notes & more"), r#""Ann's notes & more""#);
        assert_eq!(quoted_for_windows("$(x) 'a’ %b%"), "'$(x) ''a’’ %b%'");
    }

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

    #[test]
    fn control_characters_are_escaped() {
        let text = "ä\x1b[2J\u{9b}\x7f\rb\tc\r\n";
        assert_eq!(escaped_lines(text), "ä\\u001b[2J\\u009b\\u007f\\u000db\tc\r\n");
        assert_eq!(table(&[vec!["a\nb".to_owned()]]), "a\\u000ab\n");
        let json = serde_json::to_string(text).unwrap();
        assert_eq!(serde_json::from_str::<String>(&escaped_lines(&json)).unwrap(), text);
    }
}
