//! Generated months of a schedule: outages, killed runs, failing machines and clock jumps.
//!
//! `RANCH_HISTORIES=10000` chooses the number of seeds.

use ranch_proto::schema::{BackupResult, RepositoryRecord};

use super::*;
use crate::catalog::name_of;
use crate::retention::Candidate;

const MINUTE_MS: u64 = 60_000;
/// Minutes within which each of five machines gets a turn.
const TURNS_MINUTES: u64 = 60;

struct Backup {
    name: String,
    interval: u64,
    is_intact: bool,
    missing: Vec<String>,
}

impl Backup {
    fn candidate(&self) -> Candidate<'_> {
        let Self { name, is_intact, missing, .. } = self;
        Candidate {
            name,
            is_intact: *is_intact,
            is_pinned: false,
            incomplete: missing,
            marked: &[],
        }
    }

    fn is_whole(&self) -> bool {
        self.is_intact && self.missing.is_empty()
    }
}

fn run_history(seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let (interval_s, keep, machines) =
        ([7_200, 86_400][rng.usize(..2)], rng.u32(1..5), rng.usize(1..6));
    let retention = Retention { last: Some(keep), interval_s: Some(interval_s), ..<_>::default() };
    let (mut record, mut interval) = (RepositoryRecord::default(), 30_000);
    record.schedule(interval_s, "0".to_owned(), 1);
    // Both are newest first. `promised` has the intervals that got a whole backup.
    let (mut stored, mut promised) = (Vec::<Backup>::new(), Vec::new());
    for _ in 0..40 {
        interval = if rng.u8(..10) == 0 { interval - rng.u64(1..99) } else { interval + 1 };
        let mut mount = || [None, Some("other"), Some("real")][rng.usize(..3)];
        let mounts: Vec<_> = (0..machines).map(|_| mount()).collect();
        let (trouble, mut has_whole) = (rng.u8(..8), false);
        // The machines' timers fire in the same order every minute.
        for (minute, machine) in
            (0..TURNS_MINUTES).flat_map(|at| (0..machines).map(move |it| (at, it)))
        {
            let now_ms = interval * u64::from(interval_s) * 1_000 + minute * MINUTE_MS;
            let (name, found) = (["0", "1", "2", "3", "4"][machine], mounts[machine]);
            if found.is_none() && record.machine != name || !record.is_due(name, now_ms) {
                continue;
            }
            record.claim(name.to_owned(), now_ms, true);
            let mut succeeds = found == Some("real");
            if succeeds {
                let time = chrono::DateTime::from_timestamp_millis(now_ms.cast_signed()).unwrap();
                let name = format!("{}-{}", name_of(&time.to_rfc3339()), rng.u64(..));
                let missing = (trouble == 0).then(|| "ann".to_owned()).into_iter().collect();
                stored.insert(0, Backup { name, interval, is_intact: trouble != 1, missing });
                succeeds = stored[0].is_whole();
                if succeeds {
                    has_whole = true;
                    promised.retain(|it| *it != interval);
                    promised.insert(0, interval);
                }
                let candidates: Vec<_> = stored.iter().map(Backup::candidate).collect();
                let remove = retention.decide(&candidates).remove;
                stored.retain(|it| !remove.contains(&it.name));
                for wanted in promised.iter().take(keep as usize) {
                    let is_kept = stored.iter().any(|it| it.interval == *wanted && it.is_whole());
                    assert!(is_kept, "seed {seed}: failures or retries have cost a whole backup");
                }
                assert!(stored.len() <= 3 * keep as usize + 1, "seed {seed}: backups pile up");
                if trouble == 2 {
                    // The run is killed before its report.
                    continue;
                }
            }
            let failure = if succeeds { "" } else { "failed" }.to_owned();
            let result =
                BackupResult { stored: succeeds, failure, scheduled: true, ..<_>::default() };
            record.record(result, now_ms);
        }
        let is_possible = trouble > 1 && mounts.contains(&Some("real"));
        assert!(has_whole || !is_possible, "seed {seed}: a working machine got no turn");
        assert!(has_whole || record.failing, "seed {seed}: the status hides a missing backup");
    }
}

#[test]
fn histories_keep_whole_backups_and_hide_no_failure() {
    (0..std::env::var("RANCH_HISTORIES").map_or(200, |it| it.parse().unwrap()))
        .for_each(run_history);
}
