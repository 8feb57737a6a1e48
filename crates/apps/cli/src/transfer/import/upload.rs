//! Sends scrolls to the ranch: many in one request, and several requests concurrently.
//!
//! A scroll that the ranch has listed with the same hash is not sent. One that was not listed is
//! first written on the condition that it does not exist. If a scroll exists, the contents are
//! compared, and it is replaced only if that was requested.

use std::io;

use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use ranch_http_client::ClientError;
use ranch_http_client::api::{
    self, Action, Attributes, Metadata, Op, Precondition, SMALL_BYTES, TransferError, Transfers,
    batches,
};
use ranch_proto::Coordinate;
use ranch_sync::plan::Step;
use tokio::sync::Semaphore;

use super::ImportError;
use super::deletions::Deletions;
use super::folder::FolderFile;
use super::listed::Listed;
use super::source::{Scroll, Source};
use crate::compat;
use crate::error::CliError;
use crate::transfer::export_record::Record;
use crate::transfer::fingerprint::Fingerprint;
use crate::transfer::payload::Payload;

/// Maximum scrolls in one request.
const BATCH_SCROLLS: usize = 2_000;
/// Maximum bytes of texts in all concurrent requests, in units of [`UNIT_BYTES`].
const UNITS_MAX: u32 = 2 * 1024;
const UNIT_BYTES: usize = 64 << 10;

/// Result for one scroll.
#[derive(Debug)]
pub enum Outcome {
    Stored,
    /// The ranch had another text, which was replaced.
    Replaced,
    /// The ranch already had the same text.
    Same,
    /// The ranch has another text, which was kept.
    Kept,
    /// It was not sent, because the file is as it was exported, or the scroll must stay deleted.
    Unchanged,
    Refused(ClientError),
}

/// Upload of one source.
pub struct Upload<'a> {
    /// Must have retries.
    pub transfers: &'a Transfers,
    pub listed: &'a Listed,
    /// The scrolls that must stay deleted.
    pub deletions: &'a Deletions,
    pub source: &'a Source,
    pub bar: &'a ProgressBar,
    /// Whether existing texts are replaced.
    pub replace: bool,
    /// Only compare, and report the results that the upload would have.
    pub dry_run: bool,
    /// With the record of an export, the upload skips unchanged files, and keeps changed scrolls.
    pub exported: Option<&'a Record>,
}

/// A scroll on its way to the ranch.
struct Item {
    scroll: Scroll,
    contents: Fingerprint,
    outcome: Outcome,
    /// The condition of its next write.
    if_rev: Option<u64>,
}

/// What the ranch has at the address of an imported scroll.
enum Found {
    Missing,
    Unreadable,
    Present(Metadata, Fingerprint),
}

impl Found {
    fn of(api::Scroll { contents, revision, ttl_s, attributes }: api::Scroll) -> Self {
        let (size, media_type) = (contents.bytes.len() as u64, contents.media_type);
        let version = Metadata { revision, size, hash: None, media_type, attributes, ttl_s };
        // Reading from memory cannot fail.
        let contents = Fingerprint::of(&contents.bytes.into());
        contents.map_or(Self::Unreadable, |contents| Self::Present(version, contents))
    }
}

/// A request failed for a reason that does not concern a single scroll.
struct RequestFailure {
    /// The first scroll that was affected.
    at: Coordinate,
    source: Box<TransferError>,
}

impl Item {
    fn op(&self, action: Action) -> Op {
        let op = Op::new(action, self.scroll.at.to_string());
        Op { p: Some(self.scroll.phext.as_ref().to_owned()), ..op }
    }

    fn failure(&self, error: impl Into<TransferError>) -> RequestFailure {
        RequestFailure { at: self.scroll.at.clone(), source: Box::new(error.into()) }
    }

    /// Whether it needs requests of its own. Such an item is alone in its batch.
    fn is_large(&self) -> bool {
        self.contents.size() > SMALL_BYTES
    }
}

impl Upload<'_> {
    /// Sends all scrolls and calls `done` with the result of each. A rejected scroll does not stop
    /// the others; an error that concerns all of them ends the upload.
    pub async fn run(
        &self,
        in_flight: usize,
        mut done: impl FnMut(Scroll, &Fingerprint, Outcome),
    ) -> Result<(), CliError> {
        let permits = Semaphore::new(UNITS_MAX as usize);
        let size =
            |scroll: &Result<Scroll, _>| scroll.as_ref().map_or(0, |it| it.payload.size() as usize);
        let sends = stream::iter(batches(self.source.scrolls()?, BATCH_SCROLLS, size));
        let sends = sends.then(|batch| async {
            // Large batches wait here, to limit the memory that they use.
            let units = u32::try_from(batch.iter().map(size).sum::<usize>() / UNIT_BYTES);
            let held = permits.acquire_many(units.unwrap_or(UNITS_MAX).min(UNITS_MAX)).await;
            // The file was verified earlier, so an error means that it has changed since.
            Ok::<_, CliError>((batch.into_iter().collect::<Result<Vec<_>, _>>()?, held))
        });
        let sends = sends.map(|batch| async {
            let (batch, held) = batch?;
            Ok::<_, CliError>((Box::pin(self.send(batch)).await, held))
        });
        let mut results = std::pin::pin!(sends.buffered(in_flight));
        let mut stored = 0;
        while let Some(result) = results.next().await {
            let (sent, _held) = result?;
            let items = sent.map_err(|RequestFailure { at, source }| ImportError::Stopped {
                name: self.source.name.clone(),
                at,
                stored,
                source,
            })?;
            self.bar.inc(items.len() as u64);
            for Item { scroll, contents, outcome, .. } in items {
                let is_stored = matches!(outcome, Outcome::Stored | Outcome::Replaced);
                stored += u64::from(is_stored && !self.dry_run);
                done(scroll, &contents, outcome);
            }
        }
        Ok(())
    }

    async fn send(&self, batch: Vec<Scroll>) -> Result<Vec<Item>, RequestFailure> {
        let mut items = batch.into_iter().map(|it| self.item(it)).collect::<Result<Vec<_>, _>>()?;
        let (mut open, mut new): (Vec<_>, Vec<_>) = items
            .iter_mut()
            .filter(|it| matches!(it.outcome, Outcome::Stored | Outcome::Kept))
            .partition(|it| self.dry_run || matches!(it.outcome, Outcome::Kept));
        self.write(&mut new).await?;
        open.extend(new.into_iter().filter(|it| matches!(it.outcome, Outcome::Kept)));
        let found = self.read(&open).await?;
        for (item, found) in open.iter_mut().zip(found) {
            let revision = if let Found::Present(it, _) = &found { it.revision } else { 0 };
            item.if_rev = self.exported.map(|_| revision);
            item.outcome = self.judge(item, &found);
        }
        open.retain(|it| !self.dry_run && matches!(it.outcome, Outcome::Replaced));
        self.write(&mut open).await?;
        Ok(items)
    }

    /// Gives a scroll the outcome that is to be expected without a request.
    fn item(&self, scroll: Scroll) -> Result<Item, RequestFailure> {
        let failure = |error: io::Error| RequestFailure {
            at: scroll.at.clone(),
            source: Box::new(error.into()),
        };
        let contents = Fingerprint::of(&scroll.payload.source).map_err(failure)?;
        let is_same = |listed: &Metadata| {
            listed.hash.as_ref().is_some_and(|hash| *hash == contents.hash())
                && self.has_same_metadata(&scroll.payload, listed)
        };
        let outcome = match &self.listed.at(&scroll.phext, &scroll.at) {
            _ if self.exported.is_some_and(|it| it.is_unchanged(&scroll.at, &contents)) => {
                Outcome::Unchanged
            }
            _ if self.deletions.contains(&scroll.phext, &scroll.at) => Outcome::Unchanged,
            Some(listed) if is_same(listed) => Outcome::Same,
            None if !self.deletions.is_partial => Outcome::Stored,
            _ => Outcome::Kept,
        };
        Ok(Item { scroll, contents, outcome, if_rev: Some(0) })
    }

    /// Writes scrolls, and changes the outcomes of those that were not stored.
    async fn write(&self, items: &mut [&mut Item]) -> Result<(), RequestFailure> {
        let results = match &*items {
            [only] if only.is_large() => vec![Box::pin(self.write_large(only)).await?],
            items => {
                let op = |it: &&mut Item| {
                    let contents =
                        it.scroll.payload.contents().map_err(|error| it.failure(error))?;
                    let Attributes { mtime_ms, executable } = it.scroll.payload.attributes;
                    let write = it.op(Action::Write(contents));
                    let ttl_s = it.scroll.payload.ttl_s;
                    Ok(Op { if_rev: it.if_rev, mtime_ms, executable, ttl_s, ..write })
                };
                let ops = items.iter().map(op).collect::<Result<Vec<_>, RequestFailure>>()?;
                let results = self.transfers.client.change_many(&ops, "storing scrolls").await;
                results.into_iter().map(|result| result.map(drop)).collect()
            }
        };
        for (item, result) in items.iter_mut().zip(results) {
            match result {
                Ok(()) => {}
                Err(error) if error.is_precondition() => item.outcome = Outcome::Kept,
                Err(error) if error.is_about_content() => item.outcome = Outcome::Refused(error),
                Err(error) => return Err(item.failure(error)),
            }
        }
        Ok(())
    }

    async fn write_large(&self, item: &Item) -> Result<Result<(), ClientError>, RequestFailure> {
        let Scroll { phext, at, payload } = &item.scroll;
        let client = self.transfers.client.in_phext(Some(phext));
        let transfers = Transfers { client, file_max_bytes: self.transfers.file_max_bytes };
        let at = at.to_string();
        let ttl_s = payload.ttl_s.map(|seconds| seconds.to_string());
        let ttl = ttl_s.as_deref().map(|seconds| ("ttl_s", seconds));
        let upload = api::Upload {
            pairs: ttl.as_slice(),
            media_type: payload.media_type.as_deref(),
            attributes: payload.attributes,
            only_if: item.if_rev.map(Precondition::of_revision),
            // The file may have been renamed since the last import.
            base: self.listed.with_hash(&item.scroll, &item.contents.hash()),
            ..api::Upload::new(&at, &payload.source)
        };
        match transfers.upload(upload, |_| ()).await {
            Ok(_) => Ok(Ok(())),
            Err(TransferError::Client(error)) => Ok(Err(error)),
            Err(error) => Err(item.failure(error)),
        }
    }

    async fn read(&self, items: &[&mut Item]) -> Result<Vec<Found>, RequestFailure> {
        if let [only] = items
            && only.is_large()
        {
            return Ok(vec![Box::pin(self.read_large(only)).await.map_err(|it| only.failure(it))?]);
        }
        let reads: Vec<_> = items.iter().map(|it| it.op(Action::Read)).collect();
        let results = self.transfers.client.read_many(&reads, None, "comparing scrolls").await;
        let results = results.map_err(|error| items[0].failure(error))?;
        let mut found = Vec::with_capacity(items.len());
        for (item, result) in items.iter().zip(results) {
            found.push(match result {
                Ok(scroll) => Found::of(scroll),
                Err(error) if error.is_not_found() => Found::Missing,
                // The text in the ranch may be larger than that of the file.
                Err(error) if error.is_too_large() => {
                    Box::pin(self.read_large(item)).await.map_err(|error| item.failure(error))?
                }
                Err(error) if error.is_about_content() => Found::Unreadable,
                Err(error) => return Err(item.failure(error)),
            });
        }
        Ok(found)
    }

    async fn read_large(&self, item: &Item) -> Result<Found, ClientError> {
        let (client, at) =
            (self.transfers.client.in_phext(Some(&item.scroll.phext)), &item.scroll.at);
        let address = at.to_string();
        let Some(version) = client.metadata(&address).await? else { return Ok(Found::Missing) };
        let contents = match self.exported {
            _ if version.hash == Some(item.contents.hash()) => item.contents.clone(),
            Some(record) => record.fingerprint(&client, at, &version).await?,
            // Without a record, it matters only that the contents differ.
            None => match version.hash.clone() {
                Some(hash) if item.is_large() => {
                    Fingerprint::Large { size: version.size, hash, digest: None }
                }
                _ => Fingerprint::of_stored(&client, &address, &version).await?,
            },
        };
        Ok(Found::Present(version, contents))
    }

    /// Decides about a scroll that could not be created, or in a dry run about any scroll.
    fn judge(&self, item: &Item, found: &Found) -> Outcome {
        match (found, self.exported) {
            (Found::Missing, _) if self.deletions.is_partial => Outcome::Unchanged,
            (Found::Missing, _) if self.dry_run => Outcome::Stored,
            (Found::Present(version, contents), _)
                if self.has_same_contents(&item.contents, contents)
                    && self.has_same_metadata(&item.scroll.payload, version) =>
            {
                Outcome::Same
            }
            _ if !self.replace => Outcome::Kept,
            (Found::Present(_, contents), Some(record))
                if matches!(
                    record.step(&item.scroll.at, Some(&item.contents), contents),
                    Step::Download | Step::Merge
                ) =>
            {
                Outcome::Kept
            }
            (Found::Unreadable, Some(_)) => Outcome::Kept,
            // A missing scroll was deleted a moment ago.
            _ => Outcome::Replaced,
        }
    }

    fn has_same_contents(&self, wanted: &Fingerprint, found: &Fingerprint) -> bool {
        // An old import may have decoded the file. That is no difference to report.
        wanted == found
            || (!self.replace && self.source.is_folder() && compat::decoded(wanted) == *found)
    }

    fn has_same_metadata(&self, wanted: &Payload, found: &Metadata) -> bool {
        has_metadata(found, wanted.media_type.as_ref(), wanted.attributes, self.replace)
            && !(self.replace && wanted.ttl_s.is_some())
    }
}

/// Whether a listed scroll equals a folder's file, which then need not be read.
pub fn is_same(file: &FolderFile, listed: &Metadata, replace: bool) -> bool {
    listed.hash.as_ref() == Some(&file.hash)
        && has_metadata(listed, file.media_type.as_ref(), file.attributes, replace)
}

/// Another time of modification alone is no difference, because copying a file changes it.
fn has_metadata(
    found: &Metadata,
    media_type: Option<&String>,
    wanted: Attributes,
    replace: bool,
) -> bool {
    let is_executable = found.attributes.executable == Some(true);
    // An upload that replaces texts also removes their expiry, and sets the executable bit.
    let would_change =
        found.ttl_s.is_some() || wanted.executable.is_some_and(|wanted| wanted != is_executable);
    (media_type.is_none() || media_type == found.media_type.as_ref()) && !(replace && would_change)
}

#[cfg(test)]
mod tests {
    use super::super::source::{Input, SourceFormat};
    use super::*;
    use ranch_http_client::test_server;

    const BUSY: &str = "HTTP/1.1 503 Busy\r\nconnection: close\r\ncontent-length: 4\r\n\r\nbusy";
    const TOO_LARGE: &str =
        "HTTP/1.1 413 Large\r\nconnection: close\r\ncontent-length: 9\r\n\r\ntoo large";

    /// A response with results for the operations of a batch.
    macro_rules! results {
        ($results:literal) => {
            concat!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"results\":[", $results, "]}")
        };
    }

    async fn upload(
        answers: Vec<&'static str>,
        replace: bool,
    ) -> Result<Vec<(String, String)>, CliError> {
        let input = Input::copy_of("one\u{17}two".as_bytes()).unwrap();
        let source = Source::new("p.phext".to_owned(), None, SourceFormat::Phext, input);
        let http = test_server::start(answers).await.with_patience(ranch_http_client::PATIENCE);
        let client = api::PhextClient { http, phext: None, tenant: None };
        let (bar, mut outcomes) = (ProgressBar::hidden(), Vec::new());
        let done = |scroll: Scroll, _: &Fingerprint, outcome| {
            outcomes.push((scroll.at.to_string(), format!("{outcome:?}")));
        };
        let transfers = &Transfers { client, file_max_bytes: 0 };
        let (listed, source, bar) = (&Listed::default(), &source, &bar);
        let (deletions, dry_run) = (&Deletions::default(), false);
        Upload { transfers, listed, deletions, source, bar, replace, dry_run, exported: None }
            .run(1, done)
            .await?;
        Ok(outcomes)
    }

    fn outcomes(found: &[(String, String)]) -> Vec<&str> {
        found.iter().map(|(_, outcome)| outcome.split('(').next().unwrap()).collect()
    }

    #[tokio::test]
    async fn other_texts_are_replaced_only_on_request() {
        let first = results!(r#"{"status":412,"revision":7},{"status":412,"revision":8}"#);
        let texts = results!(
            r#"{"status":200,"revision":7,"text":"one"},{"status":200,"revision":8,"text":"2"}"#
        );
        let replaced = results!(r#"{"status":200,"revision":9}"#);
        let kept = upload(vec![BUSY, first, texts], false).await.unwrap();
        assert_eq!(outcomes(&kept), ["Same", "Kept"]);
        let done = upload(vec![first, texts, replaced], true).await.unwrap();
        assert_eq!(outcomes(&done), ["Same", "Replaced"]);
    }

    #[tokio::test]
    async fn a_request_that_is_too_large_is_split() {
        let stored = results!(r#"{"status":200,"revision":1}"#);
        let done = upload(vec![TOO_LARGE, stored, TOO_LARGE], false).await.unwrap();
        assert_eq!(outcomes(&done), ["Stored", "Refused"]);
        assert_eq!(done[1].0, "1.1.1/1.1.1/1.1.2");
    }

    #[tokio::test]
    async fn an_exceeded_quota_ends_the_upload() {
        let full =
            results!(r#"{"status":200,"revision":1},{"status":507,"revision":0,"error":"quota"}"#);
        let error = upload(vec![full], false).await.map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("stopped at 1.1.1/1.1.1/1.1.2"), "{error}");
        assert!(error.contains("507 quota"), "{error}");
    }
}
