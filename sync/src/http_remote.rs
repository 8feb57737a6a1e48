//! A folder of scrolls in a ranch, through its HTTP API.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use ranch_api::changes::{ChangeCause, ChangeOp, PollResponse};
use ranch_api::history::{self, History, VersionOp};
use ranch_http_client::api::{self, Action, Contents, Op, PhextClient, RangeRequest, SMALL_BYTES};
use ranch_http_client::{ClientError, Http};
use ranch_proto::Coordinate;
use ranch_proto::coordinate::PATH_MARK;

use crate::error::SyncError;
use crate::local::Failure;
use crate::remote::{Change, Changes, Identity, Remote, Scroll, ScrollWrite, Version};
use crate::report::Problem;
use crate::state::Location;
use crate::trees::RemoteFile;

/// The first cluster version that stores files, and gives each path a scroll of its own.
const CLUSTER_VERSION_MIN: u32 = 5;
/// Duration of a long poll. Proxies end a silent request after a minute.
const POLL: Duration = Duration::from_secs(50);
const VERSIONS_LISTED: u64 = 200;

#[derive(Clone)]
pub struct HttpRemote {
    client: PhextClient,
    /// For the first request of a run.
    first: Http,
    location: Location,
}

impl HttpRemote {
    /// A watching sync repeats whole runs during an outage, so their first request has no retries.
    pub fn new(http: Http, location: Location, is_watching: bool) -> Self {
        let first = if is_watching { http.without_retries() } else { http.clone() };
        let client = PhextClient { http, phext: Some(location.phext.clone()), tenant: None };
        Self { client, first, location }
    }

    /// Checks the address, the key and the version of the cluster.
    pub async fn check(http: &Http) -> Result<(), SyncError> {
        match api::identity(http).await {
            Ok(identity) if identity.cluster_version >= CLUSTER_VERSION_MIN => Ok(()),
            Err(error) if !error.is_unsupported() => Err(error.into()),
            _ => Err(SyncError::OldCluster),
        }
    }

    /// Returns when a scroll of the folder has changed after a revision.
    pub(crate) async fn wait_for_change(&self, mut revision: u64) -> Result<(), ClientError> {
        let once = PhextClient { http: self.client.http.without_retries(), ..self.client.clone() };
        loop {
            let poll: PollResponse<'_> = once.poll(&self.pattern(), revision, POLL).await?;
            if !poll.changes.is_empty() {
                return Ok(());
            }
            revision = poll.revision;
        }
    }

    /// Matches the scrolls of the folder.
    fn pattern(&self) -> String {
        if self.location.prefix.is_empty() { "*".into() } else { self.address("") }
    }

    /// The mark makes it a path, whatever it looks like.
    fn address(&self, path: &str) -> String {
        format!("{PATH_MARK}{}{path}", self.location.prefix)
    }

    /// The path in the folder of a scroll; `None` if it is elsewhere or has a coordinate.
    fn path_of(&self, address: &str) -> Option<String> {
        let at = Coordinate::parse(address).ok()?;
        at.path()?.strip_prefix(&self.location.prefix).map(str::to_owned)
    }

    async fn download(&self, path: &str, version: RemoteFile) -> Result<Bytes, ClientError> {
        self.client
            .reader(&self.address(path), version.revision, 0..version.size)
            .read_to_end()
            .await
    }
}

/// Converts an error that concerns only its scrolls, and returns all others.
fn failure(error: ClientError) -> Result<Failure, ClientError> {
    let refused = |reason| Ok(Failure::Problem(Problem::Refused { reason }));
    match (error.last(), error.status().map(|status| status.as_u16())) {
        (ClientError::Refused { .. }, Some(404 | 410 | 412)) => Ok(Failure::Changed),
        (
            ClientError::Refused { detail, .. },
            Some(status @ (400 | 403 | 409 | 413 | 414 | 507)),
        ) => refused(format!("{status} {detail}")),
        // A proxy may refuse a file for its size, its name or its contents.
        (foreign, Some(400 | 403 | 413 | 414)) => refused(foreign.to_string()),
        _ => Err(error),
    }
}

/// Separates the errors that concern one scroll from those that end the run.
fn separate<T>(result: Result<T, ClientError>) -> Result<Result<T, Failure>, ClientError> {
    result.map(Ok).or_else(|error| failure(error).map(Err))
}

impl Remote for HttpRemote {
    async fn identity(&mut self) -> Result<Identity, ClientError> {
        let found = api::identity(&self.first).await?;
        Ok(Identity {
            tenant: found.tenant_id,
            created: found.created,
            instance: found.instance,
            key_id: found.key_id.unwrap_or_default(),
            may_write: found.may_write,
            scroll_bytes_max: found.scroll_max_bytes,
        })
    }

    async fn changes(&mut self, after: u64) -> Result<Option<Changes>, ClientError> {
        let PollResponse { changes, revision } =
            match self.client.poll(&self.pattern(), after, Duration::ZERO).await {
                Err(ClientError::Refused { status: StatusCode::GONE, .. }) if after > 0 => {
                    return Ok(None);
                }
                poll => poll?,
            };
        let changes = changes.into_iter().filter_map(|change| {
            let scroll = RemoteFile { revision: change.revision, size: change.bytes };
            let scroll = (change.op != ChangeOp::Delete).then_some(scroll);
            Some(Change {
                path: self.path_of(&change.coordinate)?,
                scroll,
                is_expiry: matches!(change.cause, Some(ChangeCause::Expiry)),
                modified: change.modified,
            })
        });
        Ok(Some(Changes { changes: changes.collect(), revision }))
    }

    async fn read(
        &mut self,
        scrolls: &[(&str, RemoteFile)],
    ) -> Result<Vec<Result<Scroll, Failure>>, ClientError> {
        if let [(path, version)] = *scrolls
            && version.size > SMALL_BYTES
        {
            let scroll = |contents| Scroll { revision: version.revision, contents, ttl_s: None };
            return Ok(vec![separate(self.download(path, version).await.map(scroll))?]);
        }
        let reads: Vec<_> =
            scrolls.iter().map(|(path, _)| Op::new(Action::Read, self.address(path))).collect();
        let found = self.client.read_many(&reads, None, "downloading files").await?;
        let convert = |found: Result<api::Scroll, ClientError>| match found {
            Ok(api::Scroll { revision, contents, ttl_s, .. }) => {
                Ok(Ok(Scroll { revision, contents: contents.bytes, ttl_s }))
            }
            // The scroll has grown since it was listed.
            Err(error) if error.is_too_large() => Ok(Err(Failure::Changed)),
            Err(error) => failure(error).map(Err),
        };
        found.into_iter().map(convert).collect()
    }

    async fn write(
        &mut self,
        writes: &[ScrollWrite<'_>],
    ) -> Result<Vec<Result<u64, Failure>>, ClientError> {
        let ops = writes.iter().map(|ScrollWrite { path, contents, if_revision }| {
            let action = contents.clone().map(Contents::new).map_or(Action::Delete, Action::Write);
            let op = Op::new(action, self.address(path));
            Op { if_rev: Some(*if_revision), keep_ttl: contents.is_some(), ..op }
        });
        let results = self.client.change_many(&ops.collect::<Vec<_>>(), "uploading changes").await;
        results.into_iter().map(separate).collect()
    }

    async fn rename(&mut self, from: &str, to: &str) -> Result<Result<(), Failure>, ClientError> {
        let (from, to) = (self.address(from), self.address(to));
        let request = RangeRequest {
            method: Method::POST,
            endpoint: "move",
            argument: None,
            pairs: vec![("from", from.as_str()), ("to", to.as_str())],
            verb: "moving",
        };
        match self.client.run_range(request, |_| ()).await {
            Err(error) if error.is_conflict() => Ok(Err(Failure::Changed)),
            moved => separate(moved.map(drop)),
        }
    }

    async fn history(&mut self, path: &str) -> Result<Option<Vec<Version>>, ClientError> {
        let page = self.client.history(&self.address(path), VERSIONS_LISTED, None).await;
        let results = match separate(page)? {
            Ok(History { results, .. }) => results,
            Err(Failure::Changed) => Vec::new(),
            Err(Failure::Problem(_)) => return Ok(None),
        };
        let version = |found: history::Version| Version {
            revision: found.revision,
            size: (found.op != VersionOp::Delete).then_some(found.bytes),
            modified: found.modified,
            path: match (found.p, found.c) {
                (Some(phext), _) if phext != self.location.phext => None,
                (_, Some(address)) => self.path_of(&address),
                (_, None) => Some(path.to_owned()),
            },
        };
        Ok(Some(results.into_iter().map(version).collect()))
    }

    async fn read_version(
        &mut self,
        path: &str,
        version: RemoteFile,
    ) -> Result<Option<Bytes>, ClientError> {
        Ok(separate(self.download(path, version).await)?.ok())
    }
}
