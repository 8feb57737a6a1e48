//! Finds the members whose addresses have changed, by exchanging address books with any member
//! at a known address. It needs neither links nor a majority, so nodes that wait take part.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use ranch_config::address_book::{ADDRESSES_FILE, AddressBook, Entry};
use ranch_config::members::Members;
use ranch_config::networks;
use ranch_net::link::{Located, locate};
use ranch_proto::NodeId;
use ranch_proto::schema::{LocateReply, LocateRequest, MovedNode};

use super::relocation::Relocation;
use crate::cluster::Cluster;
use crate::error::NodeError;
use crate::gossip::log_positions::LogPositions;
use crate::options::NodeOptions;
use crate::storage::identity::replace_file;

/// Time for which an address that a caller has named is tried and passed on.
const HINT_LIFETIME: Duration = Duration::from_secs(30);
/// Maximum number of such addresses.
const HINTS_MAX: usize = 256;

/// The handle for this node's address book. It is idle without `[tls] identity_dir`.
pub(crate) struct Locator {
    pub(super) cluster: Arc<Cluster>,
    log_positions: Arc<LogPositions>,
    dir: Option<PathBuf>,
    addr: String,
    relocation: Mutex<Relocation>,
    /// Links never use these, because a copy may be there.
    hints: Mutex<BTreeMap<String, Instant>>,
}

impl Locator {
    pub(crate) fn new(
        options: &NodeOptions,
        cluster: Arc<Cluster>,
        log_positions: Arc<LogPositions>,
    ) -> Self {
        let (config, book) = (&options.config, options.config.address_book());
        let has_moved = config.has_unconfirmed_address();
        let relocation = Relocation::new(options.node.clone(), book, has_moved, &networks::cards());
        Self {
            cluster,
            log_positions,
            dir: config.tls.identity_dir.clone(),
            addr: options.node.addr.clone(),
            relocation: Mutex::new(relocation),
            hints: Mutex::default(),
        }
    }

    /// Whether this node may be a copy, and so must not accept links.
    pub(crate) fn is_waiting(&self) -> bool {
        self.relocation.lock().is_waiting()
    }

    fn book(&self) -> AddressBook {
        self.relocation.lock().book.clone()
    }

    pub(crate) fn members(&self) -> Members {
        self.dir.as_deref().map_or_default(Members::read)
    }

    /// Takes a step, unless its book cannot be stored. Blocks only if the book changes.
    pub(super) fn update<T>(
        &self,
        step: impl FnOnce(&mut Relocation) -> T,
    ) -> Result<T, NodeError> {
        let mut current = self.relocation.lock();
        let mut next = current.clone();
        let (result, book) = (step(&mut next), &next.book);
        if let Some(dir) = self.dir.as_ref().filter(|_| *book != current.book) {
            replace_file(&dir.join(ADDRESSES_FILE), book.to_toml().as_bytes())?;
        }
        if !book.waiting.is_empty() && book.waiting != current.book.waiting {
            tracing::warn!("{}", book.waiting);
        }
        self.cluster.links.learn_moves(book);
        *current = next;
        Ok(result)
    }

    fn merge(&self, moved: &[MovedNode]) -> Result<(), NodeError> {
        self.update(|relocation| {
            for MovedNode { id, generation, addr, history } in moved.iter().cloned() {
                relocation.learn(Entry { id, generation, addr, history });
            }
        })
    }

    fn moved(&self) -> Vec<MovedNode> {
        let moved = self.book().entries.into_iter().filter(|entry| entry.generation > 0);
        let send =
            |Entry { id, generation, addr, history }| MovedNode { id, generation, addr, history };
        moved.map(send).collect()
    }

    fn hints(&self) -> Vec<String> {
        let mut hints = self.hints.lock();
        hints.retain(|_, named| named.elapsed() < HINT_LIFETIME);
        hints.keys().cloned().collect()
    }

    pub(crate) fn answer(
        &self,
        caller: NodeId,
        request: LocateRequest,
    ) -> Result<LocateReply, NodeError> {
        // Only the other members and the operator decide between a node and its copy.
        if caller != self.cluster.node {
            self.merge(&request.moved)?;
        } else if request.force {
            self.update(Relocation::force)?;
        }
        let hints = self.hints();
        let named = request.hints.into_iter().take(HINTS_MAX.saturating_sub(hints.len()));
        self.hints.lock().extend(named.map(|addr| (addr, Instant::now())));
        Ok(LocateReply {
            moved: self.moved(),
            hints,
            is_waiting: self.is_waiting(),
            is_copy: self.book().is_copy,
            hears_caller: self.cluster.is_connected(caller),
            known_log_end: self.log_positions.known(caller, request.incarnation),
        })
    }

    /// Exchanges books at all known addresses, and at those that the answers name.
    pub(super) async fn ask_all(&self, incarnation: u32) -> Result<Vec<Located>, NodeError> {
        let (book, options) = (self.book(), self.cluster.links.options());
        let mut addrs = self.hints();
        for member in self.members().current() {
            addrs.extend([member.addr.clone(), book.addr_of(member).to_owned()]);
            // All members may return to earlier addresses concurrently.
            addrs.extend_from_slice(book.history(member.id));
        }
        let hints = vec![self.addr.clone()];
        let request = LocateRequest { moved: self.moved(), hints, incarnation, force: false };
        let (mut asked, mut answers) = (BTreeSet::from([self.addr.clone()]), Vec::new());
        for _ in 0..2 {
            addrs.retain(|addr| asked.insert(addr.clone()));
            let ask = |addr| locate(addr, &options.security, options.node, request.clone());
            let calls: Vec<_> = std::mem::take(&mut addrs).into_iter().map(ask).collect();
            for answer in join_all(calls).await.into_iter().flatten() {
                if answer.probe.node != options.node {
                    self.merge(&answer.reply.moved)?;
                }
                addrs.extend(answer.reply.hints.iter().cloned());
                answers.push(answer);
            }
        }
        answers.retain(|answer| !answer.reply.is_copy);
        Ok(answers)
    }
}
