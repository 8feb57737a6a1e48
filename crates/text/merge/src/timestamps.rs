//! Settles the properties in which editors record a note's last change, such as `updated`.
//!
//! Both sides set such a property with every edit. The merged note has both edits, so its last
//! change is the later one. That does not follow for other dates, such as `due`, or for times whose
//! order depends on a locale or a time zone. These remain conflicts.

use std::collections::HashMap;

use ranch_front_matter::{Block, Entry};

use super::{LOCAL, REMOTE, before, pick};

/// A name consists of one of these words, and perhaps of [`FILLERS`].
const CHANGES: [&str; 5] = ["updated", "modified", "modification", "mod", "edited"];
const FILLERS: [&str; 5] = ["last", "date", "time", "at", "on"];
/// Bytes of a date such as `2026-01-31`, and minimum digits of a Unix time.
const DATE_BYTES: usize = 10;
/// Maximum bytes of a value that can be a time.
const TIME_BYTES_MAX: usize = 64;

/// The versions of the properties, in which both sides have the later of two different times.
pub fn with_latest(versions: [&str; 3]) -> [String; 3] {
    let entries = versions.map(|yaml| Block::split(yaml).map_or_default(|block| block.entries));
    let times = entries.each_ref().map(|entries| {
        let times = entries.iter().filter_map(|it| Some((it.key.as_deref()?, it.value)));
        let times = times.filter(|(key, it)| it.len() <= TIME_BYTES_MAX && names_last_change(key));
        times.collect::<HashMap<_, _>>()
    });
    let later = |entry: &Entry<'_>| {
        let key = entry.key.as_deref()?;
        let values = times.each_ref().map(|it| it.get(key).copied());
        let (local, remote) = (values[LOCAL]?, values[REMOTE]?);
        let is_disputed = pick(values).is_none() && format_of(local)? == format_of(remote)?;
        is_disputed.then(|| [before(entry.text, entry.value), local.max(remote)].concat())
    };
    let mut settled = versions.map(str::to_owned);
    for side in [LOCAL, REMOTE] {
        if let Some(Block { rest, .. }) = Block::split(versions[side]) {
            let texts =
                entries[side].iter().map(|it| later(it).unwrap_or_else(|| it.text.to_owned()));
            settled[side] = texts.collect::<String>() + rest;
        }
    }
    settled
}

fn names_last_change(key: &str) -> bool {
    let name = key.to_lowercase().replace([' ', '_', '-'], "");
    let is_filler = |text: &str| {
        FILLERS.iter().fold(text.to_owned(), |all, it| all.replacen(it, "", 1)).is_empty()
    };
    CHANGES.iter().filter_map(|it| name.split_once(it)).any(|it| is_filler(it.0) && is_filler(it.1))
}

/// The zone of an ISO 8601 or Unix time, and the rest with zeros for its digits. Two times with the
/// same format sort like their texts.
fn format_of(value: &str) -> Option<(String, &str)> {
    let zeroed = value.replace(|it: char| it.is_ascii_digit(), "0");
    let time = zeroed.trim().trim_matches(['"', '\'']);
    let (date, clock) = time.split_at_checked(DATE_BYTES)?;
    let is_time = match date {
        "0000-00-00" => clock.chars().all(|it| "0T :.+-Z".contains(it)),
        _ => time.chars().all(|it| it == '0'),
    };
    let clock_start = zeroed.find(date)? + DATE_BYTES;
    let zone = value[clock_start..].find(['+', '-']).map_or("", |it| &value[clock_start + it..]);
    is_time.then_some((zeroed, zone))
}
