//! One cell of the table: a command with its own tenant, folder and relay.

use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use ranch_chaos::Ranch;
use ranch_chaos::relay::{Relay, Rule};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use crate::network::commands::{Row, Tenant};
use crate::network::conditions::{Condition, Outcome, SHORT_IDLE_TIMEOUT_S};
use crate::network::{LIMIT, state};
use crate::support::s3_server::{BUCKET, S3Server};
use crate::support::{self, stdout};

/// Texts that blame something other than the network, or give advice that a user cannot follow.
const WRONG_CAUSES: [&str; 6] =
    ["no scroll at", "no tenant", "upgrade all", "damaged", "AWS_REGION", "Idempotency-Key"];

#[derive(Clone, Copy)]
pub struct Servers<'a> {
    pub ranch: &'a Ranch,
    /// If present, the relay leads to this server instead of the router.
    pub s3: Option<&'a S3Server>,
}

impl Servers<'_> {
    /// A command with the admin key, which connects without a relay.
    pub fn command(self, args: &[&str]) -> Command {
        match self.s3 {
            Some(s3) => s3.ranch(self.ranch, args),
            None => support::command(self.ranch, args),
        }
    }

    /// The location of the backups in a folder.
    pub fn location(self, folder: &str) -> String {
        match self.s3 {
            Some(_) => format!("s3://{BUCKET}/{folder}"),
            None => format!("{}/backups-{folder}", self.ranch.dir().display()),
        }
    }
}

pub struct Cell<'a> {
    servers: Servers<'a>,
    row: &'a Row,
    tenant: String,
    key: Option<String>,
    /// The value of `{id}`.
    id: String,
    dir: TempDir,
    relay: Relay,
}

/// How a command has ended.
pub struct Run {
    pub is_success: bool,
    pub stdout: String,
    pub stderr: String,
}

impl<'a> Cell<'a> {
    pub async fn prepare(servers: Servers<'a>, row: &'a Row) -> Self {
        static CELLS: AtomicU32 = AtomicU32::new(0);
        let tenant = format!("t{}", CELLS.fetch_add(1, Relaxed));
        let key = match row.tenant {
            Tenant::None => None,
            size => Some(state::add_tenant(servers.ranch, &tenant, size == Tenant::Large).await),
        };
        let relay = Relay::start(servers.s3.map_or(servers.ranch.addr(), |s3| s3.addr)).unwrap();
        let dir = tempfile::tempdir().unwrap();
        if row.line.contains(" in") {
            state::add_files(dir.path());
        }
        let mut cell = Self { servers, row, tenant, key, id: String::new(), dir, relay };
        if let Some(line) = row.before {
            let printed = stdout(&cell.command(line).output().await.unwrap());
            let printed: Value = serde_json::from_str(&printed).unwrap_or_default();
            printed["key_id"].as_str().unwrap_or_default().clone_into(&mut cell.id);
        }
        cell
    }

    /// Runs the command under a condition. The error describes what is wrong with the outcome.
    pub async fn run(&self, condition: &Condition) -> Result<(), String> {
        let mut command = self.command(self.row.line);
        let variable = if self.servers.s3.is_some() { "AWS_ENDPOINT_URL" } else { "RANCH_URL" };
        command.env(variable, self.relay.url() + condition.path);
        self.relay.set(condition.rule.parse().unwrap()).await.unwrap();
        if let Outcome::MayFail(cause) = condition.outcome {
            command.env("RANCH_PATIENCE_S", "1");
            return self.check_failure(command, cause).await;
        }
        if self.row.is_check {
            command.env("RANCH_PATIENCE_S", "60");
        }
        if condition.outcome == Outcome::SucceedsWithShortTimeout {
            command.env("RANCH_IDLE_TIMEOUT_S", SHORT_IDLE_TIMEOUT_S);
        }
        self.check_done(&self.execute(command, condition.outcome == Outcome::Waits).await?).await
    }

    /// Runs another form of the row's command, without faults.
    pub async fn run_line(&self, line: &str) -> Result<Run, String> {
        let run = self.execute(self.command(line), false).await?;
        // With `--json`, a verdict has other words.
        if run.is_success || self.row.verdict.is_some() {
            return Ok(run);
        }
        Err(format!("`ranch {line}` has failed: {}{}", run.stdout, run.stderr))
    }

    /// Runs a command that may fail. Its error must be true, and a repetition must do the job.
    async fn check_failure(&self, command: Command, cause: &str) -> Result<(), String> {
        let before = state::of_tenant(self.servers.ranch, &self.tenant).await;
        let run = self.execute(command, false).await?;
        if run.is_success || self.has_verdict(&run) {
            return self.check_done(&run).await;
        }
        let error = run.stdout + &run.stderr;
        if !error.contains(cause) || WRONG_CAUSES.iter().any(|wrong| error.contains(wrong)) {
            return Err(format!("the error does not name the cause {cause:?}: {error}"));
        }
        let after = state::of_tenant(self.servers.ranch, &self.tenant).await;
        let admits_change = error.contains("may have been applied");
        if after != before {
            // The user is told to look before repeating, and finds the job done or begun.
            return admits_change.then_some(()).ok_or(format!("{error}hides a change:\n{after}"));
        }
        let repeated = self.execute(self.command(self.row.line), false).await?;
        self.check_done(&repeated).await.map_err(|fault| format!("after {error}: {fault}"))
    }

    fn has_verdict(&self, run: &Run) -> bool {
        self.row.verdict.is_some_and(|text| run.stdout.contains(text) || run.stderr.contains(text))
    }

    async fn check_done(&self, run: &Run) -> Result<(), String> {
        let Run { is_success, stdout, stderr } = run;
        if self.has_verdict(run) {
            return Ok(());
        }
        if !is_success {
            return Err(format!("it has failed: {stdout}{stderr}"));
        }
        let (ranch, dir) = (self.servers.ranch, self.dir.path());
        let mut found = format!("stdout = {stdout}\n{}", state::of_files(dir, dir));
        found += &state::of_tenant(ranch, &self.tenant).await;
        found += state::of_printed_key(ranch, &self.tenant, stdout).await;
        if let Some(line) = self.row.after {
            found += &self.execute(self.command(line), false).await?.stdout;
        }
        for expected in self.row.expected {
            let (text, count) = expected.strip_prefix('!').map_or((*expected, 1), |text| (text, 0));
            if found.matches(&self.expand(text)).count() != count {
                return Err(format!("expected {text:?} {count} times in:\n{found}{stderr}"));
            }
        }
        Ok(())
    }

    /// With `heals`, the fault ends when the command says that it waits.
    async fn execute(&self, mut command: Command, heals: bool) -> Result<Run, String> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let (mut stdin, stderr) = (child.stdin.take().unwrap(), child.stderr.take().unwrap());
        let input = self.row.input.replace("LARGE", &state::LARGE);
        // A command that fails early does not read its input.
        let feed = async move { stdin.write_all(input.as_bytes()).await.is_ok() };
        let listen = async {
            let (mut lines, mut all) = (BufReader::new(stderr).lines(), String::new());
            while let Some(line) = lines.next_line().await.unwrap() {
                if heals && line.contains("waiting and retrying") {
                    self.relay.set(Rule::default()).await.unwrap();
                }
                all.extend([&line, "\n"]);
            }
            all
        };
        let ended = async { tokio::join!(feed, listen, child.wait_with_output()) };
        let (_, stderr, output) =
            tokio::time::timeout(LIMIT, ended).await.map_err(|_| "it does not end")?;
        let output = output.unwrap();
        let stdout = state::shorten(&output.stdout);
        // `ranch mcp` reports a failure to its agent, and keeps running.
        let is_refused = self.row.line == "mcp" && stdout.contains("\"error\"");
        Ok(Run { is_success: output.status.success() && !is_refused, stdout, stderr })
    }

    fn command(&self, line: &str) -> Command {
        let words: Vec<_> = line.split(' ').map(|word| self.expand(word)).collect();
        let mut command =
            self.servers.command(&words.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        command.current_dir(self.dir.path()).env("VISUAL", "sed -i s/hay/grass/");
        command.env(
            "RANCH_CONFIG_DIR",
            self.servers.ranch.dir().join(format!("{}-contexts", self.tenant)),
        );
        command.envs(self.key.iter().map(|key| ("RANCH_KEY", key)));
        command
    }

    fn expand(&self, text: &str) -> String {
        let text = text.replace("{t}", &self.tenant).replace("{id}", &self.id);
        text.replace("{backups}", &self.servers.location(""))
    }
}
