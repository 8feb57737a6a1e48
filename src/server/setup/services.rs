//! Starts a new machine's systemd services, and waits until they serve.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_connection::key_file;
use ranch_connection::local::ADMIN_KEY_FILE;
use ranch_connection::options::UrlArgs;
use ranch_http_client::api::admin;
use ranch_http_client::{ClientError, Http};
use ranch_platform::atomic_file;

use super::SetupError;
use super::machine::{DATA_ROOT, Machine};

/// Maximum wait until the node has the cluster metadata, and the router serves.
const START_TIMEOUT: Duration = Duration::from_secs(90);
const CHECK_INTERVAL: Duration = Duration::from_millis(300);

/// Creates the service user, which only the package does by itself, and checks for the units.
pub fn prepare() -> Result<(), SetupError> {
    run("systemd-sysusers ranch.conf")?;
    run("systemd-tmpfiles --create ranch.conf")?;
    run("systemctl daemon-reload")?;
    run("systemctl cat ranch-node ranch-router").map(drop)
}

/// Stops the services for good, if systemd has them. The backup timer stops with them.
pub fn disable() -> Result<(), SetupError> {
    if run("systemctl cat ranch-node ranch-router").is_ok() {
        run("systemctl disable --now ranch-router ranch-node")?;
        sync_enabled_units();
    }
    Ok(())
}

/// Keeps a power cut from undoing `systemctl enable` or `systemctl disable`.
fn sync_enabled_units() {
    // The directory is missing if no unit is enabled.
    let _ = atomic_file::sync_dir(Path::new("/etc/systemd/system/multi-user.target.wants"));
}

pub async fn start(machine: &Machine) -> Result<Http, CliError> {
    run("systemctl enable --now ranch-node ranch-router")?;
    sync_enabled_units();
    let (began, spinner) = (Instant::now(), output::spinner("starting".to_owned()));
    let ready = loop {
        let book = machine.local.config.address_book();
        if book.is_copy && !book.waiting.is_empty() {
            spinner.finish_and_clear();
            return Err(SetupError::IdleCopy { advice: book.waiting }.into());
        }
        match connect(machine).await {
            Err(_) if began.elapsed() < START_TIMEOUT => tokio::time::sleep(CHECK_INTERVAL).await,
            ready => break ready,
        }
    };
    spinner.finish_and_clear();
    Ok(ready.map_err(|error| SetupError::NotReady { reason: error.to_string() })?)
}

async fn connect(machine: &Machine) -> Result<Http, Box<dyn std::error::Error>> {
    // A copy's router would report the original as up.
    let waiting = machine.local.config.address_book().waiting;
    if !waiting.is_empty() || machine.local.config.has_unconfirmed_address() {
        return Err(format!("the node's address is unconfirmed. {waiting}").trim().into());
    }
    let key = key_file::read(&Path::new(DATA_ROOT).join(ADMIN_KEY_FILE))?;
    let key = key.ok_or("the node has not started")?;
    let http = UrlArgs::default().or_local(&machine.local).http(Some(&key))?;
    let cluster = match admin::current_cluster(&http.without_retries(), "reading the status").await
    {
        // The router gets the cluster metadata from other nodes, so it can be ready before its own.
        Err(ClientError::Refused { status, .. }) if status.as_u16() == 401 => {
            return Err("the node has not registered its admin.key, or that key is revoked".into());
        }
        cluster => cluster?,
    };
    let is_up = cluster.nodes.iter().any(|it| it.id == machine.node().id && it.state == "up");
    if is_up && cluster.is_ready() { Ok(http) } else { Err("the node is still starting".into()) }
}

/// Runs a fixed command line, and returns its output.
pub fn run(command: &'static str) -> Result<String, SetupError> {
    let failed = |reason| SetupError::Tool { command: command.to_owned(), reason };
    let ended = Command::new("sh").args(["-c", command]).output();
    let ended = ended.map_err(|error| failed(error.to_string()))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if ended.status.success() { Ok(text(&ended.stdout)) } else { Err(failed(text(&ended.stderr))) }
}
