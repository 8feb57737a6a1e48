//! Records the pairs of features that runs combine. Most faults lie between two features, so a pair
//! that no run has combined is untested.
//!
//! Two features of the API have met if one operation of the model has used both. Any other two have
//! met if both took effect in one run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use ranch_model::Feature;

use super::fault::Fault;
use super::operator::Operation;

/// Pairs of names, each with the lesser one first.
pub type Pairs = BTreeSet<(String, String)>;

/// Features of the model that the simulation does not use.
pub const UNUSED: [Feature; 2] = [Feature::Mcp, Feature::Faults];

fn api_name(feature: Feature) -> String {
    format!("API: {feature:?}")
}

/// The faults and operations, named as in the counts of a run.
pub fn events() -> impl Iterator<Item = String> {
    let faults = Fault::WEIGHTS.iter().map(|(fault, _)| fault.counter());
    faults.chain(Operation::ALL.map(Operation::counter))
}

fn pair(one: &str, other: &str) -> (String, String) {
    (one.min(other).to_owned(), one.max(other).to_owned())
}

/// The pairs of a run.
pub fn of_run(counts: &BTreeMap<String, u64>, of_model: &BTreeSet<(Feature, Feature)>) -> Pairs {
    let events: Vec<_> = events().filter(|name| counts.contains_key(name)).collect();
    let of_model: Pairs =
        of_model.iter().map(|(one, other)| pair(&api_name(*one), &api_name(*other))).collect();
    let used = of_model.iter().flat_map(|(one, other)| [one, other]).chain(&events);
    let with_events = used.flat_map(|one| events.iter().map(move |other| pair(one, other)));
    with_events.filter(|(one, other)| one != other).chain(of_model.iter().cloned()).collect()
}

/// A row for each feature, with `x` for each earlier feature that it has met, and `.` otherwise.
/// The last character of a row is in the column of its own feature.
pub fn table(pairs: &Pairs) -> String {
    let api = Feature::ALL.iter().filter(|feature| !UNUSED.contains(feature));
    let names: Vec<_> = api.map(|feature| api_name(*feature)).chain(events()).collect();
    let (mut table, mut met) = (String::new(), 0);
    for (row, name) in names.iter().enumerate() {
        let has_met = |other: &String| pairs.contains(&pair(name, other));
        met += names[..row].iter().filter(|other| has_met(other)).count();
        let marks: String =
            names[..row].iter().map(|it| if has_met(it) { 'x' } else { '.' }).collect();
        // Writing to a string cannot fail.
        let _ = writeln!(table, "{name:>30} {marks}\\");
    }
    let all = names.len() * (names.len() - 1) / 2;
    format!("{table}{met} of {all} pairs of features have met (x)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_of_the_api_meet_only_within_an_operation() {
        use Feature::{Appends, Batches, Conditions};

        let counts = BTreeMap::from([(Fault::Kill.counter(), 1)]);
        let table = table(&of_run(&counts, &[(Appends, Conditions), (Conditions, Batches)].into()));
        assert!(table.contains("API: Batches .x\\\n"), "{table}");
        assert!(table.contains("fault: Kill xxx."), "{table}");
        assert!(table.contains("\n5 of "), "{table}");
    }
}
