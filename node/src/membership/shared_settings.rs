//! Collects the settings that a joining machine copies from this one.

use std::fs;

use ranch_config::members::{HTTPS_CERT_FILE, Members};
use ranch_config::{Config, SharedSettings, host_and_port};
use ranch_net::tls::certificates;

use crate::options::NodeOptions;

/// Reads `ranch.toml` again: after changing `[oauth]`, an operator restarts only the router.
pub(super) fn read(options: &NodeOptions) -> Result<SharedSettings, String> {
    let config = match &options.config_file {
        Some(file) => Config::load(Some(file)).map_err(|error| error.to_string())?,
        None => Config::clone(&options.config),
    };
    let key = config.embeddings.key_file.as_ref().map(|file| {
        fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
    });
    Ok(SharedSettings::new(&config, common_names(&config).unwrap_or_default(), key.transpose()?))
}

/// The HTTPS certificate is the only record of `--san`.
fn common_names(config: &Config) -> Option<Vec<String>> {
    let dir = config.automatic_https_dir()?;
    let path = dir.join(HTTPS_CERT_FILE);
    let mut names = certificates(&path, &fs::read(&path).ok()?).ok()?.into_iter().next()?.names;
    for member in Members::read(dir).all {
        let host = host_and_port(&member.addr).map(|(host, _)| host);
        names.retain(|name| *name != member.name && Some(name.as_str()) != host);
    }
    Some(names)
}
