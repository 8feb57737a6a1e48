//! What the programs `ranch` and `ranch-chaos` need to run in a terminal: safe messages, signals,
//! and durations as arguments.

pub mod duration;
pub mod signals;
pub mod text;

use std::io::{self, IsTerminal, Write};

/// Writes to standard output, and flushes it.
pub fn print(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush())
}

/// Prints a notice on standard error. Errors are ignored.
pub fn notice(text: &str) {
    let mut err = io::stderr().lock();
    // A progress bar may occupy the line. It is drawn again below the notice.
    if err.is_terminal() {
        clear_line();
    }
    let _ = writeln!(err, "{}", text::escaped_lines(text));
}

/// Moves the cursor of the terminal on standard error to the beginning of its line, and clears the
/// line.
fn clear_line() {
    // The next message is still readable if this fails.
    #[cfg(unix)]
    let _ = io::stderr().write_all(b"\r\x1b[K");
    #[cfg(windows)]
    let _ = console::Term::stderr().clear_line();
}
