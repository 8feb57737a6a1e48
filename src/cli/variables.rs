//! Reports misspelt environment variables.

use std::collections::BTreeSet;

use clap::Command;
use ranch_config::{NodeConfig, SECTIONS};
use ranch_terminal::notice;

/// Prefix of all variables.
const PREFIX: &str = "RANCH_";
/// Maximum edit distance between a misspelt name and the correct one.
const DISTANCE_MAX: usize = 2;

/// Prints a notice for each variable that looks like a setting, but is not one.
pub fn warn_of_misspelt(command: &Command) {
    let known = known_variables(command);
    let given = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in given.filter(|name| name.starts_with(PREFIX)) {
        if let Some(meant) = misspelt(&name, &known) {
            notice(&format!(
                "the environment variable {name} has no effect; did you mean {meant}?"
            ));
        }
    }
}

/// Names of the variables for options and for keys of `ranch.toml`.
fn known_variables(command: &Command) -> BTreeSet<String> {
    fn options(command: &Command, names: &mut BTreeSet<String>) {
        let variables = command.get_arguments().filter_map(clap::Arg::get_env);
        names.extend(variables.map(|name| name.to_string_lossy().into_owned()));
        command.get_subcommands().for_each(|command| options(command, names));
    }
    let sections = SECTIONS.iter().filter(|(section, _)| *section != "node");
    let keys = sections.flat_map(|(section, keys)| {
        keys.iter().map(move |key| format!("{PREFIX}{section}_{key}").to_uppercase())
    });
    let mut names = keys.collect();
    options(command, &mut names);
    names
}

/// The variable that `name` is a misspelling of. Other variables with the prefix are not reported:
/// container platforms and tests set some.
fn misspelt(name: &str, known: &BTreeSet<String>) -> Option<String> {
    if known.contains(name) || is_of_platform(name) {
        return None;
    }
    if let Some(node) = name.strip_prefix("RANCH_NODE_") {
        let (id, key) = node.split_once('_')?;
        id.parse::<u32>().ok()?;
        let keys: BTreeSet<_> = NodeConfig::KEYS.iter().map(|key| key.to_uppercase()).collect();
        let nearest = nearest(key, &keys).filter(|_| !keys.contains(key))?;
        return Some(format!("RANCH_NODE_{id}_{nearest}"));
    }
    let nearest = nearest(name, known)?;
    let section = |(section, _): &(&str, &[&str])| {
        name.starts_with(&format!("{PREFIX}{section}_").to_uppercase())
    };
    let is_near = strsim::osa_distance(name, nearest) <= DISTANCE_MAX;
    (is_near || SECTIONS.iter().any(section)).then(|| nearest.to_owned())
}

fn nearest<'a>(name: &str, known: &'a BTreeSet<String>) -> Option<&'a str> {
    known.iter().map(String::as_str).min_by_key(|known| strsim::osa_distance(name, known))
}

/// Whether Kubernetes or Docker sets such a variable for a service named `ranch-router`.
fn is_of_platform(name: &str) -> bool {
    name.contains("_SERVICE_") || name.contains("_PORT_") || name.ends_with("_PORT")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn misspelt_variables_are_recognized() {
        let known = known_variables(&super::super::Cli::command());
        let meant = |name| misspelt(name, &known);
        assert_eq!(meant("RANCH_ROUTER_LISEN").as_deref(), Some("RANCH_ROUTER_LISTEN"));
        assert_eq!(meant("RANCH_KYE").as_deref(), Some("RANCH_KEY"));
        assert_eq!(meant("RANCH_NODE_1_ADRR").as_deref(), Some("RANCH_NODE_1_ADDR"));
        for fine in [
            "RANCH_ROUTER_LISTEN",
            "RANCH_URL",
            "RANCH_NODE_7_DATA_DIR",
            "RANCH_ROUTER_SERVICE_HOST",
            "RANCH_ROUTER_PORT_1337_TCP_ADDR",
            "RANCH_TEST_TLS",
        ] {
            assert_eq!(meant(fine), None, "{fine}");
        }
    }
}
