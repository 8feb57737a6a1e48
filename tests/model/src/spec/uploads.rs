//! Uploads, and the parts of a version: "Large files" in `docs/reference/api.md`.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

use super::{Answer, Call, Change, Stop, Tenant};
use crate::op::{
    Access, Action, Added, Commit, Content, Moment, Op, Place, Revision, UploadName, UploadStep,
    Verb,
};
use crate::shape::{Certainty, Shape, fields};

/// Time for which an idle upload is kept at least.
const KEPT_MS: u64 = 23 * 3_600_000;

/// An upload belongs to one key, so its id also has the number of that key.
pub(super) type UploadId = (usize, UploadName);

#[derive(Clone, Debug)]
pub(super) struct Upload {
    /// `None` for a byte that has not arrived.
    bytes: Vec<Option<u8>>,
    /// Bytes of the quota that it has reserved.
    pub(super) reserved: u64,
    began_ms: u64,
    /// Whether the tenant has needed its room, so that it is gone if it was idle.
    is_displaced: bool,
}

impl Upload {
    fn state(&self) -> Shape {
        let (mut received, mut start) = (Vec::new(), 0);
        for run in self.bytes.chunk_by(|one, other| one.is_some() == other.is_some()) {
            let end = start + run.len();
            received.extend(run[0].map(|_| fields! { "start": start, "end": end }));
            start = end;
        }
        fields! { "size": self.bytes.len(), "received": Shape::List(received) }
    }

    /// `None` until all bytes have arrived.
    fn contents(&self) -> Option<Vec<u8>> {
        self.bytes.iter().copied().collect()
    }
}

impl Commit {
    fn expects_other(&self, bytes: &[u8]) -> bool {
        self.hash.is_some_and(|hash| hash != xxh3_128(bytes))
    }
}

impl Tenant {
    /// The bytes that open uploads have reserved.
    pub(super) fn reserved(&self) -> u64 {
        self.uploads.values().map(|upload| upload.reserved).sum()
    }

    /// Allows the eviction of uploads if the quota has no room for them next to `needed` bytes.
    pub(super) fn displace_uploads(&mut self, needed: u64) {
        if self.quota.is_some_and(|quota| needed + self.reserved() > quota) {
            for upload in self.uploads.values_mut() {
                upload.is_displaced |= upload.reserved > 0;
            }
        }
    }

    /// Drops the upload of a commit that was refused because of its hash.
    pub(super) fn drop_corrupt_upload(&mut self, op: &Op) {
        if let Action::Upload(name, UploadStep::Commit(commit)) = &op.action
            && self.valid_keys().any(|key| key == op.key)
        {
            let id = (op.key, name.clone());
            let contents = self.uploads.get(&id).and_then(Upload::contents);
            if contents.is_some_and(|bytes| commit.expects_other(&bytes)) {
                self.uploads.remove(&id);
            }
        }
    }
}

impl Call<'_> {
    pub(super) fn upload(&mut self, name: &UploadName, step: &UploadStep) -> Answer {
        let is_foreign = self.key.is_scoped() && !self.key.may_write(&name.place);
        self.may_refuse_if(is_foreign && *step == UploadStep::Show, 404);
        self.stop_if(is_foreign, 403)?;
        let (tenant, id) = (self.tenant, (self.op.key, name.clone()));
        let open = tenant.uploads.get(&id);
        if *step != UploadStep::Abandon && open.is_some_and(|it| self.may_have_expired(it)) {
            return Err(Stop::Unspecified("the upload may have expired"));
        }
        let (after, answer) = match step {
            UploadStep::Add { size, offset, added } => {
                let upload = self.add(&name.place, open, *size, *offset, added)?;
                let state = upload.state();
                (Some(upload), state)
            }
            UploadStep::Show => {
                self.stop_if(open.is_none(), 404)?;
                return Ok(open.map_or(Shape::Any, Upload::state));
            }
            UploadStep::Abandon => (None, Shape::Any),
            UploadStep::Commit(commit) => (None, self.commit(&name.place, open, commit)?),
        };
        self.effect.upload = Some((id, after));
        Ok(answer)
    }

    fn may_have_expired(&self, upload: &Upload) -> bool {
        upload.is_displaced || upload.began_ms + KEPT_MS < self.time.end_ms
    }

    /// Bytes that have arrived never change.
    fn add(
        &mut self,
        place: &Place,
        open: Option<&Upload>,
        size: u64,
        offset: u64,
        added: &Added,
    ) -> Result<Upload, Stop> {
        self.refuse_if(self.tenant.limits.scroll_bytes.is_some_and(|max| size > max), 413);
        self.refuse_if(offset + added.size() > size, 400);
        self.refuse_if(open.is_some_and(|it| it.bytes.len() as u64 != size), 409);
        let reserved = open.map_or_else(|| self.reserve(place, size), |upload| upload.reserved);
        let bytes = match added {
            Added::Body(content) => content.bytes.to_vec(),
            Added::Copy { source, at, range } => self.copied(source, *at, range)?,
        };
        if self.is_refused {
            return Err(Stop::Refused);
        }
        let began_ms = self.time.start_ms;
        let empty =
            || Upload { bytes: vec![None; size as usize], reserved, began_ms, is_displaced: false };
        let mut upload = open.cloned().unwrap_or_else(empty);
        for (stored, byte) in upload.bytes[offset as usize..].iter_mut().zip(bytes) {
            stored.get_or_insert(byte);
        }
        Ok(upload)
    }

    /// An upload reserves what it adds to the scroll that it will replace. Other uploads keep their
    /// reservations only while they are active.
    fn reserve(&mut self, place: &Place, size: u64) -> u64 {
        let tenant = self.tenant;
        let reserved = size.saturating_sub(tenant.current(place).map_or(0, Change::size));
        let are_idle = tenant.limits.upload_idle_ms == Some(0);
        let [least, most] = [0, if are_idle { 0 } else { tenant.reserved() }]
            .map(|others: u64| tenant.used + others)
            .map(|used| self.exceeds_quota(used, used + reserved));
        self.refuse_if(least, 507);
        self.may_refuse_if(most, 507);
        reserved
    }

    /// A key copies only what it may read.
    fn copied(
        &mut self,
        source: &Place,
        at: Revision,
        range: &Range<u64>,
    ) -> Result<Vec<u8>, Stop> {
        self.stop_if(!self.key.may_read(source), 403)?;
        let version = self.find_version(source, Moment::Revision(at), true)?;
        if version.is_some_and(|it| self.tenant.has_content(it) == Certainty::Maybe) {
            return Err(Stop::Unspecified("the source may be dropped after the upload has begun"));
        }
        let bytes = version.and_then(|it| it.content.as_ref()).map(|content| &content.bytes);
        self.stop_if(bytes.is_none(), 404)?;
        let bytes = bytes.and_then(|all| all.get(range.start as usize..range.end as usize));
        self.stop_if(bytes.is_none(), 400)?;
        Ok(bytes.unwrap_or_default().to_vec())
    }

    /// An ordinary write of the uploaded bytes.
    fn commit(&mut self, place: &Place, open: Option<&Upload>, commit: &Commit) -> Answer {
        let Some(bytes) = open.and_then(Upload::contents) else {
            return self.stop_if(true, 409).map(|()| Shape::Any);
        };
        // The upload is dropped, so a request that is sent twice finds none.
        self.may_refuse_if(commit.expects_other(&bytes), 409);
        self.stop_if(commit.expects_other(&bytes), 422)?;
        let Commit { media_type, attributes, lifetime, .. } = *commit;
        if media_type.is_none() && !str::from_utf8(&bytes).is_ok_and(|text| !text.is_empty()) {
            return Err(Stop::Unspecified("the name of the file decides its type"));
        }
        let verb = Verb::Write(Content { bytes: bytes.into(), media_type, attributes }, lifetime);
        self.change_one(&Access { place: place.clone(), verb, condition: commit.condition.clone() })
    }

    /// The product chooses where it cuts.
    pub(super) fn parts(&mut self, place: &Place, at: Option<Moment>) -> Answer {
        self.stop_if(!self.key.may_read(place), 403)?;
        let version = match at {
            Some(at) => self.find_version(place, at, true)?,
            None => self.tenant.current(place),
        };
        let Some((version, content)) = version.and_then(|it| Some((it, it.content.clone()?)))
        else {
            return self.stop_if(true, 404).map(|()| Shape::Any);
        };
        Ok(fields! {
            "revision": version.revision,
            "size": version.size(),
            "parts": Shape::Parts(content),
        })
    }

    /// A key with a scope learns no sizes.
    pub(super) fn usage(&self) -> Answer {
        let tenant = self.tenant;
        if tenant.uploads.values().any(|upload| self.may_have_expired(upload)) {
            return Err(Stop::Unspecified("the upload may have expired"));
        }
        // In a real cluster, a failed write can leave an upload of its own for a minute.
        let bytes = tenant.uploads.values().map(|upload| upload.bytes.len() as u64).sum();
        let at_least = |it| {
            Shape::Between(it, if tenant.limits.upload_idle_ms.is_none() { u64::MAX } else { it })
        };
        let storage = fields! {
            "scrolls": tenant.scrolls().count(),
            "used_bytes": tenant.used,
            "upload_bytes": at_least(bytes),
            "uploads": at_least(tenant.uploads.len() as u64),
        };
        Ok(fields! {
            "storage": (!self.key.is_scoped()).then_some(storage),
            "history_complete_from": tenant.complete_from(),
        })
    }
}
