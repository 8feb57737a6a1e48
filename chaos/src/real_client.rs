//! Measures downtime at a real client that loses its own router (R23).
//!
//! Before each fault, a `ranch mcp` process starts with the victim's router first in its list. It
//! appends numbered lines, and must do so again before the fault is healed.

use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::error::HarnessError;
use crate::fault::FaultKind;
use crate::ranch::Ranch;
use crate::sites;
use crate::verdict::Verdict;

/// Maximum time without a successful write if the router's process dies, and after other faults.
const KILLED_MAX: Duration = Duration::from_secs(1);
const SILENT_MAX: Duration = Duration::from_secs(6);
/// Time after which a call counts as failed.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two writes.
const PAUSE: Duration = Duration::from_millis(10);

/// A client that writes until it is finished or dropped.
pub struct RealClient {
    running: oneshot::Sender<()>,
    longest_gap: JoinHandle<io::Result<Duration>>,
}

impl RealClient {
    /// Returns after the first write. Each `number` gets its own tenant.
    pub async fn start(
        ranch: &Ranch,
        victims: &[u32],
        number: usize,
    ) -> Result<Self, HarnessError> {
        let (mut nodes, mut urls) = (ranch.node_ids(), Vec::new());
        nodes.sort_by_key(|node| !victims.contains(node));
        for node in nodes {
            urls.push(format!("http://{}", sites::router_of(ranch, node)?));
        }
        let key = ranch.add_tenant(&format!("real-client-{number}")).await?;
        let mut command = Command::new(ranch.binary());
        command.args(["mcp", "--url", &urls.join(",")]).env_clear().env("RANCH_KEY", key);
        let agent = Agent::start(command).await.map_err(HarnessError::io("starting a client"))?;
        let (running, stopped) = oneshot::channel();
        Ok(Self { running, longest_gap: tokio::spawn(agent.write_until(stopped)) })
    }

    /// Waits for one more write. Returns the longest time between two successful ones.
    pub async fn finish(self) -> io::Result<Duration> {
        drop(self.running);
        self.longest_gap.await?
    }
}

struct Agent {
    _process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    written: u64,
}

impl Agent {
    async fn start(mut command: Command) -> io::Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn()?;
        let pipes = process.stdin.take().zip(process.stdout.take().map(BufReader::new));
        let (input, output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        let mut agent = Self { _process: process, input, output, written: 0 };
        agent.append().await?;
        Ok(agent)
    }

    async fn write_until(mut self, mut stopped: oneshot::Receiver<()>) -> io::Result<Duration> {
        let (mut last, mut longest, mut is_last) = (Instant::now(), Duration::ZERO, false);
        while !is_last {
            is_last = tokio::time::timeout(PAUSE, &mut stopped).await.is_ok();
            self.append().await?;
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
        let text = self.call("read_scroll", json!({"coordinate": "log"})).await?;
        let numbers = text.lines().filter_map(|line| line.parse::<u64>().ok());
        if !numbers.eq(1..=self.written) {
            return Err(io::Error::other(format!("a write was lost or applied twice: {text:?}")));
        }
        Ok(longest)
    }

    async fn append(&mut self) -> io::Result<()> {
        self.written += 1;
        let arguments = json!({"coordinate": "log", "text": format!("{}\n", self.written)});
        self.call("append_scroll", arguments).await.map(drop)
    }

    /// Calls a tool, and returns the text of its result.
    async fn call(&mut self, tool: &str, arguments: Value) -> io::Result<String> {
        let params = json!({"name": tool, "arguments": arguments});
        let request = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
        self.input.write_all(format!("{request}\n").as_bytes()).await?;
        let mut line = String::new();
        tokio::time::timeout(CALL_TIMEOUT, self.output.read_line(&mut line)).await??;
        let answer: Value = serde_json::from_str(&line)?;
        let result = &answer["result"];
        let blocks = result["content"].as_array().filter(|_| result["isError"] != true);
        let blocks = blocks.ok_or_else(|| io::Error::other(format!("{tool}: {answer}")))?;
        Ok(blocks.iter().filter_map(|block| block["text"].as_str()).collect::<Vec<_>>().join("\n"))
    }
}

/// What the clients of a run have measured.
#[derive(Default)]
pub struct Downtimes {
    by_kind: BTreeMap<FaultKind, Vec<Duration>>,
    failures: Vec<String>,
}

impl Downtimes {
    pub fn record(&mut self, kind: FaultKind, downtime: io::Result<Duration>) {
        match downtime {
            Ok(downtime) => self.by_kind.entry(kind).or_default().push(downtime),
            Err(error) => self.failures.push(format!("{kind:?}: the client failed: {error}")),
        }
    }

    pub fn judge(&self, slack: f64) -> Verdict {
        let (mut broken, mut figures) = (self.failures.clone(), Vec::new());
        for (kind, mut times) in self.by_kind.clone() {
            times.sort_unstable();
            let (count, median, max) =
                (times.len(), times[times.len() / 2], times[times.len() - 1]);
            let limit = if kind == FaultKind::Kill { KILLED_MAX } else { SILENT_MAX };
            let limit = limit.max(kind.outage_max().unwrap_or_default()).mul_f64(slack);
            if max > limit {
                broken.push(format!("{kind:?}: no write for {max:.2?}; the limit is {limit:.2?}"));
            }
            figures.push(format!("{kind:?} ({count}) p50 {median:.2?}, max {max:.2?}"));
        }
        match (broken.is_empty(), figures.is_empty()) {
            (false, _) => Verdict::Broken(broken),
            (true, true) => Verdict::NotShown("no client lost its router".to_owned()),
            (true, false) => Verdict::Kept(format!("downtime after {}", figures.join("; "))),
        }
    }
}
