//! Findings: one line per check, with a remedy if something should be corrected.

use std::fmt::Write as _;

use ranch_platform::plural::counted;
use serde::Serialize;

/// Severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// As it should be.
    Ok,
    /// It works, but somebody should look at it.
    Warning,
    /// It does not work, or will not for long.
    Problem,
}

/// Result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Subject of the check, such as `clock`.
    pub check: &'static str,
    pub level: Level,
    pub says: String,
    /// What to do; absent if everything is in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

impl Finding {
    pub fn ok(check: &'static str, says: impl Into<String>) -> Self {
        Self { check, level: Level::Ok, says: says.into(), remedy: None }
    }

    pub fn warning(
        check: &'static str,
        says: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { check, level: Level::Warning, says: says.into(), remedy: Some(remedy.into()) }
    }

    pub fn problem(
        check: &'static str,
        says: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { check, level: Level::Problem, says: says.into(), remedy: Some(remedy.into()) }
    }
}

/// All findings.
#[derive(Debug, Serialize)]
pub struct Report {
    /// In the order of the checks.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Number of problems.
    pub fn problems(&self) -> usize {
        self.count(Level::Problem)
    }

    fn count(&self, level: Level) -> usize {
        self.findings.iter().filter(|finding| finding.level == level).count()
    }

    /// Formats one line for each finding, its remedy below it, and a summary.
    pub fn text(&self) -> String {
        let mut text = String::new();
        let wide = self.findings.iter().map(|finding| finding.check.len()).max().unwrap_or(0);
        for Finding { check, level, says, remedy } in &self.findings {
            let level = match level {
                Level::Ok => "ok     ",
                Level::Warning => "warning",
                Level::Problem => "PROBLEM",
            };
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "{level}  {check:<wide$}  {says}");
            if let Some(remedy) = remedy {
                let _ = writeln!(text, "{:>9}{:<wide$}  -> {remedy}", "", "");
            }
        }
        let problems = counted(self.problems(), "problem");
        let warnings = counted(self.count(Level::Warning), "warning");
        let _ = writeln!(text, "\n{problems}, {warnings}");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_a_line_for_each_finding_and_remedy() {
        let findings = vec![
            Finding::ok("disk", "40 GiB free"),
            Finding::problem("clock", "it is an hour late", "set it"),
            Finding::warning("memory", "little is left", "close something"),
        ];
        let text = Report { findings }.text();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "ok       disk    40 GiB free");
        assert_eq!(lines[1], "PROBLEM  clock   it is an hour late");
        assert_eq!(lines[2], "                 -> set it");
        assert_eq!(lines.last(), Some(&"1 problem, 1 warning"));
    }

    #[test]
    fn json_has_levels_and_remedies() {
        let findings = vec![Finding::ok("a", "b"), Finding::warning("c", "d", "e")];
        let json = serde_json::to_value(Report { findings }).unwrap();
        assert_eq!(
            json,
            serde_json::json!({"findings": [
                {"check": "a", "level": "ok", "says": "b"},
                {"check": "c", "level": "warning", "says": "d", "remedy": "e"},
            ]})
        );
    }
}
