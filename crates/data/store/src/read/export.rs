//! Exports the scrolls of a shard for a backup, tenant by tenant, all as of one moment.
//!
//! A thread holds a database snapshot. It reads when the first piece is requested, one piece ahead,
//! and ends after the last piece or when the receiver is gone. The rows that it has read for a
//! tenant must match the tenant's totals, because a backup that lacks scrolls is worthless.
//!
//! The totals of all tenants are known from the start, so a backup can select those that changed.
//! A tenant of which the snapshot has half of a job is read from a later snapshot.
//!
//! Every change to a scroll must change these totals, or a backup would skip the tenant.

mod base;
mod scroll;
mod tenant;

use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use ranch_platform::host;
use ranch_proto::backup::Chunk;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{ExportBase, ExportedTenant, Usage};
pub use scroll::StoredScroll;
use tenant::{Interruption, TenantExport};
use tokio::sync::{mpsc, oneshot};

use crate::background;
use crate::db::apply::applied::decode_applied;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, Kind};
use crate::read::expiry::fill_usage;
use crate::read::reader::usage_row;
use crate::scrolls::tenant_clock::TenantClock;
use crate::shard::{Clock, read_jobs};

/// Maximum size of the bases that one export keeps in memory, in bytes.
const BASES_BYTES_MAX: usize = 8 << 20;
/// Pieces read before they are requested.
const READ_AHEAD: usize = 1;
/// Interval at which an export checks whether a job has ended. The next job of the tenant takes
/// longer until its first change.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A piece of a [`ShardExport`].
#[derive(Clone, Debug, PartialEq)]
pub enum ExportPiece {
    /// Scrolls of the tenant that the next [`ExportPiece::Tenant`] names.
    Chunk(Chunk),
    /// Contents of a scroll in the next [`ExportPiece::Chunk`].
    Slice(Chunk),
    /// Chunks of the tenant's base that are still current, by their positions in it.
    Unchanged(Range<u64>),
    /// All chunks of this tenant are complete.
    Tenant(ExportedTenant),
    /// All tenants are complete.
    End,
}

/// The scrolls of a shard as of one moment.
#[derive(Debug)]
pub struct ShardExport {
    applied: u64,
    tenants: Vec<ExportedTenant>,
    selection: Selection,
    /// Starts the thread's reading.
    begin: Option<oneshot::Sender<Selection>>,
    pieces: Pieces,
}

/// What the receiver wants.
#[derive(Debug, Default)]
struct Selection {
    /// A bit for each tenant, least significant bit first; `None` for all tenants.
    tenants: Option<Bytes>,
    /// Whether all large scrolls get slices.
    slices: bool,
    /// By the position of their tenant.
    bases: HashMap<u64, ExportBase>,
    bases_bytes: usize,
}

/// The log index of an export, and its tenants.
type Opened = Result<(u64, Vec<ExportedTenant>), StateError>;
type Pieces = mpsc::Receiver<Result<ExportPiece, StateError>>;
type PieceSender = mpsc::Sender<Result<ExportPiece, StateError>>;

const LOST: StateError = StateError::ThreadLost { action: "export a shard" };

impl ShardExport {
    /// Opens an export of the scrolls of `group` as they are now.
    ///
    /// # Errors
    /// When the thread cannot be started or the database cannot be read.
    pub async fn open(store: &Arc<StateStore>, group: GroupId) -> Result<Self, StateError> {
        let (opened, opening) = oneshot::channel();
        let (begin, beginning) = oneshot::channel();
        let (out, pieces) = mpsc::channel(READ_AHEAD);
        let store = Arc::clone(store);
        let spawned = background::spawn(format!("export-{group}"), move || {
            let last = read(&store, group, opened, beginning, &out);
            if let Err(error) = &last {
                store.record_damage(error);
            }
            // Drops the store first, because the receiver of the last piece may close it.
            drop(store);
            // Sending fails if the receiver was dropped, and then nobody needs the result.
            let _ = last.transpose().map(|last| host::block_on(out.send(last)).is_ok());
        });
        spawned.map_err(StateError::io("start a thread to read", "the state database"))?;
        let (applied, tenants) = opening.await.map_err(|_| LOST)??;
        Ok(Self { applied, tenants, selection: Selection::default(), begin: Some(begin), pieces })
    }

    /// Index of the last log entry that the export includes.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// All tenants with their totals, in the order of their pieces.
    pub fn tenants(&self) -> &[ExportedTenant] {
        &self.tenants
    }

    /// Limits the pieces to the [`ShardExport::tenants`] whose bit is set, least significant bit
    /// first. Returns false, without any effect, once a piece has been requested.
    pub fn select(&mut self, bits: Bytes) -> bool {
        self.selection.tenants = Some(bits);
        self.begin.is_some()
    }

    /// Gives slices to all large scrolls, not only to those that exceed a chunk.
    #[must_use]
    pub fn with_slices(mut self, slices: bool) -> Self {
        self.selection.slices = slices;
        self
    }

    /// Lets the export skip unchanged chunks of a tenant. It may read them anyway. Returns false
    /// once a piece has been requested.
    pub fn add_base(&mut self, base: ExportBase) -> bool {
        let selection = &mut self.selection;
        selection.bases_bytes += base.encoded_len();
        if selection.slices && selection.bases_bytes <= BASES_BYTES_MAX {
            selection.bases.insert(base.position, base);
        }
        self.begin.is_some()
    }

    /// The next piece. None follows [`ExportPiece::End`].
    ///
    /// # Errors
    /// When the database cannot be read, or after the end.
    pub async fn next(&mut self) -> Result<ExportPiece, StateError> {
        if let Some(begin) = self.begin.take() {
            // If the thread has ended, `pieces` has its error or is closed.
            let _ = begin.send(std::mem::take(&mut self.selection));
        }
        self.pieces.recv().await.ok_or(LOST)?
    }
}

/// Sends all pieces but the last, which it returns; `None` if the receiver is gone.
fn read(
    store: &StateStore,
    group: GroupId,
    opened: oneshot::Sender<Opened>,
    beginning: oneshot::Receiver<Selection>,
    out: &PieceSender,
) -> Result<Option<ExportPiece>, StateError> {
    let view = Rc::new(View::snapshot(store));
    let listed = applied(&view, group)
        .and_then(|applied| Ok((applied, tenants(store, &view, group, &opened)?)));
    // Sending fails if the caller of `open` is gone. Then `beginning` is closed, too.
    let tenants = match listed {
        Ok((applied, tenants)) => {
            let totals = tenants.iter().map(|(exported, ..)| exported.clone());
            let _ = opened.send(Ok((applied, totals.collect())));
            tenants
        }
        Err(error) => {
            store.record_damage(&error);
            let _ = opened.send(Err(error));
            return Ok(None);
        }
    };
    let Ok(mut selection) = host::block_on(beginning) else { return Ok(None) };
    for (position, (exported, usage, view)) in tenants.into_iter().enumerate() {
        let is_set = |bits: &Bytes| {
            bits.get(position / 8).is_some_and(|byte| byte & (1 << (position % 8)) != 0)
        };
        if !selection.tenants.as_ref().is_none_or(is_set) {
            continue;
        }
        let base = selection.bases.remove(&(position as u64)).unwrap_or_default();
        match TenantExport::new(out, selection.slices).run(&view, group, exported, &usage, &base) {
            Ok(()) => {}
            Err(Interruption::ReceiverGone) => return Ok(None),
            Err(Interruption::Failed(error)) => return Err(error),
        }
    }
    Ok(Some(ExportPiece::End))
}

fn applied(view: &View<'_>, group: GroupId) -> Result<u64, StateError> {
    let Some(row) = view.get(&keys::applied(group))? else { return Ok(0) };
    Ok(decode_applied(&row)?.last.map_or(0, |id| id.index))
}

/// All tenants, each with a view in which it is whole. Stops early if nobody waits for the export.
fn tenants<'a>(
    store: &'a StateStore,
    view: &Rc<View<'a>>,
    group: GroupId,
    opened: &oneshot::Sender<Opened>,
) -> Result<Vec<(ExportedTenant, UsageRow, Rc<View<'a>>)>, StateError> {
    let timer_ms = Clock::load(store, group)?.timer().now_ms(store.clocks());
    let mut tenants = Vec::new();
    view.for_each_uncached(keys::kind_bounds(group, Kind::Usage), |key, row| {
        let tenant =
            keys::read_usage(key).map_err(|source| StateError::Key { what: "usage", source })?;
        let (mut view, mut usage) = (Rc::clone(view), UsageRow::decode(row)?);
        while read_jobs(&view, group, tenant)?.iter().any(|job| job.has_changed) {
            if opened.is_closed() {
                return Ok(false);
            }
            host::reached("an export waits for a job");
            host::block_on_for(JOB_POLL_INTERVAL, std::future::pending::<()>());
            view = Rc::new(View::snapshot(store));
            usage = usage_row(&view, group, tenant)?;
        }
        let mut totals = Usage::default();
        usage.fill(&mut totals);
        fill_usage(TenantClock::read(&view, group, tenant)?, timer_ms, &mut totals);
        // Omits the cost of names: it depends on when a scroll was stored, which a restore changes.
        (totals.storage_bytes, totals.name_bytes) = (usage.storage_bytes, 0);
        let (tenant, generation) = (tenant.to_owned(), usage.generation);
        tenants.push((ExportedTenant { tenant, generation, totals: Some(totals) }, usage, view));
        Ok(true)
    })?;
    Ok(tenants)
}
