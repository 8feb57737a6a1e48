//! Checks the addresses of this machine's processes: each must be free, or in use by the right
//! process.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use http::StatusCode;
use ranch_config::{Config, NodeConfig, host_and_port};
use ranch_connection::local;
use ranch_http_client::{Call, ClientError, Http, Trust};

use super::finding::Finding;
use super::peers::ProbeResult;

/// Whether it is possible to listen on an address.
type BindResult = Result<(), ErrorKind>;

/// Checks the address of a node of this machine; `probed` is the result of probing this address.
pub async fn check_node(
    node: &NodeConfig,
    config: &Config,
    probed: Option<&ProbeResult>,
) -> Finding {
    if let Some((says, remedy)) = config.address_book().waiting.split_once(": ") {
        return Finding::problem("address", says.to_owned(), remedy.to_owned());
    }
    for peer in &config.nodes {
        if let Err(error) =
            ranch_node::check_reachable(node, config.encrypts_links(), &peer.addr).await
        {
            return Finding::problem(
                "address",
                error.to_string(),
                "correct that, and start the node",
            );
        }
    }
    let probed = probed.cloned().unwrap_or(ProbeResult::Refused);
    judge_node(node, &config.cluster.name, &probed, try_bind(node.bind_addr()))
}

fn judge_node(node: &NodeConfig, ranch: &str, probed: &ProbeResult, bound: BindResult) -> Finding {
    const CHECK: &str = "address";
    let NodeConfig { name, addr, .. } = node;
    match (probed, bound) {
        (ProbeResult::Node(answer), _) => match answer.mismatch(node, ranch) {
            Some(mismatch) => {
                let remedy = "stop that process, or give this [[node]] another addr";
                Finding::problem(CHECK, mismatch, remedy)
            }
            None => Finding::ok(CHECK, format!("{name} runs and answers at {addr}")),
        },
        (ProbeResult::OtherProcess(reason), _) => {
            let says = format!("the process at {addr} is not {name} ({reason})");
            let remedy = "stop that process (`ss -ltnp` shows it), or give this [[node]] another \
                          addr";
            Finding::problem(CHECK, says, remedy)
        }
        (_, Ok(())) => Finding::ok(CHECK, format!("{name} is not running, {addr} is free")),
        (_, Err(kind)) => cannot_listen(CHECK, addr, "addr", kind),
    }
}

/// Finding for an address on which it is not possible to listen.
fn cannot_listen(check: &'static str, addr: &str, key: &str, kind: ErrorKind) -> Finding {
    match kind {
        ErrorKind::AddrNotAvailable => {
            let says = format!("{addr} is not an address of this machine");
            let remedy = format!("check `ip addr`; bring the interface up, or correct {key}");
            Finding::problem(check, says, remedy)
        }
        ErrorKind::AddrInUse => {
            let says = format!("{addr} is in use by another process");
            let remedy = format!("stop it (`ss -ltnp` shows it), or change {key}");
            Finding::problem(check, says, remedy)
        }
        kind => {
            let says = format!("cannot listen at {addr}: {}", std::io::Error::from(kind));
            Finding::problem(check, says, format!("change {key}"))
        }
    }
}

/// Finding for a node of this machine that was removed from the ranch.
pub fn check_removal(mine: &[NodeConfig], gone: bool) -> Option<Finding> {
    let node = mine.first().filter(|_| gone)?;
    let says = format!("node {} ({}) was removed from this ranch", node.id, node.name);
    let remedy = "delete its data directory; to use the machine again, give it an id that no node \
                  has had. In a cluster from `ranch init`, run `ranch reset` instead";
    Some(Finding::problem("node", says, remedy))
}

/// What is at the address of a router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouterProbe {
    Router {
        /// Whether all shards can be used.
        ready: bool,
    },
    /// Another process, with the reason.
    OtherProcess(String),
    /// No process, and whether the address is free.
    NoProcess(BindResult),
}

/// Checks the addresses of the stand-alone router and of routers embedded in this machine's nodes.
pub async fn check_routers(config: &Config, mine: &[NodeConfig]) -> Vec<Finding> {
    let router = ("[router] listen".to_owned(), config.router.listen.clone());
    let embedded = mine.iter().filter_map(|node| {
        Some((format!("listen of [[node]] {}", node.name), node.listen.clone()?))
    });
    let cert = config.router.tls_cert.as_deref();
    let mut findings = Vec::new();
    for (key, addr) in std::iter::once(router).chain(embedded) {
        findings.push(judge_router(&key, &addr, &probe_router(&addr, cert).await));
    }
    findings
}

fn judge_router(key: &str, addr: &str, router: &RouterProbe) -> Finding {
    const CHECK: &str = "router";
    match router {
        RouterProbe::Router { ready: true } => {
            Finding::ok(CHECK, format!("answers at {addr}, ready"))
        }
        RouterProbe::Router { ready: false } => {
            let says = format!("answers at {addr}, but not every shard has a leader");
            let remedy = "start the nodes; `ranch status` shows what is missing";
            Finding::problem(CHECK, says, remedy)
        }
        RouterProbe::OtherProcess(reason) => {
            let says = format!("the process at {addr} is not a router ({reason})");
            Finding::problem(CHECK, says, format!("stop that process, or change {key}"))
        }
        RouterProbe::NoProcess(Ok(())) => {
            Finding::ok(CHECK, format!("no router is running, {addr} ({key}) is free"))
        }
        RouterProbe::NoProcess(Err(kind)) => cannot_listen(CHECK, addr, key, *kind),
    }
}

async fn probe_router(addr: &str, cert: Option<&Path>) -> RouterProbe {
    let bound = try_bind(addr);
    if bound != Err(ErrorKind::AddrInUse) {
        return RouterProbe::NoProcess(bound);
    }
    let scheme = if cert.is_some() { "https" } else { "http" };
    let trust = cert.map_or(Trust::System, |cert| Trust::Pinned(cert.to_owned()));
    let Ok(http) = Http::new(&format!("{scheme}://{}", reachable(addr)), &trust, None) else {
        return RouterProbe::NoProcess(bound);
    };
    match http.send(&Call::get("/health/ready", "checking its readiness")).await {
        Ok(answer) if answer.status() == StatusCode::OK => RouterProbe::Router { ready: true },
        Ok(answer) if answer.status() == StatusCode::SERVICE_UNAVAILABLE => {
            RouterProbe::Router { ready: false }
        }
        Ok(answer) => RouterProbe::OtherProcess(format!("it answers {}", answer.status())),
        Err(ClientError::Unreachable { .. }) => RouterProbe::NoProcess(bound),
        Err(error) => RouterProbe::OtherProcess(error.to_string()),
    }
}

/// Address at which to reach a process that listens on all addresses.
fn reachable(addr: &str) -> String {
    match host_and_port(addr) {
        Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("::", port)) => format!("[::1]:{port}"),
        _ => addr.to_owned(),
    }
}

fn try_bind(addr: &str) -> BindResult {
    if !local::is_this_machine(addr) {
        return Err(ErrorKind::AddrNotAvailable);
    }
    TcpListener::bind(addr).map(drop).map_err(|error| error.kind())
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::super::peers::NodeAnswer;
    use super::*;

    fn level(probed: &ProbeResult, bound: BindResult) -> Level {
        judge_node(&NodeConfig::local(2), "ranch", probed, bound).level
    }

    #[test]
    fn an_address_must_be_free_or_used_by_its_node() {
        let answer = NodeAnswer { node: 2, ranch: "ranch".to_owned(), ..NodeAnswer::default() };
        let in_use = Err(ErrorKind::AddrInUse);
        assert_eq!(level(&ProbeResult::Node(answer.clone()), in_use), Level::Ok);
        let other = NodeAnswer { node: 3, ..answer };
        assert_eq!(level(&ProbeResult::Node(other), in_use), Level::Problem);
        assert_eq!(level(&ProbeResult::Refused, Ok(())), Level::Ok);
        assert_eq!(level(&ProbeResult::OtherProcess("x".to_owned()), in_use), Level::Problem);
        let not_ours = Err(ErrorKind::AddrNotAvailable);
        let finding = judge_node(&NodeConfig::local(2), "ranch", &ProbeResult::Refused, not_ours);
        assert_eq!(finding.level, Level::Problem);
        assert!(finding.says.contains("not an address of this machine"));
    }

    #[test]
    fn a_removed_node_is_a_problem() {
        assert!(check_removal(&[NodeConfig::local(2)], false).is_none());
        assert!(check_removal(&[], true).is_none());
        assert_eq!(check_removal(&[NodeConfig::local(2)], true).unwrap().level, Level::Problem);
    }

    #[test]
    fn a_router_must_be_ready_or_absent() {
        let level = |router| judge_router("[router] listen", "127.0.0.1:1337", &router).level;
        assert_eq!(level(RouterProbe::Router { ready: true }), Level::Ok);
        assert_eq!(level(RouterProbe::Router { ready: false }), Level::Problem);
        assert_eq!(level(RouterProbe::NoProcess(Ok(()))), Level::Ok);
        assert_eq!(level(RouterProbe::NoProcess(Err(ErrorKind::AddrInUse))), Level::Problem);
        assert_eq!(level(RouterProbe::OtherProcess("it answers 404".to_owned())), Level::Problem);
    }

    #[tokio::test]
    async fn the_process_at_an_address_is_identified() {
        let addr = ranch_chaos::layout::free_ports(1).unwrap()[0].to_string();
        let listener = tokio::net::TcpListener::bind(&addr).await.unwrap();
        let closing = tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        assert!(matches!(probe_router(&addr, None).await, RouterProbe::OtherProcess(_)));
        closing.abort();
        // The task ends at its next wait and drops the listener.
        assert!(closing.await.is_err());
        assert_eq!(probe_router(&addr, None).await, RouterProbe::NoProcess(Ok(())));
        assert_eq!(
            probe_router("192.0.2.1:1", None).await,
            RouterProbe::NoProcess(Err(ErrorKind::AddrNotAvailable))
        );
        assert_eq!(reachable("0.0.0.0:1337"), "127.0.0.1:1337");
    }
}
