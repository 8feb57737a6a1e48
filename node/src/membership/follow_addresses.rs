//! Drives `relocation.rs`: before the node serves, and while it misses a member.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ranch_config::address_book::{AddressBook, Entry};
use ranch_config::networks::{self, Network};
use ranch_config::own_address::GUESS_FILE;
use ranch_proto::NodeId;

use super::locator::Locator;
use super::relocation::{Relocation, Round};
use crate::error::NodeError;
use crate::options::NodeOptions;
use crate::storage::identity::replace_file;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two searches for missing members.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// Pause between a waiting node's rounds.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns when this node may serve. `log_end` is the durable end of its log.
pub(crate) async fn settle(
    locator: &Locator,
    options: &NodeOptions,
    incarnation: u32,
    log_end: u64,
) -> Result<(), NodeError> {
    while locator.is_waiting() {
        if locator.update(Relocation::begin_round)? {
            let answers = locator.ask_all(incarnation).await?;
            for it in answers.iter().filter(|it| it.probe.removed) {
                locator.cluster.links.learn_address(NodeId(it.probe.node), &it.addr);
            }
            let (members, random) = (locator.members(), fastrand::u32(..));
            if locator.update(|it| it.after(&Round { answers, members, log_end, random }))? {
                continue;
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    // A full disk must not keep a node from starting.
    if let Err(error) = record_location(locator, options) {
        tracing::warn!("{error}");
    }
    Ok(())
}

/// Stores what the next start compares itself with.
fn record_location(locator: &Locator, options: &NodeOptions) -> Result<(), NodeError> {
    let (node, own) = (&options.node, options.config.own_address.as_ref());
    locator.update(|Relocation { book, .. }| {
        (book.is_moving, book.waiting) = (false, String::new());
        if own.is_some() {
            record_network(book, &node.addr);
            book.merge(Entry { id: node.id, addr: node.addr.clone(), ..Entry::default() });
        }
    })?;
    // An address from 0.6.0 is judged once, while the machine has its network.
    let Some(own) = own.filter(|own| !own.dir.join(GUESS_FILE).exists()) else { return Ok(()) };
    let guess = if own.is_guessed() { own.configured.as_str() } else { "" };
    replace_file(&own.dir.join(GUESS_FILE), guess.as_bytes())
}

fn record_network(book: &mut AddressBook, addr: &str) {
    let cards = networks::cards();
    if !cards.contains(&book.hardware) {
        book.hardware = cards.into_iter().min().unwrap_or_default();
    }
    let Ok(ip) = addr.parse().map(|addr: SocketAddr| addr.ip()) else { return };
    let own = Network::all().into_iter().filter(|it| it.contains(ip));
    if let Some(network) = own.min_by_key(|it| (it.ip != ip, it.prefix_len)) {
        (book.interface, book.prefix_len) = (network.interface, Some(network.prefix_len));
    }
}

/// Searches for missing members, and restarts this node if another machine has taken its place.
pub(crate) struct FollowAddresses {
    pub(crate) locator: Arc<Locator>,
    /// Causes one more search, because a member that has just returned may know of a move.
    pub(crate) missed_a_peer: bool,
}

impl Task for FollowAddresses {
    async fn run(&mut self) -> Outcome {
        let (locator, cluster) = (&self.locator, &self.locator.cluster);
        let misses_a_peer = cluster.peers().into_iter().any(|node| !cluster.is_connected(node));
        if std::mem::replace(&mut self.missed_a_peer, misses_a_peer) || misses_a_peer {
            locator.ask_all(0).await.map_err(|error| TaskError::Failed(error.to_string()))?;
        }
        if locator.is_waiting() { Err(TaskError::Fatal(NodeError::Superseded)) } else { Ok(()) }
    }
}
