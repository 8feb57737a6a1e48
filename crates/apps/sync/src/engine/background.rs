//! Carries out the [queue](super::queue) while there is nothing else to do.
//!
//! A large transfer only moves bytes: to an upload in the ranch, or to a download beside the state.
//! They take effect in one short step, with an intent and a condition like every other action.

use std::fs::File;
use std::future::poll_fn;
use std::io::Seek as _;
use std::task::{Context, Waker};

use super::locks::is_short_lived;
use super::queue::{Class, Lane, Queued, Running};
use super::transfer::{Arrival, held_for_merge};
use super::{Engine, Steps};
use crate::contents::{Checksum, Contents, HELD_BYTES};
use crate::error::SyncError;
use crate::holds::attempt;
use crate::local::{Failure, Local, Stat};
use crate::names;
use crate::plan::Action;
use crate::remote::{Arrived, LargeRead, LargeWrite, Metadata, Remote, Source, Transfer};
use crate::report::Problem;
use crate::state::OpenUpload;
use crate::trees::{RemoteFile, Synced};

/// What a large transfer needs in order to take effect.
pub enum Work {
    Upload(Box<Outgoing>),
    Download(Box<Incoming>),
}

pub struct Outgoing {
    write: LargeWrite,
    stat: Stat,
    contents: Contents,
}

pub struct Incoming {
    version: Metadata,
    name: Checksum,
    file: File,
    /// The synced version when the download began.
    synced: Option<Synced>,
}

impl<L: Local, R: Remote> Engine<L, R> {
    /// Whether uploads or downloads remain from the last run.
    pub fn is_transferring(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Moves bytes until [`Engine::continue_transfers`] has something to do. It may be cancelled.
    pub async fn wait_for_transfers(&mut self) {
        poll_fn(|context| {
            let polled = self.queue.poll(context);
            self.reporter.advance(&self.queue, 0, 0);
            polled
        })
        .await;
    }

    /// Completes the large transfers that have ended, begins the next ones, and carries out one
    /// window of smaller ones. The last run must have succeeded.
    pub async fn continue_transfers(&mut self) -> Result<(), SyncError> {
        let _ = self.queue.poll(&mut Context::from_waker(Waker::noop()));
        while let Some((Running { step, work, .. }, ending)) = self.queue.take_ended() {
            match (ending, work) {
                (Ok(Ok(())), Work::Upload(sent)) => self.commit(*sent).await?,
                (Ok(Ok(())), Work::Download(fetched)) => self.place(&step.path, *fetched)?,
                (Ok(Err(failure)), _) => self.fail(&step.path, failure),
                (Err(error), _) => {
                    // The file fails alone, unless the ranch is out of reach.
                    self.remote.identity().await?;
                    let reason = error.to_string();
                    self.fail(&step.path, Failure::Problem(Problem::Interrupted { reason }));
                }
            }
            self.reporter.advance(&self.queue, 1, step.size);
        }
        let mut batch = self.queue.take_batch(R::SIZES.batched * self.remote.window() as u64);
        batch.retain(|step| self.is_current(step));
        let paths: Vec<_> = batch.iter().map(|step| step.path.as_str()).collect();
        match batch.first() {
            Some(step) if step.lane.is_upload => self.upload(&paths).await?,
            Some(_) => self.download(&paths).await?,
            None => {}
        }
        while let Some(step) = self.queue.take_large() {
            self.begin(step).await?;
        }
        Ok(())
    }

    /// Moves the steps that would hold up notes to the queue, in place of those of the last plan.
    pub(super) async fn defer(&mut self, steps: &mut Steps) {
        let mut deferred = Vec::new();
        steps.retain(|(action, path)| {
            let step = self.queued(action, path);
            let stays = step.is_none();
            deferred.extend(step);
            stays
        });
        let trees = &self.state.trees;
        self.queue.replace(deferred, |running, step| match &running.work {
            Work::Upload(_) => running.step == *step,
            // A scroll that keeps changing would never arrive if each change restarted it.
            Work::Download(incoming) => {
                (&running.step.path, running.step.lane) == (&step.path, step.lane)
                    && trees.get(&step.path).synced == incoming.synced
            }
        });
        self.abandon_outdated().await;
    }

    /// A step in the form of the queue; `None` if it is carried out at once.
    pub(super) fn queued(&self, action: &Action, path: &str) -> Option<Queued> {
        let (size, sizes) = (action.transferred_bytes(&self.state.trees.get(path))?, R::SIZES);
        let is_upload = *action == Action::Upload;
        let is_large = if is_upload { self.needs_parts(path) } else { size > sizes.batched };
        let prompt = if names::is_document(path) { sizes.batched } else { sizes.prompt };
        let class = match size {
            _ if is_large && size > sizes.large => Class::Huge,
            _ if is_large => Class::Large,
            _ if size > prompt => Class::Batched,
            _ => return None,
        };
        let (lane, attempt) = (Lane { class, is_upload }, attempt(&self.state.trees.get(path)));
        Some(Queued { lane, size, path: path.to_owned(), attempt })
    }

    /// Whether a file is uploaded in parts.
    pub(super) fn needs_parts(&self, path: &str) -> bool {
        let size = self.state.trees.get(path).local.map_or(0, |file| file.size);
        size > R::SIZES.batched.min(self.identity.scroll_bytes_max)
    }

    /// Whether a step still applies. If it does not, the next plan replaces it.
    fn is_current(&self, step: &Queued) -> bool {
        step.attempt == attempt(&self.state.trees.get(&step.path))
    }

    /// Drops the open uploads that no run will continue.
    async fn abandon_outdated(&mut self) {
        let is_outdated = |upload: &mut OpenUpload| {
            let row = self.state.trees.get(&upload.path);
            row.local.is_none_or(|file| file.digest != upload.digest)
                || (!row.has_local_change() && row.outdated_bit().is_none())
        };
        let outdated: Vec<_> = self.state.head.uploads.extract_if(.., is_outdated).collect();
        for OpenUpload { path, checksum, .. } in outdated {
            if let Some(checksum) = Checksum::parse(&checksum) {
                self.remote.abandon(&path, checksum).await;
            }
        }
    }

    async fn begin(&mut self, step: Queued) -> Result<(), SyncError> {
        let arrived = Arrived::default();
        let begun = if !self.is_current(&step) {
            Err(Failure::Changed)
        } else if step.lane.is_upload {
            self.begin_upload(&step.path, arrived.clone())
        } else {
            let version = self.remote.describe(&step.path).await?;
            version.and_then(|version| self.begin_download(&step.path, version, arrived.clone()))
        };
        match begun {
            Ok((work, transfer)) => self.queue.start(Running { step, work, arrived, transfer }),
            Err(failure) => {
                self.fail(&step.path, failure);
                self.reporter.advance(&self.queue, 1, step.size);
            }
        }
        self.save()
    }

    fn begin_upload(&mut self, path: &str, arrived: Arrived) -> Result<(Work, Transfer), Failure> {
        let (stat, contents) = self.read_scanned(path)?;
        let (digest, checksum) = (contents.digest, contents.checksum);
        let (source, if_revision) =
            (self.local.open_source(path)?, self.state.trees.get(path).remote_revision());
        let write = LargeWrite { path: path.to_owned(), source, checksum, if_revision };
        let open = OpenUpload { path: path.to_owned(), digest, checksum: checksum.to_string() };
        if !self.state.head.uploads.contains(&open) {
            self.state.head.uploads.push(open);
        }
        let transfer = self.remote.send(write.clone(), arrived);
        Ok((Work::Upload(Box::new(Outgoing { write, stat, contents })), transfer))
    }

    async fn commit(&mut self, sent: Outgoing) -> Result<(), SyncError> {
        let Outgoing { write, stat, contents } = sent;
        let (intent, attributes) = self.prepare_upload(&write.path, stat, &contents);
        self.begin_intents(vec![intent.clone()])?;
        let result = self.remote.commit(&write, attributes).await?;
        self.end_intents();
        if result.is_ok() {
            self.state.head.uploads.retain(|upload| upload.path != write.path);
        }
        self.record_upload(intent, result);
        Ok(())
    }

    fn begin_download(
        &mut self,
        path: &str,
        version: Metadata,
        arrived: Arrived,
    ) -> Result<(Work, Transfer), Failure> {
        let (row, Metadata { revision, size, .. }) = (self.state.trees.get(path), &version);
        if row.local.is_none() && is_short_lived(version.ttl_s) {
            return Err(Failure::Problem(Problem::ExpiresSoon));
        }
        // Under the name of its contents, a download continues after its scroll has been moved.
        let name = version.hash.as_deref().and_then(Checksum::parse);
        let name = name.unwrap_or_else(|| Checksum::of(path.as_bytes()));
        let file = self.local.open_download(name)?;
        let read = LargeRead {
            path: path.to_owned(),
            version: RemoteFile { revision: *revision, size: *size },
            hash: version.hash.clone(),
            into: file.try_clone()?,
            base: row.local.and_then(|_| self.local.open_source(path).ok()),
        };
        let incoming = Incoming { version, name, file, synced: row.synced };
        Ok((Work::Download(Box::new(incoming)), self.remote.fetch(read, arrived)))
    }

    /// Makes a complete download a file, merges it, or keeps both versions.
    fn place(&mut self, path: &str, fetched: Incoming) -> Result<(), SyncError> {
        let row = self.state.trees.get(path);
        let needs_merge = row.local.is_some() && row.has_local_change();
        let arrival = if row.remote.is_some() && row.synced == fetched.synced {
            fetched.read(needs_merge)
        } else {
            Err(Failure::Changed)
        };
        self.receive([(path, arrival)])
    }
}

impl Incoming {
    fn read(self, needs_merge: bool) -> Result<Arrival, Failure> {
        let Self { version, name, mut file, .. } = self;
        let Metadata { revision, size, hash, attributes, ttl_s, .. } = version;
        file.rewind()?;
        let held_bytes = if needs_merge { held_for_merge(size) } else { HELD_BYTES };
        let contents = Contents::read(Source::file(file)?.pieces(), held_bytes)?;
        if contents.size != size || hash.is_some_and(|it| it != contents.checksum.to_string()) {
            return Err(Failure::Problem(Problem::Corrupted));
        }
        let contents = Contents { download: Some(name), ..contents };
        Ok(Arrival { revision, contents, ttl_s, attributes })
    }
}
