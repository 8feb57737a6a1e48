//! Rejects unknown sections and keys before the file is deserialized, so that the error can name
//! the line and suggest a known name.

use toml::de::{DeTable, DeValue};

use super::compat::REMOVED_KEYS;
use super::error::{ConfigError, Location};
use super::{DECLARED_SECTIONS, SECTIONS};

fn sections() -> impl Iterator<Item = &'static (&'static str, &'static [&'static str])> {
    SECTIONS.iter().chain(&DECLARED_SECTIONS)
}

/// Returns an error for the first unknown section or key, or if `text` is not TOML.
pub(super) fn check(text: &str) -> Result<(), ConfigError> {
    let table = DeTable::parse(text).map_err(|error| ConfigError::from_toml(text, &error))?;
    for (name, value) in table.get_ref() {
        let known = sections().find(|(section, _)| section == name.get_ref());
        let Some((section, keys)) = known else {
            let location = Location::at(text, Some(name.span().start));
            return Err(unknown_section(location, name.get_ref()));
        };
        for table in tables_of(value.get_ref()) {
            let unknown = table.keys().find(|key| !keys.contains(&key.get_ref().as_ref()));
            if let Some(key) = unknown {
                let location = Location::at(text, Some(key.span().start));
                return Err(unknown_key(location, section, keys, key.get_ref()));
            }
        }
    }
    Ok(())
}

fn tables_of<'a, 'i>(value: &'a DeValue<'i>) -> Vec<&'a DeTable<'i>> {
    match value {
        DeValue::Table(table) => vec![table],
        DeValue::Array(items) => items
            .iter()
            .filter_map(|item| match item.get_ref() {
                DeValue::Table(table) => Some(table),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// The heading of a section in the file.
pub(super) fn heading(section: &str) -> String {
    let is_list = matches!(section, "node" | "backup");
    if is_list { format!("[[{section}]]") } else { format!("[{section}]") }
}

fn unknown_section(location: Location, name: &str) -> ConfigError {
    let section_of_key = sections().find(|(_, keys)| keys.contains(&name));
    let remedy = if let Some((section, _)) = section_of_key {
        format!("`{name}` is a key of {}", heading(section))
    } else {
        let nearest = nearest(name, sections().map(|(section, _)| *section));
        format!("did you mean {}?", heading(nearest))
    };
    ConfigError::Unknown { location, subject: format!("section `{name}`"), remedy }
}

fn unknown_key(
    location: Location,
    section: &str,
    keys: &[&'static str],
    name: &str,
) -> ConfigError {
    let section_of_key = sections().find(|(_, others)| others.contains(&name));
    let remedy = if REMOVED_KEYS.contains(&(section, name)) {
        "this setting no longer exists, so remove this line".to_owned()
    } else if let Some((other, _)) = section_of_key {
        format!("`{name}` is a key of {}", heading(other))
    } else {
        format!("did you mean `{}`?", nearest(name, keys.iter().copied()))
    };
    let subject = format!("key `{name}` in {}", heading(section));
    ConfigError::Unknown { location, subject, remedy }
}

/// The known name that is most similar to `name`. A result always exists, as no section is empty.
fn nearest(name: &str, known: impl Iterator<Item = &'static str>) -> &'static str {
    let similarity = |candidate: &str| strsim::jaro_winkler(name, candidate);
    known.max_by(|a, b| similarity(a).total_cmp(&similarity(b))).unwrap_or_default()
}
