//! What the operations of sessions have reached.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::http::Request;

#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// Operations that were sent and checked.
    pub operations: u64,
    /// Those of them that were refused.
    pub refused: u64,
    /// Requests, including further pages and the session's own watches.
    pub requests: u64,
    /// Methods and routes; see [`Request::route`].
    pub routes: BTreeSet<(&'static str, &'static str)>,
    pub statuses: BTreeSet<u16>,
    /// Operations that were not sent because they were unspecified, by reason.
    pub skipped: BTreeMap<&'static str, u64>,
    /// Sessions that have stopped early, by reason.
    pub abandoned: BTreeMap<&'static str, u64>,
}

impl Coverage {
    pub fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.refused += other.refused;
        self.requests += other.requests;
        self.routes.extend(&other.routes);
        self.statuses.extend(&other.statuses);
        for (all, more) in
            [(&mut self.skipped, &other.skipped), (&mut self.abandoned, &other.abandoned)]
        {
            for (reason, count) in more {
                *all.entry(reason).or_default() += count;
            }
        }
    }

    pub(crate) fn request(&mut self, request: &Request) {
        self.requests += 1;
        self.routes.insert((request.method, request.route));
    }

    pub(crate) fn skip(&mut self, reason: &'static str) {
        *self.skipped.entry(reason).or_default() += 1;
    }

    pub(crate) fn abandon(&mut self, reason: &'static str) {
        *self.abandoned.entry(reason).or_default() += 1;
    }

    pub(crate) fn count(&mut self, status: u16) {
        self.operations += 1;
        self.refused += u64::from(!(200..400).contains(&status));
        self.statuses.insert(status);
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operations, refused, requests, .. } = self;
        write!(f, "{operations} operations in {requests} requests, {refused} of them refused")?;
        for (reason, count) in &self.skipped {
            write!(f, "\n{count} more were not sent: {reason}")?;
        }
        for (reason, count) in &self.abandoned {
            write!(f, "\n{count} sessions were abandoned: {reason}")?;
        }
        Ok(())
    }
}
