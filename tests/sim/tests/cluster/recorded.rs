//! Compares the counts of a guard with those that `make request-costs` has recorded.
//!
//! A seed always gives the same counts, but any change of the code acts like another seed. So the
//! recorded counts are the highest of several seeds.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs};

/// The counts for one request, by name.
pub type Table = BTreeMap<String, f64>;

pub struct Guard {
    /// The file in this folder that has the recorded counts.
    pub file: &'static str,
    /// The variable that names a file whose counts are raised to the measured ones, instead of a
    /// test.
    pub record_in: &'static str,
    /// Factor by which a count may exceed its recorded value.
    pub factor_max: f64,
    /// Amount by which a count may exceed its recorded value, if that is more.
    pub noise: f64,
}

impl Guard {
    pub fn check(&self, measured: &Table) {
        if let Some(file) = env::var_os(self.record_in) {
            let earlier = parse(&fs::read_to_string(&file).unwrap_or_default());
            let line = |(name, value): (&String, &f64)| {
                format!("{name:<36} {:>10.2}", value.max(earlier.get(name).copied().unwrap_or(0.0)))
            };
            let lines: Vec<_> = measured.iter().map(line).collect();
            return fs::write(file, lines.join("\n") + "\n").unwrap();
        }
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster").join(self.file);
        let recorded = parse(&fs::read_to_string(file).unwrap());
        let excesses = self.excesses(&recorded, measured).join("\n");
        assert!(excesses.is_empty(), "{excesses}\nif this is intended, run `make request-costs`");
    }

    /// Describes the counts that are too high, or were never recorded.
    fn excesses(&self, recorded: &Table, measured: &Table) -> Vec<String> {
        let excess = |(name, &value): (&String, &f64)| match recorded.get(name) {
            Some(old) if value <= (old * self.factor_max).max(old + self.noise) => None,
            Some(old) => Some(format!("{name} has risen from {old} to {value:.2}")),
            None => Some(format!("{name} has no recorded value")),
        };
        measured.iter().filter_map(excess).collect()
    }
}

fn parse(table: &str) -> Table {
    let pairs = table.lines().map(|line| line.rsplit_once(' ').unwrap());
    pairs.map(|(name, value)| (name.trim_end().to_owned(), value.parse().unwrap())).collect()
}

#[test]
fn a_count_may_rise_by_its_tolerance() {
    let guard = Guard { file: "", record_in: "", factor_max: 1.03, noise: 0.02 };
    let excess = |measured| guard.excesses(&parse("a b  200.00\nc  0.00\n"), &parse(measured));
    assert_eq!(excess("a b 205.90\nc 0.01\n"), [""; 0]);
    assert_eq!(excess("a b 206.10\n"), ["a b has risen from 200 to 206.10"]);
    assert_eq!(excess("d 1.00\n"), ["d has no recorded value"]);
}
