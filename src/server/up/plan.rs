//! Determines which processes `ranch up` starts, and checks their configuration first.

use std::fs;
use std::net::{TcpListener, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ranch_cli::error::CliError;
use ranch_config::{Config, NodeConfig, host_and_port};
use ranch_connection::local::{
    ADMIN_KEY_FILE, DEMO_KEY_FILE, LocalConfig, ROUTER_URL_FILE, SINGLE_NODE_FILE,
};
use ranch_connection::options::LocalArgs;
use ranch_http_client::Trust;
use ranch_net::tls::Security;
use ranch_platform::atomic_file;
use ranch_proto::api_key::Secret;

use super::child::ChildSpec;
use super::control::ROUTER;
use super::welcome::DEMO;
use super::{UpArgs, UpError};
use crate::server::deploy::declared::Declared;
use crate::server::{memberships, new_keys, process, router, tls};

/// The file with the address of the running router, which is removed when this is dropped.
pub struct UrlFile {
    path: PathBuf,
}

impl Drop for UrlFile {
    fn drop(&mut self) {
        // If the file stays, commands only report that they cannot connect to its address.
        let _ = fs::remove_file(&self.path);
    }
}

/// Plan for the processes of this machine.
pub struct Plan {
    local: LocalConfig,
    /// Names of the nodes that run here, by id.
    nodes: Vec<String>,
    /// Whether all nodes of the ranch run here.
    pub runs_all_nodes: bool,
    /// Whether the only node and its router run in this process.
    pub is_single: bool,
    /// The file's backup schedules and webhook.
    pub declared: Declared,
    given_key: Option<Secret>,
    data_dir: Option<PathBuf>,
    listen_flag: bool,
}

impl Plan {
    /// Loads the configuration and determines the nodes of this machine.
    pub fn new(args: UpArgs) -> Result<Self, CliError> {
        let mut local = LocalConfig::load(&args.local)?;
        let listen_flag = args.listen.is_some();
        let configured = local.config.router.open_tenant.clone();
        let open_tenant = configured.or(args.open.then(|| DEMO.to_owned()));
        router::apply_flags(&mut local.config, args.listen, args.tenants, open_tenant)?;
        let listen = &local.config.router.listen;
        if host_and_port(listen).is_some_and(|(_, port)| port == 0) {
            return Err(UpError::OpenPort { listen: listen.clone() }.into());
        }
        if let Some(tenants) = &local.config.router.tenants {
            router::check_tenants(tenants)?;
        }
        let is_single = is_single(&local, args.nodes)?;
        if is_single {
            local.keep_first_node();
        }
        let here = local.nodes();
        if here.is_empty() {
            return Err(UpError::NoLocalNode.into());
        }
        let nodes: Vec<String> = here.iter().map(|node| node.name.clone()).collect();
        let runs_all_nodes = nodes.len() == local.config.nodes.len();
        let (given_key, data_dir) = (args.admin.admin_key, args.local.data_dir);
        let declared = local.config_file.as_ref().map(|file| Declared::of(&local.config, file));
        let declared = declared.transpose()?.unwrap_or_default();
        Ok(Self {
            local,
            nodes,
            runs_all_nodes,
            is_single,
            declared,
            given_key,
            data_dir,
            listen_flag,
        })
    }

    /// Directory with keys and logs.
    pub fn root(&self) -> &Path {
        &self.local.root
    }

    /// Path of the admin key, which may not exist yet.
    pub fn admin_key_file(&self) -> PathBuf {
        self.root().join(ADMIN_KEY_FILE)
    }

    /// Path of the demo tenant's key, which may not exist yet.
    pub fn demo_key_file(&self) -> PathBuf {
        self.root().join(DEMO_KEY_FILE)
    }

    /// Whether the admin key was given as an option, so that there is no file.
    pub fn key_was_given(&self) -> bool {
        self.given_key.is_some()
    }

    /// Address at which a client on this machine reaches the router.
    pub fn url(&self) -> String {
        self.local.configured_url()
    }

    /// The configuration of this machine.
    pub fn local(&self) -> &LocalConfig {
        &self.local
    }

    /// Tenant of requests without a key.
    pub fn open_tenant(&self) -> Option<&str> {
        self.local.config.router.open_tenant.as_deref()
    }

    /// The router's certificate for HTTPS.
    pub fn https_cert(&self) -> Option<&Path> {
        self.local.https_cert()
    }

    /// Tells other commands the address of the router while it runs.
    pub fn publish_url(&self) -> Result<UrlFile, CliError> {
        let path = self.root().join(ROUTER_URL_FILE);
        let text = format!("{}\n{}\n", self.url(), std::process::id());
        fs::write(&path, text).map_err(CliError::file("write", &path))?;
        Ok(UrlFile { path })
    }

    /// How to verify the router at [`Self::url`]: by pinning its certificate, which may be issued
    /// for another host name.
    pub fn trust(&self) -> Trust {
        self.https_cert().map_or(Trust::System, |cert| Trust::Pinned(cert.to_owned()))
    }

    /// Checks the certificates of all processes, which would otherwise find errors only after the
    /// start.
    pub fn check_certificates(&self) -> Result<(), CliError> {
        let config = &self.local.config;
        for node in self.local.nodes() {
            tls::load(config, Some(node))?;
        }
        tls::load(config, None)?;
        Ok(tls::for_router(config, &Security::Plain).map(drop)?)
    }

    /// Refuses to wait for nodes that all lack their data.
    pub fn check_volumes(&self) -> Result<(), CliError> {
        let mut advice = Vec::new();
        for node in self.local.nodes() {
            let record = memberships::of_node(&self.local, node, true)?;
            advice.push(record.misses_data().then_some(record.advice));
        }
        match advice.into_iter().collect::<Option<Vec<_>>>().and_then(|mut all| all.pop()) {
            Some(advice) if self.runs_all_nodes => {
                Err(process::ServerError::NoData { advice }.into())
            }
            _ => Ok(()),
        }
    }

    /// Describes the processes.
    pub fn describe(&self) -> String {
        let place = if self.is_single { " in one process" } else { "" };
        format!("{} and a router{place}", self.nodes.join(", "))
    }

    /// The log of the process with this name.
    pub fn log_of(&self, name: &str) -> PathBuf {
        self.root().join(format!("{name}.log"))
    }

    /// The configuration, and its first node with the router embedded.
    pub fn embedded_node(&self) -> Result<(Config, NodeConfig), UpError> {
        let config = self.local.config.clone();
        let node = config.nodes.first().ok_or(UpError::NoLocalNode)?.clone();
        let listen = Some(config.router.listen.clone());
        Ok((config, NodeConfig { listen, ..node }))
    }

    /// Checks that all addresses are free, which processes would otherwise find out only after the
    /// start.
    pub fn check_ports(&self) -> Result<(), CliError> {
        let router = (self.local.config.router.listen.as_str(), self.listen_key().to_owned());
        let nodes = self.local.nodes();
        let nodes = nodes.iter().flat_map(|node| {
            let addr = (node.bind_addr(), format!("[[node]] {} addr", node.name));
            let listen = node.listen.as_deref();
            let listen = listen.map(|addr| (addr, format!("[[node]] {} listen", node.name)));
            std::iter::once(addr).chain(listen)
        });
        for (addr, key) in std::iter::once(router).chain(nodes) {
            let free = addr.to_socket_addrs().and_then(|mut all| all.try_for_each(is_free));
            free.map_err(|source| process::listen_error(addr, &key, source))?;
        }
        Ok(())
    }

    /// Creates the directories, and records for the next start whether there is a single node.
    pub fn prepare(&self) -> Result<(), CliError> {
        let nodes = self.local.nodes();
        let dirs = nodes.iter().map(|node| node.data_dir.as_path());
        for dir in std::iter::once(self.root()).chain(dirs) {
            atomic_file::create_private_dir(dir).map_err(CliError::file("create", dir))?;
        }
        let marker = self.root().join(SINGLE_NODE_FILE);
        let recorded = match (self.is_single, marker.exists()) {
            (true, false) => atomic_file::write(&marker, b"", atomic_file::PRIVATE),
            (false, true) => fs::remove_file(&marker),
            _ => Ok(()),
        };
        recorded.map_err(CliError::file("change", &marker))
    }

    /// The admin key: the given one, or that of this machine, which is created at the first start.
    pub fn admin_key(&self) -> Result<Secret, CliError> {
        match &self.given_key {
            Some(key) => Ok(key.clone()),
            None => new_keys::read_or_create(&self.admin_key_file()),
        }
    }

    /// Opens the listening socket of the router, which stays open when the router is replaced.
    pub fn listen(&self) -> Result<Arc<TcpListener>, CliError> {
        let addr = &self.local.config.router.listen;
        let listener = TcpListener::bind(addr);
        let listener =
            listener.map_err(|source| process::listen_error(addr, self.listen_key(), source))?;
        Ok(Arc::new(listener))
    }

    fn listen_key(&self) -> &'static str {
        if self.listen_flag { "--listen" } else { "[router] listen" }
    }

    /// The processes to start: the nodes by id, then the router.
    pub fn children(
        &self,
        admin_key: &Secret,
        listener: Arc<TcpListener>,
    ) -> Result<Vec<ChildSpec>, CliError> {
        let program = std::env::current_exe()
            .map_err(CliError::file("find the program", Path::new("ranch")))?;
        // The nodes share the processors. More threads would only wake each other.
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = processors.div_ceil(self.nodes.len().max(1));
        let spec = |name: &str, mut args: Vec<String>, key: Option<&Secret>| {
            args.extend(self.local_args());
            args.push("--follow-parent".to_owned());
            ChildSpec {
                name: name.to_owned(),
                program: program.clone(),
                args,
                threads,
                processes: self.nodes.len() + 1,
                admin_key: key.cloned(),
                log: self.log_of(name),
                listener: None,
            }
        };
        let node = |name: &String| {
            spec(name, vec!["node".to_owned(), "--name".to_owned(), name.clone()], Some(admin_key))
        };
        let mut router = vec!["router".to_owned(), "--inherit".to_owned()];
        router.extend(["--listen".to_owned(), self.local.config.router.listen.clone()]);
        if let Some(tenants) = &self.local.config.router.tenants {
            router.extend(["--tenants".to_owned(), tenants.to_string_lossy().into_owned()]);
        }
        if let Some(tenant) = self.open_tenant() {
            router.extend(["--open-tenant".to_owned(), tenant.to_owned()]);
        }
        let nodes = self.nodes.iter().map(node);
        // Sending a change to many watchers can use all processors.
        let router = ChildSpec {
            threads: processors,
            listener: Some(listener),
            ..spec(ROUTER, router, None)
        };
        Ok(nodes.chain(std::iter::once(router)).collect())
    }

    /// Where the configuration and the data are.
    pub fn locations(&self) -> LocalArgs {
        LocalArgs { config: self.local.config_file.clone(), data_dir: self.data_dir.clone() }
    }

    /// Flags with which a child loads the same configuration.
    pub fn local_args(&self) -> Vec<String> {
        let pair = |flag: &str, path: &Path| [flag.to_owned(), path.to_string_lossy().into_owned()];
        let config = self.local.config_file.iter().flat_map(|file| pair("--config", file));
        let data_dir = self.data_dir.iter().flat_map(|dir| pair("--data-dir", dir));
        config.chain(data_dir).collect()
    }
}

/// Decides whether only the first node runs. `wanted` is the value of `--nodes`.
fn is_single(local: &LocalConfig, wanted: Option<usize>) -> Result<bool, UpError> {
    let (here, configured) = (local.nodes(), local.config.nodes.len());
    let is_single = wanted.map_or_else(|| local.is_single_node(), |wanted| wanted == 1);
    if let Some(wanted) = wanted.filter(|wanted| ![1, here.len()].contains(wanted)) {
        return Err(UpError::NodeCount { wanted, configured: here.len() });
    }
    if !is_single {
        return Ok(false);
    }
    let has_data = |node: &NodeConfig| {
        fs::read_dir(&node.data_dir).is_ok_and(|mut entries| entries.next().is_some())
    };
    // Alone, the first node would wait for the others forever.
    if here.len() < configured || here.iter().skip(1).any(|node| has_data(node)) {
        return Err(UpError::SeveralNodes { root: local.root.clone() });
    }
    Ok(true)
}

fn is_free(addr: std::net::SocketAddr) -> std::io::Result<()> {
    TcpListener::bind(addr).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ranch_connection::options::AdminKeyArg;

    fn plan(dir: &Path, key: Option<&str>) -> Plan {
        let config = Path::new(env!("CARGO_MANIFEST_DIR")).join("ranch.toml");
        Plan::new(UpArgs {
            listen: Some("127.0.0.1:18080".to_owned()),
            tenants: Some("t.json".into()),
            open: true,
            nodes: None,
            admin: AdminKeyArg { admin_key: key.map(Secret::new) },
            local: LocalArgs { config: Some(config), data_dir: Some(dir.to_owned()) },
        })
        .unwrap()
    }

    #[test]
    fn children_get_their_arguments_and_keys() {
        let dir = tempfile::tempdir().unwrap();
        let plan = plan(dir.path(), None);
        plan.prepare().unwrap();
        let key = plan.admin_key().unwrap();
        assert_eq!(plan.admin_key().unwrap(), key);
        let listener = Arc::new(TcpListener::bind("127.0.0.1:0").unwrap());
        let children = plan.children(&key, listener).unwrap();
        let names: Vec<_> = children.iter().map(|child| child.name.as_str()).collect();
        assert_eq!(names, ["node1", "node2", "node3", "router"]);
        assert!(children[0].args.starts_with(&["node".into(), "--name".into(), "node1".into()]));
        assert!(children[0].args.contains(&dir.path().display().to_string()));
        assert_eq!(children[0].admin_key, Some(key));
        assert_eq!(children[0].log, dir.path().join("node1.log"));
        assert_eq!(children[3].admin_key, None);
        assert!(children.iter().all(|child| child.processes == 4));
        assert!(children[3].args.contains(&"127.0.0.1:18080".to_owned()));
        assert!(children[3].args.contains(&"t.json".to_owned()));
        let open = ["--open-tenant".to_owned(), "demo".to_owned()];
        assert!(children[3].args.windows(2).any(|pair| pair == open));
        assert!(children.iter().all(|child| child.args.contains(&"--follow-parent".to_owned())));
    }

    #[test]
    fn a_given_key_is_not_stored() {
        let dir = tempfile::tempdir().unwrap();
        let plan = plan(dir.path(), Some("pmb-v1-0123456789abcdef"));
        plan.prepare().unwrap();
        assert_eq!(plan.admin_key().unwrap().expose(), "pmb-v1-0123456789abcdef");
        assert!(!plan.admin_key_file().exists());
    }

    #[test]
    fn a_port_in_use_is_found_before_anything_starts() {
        let dir = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut plan = plan(dir.path(), None);
        plan.local.config.router.listen = taken.local_addr().unwrap().to_string();
        let error = plan.check_ports().unwrap_err().to_string();
        assert!(error.contains("in use") && error.contains("--listen"), "{error}");
    }
}
