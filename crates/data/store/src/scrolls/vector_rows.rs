//! The rows of a tenant's vectors. See docs/decisions/025.
//!
//! ```text
//! state  = 0x01, then the message VectorState
//! vector = 0x01, then a `ranch_search::Vector`
//! owner  = an empty row
//! ```
//!
//! A passage that the model has rejected has a row without a vector, under the id from
//! [`rejected_id`]. If the model has accepted a part of it, the passage also has a vector.

use prost::Message as _;
use ranch_proto::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::VectorState;

use crate::db::read::view::View;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Kind, PassageId};
use crate::value::ScrollHeader;

const VERSION: u8 = 1;

/// The vectors of one tenant. `scroll` is always the part of a scroll's key after the tenant.
#[derive(Clone, Copy)]
pub(crate) struct VectorRows<'a> {
    pub(crate) view: &'a View<'a>,
    pub(crate) group: GroupId,
    pub(crate) tenant: &'a str,
}

impl VectorRows<'_> {
    /// The default, whose sequence is 0, if the tenant has no vectors.
    pub(crate) fn state(self) -> Result<VectorState, StateError> {
        let Some(row) = self.view.get(&keys::vector_state(self.group, self.tenant))? else {
            return Ok(VectorState::default());
        };
        let state = row.strip_prefix(&[VERSION]).and_then(|it| VectorState::decode(it).ok());
        state.ok_or(StateError::Row { what: "state of vectors" })
    }

    pub(crate) fn header(self, scroll: &[u8]) -> Result<Option<ScrollHeader>, StateError> {
        let mut key = Vec::new();
        keys::header_of_part_into(&mut key, self.group, self.tenant, scroll);
        self.view.header(&key)
    }

    /// Calls `visit` with each vector of a scroll, in the order of the ids.
    pub(crate) fn for_each(
        self,
        scroll: &[u8],
        mut visit: impl FnMut(&PassageId, &[u8]),
    ) -> Result<(), StateError> {
        self.view.for_each(keys::vector_bounds(self.group, self.tenant, scroll), |key, row| {
            visit(split_key(key)?.1, decode_vector(row)?);
            Ok(true)
        })
    }

    /// The passages of a scroll that have a vector, in order.
    pub(crate) fn ids(self, scroll: &[u8]) -> Result<Vec<PassageId>, StateError> {
        let mut ids = Vec::new();
        self.for_each(scroll, |id, _| ids.push(*id))?;
        Ok(ids)
    }

    /// The vector of a passage of one scroll.
    pub(crate) fn get(self, scroll: &[u8], id: &PassageId) -> Result<Option<Vec<u8>>, StateError> {
        let row = self.view.get(&keys::vector(self.group, self.tenant, scroll, id))?;
        row.map(|row| decode_vector(&row).map(<[u8]>::to_vec)).transpose()
    }

    /// The vector of a passage, if any scroll has it.
    pub(crate) fn find(self, id: &PassageId) -> Result<Option<Vec<u8>>, StateError> {
        let bounds = keys::vector_owner_bounds(self.group, self.tenant, id);
        let (scroll_at, mut key) = (bounds.0.len(), None);
        self.view.for_each(bounds, |owner, _| {
            key = Some(keys::vector(self.group, self.tenant, &owner[scroll_at..], id));
            Ok(false)
        })?;
        let row = key.map(|key| self.view.get(&key)).transpose()?.flatten();
        row.map(|row| decode_vector(&row).map(<[u8]>::to_vec)).transpose()
    }

    /// Calls `visit` with the hash and the scroll of each passage that a model has rejected, until
    /// it returns false. `start` is the first hash and scroll, joined.
    pub(crate) fn for_each_rejected(
        self,
        model: u64,
        start: &[u8],
        mut visit: impl FnMut(u128, &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        let (low, high) = keys::model_owner_bounds(self.group, self.tenant, !model);
        self.view.for_each(([&low, start].concat(), high), |key, _| {
            let rest = key[low.len()..].split_first_chunk();
            let (hash, scroll) = rest.ok_or(StateError::Row { what: "owner of a vector" })?;
            visit(u128::from_be_bytes(*hash), scroll)
        })
    }

    /// The first scroll from `start` on that has a vector.
    pub(crate) fn next_scroll(self, start: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        let (low, high) = keys::tenant_bounds(Kind::Vector, self.group, self.tenant);
        let mut found = None;
        self.view.for_each(([&low, start].concat(), high), |key, _| {
            found = Some(split_key(&key[low.len()..])?.0.to_vec());
            Ok(false)
        })?;
        Ok(found)
    }

    pub(crate) fn put_state(self, state: &VectorState, batch: &mut ApplyBatch) {
        let row = [vec![VERSION], state.encode_to_vec()].concat();
        batch.put(keys::vector_state(self.group, self.tenant), row);
    }

    pub(crate) fn put(self, scroll: &[u8], id: &PassageId, vector: &[u8], batch: &mut ApplyBatch) {
        batch.put(keys::vector(self.group, self.tenant, scroll, id), [&[VERSION], vector].concat());
        batch.put(keys::vector_owner(self.group, self.tenant, scroll, id), b"");
    }

    pub(crate) fn delete(self, scroll: &[u8], id: &PassageId, batch: &mut ApplyBatch) {
        batch.delete(keys::vector(self.group, self.tenant, scroll, id));
        batch.delete(keys::vector_owner(self.group, self.tenant, scroll, id));
    }
}

pub(crate) fn passage_id(model: u64, hash: u128) -> PassageId {
    let mut id = PassageId::default();
    id[..8].copy_from_slice(&model.to_be_bytes());
    id[8..].copy_from_slice(&hash.to_be_bytes());
    id
}

/// The id that marks a passage as rejected. It belongs to no model, so searches skip it, and the
/// owners of all such ids of a tenant are adjacent.
pub(crate) fn rejected_id(model: u64, hash: u128) -> PassageId {
    passage_id(!model, hash)
}

/// The address of a scroll within its phext.
pub(crate) fn path_of(scroll: &[u8]) -> String {
    let key = keys::split_scroll_part(scroll).ok().map(|(_, coordinate)| coordinate);
    key.and_then(|key| Coordinate::from_key(key).ok()).map_or_default(|it| it.to_string())
}

/// The hash of a passage, if its vector is from this model.
pub(crate) fn hash_of(id: &PassageId, model: u64) -> Option<u128> {
    let hash = id.strip_prefix(&model.to_be_bytes())?;
    hash.try_into().ok().map(u128::from_be_bytes)
}

/// Splits the key of a vector, or its end, before the id of the passage.
pub(crate) fn split_key(key: &[u8]) -> Result<(&[u8], &PassageId), StateError> {
    key.split_last_chunk().ok_or(StateError::Row { what: "vector" })
}

pub(crate) fn decode_vector(row: &[u8]) -> Result<&[u8], StateError> {
    row.strip_prefix(&[VERSION]).ok_or(StateError::Row { what: "vector" })
}
