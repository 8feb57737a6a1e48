//! Reads one side of many differences with one request.

use std::collections::HashMap;

use bytes::Bytes;
use ranch_api::batch::{Action, BATCH_BYTES, Op};
use ranch_api::ranges::{ComparedVersion, ScrollDifference};
use ranch_http_client::ClientError;
use ranch_http_client::api::PhextClient;
use ranch_proto::Coordinate;

/// Selects the earlier or the later version.
type Side = fn(&ScrollDifference) -> Option<&ComparedVersion>;

/// The texts of some scrolls at one moment.
pub struct Texts<'a> {
    client: &'a PhextClient,
    side: Side,
    /// By phext, coordinate and revision.
    found: HashMap<(&'a str, &'a str, u64), Bytes>,
}

impl<'a> Texts<'a> {
    /// Reads the scrolls as of a revision, except for large ones.
    pub async fn read(
        client: &'a PhextClient,
        scrolls: &[&'a ScrollDifference],
        revision: u64,
        side: Side,
    ) -> Result<Self, ClientError> {
        let is_wanted = |it: &&ScrollDifference| {
            side(it).is_some() && !is_binary(it) && size(it) <= BATCH_BYTES
        };
        let wanted: Vec<_> = scrolls.iter().copied().filter(is_wanted).collect();
        let op = |it: &&ScrollDifference| Op {
            p: Some(it.p.clone()),
            ..Op::new(Action::Read, it.c.clone())
        };
        let (ops, as_of): (Vec<_>, _) = (wanted.iter().map(op).collect(), revision.to_string());
        let results = match client.read_many(&ops, Some(&as_of), "reading versions").await {
            // One erased version fails the whole batch. Single reads name it.
            Err(error) if error.is_gone() => Vec::new(),
            results => results?,
        };
        let found = wanted.into_iter().zip(results).filter_map(|(it, result)| {
            // `take` repeats a read that has failed, and reports its error.
            let read = result.ok()?;
            Some(((it.p.as_str(), it.c.as_str(), read.revision), read.contents.bytes))
        });
        Ok(Self { client, side, found: found.collect() })
    }

    /// The text on this side of a difference, which is empty if there was no scroll. It may need
    /// its own request, because with `--by`, the compared version can be from another moment.
    pub async fn take(&mut self, scroll: &'a ScrollDifference) -> Result<Bytes, ClientError> {
        let Some(version) = (self.side)(scroll) else { return Ok(Bytes::new()) };
        if let Some(text) = self.found.remove(&(&scroll.p, &scroll.c, version.revision)) {
            return Ok(text);
        }
        let client = self.client.in_phext(Some(&scroll.p));
        let at = Coordinate::parse(&scroll.c)
            .map_err(|_| client.http.malformed("comparing", "a coordinate is invalid"))?;
        client.read_version(&at, &version.revision.to_string()).await
    }
}

/// Whether a difference involves a file with contents, which gets no patch.
pub fn is_binary(scroll: &ScrollDifference) -> bool {
    versions(scroll).any(|version| version.media_type.is_some() && version.size > 0)
}

/// The bytes that a difference adds to the larger of its two batches.
pub fn size(scroll: &ScrollDifference) -> usize {
    let text = versions(scroll).map(|it| it.size).max().filter(|_| !is_binary(scroll));
    scroll.c.len() + text.unwrap_or(0) as usize
}

fn versions(scroll: &ScrollDifference) -> impl Iterator<Item = &ComparedVersion> {
    scroll.before.iter().chain(&scroll.after)
}
