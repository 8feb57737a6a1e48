//! Generates an upload with all of its requests: its pieces in any order, sometimes with one too
//! many or too few, then the commit. Other operations may come between them.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

use super::setup::Feature;
use super::{Draw, pick};
use crate::op::{Action, Added, Commit, Content, Op, UploadName, UploadStep};

/// Bytes to add, with their offset.
type Piece = (u64, Added);

impl Draw<'_> {
    /// Returns the first request, and plans the others.
    pub(super) fn upload(&mut self) -> Action {
        let place = self.place();
        let name = UploadName { place, name: format!("u{}", self.rng.u32(..)) };
        let (content, mut pieces) = self.edited_version().unwrap_or_else(|| self.new_contents());
        let size = content.size();
        match self.rng.u8(..12) {
            0 if pieces.len() > 1 => pieces.truncate(pieces.len() - 1),
            1..=3 => {
                let ends = [self.rng.u64(..=size), self.rng.u64(..=size)];
                pieces.push(body(&content, ends[0].min(ends[1])..ends[0].max(ends[1])));
            }
            _ => {}
        }
        self.rng.shuffle(&mut pieces);
        let step = |step| Action::Upload(name.clone(), step);
        let mut actions = Vec::new();
        for (offset, added) in pieces {
            let size = size + u64::from(!actions.is_empty() && self.chance(2));
            actions.push(step(UploadStep::Add { size, offset, added }));
            actions.extend(match self.rng.u8(..16) {
                0 => Some(step(UploadStep::Show)),
                1 => Some(Action::Usage),
                2 => Some(self.change()),
                3 if self.features.has(Feature::Transfers) => Some(self.transfer()),
                _ => None,
            });
        }
        let first = actions.remove(0);
        let key = self.key;
        let mut ops: Vec<_> = actions.into_iter().map(|it| Op { key, ..Op::new(it) }).collect();
        if self.uses(Feature::Scopes, 15) {
            ops.push(Op { key: self.rng.usize(..3), ..Op::new(step(UploadStep::Show)) });
        }
        let commit = Op { key, ..self.commit(&name, &content) };
        let repetitions = if commit.idempotency_key.is_some() { self.rng.usize(1..=2) } else { 1 };
        ops.extend(std::iter::repeat_n(commit, repetitions));
        ops.push(Op { key, ..Op::new(step(UploadStep::Abandon)) });
        self.planned.extend(ops.into_iter().rev());
        first
    }

    fn commit(&mut self, name: &UploadName, content: &Content) -> Op {
        let hash = xxh3_128(&content.bytes) ^ u128::from(self.chance(5));
        let commit = Commit {
            media_type: content.media_type,
            attributes: self.attributes(),
            hash: self.chance(60).then_some(hash),
            lifetime: self.lifetime(),
            condition: self.condition(&name.place, 2),
        };
        let action = Action::Upload(name.clone(), UploadStep::Commit(commit));
        let idempotency_key = self.uses(Feature::IdempotencyKeys, 40).then(|| name.name.clone());
        Op { idempotency_key, fault: self.fault(), ..Op::new(action) }
    }

    fn new_contents(&mut self) -> (Content, Vec<Piece>) {
        let content = self.content();
        let mut cuts = vec![0, content.size()];
        for _ in 0..self.rng.u8(..3) {
            cuts.push(self.rng.u64(..=content.size()));
        }
        cuts.sort_unstable();
        let pieces = cuts.windows(2).map(|ends| body(&content, ends[0]..ends[1])).collect();
        (content, pieces)
    }

    /// A recent version with an insertion. The bytes around it are copied.
    fn edited_version(&mut self) -> Option<(Content, Vec<Piece>)> {
        let (tenant, source) = (self.tenant, self.place());
        let versions: Vec<_> = tenant.changes_of(&source).rev().take(3).collect();
        let version = self.rng.choice(versions).filter(|_| self.chance(70))?;
        let old = version.content.as_ref()?;
        // Between two of the numbers that fill a long text, an insertion cuts no word or link.
        let start = self.rng.usize(..=old.bytes.len());
        let mut pairs = old.bytes[start..].windows(2);
        let found = pairs.position(|pair| pair[0].is_ascii_digit() && pair[1] == b' ');
        let cut = found.map_or(pick(self.rng, &[0, old.bytes.len()]), |at| start + at + 2);
        let inserted = self.text();
        let bytes = [&old.bytes[..cut], &inserted.bytes, &old.bytes[cut..]].concat().into();
        let (cut, at) = (cut as u64, version.revision);
        let copy = |range| Added::Copy { source: source.clone(), at, range };
        let pieces = vec![
            (0, copy(0..cut)),
            (cut + inserted.size(), copy(cut..old.size())),
            (cut, Added::Body(inserted)),
        ];
        Some((Content { bytes, ..old.clone() }, pieces))
    }
}

fn body(content: &Content, range: Range<u64>) -> Piece {
    let bytes = content.bytes[range.start as usize..range.end as usize].into();
    (range.start, Added::Body(Content { bytes, ..content.clone() }))
}
