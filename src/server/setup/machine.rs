//! A new machine's address, `ranch.toml` and directories.

use std::fmt::Write as _;
use std::fs;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

use ranch_cli::error::CliError;
use ranch_config::address_book::{ADDRESSES_FILE, AddressBook};
pub use ranch_config::members::IDENTITY_DIR;
use ranch_config::members::{HTTPS_CERT_FILE, HTTPS_KEY_FILE, MEMBERS_FILE, Members, REMOVED_FILE};
use ranch_config::networks::source_towards;
use ranch_config::own_address::{GUESS_FILE, NODE_PORT};
use ranch_config::{
    ClusterConfig, Config, NodeConfig, RouterConfig, SharedSettings, host_and_port,
};
use ranch_connection::local::{LocalConfig, is_this_machine};
use ranch_connection::options::LocalArgs;
use ranch_node::JoinedConfig;
use ranch_platform::atomic_file;
use serde_json::{Value, json};

use super::{MachineArgs, SetupError, services};
use crate::server::process::{ServerError, host_name};

/// The locations that the systemd units use.
pub const CONFIG_FILE: &str = "/etc/ranch/ranch.toml";
pub const DATA_ROOT: &str = "/var/lib/ranch";

pub struct Machine {
    /// Lists only this machine's node.
    pub local: LocalConfig,
    pub config_file: PathBuf,
    /// Whether an earlier run has written the file.
    pub is_configured: bool,
}

impl Machine {
    /// Reads the configuration of an earlier run, or plans one. Changes nothing.
    pub fn plan(args: &MachineArgs, peers: Option<&[String]>) -> Result<Self, CliError> {
        let location = |given: &Option<PathBuf>, default: &str| {
            let path = given.as_deref().unwrap_or(Path::new(default));
            std::path::absolute(path).map_err(CliError::file("find", path))
        };
        let config_file = location(&args.local.config, CONFIG_FILE)?;
        let root = location(&args.local.data_dir, DATA_ROOT)?;
        if !args.no_start && (config_file != Path::new(CONFIG_FILE) || root != Path::new(DATA_ROOT))
        {
            return Err(SetupError::OtherLocation.into());
        }
        if !args.no_start && !rustix::process::geteuid().is_root() {
            return Err(SetupError::NotRoot.into());
        }
        if root.join(IDENTITY_DIR).join(REMOVED_FILE).exists() {
            return Err(ServerError::Removed.into());
        }
        if config_file.exists() {
            return Self::resume(args, config_file);
        }
        let mut dirs = fs::read_dir(&root).into_iter().flatten().flatten().map(|it| it.path());
        let is_member = peers.is_none() && Members::read(&root.join(IDENTITY_DIR)).all.len() > 1;
        if let Some(path) = dirs.find(|dir| has_data(dir)) {
            return Err(SetupError::Occupied { path }.into());
        }
        if is_member {
            return Err(SetupError::OtherCluster.into());
        }
        let config = new_config(args, &root, peers)?;
        let local = LocalConfig { config, config_file: None, root, is_of_parent: false };
        Ok(Self { local, config_file, is_configured: false })
    }

    fn resume(args: &MachineArgs, path: PathBuf) -> Result<Self, CliError> {
        let local = LocalConfig::load(&LocalArgs { config: Some(path.clone()), data_dir: None })?;
        let Some(node) = local.config.own_node() else {
            return Err(SetupError::Occupied { path }.into());
        };
        let configured = local.config.own_address.as_ref().map_or(&node.addr, |it| &it.configured);
        for (flag, given, stored) in [
            ("--name", args.name.clone(), &*node.name),
            ("--addr", args.addr.as_deref().map(with_default_port), configured),
            ("--bind", args.bind.clone(), node.bind_addr()),
            ("--listen", args.listen.clone(), &local.config.router.listen),
            ("--zone", Some(args.zone.clone()).filter(|zone| !zone.is_empty()), &node.zone),
        ] {
            if given.is_some_and(|given| given != stored) {
                return Err(SetupError::Differs { path, flag }.into());
            }
        }
        Ok(Self { local, config_file: path, is_configured: true })
    }

    pub fn node(&self) -> &NodeConfig {
        &self.local.config.nodes[0]
    }

    pub fn identity_dir(&self) -> PathBuf {
        self.local.config.tls.identity_dir.clone().unwrap_or_default()
    }

    pub fn create_directories(&self) -> Result<(), CliError> {
        for dir in [&self.local.root, &self.node().data_dir] {
            atomic_file::create_private_dir(dir).map_err(CliError::file("create", dir))?;
        }
        let dir = atomic_file::parent(&self.config_file);
        fs::create_dir_all(dir).map_err(CliError::file("create", dir))
    }

    /// Records whether the address may change. Repeating the set-up with `--addr` pins it.
    pub fn record_guess(&self, args: &MachineArgs) -> Result<(), CliError> {
        let guess = match args.addr {
            Some(_) => "",
            None if self.is_configured => return Ok(()),
            None => &self.node().addr,
        };
        if !self.is_configured {
            self.write_shared(ADDRESSES_FILE, &AddressBook::default().to_toml())?;
        }
        self.write_shared(GUESS_FILE, guess)
    }

    fn write_shared(&self, name: &str, text: &str) -> Result<(), CliError> {
        let path = self.identity_dir().join(name);
        atomic_file::write(&path, text.as_bytes(), atomic_file::SHARED)
            .map_err(CliError::file("write", &path))
    }

    /// Takes the node id and the shared settings from the cluster. Without an HTTPS CA, the router
    /// serves only this machine.
    pub fn adopt(&mut self, joined: &JoinedConfig, has_https_ca: bool) {
        let (Config { cluster, nodes, router, .. }, settings) =
            (&mut self.local.config, &joined.settings);
        nodes[0].id = joined.id;
        cluster.name.clone_from(&settings.name);
        cluster.replicas = settings.replicas;
        cluster.heartbeat_ms = settings.heartbeat_ms;
        cluster.election_min_ms = settings.election_min_ms;
        cluster.election_max_ms = settings.election_max_ms;
        if !has_https_ca {
            let port = host_and_port(&router.listen).map_or(1337, |(_, port)| port);
            *router =
                RouterConfig { listen: format!("127.0.0.1:{port}"), ..RouterConfig::default() };
        }
    }

    pub fn adopt_shared(&mut self, shared: &SharedSettings) -> Result<(), CliError> {
        self.local.config = shared.applied_to(&self.local.config)?;
        if let Some(key) = &shared.embeddings_key {
            let path = self.identity_dir().join("embeddings.key");
            atomic_file::write(&path, key.as_bytes(), atomic_file::PRIVATE)
                .map_err(CliError::file("write", &path))?;
            self.local.config.embeddings.key_file = Some(path);
        }
        Ok(())
    }

    /// Writes the member list, and then `ranch.toml` unless it exists.
    pub fn store(&self, members: &str) -> Result<(), CliError> {
        self.write_shared(MEMBERS_FILE, members)?;
        if self.is_configured {
            return Ok(());
        }
        let (path, text) = (&self.config_file, to_toml(&self.local.config));
        atomic_file::write_new(path, text.as_bytes(), atomic_file::SHARED)
            // The service user must read it, whatever root's umask is.
            .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o644)))
            .map_err(CliError::file("write", path))
    }

    /// Gives the files that root has created to the data directory's owner.
    pub fn hand_over_files(&self) -> Result<(), CliError> {
        let root = &self.local.root;
        let owner = fs::metadata(root).map_err(CliError::file("read", root))?;
        for dir in [self.identity_dir(), self.node().data_dir.clone()] {
            // The service user could have replaced it with a link to somebody else's files.
            if !rustix::process::geteuid().is_root() || dir.is_symlink() || !dir.exists() {
                continue;
            }
            let files = fs::read_dir(&dir).map_err(CliError::file("read", &dir))?.flatten();
            let files =
                files.filter(|file| file.metadata().is_ok_and(|it| it.uid() != owner.uid()));
            for path in files.map(|file| file.path()).chain([dir]) {
                lchown(&path, Some(owner.uid()), Some(owner.gid()))
                    .map_err(CliError::file("write", &path))?;
            }
        }
        Ok(())
    }
}

/// Whether a node has run in this directory.
pub fn has_data(dir: &Path) -> bool {
    dir.join("state").exists() || dir.join("log").exists()
}

pub fn default_name() -> String {
    host_name().split('.').next().unwrap_or_default().to_owned()
}

fn new_config(
    args: &MachineArgs,
    root: &Path,
    peers: Option<&[String]>,
) -> Result<Config, CliError> {
    let name = args.name.clone().unwrap_or_else(default_name);
    if name == IDENTITY_DIR {
        return Err(SetupError::ReservedName { name }.into());
    }
    let detected =
        || Some(SocketAddr::new(peers.map_or_else(own_ip, ip_towards)?, NODE_PORT).to_string());
    let addr = args
        .addr
        .as_deref()
        .map(with_default_port)
        .or_else(detected)
        .ok_or(SetupError::NoAddress)?;
    let everywhere = if addr.starts_with('[') { "[::]:1337" } else { "0.0.0.0:1337" };
    let (data_dir, bind, zone) = (root.join(&name), args.bind.clone(), args.zone.clone());
    let node = NodeConfig { id: 1, name, addr, bind, data_dir, zone, listen: None };
    let (mut config, dir) =
        (Config { nodes: vec![node], ..Config::default() }, root.join(IDENTITY_DIR));
    config.router.listen = args.listen.clone().unwrap_or_else(|| everywhere.to_owned());
    config.router.tls_cert = Some(dir.join(HTTPS_CERT_FILE));
    config.router.tls_key = Some(dir.join(HTTPS_KEY_FILE));
    config.tls.identity_dir = Some(dir);
    config.validate()?;
    Ok(config)
}

pub fn with_default_port(addr: &str) -> String {
    match addr.trim_matches(['[', ']']).parse() {
        Ok(ip) => SocketAddr::new(ip, NODE_PORT).to_string(),
        Err(_) if addr.contains(':') => addr.to_owned(),
        Err(_) => format!("{addr}:{NODE_PORT}"),
    }
}

/// The address of this machine's host name, or else that of its first interface.
fn own_ip() -> Option<IpAddr> {
    let mut named = (host_name(), NODE_PORT).to_socket_addrs().into_iter().flatten();
    let is_usable = |it: &SocketAddr| {
        it.is_ipv4() && !it.ip().is_loopback() && is_this_machine(&it.to_string())
    };
    let first = || services::run("hostname -I").ok()?.split_whitespace().next()?.parse().ok();
    named.find(is_usable).map(|addr| addr.ip()).or_else(first)
}

fn ip_towards(peers: &[String]) -> Option<IpAddr> {
    peers.iter().filter_map(|peer| peer.to_socket_addrs().ok()).flatten().find_map(source_towards)
}

/// The settings that differ from their defaults.
fn to_toml(config: &Config) -> String {
    let mut text = "# This machine's settings; `man ranch.toml` lists all of them.\n".to_owned();
    let unnamed = ClusterConfig { name: String::new(), ..ClusterConfig::default() };
    for (header, values, defaults) in [
        ("[cluster]", json!(config.cluster), json!(unnamed)),
        ("[router]", json!(config.router), json!(RouterConfig::default())),
        ("[storage]", json!(config.storage), json!(Config::default().storage)),
        ("[placement]", json!(config.placement), json!(Config::default().placement)),
        ("[oauth]", json!(config.oauth), json!(Config::default().oauth)),
        ("[limits]", json!(config.limits), json!(Config::default().limits)),
        ("[embeddings]", json!(config.embeddings), json!(Config::default().embeddings)),
        ("[tls]", json!(config.tls), json!(Config::default().tls)),
        ("[[node]]", json!(config.nodes[0]), json!({"zone": ""})),
    ] {
        if values != defaults {
            let _ = writeln!(text, "\n{header}");
        }
        for (key, value) in values.as_object().into_iter().flatten() {
            if *value != defaults[key] {
                let _ = writeln!(text, "{key} = {}", inline(value));
            }
        }
    }
    text
}

/// JSON's strings, numbers and arrays are valid TOML, but its objects are not.
fn inline(value: &Value) -> String {
    let Some(table) = value.as_object() else { return value.to_string() };
    let pairs: Vec<_> = table.iter().map(|(key, it)| format!("{} = {it}", json!(key))).collect();
    format!("{{ {} }}", pairs.join(", "))
}
