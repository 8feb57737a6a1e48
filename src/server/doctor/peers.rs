//! Probes the nodes of `ranch.toml`: whether they are reachable, their identity, round-trip time,
//! MTU, clock and version.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ranch_api::admin::ShortTimeout;
use ranch_cli::build;
use ranch_cli::output::human_ms;
use ranch_config::{Config, NodeConfig};
use ranch_net::link::{LinkOptions, Links, host_names};
use ranch_platform::host::TcpStream;
use ranch_proto::NodeId;
use ranch_proto::schema::{ProbeReply, ProbeRequest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::clock::Offset;
use super::finding::Finding;
use crate::server::tls;

/// Maximum time for a connection, after which a node counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time for each answer, after which the process does not count as a node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a failed TLS handshake was unanswered rather than refused.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of probes. The fastest one gives the best estimate of clock and round-trip time.
const TIMES: usize = 5;
/// Round trips for the status of a node, including the handshakes of a new link.
const STATUS_ROUND_TRIPS: u32 = 12;

/// Result of probing a node's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The machine is reachable, but no process listens.
    Refused,
    /// The machine is unreachable, for this reason.
    Unreachable(String),
    /// A process listens that does not answer like a node, for this reason.
    OtherProcess(String),
    /// Small messages are answered, but large ones are not.
    BlackHole,
    Node(NodeAnswer),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeAnswer {
    /// Its id.
    pub node: u32,
    /// Name of its ranch.
    pub ranch: String,
    /// Whether this machine's node has been removed from that ranch.
    pub removed: bool,
    /// Round-trip time.
    pub round_trip: Duration,
    /// How far its clock is ahead, in microseconds, if it reported its time.
    pub ahead_us: Option<i64>,
    /// Process id on its machine.
    pub pid: Option<u32>,
    pub version: Option<String>,
}

impl ProbeResult {
    fn version(&self) -> Option<&str> {
        match self {
            Self::Node(answer) => answer.version.as_deref(),
            _ => None,
        }
    }

    /// Id of the process that answered.
    pub fn pid(&self) -> Option<u32> {
        match self {
            Self::Node(answer) => answer.pid,
            _ => None,
        }
    }
}

impl NodeAnswer {
    /// Describes the mismatch if a node other than `node` has answered.
    pub fn mismatch(&self, node: &NodeConfig, ranch: &str) -> Option<String> {
        let Self { node: id, ranch: found, .. } = self;
        (*id != node.id || found != ranch)
            .then(|| format!("node {id} of the ranch `{found}` answers at {}", node.addr))
    }
}

/// Results for all nodes.
pub struct Peers {
    probed: BTreeMap<u32, (NodeConfig, ProbeResult)>,
}

impl Peers {
    /// Probes all nodes of a configuration concurrently; `me` is this machine's node.
    pub async fn probe(config: &Config, me: Option<&NodeConfig>) -> Self {
        // Problems with certificates are reported by a separate check.
        let security = tls::load(config, me).unwrap_or_default();
        let me = me.map_or(0, |node| node.id);
        let links = Links::new(LinkOptions {
            node: 0,
            version: build::name().to_owned(),
            boot: fastrand::u64(1..),
            http_port: 0,
            settings: BTreeMap::new(),
            cluster_id: Arc::default(),
            generations: Arc::default(),
            security,
        });
        for node in &config.nodes {
            links.add_peer(NodeId(node.id), &node.addr);
        }
        let links = &links;
        let asked = config
            .nodes
            .iter()
            .map(|node| async move { (node.id, (node.clone(), probe(links, node, me).await)) });
        Self { probed: futures_util::future::join_all(asked).await.into_iter().collect() }
    }

    /// Result for one node.
    pub fn of(&self, id: u32) -> Option<&ProbeResult> {
        self.probed.get(&id).map(|(_, probed)| probed)
    }

    /// Results for nodes of other machines.
    pub fn others(&self, mine: &[NodeConfig]) -> Vec<(&NodeConfig, &ProbeResult)> {
        let is_mine = |id: u32| mine.iter().any(|node| node.id == id);
        let others = self.probed.values().filter(|(node, _)| !is_mine(node.id));
        others.map(|(node, probed)| (node, probed)).collect()
    }

    /// Clock offsets of other machines.
    pub fn clocks(&self, mine: &[NodeConfig]) -> Vec<Offset> {
        let offset = |(node, probed): (&NodeConfig, &ProbeResult)| match probed {
            ProbeResult::Node(answer) => Some(Offset {
                node: node.name.clone(),
                ahead_us: answer.ahead_us?,
                error_us: answer.round_trip.as_micros() as u64 / 2,
            }),
            _ => None,
        };
        self.others(mine).into_iter().filter_map(offset).collect()
    }

    /// Process ids of this machine's nodes.
    pub fn pids(&self, mine: &[NodeConfig]) -> Vec<u32> {
        mine.iter().filter_map(|node| self.of(node.id)?.pid()).collect()
    }

    /// Whether another node reports that this machine's node was removed.
    pub fn reports_removal(&self) -> bool {
        self.probed.values().any(|(_, probed)| {
            matches!(probed, ProbeResult::Node(NodeAnswer { removed: true, .. }))
        })
    }

    fn versions(&self) -> BTreeSet<&str> {
        self.probed.values().filter_map(|(_, probed)| probed.version()).collect()
    }
}

/// Judges the result for a node of another machine.
pub fn judge(node: &NodeConfig, config: &Config, probed: &ProbeResult) -> Finding {
    const CHECK: &str = "peer";
    let NodeConfig { name, addr, .. } = node;
    let answer = match probed {
        ProbeResult::Node(answer) => answer,
        ProbeResult::Unreachable(reason) | ProbeResult::OtherProcess(reason)
            if config.own_address.is_some() =>
        {
            let says = format!("{name}: cannot reach it at {addr} ({reason})");
            let remedy = "start that machine, or repair the network or firewalls. If it has a new \
                          address, run `ranch node reconnect HOST`";
            return Finding::problem(CHECK, says, remedy);
        }
        ProbeResult::Refused => {
            let says = format!("{name}: its machine is up, but no node is running at {addr}");
            let remedy = "start it on that machine: `systemctl start ranch-node`";
            return Finding::warning(CHECK, says, remedy);
        }
        ProbeResult::Unreachable(reason) => {
            let says = format!("{name}: cannot reach {addr} ({reason})");
            let remedy = "start that machine, or correct its addr in ranch.toml, the network or \
                          firewalls: every machine must reach the addr of every other";
            return Finding::problem(CHECK, says, remedy);
        }
        ProbeResult::BlackHole => {
            let says =
                format!("{name} answers small packets, but large ones are lost: an MTU black hole");
            let remedy = "lower the MTU of the VPN or interface on both machines until `ping -M do \
                          -s SIZE` passes with the MTU minus 28, or let firewalls pass ICMP";
            return Finding::problem(CHECK, says, remedy);
        }
        ProbeResult::OtherProcess(reason) => {
            let says = format!("{name}: the process at {addr} is not a node ({reason})");
            let remedy = "correct its addr in ranch.toml, or stop that process on its machine";
            return Finding::problem(CHECK, says, remedy);
        }
    };
    if let Some(mismatch) = answer.mismatch(node, &config.cluster.name) {
        let remedy = "give each [[node]] its own addr, and all machines the same ranch.toml";
        return Finding::problem(CHECK, format!("{name}: {mismatch}"), remedy);
    }
    let version = answer.version.as_deref().unwrap_or("unknown version");
    let says = format!("{name} answers in {}, {version}", human_ms(answer.round_trip));
    let short = ShortTimeout::all(&config.node_settings(), answer.round_trip);
    if short.is_empty() {
        return Finding::ok(CHECK, says);
    }
    let short: Vec<_> = short.iter().map(ToString::to_string).collect();
    let remedy = format!("in ranch.toml on all machines, {}", short.join(", and "));
    if answer.round_trip >= Duration::from_millis(config.cluster.election_max_ms) {
        return Finding::problem(
            CHECK,
            format!("{says}: too slow for a leader to accept writes"),
            remedy,
        );
    }
    Finding::warning(CHECK, format!("{says}: a timeout is too short for this"), remedy)
}

/// Judges whether all nodes run the same version.
pub fn versions(peers: &Peers) -> Finding {
    let found = peers.versions();
    let here = format!("this binary is {}", build::name());
    let others: Vec<_> =
        found.iter().copied().filter(|version| *version != build::name()).collect();
    if others.is_empty() {
        return Finding::ok("versions", here);
    }
    let says = format!("{here}, nodes run {}", found.into_iter().collect::<Vec<_>>().join(" and "));
    let remedy = "finish the upgrade: install the same binary on all machines, one after the other";
    Finding::warning("versions", says, remedy)
}

/// Probes the address of one node.
async fn probe(links: &Links, node: &NodeConfig, me: u32) -> ProbeResult {
    let stream = match tokio::time::timeout(CONNECT_TIMEOUT, host_names::connect(&node.addr)).await
    {
        Err(_) => return ProbeResult::Unreachable("timed out".to_owned()),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            return ProbeResult::Refused;
        }
        Ok(Err(error)) => return ProbeResult::Unreachable(error.to_string()),
        Ok(Ok(stream)) => stream,
    };
    let began = Instant::now();
    let reason = match query(links, node, me).await {
        Ok(result) => return result,
        Err(reason) => reason,
    };
    // The certificates may already be too large for the link.
    if began.elapsed() >= HANDSHAKE_TIMEOUT && sends_tls_alert(stream).await {
        return ProbeResult::BlackHole;
    }
    ProbeResult::OtherProcess(reason)
}

/// Whether a TLS server promptly rejects plain text, which takes only small packets.
async fn sends_tls_alert(mut stream: TcpStream) -> bool {
    const ALERT: u8 = 0x15;

    let exchange = async {
        stream.write_all(b"ranch doctor\n").await?;
        stream.read_u8().await
    };
    matches!(tokio::time::timeout(HANDSHAKE_TIMEOUT / 2, exchange).await, Ok(Ok(ALERT)))
}

/// Each step has its own deadline, because all of them together take long at a distant node.
async fn in_time<T>(step: impl Future<Output = T>) -> Result<T, String> {
    tokio::time::timeout(REPLY_TIMEOUT, step).await.map_err(|_| "no answer".to_owned())
}

async fn query(links: &Links, node: &NodeConfig, me: u32) -> Result<ProbeResult, String> {
    let id = NodeId(node.id);
    let mut client = in_time(links.client(id)).await?.map_err(|error| error.to_string())?;
    let request = ProbeRequest { node: me, ..ProbeRequest::default() };
    let mut best: Option<(Duration, u64, ProbeReply)> = None;
    for _ in 0..TIMES {
        let (asked, asked_us) = (Instant::now(), now_us());
        let reply = in_time(client.probe(request)).await?;
        let reply = reply.map_err(|status| status.message().to_owned())?.into_inner();
        let round_trip = asked.elapsed();
        if best.as_ref().is_none_or(|(shortest, ..)| round_trip < *shortest) {
            best = Some((round_trip, asked_us, reply));
        }
    }
    let (round_trip, asked_us, reply) = best.ok_or("it was not asked")?;
    // A busy node may not return its status in time, but it has identified itself.
    let deadline = Instant::now() + REPLY_TIMEOUT / 2 + round_trip * STATUS_ROUND_TRIPS;
    let status = links.node_status(id, deadline).await.ok();
    let echo_timeout = REPLY_TIMEOUT + round_trip * STATUS_ROUND_TRIPS;
    // The small request rules out a node that has stopped answering altogether.
    let loses_large_packets = tokio::time::timeout(echo_timeout, links.echo(id)).await.is_err()
        && matches!(in_time(client.probe(request)).await, Ok(Ok(_)));
    if loses_large_packets {
        return Ok(ProbeResult::BlackHole);
    }
    Ok(ProbeResult::Node(NodeAnswer {
        node: reply.node,
        ranch: reply.cluster_name,
        removed: reply.removed,
        round_trip,
        ahead_us: clock_offset_us(reply.clock_us, asked_us, round_trip),
        pid: status.as_ref().map(|status| status.pid),
        version: status.map(|status| status.version),
    }))
}

/// Offset of a clock that was read halfway between request and response.
fn clock_offset_us(clock_us: u64, asked_us: u64, round_trip: Duration) -> Option<i64> {
    let halfway = asked_us + round_trip.as_micros() as u64 / 2;
    (clock_us != 0).then(|| clock_us.cast_signed() - halfway.cast_signed())
}

fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros() as u64)
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;
    use ranch_chaos::layout::free_ports;
    use ranch_cli::build::VERSION;

    fn answer(way_ms: u64) -> NodeAnswer {
        let round_trip = Duration::from_millis(way_ms);
        NodeAnswer { node: 2, ranch: "ranch".to_owned(), round_trip, ..NodeAnswer::default() }
    }

    fn level(probed: &ProbeResult) -> Level {
        judge(&NodeConfig::local(2), &Config::default(), probed).level
    }

    fn peers(versions: &[&str]) -> Peers {
        let probed = (1..).zip(versions).map(|(id, version)| {
            let version = Some((*version).to_owned());
            let answer = NodeAnswer { node: id, version, pid: Some(40 + id), ..answer(1) };
            (id, (NodeConfig::local(id), ProbeResult::Node(answer)))
        });
        Peers { probed: probed.collect() }
    }

    #[test]
    fn a_node_must_be_the_expected_one_and_fast_enough() {
        assert_eq!(level(&ProbeResult::Node(answer(1))), Level::Ok);
        assert_eq!(level(&ProbeResult::Node(answer(150))), Level::Ok);
        assert_eq!(level(&ProbeResult::Node(answer(600))), Level::Problem);
        let far = judge(&NodeConfig::local(2), &Config::default(), &ProbeResult::Node(answer(350)));
        let remedy =
            "in ranch.toml on all machines, raise [cluster] election_max_ms from 600 to 1400";
        assert_eq!((far.level, far.remedy.as_deref()), (Level::Warning, Some(remedy)));
        assert_eq!(level(&ProbeResult::BlackHole), Level::Problem);
        let other = NodeAnswer { node: 3, ..answer(1) };
        assert_eq!(level(&ProbeResult::Node(other)), Level::Problem);
        let elsewhere = NodeAnswer { ranch: "other".to_owned(), ..answer(1) };
        assert_eq!(level(&ProbeResult::Node(elsewhere)), Level::Problem);
    }

    #[test]
    fn a_stopped_node_is_a_warning_and_an_unreachable_one_a_problem() {
        assert_eq!(level(&ProbeResult::Refused), Level::Warning);
        assert_eq!(level(&ProbeResult::Unreachable("no route".to_owned())), Level::Problem);
        assert_eq!(level(&ProbeResult::OtherProcess("http".to_owned())), Level::Problem);
    }

    #[test]
    fn different_versions_are_a_warning() {
        assert_eq!(versions(&peers(&[VERSION, VERSION])).level, Level::Ok);
        let finding = versions(&peers(&[VERSION, "0.0.9"]));
        assert_eq!(finding.level, Level::Warning);
        assert!(finding.says.contains("0.0.9"), "{}", finding.says);
    }

    #[test]
    fn clocks_are_of_other_machines_and_processes_of_this_one() {
        let mut all = peers(&[VERSION, VERSION]);
        if let Some((_, ProbeResult::Node(answer))) = all.probed.get_mut(&2) {
            answer.ahead_us = Some(-7);
        }
        let mine = [NodeConfig::local(1)];
        assert_eq!(all.pids(&mine), [41]);
        let clocks = all.clocks(&mine);
        assert_eq!((clocks.len(), clocks[0].ahead_us, clocks[0].error_us), (1, -7, 500));
        assert!(!all.reports_removal());
    }

    #[test]
    fn clock_offsets_account_for_the_round_trip() {
        assert_eq!(clock_offset_us(2_000, 1_000, Duration::from_micros(200)), Some(900));
        assert_eq!(clock_offset_us(500, 1_000, Duration::from_micros(200)), Some(-600));
        assert_eq!(clock_offset_us(0, 1_000, Duration::ZERO), None, "a reply without a time");
    }

    #[tokio::test]
    async fn distinguishes_refused_connections_from_other_processes() {
        let mut config = Config::default();
        config.nodes.truncate(2);
        config.nodes[0].addr = free_ports(1).unwrap()[0].to_string();
        let stranger = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        config.nodes[1].addr = stranger.local_addr().unwrap().to_string();
        // Closes every connection.
        let closing = tokio::spawn(async move { while stranger.accept().await.is_ok() {} });
        let peers = Peers::probe(&config, None).await;
        closing.abort();
        assert_eq!(peers.of(1), Some(&ProbeResult::Refused));
        assert!(matches!(peers.of(2), Some(ProbeResult::OtherProcess(_))), "{:?}", peers.of(2));
    }
}
