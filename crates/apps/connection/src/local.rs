//! The configuration of this machine, its data directory, and the configured nodes that run here.

use std::fs;
use std::net::{ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

use ranch_config::{Config, NodeConfig, host_and_port};
use ranch_proto::api_key::Secret;

use crate::ConnectionError;
use crate::access::is_listening;
use crate::key_file;
use crate::options::LocalArgs;
use crate::ownership;

/// File in the data directory with the admin key.
pub const ADMIN_KEY_FILE: &str = "admin.key";
/// File in the data directory with the join secret.
pub const JOIN_SECRET_FILE: &str = "join.secret";
/// File in the data directory with the address of the router that `ranch up` runs, and the process
/// id of that `ranch up`.
pub const ROUTER_URL_FILE: &str = "router.url";
/// File in the data directory with the key of the demo tenant.
pub const DEMO_KEY_FILE: &str = "demo.key";
/// Name of the demo key's file while `ranch up` creates the demo tenant. The router is not ready
/// while it exists. The name differs from `demo.key.new`, which versions up to 0.2.0 may leave
/// behind.
pub const NEW_DEMO_KEY_FILE: &str = "demo.key.pending";
/// File in the data directory that says that `ranch up --nodes 1` runs only the first node.
pub const SINGLE_NODE_FILE: &str = "single-node";
/// Configuration files that are tried in this order if none is given.
const CONFIG_FILES: [&str; 2] = ["ranch.toml", "/etc/ranch/ranch.toml"];

/// The effective configuration of this machine.
#[derive(Clone, Debug)]
pub struct LocalConfig {
    /// The validated configuration, in which `--data-dir` has been applied.
    pub config: Config,
    /// The file it was loaded from; `None` for the built-in defaults.
    pub config_file: Option<PathBuf>,
    /// Directory with keys, logs of processes and, usually, the nodes' directories.
    pub root: PathBuf,
    /// Whether it is that of a `ranch up` in a parent of the working directory.
    pub is_of_parent: bool,
}

impl LocalConfig {
    /// Finds and reads the configuration.
    pub fn load(args: &LocalArgs) -> Result<Self, ConnectionError> {
        let found = || CONFIG_FILES.map(PathBuf::from).into_iter().find(|file| file.exists());
        let config_file = args.config.clone().or_else(found);
        let mut config = Config::load(config_file.as_deref())?;
        if let Some(dir) = &args.data_dir {
            for node in &mut config.nodes {
                node.data_dir = dir.join(&node.name);
            }
        }
        let root = args.data_dir.clone().unwrap_or_else(|| default_root(&config));
        config.place_keys(&root);
        Ok(Self { config, config_file, root, is_of_parent: false })
    }

    /// As [`Self::load`], for a client. In a directory without a ranch, it finds the nearest
    /// `ranch up` that runs above it.
    pub fn find(args: &LocalArgs) -> Result<Self, ConnectionError> {
        let here = Self::load(args)?;
        let has_ranch = Path::new(CONFIG_FILES[0]).exists() || here.running_url().is_some();
        // Servers need Linux.
        if args.is_given() || has_ranch || here.demo_key().is_some() || !cfg!(target_os = "linux") {
            return Ok(here);
        }
        let dir = std::env::current_dir().unwrap_or_default();
        Ok(dir.ancestors().skip(1).find_map(Self::running_in).unwrap_or(here))
    }

    /// The configuration of a `ranch up` that this user runs in `dir`. Files of another user do
    /// not count: one who can write to `/tmp` could otherwise receive the keys and texts of all
    /// commands that run below it.
    fn running_in(dir: &Path) -> Option<Self> {
        let config_file = Some(dir.join(CONFIG_FILES[0])).filter(|file| file.exists());
        if !ownership::is_own(dir) || !config_file.as_deref().is_none_or(ownership::is_own) {
            return None;
        }
        let mut config = Config::load(config_file.as_deref()).ok()?;
        let Config { nodes, router, tls, embeddings, .. } = &mut config;
        let optional = [&mut router.tls_cert, &mut router.tls_key, &mut router.tenants];
        let optional = optional.into_iter().chain([
            &mut tls.dir,
            &mut tls.identity_dir,
            &mut embeddings.key_file,
        ]);
        for path in nodes.iter_mut().map(|node| &mut node.data_dir).chain(optional.flatten()) {
            *path = dir.join(&*path);
        }
        let root = default_root(&config);
        config.place_keys(&root);
        let is_own = ownership::is_own(&root) && ownership::is_own(&root.join(ROUTER_URL_FILE));
        let found = Self { config, config_file, root, is_of_parent: true };
        (is_own && found.running_url().is_some()).then_some(found)
    }

    /// Address at which a client on this machine reaches the router: that of a running `ranch up`,
    /// which may have been started with `--listen`, an embedded one, or the configured one.
    pub fn router_url(&self) -> String {
        self.running_url().or_else(|| self.embedded_url()).unwrap_or_else(|| self.configured_url())
    }

    /// Address of the router in one of this machine's nodes, if no separate router is running.
    fn embedded_url(&self) -> Option<String> {
        let mut embedded = self.config.nodes.iter().filter_map(|node| {
            let listen = node.listen.as_deref().filter(|_| is_this_machine(&node.addr))?;
            Some(self.url_of(listen))
        });
        embedded.find(|url| is_listening(url)).filter(|_| !is_listening(&self.configured_url()))
    }

    /// Address of the router of a running `ranch up`.
    fn running_url(&self) -> Option<String> {
        let file = fs::read_to_string(self.root.join(ROUTER_URL_FILE)).ok()?;
        let mut words = file.split_whitespace();
        let url = words.next()?;
        words.next().is_none_or(is_running).then(|| url.to_owned())
    }

    /// Address at which a client on this machine reaches the configured router.
    pub fn configured_url(&self) -> String {
        self.url_of(&self.config.router.listen)
    }

    fn url_of(&self, listen: &str) -> String {
        let (host, port) = host_and_port(listen).unwrap_or(("127.0.0.1", 1337));
        let scheme = if self.https_cert().is_some() { "https" } else { "http" };
        match host {
            "0.0.0.0" => format!("{scheme}://127.0.0.1:{port}"),
            "::" => format!("{scheme}://[::1]:{port}"),
            _ => format!("{scheme}://{listen}"),
        }
    }

    /// The router's certificate for HTTPS.
    pub fn https_cert(&self) -> Option<&Path> {
        self.config.router.tls_cert.as_deref()
    }

    /// Key of the demo tenant, if this user can read it.
    pub fn demo_key(&self) -> Option<Secret> {
        key_file::read(&self.root.join(DEMO_KEY_FILE)).ok().flatten()
    }

    /// Nodes with an address of this machine, by id.
    pub fn nodes(&self) -> Vec<&NodeConfig> {
        let mut nodes: Vec<_> =
            self.config.nodes.iter().filter(|node| is_this_machine(&node.addr)).collect();
        nodes.sort_by_key(|node| node.id);
        nodes
    }

    /// Whether `ranch up --nodes 1` has started this ranch. Once the configuration lists another
    /// machine, all its nodes count again.
    pub fn is_single_node(&self) -> bool {
        self.root.join(SINGLE_NODE_FILE).exists() && self.nodes().len() == self.config.nodes.len()
    }

    /// Removes all nodes but the one with the lowest id, which is the one that creates a ranch.
    pub fn keep_first_node(&mut self) {
        self.config.nodes.sort_by_key(|node| node.id);
        self.config.nodes.truncate(1);
    }
}

/// Default directory for keys, beside the data of this machine's node.
fn default_root(config: &Config) -> PathBuf {
    let nodes = &config.nodes;
    let here = nodes.iter().find(|node| is_this_machine(&node.addr));
    // In a container, the name in the node's address may not resolve yet.
    let here = here.or_else(|| nodes.iter().find(|node| node.data_dir.is_dir())).or(nodes.first());
    here.map_or_else(|| ".".into(), |node| root_of(&node.data_dir, ownership::is_volume))
}

/// The parent of a node's directory, or the directory itself if it is a volume. Keys that already
/// exist take precedence.
fn root_of(data_dir: &Path, is_volume: impl Fn(&Path) -> bool) -> PathBuf {
    let parent = data_dir.parent().filter(|dir| !dir.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    let has_keys =
        |dir: &Path| [ADMIN_KEY_FILE, DEMO_KEY_FILE].iter().any(|f| dir.join(f).exists());
    let is_inside = !has_keys(parent) && (has_keys(data_dir) || is_volume(data_dir));
    PathBuf::from(if is_inside { data_dir } else { parent })
}

/// Whether a process is running. The URL file of a killed process is stale: another program may use
/// its port now.
fn is_running(process: &str) -> bool {
    let processes = Path::new("/proc");
    !processes.join("self").exists() || processes.join(process).exists()
}

/// Whether a URL without a path has an address of this machine.
pub(crate) fn is_url_of_this_machine(url: &str) -> bool {
    is_this_machine(url.split_once("://").map_or(url, |(_, addr)| addr))
}

/// Whether `host:port` is an address of this machine, that is, whether it can be bound.
pub fn is_this_machine(addr: &str) -> bool {
    let Ok(mut addrs) = addr.to_socket_addrs() else { return false };
    addrs.any(|addr| UdpSocket::bind((addr.ip(), 0)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(data_dir: Option<&str>, config: &Path) -> LocalArgs {
        LocalArgs { config: Some(config.to_owned()), data_dir: data_dir.map(PathBuf::from) }
    }

    fn shipped() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(CONFIG_FILES[0])
    }

    #[test]
    fn all_nodes_of_the_shipped_configuration_are_local() {
        let local = LocalConfig::load(&args(None, &shipped())).unwrap();
        assert_eq!(local.root, Path::new("data"));
        let nodes = local.nodes();
        assert_eq!(nodes.iter().map(|node| node.id).collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn a_data_directory_contains_those_of_all_nodes() {
        let local = LocalConfig::load(&args(Some("/d"), &shipped())).unwrap();
        assert_eq!(local.root, Path::new("/d"));
        assert_eq!(local.config.nodes[2].data_dir, Path::new("/d/node3"));
    }

    #[test]
    fn keys_are_stored_in_a_volume_unless_its_parent_has_some() {
        let dir = tempfile::tempdir().unwrap();
        let (parent, data) = (dir.path(), &dir.path().join("node1"));
        fs::create_dir(data).unwrap();
        assert_eq!(root_of(data, ownership::is_volume), parent);
        assert_eq!(&root_of(data, |_| true), data);
        fs::write(data.join(ADMIN_KEY_FILE), "pmb-v1-00\n").unwrap();
        assert_eq!(&root_of(data, |_| false), data);
        fs::write(parent.join(ADMIN_KEY_FILE), "pmb-v1-00\n").unwrap();
        assert_eq!(root_of(data, |_| true), parent);
        assert!(ownership::is_volume(Path::new("/proc")));
    }

    #[test]
    fn finds_the_router_and_the_demo_key() {
        let dir = tempfile::tempdir().unwrap();
        let mut local = LocalConfig::load(&args(dir.path().to_str(), &shipped())).unwrap();
        assert_eq!(local.router_url(), "http://127.0.0.1:1337");
        local.config.router.listen = "0.0.0.0:8443".to_owned();
        local.config.router.tls_cert = Some("router.crt".into());
        assert_eq!(local.router_url(), "https://127.0.0.1:8443");
        let running = format!("http://127.0.0.1:8080\n{}\n", std::process::id());
        fs::write(dir.path().join(ROUTER_URL_FILE), running).unwrap();
        assert_eq!(local.router_url(), "http://127.0.0.1:8080");
        // No process has an id that large.
        fs::write(dir.path().join(ROUTER_URL_FILE), "http://127.0.0.1:8080\n99999999\n").unwrap();
        assert_eq!(local.router_url(), "https://127.0.0.1:8443");
        assert_eq!(local.demo_key(), None);
        fs::write(dir.path().join(DEMO_KEY_FILE), "pmb-v1-00\n").unwrap();
        assert_eq!(local.demo_key().unwrap().expose(), "pmb-v1-00");
    }

    #[test]
    fn an_embedded_router_is_used_unless_a_separate_one_is_running() {
        let dir = tempfile::tempdir().unwrap();
        let mut local = LocalConfig::load(&args(dir.path().to_str(), &shipped())).unwrap();
        let ports = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [embedded, separate] = ports.each_ref().map(|it| it.local_addr().unwrap());
        local.config.nodes[1].listen = Some(embedded.to_string());
        local.config.router.listen = separate.to_string();
        assert_eq!(local.router_url(), format!("http://{separate}"));
        // Nothing can listen on this port.
        local.config.router.listen = "127.0.0.1:0".to_owned();
        assert_eq!(local.router_url(), format!("http://{embedded}"));
    }

    #[test]
    fn detects_addresses_of_other_machines() {
        assert!(is_this_machine("127.0.0.1:7101"));
        // Reserved for documentation (RFC 5737), so no machine has it.
        assert!(!is_this_machine("192.0.2.1:7101"));
        assert!(is_url_of_this_machine("http://127.0.0.1:1337"));
        assert!(!is_url_of_this_machine("https://192.0.2.1:1337"));
    }
}
