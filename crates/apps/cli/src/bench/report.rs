//! Results as a table or as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use clap::ValueEnum;
use hdrhistogram::Histogram;
use ranch_platform::plural::counted;
use ranch_terminal::text;
use serde::Serialize;

use super::load::Measurements;
use super::{BenchArgs, TargetKind};

/// Heading of the rows that show intervals.
pub const ROW_HEADING: &str =
    "   FROM S            COUNT     PER S       P50       P99     P99.9  MAX (ms)\n";

/// Results of a run, or of an interval of it.
#[derive(Debug, Serialize)]
pub struct Report {
    target: String,
    mode: String,
    clients: u32,
    size: u32,
    keys: u32,
    tenants: u32,
    /// Start of the interval, in seconds from the start of the measurement.
    #[serde(skip_serializing_if = "Option::is_none")]
    from_seconds: Option<f64>,
    /// Duration, rounded to a tenth.
    seconds: f64,
    /// Requested rate per second; absent in a closed loop.
    rate: Option<u32>,
    /// By kind of request.
    operations: BTreeMap<&'static str, Times>,
    failures: BTreeMap<String, u64>,
    /// Steal time of the clients' machine, in milliseconds.
    stolen_ms: u64,
}

/// Latencies of one kind of request, in milliseconds.
#[derive(Debug, Serialize)]
pub struct Times {
    count: u64,
    pub per_second: f64,
    mean_ms: f64,
    pub p50_ms: f64,
    p90_ms: f64,
    p95_ms: f64,
    pub p99_ms: f64,
    p999_ms: f64,
    max_ms: f64,
}

impl Report {
    /// Summarizes what a run with these arguments measured in the time `took`.
    pub fn new(
        args: &BenchArgs,
        target: TargetKind,
        took: Duration,
        measurements: &Measurements,
    ) -> Self {
        let target = match target {
            TargetKind::Ranch => format!("ranch {}", args.ranch_urls().join(",")),
            TargetKind::Etcd => format!("etcd {}", args.etcd_url.join(",")),
            TargetKind::Nats => format!("nats {}", args.nats_url.join(",")),
        };
        let mode = args.mode.to_possible_value();
        let mode = mode.map_or_default(|mode| mode.get_name().to_owned());
        let all = [("read", &measurements.reads), ("write", &measurements.writes)];
        let seen = all.into_iter().filter(|(_, times)| !times.is_empty());
        Self {
            target,
            mode,
            clients: args.clients,
            size: args.size,
            keys: args.keys,
            tenants: args.tenants.unwrap_or(1),
            from_seconds: None,
            seconds: tenths(took),
            rate: args.rate,
            operations: seen.map(|(kind, times)| (kind, Times::new(times, took))).collect(),
            failures: measurements.failures.clone(),
            stolen_ms: measurements.stolen.as_millis() as u64,
        }
    }

    /// The same report, for an interval that began at `from`.
    pub fn at(self, from: Duration) -> Self {
        Self { from_seconds: Some(tenths(from)), ..self }
    }

    /// One line for each kind of request and each failure.
    pub fn rows(&self) -> String {
        let from = self.from_seconds.unwrap_or_default();
        let mut rows = String::new();
        for (kind, times) in &self.operations {
            let Times { count, per_second, p50_ms, p99_ms, p999_ms, max_ms, .. } = times;
            // Writing to a `String` cannot fail.
            let _ = writeln!(
                rows,
                "{from:9} {kind:6} {count:9} {per_second:9.0} {p50_ms:9.2} {p99_ms:9.2} \
                 {p999_ms:9.2} {max_ms:9.2}"
            );
        }
        for (why, count) in &self.failures {
            let _ = writeln!(rows, "{from:9} FAILED {count} x {why}");
        }
        if let Some(note) = self.note_of_stolen() {
            let _ = writeln!(rows, "{from:9} {note}");
        }
        rows
    }

    /// Mentions steal time, which makes requests slow.
    fn note_of_stolen(&self) -> Option<String> {
        let ms = self.stolen_ms;
        (ms > 0).then(|| format!("the hypervisor withheld the processor for {ms} ms (steal)"))
    }

    /// Name of the target without its addresses.
    pub fn system(&self) -> &str {
        self.target.split(' ').next().unwrap_or_default()
    }

    /// Results of reads or writes, if any succeeded.
    pub fn times(&self, operation: &str) -> Option<&Times> {
        self.operations.get(operation)
    }

    /// Number of failed requests.
    pub fn failed(&self) -> u64 {
        self.failures.values().sum()
    }

    /// Number of successful requests.
    pub fn succeeded(&self) -> u64 {
        self.operations.values().map(|times| times.count).sum()
    }

    pub fn most_frequent_failure(&self) -> String {
        let commonest = self.failures.iter().max_by_key(|(_, count)| **count);
        commonest.map_or_else(|| "none at all".to_owned(), |(failure, _)| failure.clone())
    }

    /// Formats the report as text.
    pub fn text(&self) -> String {
        let pace = self
            .rate
            .map_or_else(|| "closed loop".to_owned(), |rate| format!("open loop at {rate}/s"));
        let head = format!(
            "{}: {} of {}, {}, {}, {}, {pace}, {} s\n\n",
            self.target,
            self.mode,
            counted(self.size, "byte"),
            counted(self.clients, "client"),
            counted(self.tenants, "tenant"),
            counted(self.keys, "scroll"),
            self.seconds
        );
        let heading =
            ["", "COUNT", "PER S", "MEAN", "P50", "P90", "P95", "P99", "P99.9", "MAX (ms)"];
        let rows = self.operations.iter().map(|(kind, times)| times.row(kind));
        let table = text::headed_table(&heading, rows);
        let failures = self.failures.iter();
        let mut failures: Vec<_> =
            failures.map(|(why, count)| format!("FAILED {count} x {why}")).collect();
        if failures.is_empty() {
            failures.push("no failures".to_owned());
        }
        failures.extend(self.note_of_stolen());
        format!("{head}{table}\n{}\n", failures.join("\n"))
    }
}

fn tenths(time: Duration) -> f64 {
    (time.as_secs_f64() * 10.0).round() / 10.0
}

impl Times {
    fn new(times: &Histogram<u64>, took: Duration) -> Self {
        let ms = |quantile| times.value_at_quantile(quantile) as f64 / 1_000.0;
        let mean_us = times.mean().round();
        Self {
            count: times.len(),
            per_second: times.len() as f64 / took.as_secs_f64(),
            mean_ms: mean_us / 1_000.0,
            p50_ms: ms(0.5),
            p90_ms: ms(0.9),
            p95_ms: ms(0.95),
            p99_ms: ms(0.99),
            p999_ms: ms(0.999),
            max_ms: times.max() as f64 / 1_000.0,
        }
    }

    fn row(&self, kind: &str) -> Vec<String> {
        let mut row = vec![kind.to_owned(), self.count.to_string()];
        row.push(format!("{:.0}", self.per_second));
        let times = [self.mean_ms, self.p50_ms, self.p90_ms, self.p95_ms];
        let tail = [self.p99_ms, self.p999_ms, self.max_ms];
        row.extend(times.into_iter().chain(tail).map(|ms| format!("{ms:.2}")));
        row
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn times_are_in_milliseconds() {
        let mut measurements = Measurements::new();
        for us in 1..=1_000_u64 {
            measurements.writes.record(us * 10).unwrap();
        }
        let times = Times::new(&measurements.writes, Duration::from_secs(10));
        assert_eq!((times.count, times.per_second), (1_000, 100.0));
        assert!((times.p50_ms - 5.0).abs() < 0.02, "{}", times.p50_ms);
        assert!((times.p99_ms - 9.9).abs() < 0.02, "{}", times.p99_ms);
        assert!((times.max_ms - 10.0).abs() < 0.02, "{}", times.max_ms);
        assert_eq!(times.row("write")[..3], ["write", "1000", "100"]);
    }

    #[test]
    fn an_interval_has_one_row_for_each_kind_of_request() {
        let args = BenchArgs::parse_from(["bench", "--key", "k"]);
        let mut measurements = Measurements::new();
        measurements.writes.record(1_500).unwrap();
        measurements.failures.insert("429 too many".to_owned(), 2);
        measurements.stolen = Duration::from_millis(140);
        let report = Report::new(&args, TargetKind::Ranch, Duration::from_secs(5), &measurements);
        let rows = report.at(Duration::from_secs(10)).rows();
        let lines: Vec<_> = rows.lines().collect();
        assert_eq!(lines[0].len() + 1, ROW_HEADING.len(), "{rows}");
        assert!(lines[0].trim_start().starts_with("10 write"), "{rows}");
        assert_eq!(lines[1].trim_start(), "10 FAILED 2 x 429 too many");
        assert!(lines[2].ends_with("withheld the processor for 140 ms (steal)"), "{rows}");
    }
}
