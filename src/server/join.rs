//! `ranch node join`: nodes that are not in `ranch.toml`.
//!
//! If the token names machine keys, [`setup`] does the rest. Otherwise the node stores what it
//! needs for later starts in `joined.toml` of its data directory. With a CA, it needs a certificate
//! before it joins, which also determines its id.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use ranch_cli::error::CliError;
use ranch_cli::{build, output, prompt};
use ranch_config::{Config, NodeConfig};
use ranch_connection::local::LocalConfig;
use ranch_connection::options::{AdminKeyArg, parse_secret};
use ranch_node::{JOINED_FILE, Joiner};
use ranch_proto::api_key::Secret;
use ranch_proto::join_token::{self, TokenError};

use super::certs::loopback;
use super::process::{ServerError, host_name};
use super::setup::{self, MachineArgs, SetupError};
use super::{node, tls};

/// Arguments of `ranch node join`.
#[derive(Debug, Args)]
#[command(after_help = "In a cluster that `ranch init` has started, run this as root. It creates
the machine's key and ranch.toml, and starts the services. It copies the --san names and the
cluster-wide settings, such as [oauth], [limits], [placement] and [embeddings]:
  RANCH_JOIN_TOKEN=ranch-join-… ranch node join 10.0.0.1:7100

In other clusters, the command runs only a node, in the foreground:
  ranch node join 10.0.0.1:7101 --token ranch-join-… \\
    --addr 10.0.0.9:7101 --data-dir /var/lib/ranch

Afterwards, `ranch node --data-dir /var/lib/ranch` starts the node.

If the ranch has a CA, first issue a certificate (`ranch certs issue node4 --id 4`), copy ca.crt,
node4.crt and node4.key to the new machine, and run there
  ranch node join 10.0.0.1:7101 --token ranch-join-… --name node4 \\
    --addr 10.0.0.9:7101 --data-dir /var/lib/ranch --tls-dir /etc/ranch/certs")]
pub struct JoinArgs {
    /// Address of a node in the cluster, or several separated by commas.
    #[arg(value_name = "HOST:PORT")]
    at: String,
    /// Token printed by `ranch node token` [default: read from standard input].
    #[arg(long, env = "RANCH_JOIN_TOKEN", hide_env_values = true, value_parser = parse_secret)]
    token: Option<Secret>,
    /// Take the place of the dead node with this name or address.
    #[arg(long)]
    replace: bool,
    /// Directory with ca.crt, NAME.crt and NAME.key, for a ranch that uses TLS. The certificate
    /// determines the node's id [default: [tls] dir of a ranch.toml here].
    #[arg(long, value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    #[command(flatten)]
    key: AdminKeyArg,
    #[command(flatten)]
    pub machine: MachineArgs,
}

/// Joins, and runs the node unless `--no-start` is given.
pub async fn join(args: JoinArgs) -> Result<(), CliError> {
    let JoinArgs { at, token, replace, tls_dir, key, machine: args } = args;
    let token = match token {
        Some(token) => token,
        None => read_token().await.map_err(|reason| SetupError::NoToken { reason })?,
    };
    if join_token::pinned_keys(token.expose()).next().is_some() && tls_dir.is_none() {
        return setup::join(&at, token, replace, &args).await;
    }
    let lacks_port = args.addr.as_deref().and_then(ranch_config::host_and_port).is_none();
    if lacks_port && join_token::check(token.expose(), &[]) == Err(TokenError::Malformed) {
        return Err(SetupError::NoToken { reason: TokenError::Malformed.to_string() }.into());
    }
    if replace || args.listen.is_some() || !args.sans.is_empty() {
        return Err(SetupError::UnusedFlags { flags: "--replace, --listen and --san" }.into());
    }
    let mut local = LocalConfig::load(&args.local)?;
    let name = args.name.unwrap_or_else(host_name);
    let tls_dir = absolute(tls_dir.or_else(|| local.config.tls.dir.clone()))?;
    let mut own = NodeConfig {
        id: 0,
        data_dir: local.root.join(&name),
        name,
        addr: args.addr.ok_or(SetupError::NoAddress)?,
        bind: args.bind,
        zone: args.zone,
        listen: None,
    };
    validate(&own, tls_dir.as_ref())?;
    let security = if let Some(dir) = &tls_dir {
        let (by_certificate, id) = tls::load_and_identify(dir, &own.name)?;
        own.id = id.0;
        by_certificate
    } else {
        loopback::load(&local.root).map_err(ServerError::from)?
    };
    let request = Joiner {
        at,
        token,
        machine_key: None,
        replace,
        router_url: String::new(),
        node: own.clone(),
        security,
        tls_dir: tls_dir.clone(),
        version: build::name().to_owned(),
    };
    let joined = ranch_node::join(&request).await.map_err(ServerError::from)?;
    let (id, name) = (joined.id, own.name);
    output::line(&format!(
        "{name} is node {id} of {}; to start it again, run: ranch node --data-dir {} --name {name}",
        joined.settings.name,
        local.root.display()
    ))?;
    if args.no_start {
        return Ok(());
    }
    // A local ranch.toml overrides the settings of the ranch, but not the flags of this command.
    local.config.tls.dir = tls_dir;
    node::serve(local, Some(name), None, key, false, false).await
}

async fn read_token() -> Result<Secret, String> {
    let is_typed = io::stdin().is_terminal();
    let line =
        if is_typed { prompt::hidden_line("Join token: ").await } else { prompt::first_line() };
    let line = line.map_err(|error| error.to_string())?;
    parse_secret(&String::from_utf8_lossy(&line)).map_err(|why| why.replace("key", "token"))
}

/// Makes the path absolute, because later starts may be in another directory.
fn absolute(dir: Option<PathBuf>) -> Result<Option<PathBuf>, CliError> {
    let Some(dir) = dir else { return Ok(None) };
    std::path::absolute(&dir).map(Some).map_err(CliError::file("find", &dir))
}

/// Applies the rules for a `[[node]]` before any request is sent.
fn validate(own: &NodeConfig, tls_dir: Option<&PathBuf>) -> Result<(), CliError> {
    let mut config =
        Config { nodes: vec![NodeConfig { id: 1, ..own.clone() }], ..Config::default() };
    // The settings of the ranch decide whether connections may be unencrypted.
    config.tls.allow_plaintext = true;
    config.tls.dir = tls_dir.cloned();
    Ok(config.validate()?)
}

/// Loads the configuration of a node that joined by token. Without a name, it must be the only one
/// in the data directory.
pub fn load_joined(
    local: &LocalConfig,
    name: Option<&str>,
) -> Result<Option<(Config, String)>, CliError> {
    let Some(name) = name.map(str::to_owned).or_else(|| find_single(&local.root)) else {
        return Ok(None);
    };
    let file = local.root.join(&name).join(JOINED_FILE);
    if !file.exists() {
        return Ok(None);
    }
    let mut joined = Config::load(Some(&file))?;
    let Some(own) = joined.nodes.iter_mut().find(|node| node.name == name) else {
        return Ok(None);
    };
    own.data_dir = local.root.join(&name);
    let own = own.clone();
    if local.config_file.is_none() {
        joined.place_keys(&local.root);
        return Ok(Some((joined, name)));
    }
    let mut config = local.config.clone();
    if config.nodes.iter().any(|node| node.id == own.id) {
        return Ok(None);
    }
    config.nodes.retain(|node| node.name != own.name);
    config.tls.dir = config.tls.dir.or(joined.tls.dir);
    let known: Vec<u32> = config.nodes.iter().map(|node| node.id).collect();
    config.nodes.extend(joined.nodes.into_iter().filter(|node| !known.contains(&node.id)));
    config.validate()?;
    Ok(Some((config, name)))
}

fn find_single(root: &Path) -> Option<String> {
    let dirs = fs::read_dir(root).ok()?.flatten().map(|entry| entry.path());
    let mut joined: Vec<PathBuf> = dirs.filter(|dir| dir.join(JOINED_FILE).exists()).collect();
    let only = joined.pop().filter(|_| joined.is_empty())?;
    Some(only.file_name()?.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use ranch_node::JoinedConfig;
    use ranch_proto::schema::{NodeRecord, RanchSettings};

    use super::*;

    fn joined(root: &Path) -> NodeConfig {
        let own = NodeConfig {
            id: 0,
            name: "late".into(),
            addr: "127.0.0.1:7999".into(),
            bind: None,
            data_dir: root.join("late"),
            zone: "z\"1".into(),
            listen: None,
        };
        let settings = RanchSettings {
            name: "farm".into(),
            shards: 4,
            replicas: 3,
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            allow_plaintext: false,
        };
        let peer = NodeRecord {
            id: 1,
            name: "first".into(),
            addr: "127.0.0.1:7998".into(),
            ..NodeRecord::default()
        };
        let text = JoinedConfig { id: 7, settings, peers: vec![peer] }.to_toml(&own, None);
        fs::create_dir_all(&own.data_dir).unwrap();
        fs::write(own.data_dir.join(JOINED_FILE), text).unwrap();
        own
    }

    fn local(root: &Path, config: Option<&str>) -> LocalConfig {
        let config_file = config.map(|text| {
            let file = root.join("ranch.toml");
            fs::write(&file, text).unwrap();
            file
        });
        let config = Config::load(config_file.as_deref()).unwrap();
        LocalConfig { config, config_file, root: root.to_owned(), is_of_parent: false }
    }

    #[test]
    fn a_joined_node_needs_no_ranch_toml() {
        let dir = tempfile::tempdir().unwrap();
        assert!(load_joined(&local(dir.path(), None), None).unwrap().is_none());
        let own = joined(dir.path());
        for name in [None, Some("late")] {
            let (config, name) = load_joined(&local(dir.path(), None), name).unwrap().unwrap();
            assert_eq!((name.as_str(), config.cluster.heartbeat_ms), ("late", 50));
            assert_eq!(config.node("late"), Some(&NodeConfig { id: 7, ..own.clone() }));
            assert_eq!(config.nodes.len(), 2);
        }
        assert!(load_joined(&local(dir.path(), None), Some("other")).unwrap().is_none());
    }

    #[test]
    fn ranch_toml_overrides_the_joined_configuration() {
        let dir = tempfile::tempdir().unwrap();
        joined(dir.path());
        let others = "[cluster]\nheartbeat_ms = 80\n\n[[node]]\nid = 1\nname = \"first\"\n\
                      addr = \"127.0.0.1:7000\"\ndata_dir = \"d\"\n";
        let (config, _) = load_joined(&local(dir.path(), Some(others)), None).unwrap().unwrap();
        assert_eq!((config.cluster.heartbeat_ms, config.nodes.len()), (80, 2));
        assert_eq!(config.node("first").unwrap().addr, "127.0.0.1:7000");
        let all = format!(
            "{others}\n\
             [[node]]\n\
             id = 7\n\
             name = \"late\"\n\
             addr = \"127.0.0.1:7001\"\n\
             data_dir = \"e\"\n"
        );
        assert!(
            load_joined(&local(dir.path(), Some(&all)), None).unwrap().is_none(),
            "it lists all"
        );
    }
}
