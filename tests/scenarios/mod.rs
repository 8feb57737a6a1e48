//! Short scenarios of `ranch-chaos` with fixed seeds, and a canary: an artificial error that the
//! checker must always find. The simulation gives other faults to the same checkers, but it
//! has neither real sockets nor real signals. Most belong to `make test-long`. `make chaos` runs
//! all scenarios, and for longer.

use std::time::Duration;

use ranch_chaos::run::{Plan, run};
use ranch_chaos::scenario::{Promise, Topology};
use ranch_chaos::workload::Mix;
use ranch_chaos::world::relay::Relay;
use ranch_chaos::{Scenario, Workload, World, check, report};

use crate::support::programs::skip;
use crate::support::{BINARY, small_ranch, this_test_args};

/// Factor for promised times, because these are debug builds on any machine.
const SLACK: f64 = 10.0;
const FAULTS: Duration = Duration::from_secs(12);
/// Requests per second in scenarios without a rate, which would use the whole machine.
const RATE_PER_S: u32 = 200;
/// Set for a test that runs in namespaces of its own.
const IN_WORLD: &str = "RANCH_TEST_IN_WORLD";

/// Runs a scenario, and fails unless each of its promises was tested and kept.
async fn check_scenario(mut scenario: Scenario, seed: u64, duration: Duration) {
    scenario.workload.rate_per_s.get_or_insert(RATE_PER_S);
    // Only ageing needs its own disks, so other worlds count as those of a user.
    let world = if scenario.ageing.is_some() { World::Root } else { World::User };
    let world = std::env::var_os(IN_WORLD).map(|_| world);
    let plan = Plan {
        scenario,
        seed,
        duration,
        binary: BINARY.into(),
        other_binary: None,
        slack: SLACK,
        world,
    };
    let outcome = run(&plan, |line| println!("{line}")).await.expect("the ranch can be run");
    println!("{}", report::text(&plan, &outcome));
    if !outcome.is_good() {
        let kept = std::env::temp_dir().join(format!("ranch-failed-{}", plan.scenario.name));
        report::save(&kept, &plan, &outcome).expect("the history can be kept");
        panic!("history and logs are kept in {}", kept.display());
    }
}

/// Runs the calling test again in namespaces in which packets can be delayed.
async fn run_in_world() {
    let Some(world) = World::granted().ok().filter(|_| Relay::is_possible()) else {
        return skip("delaying packets needs namespaces and /dev/net/tun");
    };
    run_again(world).await;
}

async fn run_again(world: World) {
    let mut test = world.command(&std::env::current_exe().unwrap());
    let status = test.args(this_test_args()).env(IN_WORLD, "1").status().await;
    assert!(status.unwrap().success(), "the test in the namespaces failed");
}

/// R1, R2, R3, R4, R6, R10.
#[tokio::test(flavor = "multi_thread")]
async fn killed_leaders() {
    check_scenario(Scenario::find("kill-leader").unwrap(), 1, FAULTS).await;
}

/// R1, R2, R3, R4, R6, R10.
#[tokio::test(flavor = "multi_thread")]
async fn paused_leaders() {
    check_scenario(Scenario::find("pause-leader").unwrap(), 2, FAULTS).await;
}

/// R1, R2, R3, R10, R23, with one paused router.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_loses_its_router() {
    let faults = vec!["pause".to_owned()];
    let mut scenario = Scenario::find("lost-router").unwrap().restrict(faults).unwrap();
    scenario.ranch.topology = Topology::Processes;
    check_scenario(scenario, 1, Duration::from_secs(1)).await;
}

/// R1, R2, R3, R4, R5, R10.
#[tokio::test(flavor = "multi_thread")]
async fn tenants_near_their_quota() {
    check_scenario(Scenario::find("quota-edge").unwrap(), 3, FAULTS).await;
}

/// R1, R2, R3, R4, R7, R10.
#[tokio::test(flavor = "multi_thread")]
async fn joining_and_leaving_nodes() {
    let mut scenario = Scenario::find("grow-shrink").unwrap();
    (scenario.workload.tenants, scenario.workload.clients) = (20, 40);
    scenario.workload.rate_per_s = Some(100);
    check_scenario(scenario, 4, FAULTS).await;
}

/// R1, R2, R3, R4, R10, R17, with the faults that need no namespaces.
#[tokio::test(flavor = "multi_thread")]
async fn competing_for_locks() {
    let faults = vec!["pause".to_owned(), "kill".to_owned()];
    let mut scenario = Scenario::find("locks").unwrap().restrict(faults).unwrap();
    scenario.ranch.topology = Topology::Processes;
    check_scenario(scenario, 6, FAULTS).await;
}

/// R1, R2, R3, R4, R10.
#[tokio::test(flavor = "multi_thread")]
async fn operations_on_folders() {
    check_scenario(Scenario::find("folders").unwrap(), 8, FAULTS).await;
}

/// R1, R2, R3, R4, R10, with operations on large folders, and the faults that need no namespaces.
#[tokio::test(flavor = "multi_thread")]
async fn moving_tenants() {
    let faults = vec!["pause".to_owned(), "kill".to_owned()];
    let mut scenario = Scenario::find("move-tenants").unwrap().restrict(faults).unwrap();
    scenario.ranch.topology = Topology::Processes;
    check_scenario(scenario, 7, FAULTS).await;
}

/// R1, R2, R3, R4, R14, with the loads that need no stored data, and few open files.
#[tokio::test(flavor = "multi_thread")]
async fn a_loud_tenant() {
    let loads = ["batches", "watches", "folders", "tenant-move"].map(str::to_owned);
    let mut scenario = Scenario::find("noisy-neighbour").unwrap().restrict(loads.into()).unwrap();
    (scenario.workload.clients, scenario.workload.rate_per_s) = (40, Some(40));
    let neighbour = scenario.neighbour.as_mut().unwrap();
    (neighbour.notes, neighbour.moved_mib) = (3_000, 2);
    neighbour.open_files = Some(1_024);
    check_scenario(scenario, 5, Duration::from_secs(9)).await;
}

/// R1, R2, R3, R4, with a survivor that is behind, and during a move of a shard.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_majority() {
    let mut scenario = Scenario::find("majority-lost").unwrap();
    scenario.disasters.truncate(2);
    check_scenario(scenario, 6, Duration::ZERO).await;
}

/// R1, R2, R3, R4, with TLS and two survivors.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_majority_of_five() {
    let mut scenario = Scenario::find("majority-lost-of-five").unwrap();
    scenario.disasters.truncate(1);
    check_scenario(scenario, 7, Duration::ZERO).await;
}

/// R1, R8, R22, for one season on smaller disks.
#[tokio::test(flavor = "multi_thread")]
async fn an_ageing_cluster() {
    if std::env::var_os(IN_WORLD).is_some() {
        let mut scenario = Scenario::find("ageing").unwrap();
        scenario.ranch.disk_mib = 512;
        check_scenario(scenario, 1, Duration::ZERO).await;
    } else if matches!(World::granted(), Ok(World::Root)) {
        run_again(World::Root).await;
    } else {
        skip("only root can mount the small file systems of this test");
    }
}

/// R1, R19, for one round of episodes.
#[tokio::test(flavor = "multi_thread")]
async fn a_bad_day() {
    check_scenario(Scenario::find("bad-day").unwrap(), 1, Duration::ZERO).await;
}

/// R1, R2, R3, R4, R10, and a calm phase with the default timeouts. Then one site is cut off.
#[tokio::test(flavor = "multi_thread")]
async fn three_sites() {
    if std::env::var_os(IN_WORLD).is_none() {
        return run_in_world().await;
    }
    let mut scenario = Scenario::find("three-sites").unwrap();
    scenario.faults.truncate(1);
    (scenario.workload.tenants, scenario.workload.clients) = (2, 12);
    scenario.workload.scrolls = 2;
    let sites = scenario.sites.as_mut().unwrap();
    (sites.calm_s, sites.upload_bytes) = (5, 600_000);
    check_scenario(scenario, 3, Duration::from_secs(1)).await;
}

/// R1, R2, R3, R4, R6, R10.
#[tokio::test(flavor = "multi_thread")]
async fn bad_links() {
    if std::env::var_os(IN_WORLD).is_none() {
        return run_in_world().await;
    }
    check_scenario(Scenario::find("bad-links").unwrap(), 1, 3 * FAULTS).await;
}

/// R1, R2, R3, R4, R6, R10.
#[tokio::test(flavor = "multi_thread")]
async fn home_network() {
    if std::env::var_os(IN_WORLD).is_none() {
        return run_in_world().await;
    }
    check_scenario(Scenario::find("home-network").unwrap(), 1, FAULTS).await;
}

/// A client deletes scrolls without recording it, like a ranch that loses writes.
#[tokio::test(flavor = "multi_thread")]
async fn the_checker_finds_the_canary() {
    let (ranch, key) = small_ranch("will").await;
    let workload = Workload {
        canary: true,
        mix: Mix { append: 80, write: 0, delete: 0, ..Mix::PLAIN },
        ..Workload::new(ranch.addr(), "will", &key)
    };
    let running = workload.start();
    running.progress(300, Duration::from_mins(1)).await.expect("writes");
    let history = running.finish().await.expect("every scroll can be read in the end");
    let violations = check(&history).expect_err("the checker finds no lost write");
    assert!(violations.iter().any(|found| found.concerns(Promise::R1)), "{violations:?}");
}
