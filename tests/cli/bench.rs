//! `ranch bench` spreads its clients, and deletes the tenants that it creates.

use std::process::Stdio;

use ranch_chaos::Ranch;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use crate::support::{
    admin_get, assert_contains, assert_refused, command, pid_of, refusal, small_ranch, stdout,
    wait_until,
};

/// Starts a benchmark that creates its own tenants.
fn bench(ranch: &Ranch, args: &[&str]) -> Child {
    let mut bench = command(ranch, ["bench", "--clients", "4", "--tenants", "2", "--json"]);
    bench.args(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

async fn tenants(ranch: &Ranch) -> Vec<String> {
    let list = admin_get(ranch, "tenants").await;
    let tenants = list["tenants"].as_array().unwrap().iter();
    tenants.map(|tenant| tenant["tenant_id"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn temporary_tenants_are_deleted_after_a_run_and_after_an_interrupt() {
    let (ranch, _) = small_ranch("will").await;
    let finished = bench(&ranch, &["--seconds", "1", "--keys", "20"]).wait_with_output().await;
    assert_contains(&stdout(&finished.unwrap()), &["\"operations\""]);
    assert_eq!(tenants(&ranch).await, ["will"]);

    // It is interrupted while it creates tenants or writes the scrolls that it will read.
    let preparing = bench(&ranch, &["--keys", "100000"]);
    wait_until("a temporary tenant", async || tenants(&ranch).await.len() > 1).await;
    kill_process(pid_of(&preparing), Signal::INT).unwrap();
    assert_refused(&preparing.wait_with_output().await.unwrap(), &["interrupted"]);
    assert_eq!(tenants(&ranch).await, ["will"]);

    let mut measuring = bench(&ranch, &["--seconds", "3600", "--interval", "1", "--keys", "20"]);
    let mut lines = BufReader::new(measuring.stdout.take().unwrap()).lines();
    lines.next_line().await.unwrap().expect("the results of the first second");
    kill_process(pid_of(&measuring), Signal::INT).unwrap();
    stdout(&measuring.wait_with_output().await.unwrap());
    assert_eq!(tenants(&ranch).await, ["will"]);

    let args = ["--target", "ranch,ranch", "--seconds", "1", "--keys", "20", "--keep-tenants"];
    let compared = bench(&ranch, &args).wait_with_output().await.unwrap();
    let compared: Value = serde_json::from_slice(&compared.stdout).unwrap();
    assert!(compared["summary"][1]["ratio"]["median"].as_f64() > Some(0.0), "{compared}");
    assert_eq!(tenants(&ranch).await.len(), 3);
}

#[tokio::test]
async fn text_and_binary_values_from_a_file_are_written_and_read_in_several_rounds() {
    let (ranch, _) = small_ranch("will").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for content in [b"hay ", b"\xff\x17\0a"] {
        std::fs::write(&file, content.repeat(1_000)).unwrap();
        let path = file.path().to_str().unwrap();
        let args = [
            "--values",
            path,
            "--rounds=2",
            "--seconds=1",
            "--warmup-seconds=0",
            "--keys=4",
            "--mode=read",
        ];
        stdout(&bench(&ranch, &args).wait_with_output().await.unwrap());
    }
}

#[tokio::test]
async fn clients_are_spread_over_all_addresses_and_failed_requests_fail_the_command() {
    let (ranch, _) = small_ranch("will").await;
    let addresses = format!("{0},{0}/wrong", ranch.url());
    let args = ["--ranch-url", &addresses, "--mode", "write", "--seconds", "1", "--rate", "20"];
    let ended = bench(&ranch, &args).wait_with_output().await.unwrap();
    assert!(refusal(&ended).contains("10 requests failed"), "{ended:?}");
    let report: Value = serde_json::from_slice(&ended.stdout).unwrap();
    assert_eq!(report["operations"]["write"]["count"], 10, "{report}");
    assert_eq!(report["failures"]["404 Not Found"], 10, "{report}");
}
