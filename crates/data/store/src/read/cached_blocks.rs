//! Keeps the [sums of blocks](crate::db::caches::block_sums) of a phext between requests. The
//! journal says which blocks have changed since.
//!
//! Cached sums are used only for the current version of the phext. This relies on every change of a
//! scroll changing the row of its phext.

use std::sync::Arc;

use prost::Message;
use ranch_platform::tenant_cache::TenantCache;
use ranch_proto::schema::{ReadRequest, ScopeRule};

use crate::db::caches::block_sums::{BlockSums, Blocks, Summary};
use crate::db::totals::totals_rows::PhextRow;
use crate::error::StateError;
use crate::history::change_rows::ChangeRow;
use crate::history::past::Past;
use crate::keys;

/// Maximum changes of the tenant that are read to find the blocks that have changed.
const CHANGES_MAX: usize = 20_000;

/// The cache entry of one request, on a snapshot of its tenant.
pub(super) struct CachedBlocks<'a> {
    past: &'a Past<'a>,
    phext: &'a str,
    /// Distinguishes what is summed from everything else of a tenant with this id, including the
    /// rows of an earlier generation and of an earlier stay on the shard.
    pub(super) identity: Vec<u8>,
    /// Differs after every change of a scroll of the phext.
    pub(super) version: Vec<u8>,
}

impl<'a> CachedBlocks<'a> {
    /// `request` says what is summed, without a cursor. `rules` are those of `past.scope`.
    pub(super) fn new(
        past: &'a Past<'a>,
        (phext, totals): (&'a str, PhextRow),
        request: &impl Message,
        rules: &[ScopeRule],
    ) -> Result<Self, StateError> {
        let Past { view, group, tenant, usage, .. } = past;
        let scope = ReadRequest { scope: rules.to_vec(), ..ReadRequest::default() };
        let mut identity = request.encode_length_delimited_to_vec();
        identity.extend(scope.encode_length_delimited_to_vec());
        identity.extend(group.0.to_be_bytes());
        identity.extend(usage.generation.to_be_bytes());
        identity.extend(view.get(&keys::fence(*group, tenant))?.as_deref().unwrap_or_default());

        let PhextRow { scrolls, storage_bytes, revision, modified_ms } = totals;
        // Only from cluster version 4 on does every change raise the revision of its phext.
        let tenant_revision = if usage.sizes.is_some() { 0 } else { usage.revision };
        let numbers = [scrolls, storage_bytes, revision, modified_ms, tenant_revision];
        Ok(Self { past, phext, identity, version: numbers.map(u64::to_be_bytes).concat() })
    }

    /// The cached blocks, without the sums of those that have changed.
    pub(super) fn load<S: Summary>(
        &self,
        cache: &TenantCache<Arc<BlockSums<S>>>,
    ) -> Result<Blocks<S>, StateError> {
        let Some(cached) = cache.get(self.past.tenant, &self.identity) else {
            return Ok(Blocks::unknown());
        };
        let mut blocks = cached.blocks.clone();
        if cached.version == self.version {
            return Ok(blocks);
        }
        let (totals, revision) = (self.past.usage.change_totals(), self.past.usage.revision);
        let is_in_journal = (totals.feed_start()..revision).contains(&cached.revision);
        if !is_in_journal || revision - cached.revision > blocks.rows().min(CHANGES_MAX) as u64 {
            return Ok(Blocks::unknown());
        }
        let start = totals.journal_start();
        self.past.changes.for_each(cached.revision, start, revision, |change, _| {
            let (phext, coordinate) =
                keys::split_scroll_part(ChangeRow::decode(change.change)?.scroll)
                    .map_err(|source| StateError::Key { what: "scroll", source })?;
            if phext == self.phext {
                blocks.invalidate(coordinate);
            }
            Ok(true)
        })?;
        Ok(blocks)
    }

    /// Keeps the blocks for the next request, unless there is only one.
    pub(super) fn save<S: Summary>(
        self,
        cache: &TenantCache<Arc<BlockSums<S>>>,
        mut blocks: Blocks<S>,
    ) {
        let Self { past, identity, version, .. } = self;
        if blocks.0.len() > 1 || cache.get(past.tenant, &identity).is_some() {
            blocks.0.shrink_to_fit();
            let (revision, bytes) = (past.usage.revision, blocks.heap_bytes());
            let sums = BlockSums { revision, version, blocks };
            cache.insert(past.tenant, identity, Arc::new(sums), bytes);
        }
    }
}
