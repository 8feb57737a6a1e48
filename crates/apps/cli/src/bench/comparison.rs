//! Summarizes rounds in which several targets took turns.
//!
//! The speed of a machine drifts, so a ratio is taken within each round, never between rounds.

use ranch_platform::plural::counted;
use ranch_terminal::text;
use serde::Serialize;

use super::report::{Report, Times};

/// One figure of one target over all rounds.
#[derive(Debug, Serialize)]
pub struct Row {
    operation: &'static str,
    figure: &'static str,
    target: String,
    value: Spread,
    /// The first target's figure divided by this target's figure; absent for the first target.
    ratio: Option<Spread>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Spread {
    median: f64,
    min: f64,
    max: f64,
}

impl Spread {
    fn of(values: impl Iterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<_> = values.collect();
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        let median = values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]);
        Some(Self { median, min, max })
    }

    fn text(&self) -> String {
        let Self { median, min, max } = self;
        let digits = if *median < 100.0 { 2 } else { 0 };
        format!("{median:.digits$} ({min:.digits$} to {max:.digits$})")
    }
}

type Figure = fn(&Times) -> f64;

const FIGURES: [(&str, Figure); 3] = [
    ("per_second", |times| times.per_second),
    ("p50_ms", |times| times.p50_ms),
    ("p99_ms", |times| times.p99_ms),
];

/// The results of all rounds.
#[derive(Debug, Serialize)]
pub struct Comparison {
    summary: Vec<Row>,
    /// For each round, one report for each target.
    rounds: Vec<Vec<Report>>,
}

impl Comparison {
    pub fn new(rounds: Vec<Vec<Report>>) -> Self {
        let mut summary = Vec::new();
        for operation in ["read", "write"] {
            for (figure, value_of) in FIGURES {
                let value = |report: &Report| report.times(operation).map(value_of);
                for (index, report) in rounds.first().into_iter().flatten().enumerate() {
                    let values = rounds.iter().filter_map(|round| value(&round[index]));
                    let ratio = |round: &Vec<_>| Some(value(&round[0])? / value(&round[index])?);
                    let ratio = Spread::of(rounds.iter().filter_map(ratio)).filter(|_| index > 0);
                    if let Some(value) = Spread::of(values) {
                        let target = report.system().to_owned();
                        summary.push(Row { operation, figure, target, value, ratio });
                    }
                }
            }
        }
        Self { summary, rounds }
    }

    /// Formats the summary as a table.
    pub fn text(&self) -> String {
        let heading = ["", "", "TARGET", "MEDIAN (RANGE)", "FIRST TARGET / THIS ONE"];
        let mut rows = vec![heading.map(str::to_owned).to_vec()];
        rows.extend(self.summary.iter().map(|row| {
            let ratio = row.ratio.as_ref().map_or_default(Spread::text);
            let names = [row.operation, row.figure, &row.target].map(str::to_owned);
            names.into_iter().chain([row.value.text(), ratio]).collect()
        }));
        let failed: u64 = self.rounds.iter().flatten().map(Report::failed).sum();
        let (rounds, failed) =
            (counted(self.rounds.len(), "round"), counted(failed, "failed request"));
        format!("{}{rounds}, {failed}\n", text::table(&rows))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser as _;

    use super::super::load::Measurements;
    use super::super::{BenchArgs, TargetKind};
    use super::*;

    #[test]
    fn ratios_are_taken_within_rounds() {
        let args = BenchArgs::parse_from(["bench"]);
        let report = |target, writes| {
            let mut measurements = Measurements::new();
            measurements.writes.record_n(1_000, writes).unwrap();
            Report::new(&args, target, Duration::from_secs(1), &measurements)
        };
        let round = |(a, b)| vec![report(TargetKind::Ranch, a), report(TargetKind::Nats, b)];
        let comparison = Comparison::new([(200, 100), (900, 300), (400, 400)].map(round).into());
        let [ranch, nats, ..] = &comparison.summary[..] else { panic!("too few rows") };
        assert_eq!(ranch.value, Spread { median: 400.0, min: 200.0, max: 900.0 });
        assert_eq!(nats.ratio, Some(Spread { median: 2.0, min: 1.0, max: 3.0 }));
        assert!(comparison.text().contains("2.00 (1.00 to 3.00)"));
    }
}
