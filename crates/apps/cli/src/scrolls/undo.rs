//! The command that undoes a move, copy, deletion or restore of many scrolls.

use ranch_api::operations::{Operation, OperationKind};
use ranch_api::ranges::RangeReport;
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_terminal::{notice, text};

/// The scrolls that an operation may have changed.
pub struct Undo {
    /// `*` for all phexts.
    phext: String,
    pattern: String,
    is_move: bool,
    /// The changes of an earlier run of the command, which has ended just before the operation.
    earlier: Option<RangeReport>,
}

impl Undo {
    /// For a deletion or restore.
    pub fn of_pattern(phext: Option<&str>, pattern: &str) -> Self {
        let phext = phext.unwrap_or(DEFAULT_PHEXT).to_owned();
        Self { phext, pattern: pattern.to_owned(), is_move: false, earlier: None }
    }

    /// For a move or copy. Links are edited anywhere in a phext.
    pub fn of_transfer(is_move: bool, phext: Option<&str>, to_phext: Option<&str>) -> Self {
        let phext = phext.unwrap_or(DEFAULT_PHEXT);
        let to_phext = to_phext.unwrap_or(phext);
        let changed = if is_move && phext != to_phext { "*" } else { to_phext };
        Self { is_move, ..Self::of_pattern(Some(changed), "*") }
    }

    /// `None` for an erasure.
    pub fn of_operation(Operation { kind, p, from, to_p, .. }: &Operation) -> Option<Self> {
        match kind {
            OperationKind::Move | OperationKind::Copy => {
                Some(Self::of_transfer(*kind == OperationKind::Move, Some(p), to_p.as_deref()))
            }
            OperationKind::Delete | OperationKind::Restore => Some(Self::of_pattern(Some(p), from)),
            OperationKind::Erase => None,
        }
    }

    /// Lets the command also undo an earlier run.
    pub fn include(&mut self, earlier: RangeReport) {
        self.earlier = (earlier.scrolls > 0).then_some(earlier);
    }

    /// Prints the commands, or why there are none.
    pub fn show(&self, report: &RangeReport) {
        for line in self.lines(report) {
            notice(&line);
        }
    }

    /// One line for each run that has changed scrolls, beginning with the last run.
    fn lines(&self, own: &RangeReport) -> Vec<String> {
        let own = (!own.dry_run && own.scrolls > 0).then(|| self.text(own));
        let label = if own.is_some() { "for the earlier run, afterwards: " } else { "" };
        let earlier = self.earlier.iter().map(|run| format!("{label}{}", self.text(run)));
        own.into_iter().chain(earlier).collect()
    }

    fn text(&self, report: &RangeReport) -> String {
        let (at, until) = (report.undo_at, report.revision);
        let mut purpose = "to undo this";
        let extent = match report.undoable {
            Some(true) => "--operation",
            // A partial undo of anything else could remove a scroll's only copy.
            Some(false) if report.deleted == report.scrolls => {
                purpose =
                    "the history is too full to promise an undo; to restore what it still has";
                "--operation --skip-lost"
            }
            Some(false) => {
                let links = if self.is_move { ", or links were updated afterwards" } else { "" };
                return format!(
                    "this cannot be undone with `ranch revert -r`: the history is too small for \
                     it{links}"
                );
            }
            None => {
                return format!("to see the changes, run: ranch diff --at {at} --until {until}");
            }
        };
        let phext = match self.phext.as_str() {
            DEFAULT_PHEXT => String::new(),
            "*" => " --all".to_owned(),
            phext => format!(" --phext={}", text::quoted(phext)),
        };
        let end = if self.pattern.starts_with('-') { " --" } else { "" };
        let pattern = text::quoted(&self.pattern);
        format!("{purpose}, run: ranch revert -r --at {at} {extent}{phext}{end} {pattern}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_printed_only_if_it_undoes_exactly_the_operation() {
        let undo = Undo::of_transfer(true, None, Some("old"));
        let text = |undoable, revision| {
            let report = RangeReport { scrolls: 3, undo_at: 10, ..RangeReport::default() };
            undo.text(&RangeReport { revision, undoable, ..report })
        };
        assert!(text(Some(true), 99).ends_with("ranch revert -r --at 10 --operation --all '*'"));
        assert!(!text(None, 16).contains("to undo") && !text(Some(false), 16).contains("to undo"));
    }

    #[test]
    fn a_deletion_without_a_promise_offers_a_partial_undo() {
        let report = RangeReport { scrolls: 3, deleted: 3, undo_at: 10, ..RangeReport::default() };
        let text =
            Undo::of_pattern(None, "a/").text(&RangeReport { undoable: Some(false), ..report });
        assert!(
            text.ends_with("still has, run: ranch revert -r --at 10 --operation --skip-lost 'a/'")
        );
    }

    #[test]
    fn the_undo_of_a_repeated_command_covers_both_runs() {
        let report = |scrolls, undo_at, revision| RangeReport {
            scrolls,
            undo_at,
            revision,
            undoable: Some(true),
            ..<_>::default()
        };
        let mut undo = Undo::of_pattern(None, "a/");
        undo.include(report(3, 10, 13));
        let earlier = "to undo this, run: ranch revert -r --at 10 --operation 'a/'";
        assert_eq!(undo.lines(&report(0, 13, 13)), [earlier]);
        let own = "to undo this, run: ranch revert -r --at 14 --operation 'a/'";
        let both = [own.to_owned(), format!("for the earlier run, afterwards: {earlier}")];
        assert_eq!(undo.lines(&report(2, 14, 16)), both);
    }
}
