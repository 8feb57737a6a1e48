//! `ranch step`: the parts of the scripts in `deploy.sh` and `job.sh` that a shell cannot do.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use ranch_cli::error::CliError;
use ranch_cli::{invitation, output};
use ranch_connection::local::LocalConfig;
use ranch_connection::options::{AdminArgs, LocalArgs};
use ranch_http_client::{Call, Http, Trust};
use serde_json::Value;

use super::DeployError;
use crate::server::{doctor, node};

/// Maximum silence of a router that is checked.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub enum StepCommand {
    /// Check that this machine can run a node of this configuration.
    Check {
        /// Name of the node that the service must choose.
        node: String,
        /// Name that the service passes to the node.
        #[arg(long)]
        name: Option<String>,
        /// Also check the ports, the disk, the clock and the memory.
        #[arg(long)]
        new: bool,
        #[command(flatten)]
        local: LocalArgs,
    },
    /// Summarize the JSON status on standard input. Jobs of later releases rely on the output.
    ReadStatus {
        /// Name of the node.
        node: String,
    },
    /// Check that a router serves, as a client without a key would.
    Probe {
        /// The router's address.
        url: String,
        /// The CA of its certificate [default: any].
        #[arg(long)]
        ca: Option<PathBuf>,
    },
    /// Print the login command, if the routers accept other machines.
    Login(LocalArgs),
    /// Read or change backup schedules and the webhook, as the request on standard input says.
    Declared(AdminArgs),
    /// Wait until a router is ready. The Helm chart then records that its cluster exists.
    AwaitReady {
        /// The router's address. Its certificate is not verified.
        url: String,
    },
}

pub async fn run(command: StepCommand) -> Result<(), CliError> {
    match command {
        StepCommand::Check { node, name, new, local } => {
            let mut local = LocalConfig::load(&local)?;
            let found = node::select(&mut local, name)?;
            if found.name != node {
                return Err(DeployError::OtherNode { name: node, found: found.name }.into());
            }
            check_files(&local)?;
            if new { doctor::check_new_machine(&local, &found).await } else { Ok(()) }
        }
        StepCommand::ReadStatus { node } => {
            // A router that does not answer leaves the input empty.
            let status: Value = serde_json::from_reader(io::stdin().lock()).unwrap_or_default();
            output::line(&summary(&status, &node).join("\n"))
        }
        StepCommand::Declared(admin) => {
            let json =
                io::read_to_string(io::stdin()).map_err(|source| CliError::Input { source })?;
            output::line(&Box::pin(super::declared::request::serve(&json, &admin)).await?)
        }
        StepCommand::AwaitReady { url } => {
            let http = Http::new(&url, &Trust::Anyone, None)?;
            while !crate::server::up::is_ready(&http).await {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        }
        StepCommand::Probe { url, ca } => {
            let http = Http::new(&url, &ca.map_or(Trust::Anyone, Trust::Ca), None)?;
            // Without padding, the router would conclude that it is behind a load balancer.
            let call = Call::get("/health/serving?padding=x", "checking the router");
            http.with_idle_timeout(PROBE_TIMEOUT).ask_bytes(&call).await?;
            output::line("serving")
        }
        StepCommand::Login(local) => {
            let config = LocalConfig::load(&local)?.config;
            output::line(&invitation::for_all_routers(&config).unwrap_or_default())
        }
    }
}

/// Checks that the files exist which the operator must provide.
fn check_files(local: &LocalConfig) -> Result<(), CliError> {
    let config = &local.config;
    let https = [&config.router.tls_cert, &config.router.tls_key];
    let https = https.into_iter().filter(|_| config.automatic_https_dir().is_none());
    for path in https.chain([&config.tls.dir, &config.embeddings.key_file]).flatten() {
        // The services resolve a relative path in their own directory.
        if path.is_absolute() {
            path.metadata().map_err(CliError::file("find", path))?;
        }
    }
    Ok(())
}

/// The status may be that of any release, so it stays untyped.
fn summary(status: &Value, name: &str) -> Vec<String> {
    let list = |key: &str| status[key].as_array().into_iter().flatten();
    let text = |item: &Value, key: &str| item[key].as_str().unwrap_or_default().to_owned();
    let own = list("nodes").filter(|node| node["name"] == name);
    own.map(|node| format!("node {} {}", text(node, "state"), text(node, "duty")))
        .chain(list("checks").map(|check| format!("check {}", text(check, "code"))))
        .collect()
}
