//! Tests of reading configurations, and of the `ranch.toml` at the root of the repository.

use std::path::Path;

use super::*;

const SHIPPED: &str = include_str!("../../../../ranch.toml");

fn error_of(text: &str) -> String {
    Config::parse(text).expect_err(text).to_string()
}

#[test]
fn the_shipped_file_has_the_default_values() {
    let shipped: toml::Table = SHIPPED.parse().unwrap();
    let defaults = toml::Table::try_from(Config::default()).unwrap();
    for (section, _) in SECTIONS.iter().filter(|(name, _)| *name != "node") {
        let (file, built_in) = (&shipped[*section], &defaults[*section]);
        for (key, value) in built_in.as_table().unwrap() {
            assert_eq!(file.get(key), Some(value), "[{section}] {key}");
        }
        assert_eq!(file, built_in, "[{section}]");
    }
    assert_eq!(Config::parse(SHIPPED).unwrap(), Config::default());
}

#[test]
fn the_shipped_file_mentions_every_key() {
    for (section, keys) in SECTIONS.into_iter().chain(DECLARED_SECTIONS) {
        assert!(SHIPPED.contains(&unknown::heading(section)), "{section}");
        for key in keys {
            let mentions = |line: &str| {
                let line = line.trim_start_matches(['#', ' ']);
                line.strip_prefix(key).is_some_and(|rest| rest.starts_with(' '))
            };
            assert!(SHIPPED.lines().any(mentions), "[{section}] {key}");
        }
    }
}

#[test]
fn a_removed_key_is_refused_with_its_line() {
    let error = Config::parse("[cluster]\nread_mode = \"index\"").unwrap_err().to_string();
    assert!(error.contains("line 2") && error.ends_with("remove this line"), "{error}");
}

#[test]
fn the_lists_of_keys_are_complete() {
    let mut config = Config::default();
    config.cluster.shards = Some(3);
    config.storage.log_keep_entries = Some(1);
    config.router.tenants = Some("t".into());
    config.router.open_tenant = Some("o".into());
    config.router.tls_cert = Some("c".into());
    config.router.tls_key = Some("k".into());
    config.oauth.url = Some("u".into());
    config.tls.dir = Some("d".into());
    config.tls.identity_dir = Some("i".into());
    config.storage.search_index_mb = Some(1);
    (config.storage.block_cache_mb, config.storage.write_buffer_mb) = (Some(1), Some(1));
    config.embeddings.url = Some("u".into());
    config.embeddings.model = Some("m".into());
    config.embeddings.key_file = Some("k".into());
    config.nodes[0].listen = Some("127.0.0.1:1".into());
    config.nodes[0].bind = Some("127.0.0.1:2".into());
    let table = toml::Table::try_from(config).unwrap();
    for (section, keys) in SECTIONS {
        let value = &table[section];
        let fields = value.as_array().map_or(value, |nodes| &nodes[0]).as_table().unwrap();
        let mut sorted = keys.to_vec();
        sorted.sort_unstable();
        let mut found: Vec<_> = fields.keys().map(String::as_str).collect();
        found.sort_unstable();
        assert_eq!(found, sorted, "{section}");
    }
}

#[test]
fn errors_for_unknown_names_have_the_line_and_a_suggestion() {
    for (text, line, unknown, suggestion) in [
        ("[cluster]\nname = 'a'\nshard = 3\n", "line 3", "`shard`", "did you mean `shards`?"),
        ("[storage]\nflush_intervall_ms = 3\n", "line 2", "[storage]", "`flush_interval_ms`"),
        ("\n[limit]\n", "line 2", "`limit`", "did you mean [limits]?"),
        ("[cluster]\nlisten = 'x'\n", "line 2", "`listen`", "is a key of [router]"),
        ("shards = 3\n", "line 1", "`shards`", "is a key of [cluster]"),
        ("[[node]]\nid = 1\nadr = 'x'\n", "line 3", "[[node]]", "did you mean `addr`?"),
    ] {
        let message = error_of(text);
        for part in [line, unknown, suggestion] {
            assert!(message.contains(part), "{message:?} lacks {part:?}");
        }
    }
}

#[test]
fn errors_for_wrong_types_and_invalid_toml_have_the_line() {
    for text in ["[cluster]\nshards = 'x'\n", "[cluster]\nshards = = 3\n"] {
        assert!(error_of(text).contains("line 2"), "{}", error_of(text));
    }
    assert!(error_of("[log]\nlevel = 'loud'\n").contains("loud"));
    assert!(error_of("[[node]]\nid = 1\n").contains("name"));
}

#[test]
fn values_that_break_a_rule_are_rejected() {
    let node = |id: u32, rest: &str| format!("[[node]]\nid = {id}\nname = 'n{id}'\n{rest}\n");
    let at = |id: u32, port: u32| node(id, &format!("addr='127.0.0.1:{port}'\ndata_dir='d{id}'"));
    for (text, part) in [
        ("[cluster]\nshards = 0".to_owned(), "[cluster] shards is `0`"),
        ("[cluster]\nreplicas = 2".to_owned(), "only 1, 3, 5 or 7"),
        ("[cluster]\nreplicas = 9".to_owned(), "only 1, 3, 5 or 7"),
        ("[cluster]\nheartbeat_ms = 200".to_owned(), "twice heartbeat_ms"),
        ("[cluster]\nelection_max_ms = 300".to_owned(), "greater than election_min_ms"),
        ("[cluster]\nname = ''".to_owned(), "[cluster] name"),
        ("[embeddings]\nmodel = 'm'".to_owned(), "a model needs `url`"),
        ("[embeddings]\nurl = 'http://h/v1'".to_owned(), "name the model"),
        ("[embeddings]\nurl = 'http://h?api-version=1&key=k'".to_owned(), "url is `not shown`"),
        ("[embeddings]\ntokens_max = 8".to_owned(), "at least 64"),
        ("[embeddings]\nurl = 'h:1'".to_owned(), "use the form http://"),
        ("[embeddings]\nurl = 'http://me:secret@h'".to_owned(), "url is `not shown`"),
        ("node = []".to_owned(), "at least one node"),
        (at(0, 1), "ids begin at 1"),
        (at(1, 1) + &at(1, 2), "[[node]] n1 id has the same value"),
        (at(1, 1) + &at(2, 1), "[[node]] n1 addr has the same value"),
        (at(1, 1337), "[router] listen has the same value"),
        (node(1, "addr='127.0.0.1'\ndata_dir='d'"), "an address is host:port"),
        (at(1, 1) + "bind='0.0.0.0'", "an address is host:port"),
        (at(1, 1) + "bind='0.0.0.0:1'", "allow_plaintext = true"),
        ("[router]\nlisten = '0.0.0.0:1337'".to_owned(), "allow_plaintext = true"),
        ("[limits]\nscroll_max_bytes = 67108865".to_owned(), "[limits] scroll_max_bytes"),
        ("[limits]\nfile_max_bytes = 2147483649".to_owned(), "[limits] file_max_bytes"),
        ("[storage]\nwrite_buffer_mb = 0".to_owned(), "[storage] write_buffer_mb"),
        ("[placement]\nmoves_at_once = 0".to_owned(), "[placement] moves_at_once"),
        ("[placement]\nreplace_dead_after_s = 3".to_owned(), "a restart for a dead machine"),
    ] {
        let message = error_of(&text);
        assert!(message.contains(part), "{message:?} lacks {part:?}");
    }
}

#[test]
fn unencrypted_connections_can_be_allowed_outside_of_loopback() {
    let text = "[tls]\nallow_plaintext = true\n[router]\nlisten = '0.0.0.0:1337'\n\
                [[node]]\nid = 7\nname = 'far'\naddr = 'far.example:7101'\ndata_dir = 'd'\n";
    let config = Config::parse(text).unwrap();
    assert_eq!(config.node("far"), config.node("7"));
    assert_eq!(config.node("7").unwrap().id, 7);
    assert_eq!(config.node("8"), None);
    assert_eq!(config.node_of_host("far.example.org"), config.node("far"));
    assert_eq!(config.node_of_host("7.example.org"), None);
}

#[test]
fn embedded_routers_of_different_machines_may_listen_on_the_same_local_address() {
    let is_valid = |hosts: [&str; 2], listen: &str| {
        let node = |id: usize| {
            let addr = format!("addr = '{}:710{id}'\nlisten = '{listen}'", hosts[id - 1]);
            format!("[[node]]\nid = {id}\nname = 'n{id}'\n{addr}\ndata_dir = 'd{id}'\n")
        };
        Config::parse(&format!("[tls]\nallow_plaintext = true\n{}{}", node(1), node(2))).is_ok()
    };
    for listen in ["0.0.0.0:1337", "[::]:1337", "127.0.0.1:1337"] {
        assert!(is_valid(["a.example", "b.example"], listen), "{listen}");
        assert!(!is_valid(["a.example", "a.example"], listen), "{listen}");
        assert!(!is_valid(["127.0.0.1", "127.0.0.2"], listen), "{listen}");
    }
    assert!(!is_valid(["a.example", "b.example"], "a.example:1337"));
}

#[test]
fn only_nodes_on_different_machines_may_have_the_same_data_directory() {
    let is_valid = |hosts: [&str; 2]| {
        let node = |id: usize| {
            let addr = format!("{}:710{id}", hosts[id - 1]);
            format!("[[node]]\nid = {id}\nname = 'n{id}'\naddr = '{addr}'\ndata_dir = '/srv/d'\n")
        };
        Config::parse(&(node(1) + &node(2))).is_ok()
    };
    assert!(is_valid(["a.example", "b.example"]) && is_valid(["10.0.0.1", "[fd00::1]"]));
    assert!(!is_valid(["a.example", "A.example"]) && !is_valid(["127.0.0.1", "localhost"]));
}

#[test]
fn encrypted_connections_are_allowed_outside_of_loopback() {
    let node = |name: &str| {
        format!("[[node]]\nid = 7\nname = '{name}'\naddr = 'far.example:7101'\ndata_dir = 'd'\n")
    };
    let (dir, https) = ("[tls]\ndir = 'certs'\n", "[router]\nlisten = '0.0.0.0:443'\n");
    let both = "tls_cert = 'a.crt'\ntls_key = 'a.key'\n";
    let config = Config::parse(&format!("{dir}{}", node("far"))).unwrap();
    assert_eq!(
        (config.tls.dir.as_deref(), config.unencrypted_addresses().len()),
        (Some("certs".as_ref()), 0)
    );
    assert!(Config::parse(&format!("{https}{both}")).unwrap().unencrypted_addresses().is_empty());
    // TLS between processes does not replace HTTPS, nor the other way round.
    let error = error_of(&format!("{dir}{https}{}", node("far")));
    assert!(error.contains("tls_cert") && error.contains("[router] listen"), "{error}");
    let mut config = Config::parse(&format!("{https}{}", node("far"))).unwrap();
    config.place_keys(Path::new("keys"));
    assert_eq!(config.automatic_https_dir(), Some(Path::new("keys/identity")));
    for half in ["tls_cert = 'a.crt'\n", "tls_key = 'a.key'\n"] {
        let error = error_of(&format!("{https}{half}"));
        assert!(error.contains("both tls_cert and tls_key"), "{error}");
    }
    assert!(error_of("[router]\ntls_names = ['a:1']\n").contains("tls_names"));
    assert!(error_of("[tls]\ndir = ''\n").contains("[tls] dir"));
    for reserved in ["router", "ca"] {
        let error = error_of(&format!("{dir}{}", node(reserved)));
        assert!(error.contains("choose another name"), "{error}");
    }
    let open = format!("[tls]\nallow_plaintext = true\n{https}{}", node("far"));
    let open = Config::parse(&open).unwrap().unencrypted_addresses();
    assert_eq!(open.len(), 2, "{open:?}");
}

#[test]
fn environment_variables_override_the_file() {
    let variables = [
        ("RANCH_CLUSTER_SHARDS", "5"),
        ("RANCH_ROUTER_LISTEN", "127.0.0.1:9"),
        ("RANCH_ROUTER_TENANTS", "t.json"),
        ("RANCH_ROUTER_CORS_ORIGINS", "https://a.example, https://b.example"),
        ("RANCH_ROUTER_LOG_REQUESTS", "false"),
        ("RANCH_LOG_FORMAT", "json"),
        ("RANCH_NODE_2_ADDR", "127.0.0.1:8"),
        ("RANCH_ROUTER_SERVICE_HOST", "not ours"),
    ];
    let lookup = |name: &str| {
        variables.iter().find(|(variable, _)| *variable == name).map(|(_, v)| (*v).to_owned())
    };
    let config = Config::default().with_environment(&lookup).unwrap();
    assert_eq!(config.cluster.shards, Some(5));
    assert_eq!(config.router.listen, "127.0.0.1:9");
    assert_eq!(config.router.tenants.as_deref(), Some(Path::new("t.json")));
    assert_eq!(config.router.cors_origins, ["https://a.example", "https://b.example"]);
    assert!(!config.router.log_requests);
    assert_eq!(config.log.format, LogFormat::Json);
    assert_eq!(config.nodes[1].addr, "127.0.0.1:8");
    assert_eq!(config.nodes[0], NodeConfig::local(1));
}

#[test]
fn every_key_can_be_set_from_the_environment() {
    for (section, keys) in SECTIONS {
        let middle = if section == "node" { "NODE_1".to_owned() } else { section.to_uppercase() };
        for key in keys {
            let variable = format!("RANCH_{middle}_{}", key.to_uppercase());
            let is_read = std::cell::Cell::new(false);
            let lookup = |name: &str| {
                is_read.set(is_read.get() || name == variable);
                None
            };
            Config::default().with_environment(&lookup).unwrap();
            assert!(is_read.get(), "{variable}");
        }
    }
}

#[test]
fn errors_for_invalid_variables_name_the_variable() {
    for (variable, value) in [
        ("RANCH_CLUSTER_SHARDS", "many"),
        ("RANCH_CLUSTER_SHARDS", "-1"),
        ("RANCH_TLS_ALLOW_PLAINTEXT", "yes"),
        ("RANCH_LOG_LEVEL", "loud"),
    ] {
        let lookup = |name: &str| (name == variable).then(|| value.to_owned());
        let error = Config::default().with_environment(&lookup).expect_err(variable).to_string();
        assert!(error.contains(variable) && error.contains(value), "{error}");
    }
}

#[test]
fn the_error_for_a_missing_file_names_it() {
    let error = Config::load(Some(Path::new("/nonexistent/ranch.toml"))).unwrap_err();
    assert!(error.to_string().contains("/nonexistent/ranch.toml"), "{error}");
}

#[test]
fn nodes_that_share_a_host_share_a_zone() {
    for (hosts, first_zone, zones) in [
        (["a", "b", "c"], "", ["", "", ""]),
        (["localhost"; 3], "", ["", "", ""]),
        (["a", "A", "b"], "", ["a", "a", "b"]),
        (["a", "b", "b"], "rack", ["rack", "b", "b"]),
    ] {
        let mut config = Config::default();
        for (node, host) in config.nodes.iter_mut().zip(hosts) {
            node.addr = format!("{host}:710{}", node.id);
        }
        first_zone.clone_into(&mut config.nodes[0].zone);
        config.make_hosts_zones();
        assert_eq!(config.nodes.iter().map(|it| it.zone.as_str()).collect::<Vec<_>>(), zones);
    }
}

#[test]
fn a_file_may_have_any_unicode_encoding() {
    let text = "\u{feff}[cluster]\r\nname = 'Höfe'\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let path = std::env::temp_dir().join(format!("ranch-config-{}.toml", std::process::id()));
    for bytes in [text.as_bytes(), &utf16] {
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(Config::load(Some(&path)).unwrap().cluster.name, "Höfe");
    }
    std::fs::write(&path, b"[cluster]\nname = '\xff'").unwrap();
    let error = Config::load(Some(&path)).unwrap_err().to_string();
    assert!(error.contains("not UTF-8 at byte 18"), "{error}");
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn addresses_are_host_and_port() {
    for good in ["127.0.0.1:1", "localhost:65535", "[::1]:7", "a-b.example:0"] {
        assert!(host_and_port(good).is_some(), "{good}");
    }
    for bad in ["", ":1", "a", "a:", "a:65536", "a b:1", "::1:7", "[::1]", "[x]:1", "[]:1"] {
        assert!(host_and_port(bad).is_none(), "{bad}");
    }
    assert!(is_loopback("127.9.9.9:1") && is_loopback("[::1]:1") && is_loopback("localhost:1"));
    assert!(!is_loopback("10.0.0.1:1") && !is_loopback("0.0.0.0:1") && !is_loopback("x"));
}

#[test]
fn a_tenants_file_as_the_configuration_names_the_right_flag() {
    let path = std::env::temp_dir().join(format!("ranch-tenants-{}.json", std::process::id()));
    for (text, is_json) in [(" {\"tenants\": {}}", true), ("[\n{}]", true), ("[cluster", false)] {
        std::fs::write(&path, text).unwrap();
        let message = Config::load(Some(&path)).unwrap_err().to_string();
        assert_eq!(message.contains("`--tenants`"), is_json, "{message}");
    }
    std::fs::remove_file(path).unwrap();
}
