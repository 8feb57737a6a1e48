//! Flows: the streams of requests that share a link, and their shares of its limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use ranch_proto::schema::{Request, read_request, request};
use ranch_proto::{Command, CommandKind};
use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum operations and bytes of text of a small command.
const SMALL_OPS_MAX: usize = 20;
const SMALL_BYTES_MAX: usize = 16 << 10;

/// A sequence of requests, or of their replies, that keeps its order on a link. A tenant is
/// identified by the hash of its id. Each tenant has several flows, so that its small requests
/// overtake its own bulk work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flow {
    /// The ranch's own messages about a group, including those of Raft.
    Internal(u32),
    /// Pieces of a backup of a group, and rows of tenants that move to it.
    Export(u32),
    /// Reads of one scroll, or of the usage.
    Lookup(u64),
    /// All other reads that do not wait.
    Pages(u64),
    /// Reads that wait for a change.
    Watch(u64),
    /// Commands with few operations and short texts.
    SmallCommand(u64),
    /// All other commands.
    BulkCommand(u64),
}

impl Flow {
    /// The flow of hellos, pings, and other frames that concern the link itself.
    pub const LINK: Self = Self::Internal(u32::MAX);

    /// The flow of a request and of its reply.
    #[must_use]
    pub fn of(request: &Request) -> Self {
        use read_request::Kind;

        match &request.body {
            Some(request::Body::Read(read)) => {
                let tenant = xxh3_64(read.tenant.as_bytes());
                match &read.kind {
                    Some(Kind::Get(_) | Kind::Usage(_)) => Self::Lookup(tenant),
                    Some(Kind::Changes(list)) if list.wait_ms > 0 => Self::Watch(tenant),
                    _ => Self::Pages(tenant),
                }
            }
            Some(request::Body::Command(command)) => {
                let flow = if is_small(command) { Self::SmallCommand } else { Self::BulkCommand };
                flow(xxh3_64(command.tenant.as_bytes()))
            }
            Some(request::Body::Export(_) | request::Body::MoveStep(_)) => {
                Self::Export(request.group)
            }
            Some(request::Body::Ping(_)) => Self::LINK,
            _ => Self::Internal(request.group),
        }
    }

    /// Whether these are reads or commands of a tenant. Only such flows have shares, and only their
    /// requests can be cancelled.
    #[must_use]
    pub fn is_tenant(self) -> bool {
        !matches!(self, Self::Internal(_) | Self::Export(_))
    }

    /// Whether a request or its reply may be large enough to delay the others on its link.
    pub(super) fn is_bulk(self) -> bool {
        matches!(self, Self::Export(_) | Self::Pages(_) | Self::BulkCommand(_))
    }
}

fn is_small(command: &Command) -> bool {
    match &command.kind {
        CommandKind::Stage(_) => false,
        CommandKind::AddParts(add) => add.parts.is_empty(),
        CommandKind::Ops(list) => {
            list.ops.len() <= SMALL_OPS_MAX
                && list.ops.iter().map(|op| op.text.len()).sum::<usize>() <= SMALL_BYTES_MAX
        }
        _ => true,
    }
}

/// A byte budget that flows share. A flow may grow while it holds less than a fraction of the free
/// bytes, so busy flows always leave room for another flow. Several links can share one budget.
#[derive(Debug)]
pub struct FlowShares {
    limit: usize,
    divisor: usize,
    /// Bytes that the flows of all links hold.
    total: Arc<AtomicUsize>,
    /// The part of `total` that the flows of this link hold.
    own: usize,
    /// Contains only flows that hold bytes.
    held: FxHashMap<Flow, usize>,
}

impl FlowShares {
    /// A flow that is alone gets `limit / (divisor + 1)` bytes.
    #[must_use]
    pub fn new(limit: usize, divisor: usize) -> Self {
        Self { limit, divisor, total: Arc::default(), own: 0, held: FxHashMap::default() }
    }

    /// The shares of another link in the same budget. Dropping them releases all their bytes.
    #[must_use]
    pub fn for_another_link(&self) -> Self {
        let (total, held) = (Arc::clone(&self.total), FxHashMap::default());
        Self { limit: self.limit, divisor: self.divisor, total, own: 0, held }
    }

    /// Bytes of the budget that no link holds.
    #[must_use]
    pub fn free_bytes(&self) -> usize {
        self.limit.saturating_sub(self.total.load(Relaxed))
    }

    /// Bytes that the flows of this link hold.
    pub(super) fn own_bytes(&self) -> usize {
        self.own
    }

    /// Whether a flow may add another item, of any size.
    #[must_use]
    pub fn has_room(&self, flow: Flow) -> bool {
        let held = self.held.get(&flow).copied().unwrap_or(0);
        held * self.divisor < self.free_bytes()
    }

    /// Counts bytes until they are released.
    pub fn hold(&mut self, flow: Flow, bytes: usize) {
        self.total.fetch_add(bytes, Relaxed);
        self.own += bytes;
        *self.held.entry(flow).or_default() += bytes;
    }

    /// Undoes [`FlowShares::hold`].
    pub fn release(&mut self, flow: Flow, bytes: usize) {
        self.total.fetch_sub(bytes, Relaxed);
        self.own -= bytes;
        if let Some(held) = self.held.get_mut(&flow) {
            *held -= bytes;
            if *held == 0 {
                self.held.remove(&flow);
            }
        }
    }
}

impl Drop for FlowShares {
    fn drop(&mut self) {
        self.total.fetch_sub(self.own, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::{AddParts, Part};

    use super::*;

    #[test]
    fn small_commands_do_not_wait_behind_the_parts_of_an_upload() {
        let add = AddParts { parts: vec![Part::default()], ..AddParts::default() };
        assert!(!is_small(&Command::request("t", CommandKind::AddParts(Box::new(add)))));
    }

    #[test]
    fn busy_flows_leave_room_for_another_one() {
        let mut shares = FlowShares::new(1_000, 1);
        let fill = |tenant| {
            let mut held = 0;
            while shares.has_room(Flow::Pages(tenant)) {
                shares.hold(Flow::Pages(tenant), 10);
                held += 10;
            }
            held
        };
        assert_eq!([1, 2, 3].map(fill), [500, 250, 130]);
        assert!(shares.has_room(Flow::Lookup(1)));
        shares.release(Flow::Pages(1), 500);
        assert!(shares.has_room(Flow::Pages(2)) && shares.held.len() == 2);
    }
}
