//! The state machine that decides whether a node has moved, or is a copy of its disk. It has no
//! I/O; `follow_addresses.rs` drives it.
//!
//! Invariant: a node at a new address, on new hardware or with a damaged address book opens no
//! replica and accepts no link before the members have agreed. It first asks them for signs of an
//! original. It then takes a new generation, and waits until they have stored it, and so refuse
//! links with any earlier machine. See docs/decisions/016.

use ranch_config::NodeConfig;
use ranch_config::address_book::{ADDRESSES_FILE, AddressBook, Entry};
use ranch_config::members::Members;
use ranch_net::link::Located;

const REMEDY: &str =
    "If this one is a copy, run `ranch reset`, and otherwise `ranch node reconnect --force`";

#[derive(Clone, Debug)]
pub(super) struct Relocation {
    /// Must be on disk before anybody sees the state.
    pub book: AddressBook,
    node: NodeConfig,
    /// The generation with which this process has started.
    generation: u64,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Serving,
    /// It is at its address, but on other hardware. It serves unless it finds an original.
    Checking,
    /// It has lost its book. It continues only if all members know it at its address.
    Recovering,
    /// It looks for an original before it takes a new generation.
    Asking(Consent),
    /// It waits until the members have stored its new generation.
    Claimed(Consent),
    /// It stays idle until the operator overrules that.
    Copy,
}

/// How many other members must answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Consent {
    /// The operator has declared that this machine is no copy.
    Nobody,
    One,
    /// A member that is left out could form a majority with the original.
    All,
}

/// The result of asking at all known addresses.
pub(super) struct Round {
    pub answers: Vec<Located>,
    pub members: Members,
    /// The durable end of this node's log.
    pub log_end: u64,
    /// Decides between copies that take a generation concurrently.
    pub random: u32,
}

impl Relocation {
    /// `cards` are the machine's MAC addresses.
    pub fn new(node: NodeConfig, book: AddressBook, has_moved: bool, cards: &[String]) -> Self {
        let has_same_hardware = cards.contains(&book.hardware);
        let state = match (has_moved, has_same_hardware) {
            _ if book.is_copy => State::Copy,
            _ if book.is_damaged => State::Recovering,
            (true, true) => State::Asking(Consent::One),
            (true, false) => State::Asking(Consent::All),
            (false, false) if !book.hardware.is_empty() => State::Checking,
            (false, _) => State::Serving,
        };
        Self { generation: book.generation(node.id), book, node, state }
    }

    pub fn is_waiting(&self) -> bool {
        self.state != State::Serving
    }

    /// The operator declares that this machine is no copy.
    pub fn force(&mut self) {
        self.state = match self.state {
            State::Serving => State::Serving,
            State::Claimed(_) => State::Claimed(Consent::Nobody),
            _ => State::Asking(Consent::Nobody),
        };
    }

    /// Stores another member's entry. A later generation of this node belongs to another machine.
    pub fn learn(&mut self, entry: Entry) {
        let is_own = entry.id == self.node.id;
        // Without its book, a node cannot know its own generation.
        if self.book.merge(entry) && is_own && !self.book.is_damaged {
            self.book.is_copy = true;
            if self.state != State::Asking(Consent::Nobody) {
                self.state = State::Copy;
            }
        }
    }

    /// Whether the node should ask the members. A copy only explains itself.
    pub fn begin_round(&mut self) -> bool {
        if self.state == State::Copy {
            self.book.waiting = format!(
                "this machine is a copy of {}, so its node stays idle: run `ranch reset`, and join \
                 it as a new machine. If the original is gone for good, run `ranch node reconnect \
                 --force` instead",
                self.node.name
            );
        }
        self.state != State::Copy
    }

    /// Takes the next step, and returns whether the state has changed.
    pub fn after(&mut self, round: &Round) -> bool {
        let (before, Round { answers, log_end, .. }) = (self.state, round);
        let consent = match before {
            State::Serving | State::Copy => return false,
            State::Checking => Consent::Nobody,
            State::Recovering => Consent::All,
            State::Asking(consent) | State::Claimed(consent) => consent,
        };
        let is_heard = answers.iter().any(|it| it.reply.hears_caller);
        let is_stale = answers.iter().any(|it| it.reply.known_log_end > *log_end);
        // A disk that was restored in place is stale too. It resyncs under a new incarnation.
        let has_original = answers.iter().any(|it| it.is_original(self.node.id, self.generation))
            || is_stale && (is_heard || consent != Consent::Nobody);
        let obstacle = self.obstacle(round, consent, has_original || is_heard);
        match (before, obstacle) {
            // The members refuse its links, and `removed_node.rs` stops it.
            _ if answers.iter().any(|it| it.probe.removed) => self.state = State::Serving,
            // After a claim, the other machine stops when it learns of it, so this one must not.
            (State::Checking | State::Recovering | State::Asking(_), _) if has_original => {
                (self.state, self.book.is_copy) = (State::Copy, true);
            }
            (_, Some(why)) => {
                let NodeConfig { name, addr, .. } = &self.node;
                self.book.waiting = format!("{name} does not serve at {addr} yet: {why}");
            }
            (State::Checking | State::Claimed(_), None) => self.state = State::Serving,
            (_, None) => {
                self.book.claim(self.node.id, &self.node.addr, round.random);
                self.state = State::Claimed(consent);
            }
        }
        self.state != before
    }

    /// Why the node must wait, with the remedy.
    fn obstacle(&self, round: &Round, consent: Consent, has_rival: bool) -> Option<String> {
        if has_rival {
            return Some(format!("the members know another machine as this node. {REMEDY}"));
        }
        let mut members = round.members.clone();
        for answer in &round.answers {
            let theirs = Members::parse(answer.probe.members.as_bytes()).unwrap_or_default();
            members.merge(theirs.all.into_iter().filter(|member| member.removed));
        }
        let (own, mut others): (Vec<_>, Vec<_>) =
            members.current().partition(|it| it.id == self.node.id);
        others.retain(|it| !it.revoked);
        let mut cause = "its address has changed".to_owned();
        if self.state == State::Recovering {
            cause = format!("{ADDRESSES_FILE} is damaged");
            if own.first().is_none_or(|it| self.book.addr_of(it) != self.node.addr) {
                return Some(format!("{cause}, and it last served at another address. {REMEDY}"));
            }
        }
        let has_answered = |id| round.answers.iter().any(|it| it.probe.node == id);
        let missing = others.iter().filter(|it| !has_answered(it.id));
        let missing: Vec<_> = missing.map(|it| it.name.as_str()).collect();
        let is_enough = match consent {
            Consent::Nobody => true,
            Consent::One => missing.is_empty() || missing.len() < others.len(),
            Consent::All => missing.is_empty(),
        };
        (!is_enough).then(|| {
            format!(
                "{cause}, and it cannot reach {}. If those have new addresses too, name them with \
                 `ranch node reconnect HOST`. If they are down and this machine is no copy, run \
                 `ranch node reconnect --force`",
                missing.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use ranch_config::Config;
    use ranch_config::members::Member;
    use ranch_proto::schema::{LocateReply, ProbeReply};

    use super::*;

    /// Node 1 of three, which the member list has at `home`.
    fn start(addr: &str, state: State) -> Relocation {
        let node = NodeConfig { id: 1, addr: addr.into(), ..Config::default().nodes[0].clone() };
        let book = AddressBook { is_damaged: state == State::Recovering, ..AddressBook::default() };
        Relocation { book, node, generation: 0, state }
    }

    /// The state after these nodes have answered. The node's own log ends at 50.
    fn after(mut node: Relocation, answering: &[u32], known_log_end: u64) -> State {
        let member = |id| Member { id, addr: "home".into(), ..Member::default() };
        let answer = |&node| Located {
            probe: ProbeReply { node, ..ProbeReply::default() },
            reply: LocateReply { known_log_end, ..LocateReply::default() },
            ..Located::default()
        };
        let members = Members { all: (1..=3).map(member).collect() };
        let answers = answering.iter().map(answer).collect();
        node.after(&Round { answers, members, log_end: 50, random: 0 });
        node.state
    }

    #[test]
    fn a_node_moves_with_enough_consent_and_without_an_original() {
        use Consent::{All, Nobody, One};
        use State::{Asking, Claimed, Copy, Recovering, Serving};
        for (before, answering, known_log_end, expected) in [
            (Asking(One), &[][..], 50, Asking(One)),
            (Asking(One), &[2], 50, Claimed(One)),
            (Asking(One), &[2], 51, Copy),
            (Asking(All), &[2, 2], 50, Asking(All)),
            (Claimed(All), &[2, 3], 50, Serving),
            (Claimed(One), &[1, 2], 50, Claimed(One)),
            (Asking(Nobody), &[2], 51, Claimed(Nobody)),
            (Asking(Nobody), &[1], 50, Copy),
            (Recovering, &[2], 50, Recovering),
            (Recovering, &[2, 3], 50, Claimed(All)),
            (Recovering, &[2, 3], 51, Copy),
        ] {
            assert_eq!(after(start("home", before), answering, known_log_end), expected);
        }
    }

    #[test]
    fn a_move_does_not_wait_for_a_revoked_member() {
        let member = |id| Member { id, revoked: id == 2, ..Member::default() };
        let members = Members { all: (1..=2).map(member).collect() };
        let mut node = start("new", State::Asking(Consent::All));
        assert!(node.after(&Round { answers: Vec::new(), members, log_end: 0, random: 0 }));
    }

    #[test]
    fn an_interim_address_does_not_outrank_a_later_lease() {
        let mut book = AddressBook::default();
        for addr in ["cable", "wifi", "cable", "lease", "wifi"] {
            book.claim(1, addr, 0);
        }
        assert_eq!(book.history(1), ["cable", "lease", "wifi"]);
        book.claim(1, "cable", 0);
        assert_eq!(book.history(1), ["cable"]);
        assert_eq!(book.used, ["lease", "wifi", "cable"], "the certificate still names them");
    }

    #[test]
    fn a_node_without_its_book_continues_only_at_its_last_address() {
        let recover = |addr, moved_to: Option<&str>| {
            let mut node = start(addr, State::Recovering);
            if let Some(addr) = moved_to {
                node.learn(Entry { id: 1, generation: 1, addr: addr.into(), history: Vec::new() });
            }
            after(node, &[2, 3], 50) != State::Recovering
        };
        assert!(!recover("new", None) && !recover("home", Some("new")));
        assert!(recover("new", Some("new")));
    }
}
