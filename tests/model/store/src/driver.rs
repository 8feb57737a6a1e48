//! The driver of the store: a router and `MemoryShards` on the thread of the caller, which
//! therefore has the lowered limits.

use std::net::SocketAddr;
use std::sync::Arc;

use ranch_chaos::Client;
use ranch_memory_shards::{self as shards, MemoryShards, State, Trigger};
use ranch_model::{Driver, Environment, Fault, Features, Limits, Request, Response, Setup};
use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::Role;
use ranch_router::Options;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

const ADMIN_KEY: &str = "the-admin-key-of-the-model";
/// A file system in memory, where an fsync takes no time.
const MEMORY_DIR: &str = "/dev/shm";

pub struct StoreDriver {
    environment: Environment,
    shards: Arc<MemoryShards>,
    addr: SocketAddr,
    client: Client,
    router: JoinHandle<()>,
}

pub fn environment() -> Environment {
    Environment {
        admin_key: ADMIN_KEY.to_owned(),
        features: Features::all(),
        lowers_limits: true,
        has_faults: false,
        wait_max_ms: u64::MAX,
        margin_ms: 300,
        lateness_ms: 150,
        propagation_ms: 0,
    }
}

impl StoreDriver {
    pub async fn start(setup: &Setup) -> Self {
        lower(setup.limits);
        let defaults = Options::default();
        let scroll_max_bytes = setup.limits.scroll_bytes.unwrap_or(defaults.scroll_max_bytes);
        let mut state = State::new(memory_dir());
        state.scroll_max_bytes = scroll_max_bytes;
        let shards = MemoryShards::new(state);
        shards.add_key(ADMIN_KEY, "", Role::Admin);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let options = Options { scroll_max_bytes, file_max_bytes: scroll_max_bytes, ..defaults };
        let served = Arc::clone(&shards);
        let router = tokio::spawn(async move {
            let (control, never) = (ranch_control::start, std::future::pending());
            ranch_router::serve(listener, served, options, control, never).await.unwrap();
        });
        Self { environment: environment(), shards, addr, client: Client::new(addr, None), router }
    }

    pub fn wrong_counts(&self) -> Vec<String> {
        self.shards.state.lock().wrong_counts()
    }

    pub async fn openapi_description(&self) -> serde_json::Value {
        let mut admin = Client::new(self.addr, Some(ADMIN_KEY));
        serde_json::from_slice(&admin.get("/api/v2/openapi.json").await.unwrap().body).unwrap()
    }
}

pub(crate) fn memory_dir() -> TempDir {
    tempfile::tempdir_in(MEMORY_DIR).or_else(|_| tempfile::tempdir()).unwrap()
}

fn lower(limits: Limits) {
    let all = [
        (Limit::HistoryBytes, limits.history_bytes),
        (Limit::Deletions, limits.deletions),
        (Limit::StepScrolls, limits.atomic_scrolls),
        (Limit::PartBytes, limits.part_bytes),
        (Limit::UploadIdleMs, limits.upload_idle_ms),
        (Limit::PageChanges, limits.page_changes),
        (Limit::PageBytes, limits.page_bytes),
        (Limit::ReadSlice, limits.read_slice),
        (Limit::CommandBytes, limits.command_bytes),
        (Limit::StepWork, limits.step_work),
    ];
    let lowered: Vec<_> =
        all.into_iter().filter_map(|(limit, value)| Some((limit, value?))).collect();
    lower_on_this_thread(lowered.leak());
}

impl Driver for StoreDriver {
    fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Each request takes a millisecond.
    async fn send(&mut self, request: &Request) -> Result<Response, String> {
        self.shards.state.lock().advance_clock(1);
        let response = self.client.send_for_model(request).await;
        match self.shards.state.lock().excess {
            Some((cost, count)) => Err(format!("an entry is too costly: {cost:?} is {count}")),
            None => response,
        }
    }

    fn now_ms(&self) -> u64 {
        self.shards.state.lock().now_ms()
    }

    async fn pause(&mut self, ms: u64) {
        self.shards.state.lock().advance_clock(ms);
        self.shards.expire();
    }

    fn inject(&mut self, fault: Option<Fault>) {
        self.shards.script.lock().clear();
        let (spared, fault) = match fault {
            Some(Fault::LoseReply(spared)) => (spared, shards::Fault::LostAnswer),
            Some(Fault::Restart(spared)) => (spared, shards::Fault::Restart),
            None => return,
        };
        self.shards.fail_at(Trigger::Command, &vec![shards::Fault::None; spared as usize]);
        self.shards.fail_at(Trigger::Command, &[fault]);
    }
}

impl Drop for StoreDriver {
    fn drop(&mut self) {
        self.router.abort();
        self.shards.state.lock().close();
    }
}
