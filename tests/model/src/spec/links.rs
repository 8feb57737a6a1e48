//! How a move changes links: `docs/how-to/links.md`. Generated texts have one form of link, which
//! starts at the root of the phext. The property tests of `crates/text/markdown/` cover the
//! other forms.

use super::names::Address;
use super::{Call, Change, Stop};
use crate::op::{Content, Phext, Place};
use crate::shape::{Shape, fields};

pub(super) const OPENING: &str = "[x](</";
const CLOSING: &str = ">)";

/// A link to a path; `None` if the path needs escapes or may be taken for a coordinate.
pub fn link_to(address: &Address) -> Option<String> {
    let is_plain = address.name().chars().all(|it| it.is_alphabetic() || "./- ".contains(it));
    (address.is_path() && is_plain).then(|| format!("{OPENING}{}{CLOSING}", address.name()))
}

fn last_word(path: &str) -> String {
    path.rsplit('/').next().unwrap_or_default().to_lowercase()
}

fn is_note(address: &Address) -> bool {
    let word = last_word(address.name());
    let extension = word.rsplit_once('.').map(|it| it.1);
    extension.is_none_or(|it| it == "md" || !it.starts_with(|first: char| first.is_alphabetic()))
}

impl Call<'_> {
    /// The number of notes that a move reports because they are stored as files, so that it cannot
    /// update their links. It must report those that link to a moved scroll.
    pub(super) fn unreadable_notes(
        &self,
        phext: Phext,
        moves: &[(Place, Option<&Change>)],
    ) -> Shape {
        let is_unreadable = |it: &&Change| {
            let extension = it.place.address.name().rsplit_once('.').map(|parts| parts.1);
            it.media_type().is_some() && it.size() > 0 && extension == Some("md")
        };
        let visible = |it: &&Change| it.place.phext == phext && self.key.may_read(&it.place);
        let notes = || self.tenant.scrolls().filter(visible).filter(is_unreadable);
        let breaks = |note: &&Change| {
            let text =
                note.content.as_ref().map_or_default(|it| String::from_utf8_lossy(&it.bytes));
            let mut links =
                moves.iter().filter_map(|(_, source)| link_to(&(*source)?.place.address));
            moves.iter().all(|(target, _)| *target != note.place)
                && links.any(|link| text.contains(&link))
        };
        Shape::Between(notes().filter(breaks).count() as u64, notes().count() as u64)
    }

    /// Edits the notes of a phext after `moves`, which are pairs of target and source.
    pub(super) fn update_links(
        &mut self,
        phext: Phext,
        moves: &[(Place, Option<&Change>)],
    ) -> Result<Shape, Stop> {
        let (tenant, key) = (self.tenant, self.key);
        let is_atomic = tenant.limits.atomic_scrolls.is_none_or(|max| moves.len() as u64 <= max);
        self.refuse_if(!is_atomic, 409);
        // A step also has a limit for the addresses that it examines.
        self.may_refuse_if(tenant.limits.atomic_scrolls.is_some(), 409);
        let visible = || {
            tenant.scrolls().filter(move |it| it.place.phext == phext && key.may_read(&it.place))
        };
        let target = |place: &Place| {
            let found =
                moves.iter().find(|(_, source)| source.is_some_and(|it| it.place == *place));
            found.map(|(target, _)| target)
        };
        let (mut links, mut notes) = (0_u64, 0_u64);
        for note in visible().filter(|note| is_note(&note.place.address)) {
            if moves.iter().any(|(target, _)| *target == note.place) {
                continue;
            }
            let old = note.content.as_ref().map_or("", Content::as_text);
            let mut parts = old.split(OPENING);
            let mut text = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                let (path, rest) =
                    part.split_once(CLOSING).ok_or(Stop::Unspecified("a cut link"))?;
                let place = Place { phext, address: Address::Path(path.to_owned()) };
                let exists = visible().any(|scroll| scroll.place == place);
                let has_name = |it: &Change| last_word(it.place.address.name()) == last_word(path);
                if !exists && visible().any(has_name) {
                    return Err(Stop::Unspecified("a link may mean a scroll with a similar path"));
                }
                let address = &target(&place).unwrap_or(&place).address;
                text += &link_to(address).ok_or(Stop::Unspecified("a link needs escapes"))?;
                text += rest;
                links += u64::from(*address != place.address);
            }
            if text != old {
                let is_large =
                    tenant.limits.scroll_bytes.is_some_and(|max| text.len() as u64 > max);
                self.refuse_if(is_large && text.len() > old.len(), 409);
                let place = target(&note.place).unwrap_or(&note.place);
                let content = Content::text(&text).replacing(note.content.as_ref());
                let edit = self.new_change(place, Some(content));
                self.push(Change { deadline: note.deadline, ..edit });
                notes += 1;
            }
        }
        Ok(fields! { "updated": links, "notes": notes })
    }
}
