//! Which scrolls a search finds: `docs/reference/search.md`. Ranks and excerpts are not specified
//! here.
//!
//! A search never looks at the bytes of a file. It finds a file by its name, but no generated name
//! has a word of a generated query.

use super::{Answer, Call};
use crate::op::{Query, Selection};
use crate::shape::{Certainty, Order, Shape, fields};

impl Call<'_> {
    pub(super) fn search(&self, selection: &Selection, query: &Query) -> Answer {
        let places = self.select(selection)?.into_iter();
        let results = places.filter_map(|place| self.tenant.current(place)).filter_map(|scroll| {
            let result = fields! {
                "revision": scroll.revision,
                "modified": scroll.modified.as_str(),
                "p": scroll.place.phext,
                "media_type": scroll.media_type(),
                "coordinate": &scroll.place.address,
            };
            Some((finds(query, scroll.content.as_ref()?.as_text()), result))
        });
        Ok(fields! { "results": Shape::Set(results.collect(), Order::Any) })
    }
}

fn finds(query: &Query, text: &str) -> Certainty {
    let folded = fold(text);
    let has = |term: &str| {
        let term = fold(term);
        let mut words = folded.split(|it: char| !it.is_alphanumeric());
        words.any(|word| term.strip_suffix('*').map_or(word == term, |it| word.starts_with(it)))
    };
    let holds = |term: &&str| term.strip_prefix('-').map_or_else(|| has(term), |word| !has(word));
    match query {
        Query::All(terms) => Certainty::yes_or(terms.iter().all(holds), Certainty::No),
        // A question may also find other forms of its words, typing errors and names.
        Query::Any(words) => Certainty::yes_or(words.iter().any(holds), Certainty::Maybe),
        Query::Substring(part) => Certainty::yes_or(text.contains(part), Certainty::No),
    }
}

/// Case and accents do not decide whether a word matches. Generated texts have only this accent.
fn fold(text: &str) -> String {
    text.to_lowercase().replace('â', "a")
}
