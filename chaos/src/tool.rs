//! Runs command-line tools to their end, and returns their output or error messages.

use std::io::{ErrorKind, Write};
use std::process::{Command, Stdio};

use crate::error::HarnessError;

/// Runs a tool and returns its output.
pub fn run(tool: &str, args: &[&str]) -> Result<String, HarnessError> {
    feed(tool, args, "")
}

/// As [`run`], with `input` on its standard input.
pub fn feed(tool: &str, args: &[&str], input: &str) -> Result<String, HarnessError> {
    let failed = |reason: String| HarnessError::Tool { tool: tool.to_owned(), reason };
    let path = std::env::var("PATH").unwrap_or_default();
    let spawned = Command::new(tool)
        .args(args)
        // Not every user's search path has the administrator's tools.
        .env("PATH", format!("{path}:/usr/sbin:/sbin"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = spawned.map_err(|error| match error.kind() {
        ErrorKind::NotFound => failed("not installed; `scripts/deps chaos` installs it".to_owned()),
        _ => failed(error.to_string()),
    })?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the tool exits without reading its input, its own error says why.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(failed(format!("{} ({})", message.trim(), args.join(" "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_and_errors_of_a_tool_are_returned() {
        assert_eq!(feed("cat", &[], "rain").unwrap(), "rain");
        let error = run("cat", &["/no/such/file"]).unwrap_err().to_string();
        assert!(error.contains("cat") && error.contains("/no/such/file"), "{error}");
        let error = run("ranch-no-such-tool", &[]).unwrap_err().to_string();
        assert!(error.contains("scripts/deps chaos"), "{error}");
    }
}
