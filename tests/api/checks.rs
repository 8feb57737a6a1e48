//! The status, health, metrics, alert rules and manual share one list of checks.

use ranch_api::admin::Check;
use ranch_chaos::ranch::{ADMIN_KEY, START_LIMIT};
use serde_json::json;

use crate::support::{
    cli, metric_values, ranch_with, small_ranch, stdout, wait_for_status, wait_until,
};

const ALERTS: &str = include_str!("../../deploy/ranch-alerts.yml");
const MANUAL: &str = include_str!("../../docs/reference/checks.md");

#[test]
fn the_manual_has_a_row_for_each_check() {
    let row = |Check { code, severity, blocks_upgrade, remedy }: &Check| {
        let blocks = if *blocks_upgrade { "yes" } else { "no" };
        (format!("| `{code}` | {} | {blocks} |", severity.name()), format!("| {remedy} |"))
    };
    let is_missing = |(start, end): &(String, String)| {
        !MANUAL.lines().any(|line| line.starts_with(start) && line.ends_with(end))
    };
    let missing = Check::ALL.iter().map(row).filter(is_missing);
    let missing: Vec<_> = missing.map(|(start, end)| format!("{start} CAUSE {end}")).collect();
    assert!(missing.is_empty(), "docs/reference/checks.md lacks:\n{}", missing.join("\n"));
}

#[test]
fn each_check_has_its_own_alert_or_the_common_one() {
    let (_, excluded) = ALERTS.split_once("code!~\"").unwrap();
    let excluded: Vec<_> = excluded.split('"').next().unwrap().split('|').collect();
    for Check { code, remedy, .. } in Check::ALL {
        let label = format!("code: {code} }}");
        let own = ALERTS.split("- alert: ").find(|rule| rule.contains(&label));
        assert_eq!(own.is_some(), excluded.contains(code), "{code}");
        let remedy = format!("remedy: \"{remedy}\"");
        assert!(own.is_none_or(|rule| rule.contains(&remedy)), "{code} lacks {remedy}");
    }
}

#[tokio::test]
async fn a_single_copy_is_a_warning_everywhere() {
    let (ranch, _) = small_ranch("will").await;
    let Check { code, remedy, .. } = Check::SINGLE_COPY;
    let status = stdout(&cli(&ranch, "", ["status"]).await);
    assert!(status.ends_with(&format!("loses data\n  [{code}] {remedy}\n")), "{status}");
    assert!(!status.contains("no problems"), "{status}");
    let tasks = stdout(&cli(&ranch, "", ["status", "--tasks"]).await);
    let row = tasks.lines().find(|line| line.contains(" heartbeats ")).expect(&tasks);
    let cells: Vec<_> = row.split_whitespace().collect();
    assert!(cells[2].parse::<u64>().unwrap() > 0 && row.trim_end().ends_with('-'), "{tasks}");
    let health = ranch.client(None).get("/health").await.unwrap().json();
    assert_eq!(health["checks"], json!([{"code": code, "severity": "warning", "remedy": remedy}]));
    let metrics = ranch.client(Some(ADMIN_KEY)).get("/api/v2/metrics").await.unwrap().text();
    let series = metrics.lines().filter(|line| line.starts_with("ranch_check_findings{"));
    let failing: Vec<_> = series.filter(|line| !line.ends_with(" 0")).collect();
    let labels = format!("code=\"{code}\",level=\"warning\",remedy=\"{remedy}\"");
    assert_eq!(failing, [format!("ranch_check_findings{{{labels}}} 1")]);
}

#[tokio::test]
async fn a_cluster_with_a_node_down_is_ready_but_not_settled() {
    let (mut ranch, _) = ranch_with("will").await;
    wait_for_status(ranch.client(None), "/health/ready?settled=true", 200, START_LIMIT).await;
    assert_eq!(metric_values(&ranch, "ranch_tolerated_node_failures ").await, [1.0]);
    ranch.node(2).unwrap().kill().unwrap();
    let step = "ranch_healing_step{node=\"2\"";
    wait_until("healing", async || metric_values(&ranch, step).await == [1.0]).await;
    assert_eq!(metric_values(&ranch, "ranch_tolerated_node_failures ").await, [0.0]);
    wait_for_status(ranch.client(None), "/health/ready", 200, START_LIMIT).await;
    let settled = ranch.client(None).get("/health/ready?settled=true").await.unwrap();
    assert_eq!(settled.status, 503);
    ranch.node(2).unwrap().start().unwrap();
    wait_for_status(ranch.client(None), "/health/ready?settled=true", 200, START_LIMIT).await;
}
