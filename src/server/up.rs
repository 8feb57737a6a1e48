//! `ranch up` runs this machine's nodes and a router, and prints a curl command that works.
//!
//! Each node and the router is a process in its own process group. An interrupt from the terminal
//! therefore reaches only `ranch up`, which stops them in order. Children keep a socket to their
//! parent and stop by themselves when it exits for any reason. A [`single`] node has no children.

mod backups;
mod child;
pub mod control;
mod full_disk;
mod lock;
mod plan;
mod single;
mod supervisor;
mod welcome;

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use http_body_util::BodyExt as _;
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::{ineffective, output};
use ranch_connection::options::{AdminKeyArg, LocalArgs};
use ranch_http_client::api::admin;
use ranch_http_client::{Call, Http};
use ranch_terminal::notice;
use ranch_terminal::signals::StopSignals;
use tokio::sync::{mpsc, watch};

use super::copies;
use control::{ControlRequest, ControlResponse, ControlServer};
use plan::Plan;
use supervisor::{Event, Supervisor};

/// Maximum time until the ranch is ready, if all its nodes are on this machine.
const READY_TIMEOUT: Duration = Duration::from_mins(2);
/// Pause between checks whether it is ready.
const READY_PAUSE: Duration = Duration::from_millis(100);
/// Maximum time for the response to a check.
const READY_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval of notices while waiting for other machines.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Arguments of `ranch up`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch up
  ranch up --nodes 1
  ranch up --data-dir /var/lib/ranch --listen 127.0.0.1:8080 --tenants tenants.json")]
#[command(mut_arg("admin_key", AdminKeyArg::of_server))]
pub struct UpArgs {
    /// Number of nodes: 1 for a single process with one copy of the data, or all that are
    /// configured, to which a single node can grow later [default: as last time, else all].
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
    /// Router address [default: [router] listen].
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Tenants file (JSON or TOML) to follow [default: [router] tenants].
    #[arg(long, value_name = "FILE")]
    tenants: Option<PathBuf>,
    /// Let programs on this machine use the demo tenant without a key, as with SQ. [router]
    /// `open_tenant` names another tenant.
    #[arg(long)]
    open: bool,
    #[command(flatten)]
    admin: AdminKeyArg,
    #[command(flatten)]
    pub local: LocalArgs,
}

/// Errors that prevent `ranch up` from starting, or end it.
#[derive(Debug, thiserror::Error)]
pub enum UpError {
    #[error(
        "no [[node]] of the configuration has an address of this machine: run `ranch router` \
         here, or correct the addresses"
    )]
    NoLocalNode,
    #[error(
        "Ranch already runs{at} with the data in {}: to stop it, press Ctrl-C in its \
         terminal{or_kill}",
        root.display()
    )]
    AlreadyRunning { root: PathBuf, at: String, or_kill: String },
    #[error(
        "--nodes {wanted}: choose 1, or the number of this machine's [[node]] entries in \
         ranch.toml, which is {configured}"
    )]
    NodeCount { wanted: usize, configured: usize },
    #[error(
        "the ranch in {} has several nodes, and cannot run with one: start it with all of them, or \
         use another directory for a new ranch",
        root.display()
    )]
    SeveralNodes { root: PathBuf },
    #[error("{listen} has no fixed port: `ranch up` needs one, as in 127.0.0.1:1337")]
    OpenPort { listen: String },
    #[error("{name} could not start: {reason} (see {})", log.display())]
    ChildFailed { name: String, reason: String, log: PathBuf },
    #[error("all processes of the ranch have failed: see {}/*.log", logs.display())]
    AllGivenUp { logs: PathBuf },
    #[error(
        "the ranch was not ready within {seconds} s and was stopped: see {}/*.log", logs.display()
    )]
    NotReady { seconds: u64, logs: PathBuf },
}

impl CommandError for UpError {}

/// Starts this machine's nodes and router, and runs them until it is asked to stop.
pub async fn run(args: UpArgs) -> Result<(), CliError> {
    let mut stop = StopSignals::new().map_err(|source| CliError::Signals { source })?;
    let plan = Plan::new(args)?;
    plan.check_volumes()?;
    plan.check_certificates()?;
    if let Err(error) = plan.check_ports() {
        return Err(lock::running(plan.root()).map_or(error, CliError::from));
    }
    for node in plan.local().nodes() {
        ranch_node::make_room_to_start(&node.data_dir);
    }
    let _lock = lock::acquire(plan.root())?;
    plan.prepare()?;
    let admin_key = plan.admin_key()?;
    welcome::prepare(&plan)?;
    let listener = (!plan.is_single).then(|| plan.listen()).transpose()?;
    let _url_file = plan.publish_url()?;
    let http = Http::new(&plan.url(), &plan.trust(), Some(&admin_key))?;
    let Some(listener) = listener else {
        let successor = Box::pin(single::run(&plan, admin_key, &http, stop)).await?;
        return successor.map_or(Ok(()), |program| {
            let error = Command::new(&program).args(std::env::args_os().skip(1)).exec();
            Err(CliError::file("start", &program)(error))
        });
    };
    let (mut children, events) = Supervisor::start(plan.children(&admin_key, listener)?);
    let mut asked_to_stop = false;
    let result = tokio::select! {
        result = supervise(&plan, &http, &children, events) => result,
        () = stop.next() => {
            asked_to_stop = true;
            Ok(())
        }
    };
    if asked_to_stop {
        notice("stopping the router, then the nodes (interrupt again to kill them)");
    }
    tokio::select! {
        () = children.stop() => {}
        () = stop.next() => children.kill().await,
    }
    result
}

/// Waits until the ranch is ready, prints how to use it, and supervises its processes. Returns only
/// after an error.
async fn supervise(
    plan: &Plan,
    http: &Http,
    children: &Supervisor,
    mut events: mpsc::Receiver<Event>,
) -> Result<(), CliError> {
    let welcome = tokio::select! {
        welcome = wait_until_ready(plan, http) => welcome?,
        failure = first_failure(&mut events) => return Err(failure.into()),
    };
    children.enable_restarts();
    // After an upgrade, only the new binary may know the cluster's formats.
    let newest = watch::Sender::new(PathBuf::from(backups::OWN_PROGRAM));
    let answer = async |request: ControlRequest| match request {
        ControlRequest::List => ControlResponse::Names(children.names()),
        ControlRequest::Restart { name, program } => {
            notice(&format!("restarting {name} with {}", program.display()));
            let response = children.restart(&name, program.clone()).await;
            if response == ControlResponse::Done {
                newest.send_replace(program);
            }
            response
        }
    };
    let reporting = async {
        while let Some(event) = events.recv().await {
            notice(&event.to_string());
        }
    };
    tokio::select! {
        failed = answer_requests(plan, &welcome, answer) => failed,
        failure = backups::run(plan, http, newest.subscribe()) => Err(failure),
        () = reporting => Err(UpError::AllGivenUp { logs: plan.root().to_owned() }.into()),
    }
}

/// Waits until a process cannot start.
async fn first_failure(events: &mut mpsc::Receiver<Event>) -> UpError {
    loop {
        match events.recv().await {
            Some(Event::Failed { name, reason, log }) => {
                return UpError::ChildFailed { name, reason, log };
            }
            Some(event) => notice(&event.to_string()),
            None => std::future::pending().await,
        }
    }
}

/// Waits until the ranch is ready and prints its warnings. Returns the text on how to use it.
async fn wait_until_ready(plan: &Plan, http: &Http) -> Result<String, CliError> {
    wait_until(plan, READY_TIMEOUT, async || has_leaders(http).await).await?;
    let welcome = welcome::create_demo(plan, http).await?;
    // No time limit, because a large tenants file takes long to apply.
    wait_until(plan, Duration::MAX, async || is_ready(http).await).await?;
    // A ranch that does not answer is reported elsewhere.
    let cluster = admin::cluster(http, "comparing the configuration").await.unwrap_or_default();
    ineffective::warn(plan.local(), &cluster);
    if let Some(risk) = copies::risk(plan.local(), &cluster.nodes) {
        notice(&format!("note: {risk}; {}", copies::REMEDY));
    }
    Ok(welcome)
}

/// Opens the control socket, prints `welcome`, and answers requests. Returns only after an error.
async fn answer_requests(
    plan: &Plan,
    welcome: &str,
    answer: impl AsyncFn(ControlRequest) -> ControlResponse,
) -> Result<(), CliError> {
    let server = ControlServer::listen(plan.root()).inspect_err(|error| {
        notice(&format!(
            "cannot create the control socket in {}, so `ranch upgrade` will not work: {error}",
            plan.root().display()
        ));
    });
    output::line(welcome)?;
    if let Ok(server) = server {
        server.serve(answer).await;
    }
    std::future::pending().await
}

/// Waits until a check of the ranch succeeds.
async fn wait_until(
    plan: &Plan,
    timeout: Duration,
    check: impl AsyncFn() -> bool,
) -> Result<(), CliError> {
    let spinner = output::spinner(format!("starting {}", plan.describe()));
    let started = Instant::now();
    let mut last_notice = started;
    loop {
        tokio::time::sleep(READY_PAUSE).await;
        // Errors are expected until the router has started. Its socket is open before it starts, so
        // a response may take a long time.
        if tokio::time::timeout(READY_CHECK_TIMEOUT, check()).await == Ok(true) {
            spinner.finish_and_clear();
            return Ok(());
        }
        if plan.runs_all_nodes && started.elapsed() > timeout {
            let (seconds, logs) = (timeout.as_secs(), plan.root().to_owned());
            return Err(UpError::NotReady { seconds, logs }.into());
        }
        if !plan.runs_all_nodes && last_notice.elapsed() > NOTICE_INTERVAL {
            last_notice = Instant::now();
            notice("waiting for the other machines of the ranch");
        }
    }
}

/// Whether the router is ready, which includes that the tenants of its tenants file exist.
pub async fn is_ready(http: &Http) -> bool {
    let call = Call::get("/health/ready", "checking the readiness of the ranch");
    http.send(&call).await.is_ok_and(|response| response.status().is_success())
}

/// Whether all shards accept writes. The router reports itself as ready only later, when the demo
/// tenant exists.
async fn has_leaders(http: &Http) -> bool {
    let call = Call::get("/health", "checking the readiness of the ranch");
    let Ok(response) = http.send(&call).await else { return false };
    let Ok(body) = response.into_body().collect().await else { return false };
    let health = serde_json::from_slice::<serde_json::Value>(&body.to_bytes());
    health.is_ok_and(|health| matches!(health["status"].as_str(), Some("ok" | "degraded")))
}
