//! Changed addresses outside of the node: `ranch node reconnect`, and the servers that watch them.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Weak;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::future::join_all;
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::local::{LocalConfig, is_this_machine};
use ranch_cli::options::LocalArgs;
use ranch_cli::{invitation, output};
use ranch_config::members::{Member, Members};
use ranch_config::{Config, host_and_port};
use ranch_net::link::{Links, Located, locate};
use ranch_proto::schema::LocateRequest;

use super::certs::machine::renew_https;
use super::setup::with_default_port;
use super::{node, tls};

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive checks after which an address counts as lost. A lease renewal is shorter.
const LOST_CHECKS: u32 = 4;
/// Maximum wait until the nodes have found each other.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(40);

/// Arguments of `ranch node reconnect`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch node reconnect 192.168.1.12 192.168.1.13

Run it as root on any one machine. Machines find each other without it as long as one of them keeps
its address.")]
pub struct ReconnectArgs {
    /// Current addresses of the other machines, with port 7100 by default.
    #[arg(value_name = "HOST", value_delimiter = ',', required_unless_present = "force")]
    #[arg(value_parser = parse_host)]
    hosts: Vec<String>,
    /// Start this node without the members that do not answer. Writes can be lost if a copy of this
    /// machine's disk runs elsewhere.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    local: LocalArgs,
}

#[derive(Debug, thiserror::Error)]
enum ReconnectError {
    #[error("this machine has no machine key: change the addresses in ranch.toml instead")]
    NoMachineKey,
    #[error("no member answers at {addr}: check the address, and run `ranch doctor` there")]
    Unanswered { addr: String },
    #[error("the node at {addr} still does not serve: `ranch doctor` on its machine says why")]
    Waiting { addr: String },
    #[error(
        "still no answer from {names}: start each machine, or repeat this command with its current \
         address"
    )]
    Missing { names: String },
}

impl CommandError for ReconnectError {}

fn parse_host(host: &str) -> Result<String, &'static str> {
    let addr = with_default_port(host);
    let is_valid = !host.contains('/') && host_and_port(&addr).is_some();
    is_valid.then_some(addr).ok_or("name a node as HOST or HOST:PORT, not by its router's URL")
}

/// Tells this machine's node and the named ones of each other, and waits until they serve.
pub async fn reconnect(args: ReconnectArgs) -> Result<(), CliError> {
    let mut local = LocalConfig::load(&args.local)?;
    let dir = local.config.tls.identity_dir.clone().ok_or(ReconnectError::NoMachineKey)?;
    let own = node::select(&mut local, None)?;
    let security = tls::load(&local.config, Some(&own))?;
    let addrs: Vec<_> = args.hosts.iter().chain([&own.addr]).cloned().collect();
    let (list, seconds) = (addrs.join(", "), RECONNECT_TIMEOUT.as_secs());
    output::notice(&format!("waiting up to {seconds} s for the nodes at {list}"));
    let ask = |addr: &String| {
        let force = args.force && *addr == own.addr;
        let request = LocateRequest { hints: addrs.clone(), force, ..LocateRequest::default() };
        locate(addr.clone(), &security, own.id, request)
    };
    let obstacle = |(addr, answer): (String, Option<Located>)| match answer {
        None => Some(ReconnectError::Unanswered { addr }),
        Some(it) => it.reply.is_waiting.then_some(ReconnectError::Waiting { addr }),
    };
    let began = Instant::now();
    loop {
        let answers = join_all(addrs.iter().map(ask)).await;
        match addrs.iter().cloned().zip(answers).find_map(obstacle) {
            None => break,
            Some(error) if began.elapsed() >= RECONNECT_TIMEOUT => return Err(error.into()),
            Some(_) => tokio::time::sleep(INTERVAL).await,
        }
    }
    output::line(&format!("reconnected: {list}"))?;
    print_login(&local.config, &dir).await?;
    if args.force {
        return Ok(());
    }
    let (members, book) = (Members::read(&dir), local.config.address_book());
    let known = members.current().map(|it| book.get(it.id).map_or(&it.addr, |moved| &moved.addr));
    let answers = join_all(known.chain(&addrs).map(ask)).await;
    let has_answered = |id| answers.iter().flatten().any(|answer| answer.probe.node == id);
    let missing = members.current().filter(|member| !has_answered(member.id));
    let names = missing.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
    if names.is_empty() { Ok(()) } else { Err(ReconnectError::Missing { names }.into()) }
}

/// Prints the login command once the member list has the new URLs, which takes a majority.
async fn print_login(config: &Config, dir: &Path) -> Result<(), CliError> {
    let (book, began) = (config.address_book(), Instant::now());
    let is_current = |member: &Member| book.get(member.id).is_none_or(|it| it.addr == member.addr);
    while !Members::read(dir).current().all(is_current) {
        if began.elapsed() >= RECONNECT_TIMEOUT {
            return output::line("Once `ranch status` passes, repeat this for the login command.");
        }
        tokio::time::sleep(INTERVAL).await;
    }
    let Some(command) = invitation::for_all_routers(config) else { return Ok(()) };
    output::line(&format!("\nOn laptops that know none of these addresses, run:\n  {command}"))
}

/// Returns when this machine has lost the IP address that its node listens on. The node must then
/// stop: it could still call its peers and win elections, but no router would reach it.
pub async fn until_lost(listening: &str) {
    // The listener itself follows a host name.
    let Ok(mut addr) = listening.parse::<SocketAddr>() else { return std::future::pending().await };
    addr.set_port(0);
    let mut misses = 0;
    while misses < LOST_CHECKS {
        tokio::time::sleep(INTERVAL).await;
        let is_lost =
            UdpSocket::bind(addr).is_err_and(|it| it.kind() == ErrorKind::AddrNotAvailable);
        misses = if is_lost { misses + 1 } else { 0 };
    }
}

/// Gives a router's links the addresses that its machine's node has found, and keeps the machine's
/// address in the HTTPS certificate.
pub async fn follow(config: Config, links: Weak<Links>) {
    let mut certified = config.nodes[0].addr.clone();
    while let Some(links) = links.upgrade().filter(|_| config.tls.identity_dir.is_some()) {
        let book = config.address_book();
        links.learn_moves(&book);
        if let Some(own) = config.own_address.as_ref()
            && own.last(&book) != certified
            && is_this_machine(own.last(&book))
            && let Some((host, _)) = host_and_port(own.last(&book))
        {
            let (config, names) = (config.clone(), [host.to_owned()]);
            let renew = move || renew_https(&config, &names).map_err(|error| error.to_string());
            let Ok(renewed) = tokio::task::spawn_blocking(renew).await else { return };
            match renewed {
                Ok(()) => own.last(&book).clone_into(&mut certified),
                Err(error) => tracing::warn!("cannot renew the HTTPS certificate: {error}"),
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
