//! Measures the latency of fsync as the log writer experiences it: it overwrites 4 KiB of a file
//! whose blocks are allocated, as in a recycled log file, and calls `fdatasync`.
//!
//! Every write waits for one fsync on at least two machines. Every election waits for one fsync on
//! each voter, and the group is unavailable meanwhile. So the thresholds are derived from the
//! timers in `[cluster]`.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use ranch_cli::output::human_ms;
use ranch_config::ClusterConfig;

use super::finding::Finding;

/// Number of measurements; the p99 needs a hundred.
const SAMPLES: usize = 100;
/// Bytes written before each fsync: one page of a log.
const PAGE_BYTES: usize = 4 << 10;
/// Maximum time for all measurements. A slow disk gets fewer measurements, so that the command does
/// not take minutes.
const DURATION_MAX: Duration = Duration::from_secs(10);
/// A faster fsync cannot be durable: it takes about this long on a good SSD with power-loss
/// protection, and a microsecond in memory.
const DURABLE_MIN: Duration = Duration::from_micros(10);
/// The fsync latency of a rotating disk. Every write in Ranch takes longer than one fsync.
const SLOW: Duration = Duration::from_millis(10);

/// Measured latencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latencies {
    /// Number of measurements.
    pub times: usize,
    pub p50: Duration,
    pub p99: Duration,
}

/// The disks that have been measured, by device number.
#[derive(Default)]
pub struct Disks(BTreeSet<u64>);

impl Disks {
    /// Whether the disk of this directory has not been measured yet. Marks it as measured.
    pub fn is_new(&mut self, dir: &Path) -> bool {
        fs::metadata(dir).is_ok_and(|dir| self.0.insert(dir.dev()))
    }
}

/// Judges the latencies measured in a directory.
pub fn judge(dir: &Path, measured: &io::Result<Latencies>, cluster: &ClusterConfig) -> Finding {
    let Latencies { times, p50, p99 } = match measured {
        Ok(measured) => *measured,
        Err(error) => {
            let says = format!("cannot write to the disk of {}: {error}", dir.display());
            return Finding::problem("fsync", says, "check `dmesg` for disk errors");
        }
    };
    let figures =
        format!("{}: p50 {}, p99 {} of {times}", dir.display(), human_ms(p50), human_ms(p99));
    let threshold = Duration::from_millis(cluster.election_min_ms / 2);
    if p50 < DURABLE_MIN {
        let says = format!("{figures}: no disk is that fast, so a power failure can lose data");
        let remedy = "put the data on a real disk, and make sure that its cache and the virtual \
                      machine honour flushes (no cache=unsafe, no nobarrier)";
        return Finding::problem("fsync", says, remedy);
    }
    if p99 >= threshold {
        let says = format!(
            "{figures}: each vote waits for an fsync, and followers start an election after {} ms",
            cluster.election_min_ms
        );
        let remedy = "use a faster disk (a dedicated SSD), or raise election_min_ms and \
                      election_max_ms in [cluster] on all machines to at least four times this p99";
        return Finding::problem("fsync", says, remedy);
    }
    if p50 >= SLOW {
        let says = format!("{figures}: every write takes at least that long");
        return Finding::warning(
            "fsync",
            says,
            "use an SSD, which takes less than a tenth of this",
        );
    }
    if p99 >= Duration::from_millis(cluster.heartbeat_ms) {
        let says = format!("{figures}: the p99 exceeds heartbeat_ms");
        let remedy = "find out which other processes write to this disk (`iostat -x 1`), and give \
                      Ranch its own";
        return Finding::warning("fsync", says, remedy);
    }
    Finding::ok("fsync", figures)
}

/// Measures the latency of fsync in a directory.
pub async fn measure(dir: &Path) -> io::Result<Latencies> {
    let path = dir.join(format!(".ranch-doctor-{}", std::process::id()));
    let measuring = tokio::task::spawn_blocking(move || {
        let measured = times(&path);
        // Remove the file even after an error.
        let _ = fs::remove_file(&path);
        measured
    });
    let times = measuring.await.map_err(io::Error::other)??;
    Ok(Latencies { times: times.len(), p50: percentile(&times, 50), p99: percentile(&times, 99) })
}

/// All measured latencies, ascending.
fn times(path: &Path) -> io::Result<Vec<Duration>> {
    let file = make(path)?;
    let block = [0x5a_u8; PAGE_BYTES];
    for at in 0..SAMPLES {
        file.write_all_at(&block, (at * PAGE_BYTES) as u64)?;
    }
    file.sync_all()?;
    let began = Instant::now();
    let mut times = Vec::with_capacity(SAMPLES);
    for at in 0..SAMPLES {
        let before = Instant::now();
        file.write_all_at(&block, (at * PAGE_BYTES) as u64)?;
        file.sync_data()?;
        times.push(before.elapsed());
        if began.elapsed() > DURATION_MAX {
            break;
        }
    }
    times.sort_unstable();
    Ok(times)
}

fn make(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

/// A percentile of sorted values, by the nearest-rank method.
fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let at = (sorted.len() * percent).div_ceil(100);
    sorted.get(at.saturating_sub(1)).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn level(p50_us: u64, p99_us: u64) -> Level {
        let (p50, p99) = (Duration::from_micros(p50_us), Duration::from_micros(p99_us));
        let measured = Ok(Latencies { times: 100, p50, p99 });
        judge(Path::new("/d"), &measured, &ClusterConfig::default()).level
    }

    #[test]
    fn thresholds_are_derived_from_the_timers() {
        assert_eq!(level(200, 4_000), Level::Ok);
        assert_eq!(level(200, 100_000), Level::Warning, "slower than a heartbeat");
        assert_eq!(level(200, 150_000), Level::Problem, "half of election_min_ms");
        assert_eq!(level(12_000, 20_000), Level::Warning, "a rotating disk");
        assert_eq!(level(2, 5), Level::Problem, "memory");
    }

    #[test]
    fn a_write_error_is_a_problem() {
        let failed = Err(io::Error::from(io::ErrorKind::StorageFull));
        let finding = judge(Path::new("/d"), &failed, &ClusterConfig::default());
        assert_eq!(finding.level, Level::Problem);
    }

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let times: Vec<_> = (1..=100).map(Duration::from_micros).collect();
        assert_eq!(percentile(&times, 50), Duration::from_micros(50));
        assert_eq!(percentile(&times, 99), Duration::from_micros(99));
        assert_eq!(percentile(&times[..1], 99), Duration::from_micros(1));
        assert_eq!(percentile(&[], 99), Duration::ZERO);
    }

    #[tokio::test]
    async fn measuring_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let measured = measure(dir.path()).await.unwrap();
        assert!(measured.times > 0 && measured.p50 <= measured.p99, "{measured:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(measure(&dir.path().join("none")).await.is_err());
    }
}
