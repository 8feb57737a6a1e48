//! A router's control plane: administration, health, tenants files and notifications.
//!
//! [`start`] plugs it into a router as a [`ControlPlane`]. The router identifies and admits each
//! request, and then calls the handler from this crate's route table. Handlers use the router only
//! through [`ranch_router::toolkit`]. The tests over HTTP are in `router/tests/http`.
//!
//! Each of these layers imports only those after it:
//!
//! - `routes` has the route table. `openapi` describes the routes of both crates.
//! - `admin` has the endpoints: for administrators, for health checks, and for a tenant's own keys.
//! - `notifications` sends problems to a webhook.
//! - `cluster` runs the status checks, and `tenants_file` follows a tenants file.
//! - `tenant_records` has the checks that the API and the tenants file share.
//! - `error` has the errors that only these endpoints return.

mod admin;
mod cluster;
mod error;
mod notifications;
mod openapi;
mod routes;
mod tenant_records;
mod tenants_file;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ranch_proto::shards::AnyShards;
use ranch_router::routes::Route;
use ranch_router::toolkit::App;
use ranch_router::{ControlPlane, Options};
use tokio::sync::Mutex;

use cluster::monitor::Monitor;

pub use cluster::thefts::readmission_message;
pub use tenants_file::{Summary, TenantsFile, TenantsFileError};

/// A router is behind a load balancer if one has asked within this time.
const BALANCER_INTERVAL_MAX: Duration = Duration::from_mins(1);

/// Creates a router's control plane, and starts to follow the tenants file if there is one. Pass
/// this function to [`ranch_router::serve`].
pub fn start(shards: Arc<AnyShards>, options: &Options) -> Box<dyn ControlPlane> {
    let file = options.tenants_file.clone().map(|path| TenantsFile::start(shards, path));
    Box::new(Monitor::new(file))
}

impl ControlPlane for Monitor {
    fn routes(&self) -> &'static [Route] {
        routes::ROUTES
    }

    fn run<'a>(&'a self, app: &'a App, busy: &'a Mutex<()>) -> BoxFuture<'a, ()> {
        Box::pin(notifications::run(app, self, busy))
    }

    fn announce_stop(&self) -> bool {
        let asked = *self.balancer_asked.lock();
        let has_balancer = asked.is_some_and(|at| at.elapsed() < BALANCER_INTERVAL_MAX);
        if has_balancer {
            self.is_stopping.store(true, Relaxed);
        }
        has_balancer
    }
}
