//! The Grafana dashboard and the alerts find what they look for in the metrics of a running ranch,
//! and each alert links to a panel about its metrics.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use ranch_chaos::Layout;
use ranch_chaos::ranch::ADMIN_KEY;
use serde_json::{Value, json};

use crate::support::launch;
use crate::support::programs::skip;

const DASHBOARD: &str = include_str!("../../deploy/ranch-dashboard.json");
const ALERTS: &str = include_str!("../../deploy/ranch-alerts.yml");
/// Exit status of the script if promtool cannot be installed.
const NOT_INSTALLABLE: i32 = 3;
/// Labels that Prometheus adds to the metrics of a router.
const TARGET: &str = "job=\"ranch\",instance=\"127.0.0.1:1337\"";
/// Time at which the expressions are evaluated. All series begin at 0 and have a value each minute.
const EVALUATED_AT: &str = "30m";

/// An expression, with the labels that its legend or its texts show.
struct Query {
    /// The panel or alert.
    owner: String,
    expr: String,
    labels: Vec<String>,
    /// Id of the panel, or of the one that the alert links to.
    panel: u64,
}

impl Query {
    /// Metrics that the expression names.
    fn metrics(&self) -> BTreeSet<&str> {
        let words = self.expr.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        words.filter(|word| word.starts_with("ranch_") || *word == "up").collect()
    }

    /// The expression without parts that hide whether a metric exists: comparisons return 0 or 1,
    /// and there are no default values.
    fn without_filters(&self) -> String {
        let mut expr = self.expr.replace("$__rate_interval", "5m").replace(" or vector(0)", "");
        for operator in ["==", "<", ">"] {
            expr = expr.replace(&format!(" {operator} "), &format!(" {operator} bool "));
        }
        expr
    }
}

/// Words of `text` that follow `start`.
fn words_after(text: &str, start: &str) -> Vec<String> {
    let rest = text.split(start).skip(1);
    let word = |rest: &str| {
        rest.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect::<String>()
    };
    rest.map(word).collect()
}

fn panels() -> Vec<Query> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            queries.push(Query {
                owner: panel["title"].as_str().unwrap().to_owned(),
                expr: target["expr"].as_str().unwrap().to_owned(),
                labels: words_after(target["legendFormat"].as_str().unwrap(), "{{"),
                panel: panel["id"].as_u64().unwrap(),
            });
        }
    }
    queries
}

fn alerts() -> Vec<Query> {
    let alert = |rule: &str| {
        let (owner, _) = rule.split_once('\n').unwrap();
        let (_, expr) = rule.split_once("expr: ").unwrap();
        // A folded expression continues until the next key.
        let lines = expr.lines().map(str::trim).filter(|line| *line != ">-");
        let lines = lines.take_while(|line| !line.starts_with("for:") && !line.starts_with("lab"));
        Query {
            owner: owner.to_owned(),
            expr: lines.collect::<Vec<_>>().join(" "),
            labels: words_after(rule, "$labels."),
            panel: words_after(rule, "viewPanel=")[0].parse().unwrap(),
        }
    };
    ALERTS.split("- alert: ").skip(1).map(alert).collect()
}

/// A line of a router's metrics as a series in Prometheus.
fn series(line: &str) -> String {
    let (series, _) = line.rsplit_once(' ').unwrap();
    match series.split_once('{') {
        Some((name, labels)) => format!("{name}{{{TARGET},{labels}"),
        None => format!("{series}{{{TARGET}}}"),
    }
}

/// Runs promtool; `None` if it cannot be installed here.
fn promtool(args: &[&str], file: &Path) -> Option<Output> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/promtool");
    let output = Command::new(script).args(args).arg(file).output().unwrap();
    if output.status.code() == Some(NOT_INSTALLABLE) {
        skip("promtool cannot be installed");
        return None;
    }
    Some(output)
}

/// Evaluates expressions on `metrics`. In the returned text, each expression that found something
/// is followed by its result: promtool prints results that differ from the expected one, and
/// nothing is expected.
fn evaluate(exprs: &[String], metrics: &str, file: &Path) -> Option<String> {
    let lines = metrics.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    // Prometheus itself adds a series for each target and for each alert. A healthy cluster
    // causes no errors.
    let own = [
        "up",
        "ALERTS{alertname=\"RanchSlow\",alertstate=\"firing\"}",
        "ranch_http_errors_total{kind=\"garbled\"}",
    ];
    let all = lines.map(series).chain(own.iter().map(|name| series(&format!("{name} 1"))));
    let input: Vec<_> = all.map(|s| json!({"series": s, "values": "1+1x30"})).collect();
    let test = |expr| json!({"expr": expr, "eval_time": EVALUATED_AT, "exp_samples": []});
    let tests: Vec<_> = exprs.iter().map(test).collect();
    let tests = json!({"tests": [
        {"interval": "1m", "input_series": input, "promql_expr_test": tests}
    ]});
    fs::write(file, tests.to_string()).unwrap();
    let output = promtool(&["test", "rules"], file)?;
    Some(String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[tokio::test]
async fn every_expression_finds_metrics_and_labels() {
    let (ranch, _) = launch(&Layout { tls: true, ..Layout::default() }, "first").await;
    let mut admin = ranch.client(Some(ADMIN_KEY));
    let key = ranch.add_tenant_with("near", 0.01, None).await.unwrap();
    let mut client = ranch.client(Some(&key));
    // Some metrics exist only while a tenant is near its quota, or after an error.
    for (bytes, status) in [(9_500, 200), (20_000, 507)] {
        let answer = client.write("q", "1.1.1/1.1.1/1.1.1", "x".repeat(bytes)).await.unwrap();
        assert_eq!(answer.status, status, "{}", answer.text());
    }
    // A router has metrics of a tenant once it has computed something for it.
    assert_eq!(client.get("/api/v2/search?re=x").await.unwrap().status, 200);
    let metrics = admin.get("/api/v2/metrics").await.unwrap().text();

    let queries: Vec<_> = panels().into_iter().chain(alerts()).collect();
    assert!(queries.len() > 50, "the expressions were not found");
    let exprs: Vec<_> = queries.iter().map(Query::without_filters).collect();
    let Some(found) = evaluate(&exprs, &metrics, &ranch.dir().join("expressions.json")) else {
        return;
    };
    let mut faults = Vec::new();
    for (query, expr) in queries.iter().zip(&exprs) {
        let Query { owner, labels, .. } = query;
        let Some((_, result)) = found.split_once(&format!("expr: {expr:?}, time")) else {
            faults.push(format!("{owner}: nothing found by {expr}"));
            continue;
        };
        let result = result.split("expr: ").next().unwrap_or_default();
        let missing = labels.iter().filter(|label| !result.contains(&format!("{label}=\"")));
        faults.extend(missing.map(|label| format!("{owner}: no label {label} in {expr}")));
    }
    assert!(faults.is_empty(), "{}\n{found}", faults.join("\n"));

    // As above, promtool prints the alert because none is expected.
    let name = metrics.lines().find(|line| line.starts_with("ranch_node_info{node=\"2\""));
    let input = [(name.unwrap(), "1x9"), ("ranch_up{node=\"2\"} 0", "0x9")];
    let input = input.map(|(line, values)| json!({"series": series(line), "values": values}));
    let alerts = json!([{"alertname": "RanchNodeDown", "eval_time": "5m"}]);
    let tests = json!([{"interval": "1m", "input_series": input, "alert_rule_test": alerts}]);
    let file = ranch.dir().join("alerts.json");
    fs::write(ranch.dir().join("rules.yml"), ALERTS).unwrap();
    fs::write(&file, json!({"rule_files": ["rules.yml"], "tests": tests}).to_string()).unwrap();
    let output = promtool(&["test", "rules"], &file).unwrap();
    let fired = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(fired.contains("Node 2 (node2) does not answer"), "{fired}");
    assert_eq!(ALERTS.matches("{{ $labels.node }}").count(), ALERTS.matches("node_info").count());
}

#[test]
fn each_alert_links_to_a_panel_about_its_metrics() {
    let panels = panels();
    for alert in alerts() {
        let linked = panels.iter().filter(|panel| panel.panel == alert.panel);
        let shown: BTreeSet<_> = linked.flat_map(Query::metrics).collect();
        let (owner, used) = (&alert.owner, alert.metrics());
        assert!(!used.is_disjoint(&shown), "{owner}: {used:?}, but its panel shows {shown:?}");
    }
}

#[test]
fn the_rules_are_valid_and_fire_when_they_should() {
    for (verb, file) in [("check", "deploy/ranch-alerts.yml"), ("test", "tests/api/alerts.yml")] {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        if let Some(Output { status, stdout, stderr }) = promtool(&[verb, "rules"], &file) {
            assert!(status.success(), "{}", String::from_utf8_lossy(&[stdout, stderr].concat()));
        }
    }
}
