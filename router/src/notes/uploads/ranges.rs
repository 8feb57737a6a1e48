//! Finds the bytes that an upload lacks.

use std::ops::Range;

use ranch_proto::schema::{ByteRange, Part};

/// Consecutive parts, and their position in the contents.
#[derive(Debug, PartialEq)]
pub(super) struct Run {
    pub range: Range<u64>,
    pub parts: Vec<Part>,
}

impl Run {
    pub fn new(offset: u64, parts: Vec<Part>) -> Self {
        let length: u64 = parts.iter().map(|part| u64::from(part.length)).sum();
        Self { range: offset..offset + length, parts }
    }

    /// What remains of the parts without the received bytes. A part that is known only by its hash
    /// cannot be shortened, so it is left out if it overlaps them.
    pub fn without(&self, received: &[ByteRange]) -> Vec<Self> {
        let (mut runs, mut offset) = (Vec::<Self>::new(), self.range.start);
        for part in &self.parts {
            let whole = offset..offset + u64::from(part.length);
            for gap in gaps(whole.clone(), received) {
                let within = (gap.start - offset) as usize..(gap.end - offset) as usize;
                let rest = match () {
                    () if gap == whole => part.clone(),
                    () if part.bytes.is_empty() => continue,
                    () => Part::of(part.bytes.slice(within)),
                };
                match runs.last_mut() {
                    Some(run) if run.range.end == gap.start => {
                        run.range.end = gap.end;
                        run.parts.push(rest);
                    }
                    _ => runs.push(Self { range: gap, parts: vec![rest] }),
                }
            }
            offset = whole.end;
        }
        runs
    }
}

/// The sections of a range that have not been received, in order.
pub(super) fn gaps(range: Range<u64>, received: &[ByteRange]) -> Vec<Range<u64>> {
    let Range { mut start, end } = range;
    let mut gaps = Vec::new();
    for known in received.iter().take_while(|known| known.start < end) {
        if known.start > start {
            gaps.push(start..known.start);
        }
        start = start.max(known.end);
    }
    gaps.extend((start < end).then_some(start..end));
    gaps
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn run(offset: u64, parts: &[&'static str]) -> Run {
        Run::new(offset, parts.iter().map(|part| Part::of(Bytes::from(*part))).collect())
    }

    #[test]
    fn received_bytes_are_cut_out() {
        let received = [(0, 11), (14, 15), (19, 30)].map(|(start, end)| ByteRange { start, end });
        let mut given = run(10, &["abc", "def", "gh", "ij", "kl"]);
        assert_eq!(given.without(&received), [run(11, &["bc", "d"]), run(15, &["f", "gh", "i"])]);
        given.parts[1].bytes = Bytes::new();
        assert_eq!(given.without(&received), [run(11, &["bc"]), run(16, &["gh", "i"])]);
        assert_eq!(gaps(0..40, &received), [11..14, 15..19, 30..40]);
    }
}
