//! The main tasks of simulated nodes and routers. They correspond to `ranch node` and
//! `ranch router`, without files of the configuration, signals and TLS.

use std::error::Error;
use std::sync::Arc;

use ranch_config::Config;
use ranch_config::memory;
use ranch_net::link::{Listener, RemoteShards};
use ranch_node::Node;
use ranch_proto::NodeId;
use ranch_router::Options;
use tokio::sync::oneshot;

use crate::cluster::{Cluster, router_link_options};
use crate::world::process::Process;

type Failure = Box<dyn Error + Send + Sync>;

/// Runs a node until it is asked to stop or fails.
pub(crate) async fn node(process: &Process, id: u32, config: &Config) -> Result<(), Failure> {
    let cluster = Cluster::new(process.world);
    let options = cluster.node_options(NodeId(id), config)?;
    let (listen, router_options) = (options.node.listen.clone(), router_options(config, true));
    let mut node = tokio::select! {
        started = Node::start(options) => started?,
        () = process.stop.notified() => return Ok(()),
    };
    let _ = process.shards.set(node.shards());
    let (stop_router, router_stopped) = oneshot::channel::<()>();
    let mut router = None;
    if let Some(addr) = listen {
        let (listener, stopped) =
            (Listener::bind(&addr, false).await?, async { _ = router_stopped.await });
        let (shards, control) = (node.shards(), ranch_control::start);
        let serving = ranch_router::serve(listener, shards, router_options, control, stopped);
        router = Some(tokio::spawn(serving));
    }
    let fault = tokio::select! {
        () = process.stop.notified() => None,
        fault = node.fault() => Some(fault),
        () = process.abandon.notified() => {
            node.abandon().await;
            return std::future::pending().await;
        }
    };
    drop(stop_router);
    if let Some(router) = router {
        router.await??;
    }
    if let Some(fault) = fault {
        node.abandon().await;
        return Err(fault.into());
    }
    node.stop().await;
    Ok(())
}

/// Runs a stand-alone router until it is asked to stop.
pub(crate) async fn router(process: &Process, config: &Config) -> Result<(), Failure> {
    let listener = Listener::bind(&process.host.http_addr().to_string(), false).await?;
    let nodes: Vec<_> =
        config.nodes.iter().map(|node| (NodeId(node.id), node.addr.clone())).collect();
    let links = router_link_options();
    let (shards, stopped) = (Arc::new(RemoteShards::start(&nodes, links)), process.stop.notified());
    let options = router_options(config, false);
    Ok(ranch_router::serve(listener, shards, options, ranch_control::start, stopped).await?)
}

fn router_options(config: &Config, is_embedded: bool) -> Options {
    let memory_bytes = memory::router_bytes(&config.limits, is_embedded);
    Options { memory_bytes, ..Options::from_config(&config.router, &config.limits) }
}
