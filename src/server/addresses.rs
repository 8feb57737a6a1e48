//! Changed addresses outside of the node: `ranch node reconnect`, and the servers that watch them.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Weak;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::future::join_all;
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::{invitation, output};
use ranch_config::members::{Member, Members};
use ranch_config::networks::is_lost;
use ranch_config::{Config, NodeConfig, host_and_port};
use ranch_connection::local::{LocalConfig, is_this_machine};
use ranch_connection::options::LocalArgs;
use ranch_net::link::{Links, Located, locate};
use ranch_proto::schema::LocateRequest;
use ranch_terminal::notice;

use super::certs::machine::renew_https;
use super::process::ServerError;
use super::setup::with_default_port;
use super::{node, tls};

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive checks after which an address counts as lost. A lease renewal is shorter.
const LOST_CHECKS: u32 = 4;
/// The same for a return from an address that still works, so that a loose cable can settle.
const RETURN_CHECKS: u32 = 20;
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
    #[error(
        "no member answers at {addr}: check the address, and run `ranch doctor` there. If this \
         copy's data is damaged, --force cannot start it: once the other members serve, run `ranch \
         reset`, and join again with --replace"
    )]
    UnansweredCopy { addr: String },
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
    notice(&format!("waiting up to {seconds} s for the nodes at {list}"));
    let ask = |addr: &String| {
        let force = args.force && *addr == own.addr;
        let request = LocateRequest { hints: addrs.clone(), force, ..LocateRequest::default() };
        locate(addr.clone(), &security, own.id, request)
    };
    let obstacle = |(addr, answer): (String, Option<Located>)| match answer {
        None if addr == own.addr && local.config.address_book().is_copy => {
            Some(ReconnectError::UnansweredCopy { addr })
        }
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
    let missing = members.current().filter(|member| !member.revoked && !has_answered(member.id));
    let names = missing.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
    if names.is_empty() { Ok(()) } else { Err(ReconnectError::Missing { names }.into()) }
}

/// Prints the login command once the member list has the new URLs, which takes a majority.
async fn print_login(config: &Config, dir: &Path) -> Result<(), CliError> {
    let (book, began) = (config.address_book(), Instant::now());
    let is_current = |member: &Member| book.addr_of(member) == member.addr;
    while !Members::read(dir).current().all(is_current) {
        if began.elapsed() >= RECONNECT_TIMEOUT {
            return output::line("Once `ranch status` passes, repeat this for the login command.");
        }
        tokio::time::sleep(INTERVAL).await;
    }
    let Some(command) = invitation::for_all_routers(config) else { return Ok(()) };
    output::line(&format!("\nOn laptops that know none of these addresses, run:\n  {command}"))
}

/// Returns when the node should listen on another address, or has lost its own. It must then stop:
/// it could still call its peers and win elections, but no router would reach it.
pub async fn until_changed(config: &Config, node: &NodeConfig) -> ServerError {
    let Some(own) = &config.own_address else { return std::future::pending().await };
    // The listener itself follows a host name.
    let listening = node.bind_addr().parse::<SocketAddr>().ok();
    let (mut lost, mut moved) = (0, 0);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let addr = own.current();
        lost = if listening.is_some_and(|it| is_lost(it.ip())) { lost + 1 } else { 0 };
        moved = if addr == node.addr { 0 } else { moved + 1 };
        if moved > 0 && (lost >= LOST_CHECKS || moved >= RETURN_CHECKS) {
            return ServerError::AddressChanged { addr };
        }
        if lost >= LOST_CHECKS {
            return ServerError::AddressLost { addr: node.bind_addr().to_owned() };
        }
    }
}

/// Gives a router's links the addresses that its machine's node has found, and keeps the machine's
/// address in the HTTPS certificate.
pub async fn follow(config: Config, links: Weak<Links>) {
    let (mut certified, mut has_warned) = (config.nodes[0].addr.clone(), false);
    while let Some(links) = links.upgrade().filter(|_| config.tls.identity_dir.is_some()) {
        let book = config.address_book();
        links.learn_moves(&book);
        if let Some(last) = config.own_address.as_ref().map(|own| own.last(&book))
            && last != certified
            && is_this_machine(&last)
            && let Some((host, _)) = host_and_port(&last)
        {
            let (config, names) = (config.clone(), [host.to_owned()]);
            let renew = move || renew_https(&config, &names).map_err(|error| error.to_string());
            let Ok(renewed) = tokio::task::spawn_blocking(renew).await else { return };
            match renewed {
                Ok(()) => (certified, has_warned) = (last, false),
                Err(_) if std::mem::replace(&mut has_warned, true) => {}
                Err(error) => tracing::warn!("cannot renew the HTTPS certificate: {error}"),
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
