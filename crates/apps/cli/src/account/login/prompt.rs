//! Reads a key or a confirmation from standard input.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _};

use ranch_terminal::notice;

/// Maximum bytes of a line. Keys are much shorter.
const LINE_BYTES_MAX: u64 = 4096;

/// Reads one line, so that a program need not close the pipe.
pub fn first_line() -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(line)
}

/// Asks a question if a person can answer it. The default is no.
pub async fn confirm(question: &str) -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return false;
    }
    notice(&format!("{question} [y/N]"));
    // Another thread waits for the answer, so that a signal still ends the command.
    let line = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await;
    let Ok(Some(Ok(answer))) = line else { return false };
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Asks on the terminal for a line, and does not show what the user types.
#[cfg(unix)]
pub async fn hidden_line(question: &str) -> io::Result<Vec<u8>> {
    use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

    // Ctrl-C must not end the process before the terminal shows input again.
    let mut signals = ranch_terminal::signals::StopSignals::new()?;
    let visible = tcgetattr(io::stdin())?;
    let mut hidden = visible.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    eprint!("{question}");
    let line = tokio::select! {
        line = tokio::task::spawn_blocking(first_line) => line.unwrap_or_else(|it| Err(it.into())),
        () = signals.next() => Err(io::Error::other("the login was interrupted")),
    };
    eprintln!();
    tcsetattr(io::stdin(), OptionalActions::Now, &visible)?;
    line
}

#[cfg(windows)]
pub async fn hidden_line(question: &str) -> io::Result<Vec<u8>> {
    let terminal = console::Term::stderr();
    terminal.write_str(question)?;
    let line = tokio::task::spawn_blocking(move || terminal.read_secure_line()).await?;
    Ok(line?.into_bytes())
}
