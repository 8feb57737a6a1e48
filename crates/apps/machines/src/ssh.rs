//! Runs shell scripts on a node's machine, through the operator's ssh command.
//!
//! Scripts travel on standard input, so any command works that runs its arguments elsewhere,
//! whether or not it passes them through a shell: `ssh {} sudo`, or `docker exec -i {}`.

use std::fmt::Write as _;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Seek, Write};
use std::path::Path;
use std::process::Stdio;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_api::admin::Node;
use ranch_terminal::{notice, text};
use tempfile::TempDir;

/// A script's last line of output. Without it, `ssh -n` would seem to succeed.
const END_MARK: &str = "ranch: script complete";

/// Time after the first failure for which a lost connection is retried, and the pause in between.
const RETRY_TIME: Duration = Duration::from_mins(1);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Messages of ssh that no retry changes. Repeated logins could also get the operator banned.
const REFUSALS: [&str; 3] =
    ["Permission denied", "Host key verification failed", "Too many authentication failures"];

/// Stops a script unless the node's process runs on this machine. A typo in the ssh command could
/// otherwise take down the wrong node, or a node of another cluster.
const CHECK_MACHINE: &str = r#"
[ "$(id -u)" = 0 ] || fail "root is required: log in as root, or end the ssh command with sudo"
command -v ss >/dev/null || fail "ss is missing: install iproute2"
[ -z "$NODE_PID" ] || ss -Hltnp | grep -q "pid=$NODE_PID," ||
    fail "the ssh command reached $(uname -n), where this node (pid $NODE_PID) is not running"
"#;

/// Wraps OpenSSH's client in the operator's command. A command has dozens of steps, and firewalls
/// allow few logins: `ufw limit` refuses the sixth in 30 s. So the steps share a connection, unless
/// the operator's configuration does that. Its settings for interactive logins would break a step.
const WRAPPER: &str = r#"ssh() {
    if settings=$(command ssh -G -o RemoteCommand=none "$@" </dev/null 2>/dev/null); then
        set -- -T -o RemoteCommand=none "$@"
        if ! printf '%s\n' "$settings" | grep -q '^controlpath ' && chmod 700 "${socket%/*}"; then
            set -- -o ControlMaster=auto -o "ControlPath=$socket-%C" -o ControlPersist=60 \
                -o ServerAliveInterval=10 "$@"
        fi
    fi
    exec ssh "$@"
}"#;

#[derive(Debug, thiserror::Error)]
#[error("{node}: `{command}` failed: {reason}")]
pub struct SshError {
    node: String,
    command: String,
    reason: String,
    /// Whether the connection has failed, rather than the script.
    is_transient: bool,
}

impl SshError {
    /// Whether the login has worked, but not as root.
    pub fn lacks_root(&self) -> bool {
        self.reason.contains("root is required")
    }
}

/// Repeats a call while the machine cannot be reached. The call must be safe to repeat, because a
/// failed attempt may have run, or may still be running.
pub async fn with_retries<T, F>(call: impl Fn() -> F) -> Result<T, SshError>
where
    F: Future<Output = Result<T, SshError>>,
{
    let mut first_failure = None;
    loop {
        let error = match call().await {
            Err(error) if error.is_transient => error,
            result => return result,
        };
        let since = first_failure.get_or_insert_with(|| {
            notice(&format!("{error}; retrying for {} s", RETRY_TIME.as_secs()));
            Instant::now()
        });
        if since.elapsed() >= RETRY_TIME {
            return Err(error);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// A shell command in which `{}` stands for a node's name, and `{host}` for its host.
#[derive(Clone, Debug)]
pub struct Ssh {
    template: String,
    /// The directory for the sockets of shared connections.
    sockets: Option<Arc<TempDir>>,
}

impl FromStr for Ssh {
    type Err = &'static str;

    fn from_str(template: &str) -> Result<Self, Self::Err> {
        if !template.contains("{}") && !template.contains("{host}") {
            return Err("it must contain {} or {host}, as in 'ssh root@{}'");
        }
        // `TMPDIR` may be too long for a socket's path. Windows cannot share connections.
        let sockets = cfg!(unix).then(|| TempDir::with_prefix_in("ranch-ssh-", "/tmp"));
        Ok(Self {
            template: template.to_owned(),
            sockets: sockets.and_then(Result::ok).map(Arc::new),
        })
    }
}

impl Ssh {
    /// Runs scripts on this machine.
    pub fn local() -> Self {
        Self { template: "env".to_owned(), sockets: None }
    }

    /// The same command, for a user who becomes root without a password.
    #[must_use]
    pub fn with_sudo(&self) -> Self {
        Self { template: format!("{} sudo -n", self.template), sockets: self.sockets.clone() }
    }

    /// The command that reaches a node's machine.
    pub fn command(&self, node: &Node) -> String {
        let host = text::quoted_if_needed(host_and_port(node).0);
        let parts: Vec<_> =
            self.template.split("{}").map(|it| it.replace("{host}", &host)).collect();
        parts.join(&text::quoted_if_needed(&node.name))
    }

    /// Runs a script as root, and returns its output. The script can use `variables`, `NODE_NAME`,
    /// `NODE_PID` (empty if the node is down) and the function `fail MESSAGE`.
    pub async fn run(
        &self,
        node: &Node,
        script: &str,
        variables: &[(&str, &str)],
        limit: Duration,
    ) -> Result<String, SshError> {
        let pid = node.pid.map_or_default(|pid| pid.to_string());
        let variables = [variables, &[("NODE_NAME", &node.name), ("NODE_PID", &pid)]].concat();
        self.run_unchecked(node, &format!("{CHECK_MACHINE}{script}"), &variables, limit).await
    }

    async fn run_unchecked(
        &self,
        node: &Node,
        script: &str,
        variables: &[(&str, &str)],
        limit: Duration,
    ) -> Result<String, SshError> {
        let running = self.execute(node, "sh -s", script_file(script, variables));
        let timed_out = |_| SshError {
            is_transient: true,
            ..self.error(node, format!("no result after {} s", limit.as_secs()))
        };
        let printed = tokio::time::timeout(limit, running).await.map_err(timed_out)??;
        match printed.rsplit_once(END_MARK) {
            Some((printed, _)) => Ok(printed.trim().to_owned()),
            None => Err(self.error(node, "it does not forward its standard input".to_owned())),
        }
    }

    /// Copies a file to the node's machine. The remote path must not need quoting.
    pub async fn upload(&self, node: &Node, file: &Path, remote: &str) -> Result<(), SshError> {
        let arguments = format!("dd of={remote} bs=1M status=none");
        self.execute(node, &arguments, File::open(file)).await.map(drop)
    }

    async fn execute(
        &self,
        node: &Node,
        arguments: &str,
        input: io::Result<File>,
    ) -> Result<String, SshError> {
        let failed = |error: io::Error| self.error(node, error.to_string());
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", &format!("{}{} {arguments}", self.wrapper(node), self.command(node))]);
        shell.stdin(Stdio::from(input.map_err(failed)?)).kill_on_drop(true);
        let ended = shell.output().await.map_err(failed)?;
        if ended.status.success() {
            return Ok(String::from_utf8_lossy(&ended.stdout).into_owned());
        }
        let message = String::from_utf8_lossy(&ended.stderr);
        // ssh exits with 255 for its own errors, and a shell with 128 plus the signal's number.
        let is_transient = matches!(ended.status.code(), None | Some(129 | 137 | 141 | 143 | 255))
            && !REFUSALS.iter().any(|refusal| message.contains(refusal));
        let message = message.trim().lines().map(str::trim).collect::<Vec<_>>().join("; ");
        let reason = format!("{} ({})", text::escaped(&message), ended.status);
        Err(SshError { is_transient, ..self.error(node, reason) })
    }

    fn wrapper(&self, node: &Node) -> String {
        // ssh's own hash omits options, such as a proxy command, that may select the machine.
        let mut hasher = DefaultHasher::new();
        self.command(node).hash(&mut hasher);
        self.sockets.as_ref().map_or_default(|dir| {
            format!("socket={}/{:x}\n{WRAPPER}\n", dir.path().display(), hasher.finish())
        })
    }

    fn error(&self, node: &Node, reason: String) -> SshError {
        SshError {
            node: node.name.clone(),
            command: self.command(node),
            reason,
            is_transient: false,
        }
    }
}

/// Splits a node's address. An IPv6 address loses its brackets.
pub fn host_and_port(node: &Node) -> (&str, &str) {
    let (host, port) = node.addr.rsplit_once(':').unwrap_or((&node.addr, ""));
    (host.trim_matches(['[', ']']), port)
}

fn script_file(script: &str, variables: &[(&str, &str)]) -> io::Result<File> {
    let mut header = "set -eu\nPATH=$PATH:/usr/sbin:/sbin\n".to_owned();
    header += "fail() { echo \"$*\" >&2; exit 1; }\n";
    for (name, value) in variables {
        let _ = writeln!(header, "export {name}={}", text::quoted(value));
    }
    let mut file = tempfile::tempfile()?;
    // The parentheses keep a script from starting if only part of it arrives.
    writeln!(file, "{header}(\n{script}\n) </dev/null\necho '{END_MARK}'")?;
    file.rewind()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run(template: &str, script: &str, value: &str) -> Result<String, SshError> {
        let (name, addr) = ("a; false {host}".to_owned(), "[::1]:7100".to_owned());
        let (ssh, node) =
            (Ssh::from_str(template).unwrap(), Node { name, addr, ..Node::default() });
        ssh.run_unchecked(&node, script, &[("VALUE", value)], Duration::from_mins(1)).await
    }

    #[tokio::test]
    async fn names_and_variables_stay_text() {
        let script = r#"cat; echo "$NAME|$HOST|$VALUE""#;
        let printed = run("env NAME={} HOST={host}", script, "it's\n$(false)").await.unwrap();
        assert_eq!(printed, "a; false {host}|::1|it's\n$(false)");
    }

    #[tokio::test]
    async fn only_a_lost_connection_is_worth_a_retry() {
        for (script, is_transient) in [
            ("exit 255", true),
            ("kill -9 $$", true),
            ("echo 'Permission denied (publickey).' >&2; exit 255", false),
            ("fail no hay", false),
        ] {
            let error = run("env A={}", script, "").await.unwrap_err();
            assert_eq!(error.is_transient, is_transient, "{error}");
        }
    }

    #[tokio::test]
    async fn a_script_that_fails_or_never_runs_is_an_error() {
        for (template, script, reason) in [
            ("env A={}", "fail no hay", "no hay"),
            ("env A={}", "false; true", "exit status: 1"),
            ("env A={} </dev/null", "true", "standard input"),
        ] {
            let error = run(template, script, "").await.unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
        assert!(Ssh::from_str("ssh root@ranch1").is_err());
    }
}
