//! Finds texts with work that depends on their number, not on the size of the index: those with a
//! label, and those that may fulfil a filter.

use super::entry::PAST_MARKS;
use super::segment::{PostingList, Segment};
use super::{Filter, Index, IndexError};

/// Bytes of postings that take as long to decode as one text takes to read.
pub(super) const TEXT_COST_BYTES: usize = 1 << 10;
/// Bytes of postings that select so few texts that no further token is looked up.
const FEW_BYTES: usize = 8;

/// The postings of a filter, before they are read.
enum Postings {
    List(PostingList),
    /// Never empty.
    All(Vec<Postings>),
    Any(Vec<Postings>),
}

/// The token of a label. No word of a text or of a query has a bracket.
pub(super) fn label_token(label: u32) -> Vec<u8> {
    format!("[{label:08x}").into_bytes()
}

impl Index {
    /// The sorted keys of the texts that have one of these labels.
    ///
    /// # Errors
    /// If a segment cannot be read.
    pub fn labelled(&self, labels: &[u32]) -> Result<Vec<&[u8]>, IndexError> {
        let mut tokens: Vec<_> = labels.iter().copied().map(label_token).collect();
        tokens.sort_unstable();
        let past = |token: &[u8]| [token, &[PAST_MARKS]].concat();
        let ranges: Vec<_> = tokens.iter().map(|token| token.clone()..past(token)).collect();
        let mut keys = Vec::new();
        for member in &self.members {
            let (segment, mut lists) = (&*member.segment, Vec::new());
            for block in segment.blocks_of(&ranges) {
                segment.for_each_token(block, |token, list| {
                    if tokens.binary_search_by(|wanted| wanted[..].cmp(token)).is_ok() {
                        lists.push(Postings::List(list));
                    }
                })?;
            }
            let live = Postings::Any(lists).read(segment)?.into_iter();
            let live = live.filter(|number| member.is_live[*number]);
            keys.extend(live.map(|number| segment.key(&segment.texts[number])));
        }
        keys.sort_unstable();
        Ok(keys)
    }
}

impl Segment {
    /// The numbers of some texts, in order, that include all which fulfil a filter; `None` for all
    /// texts. `budget` is as in [`Segment::find`].
    pub(super) fn candidates(
        &self,
        filter: &Filter,
        budget: &mut usize,
    ) -> Result<Option<Vec<usize>>, IndexError> {
        let Some(postings) = self.postings(filter, budget)? else { return Ok(None) };
        let found = postings.read(self)?;
        Ok(Some(sorted([&found[..], &self.incomplete].concat())))
    }

    fn postings(
        &self,
        filter: &Filter,
        budget: &mut usize,
    ) -> Result<Option<Postings>, IndexError> {
        let mut parts = Vec::new();
        match filter {
            Filter::Tokens(tokens) => {
                let is_complete = self.find(tokens, budget, |entry, list| {
                    parts.extend((!entry.is_name).then_some(Postings::List(list)));
                })?;
                Ok(is_complete.then_some(Postings::Any(parts)))
            }
            Filter::Any(filters) => {
                for filter in filters {
                    let Some(part) = self.postings(filter, budget)? else { return Ok(None) };
                    parts.push(part);
                }
                Ok(Some(Postings::Any(parts)))
            }
            Filter::All(filters) => {
                for filter in filters {
                    parts.extend(self.postings(filter, budget)?);
                    if parts.last().is_some_and(|last| last.bytes() <= FEW_BYTES) {
                        break;
                    }
                }
                parts.sort_by_key(Postings::bytes);
                Ok((!parts.is_empty()).then_some(Postings::All(parts)))
            }
        }
    }
}

impl Postings {
    /// The bytes that must be read at least.
    fn bytes(&self) -> usize {
        match self {
            Self::List(list) => list.length,
            Self::All(parts) => parts[0].bytes(),
            Self::Any(parts) => parts.iter().map(Self::bytes).sum(),
        }
    }

    /// The numbers of the texts, in order. Ignores a condition if reading its postings would take
    /// longer than reading the texts that it could exclude.
    fn read(&self, segment: &Segment) -> Result<Vec<usize>, IndexError> {
        let mut found = Vec::new();
        match self {
            Self::List(list) => segment.for_each_posting(list, |text, _| found.push(text))?,
            Self::Any(parts) => {
                for part in parts {
                    found.extend(part.read(segment)?);
                }
                found = sorted(found);
            }
            Self::All(parts) => {
                found = parts[0].read(segment)?;
                for part in &parts[1..] {
                    if part.bytes() < found.len() * TEXT_COST_BYTES {
                        let others = part.read(segment)?;
                        found.retain(|text| others.binary_search(text).is_ok());
                    }
                }
            }
        }
        Ok(found)
    }
}

fn sorted(mut numbers: Vec<usize>) -> Vec<usize> {
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}
