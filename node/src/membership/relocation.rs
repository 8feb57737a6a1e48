//! Decides whether a node at a new address or on new hardware has moved, or is a copy of its disk.
//!
//! Invariant: such a node opens no replica and accepts no link before the members have agreed. It
//! first asks them for signs of an original. It then takes a new generation, and waits until they
//! have stored it, and so refuse links with any earlier machine. See docs/decisions/088.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ranch_config::address_book::Entry;
use ranch_config::members::Members;
use ranch_config::networks::{self, Network};
use ranch_config::own_address::{GUESS_FILE, OwnAddress};
use ranch_net::link::Located;
use ranch_proto::NodeId;

use super::locator::Locator;
use crate::error::NodeError;
use crate::options::NodeOptions;
use crate::storage::identity::replace_file;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two checks of the own address, and between two searches for missing members.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// Pause between a waiting node's rounds.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How many other members must answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Consent {
    Nobody,
    One,
    /// A member that is left out could form a majority with the original.
    All,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Agreed,
    Wait(String),
    Copy,
}

/// Returns when this node may serve. `log_end` is the durable end of its log.
pub(crate) async fn settle(
    locator: &Locator,
    options: &NodeOptions,
    incarnation: u32,
    log_end: u64,
) -> Result<(), NodeError> {
    let (id, name, own) =
        (options.node.id, &options.node.name, options.config.own_address.as_ref());
    let (has_moved, mut has_claimed) = (options.config.has_unconfirmed_address(), false);
    while locator.is_waiting() {
        check_address(own, &locator.addr)?;
        let (book, is_forced) = (locator.book(), locator.is_forced.load(SeqCst));
        let consent = if is_forced || !has_moved {
            Consent::Nobody
        } else if !book.hardware.is_empty() && book.hardware == networks::hardware() {
            Consent::One
        } else {
            Consent::All
        };
        let mut verdict = Verdict::Copy;
        if is_forced || !book.is_copy {
            let answers = locator.ask_all(incarnation).await?;
            if let Some(it) = answers.iter().find(|it| it.probe.removed) {
                // The members refuse its links, and `removed_node.rs` stops it.
                locator.cluster.links.learn_address(NodeId(it.probe.node), &it.addr);
                break;
            }
            verdict = match judge(id, log_end, consent, locator.members(), &answers) {
                _ if locator.book().is_copy && (has_claimed || !is_forced) => Verdict::Copy,
                // The other machine stops when it learns of the claim, so this one must not.
                Verdict::Copy if has_claimed => Verdict::Wait(TWIN_IS_ALIVE.to_owned()),
                verdict => verdict,
            };
        }
        let waiting = match &verdict {
            Verdict::Agreed if has_claimed || !(has_moved || is_forced) => break,
            Verdict::Agreed => {
                claim(locator, own)?;
                has_claimed = true;
                continue;
            }
            Verdict::Wait(why) => format!("{name} does not serve at {} yet: {why}", locator.addr),
            Verdict::Copy => {
                locator.is_forced.fetch_and(!is_forced, SeqCst);
                has_claimed = false;
                format!(
                    "this machine is a copy of {name}, so its node stays idle: run `ranch reset`, \
                     and join it as a new machine. If the original is gone for good, run `ranch \
                     node reconnect --force` instead"
                )
            }
        };
        if waiting != book.waiting {
            tracing::warn!("{waiting}");
        }
        locator.update(|book| {
            book.is_copy |= verdict == Verdict::Copy;
            book.waiting = waiting;
        })?;
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    // A full disk must not keep a node from starting.
    if let Err(error) = record_location(locator, own) {
        tracing::warn!("{error}");
    }
    locator.is_waiting.store(false, SeqCst);
    Ok(())
}

const TWIN_IS_ALIVE: &str = "the members know another machine as this node. If this one is a copy, \
                             run `ranch reset`, and otherwise `ranch node reconnect --force`";

fn judge(
    id: u32,
    log_end: u64,
    consent: Consent,
    mut members: Members,
    answers: &[Located],
) -> Verdict {
    let is_heard = answers.iter().any(|it| it.reply.hears_caller);
    let has_twin = answers.iter().any(|it| it.probe.node == id && !it.reply.is_waiting);
    let is_stale = answers.iter().any(|it| it.reply.known_log_end > log_end);
    // A disk that was restored in place is stale too. It resyncs under a new incarnation.
    if has_twin || (is_stale && (is_heard || consent != Consent::Nobody)) {
        return Verdict::Copy;
    }
    if is_heard {
        return Verdict::Wait(TWIN_IS_ALIVE.to_owned());
    }
    for answer in answers {
        let theirs = Members::parse(answer.probe.members.as_bytes()).unwrap_or_default();
        members.merge(theirs.all.into_iter().filter(|member| member.removed));
    }
    let others = members.current().filter(|member| member.id != id);
    let (found, missing): (Vec<_>, Vec<_>) =
        others.partition(|member| answers.iter().any(|it| it.probe.node == member.id));
    let is_enough = consent == Consent::Nobody || (consent == Consent::One && !found.is_empty());
    if is_enough || missing.is_empty() {
        return Verdict::Agreed;
    }
    let missing: Vec<_> = missing.iter().map(|member| member.name.as_str()).collect();
    Verdict::Wait(format!(
        "its address has changed, and it cannot reach {}. If those have new addresses too, name \
         them with `ranch node reconnect HOST`. If they are down and this machine is no copy, run \
         `ranch node reconnect --force`",
        missing.join(", ")
    ))
}

/// Takes the next generation. Its random half decides between copies that start concurrently.
fn claim(locator: &Locator, own: Option<&OwnAddress>) -> Result<(), NodeError> {
    let (id, addr) = (locator.cluster.node.0, locator.addr.clone());
    tracing::info!("this node moves to {addr}");
    locator.update(|book| {
        let generation = (((book.generation(id) >> 32) + 1) << 32) | u64::from(fastrand::u32(..));
        book.former_addr = own.map(|own| own.last(book).to_owned()).unwrap_or_default();
        (book.is_moving, book.is_copy) = (true, false);
        book.merge(Entry { id, generation, addr });
    })
}

/// Stores what the next start compares itself with.
fn record_location(locator: &Locator, own: Option<&OwnAddress>) -> Result<(), NodeError> {
    locator.update(|book| {
        (book.is_moving, book.waiting) = (false, String::new());
        if own.is_some() {
            let ip = locator.addr.parse().map(|addr: SocketAddr| addr.ip());
            let is_own = |it: &Network| ip.as_ref().is_ok_and(|ip| it.contains(*ip));
            let rank = |it: &Network| (ip != Ok(it.ip.into()), it.prefix_len);
            if let Some(network) = Network::all().into_iter().filter(is_own).min_by_key(rank) {
                (book.interface, book.prefix_len) = (network.interface, Some(network.prefix_len));
            }
            book.hardware = networks::hardware();
            let (id, addr) = (locator.cluster.node.0, locator.addr.clone());
            book.merge(Entry { id, generation: 0, addr });
        }
    })?;
    // An address from 0.6.0 is judged once, while the machine has its network.
    let Some(own) = own.filter(|own| !own.dir.join(GUESS_FILE).exists()) else { return Ok(()) };
    let guess = if own.is_guessed() { own.configured.as_str() } else { "" };
    replace_file(&own.dir.join(GUESS_FILE), guess.as_bytes())
}

fn check_address(own: Option<&OwnAddress>, listening: &str) -> Result<(), NodeError> {
    let new = own.map(OwnAddress::current).filter(|addr| addr != listening);
    new.map_or(Ok(()), |addr| Err(NodeError::AddressChanged { addr }))
}

/// Searches for missing members, and restarts this node if it has to settle again.
pub(crate) struct FollowAddresses {
    pub(crate) locator: Arc<Locator>,
    pub(crate) own: Option<OwnAddress>,
    /// Causes one more search, because a member that has just returned may know of a move.
    pub(crate) missed_a_peer: bool,
}

impl Task for FollowAddresses {
    async fn run(&mut self) -> Outcome {
        let (locator, cluster) = (&self.locator, &self.locator.cluster);
        check_address(self.own.as_ref(), &locator.addr).map_err(TaskError::Fatal)?;
        let misses_a_peer = cluster.peers().into_iter().any(|node| !cluster.is_connected(node));
        if std::mem::replace(&mut self.missed_a_peer, misses_a_peer) || misses_a_peer {
            locator.ask_all(0).await.map_err(|error| TaskError::Failed(error.to_string()))?;
        }
        if locator.book().is_copy { Err(TaskError::Fatal(NodeError::Superseded)) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use ranch_config::members::Member;
    use ranch_proto::schema::{LocateReply, ProbeReply};

    use super::*;

    /// The verdict on node 1 of three, whose log ends at 50.
    fn verdict(consent: Consent, nodes: &[u32], reply: &LocateReply) -> Verdict {
        let all = (1..=3).map(|id| Member { id, ..Member::default() }).collect();
        let answer = |&node| Located {
            probe: ProbeReply { node, ..ProbeReply::default() },
            reply: reply.clone(),
            ..Located::default()
        };
        judge(1, 50, consent, Members { all }, &nodes.iter().map(answer).collect::<Vec<_>>())
    }

    #[test]
    fn other_hardware_needs_all_members() {
        let reply = LocateReply { known_log_end: 50, ..LocateReply::default() };
        let agrees = |consent, nodes: &[u32]| verdict(consent, nodes, &reply) == Verdict::Agreed;
        assert!(agrees(Consent::One, &[2]) && !agrees(Consent::One, &[]));
        assert!(agrees(Consent::All, &[2, 3]) && !agrees(Consent::All, &[2, 2]));
    }

    #[test]
    fn force_overrides_a_stale_log_but_not_a_live_original() {
        let stale = LocateReply { known_log_end: 51, ..LocateReply::default() };
        assert_eq!(verdict(Consent::One, &[2], &stale), Verdict::Copy);
        assert_eq!(verdict(Consent::Nobody, &[2], &stale), Verdict::Agreed);
        assert_eq!(verdict(Consent::Nobody, &[1], &LocateReply::default()), Verdict::Copy);
        let heard = LocateReply { hears_caller: true, ..LocateReply::default() };
        assert!(matches!(verdict(Consent::Nobody, &[2], &heard), Verdict::Wait(_)));
    }
}
