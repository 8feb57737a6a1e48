//! A cluster that follows a tenants file: in memory, or one node and a router of a real binary.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use prost::Message as _;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Client, Layout, Ranch};
use ranch_memory_shards::{MemoryShards, State};
use ranch_model::{Request, Response};
use ranch_proto::Shards as _;
use ranch_proto::api_key::KeyHash;
use ranch_proto::backup::{decode_records, digest};
use ranch_proto::schema::revocation::Cause;
use ranch_proto::schema::{
    ClusterRecord, KeyRecord, RestoreTenant, RestoredFrom, Revocation, Role, TenantRecord,
    record::Entity,
};
use ranch_router::Options;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::driver::memory_dir;

const NO_SCROLLS: &str =
    r#"{"scrolls":0,"storage_bytes":0,"phexts":0,"revision":0,"last_write_ms":0}"#;

pub struct Cluster {
    client: Client,
    servers: Servers,
    /// Has the tenants file and the backups.
    dir: TempDir,
    /// Number of clusters before this one.
    rebuilds: u8,
}

enum Servers {
    Memory(Memory),
    Real(Box<Ranch>),
}

struct Memory {
    shards: Arc<MemoryShards>,
    /// Dropping the sender stops the router.
    router: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// The name of a real backup. In memory, the records of tenants and keys, without any scrolls.
#[derive(Clone)]
pub struct Backup(Vec<u8>);

impl Cluster {
    pub async fn start(binary: Option<&Path>, is_file_writable: bool) -> Self {
        let dir = memory_dir();
        if !is_file_writable {
            // Permissions would not stop root. This blocks the router's temporary file.
            fs::create_dir(dir.path().join(".tenants.json.ranch-new")).unwrap();
        }
        let (servers, addr) = Servers::start(binary, 0).await;
        let mut cluster = Self { client: Client::new(addr, None), servers, dir, rebuilds: 0 };
        cluster.save_file(r#"{"tenants":[]}"#);
        cluster.follow_file().await;
        cluster
    }

    pub fn is_real(&self) -> bool {
        matches!(self.servers, Servers::Real(_))
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("tenants.json")
    }

    pub fn read_file(&self) -> Value {
        serde_json::from_slice(&fs::read(self.file()).unwrap()).unwrap()
    }

    pub fn save_file(&self, text: &str) {
        let new = self.dir.path().join("new.json");
        fs::write(&new, text).and_then(|()| fs::rename(&new, self.file())).unwrap();
    }

    /// Restarts the router with the tenants file.
    pub async fn follow_file(&mut self) {
        let file = self.file();
        let addr = match &mut self.servers {
            Servers::Memory(memory) => memory.serve(Some(file)).await,
            Servers::Real(ranch) => {
                ranch.router().kill().unwrap();
                ranch.router().set_env("RANCH_ROUTER_TENANTS", file.to_str());
                ranch.router().start().unwrap();
                ranch.wait_ready().await.unwrap();
                ranch.addr()
            }
        };
        self.client = Client::new(addr, None);
    }

    /// `target` is relative to `/api/v2/`. Without a key, the operator sends the request.
    pub async fn send(
        &mut self,
        key: Option<&str>,
        method: &'static str,
        target: &str,
        body: Vec<u8>,
    ) -> Response {
        let authorization = format!("Bearer {}", key.unwrap_or(ADMIN_KEY));
        let headers = vec![("authorization", authorization), ("accept", "application/json".into())];
        let request =
            Request { method, target: format!("/api/v2/{target}"), headers, body, route: "" };
        self.client.send_for_model(&request).await.unwrap()
    }

    pub async fn back_up(&mut self) -> Result<Backup, String> {
        if self.is_real() {
            let summary: Value = serde_json::from_str(&self.run("backup", &[])?).unwrap();
            return Ok(Backup(summary["name"].as_str().unwrap().into()));
        }
        Ok(Backup(self.send(None, "GET", "admin/backup/records", Vec::new()).await.body))
    }

    /// Replaces the cluster by an empty one, which does not follow the file yet.
    pub async fn replace(&mut self) {
        let binary = match &mut self.servers {
            Servers::Real(ranch) => {
                ranch.router().kill().unwrap();
                Some(ranch.binary().to_owned())
            }
            Servers::Memory(memory) => {
                memory.stop().await;
                None
            }
        };
        self.rebuilds += 1;
        let (servers, addr) = Servers::start(binary.as_deref(), self.rebuilds).await;
        (self.servers, self.client) = (servers, Client::new(addr, None));
    }

    /// Restores one tenant, or all.
    pub async fn restore(&mut self, backup: &Backup, only: Option<&str>) -> Result<(), String> {
        if self.is_real() {
            let name = String::from_utf8_lossy(&backup.0);
            let mut options = vec!["--backup", &*name];
            options.extend(only.into_iter().flat_map(|id| ["--tenant", id]));
            return self.run("restore", &options).map(drop);
        }
        for request in restore_requests(backup, only) {
            let mut posts = vec![("admin/restore/tenants".to_owned(), request.encode_to_vec())];
            if let Some(TenantRecord { id, .. }) = &request.tenant {
                posts.push((format!("admin/restore/tenants/{id}/finish"), NO_SCROLLS.into()));
            }
            for (target, body) in posts {
                let response = self.send(None, "POST", &target, body).await;
                if response.status >= 300 {
                    return Err(response.text());
                }
            }
        }
        Ok(())
    }

    /// Runs a command for the backups' directory, and returns its output.
    fn run(&self, command: &str, options: &[&str]) -> Result<String, String> {
        let Servers::Real(ranch) = &self.servers else { unreachable!() };
        let output = Command::new(ranch.binary())
            .args([command, "backups", "--json", "--url", &ranch.url(), "--admin-key", ADMIN_KEY])
            .args(options)
            .env_clear()
            .env("HOME", self.dir.path())
            .current_dir(self.dir.path())
            .output()
            .unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

/// Imitates `ranch restore` for a repository without later backups.
fn restore_requests(backup: &Backup, only: Option<&str>) -> Vec<RestoreTenant> {
    let (mut tenants, mut keys, mut ended_keys) = (Vec::new(), Vec::new(), Vec::new());
    let mut salts = Vec::new();
    for record in decode_records(backup.0.clone().into()).unwrap() {
        match record.entity {
            Some(Entity::Cluster(it)) => salts = [vec![it.key_salt], it.other_salts].concat(),
            Some(Entity::Tenant(it)) if only.is_none_or(|id| id == it.id) => tenants.push(it),
            Some(Entity::Key(it) | Entity::Grant(it)) => keys.push(it),
            Some(Entity::WithdrawnKey(it)) => ended_keys.push(it),
            _ => {}
        }
    }
    let unrestored = keys.iter().filter(|key| tenants.iter().all(|it| it.id != key.tenant));
    ended_keys.extend(unrestored.map(|key| Revocation {
        id: key.hash.clone(),
        cause: Cause::Revoked.into(),
        ..<_>::default()
    }));
    let mut requests = Vec::new();
    for tenant in tenants {
        let own = keys.iter().filter(|key| key.tenant == tenant.id).cloned();
        let (child_keys, keys) = own.partition(|key| key.parent.is_some());
        let backup = digest(&backup.0).to_vec().into();
        let restored = Some(RestoredFrom { backup, enabled: tenant.enabled, complete: false });
        let (tenant, salts) = (Some(TenantRecord { restored, ..tenant }), salts.clone());
        requests.push(RestoreTenant { tenant, keys, salts, child_keys, ..<_>::default() });
    }
    if only.is_none() && !ended_keys.is_empty() {
        requests.push(RestoreTenant { salts, ended_keys, ..<_>::default() });
    }
    requests
}

impl Servers {
    /// Each `number` has another salt for its keys, as real clusters do.
    async fn start(binary: Option<&Path>, number: u8) -> (Self, SocketAddr) {
        if let Some(binary) = binary {
            let layout = Layout { nodes: 1, shards: 1, replicas: 1, ..Layout::default() };
            let ranch = Ranch::launch(binary, &layout).await.unwrap();
            let addr = ranch.addr();
            return (Self::Real(Box::new(ranch)), addr);
        }
        let (shards, salt) = (MemoryShards::new(State::new(memory_dir())), [number; 32]);
        let cluster = shards.directory().read().cluster.clone().unwrap();
        let (key_salt, cluster_id) = (salt.to_vec().into(), vec![number; 16].into());
        shards.put(Entity::Cluster(ClusterRecord { key_salt, cluster_id, ..cluster }));
        shards.put(Entity::Key(KeyRecord {
            hash: KeyHash::of(&salt, ADMIN_KEY).0.to_vec().into(),
            key_id: "k-admin".to_owned(),
            role: Role::Admin.into(),
            ..<_>::default()
        }));
        let mut memory = Memory { shards, router: None };
        let addr = memory.serve(None).await;
        (Self::Memory(memory), addr)
    }
}

impl Memory {
    async fn serve(&mut self, tenants_file: Option<PathBuf>) -> SocketAddr {
        self.stop().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, shards) = (listener.local_addr().unwrap(), Arc::clone(&self.shards));
        let options = Options { tenants_file, ..Options::default() };
        let (sender, dropped) = oneshot::channel::<()>();
        let task = tokio::spawn(async move {
            let stopped = async { dropped.await.unwrap_or_default() };
            let control = ranch_control::start;
            ranch_router::serve(listener, shards, options, control, stopped).await.unwrap();
        });
        self.router = Some((sender, task));
        addr
    }

    async fn stop(&mut self) {
        if let Some((sender, task)) = self.router.take() {
            drop(sender);
            task.await.unwrap();
        }
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        if let Some((_, task)) = &self.router {
            task.abort();
        }
        self.shards.state.lock().close();
    }
}
