//! Compares real processes with the model: through all APIs, and during an upgrade.
//!
//! `RANCH_PREVIOUS_BINARY` names `ranch` of the last release. Without it, this binary imitates
//! that release.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_chaos::nemesis::is_healthy;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Client, Layout, Ranch};
use ranch_model::{
    Coverage, Driver, Environment, Feature, Features, Request, Response, Session, Setup, shrink,
};

use crate::lifecycle::LIMIT;
use crate::lifecycle::released::PREVIOUS_BINARY;
use crate::lifecycle::versions::{OLD, OLD_FORMAT, VERSIONS};
use crate::support::{BINARY, start_and_wait};

const REPLAYS_MAX: usize = 60;

struct HttpDriver {
    environment: Environment,
    client: Client,
    start: Instant,
}

impl HttpDriver {
    fn new(ranch: &Ranch, environment: &Environment) -> Self {
        Self { environment: environment.clone(), client: ranch.client(None), start: Instant::now() }
    }
}

impl Driver for HttpDriver {
    fn environment(&self) -> &Environment {
        &self.environment
    }

    async fn send(&mut self, request: &Request) -> Result<Response, String> {
        self.client.send_for_model(request).await
    }

    fn now_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    async fn pause(&mut self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }
}

fn environment() -> Environment {
    Environment {
        admin_key: ADMIN_KEY.to_owned(),
        features: Features::all().without(&[Feature::Faults]),
        lowers_limits: false,
        has_faults: false,
        wait_max_ms: 100,
        margin_ms: 1_500,
        lateness_ms: 20_000,
        propagation_ms: 500,
    }
}

#[tokio::test]
async fn all_apis_agree_with_the_model() {
    let ranch = Ranch::launch(BINARY, &Layout::default()).await.unwrap();
    let environment = environment();
    let run = async |seed| {
        let mut setup = Setup::random(seed, &environment);
        if seed == 0 {
            setup.features = environment.features;
        }
        let mut session = Session::open(HttpDriver::new(&ranch, &environment), setup).await?;
        session.generate(150).await.map(|()| session.coverage().clone())
    };
    let mut coverage = Coverage::default();
    for outcome in join_all((0..8).map(run)).await {
        match outcome {
            Ok(more) => coverage.add(&more),
            Err(failure) => {
                let start = async |_: &Setup| HttpDriver::new(&ranch, &environment);
                panic!("{}", shrink(failure, REPLAYS_MAX, start).await);
            }
        }
    }
    assert!(coverage.operations > 600 && coverage.routes.contains(&("POST", "/mcp")), "{coverage}");
}

/// Each session keeps its tenant from the old version through the restarts to the new version.
#[tokio::test]
async fn an_upgrade_agrees_with_the_model() {
    let released = std::env::var_os(PREVIOUS_BINARY);
    let layout = Layout { hold_version: true, ..Layout::default() };
    let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
    for id in ranch.node_ids() {
        match &released {
            Some(binary) => ranch.node(id).unwrap().set_program(Path::new(binary)),
            None => ranch.node(id).unwrap().set_env(VERSIONS, Some(OLD)),
        }
    }
    start_and_wait(&mut ranch).await;
    let status = ranch.client(Some(ADMIN_KEY)).get("/api/v2/admin/cluster").await.unwrap().text();
    assert!(status.contains(&format!(r#""cluster_version":{OLD_FORMAT}"#)), "{status}");

    let environment = Environment { has_faults: true, ..environment() };
    let mut sessions = Vec::new();
    for seed in 100..104 {
        let setup = Setup::random(seed, &environment);
        let driver = HttpDriver::new(&ranch, &environment);
        sessions.push(Session::open(driver, setup).await.unwrap());
    }
    let is_upgraded = Cell::new(false);
    let upgrade = async {
        for id in ranch.node_ids() {
            let node = ranch.node(id).unwrap();
            node.stop(LIMIT).await.unwrap();
            node.set_program(Path::new(BINARY));
            node.set_env(VERSIONS, None);
            node.start().unwrap();
            ranch.wait_cluster("the upgraded node", LIMIT, is_healthy).await.unwrap();
        }
        ranch.finish_upgrade().await.unwrap();
        is_upgraded.set(true);
    };
    for outcome in join_all(sessions.iter_mut().map(|session| session.generate(60))).await {
        outcome.unwrap();
    }
    let during = sessions.iter_mut().map(async |session| {
        while !is_upgraded.get() {
            session.generate(1).await.unwrap();
            session.driver().pause(20).await;
        }
        session.driver().pause(environment.propagation_ms).await;
        session.set_features(environment.features.without(&[Feature::Mcp, Feature::Waits]));
        session.generate(80).await.unwrap();
    });
    tokio::join!(upgrade, join_all(during));
    assert!(sessions.iter().any(|session| !session.is_abandoned()));
}
