//! The sections of `ranch.toml`. The macro `section!` defines each key once, with its meaning, type
//! and default.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

macro_rules! section {
    ($(#[$about:meta])* $name:ident {
        $($(#[$doc:meta])* $key:ident: $type:ty = $default:expr,)+
    }) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            $($(#[$doc])* pub $key: $type,)+
        }

        impl $name {
            /// The keys of this section, in the order of `ranch.toml`.
            pub const KEYS: &[&str] = &[$(stringify!($key)),+];
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default,)+ }
            }
        }
    };
}

section! {
    /// `[cluster]`: settings that all machines must share. `name`, `shards` and `replicas`
    /// apply only to the first start of the cluster, and the others to each start.
    ClusterConfig {
        /// Name of the cluster. Nodes of clusters with different names refuse each other.
        name: String = "ranch".to_owned(),
        /// Number of shards, the Raft groups that store tenants: 1 to 1024. By default, a new
        /// cluster gets 1 to 4 for each node, depending on its cores, and at least 3, and it adds
        /// more as it grows. Setting this fixes the number. After the first start, use
        /// `ranch cluster set --shards`.
        shards: Option<u32> = None,
        /// Number of replicas of each shard: 1, 3, 5 or 7. If there are fewer nodes, each node has
        /// one replica. After the first start, use `ranch cluster set --replicas`.
        replicas: u32 = 3,
        /// Interval between the heartbeats of a leader, in milliseconds. Shards without new writes
        /// have fewer.
        heartbeat_ms: u64 = 100,
        /// Minimum time without a heartbeat after which a follower stands for election, in
        /// milliseconds. At least twice `heartbeat_ms`.
        election_min_ms: u64 = 300,
        /// Maximum of this election timeout, in milliseconds. Each follower chooses a random time
        /// in between.
        election_max_ms: u64 = 600,
        /// Whether an upgrade keeps the cluster version until `ranch upgrade --finish`, instead of
        /// for a day. Until it rises, nodes can return to the previous release.
        hold_version: bool = false,
    }
}

section! {
    /// `[storage]`: disks and caches of a node.
    StorageConfig {
        /// Maximum time between flushes of applied state to disk, in milliseconds. It does not
        /// affect durability, because a write is acknowledged when the log is on disk.
        flush_interval_ms: u64 = 10_000,
        /// Size of the log written since the last flush that triggers the next one, in MiB.
        flush_log_mb: u64 = 256,
        /// Fixed number of log entries that each group keeps for an absent replica. By default, a
        /// group keeps what the replica lacks while that is cheaper than a snapshot and fits on the
        /// disk.
        log_keep_entries: Option<u64> = None,
        /// Log that each group may keep for a lagging or absent replica, even if a snapshot would
        /// be cheaper, in MiB. Up to an eighth of it stays if no replica lags.
        log_keep_mb: u64 = 64,
        /// Size of a node's caches for scrolls and for blocks read from disk, in MiB. By default,
        /// it grows with the node's memory limit, from 32 to 1024.
        block_cache_mb: Option<u64> = None,
        /// Size of a node's memory for writes that are not flushed yet, in MiB. By default 32, and
        /// up to 96 under sustained load, depending on the node's memory limit.
        write_buffer_mb: Option<u64> = None,
        /// Maximum memory of a node's search indexes, in MiB; 0 disables them. Their temporary
        /// files take up to 16 times as much disk space. By default, a quarter of the node's
        /// memory limit if it can spare that, from 48 to 1024.
        search_index_mb: Option<u64> = None,
        /// Maximum write rate of a node's flushes and compactions, in MiB per second. Raise it if a
        /// node receives more than 10 MiB of small writes per second for a long time.
        compaction_rate_mb_s: u64 = 128,
        /// Maximum rate at which a node sends snapshots, in MiB per second. Snapshots that only
        /// balance the cluster are slower while the CPUs are busy.
        snapshot_rate_mb_s: u64 = 32,
        /// Free disk space below which a node rejects writes with 507, in MiB. On a small disk, the
        /// reserve is at most a tenth of its size.
        disk_reserve_mb: u64 = 512,
        /// Minimum interval at which a shard's leader compares its replicas, in seconds. It grows
        /// with the data, so that a node reads for a tenth of the time at most. An unchanged shard
        /// waits at least a day. 0 disables the comparison; `ranch verify-state` still works.
        verify_interval_s: u64 = 3_600,
        /// Maximum rate at which a node reads rows for this comparison, in MiB per second.
        verify_rate_mb_s: u64 = 32,
        /// Time within which the bytes of a purged tenant are erased from a node's files, in
        /// seconds. The node begins to erase them after half of this time.
        erase_within_s: u64 = 3_600,
    }
}

section! {
    /// `[placement]`: moving replicas between machines.
    PlacementConfig {
        /// Maximum number of replicas that move at the same time.
        moves_at_once: u32 = 2,
        /// Time after which an unreachable node's replicas and vote move to other nodes, in
        /// seconds. 0 turns this off. `ranch cluster set --replace-dead-after 30m` overrides it.
        replace_dead_after_s: u64 = 600,
        /// Average shard size above which the cluster adds shards, in MiB, unless their number is
        /// fixed.
        shard_target_mb: u64 = 20_480,
    }
}

section! {
    /// `[router]`: the HTTP server.
    RouterConfig {
        /// Address of the stand-alone router, `host:port`.
        listen: String = "127.0.0.1:1337".to_owned(),
        /// Certificate chain for HTTPS (PEM), also for embedded routers. Without it, routers issue
        /// their own certificate if the cluster uses machine keys, a listener is not on loopback,
        /// and `allow_plaintext` is off. Otherwise they serve plain HTTP.
        tls_cert: Option<PathBuf> = None,
        /// Private key of `tls_cert` (PEM).
        tls_key: Option<PathBuf> = None,
        /// Further host names and IP addresses for a certificate that the router issues itself.
        tls_names: Vec<String> = Vec::new(),
        /// Tenants file (JSON or TOML) to follow.
        tenants: Option<PathBuf> = None,
        /// Tenant of requests without a key, which must come from this machine. A proxy on this
        /// machine would open the tenant to its clients. If unset, every request needs a key.
        open_tenant: Option<String> = None,
        /// Origins that browsers may call from; `*` allows all.
        cors_origins: Vec<String> = vec!["*".to_owned()],
        /// Whether to log each request, without keys and texts.
        log_requests: bool = true,
    }
}

section! {
    /// `[oauth]`: sign-in for clients of the Model Context Protocol.
    OauthConfig {
        /// Public address of the routers, without a path. OAuth is off without it.
        url: Option<String> = None,
        /// Whether clients may register themselves.
        registration: bool = true,
        /// Hosts from which routers fetch the metadata documents of clients.
        client_hosts: Vec<String> = Vec::new(),
        /// Predefined clients: the redirect URIs of each client id.
        clients: BTreeMap<String, Vec<String>> = BTreeMap::new(),
    }
}

section! {
    /// `[limits]`: limits on clients.
    LimitsConfig {
        /// Maximum memory of each node and router, in MiB; at least 256. With 0, the limit is that
        /// of the process's control group, which the processes of `ranch up` share equally, or else
        /// a quarter of the machine's memory. A router then uses at most 512 MiB.
        memory_mb: u64 = 0,
        /// Maximum size of a text, and of a file that is sent in one request, in bytes; at most
        /// 64 MiB. Larger ones are refused with 413.
        scroll_max_bytes: u64 = 64 << 20,
        /// Maximum size of a file, in bytes; at most 2 GiB. Larger ones are refused with 413.
        file_max_bytes: u64 = 1 << 30,
        /// Maximum size of a phext text that `get` returns, in bytes. Larger ones are refused with
        /// 413.
        export_max_bytes: u64 = 1 << 30,
        /// Time after which a request ends with 503, including retries during elections, in
        /// milliseconds.
        request_deadline_ms: u64 = 10_000,
        /// Maximum number of client connections of a router; at most 8 per MiB of its memory limit.
        max_connections: u32 = 4_096,
        /// Timeout for receiving the head of a request, in milliseconds. The router then returns
        /// 408.
        head_timeout_ms: u64 = 10_000,
        /// Timeout for receiving further bytes of a body, in milliseconds. The router then returns
        /// 408.
        body_timeout_ms: u64 = 30_000,
        /// Maximum number of small writes waiting at one shard. Further writes wait in the routers.
        max_queue: u32 = 4_096,
        /// Maximum number of tenants with metrics of their own. The largest tenants have them; the
        /// others share one series.
        metrics_max_tenants: u32 = 1_000,
    }
}

section! {
    /// `[embeddings]`: the model with which nodes search by meaning.
    EmbeddingsConfig {
        /// Address of an endpoint that is compatible with the `/v1/embeddings` of `OpenAI`.
        url: Option<String> = None,
        /// Name of the model. After a change, all passages are embedded again.
        model: Option<String> = None,
        /// File with the key that the endpoint requires.
        key_file: Option<PathBuf> = None,
        /// Text that the model expects before a query.
        query_prefix: String = String::new(),
        /// Text that the model expects before a passage. After a change, all passages are embedded
        /// again.
        passage_prefix: String = String::new(),
        /// Maximum tokens of a text that the model accepts. Longer passages are sent in pieces.
        tokens_max: u32 = 256,
        /// Maximum number of texts in a request.
        batch_size: u32 = 32,
        /// Timeout of a request for passages, in milliseconds.
        batch_timeout_ms: u64 = 60_000,
        /// Maximum number of vectors of a tenant.
        passages_max: u64 = 1_000_000,
    }
}

section! {
    /// `[tls]`: encryption between processes.
    TlsConfig {
        /// Directory of the certificates that `ranch certs` creates. With it, nodes and routers use
        /// TLS and authenticate each other.
        dir: Option<PathBuf> = None,
        /// Directory with this machine's key and the member list. With it, nodes and routers use
        /// TLS without a CA. It is the default for nodes beyond loopback.
        identity_dir: Option<PathBuf> = None,
        /// Whether to do without TLS where no certificate or key is configured.
        allow_plaintext: bool = false,
    }
}

section! {
    /// `[log]`: logging to standard error.
    LogConfig {
        /// Minimum level to log: `error`, `warn`, `info` or `debug`.
        level: LogLevel = LogLevel::Info,
        /// Format of the lines: `text`, or `json` for one object on each line.
        format: LogFormat = LogFormat::Text,
    }
}

/// `[log] level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Failures that stop a process or make it unable to serve.
    Error,
    /// Problems that an operator should look at.
    Warn,
    /// Starts, stops, elections and other changes.
    Info,
    /// Details for debugging, and where each request has waited.
    Debug,
}

impl LogLevel {
    /// The level as `ranch.toml` and `tracing` spell it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
        }
    }
}

/// `[log] format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// `[[node]]`: one node of the ranch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// Id of the node, from 1. Never reuse the id of a removed node.
    pub id: u32,
    /// Name of the node, as in `ranch node --name`.
    pub name: String,
    /// Address at which other nodes and routers reach the node, `host:port`.
    pub addr: String,
    /// Address on which the node listens for other nodes and routers, `host:port`. By default, it
    /// listens on `addr`.
    #[serde(default)]
    pub bind: Option<String>,
    /// Data directory, relative to the working directory of the process.
    pub data_dir: PathBuf,
    /// Failure zone. The replicas of a shard are placed in different zones if possible. If nodes
    /// share a host other than loopback, the default is the host in `addr`.
    #[serde(default)]
    pub zone: String,
    /// Address of a router embedded in this node, `host:port`.
    #[serde(default)]
    pub listen: Option<String>,
}

impl NodeConfig {
    /// The keys of a `[[node]]`, in the order of `ranch.toml`.
    pub const KEYS: &[&str] = &["id", "name", "addr", "bind", "data_dir", "zone", "listen"];

    /// Node `id` of the default ranch, whose nodes all run on this machine.
    pub fn local(id: u32) -> Self {
        Self {
            id,
            name: format!("node{id}"),
            addr: format!("127.0.0.1:{}", 7_100 + id),
            bind: None,
            data_dir: format!("data/node{id}").into(),
            zone: String::new(),
            listen: None,
        }
    }

    /// Address on which the node listens for other nodes and routers.
    pub fn bind_addr(&self) -> &str {
        self.bind.as_deref().unwrap_or(&self.addr)
    }
}

section! {
    /// `[[backup]]`: a backup schedule, which `ranch deploy` and `ranch up` store in the cluster.
    /// If the file has any, they end all other schedules. Files are relative to `ranch.toml`.
    BackupConfig {
        /// The repository: an absolute directory on the machines, or `s3://BUCKET/PREFIX`.
        to: String = String::new(),
        /// Interval between two backups, such as `1m`, `1h` or `1d`.
        every: String = String::new(),
        /// Number of newest backups to keep. Without any `keep` setting, a schedule keeps its
        /// retention. A new one keeps the newest 60 backups, 24 hourly, 30 daily and 12 monthly.
        keep: Option<NonZeroU32> = None,
        /// Number of hours whose last backup is kept.
        keep_hourly: Option<NonZeroU32> = None,
        /// Number of days (UTC) whose last backup is kept.
        keep_daily: Option<NonZeroU32> = None,
        /// Number of months whose last backup is kept.
        keep_monthly: Option<NonZeroU32> = None,
        /// Whether no backup is ever removed.
        keep_all: bool = false,
        /// Maximum read rate in MiB per second, or 0 for none. By default 32.
        rate_mb_s: Option<u32> = None,
        /// File with the encryption key, from `ranch backup --new-key`.
        encryption_key_file: Option<PathBuf> = None,
        /// For object storage: a file with lines such as `AWS_ACCESS_KEY_ID=…`, which replace the
        /// `AWS_…` variables.
        credentials_file: Option<PathBuf> = None,
    }
}

section! {
    /// `[notify]`: the webhook, which `ranch deploy` and `ranch up` store in the cluster. Files are
    /// relative to `ranch.toml`.
    NotifyConfig {
        /// File with the URL to send problems to.
        webhook_file: PathBuf = PathBuf::new(),
        /// Message format: `json`, `ntfy` or `slack`. By default, the URL decides.
        format: Option<String> = None,
        /// Time for which a problem must last before it is sent. By default `5m`.
        hold: Option<String> = None,
        /// Whether all warnings are sent, not only urgent ones such as a nearly full disk.
        warnings: bool = false,
        /// File with a URL to request every 15 s while the cluster works.
        heartbeat_file: Option<PathBuf> = None,
    }
}
