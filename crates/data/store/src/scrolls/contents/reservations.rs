//! Decides whether a tenant has room for an upload, and evicts idle uploads to make room.
//!
//! A reservation only keeps other uploads from beginning in vain. It blocks no write, and holds
//! only while parts keep arriving: an idle upload is a cache that its client can fill again.

use ranch_proto::parts::upload_idle_ms;
use ranch_proto::schema::{AddParts, OpStatus};
use ranch_proto::stage::STAGED_BYTES_MAX;

use super::Contents;
use super::rows::{MISCOUNTED, UploadRow, decode_row};
use super::uploads::ID_BYTES;
use crate::db::totals::contents_totals::ContentsTotals;
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::keys::Kind;

/// Maximum uploads of a tenant, beyond which it can begin no resumable one. It may have twice as
/// many in total, so that abandoned uploads never block other writes.
const RESUMABLE_MAX: u64 = 4_096;
/// Bytes by which the uploads of a tenant may exceed its quota, because they replace scrolls.
const REPLACING_BYTES_MAX: u64 = 2 * STAGED_BYTES_MAX;
/// Maximum uploads that one command reads to find idle ones.
const EXAMINED_MAX: usize = 256;
/// Number of examined uploads after which an entry looks for no further ones.
const ENTRY_EXAMINED_MAX: usize = 2 * EXAMINED_MAX;

/// The room that a tenant has during a command.
pub(crate) struct Room {
    pub(crate) quota_bytes: Option<u64>,
    /// The bytes that its scrolls use.
    pub(crate) used_bytes: u64,
    pub(crate) now_ms: u64,
    /// Whether the entry's cluster version evicts uploads.
    pub(crate) evicts: bool,
    /// Number of uploads that the entry has examined so far.
    pub(crate) examined: usize,
}

/// Why a command of an upload has failed.
pub(crate) struct Refusal {
    pub(crate) status: OpStatus,
    /// Whether it would succeed without the tenant's other uploads.
    pub(crate) is_temporary: bool,
}

impl From<OpStatus> for Refusal {
    fn from(status: OpStatus) -> Self {
        Self { status, is_temporary: false }
    }
}

type Uploads = Vec<([u8; ID_BYTES], UploadRow)>;

impl Room {
    pub(crate) fn is_exceeded_by(&self, reserved_bytes: u64) -> bool {
        reserved_bytes > 0
            && self.quota_bytes.is_some_and(|quota| self.used_bytes + reserved_bytes > quota)
    }

    /// Why an upload cannot begin next to those in `totals`.
    fn obstacle(&self, new: &UploadRow, totals: &ContentsTotals) -> Option<OpStatus> {
        let is_full = |quota: u64| {
            let bytes_max = quota.max(self.used_bytes).saturating_add(REPLACING_BYTES_MAX);
            // What resumable uploads have reserved must not block the writes of other clients.
            let others = totals.upload_bytes - totals.reserved_bytes;
            others > 0 && others + new.length - new.reserved_bytes > bytes_max
        };
        let uploads_max = if new.is_resumable { RESUMABLE_MAX } else { 2 * RESUMABLE_MAX };
        if new.reserved_bytes > 0 && self.is_exceeded_by(totals.reserved_bytes + new.reserved_bytes)
        {
            Some(OpStatus::OpQuotaExceeded)
        } else if self.quota_bytes.is_some_and(is_full) || totals.uploads >= uploads_max {
            Some(OpStatus::OpStagingFull)
        } else {
            None
        }
    }

    /// An upload that is not resumable belongs to a request, which could not start over.
    fn may_evict(&self, upload: &UploadRow) -> bool {
        upload.is_resumable && upload.stamp_ms.abs_diff(self.now_ms) >= upload_idle_ms()
    }
}

impl Contents<'_> {
    /// The upload that a command begins, without a number, if the tenant has room for it.
    pub(super) fn reserve(
        &mut self,
        add: &AddParts,
        room: &mut Room,
    ) -> Result<Result<UploadRow, Refusal>, StateError> {
        let AddParts { length, is_resumable, .. } = *add;
        // A short-lived upload replaces a staged command, whose trial has checked the quota.
        let reserved_bytes =
            if is_resumable { length.saturating_sub(add.replaced_bytes) } else { 0 };
        let target = if room.evicts { add.target } else { 0 };
        let mut new =
            UploadRow { length, is_resumable, reserved_bytes, target, ..UploadRow::default() };
        let Some(status) = room.obstacle(&new, self.totals) else { return Ok(Ok(new)) };
        if !room.evicts || room.is_exceeded_by(reserved_bytes) {
            return Ok(Err(status.into()));
        }
        let (idle, active): (Uploads, Uploads) =
            self.examine(room)?.into_iter().partition(|(_, upload)| room.may_evict(upload));
        let is_twin = |it: &UploadRow| target != 0 && (it.target, it.length) == (target, length);
        if active.iter().any(|(_, upload)| is_twin(upload)) {
            new.reserved_bytes = 0;
        }
        // Nothing is evicted in vain.
        let mut only_active = *self.totals;
        for (_, upload) in &idle {
            upload.subtract_from(&mut only_active);
        }
        let has_unexamined = only_active.uploads > active.len() as u64;
        if has_unexamined || room.obstacle(&new, &only_active).is_none() {
            for (id, upload) in idle {
                match room.obstacle(&new, self.totals) {
                    Some(OpStatus::OpQuotaExceeded)
                        if upload.reserved_bytes == 0 && !has_unexamined => {}
                    Some(_) => self.drop_upload(&id, &upload)?,
                    None => break,
                }
            }
        }
        let obstacle = room.obstacle(&new, self.totals);
        Ok(obstacle.map_or(Ok(new), |status| Err(Refusal { status, is_temporary: true })))
    }

    /// Evicts idle uploads whose reservations the tenant's scrolls have taken.
    pub(crate) fn evict_displaced_uploads(&mut self, room: &mut Room) -> Result<(), StateError> {
        for (id, upload) in self.examine(room)? {
            if upload.reserved_bytes > 0
                && room.may_evict(&upload)
                && room.is_exceeded_by(self.totals.reserved_bytes)
            {
                self.drop_upload(&id, &upload)?;
            }
        }
        Ok(())
    }

    /// As many uploads as the entry may read, the least recently used first.
    fn examine(&self, room: &mut Room) -> Result<Uploads, StateError> {
        let mut uploads = Uploads::new();
        if room.examined < ENTRY_EXAMINED_MAX {
            self.rows.read_each(self.keys.bounds(Kind::PartUpload), |key, row| {
                uploads.push((*key.last_chunk().ok_or(MISCOUNTED)?, decode_row(row)?));
                Ok(uploads.len() < EXAMINED_MAX)
            })?;
        }
        room.examined += uploads.len();
        uploads.sort_by_key(|(_, upload)| upload.stamp_ms);
        Ok(uploads)
    }
}
