//! Decides which addresses a login gains and loses.
//!
//! The cluster decides only about its machines' addresses. Any other one, such as a proxy or a
//! forwarded port, may be the user's only way in, and stays.

use std::net::IpAddr;

use ranch_api::logins::{ListedMachine, RouterList};

use crate::address::{Address, Addresses};

/// A login's new addresses, and those among them that the cluster lists. `None` if they stay as
/// they are. `before` is what the cluster has listed last time, and `from` has sent `list`.
pub fn updated(
    own: &Addresses,
    before: &[Address],
    list: &RouterList,
    from: &str,
) -> Option<(Addresses, Vec<Address>)> {
    let (mut listed, leaving) = (urls(&list.members), urls(&list.former_members));
    // A machine that has just got its address back answers there before the cluster lists it again.
    let is_back = |url: &&Address| url.is(from) && !listed.contains(url) && !leaving.contains(url);
    if let Some(back) = before.iter().find(is_back).filter(|_| !listed.is_empty()) {
        listed.push(back.clone());
    }
    let has_router_port = |url: &Address| listed.iter().any(|it| split(it).1 == split(url).1);
    let is_named = |url: &Address, machines: &[ListedMachine]| {
        let label = split(url).0.split('.').next().unwrap_or_default();
        has_router_port(url) && machines.iter().any(|it| it.name.eq_ignore_ascii_case(label))
    };
    let is_member = |url: &Address| listed.contains(url) || is_named(url, &list.members);
    let was_listed = |url: &Address| before.contains(url) || leaving.contains(url);
    let is_direct = |url| is_member(url) || was_listed(url) || is_named(url, &list.former_members);
    if listed.is_empty() || !own.iter().any(is_direct) {
        return None;
    }
    let stays = |url: &&Address| {
        if was_listed(url) {
            return listed.contains(url);
        }
        let host = split(url).0;
        let is_alias = url.is(from) || list.certificate_names.iter().any(|name| name == host);
        // The cluster forgets addresses. So a login that never had a list, like one of 0.6.0, takes
        // an unknown IP address with the routers' port for a former machine.
        let is_old_ip = before.is_empty() && has_router_port(url) && host.parse::<IpAddr>().is_ok();
        is_member(url) || is_alias || !(is_old_ip || is_named(url, &list.former_members))
    };
    let all: Vec<_> = own.iter().filter(stays).chain(&listed).map(Address::as_str).collect();
    Some((Addresses::parse(&all.join(","), Address::parse).ok()?, listed))
}

fn urls(machines: &[ListedMachine]) -> Vec<Address> {
    let encrypted = machines.iter().filter(|machine| machine.url.starts_with("https://"));
    encrypted.filter_map(|machine| Address::parse(&machine.url).ok()).collect()
}

/// The host, and the port with any path.
fn split(url: &Address) -> (&str, &str) {
    let rest = url.without_scheme();
    let (host, port) = rest.rsplit_once(':').filter(|_| !rest.ends_with(']')).unwrap_or((rest, ""));
    (host.trim_matches(['[', ']']), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_addresses_of_machines_change() {
        let machine = |name: &str, url: &str| ListedMachine { name: name.into(), url: url.into() };
        let list = RouterList {
            members: vec![machine("two", "https://[::2]:7"), machine("plain", "http://plain:7")],
            former_members: vec![machine("one", ""), machine("leaving", "https://[::3]:7")],
            certificate_names: vec!["::9".into()],
            ..RouterList::default()
        };
        let parse = |hosts: &str| -> Vec<_> {
            let url = |host| Address::parse(&format!("https://{host}")).unwrap();
            hosts.split_whitespace().map(url).collect()
        };
        for (own, before, expected) in [
            ("[::2]:7 [::4]:7", "", "[::2]:7"),
            ("[::3]:7", "", "[::2]:7"),
            ("[::4]:7 [::5]:7", "[::4]:7 [::5]:7", "[::4]:7 [::2]:7"),
            ("two:7 one.lan:7", "", "two:7 [::2]:7"),
            ("proxy:7 old:7 [::4]:7", "old:7", "proxy:7 [::4]:7 [::2]:7"),
            ("[::2]:7 [::9]:7 [::4]:8 proxy:7", "", "[::2]:7 [::9]:7 [::4]:8 proxy:7"),
            ("proxy:7 two [::4]:7", "", "proxy:7 two [::4]:7"),
        ] {
            let mut others = parse(own);
            let own = Addresses { first: others.remove(0), others };
            let new = updated(&own, &parse(before), &list, own.first.as_str());
            let new = new.map_or(own, |(new, _)| new);
            assert_eq!(new.iter().cloned().collect::<Vec<_>>(), parse(expected));
        }
    }
}
