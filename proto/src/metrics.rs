//! Building metrics. Nodes send them to routers, which print them for Prometheus.

use crate::schema::metric_family::Kind;
use crate::schema::{Metric, MetricFamily};

/// Name and value of a label.
pub type Label<'a> = (&'a str, &'a str);

impl MetricFamily {
    fn new(kind: Kind, name: &str, help: &str) -> Self {
        let metrics = Vec::new();
        Self { kind: kind.into(), name: name.to_owned(), help: help.to_owned(), metrics }
    }

    /// A family of values that can increase and decrease.
    #[must_use]
    pub fn gauge(name: &str, help: &str) -> Self {
        Self::new(Kind::Gauge, name, help)
    }

    /// A family of values that only increase until the process restarts.
    #[must_use]
    pub fn counter(name: &str, help: &str) -> Self {
        Self::new(Kind::Counter, name, help)
    }

    #[must_use]
    pub fn histogram(name: &str, help: &str) -> Self {
        Self::new(Kind::Histogram, name, help)
    }

    /// Adds a value to a gauge or counter.
    pub fn push(&mut self, labels: &[Label<'_>], value: f64) {
        self.metrics.push(Metric { labels: flat(labels), value, ..Metric::default() });
    }

    /// Adds a histogram. `counts` has one element more than `bounds`, for observations above the
    /// last bound. The counts are not cumulated.
    pub fn push_histogram(
        &mut self,
        labels: &[Label<'_>],
        bounds: &[f64],
        counts: &[u64],
        sum: f64,
    ) {
        debug_assert_eq!(bounds.len() + 1, counts.len(), "one count for each bound and one more");
        self.metrics.push(Metric {
            labels: flat(labels),
            value: sum,
            bounds: bounds.to_vec(),
            counts: counts.to_vec(),
        });
    }

    /// As [`MetricFamily::push`], for chaining.
    #[must_use]
    pub fn with(mut self, labels: &[Label<'_>], value: f64) -> Self {
        self.push(labels, value);
        self
    }
}

fn flat(labels: &[Label<'_>]) -> Vec<String> {
    labels.iter().flat_map(|(name, value)| [(*name).to_owned(), (*value).to_owned()]).collect()
}
