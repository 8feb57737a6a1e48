//! The longest processor time of an entry in a turn, from the histograms of the nodes.

use std::collections::BTreeMap;

use crate::ranch::{ADMIN_KEY, Ranch};

const BUCKET: &str = "ranch_apply_cpu_seconds_bucket{";

/// For each node, the upper bounds of the buckets in seconds, with their cumulative counts.
#[derive(Debug, Default)]
pub(super) struct ApplyTimes(BTreeMap<String, Vec<(f64, u64)>>);

impl ApplyTimes {
    /// Requests the metrics. Nodes that do not answer or lack the histogram are omitted.
    pub async fn ask(ranch: &Ranch) -> Self {
        let response = ranch.client(Some(ADMIN_KEY)).get("/api/v2/metrics").await;
        response.map_or_default(|response| Self::parse(&response.text()))
    }

    fn parse(metrics: &str) -> Self {
        let buckets = metrics.lines().filter_map(|line| {
            let (node, rest) = line.strip_prefix(BUCKET)?.split_once(",le=\"")?;
            let (bound, count) = rest.split_once("\"} ")?;
            Some((node, (bound.parse().ok()?, count.parse().ok()?)))
        });
        let mut times = Self::default();
        for (node, bucket) in buckets {
            times.0.entry(node.to_owned()).or_default().push(bucket);
        }
        times
    }

    /// The bound of the highest bucket that has grown on any node, in milliseconds.
    pub fn longest_ms_since(&self, before: &Self) -> Option<f64> {
        let of_nodes = self.0.iter().filter_map(|(node, buckets)| {
            let pairs = buckets.iter().zip(before.0.get(node)?);
            let mut grown = pairs.map(|((bound, now), (_, then))| (bound, now.abs_diff(*then)));
            let (_, total) = grown.clone().next_back()?;
            grown.find(|(_, count)| *count == total).map(|(bound, _)| bound * 1e3)
        });
        of_nodes.max_by(f64::total_cmp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(nodes: &[[u32; 3]]) -> ApplyTimes {
        let lines = (1..).zip(nodes).flat_map(|(node, counts)| {
            let line = move |(le, count)| format!("{BUCKET}node=\"{node}\",le=\"{le}\"}} {count}");
            ["0.001", "0.025", "+Inf"].into_iter().zip(counts).map(line)
        });
        ApplyTimes::parse(&lines.collect::<Vec<_>>().join("\n"))
    }

    #[test]
    fn only_entries_since_the_earlier_reading_count() {
        let before = times(&[[5, 6, 7], [5, 5, 5]]);
        assert_eq!(times(&[[8, 9, 10], [9, 9, 9]]).longest_ms_since(&before), Some(1.0));
        assert_eq!(times(&[[8, 9, 10], [8, 9, 9]]).longest_ms_since(&before), Some(25.0));
        assert_eq!(times(&[[5, 6, 8]]).longest_ms_since(&before), Some(f64::INFINITY));
        assert_eq!(times(&[]).longest_ms_since(&before), None);
    }
}
