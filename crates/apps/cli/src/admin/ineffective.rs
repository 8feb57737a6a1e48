//! Reports settings that have no effect: values that are fixed when a ranch first starts, and edits
//! that a running node has not read.

use ranch_api::admin::{Check, Cluster, Node};
use ranch_connection::local::LocalConfig;
use ranch_terminal::notice;

use crate::process::build;

/// Describes the settings of this machine's configuration that differ from those with which its
/// nodes were started.
pub fn pending_settings(local: &LocalConfig, running: &[Node]) -> Vec<String> {
    let Some(file) = &local.config_file else { return Vec::new() };
    let (file, here) = (file.display(), local.nodes());
    let is_here = |node: &&Node| here.iter().any(|own| own.id == node.id && own.addr == node.addr);
    let running: Vec<&Node> = running.iter().filter(is_here).collect();
    let describe = |(setting, wanted): (String, String)| {
        let others = running.iter().filter_map(|node| {
            // A node of another release may not know the setting.
            let knows_setting = node.version == build::name() && !node.settings.is_empty();
            let value = node.settings.get(&setting).map(String::as_str);
            let value = value.or(knows_setting.then_some("the default"))?;
            (value != wanted).then(|| format!("{} runs with {value}", node.name))
        });
        let others = others.collect::<Vec<_>>().join(", ");
        (!others.is_empty()).then(|| {
            format!(
                "{file}: {setting} = {wanted} is not in effect ({others}): a node reads the file \
                 only when it starts, and its environment overrides the file"
            )
        })
    };
    local.config.node_settings().into_iter().filter_map(describe).collect()
}

/// Prints a notice for each setting that was changed after the first start and has no effect, and
/// for a rejected tenants file.
pub fn warn(local: &LocalConfig, cluster: &Cluster) {
    let file = local.config_file.as_ref().map(|file| format!("{}: ", file.display()));
    let file = file.unwrap_or_default();
    for note in cluster.notes.iter().filter(|note| note.starts_with("[cluster] ")) {
        notice(&format!("{file}{note}"));
    }
    for finding in cluster.checks.iter().filter(|it| it.code == Check::TENANTS_FILE.code) {
        notice(&format!("warning: {}", finding.message));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_that_a_node_has_not_read_is_reported() {
        let config = ranch_config::Config::default();
        let (addr, settings) = (config.nodes[0].addr.clone(), config.node_settings());
        let node = Node { id: 1, name: "node1".to_owned(), addr, settings, ..Node::default() };
        let of_other_ranch = Node { addr: "127.0.0.1:1".to_owned(), ..node.clone() };
        let mut running = [node, of_other_ranch];
        let (config_file, root) = (Some("ranch.toml".into()), "data".into());
        let mut local = LocalConfig { config, config_file, root, is_of_parent: false };
        assert!(pending_settings(&local, &running).is_empty());
        local.config.storage.log_keep_mb = 99;
        let notes = pending_settings(&local, &running);
        let expected = "[storage] log_keep_mb = 99 is not in effect (node1 runs with 64):";
        assert!(notes.len() == 1 && notes[0].contains(expected), "{notes:?}");

        local.config.storage.block_cache_mb = Some(99);
        assert_eq!(pending_settings(&local, &running), notes);
        running[0].version = build::name().to_owned();
        assert!(pending_settings(&local, &running)[0].contains("node1 runs with the default"));
    }
}
