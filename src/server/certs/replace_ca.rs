//! `ranch certs replace-ca`. One change of the cluster metadata decides the replacement, and the
//! routers do the rest. So an interruption leaves nothing to clean up.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use ranch_api::admin::{Node, SecretChange};
use ranch_api::logins::{KeyProof, ListedMachine, RouterList};
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::{invitation, output};
use ranch_config::Config;
use ranch_config::members::Members;
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::{self, admin};
use ranch_http_client::{ClientError, Http, Trust};
use ranch_proto::secret_setting::HTTPS_CA_SETTING;
use ranch_terminal::notice;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::https_ca::HttpsCa;

/// Maximum time for a running router to install a CA, and the pause between two checks.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_millis(250);
/// Time after which a silent router counts as down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `ranch certs replace-ca`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch certs replace-ca

Run it as root on any machine of a cluster from `ranch init`. Every member gets the new CA's key, so
after a theft, run `ranch certs revoke NAME --stolen` instead. Logins switch to the new CA with
their next command.")]
pub struct ReplaceCaArgs {
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, thiserror::Error)]
enum ReplaceError {
    #[error(
        "this machine does not have the cluster's HTTPS CA: run this as root on a machine of a \
         cluster from `ranch init`. For your own CA, see `ranch certs rotate --help`"
    )]
    NoCa,
    #[error(
        "{name} is still leaving, and would get the new key: wait with `ranch node remove {name} \
         --wait`, or lock it out with `ranch certs revoke {name}`"
    )]
    Leaving { name: String },
    #[error(
        "{name} is revoked but still connected, and could get the new key: switch it off, block it \
         in your firewall, or remove it"
    )]
    StillConnected { name: String },
    #[error("{name} has a newer CA than this machine: run this command there")]
    Newer { name: String },
    #[error(
        "{name} has not installed the cluster's newest CA: see `journalctl -u ranch-router` there"
    )]
    NotInstalled { name: String },
}

impl CommandError for ReplaceError {}

pub async fn run(args: &ReplaceCaArgs) -> Result<(), CliError> {
    let (http, local) = args.admin.http()?;
    let (id, absent) = replace(&http, &local.config).await?;
    let text = format!("the HTTPS CA is now {id}");
    output::report(&json!({"ca_id": id, "absent": absent}), &text)?;
    advise(&local.config);
    Ok(())
}

/// Returns the new CA's id, and the machines that get it when they return.
pub async fn replace(http: &Http, config: &Config) -> Result<(String, Vec<String>), CliError> {
    let dir = config.automatic_https_dir().ok_or(ReplaceError::NoCa)?;
    let (members, nodes) = recipients(http, dir).await?;
    let (old, revision) = newest_ca(http, dir).await?;
    let presented = join_all(members.iter().map(|member| presented_id(member, &old))).await;
    let (mut running, mut absent) = (Vec::new(), Vec::new());
    for (member, id) in members.iter().zip(presented) {
        let name = member.name.clone();
        let is_up = nodes.iter().any(|node| node.name == name && node.state != "down");
        match id {
            // A recovery has lost a replacement, which some logins may already know.
            Ok(id) if id != old.id() => return Err(ReplaceError::Newer { name }.into()),
            Ok(_) => running.push(member),
            // Its router has yet to install the previous replacement.
            Err(ClientError::Untrusted { .. }) if is_up => running.push(member),
            Err(_) => {
                notice(&format!(
                    "{name} is not serving, and gets the new key when it returns. If it was \
                     stolen, run `ranch certs revoke {name} --stolen`"
                ));
                absent.push(name);
            }
        }
    }
    let new = old.successor(dir)?;
    // Said before the change, because a repeated command no longer sees this CA.
    if old.bans_links() {
        notice(&format!(
            "the old CA is from Ranch 0.7.0 or earlier, so Go and GnuTLS programs (Prometheus, \
             Caddy, wget) will reject the routers until you give them the new {}",
            dir.join("ca.crt").display()
        ));
    }
    let change = SecretChange { value: json!(new).to_string(), if_revision: Some(revision) };
    admin::set_secret(http, HTTPS_CA_SETTING, &change).await?;
    let deadline = Instant::now() + INSTALL_TIMEOUT;
    for member in running {
        while presented_id(member, &new).await.is_err() {
            pause(deadline, &member.name).await?;
        }
    }
    Ok((new.id(), absent))
}

/// Says what a replacement means for clients.
pub fn advise(config: &Config) {
    output::advice("logins switch with their next command; replace any copies of ca.crt yourself");
    if let Some(command) = invitation::for_all_routers(config) {
        output::advice(&format!("the login command is now:\n  {command}"));
    }
}

/// The members with a router, and all nodes. Fails if a leaving machine would get the key, too.
async fn recipients(http: &Http, dir: &Path) -> Result<(Vec<ListedMachine>, Vec<Node>), CliError> {
    let mut list: RouterList = http.ask_json(&api::list_routers(true)).await?;
    if list.ca.is_empty() {
        return Err(ReplaceError::NoCa.into());
    }
    list.members.retain(|member| !member.url.is_empty());
    let (members, deadline) = (Members::read(dir), Instant::now() + PROBE_TIMEOUT);
    loop {
        let cluster = admin::current_cluster(http, "listing the machines").await?;
        let (revoked, others): (Vec<&Node>, Vec<&Node>) = cluster.nodes.iter().partition(|node| {
            let member = members.current().find(|member| member.id == node.id);
            member.is_some_and(|it| cluster.revoked_certificates.contains(&it.key))
        });
        if let Some(node) = others.iter().find(|node| node.duty == "leaving") {
            return Err(ReplaceError::Leaving { name: node.name.clone() }.into());
        }
        // Nodes disconnect a moment after a revocation.
        let is_reached = |id| others.iter().any(|other| other.round_trip_to(id).is_some());
        match revoked.iter().find(|node| node.state != "down" || is_reached(node.id)) {
            None => return Ok((list.members, cluster.nodes.clone())),
            Some(_) if Instant::now() < deadline => sleep(PAUSE).await,
            Some(node) => {
                return Err(ReplaceError::StillConnected { name: node.name.clone() }.into());
            }
        }
    }
}

/// This machine's CA once it is up to date, and the setting's revision.
async fn newest_ca(http: &Http, dir: &Path) -> Result<(HttpsCa, u64), CliError> {
    let setting = admin::secret(http, HTTPS_CA_SETTING, false).await?;
    let stored: Option<HttpsCa> = serde_json::from_str(&setting.value).ok();
    let deadline = Instant::now() + INSTALL_TIMEOUT;
    loop {
        let own = HttpsCa::read(dir)?;
        if stored.as_ref().is_none_or(|it| own.chain() == it.chain() || own.succeeds(it)) {
            return Ok((own, setting.revision));
        }
        pause(deadline, "this machine").await?;
    }
}

async fn pause(deadline: Instant, name: &str) -> Result<(), ReplaceError> {
    sleep(PAUSE).await;
    let timed_out = || ReplaceError::NotInstalled { name: name.to_owned() };
    (Instant::now() < deadline).then_some(()).ok_or_else(timed_out)
}

/// The id of a router's CA, which must be `ca` or a successor. Sends no key.
async fn presented_id(member: &ListedMachine, ca: &HttpsCa) -> Result<String, ClientError> {
    let trust = Trust::Pem { name: "ca.crt".to_owned(), text: ca.cert.clone() };
    let http = Http::new(&member.url, &trust, None)?.with_idle_timeout(PROBE_TIMEOUT);
    Ok(http.ask_json::<KeyProof>(&api::prove_key("", "")).await?.ca_id)
}
