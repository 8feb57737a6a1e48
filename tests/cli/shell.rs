//! Runs commands as a user types them into a shell.

use std::fs;
use std::path::PathBuf;
use std::process::{Output, Stdio};

use ranch_chaos::Ranch;
use ranch_chaos::ranch::ADMIN_KEY;
use tokio::process::Command;

use crate::support::{BINARY, refusal, save, small_ranch, stdout, text};

/// A user with an empty working directory and a tenant.
pub struct Shell {
    pub ranch: Ranch,
    pub key: String,
    pub dir: PathBuf,
}

impl Shell {
    pub async fn start() -> Self {
        let (ranch, key) = small_ranch("will").await;
        let dir = ranch.dir().join("home");
        fs::create_dir(&dir).unwrap();
        Self { ranch, key, dir }
    }

    /// A shell command, in which `ranch` is the tested binary. Its standard input is empty.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("ranch() {{ \"$0\" \"$@\"; }}; {line}"), BINARY]);
        command.env("RANCH_URL", self.ranch.url()).env("RANCH_ADMIN_KEY", ADMIN_KEY);
        command.env("RANCH_KEY", &self.key).current_dir(&self.dir);
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub async fn run(&self, line: &str) -> Output {
        self.command(line).output().await.unwrap()
    }

    /// Standard output of a command that must succeed.
    pub async fn out(&self, line: &str) -> String {
        stdout(&self.run(line).await)
    }

    /// Standard error of a command that must succeed.
    pub async fn notices(&self, line: &str) -> String {
        let output = self.run(line).await;
        stdout(&output);
        text(&output.stderr)
    }

    pub async fn fails(&self, line: &str, expected: &str) {
        let message = refusal(&self.run(line).await);
        assert!(message.contains(expected), "{line}: {message}");
    }

    /// Runs the first `ranch revert` that a message suggests.
    pub async fn undo(&self, message: &str) {
        let command = &message[message.find("ranch revert").expect(message)..];
        self.out(command.lines().next().unwrap()).await;
    }

    pub fn save(&self, file: &str, contents: impl AsRef<[u8]>) {
        save(&self.dir, file, contents);
    }

    pub fn file(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap()
    }
}
