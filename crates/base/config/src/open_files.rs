//! How a server divides its limit of open files.
//!
//! Everything that clients can make a process open has a maximum, and these maxima fit into the
//! limit together with a reserve for the log and the links. A node that cannot open a file of its
//! log or its database must stop, so no load may exhaust the limit.

use crate::Config;

/// Sockets of a router beyond its maximum of connections: for administrators, health checks, and
/// clients that get a 503.
pub const EXTRA_SOCKETS: u64 = 64;

/// Reserve of each process, for standard streams, the runtime, listeners and certificates.
const PROCESS_RESERVE: u64 = 32;
/// Reserve of a node, for its log, snapshots, compactions, TLS handshakes, and the links of routers
/// and of nodes that have joined.
const NODE_RESERVE: u64 = 200;
/// Reserve of a router, for temporary files, documents of OAuth clients, and links to nodes that
/// have joined.
const ROUTER_RESERVE: u64 = 48;
/// Reserve for the connections to and from each node of the configuration.
const PEER_RESERVE: u64 = 6;

/// Files that the state database keeps open if the limit is high enough.
const TABLES: u64 = 512;
/// Files of search indexes for each MiB of `search_index_mb`.
const INDEX_FILES_PER_MB: u64 = 4;
/// Files of search indexes without that setting.
const INDEX_FILES: u64 = 1_024;
/// Concurrent requests of searches to the model for embeddings.
const MODEL_REQUESTS: u64 = 256;
/// No maximum is lowered below this number, however low the limit is.
const LOWEST: u64 = 16;

/// What a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Node,
    NodeWithRouter,
    Router,
}

impl Role {
    pub fn of_node(has_router: bool) -> Self {
        if has_router { Self::NodeWithRouter } else { Self::Node }
    }
}

/// The maxima of a process. Those that its role does not need are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileBudget {
    /// Files that the state database keeps open.
    pub tables: u64,
    /// Files of search indexes.
    pub index_files: u64,
    /// Concurrent requests of searches to the model for embeddings.
    pub model_requests: u64,
    /// Connections of tenants to the router.
    pub connections: u64,
    /// All other files and sockets.
    reserve: u64,
}

impl FileBudget {
    /// The budget of a process without a limit.
    pub fn wanted(config: &Config, role: Role) -> Self {
        let reserve = PROCESS_RESERVE + PEER_RESERVE * config.nodes.len() as u64;
        let mut budget = Self { reserve, ..Self::default() };
        if role != Role::Router {
            budget.tables = TABLES;
            budget.index_files =
                config.storage.search_index_mb.map_or(INDEX_FILES, |mb| mb * INDEX_FILES_PER_MB);
            budget.model_requests = config.embeddings.url.as_ref().map_or(0, |_| MODEL_REQUESTS);
            budget.reserve += NODE_RESERVE;
        }
        if role != Role::Node {
            budget.connections = config.limits.max_connections.into();
            budget.reserve += ROUTER_RESERVE + EXTRA_SOCKETS;
        }
        budget
    }

    /// The budget within the current limit of this process.
    pub fn of_this_process(config: &Config, role: Role) -> Self {
        Self::wanted(config, role).within(soft_limit())
    }

    /// Lowers the maxima so that the total fits into `limit`, if that is possible. Connections may
    /// take two thirds of what the reserve leaves: too few of them reject clients, whereas too few
    /// of the other files only make a node slower.
    #[must_use]
    pub fn within(self, limit: u64) -> Self {
        let available = limit.saturating_sub(self.reserve);
        let wanted_by_node = self.tables + self.index_files + self.model_requests;
        let of_node = wanted_by_node.min(available - self.connections.min(available / 3 * 2));
        let lower = |wanted: u64, to: u64| to.max(LOWEST).min(wanted);
        let part = |wanted: u64| lower(wanted, wanted * of_node / wanted_by_node.max(1));
        let (tables, index_files) = (part(self.tables), part(self.index_files));
        let model_requests = part(self.model_requests);
        let rest = available.saturating_sub(tables + index_files + model_requests);
        let connections = lower(self.connections, rest);
        Self { tables, index_files, model_requests, connections, reserve: self.reserve }
    }

    /// The most files that the process opens.
    pub fn total(self) -> u64 {
        self.reserve + self.tables + self.index_files + self.model_requests + self.connections
    }
}

/// The current limit of open files of this process.
pub fn soft_limit() -> u64 {
    #[cfg(unix)]
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        return limit;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROLES: [Role; 3] = [Role::Node, Role::NodeWithRouter, Role::Router];

    #[test]
    fn a_sufficient_limit_lowers_nothing() {
        for role in ROLES {
            let wanted = FileBudget::wanted(&Config::default(), role);
            assert_eq!(wanted.within(wanted.total()), wanted, "{role:?}");
            assert_eq!(wanted.within(u64::MAX), wanted, "{role:?}");
        }
    }

    #[test]
    fn the_total_fits_into_every_usable_limit() {
        let mut config = Config::default();
        config.embeddings.url = Some("http://127.0.0.1:11434/v1".to_owned());
        for role in ROLES {
            let wanted = FileBudget::wanted(&config, role);
            for limit in 512..wanted.total() {
                let total = wanted.within(limit).total();
                assert!((limit - 3..=limit).contains(&total), "{role:?}: {total} of {limit}");
            }
        }
    }

    #[test]
    fn the_usual_limit_leaves_the_documented_connections() {
        let connections = |role| FileBudget::wanted(&Config::default(), role).within(1_024);
        assert_eq!(ROLES.map(|role| connections(role).connections), [0, 440, 862]);
    }
}
