//! The fixture of all tests: a router on a free port, shards in memory, tenants with keys, and a
//! client.

pub mod client;

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use ranch_memory_shards::State;
use ranch_proto::Shards;
use ranch_proto::schema::record::Entity;
use ranch_proto::schema::{Profile, Role, TenantRecord};
use ranch_router::{Options, serve};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub use client::{Client, send, succeed};
pub use ranch_memory_shards::{Fault, MemoryShards, Trigger};

/// Deadline for a condition that a test waits for. It detects hangs and says nothing about speed.
pub const LIMIT: Duration = Duration::from_mins(1);
/// A timeout that no test reaches, so that only the tested event can end a wait.
pub const NEVER: Duration = Duration::from_hours(1);

/// Key of tenant `will`, profile sq.
pub const WILL: &str = "pmb-v1-0000000000000000000000000000000000000001";
/// Key of tenant `ann`, profile memory.
pub const ANN: &str = "pmb-v1-0000000000000000000000000000000000000002";
/// Read-only key of tenant `will`.
pub const READER: &str = "pmb-v1-0000000000000000000000000000000000000003";
/// Key of tenant `tiny`, whose quota is 200 bytes.
pub const TINY: &str = "pmb-v1-0000000000000000000000000000000000000004";
/// Key of tenant `gone`, which is disabled.
pub const GONE: &str = "pmb-v1-0000000000000000000000000000000000000005";
/// An administrator's key.
pub const ADMIN: &str = "pmb-v1-00000000000000000000000000000000000000ff";

/// Shards with the tenants and keys above. Times are derived from revisions, so that responses are
/// always the same. Pages are short, so that every listing takes several.
pub fn new_shards() -> Arc<MemoryShards> {
    let mut state = State::new(tempfile::tempdir().unwrap());
    (state.has_revision_times, state.has_short_pages) = (true, true);
    let shards = MemoryShards::new(state);
    for (id, shard, profile, quota_bytes) in [
        ("will", 1, Profile::Sq, None),
        ("ann", 2, Profile::Memory, None),
        ("tiny", 1, Profile::Sq, Some(200)),
        ("gone", 1, Profile::Sq, None),
    ] {
        shards.put(Entity::Tenant(TenantRecord {
            id: id.into(),
            shard,
            profile: profile.into(),
            quota_bytes,
            enabled: id != "gone",
            ..Default::default()
        }));
    }
    shards.add_key(WILL, "will", Role::ReadWrite);
    shards.add_key(ANN, "ann", Role::ReadWrite);
    shards.add_key(READER, "will", Role::ReadOnly);
    shards.add_key(TINY, "tiny", Role::ReadWrite);
    shards.add_key(GONE, "gone", Role::ReadWrite);
    shards.add_key(ADMIN, "", Role::Admin);
    shards
}

/// An operation of the `OpenAPI` description.
pub struct Described {
    pub method: Method,
    /// With `will` for each argument.
    pub path: String,
    /// The names of its parameters.
    pub parameters: Vec<String>,
}

/// A running router.
pub struct Router {
    pub shards: Arc<MemoryShards>,
    pub addr: std::net::SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Router {
    /// A router with default options but short deadlines.
    pub async fn start() -> Self {
        Self::with(Self::options()).await
    }

    /// As [`Self::start`], with a client that has this key.
    pub async fn with_client(key: &str) -> (Self, Client) {
        let router = Self::start().await;
        let client = router.client(key);
        (router, client)
    }

    pub fn options() -> Options {
        Options { request_deadline: Duration::from_secs(3), ..Options::default() }
    }

    pub async fn with(options: Options) -> Self {
        Self::over(new_shards(), options).await
    }

    pub async fn over(shards: Arc<MemoryShards>, options: Options) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let served = Arc::clone(&shards);
        let task = tokio::spawn(async move {
            let stopped = async {
                let _ = stopped.await;
            };
            serve(listener, served, options, ranch_control::start, stopped).await.unwrap();
        });
        Self { shards, addr, stop: Some(stop), task }
    }

    /// Records a backup. The tenants are older than 36 hours, so its lack is a problem.
    pub async fn backed_up(self) -> Self {
        let report = r#"POST admin/backup/result {"stored":true}"#;
        assert_eq!(send(&self.client(ADMIN), report).await.status, 204);
        self
    }

    /// A client with a key, or without one if it is empty.
    pub fn client(&self, key: &str) -> Client {
        Client::new(self.addr, key)
    }

    /// All operations of the API. A unit test ensures that the description has every route.
    pub async fn operations(&self) -> Vec<Described> {
        let description = succeed(&self.client(WILL), "GET openapi.json").await.json();
        let mut all = Vec::new();
        for (template, operations) in description["paths"].as_object().unwrap() {
            let segments =
                template.split('/').map(|it| if it.starts_with('{') { "will" } else { it });
            let path = segments.collect::<Vec<_>>().join("/");
            for (method, operation) in operations.as_object().unwrap() {
                let parameters = operation["parameters"].as_array().into_iter().flatten();
                all.push(Described {
                    method: method.to_uppercase().parse().unwrap(),
                    path: path.clone(),
                    parameters: parameters.map(|it| it["name"].as_str().unwrap().into()).collect(),
                });
            }
        }
        all
    }

    /// Changes settings of a tenant as the administrator.
    pub async fn patch_tenant(&self, id: &str, settings: serde_json::Value) -> client::Reply {
        let path = format!("/api/v2/admin/tenants/{id}");
        self.client(ADMIN).send(Method::PATCH, &path, settings.to_string()).await
    }

    /// Sets the cluster version in the directory.
    pub fn set_version(&self, version: u32) {
        self.shards.directory().write().cluster.as_mut().unwrap().version = version;
    }

    /// Lets the router learn the leader of `will`'s shard, so that each request is one call.
    pub async fn learn_leaders(&self) {
        // First attempts rotate over the nodes, so one of these requests is redirected, and the
        // router learns the leader.
        for _ in 0..3 {
            self.client(WILL).get("/api/v2/status").await;
        }
        self.shards.take_calls();
    }

    /// Asks the router to stop and waits until it has.
    pub async fn stop(mut self) {
        self.ask_to_stop();
        self.task.await.unwrap();
    }

    pub fn ask_to_stop(&mut self) {
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(());
        }
    }
}
