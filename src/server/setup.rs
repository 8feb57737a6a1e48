//! Turns a machine into a cluster member with one command: `ranch init` on the first machine, and
//! `ranch node join` on the others.
//!
//! Both can be repeated after an interruption. Neither replaces a key, a node's data, or a
//! `ranch.toml` that someone else has written.

mod machine;
pub mod reset;
mod services;

use std::path::{Path, PathBuf};

use clap::Args;
use ranch_api::admin::TokenRequest;
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::{build, invitation, join_tokens, output};
use ranch_config::members::{Member, Members};
use ranch_config::{ClusterConfig, Config, SharedSettings};
use ranch_connection::options::LocalArgs;
use ranch_http_client::Http;
use ranch_net::tls::Security;
use ranch_node::{Joiner, NodeError};
use ranch_platform::atomic_file;
use ranch_proto::api_key::Secret;
use ranch_proto::join_token;
use ranch_terminal::text;

use super::certs::machine as keys;
use super::process::ServerError;
use super::standing::{self, Standing};
use super::{doctor, memberships};
use machine::Machine;
pub use machine::with_default_port;

/// The token that `ranch init` prints admits two more machines within an hour.
const FIRST_TOKEN: TokenRequest = TokenRequest { lifetime_s: 3_600, uses: 2 };

/// Describes the machine that is being set up.
#[derive(Debug, Args)]
pub struct MachineArgs {
    /// Name of the new node [default: the host name].
    #[arg(long)]
    pub name: Option<String>,
    /// Address at which the other machines reach the new node [default: this machine's IP address,
    /// even after it changes, and port 7100].
    #[arg(long, value_name = "HOST:PORT")]
    pub addr: Option<String>,
    /// Address on which the new node listens [default: same as --addr].
    #[arg(long, value_name = "HOST:PORT")]
    pub bind: Option<String>,
    /// Address on which the router listens [default: port 1337 on all interfaces].
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Additional host name or IP address for the HTTPS certificate; may be repeated.
    #[arg(long = "san", value_name = "HOST", value_parser = keys::check_name)]
    pub sans: Vec<String>,
    /// Failure zone; replicas of a shard are spread over zones first.
    #[arg(long, default_value = "")]
    pub zone: String,
    /// Start nothing, for use with another service manager.
    #[arg(long)]
    pub no_start: bool,
    #[command(flatten)]
    pub local: LocalArgs,
}

/// Arguments of `ranch init`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch init
  ranch init --addr ranch1.example.org --san ranch.example.org

Run it as root. It writes /etc/ranch/ranch.toml, creates keys in /var/lib/ranch, starts the
services, and prints the command with which further machines join. On a machine that is already set
up, it only adds the --san names, starts the services and prints a new join command.")]
pub struct InitArgs {
    /// Cluster name.
    #[arg(long, value_name = "NAME", default_value_t = ClusterConfig::default().name)]
    cluster: String,
    #[command(flatten)]
    machine: MachineArgs,
}

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("setting up the services requires root: use sudo, or --no-start")]
    NotRoot,
    #[error("the services use /etc/ranch and /var/lib/ranch: other locations need --no-start")]
    OtherLocation,
    #[error(
        "{} belongs to another set-up, so nothing was changed: move it away first",
        path.display()
    )]
    Occupied { path: PathBuf },
    #[error(
        "this machine belongs to another set-up, so nothing was changed: first run `ranch reset`"
    )]
    OtherCluster,
    #[error("this machine is a clone of {name}: first run `ranch reset` here")]
    Cloned { name: String },
    #[error(
        "this machine has already joined as {name}. If it is a clone, first run `ranch reset` \
         here; otherwise pass --name {name}"
    )]
    OtherName { name: String },
    #[error("{} has another value for {flag}: edit it, or omit the flag", path.display())]
    Differs { path: PathBuf, flag: &'static str },
    #[error("cannot tell how other machines reach this one: pass --addr HOST:PORT")]
    NoAddress,
    #[error("{advice}")]
    IdleCopy { advice: String },
    #[error("a node cannot be named {name}: choose another name with --name")]
    ReservedName { name: String },
    #[error("{flags} cannot be used with this token; `ranch node join --help` explains both kinds")]
    UnusedFlags { flags: &'static str },
    #[error("no usable token ({reason}): set RANCH_JOIN_TOKEN, or enter it on standard input")]
    NoToken { reason: String },
    #[error(
        "`{command}` failed: {reason}. Is the package installed? Without systemd, use --no-start"
    )]
    Tool { command: String, reason: String },
    #[error(
        "the services are not ready ({reason}): see `journalctl -u ranch-node -u ranch-router`, \
         and repeat this command. If the cluster no longer lists this machine, run `ranch reset`"
    )]
    NotReady { reason: String },
}

impl CommandError for SetupError {}

/// Starts a new cluster on this machine.
pub async fn init(args: InitArgs) -> Result<(), CliError> {
    check_standing(&args.machine, &[]).await?;
    let mut machine = Machine::plan(&args.machine, None)?;
    if !machine.is_configured {
        machine.local.config.cluster.name.clone_from(&args.cluster);
        machine.local.config.validate()?;
        if ranch_node::has_identity(&machine.node().data_dir) {
            return Err(SetupError::OtherCluster.into());
        }
        let dir = machine.identity_dir();
        prepare(&machine, &args.machine).await?;
        // Without its ranch.toml, the machine has left any earlier cluster.
        let record = memberships::find(Some(&machine.config_file), &machine.node().data_dir);
        record.forget().map_err(ServerError::from)?;
        keys::create_https_ca(&dir, &args.cluster)?;
        let key = keys::load(&dir, None).map_err(ServerError::from)?.id.to_string();
        let node = machine.node().clone();
        let router_url = machine.local.config.router_url_at(&node).unwrap_or_default();
        let own = Member {
            id: node.id,
            name: node.name,
            addr: node.addr,
            key,
            router_url,
            ..Member::default()
        };
        machine.store(&Members { all: vec![own] }.to_toml())?;
    }
    let Some(http) = start(&machine, &args.machine).await? else { return Ok(()) };
    let (_, token) = join_tokens::create(&http, &FIRST_TOKEN).await?;
    output::line(&format!(
        "\nTo add two more machines, run this on each as root within an hour:\n  {}",
        join_tokens::join_command(&token, &token.token)
    ))
}

/// Joins a cluster that uses machine keys.
pub async fn join(
    at: &str,
    token: Secret,
    replace: bool,
    args: &MachineArgs,
) -> Result<(), CliError> {
    let at: Vec<_> = at.split(',').map(machine::with_default_port).collect();
    check_standing(args, &at).await?;
    let mut machine = Machine::plan(args, Some(&at))?;
    let dir = machine.identity_dir();
    if machine.is_configured {
        let members = Members::read(&dir);
        let is_known = |key| members.all.iter().any(|member| member.key == key);
        if !join_token::pinned_keys(token.expose()).any(is_known) {
            return Err(SetupError::OtherCluster.into());
        }
        // While the original is off, only the host name reveals a clone.
        if args.name.is_none() && machine.node().name != machine::default_name() {
            return Err(SetupError::OtherName { name: machine.node().name.clone() }.into());
        }
    } else {
        prepare(&machine, args).await?;
    }
    let joiner = Joiner {
        at: at.join(","),
        token,
        replace,
        node: ranch_config::NodeConfig { id: 0, ..machine.node().clone() },
        security: Security::Plain,
        machine_key: Some(keys::load(&dir, None).map_err(ServerError::from)?),
        router_url: machine.local.config.router_url_at(machine.node()).unwrap_or_default(),
        tls_dir: None,
        version: build::name().to_owned(),
    };
    match ranch_node::request_admission(&joiner).await {
        Ok(admission) => {
            let reply = &admission.reply;
            if !reply.https_ca.is_empty() {
                keys::store_https_ca(&dir, &reply.https_ca, &reply.https_ca_key)?;
            }
            machine.adopt(&admission.config, !reply.https_ca.is_empty());
            let shared = SharedSettings::parse(&reply.shared_settings)?;
            machine.adopt_shared(&shared)?;
            keys::renew_https(&machine.local.config, &shared.sans)?;
            machine.store(&reply.members)?;
            admission.complete().map_err(ServerError::from)?;
        }
        Err(NodeError::AlreadyMember { .. }) if machine.is_configured => {}
        Err(error) => return Err(ServerError::from(error).into()),
    }
    start(&machine, args).await.map(drop)
}

/// Refuses a machine whose earlier set-up can never serve again.
async fn check_standing(args: &MachineArgs, peers: &[String]) -> Result<(), CliError> {
    let file = args.local.config.as_deref().unwrap_or(Path::new(machine::CONFIG_FILE));
    // `Machine::plan` handles a missing or unsuitable file.
    let Ok(config) = Config::load(Some(file)) else { return Ok(()) };
    let Some(node) = config.own_node() else { return Ok(()) };
    match standing::ask(&config, node, peers).await {
        Standing::Member | Standing::Alone | Standing::Unknown => Ok(()),
        Standing::Removed => {
            standing::remember_removal(&config);
            Err(ServerError::Removed.into())
        }
        Standing::Revoked | Standing::Lost => Err(ServerError::Removed.into()),
        Standing::Cloned => Err(SetupError::Cloned { name: node.name.clone() }.into()),
    }
}

/// Checks the machine before the cluster comes to depend on it, and creates its key.
async fn prepare(machine: &Machine, args: &MachineArgs) -> Result<(), CliError> {
    if !args.no_start {
        services::prepare()?;
    }
    doctor::check_new_machine(&machine.local, machine.node()).await?;
    machine.create_directories()?;
    keys::create(&machine.identity_dir())?;
    machine.record_guess(args)?;
    // A power cut must not lose the directory with a key that the cluster has registered.
    let root = &machine.local.root;
    atomic_file::sync_dir(root).map_err(CliError::file("write", root))
}

/// Starts the services, and returns an admin client once they work. `None` with `--no-start`.
async fn start(machine: &Machine, args: &MachineArgs) -> Result<Option<Http>, CliError> {
    let (config, node) = (&machine.local.config, machine.node());
    let host = ranch_config::host_and_port(&node.addr).map(|(host, _)| host.to_owned());
    let names = [keys::own_names(config), args.sans.clone(), Vec::from_iter(host)].concat();
    machine.record_guess(args)?;
    keys::renew_https(config, &names)?;
    machine.hand_over_files()?;
    let http = if args.no_start { None } else { Some(services::start(machine).await?) };
    output::line(&format!(
        "{} is node {} of {}, at {}.",
        node.name, node.id, config.cluster.name, node.addr
    ))?;
    output::line(redundancy(Members::read(&machine.identity_dir()).current().count()))?;
    if http.is_none() {
        let file = text::quoted(&machine.config_file.to_string_lossy());
        output::line(&format!(
            "\nStart these two:\n  ranch node --config {file}\n  ranch router --config {file}"
        ))?;
    }
    print_login(config)?;
    Ok(http)
}

fn redundancy(machines: usize) -> &'static str {
    match machines {
        0 | 1 => "This machine has the only copy of the data.",
        2 => {
            "With two machines, BOTH must be up. Add a third, or go back to one with `ranch node \
             remove NAME`."
        }
        _ => "Any one machine may fail once `ranch status` shows no warning.",
    }
}

fn print_login(config: &Config) -> Result<(), CliError> {
    let Some(command) = invitation::for_all_routers(config) else { return Ok(()) };
    output::line(&format!(
        "\nTo connect a laptop, create a key with `ranch tenant add NAME`, and run there:\n  \
         {command}"
    ))
}
