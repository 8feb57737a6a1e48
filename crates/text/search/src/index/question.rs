//! Answers a question from the index, which has all frequencies that a scan would count.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use super::entry::Entry;
use super::member::Totals;
use super::segment::{PostingList, Section, Segment, TextInfo};
use super::{Index, IndexError, Scope};
use crate::any::formula::{Frequencies, Frequency, Statistics, Sum};
use crate::any::question::{Question, TermId};
use crate::any::{AnySearch, Shortlist};

/// The tokens of a segment that match a question.
struct Part<'a> {
    segment: &'a Segment,
    sections: &'a [Section],
    /// Includes all heads. The last section of a text decides whether they count.
    in_scope: Cow<'a, [bool]>,
    totals: Totals,
    /// Sorted by their terms.
    tokens: Vec<Token>,
}

/// A token that matches a term.
struct Token {
    term: TermId,
    /// What each occurrence adds to the frequency of the term.
    amount: u32,
    is_name: bool,
    postings: PostingList,
}

/// Why the index gives no answer.
enum Stop {
    OutOfTime,
    Failed(IndexError),
}

impl From<IndexError> for Stop {
    fn from(error: IndexError) -> Self {
        Self::Failed(error)
    }
}

impl Index {
    /// The shortlist that a scan would make; `None` if the index lacks tokens of a text, or time
    /// runs out. Without a scope, the search covers all texts.
    ///
    /// # Errors
    /// If a segment cannot be read.
    pub fn shortlist<'a>(
        &self,
        search: &'a AnySearch,
        scope: Option<Scope<'_>>,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<Option<Shortlist<'a>>, IndexError> {
        let (mut parts, mut long_texts) = (Vec::new(), HashMap::new());
        for member in &self.members {
            let (segment, sections) = (&*member.segment, &member.sections[..]);
            let (mut in_scope, totals) =
                member.in_scope(scope, search.start(), search.cursor.end.as_deref());
            for section in sections {
                if section.is_head() {
                    in_scope.to_mut()[section.number] = true;
                } else if in_scope[section.number] {
                    long_texts.insert(segment.key_of(section), &segment.texts[section.number]);
                }
            }
            if member.segment.incomplete.iter().any(|&number| in_scope[number]) {
                return Ok(None);
            }
            if totals.texts > 0 || !sections.is_empty() {
                parts.push(Part { segment, sections, in_scope, totals, tokens: Vec::new() });
            }
        }
        let largest = parts.iter().map(|part| part.segment.texts.len()).max().unwrap_or(0);
        let (frequencies, in_long_texts) = (Frequencies::new(largest), BTreeMap::new());
        let mut reader = Reader { frequencies, long_texts, in_long_texts, may_continue };
        match reader.shortlist(search, &mut parts) {
            Ok(shortlist) => Ok(Some(shortlist)),
            Err(Stop::OutOfTime) => Ok(None),
            Err(Stop::Failed(error)) => Err(error),
        }
    }
}

struct Reader<'i> {
    /// By text, for the current term.
    frequencies: Frequencies,
    /// The last sections of the texts in the scope, by key.
    long_texts: HashMap<&'i [u8], &'i TextInfo>,
    /// The frequencies that were counted in the sections of these texts.
    in_long_texts: BTreeMap<&'i [u8], BTreeMap<TermId, Frequency>>,
    may_continue: &'i dyn Fn() -> bool,
}

impl<'i> Reader<'i> {
    fn shortlist<'a>(
        &mut self,
        search: &'a AnySearch,
        parts: &mut [Part<'i>],
    ) -> Result<Shortlist<'a>, Stop> {
        let question = &search.question;
        self.look_up(parts, question.ranges(), |Entry { token, accents, .. }| {
            let forms = question.forms(token).into_iter();
            forms.map(|form| question.with_accents(form, token, accents)).collect()
        })?;
        let statistics = if let Some(known) = &search.cursor.statistics {
            let corrected = known.terms.iter().filter(|term| *term % 2 == 1).map(|term| term - 1);
            self.look_up_corrections(parts, question, &corrected.collect::<Vec<_>>())?;
            known.clone()
        } else {
            self.statistics(parts, question)?
        };
        let mut shortlist = Shortlist::new(search, statistics);
        for part in parts {
            let (texts, formula) = (&part.segment.texts, &shortlist.formula);
            let mut sums = vec![Sum::default(); texts.len()];
            for tokens in part.tokens.chunk_by(|one, other| one.term == other.term) {
                let Some(slot) = formula.slot(tokens[0].term) else { continue };
                for (number, frequency) in self.count(part, tokens)? {
                    let words = texts[number as usize].words[0].into();
                    formula.add(&mut sums[number as usize], slot, frequency, words);
                }
            }
            for (sum, text) in sums.into_iter().zip(texts).filter(|(sum, _)| sum.slots != 0) {
                shortlist.add(part.segment.key(text), text.revision, sum);
            }
        }
        for (key, frequencies) in std::mem::take(&mut self.in_long_texts) {
            let (text, frequencies) = (self.long_texts[key], Vec::from_iter(frequencies));
            let sum = shortlist.formula.sum(&frequencies, text.words[0].into());
            shortlist.add(key, text.revision, sum);
        }
        Ok(shortlist)
    }

    fn statistics(
        &mut self,
        parts: &mut [Part<'i>],
        question: &Question,
    ) -> Result<Statistics, Stop> {
        let mut with_term = vec![0; question.terms()];
        self.count_texts(parts, &mut with_term, |term| term % 2 == 0)?;
        let missing: Vec<_> =
            question.correctable().filter(|&term| with_term[term as usize] == 0).collect();
        self.look_up_corrections(parts, question, &missing)?;
        self.count_texts(parts, &mut with_term, |term| term % 2 == 1)?;
        let texts = parts.iter().map(|part| part.totals.texts).sum();
        let words = parts.iter().map(|part| part.totals.words[0]).sum();
        Ok(Statistics::new(question, texts, words, &with_term))
    }

    /// Counts the texts that have each of the wanted terms.
    fn count_texts(
        &mut self,
        parts: &[Part<'i>],
        with_term: &mut [u64],
        is_wanted: fn(TermId) -> bool,
    ) -> Result<(), Stop> {
        for (term, texts) in (0..).zip(with_term).filter(|(term, _)| is_wanted(*term)) {
            for part in parts {
                let tokens = &part.tokens[part.tokens.partition_point(|it| it.term < term)..];
                let tokens = &tokens[..tokens.partition_point(|it| it.term == term)];
                *texts += self.count(part, tokens)?.count() as u64;
            }
            *texts += std::mem::take(&mut self.in_long_texts).len() as u64;
        }
        Ok(())
    }

    /// The frequencies of a term with these tokens in the texts of the scope. Those in sections are
    /// added to `in_long_texts` instead.
    fn count(
        &mut self,
        part: &Part<'i>,
        tokens: &[Token],
    ) -> Result<impl Iterator<Item = (u32, Frequency)> + use<'_>, Stop> {
        for Token { amount, is_name, postings, .. } in tokens {
            self.check_time()?;
            part.segment.for_each_posting(postings, |text, count| {
                if part.in_scope[text] {
                    self.frequencies.add(text as u32, *amount, count, *is_name);
                }
            })?;
        }
        for section in if tokens.is_empty() { &[] } else { part.sections } {
            let key = part.segment.key_of(section);
            if let Some(frequency) = self.frequencies.take(section.number as u32)
                && self.long_texts.contains_key(key)
            {
                let terms = self.in_long_texts.entry(key).or_default();
                terms.entry(tokens[0].term).or_default().add(frequency);
            }
        }
        Ok(self.frequencies.drain())
    }

    /// Finds the corrections of these words. An error may be anywhere, so this reads all tokens.
    fn look_up_corrections(
        &self,
        parts: &mut [Part<'_>],
        question: &Question,
        words: &[TermId],
    ) -> Result<(), Stop> {
        if words.is_empty() {
            return Ok(());
        }
        self.look_up(parts, &[Vec::new()..vec![u8::MAX]], |entry| {
            let mut terms = question.corrections(entry.token);
            terms.retain(|(term, _)| words.contains(&(term - 1)));
            terms
        })
    }

    /// Adds the tokens in some ranges that match terms.
    fn look_up(
        &self,
        parts: &mut [Part<'_>],
        ranges: &[Range<Vec<u8>>],
        terms_of: impl Fn(Entry<'_>) -> Vec<(TermId, u32)>,
    ) -> Result<(), Stop> {
        for Part { segment, tokens, .. } in parts {
            for block in segment.blocks_of(ranges) {
                self.check_time()?;
                segment.for_each_token(block, |entry, postings| {
                    let entry = Entry::decode(entry);
                    for (term, amount) in terms_of(entry) {
                        tokens.push(Token { term, amount, is_name: entry.is_name, postings });
                    }
                })?;
            }
            tokens.sort_by_key(|token| token.term);
        }
        Ok(())
    }

    fn check_time(&self) -> Result<(), Stop> {
        if (self.may_continue)() { Ok(()) } else { Err(Stop::OutOfTime) }
    }
}
