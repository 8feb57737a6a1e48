//! What a router needs from its control plane: administration, health, tenants files and
//! notifications.
//!
//! The crate `ranch-control` implements this interface with the [`toolkit`](crate::toolkit). The
//! router does not depend on that crate, so the control plane is an argument of `serve`.

use std::any::Any;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ranch_proto::shards::AnyShards;
use tokio::sync::Mutex;

use crate::forwarding::App;
use crate::options::Options;
use crate::routes::Route;

/// Creates a router's control plane. The router calls it once, before it accepts connections.
pub type StartControlPlane = fn(Arc<AnyShards>, &Options) -> Box<dyn ControlPlane>;

/// The control plane of one router. Its handlers get it as an input, and downcast it to reach their
/// state.
pub trait ControlPlane: Any + Send + Sync {
    /// The routes that the router serves in addition to its own.
    fn routes(&self) -> &'static [Route];

    /// Does the background work until the router drops the future. While the work holds `busy`, a
    /// stopping router waits briefly for it.
    fn run<'a>(&'a self, app: &'a App, busy: &'a Mutex<()>) -> BoxFuture<'a, ()>;

    /// Tells load balancers that the router will stop. Returns false if there is none to tell.
    fn announce_stop(&self) -> bool;
}
