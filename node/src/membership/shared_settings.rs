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
    let (members, book) = (Members::read(dir).all, config.address_book());
    let addrs = members.iter().flat_map(|it| book.history(it.id).iter().chain([&it.addr]));
    let addrs =
        addrs.chain(&book.used).chain(config.own_address.as_ref().map(|own| &own.configured));
    let hosts: Vec<_> = addrs.filter_map(|addr| Some(host_and_port(addr)?.0)).collect();
    names.retain(|name| {
        !hosts.contains(&name.as_str()) && members.iter().all(|it| it.name != *name)
    });
    Some(names)
}
