//! Says what is left out and why, and what the ranch has of that.

use std::collections::BTreeMap;

use super::Protection;
use crate::holds::Holds;
use crate::names;
use crate::privacy::{Facts, Reason, Verdict};
use crate::report::{Explanation, Problem};
use crate::trees::{Row, Trees};

impl Protection {
    /// The files that stay behind, although their owner may expect an upload: those that no current
    /// rule names, synced files, notes beside synced ones, and notes without a rule of the owner's.
    pub fn stopped<'a>(
        &'a self,
        trees: &'a Trees,
    ) -> impl Iterator<Item = (&'a String, &'a Verdict)> {
        self.left_out.iter().filter(|(path, verdict)| is_stopped(trees, path, verdict))
    }

    /// The paths that are held or left out.
    pub fn problems(&self, trees: &Trees, holds: &Holds) -> BTreeMap<String, Problem> {
        let held = holds.iter().map(|(path, problem)| (path.to_owned(), problem.clone()));
        let mut problems: BTreeMap<_, _> = held.collect();
        for (path, verdict) in &self.left_out {
            if trees.get(path).remote.is_some() {
                problems.insert(path.clone(), exposed(verdict.problem(path)));
            } else if !problems.contains_key(verdict.entry(path)) {
                problems.insert(verdict.entry(path).to_owned(), verdict.problem(path));
            }
        }
        for (path, row) in trees.iter().filter(|(_, it)| it.remote.is_some() && it.local.is_none())
        {
            // An ignored scroll is worth a notice only if this computer has had its file.
            let has_had_file = row.synced.is_some() || self.privacy.memory.kind_at(path).is_some();
            let is_named = |it: &Verdict| {
                if it.is_by_ignore_file() {
                    has_had_file
                } else {
                    !self.privacy.ignore.contains(path)
                }
            };
            if let Some(verdict) = self.barrier(path, row).filter(is_named) {
                problems.insert(path.to_owned(), exposed(verdict.problem(path)));
            }
        }
        for (folder, problem) in holds.all_skipped().filter(|(_, it)| it.is_protection()) {
            let stored = trees.below(folder).filter(|(_, row)| row.remote.is_some());
            problems.extend(stored.map(|(path, _)| (path.to_owned(), exposed(problem.clone()))));
        }
        for (path, problem) in &self.secrets {
            let (problem, row) = (problem.clone(), trees.get(path));
            let is_stored = row.remote.is_some() && !row.has_local_change();
            problems.insert(path.clone(), if is_stored { exposed(problem) } else { problem });
        }
        problems
    }

    pub fn synced_despite_git(&self, trees: &Trees) -> BTreeMap<String, String> {
        let synced = trees.iter().filter(|(_, row)| row.local.is_some() && row.is_tracked());
        let rule =
            |(path, row): (&str, &Row)| Some((path.to_owned(), self.overridden_rule(path, row)?));
        synced.filter_map(rule).collect()
    }

    /// Explains a path whose git rules are loaded.
    pub fn explain(&self, trees: &Trees, holds: &Holds, path: &str) -> Explanation {
        let (privacy, row) = (&self.privacy, trees.get(path));
        let (verdict, is_stored) = (self.verdict(path, &row), row.remote.is_some());
        if let Some(Verdict { reason: Reason::IgnoreFile(rule), .. }) = verdict {
            return Explanation::Ignored { rule, is_stored };
        }
        if let Some(rule) = privacy.ignore.default_against(path) {
            return Explanation::Ignored { rule, is_stored };
        }
        let exists = !row.is_empty() || self.keeps_file(path);
        if let Some(verdict) = verdict.filter(|_| !exists || self.leaves_out(trees, path)) {
            let (problem, rule) = (verdict.problem(path), privacy.cite(path, &verdict));
            let problem = if is_stored { exposed(problem) } else { problem };
            return Explanation::Held { problem, rule };
        }
        let held = names::folders_of(path).find_map(|folder| holds.skipped(folder).cloned());
        let hidden = row.synced.filter(|it| it.is_hidden).map(|_| Problem::OutsideOfScope);
        if let Some(problem) = held.or_else(|| self.problems(trees, holds).remove(path)).or(hidden)
        {
            return Explanation::Held { problem, rule: None };
        }
        let if_new = privacy.decide(path, Facts::default());
        let despite = if_new.as_ref().and_then(Verdict::rule).map(Into::into);
        Explanation::Synced { exists, consent: privacy.ignore.rule_for(path), despite }
    }
}

pub(super) fn is_stopped(trees: &Trees, path: &str, verdict: &Verdict) -> bool {
    let is_note = names::is_document(path) && !verdict.is_private;
    match verdict.reason {
        Reason::Name => false,
        _ if trees.get(path).synced.is_some() => true,
        Reason::Remembered
        | Reason::Copy(_)
        | Reason::WithdrawnRule(_)
        | Reason::UnusableRules(_)
        | Reason::Mistyped { .. }
        | Reason::Misnamed => true,
        Reason::ForeignCatchAll(_) => is_note,
        _ => is_note && trees.below(verdict.entry(path)).any(|it| it.1.synced.is_some()),
    }
}

fn exposed(problem: Problem) -> Problem {
    Problem::Exposed(Box::new(problem))
}
