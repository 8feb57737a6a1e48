//! Carries out the [queue](super::queue) while there is nothing else to do.
//!
//! A large transfer only moves bytes: to an upload in the ranch, or to a download beside the state.
//! They take effect in one short step, with an intent and a condition like every other action.

use std::fs::File;
use std::future::poll_fn;
use std::io::Seek as _;
use std::task::{Context, Waker};

use super::Steps;
use super::locks::is_short_lived;
use super::queue::{Class, Lane, Queue, Queued, Running};
use super::reporter::Reporter;
use super::scroll_actions::ScrollActions;
use super::synced_folder::{Arrival, Downloads, SyncedFolder, held_for_merge};
use super::tenant::Tenant;
use crate::contents::{Checksum, Contents, HELD_BYTES};
use crate::error::SyncError;
use crate::holds::attempt;
use crate::local::{Failure, Local, Stat};
use crate::names;
use crate::plan::Action;
use crate::remote::{Arrived, LargeRead, LargeWrite, Metadata, Remote, Source, Transfer};
use crate::report::Problem;
use crate::state::{OpenUpload, State};
use crate::trees::{RemoteFile, Synced, Trees};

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

#[derive(Default)]
pub struct Transfers {
    queue: Queue,
}

impl Transfers {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn contains(&self, step: &Queued) -> bool {
        self.queue.contains(step)
    }

    /// Moves bytes until [`Self::advance`] has something to do. It may be cancelled.
    pub async fn wait(&mut self, reporter: &mut Reporter) {
        poll_fn(|context| {
            let polled = self.queue.poll(context);
            reporter.advance(0, 0);
            polled
        })
        .await;
    }

    /// Completes the large transfers that have ended, begins the next ones, and carries out one
    /// window of smaller ones. The last run must have succeeded.
    pub async fn advance<R: Remote>(
        &mut self,
        folder: &mut SyncedFolder<impl Local>,
        tenant: &mut Tenant<R>,
        reporter: &mut Reporter,
    ) -> Result<(), SyncError> {
        let _ = self.queue.poll(&mut Context::from_waker(Waker::noop()));
        while let Some((Running { step, work, .. }, ending)) = self.queue.take_ended() {
            reporter.follow(&self.queue);
            match (ending, work) {
                (Ok(Ok(())), Work::Upload(sent)) => {
                    let mut scrolls = ScrollActions::new(folder, tenant, reporter);
                    scrolls.commit(&sent.write, sent.stat, &sent.contents).await?;
                }
                (Ok(Ok(())), Work::Download(fetched)) => {
                    place(folder, reporter, &step.path, *fetched)?;
                }
                (Ok(Err(failure)), _) => folder.fail(&step.path, failure),
                (Err(error), _) => {
                    // The file fails alone, unless the ranch is out of reach.
                    tenant.remote.identity().await?;
                    let reason = error.to_string();
                    folder.fail(&step.path, Failure::Problem(Problem::Interrupted { reason }));
                }
            }
            reporter.advance(1, step.size);
        }
        let mut batch = self.queue.take_batch(R::SIZES.batched * tenant.remote.window() as u64);
        batch.retain(|step| is_current(&folder.state.trees, step));
        let paths: Vec<_> = batch.iter().map(|step| step.path.as_str()).collect();
        match batch.first() {
            Some(step) if step.lane.is_upload => {
                ScrollActions::new(folder, tenant, reporter).upload(&paths).await?;
            }
            Some(_) => {
                Downloads::new(folder, reporter).download(&mut tenant.remote, &paths).await?;
            }
            None => {}
        }
        while let Some(step) = self.queue.take_large() {
            self.begin(folder, &mut tenant.remote, reporter, step).await?;
        }
        Ok(())
    }

    /// Queues the steps that would delay notes. They replace the steps that the last plan queued.
    pub async fn defer<R: Remote>(
        &mut self,
        folder: &mut SyncedFolder<impl Local>,
        tenant: &mut Tenant<R>,
        reporter: &mut Reporter,
        steps: &mut Steps,
    ) {
        let mut deferred = Vec::new();
        steps.retain(|(action, path)| {
            let step = queued(tenant, &folder.state.trees, action, path);
            let stays = step.is_none();
            deferred.extend(step);
            stays
        });
        let trees = &folder.state.trees;
        self.queue.replace(deferred, |running, step| match &running.work {
            Work::Upload(_) => running.step == *step,
            // A scroll that keeps changing would never arrive if each change restarted it.
            Work::Download(incoming) => {
                (&running.step.path, running.step.lane) == (&step.path, step.lane)
                    && trees.get(&step.path).synced == incoming.synced
            }
        });
        abandon_outdated(&mut folder.state, &mut tenant.remote).await;
        let sizes = steps.iter().filter_map(|(it, path)| it.transferred_bytes(&folder.row(path)));
        reporter.begin_round(&self.queue, sizes);
    }

    async fn begin(
        &mut self,
        folder: &mut SyncedFolder<impl Local>,
        remote: &mut impl Remote,
        reporter: &mut Reporter,
        step: Queued,
    ) -> Result<(), SyncError> {
        let arrived = Arrived::default();
        let begun = if !is_current(&folder.state.trees, &step) {
            Err(Failure::Changed)
        } else if step.lane.is_upload {
            begin_upload(folder, remote, &step.path, arrived.clone())
        } else {
            let version = remote.describe(&step.path).await?;
            version.and_then(|version| {
                begin_download(folder, remote, &step.path, version, arrived.clone())
            })
        };
        match begun {
            Ok((work, transfer)) => {
                self.queue.start(Running { step, work, arrived, transfer });
                reporter.follow(&self.queue);
            }
            Err(failure) => {
                folder.fail(&step.path, failure);
                reporter.advance(1, step.size);
            }
        }
        folder.save()
    }
}

/// A step in the form of the queue; `None` if it is carried out immediately.
pub fn queued<R: Remote>(
    tenant: &Tenant<R>,
    trees: &Trees,
    action: &Action,
    path: &str,
) -> Option<Queued> {
    let (size, sizes) = (action.transferred_bytes(&trees.get(path))?, R::SIZES);
    let is_upload = *action == Action::Upload;
    let is_large =
        if is_upload { tenant.needs_parts(&trees.get(path)) } else { size > sizes.batched };
    let prompt = if names::is_document(path) { sizes.batched } else { sizes.prompt };
    let class = match size {
        _ if is_large && size > sizes.large => Class::Huge,
        _ if is_large => Class::Large,
        _ if size > prompt => Class::Batched,
        _ => return None,
    };
    let (lane, attempt) = (Lane { class, is_upload }, attempt(&trees.get(path)));
    Some(Queued { lane, size, path: path.to_owned(), attempt })
}

/// Whether a step still applies. If it does not, the next plan replaces it.
fn is_current(trees: &Trees, step: &Queued) -> bool {
    step.attempt == attempt(&trees.get(&step.path))
}

/// Drops the open uploads that no run will continue.
async fn abandon_outdated(state: &mut State, remote: &mut impl Remote) {
    let is_outdated = |upload: &mut OpenUpload| {
        let row = state.trees.get(&upload.path);
        row.local.is_none_or(|file| file.digest != upload.digest)
            || (!row.has_local_change() && row.outdated_bit().is_none())
    };
    let outdated: Vec<_> = state.head.uploads.extract_if(.., is_outdated).collect();
    for OpenUpload { path, checksum, .. } in outdated {
        if let Some(checksum) = Checksum::parse(&checksum) {
            remote.abandon(&path, checksum).await;
        }
    }
}

fn begin_upload(
    folder: &mut SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    path: &str,
    arrived: Arrived,
) -> Result<(Work, Transfer), Failure> {
    let (stat, contents) = folder.read_scanned(path)?;
    let (digest, checksum) = (contents.digest, contents.checksum);
    let (source, if_revision) = (folder.open_source(path)?, folder.row(path).remote_revision());
    let write = LargeWrite { path: path.to_owned(), source, checksum, if_revision };
    let open = OpenUpload { path: path.to_owned(), digest, checksum: checksum.to_string() };
    if !folder.state.head.uploads.contains(&open) {
        folder.state.head.uploads.push(open);
    }
    let transfer = remote.send(write.clone(), arrived);
    Ok((Work::Upload(Box::new(Outgoing { write, stat, contents })), transfer))
}

fn begin_download(
    folder: &mut SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    path: &str,
    version: Metadata,
    arrived: Arrived,
) -> Result<(Work, Transfer), Failure> {
    let (row, Metadata { revision, size, .. }) = (folder.row(path), &version);
    if row.local.is_none() && is_short_lived(version.ttl_s) {
        return Err(Failure::Problem(Problem::ExpiresSoon));
    }
    // Under the name of its contents, a download continues after its scroll has been moved.
    let name = version.hash.as_deref().and_then(Checksum::parse);
    let name = name.unwrap_or_else(|| Checksum::of(path.as_bytes()));
    let file = folder.open_download(name)?;
    let read = LargeRead {
        path: path.to_owned(),
        version: RemoteFile { revision: *revision, size: *size },
        hash: version.hash.clone(),
        into: file.try_clone()?,
        base: row.local.and_then(|_| folder.open_source(path).ok()),
    };
    let incoming = Incoming { version, name, file, synced: row.synced };
    Ok((Work::Download(Box::new(incoming)), remote.fetch(read, arrived)))
}

/// Makes a complete download a file, merges it, or keeps both versions.
fn place(
    folder: &mut SyncedFolder<impl Local>,
    reporter: &mut Reporter,
    path: &str,
    fetched: Incoming,
) -> Result<(), SyncError> {
    let row = folder.row(path);
    let needs_merge = row.local.is_some() && row.has_local_change();
    let arrival = if row.remote.is_some() && row.synced == fetched.synced {
        fetched.read(needs_merge)
    } else {
        Err(Failure::Changed)
    };
    Downloads::new(folder, reporter).receive([(path, arrival)])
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
