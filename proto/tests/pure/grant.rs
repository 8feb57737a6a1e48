//! A grant has the access that both its parent and the chosen folder allow, and its tokens expire.
//! A child key has at most the access that both its parent and its request allow.

use ranch_proto::child_key;
use ranch_proto::grant::{self, GrantError, ValidGrant};
use ranch_proto::schema::{
    AddGrant, ClusterRecord, KeyRecord, Parent, Record, RenewGrant, Role, ScopeRule, TenantRecord,
    record::Entity, scope_rule::Access,
};
use ranch_proto::scope::Scope;
use ranch_proto::{Coordinate, Directory, Pattern};

const NOW_MS: u64 = 1_000_000_000;
const PARENT: [u8; 32] = [1; 32];
const ID: [u8; 32] = [2; 32];
const CODE: u8 = 3;

fn put(directory: &mut Directory, entity: Entity) {
    directory.apply(Record { entity: Some(entity), removed: false });
}

fn directory(parent: KeyRecord) -> Directory {
    let mut directory = Directory::default();
    put(&mut directory, Entity::Cluster(ClusterRecord { version: 5, ..Default::default() }));
    let tenant = TenantRecord { id: "will".into(), enabled: true, ..Default::default() };
    put(&mut directory, Entity::Tenant(tenant));
    let (hash, tenant) = (PARENT.to_vec().into(), "will".into());
    put(&mut directory, Entity::Key(KeyRecord { hash, tenant, ..parent }));
    directory
}

fn key(role: Role, scope: Vec<ScopeRule>) -> KeyRecord {
    KeyRecord { role: role.into(), scope, ..Default::default() }
}

fn rule(phext: &str, pattern: &str, access: Access) -> ScopeRule {
    let pattern = Pattern::parse(pattern).unwrap().to_wire();
    ScopeRule { phext: phext.into(), pattern, access: access.into() }
}

fn request(phext: &str, folder: &str, may_write: bool) -> AddGrant {
    AddGrant {
        id: ID.to_vec().into(),
        key_id: "grant".into(),
        parent: PARENT.to_vec().into(),
        phext: phext.into(),
        folder: folder.into(),
        may_write,
        code_hash: vec![CODE; 32].into(),
        ..Default::default()
    }
}

/// What a key may read and write, as a router decides it.
fn scopes(key: &KeyRecord) -> [Scope; 2] {
    let mut key = key.clone();
    key.scope.iter_mut().for_each(ScopeRule::upgrade);
    [Scope::new(&key.scope).unwrap(), Scope::new(key.write_rules()).unwrap()]
}

const PATTERNS: [&str; 22] = [
    "*", "a", "a/", "a/b", "a/b/", "a/b/c", "a/*/c", "*/b/", "**/c", "a/**", "a*", "ab/", "1",
    "1/", "1.2", "1.2/", "1/2", "1.2.3/", "1.2;", "./1.2/", "a/07/", "*/",
];

fn scrolls() -> Vec<Coordinate> {
    let words = ["a", "ab", "b", "c", "1", "2", "7", "07", "1.2", "1.2.3"];
    let below = |paths: &[String]| -> Vec<String> {
        paths.iter().flat_map(|path| words.map(|word| format!("{path}/{word}"))).collect()
    };
    let top = words.map(str::to_owned).to_vec();
    let paths = [top.clone(), below(&top), below(&below(&top))].concat();
    let scrolls = paths.iter().map(|path| Coordinate::of_path(path).unwrap());
    scrolls.chain(Coordinate::parse("1.2.3/1.1.1/1.1.1")).collect()
}

/// Rules with each pattern, as this release stores them and as the oldest ones did.
fn rules() -> impl Iterator<Item = ScopeRule> {
    let new = PATTERNS.map(|pattern| rule("", pattern, Access::Unspecified));
    let old = PATTERNS.map(|pattern| ScopeRule { pattern: pattern.into(), ..Default::default() });
    let old = old.into_iter().filter(|rule| Pattern::from_wire(&rule.pattern).is_ok());
    new.into_iter().chain(old)
}

#[test]
fn a_child_key_exceeds_neither_its_parent_nor_its_request() {
    let scrolls: Vec<_> = scrolls().iter().map(Coordinate::to_key).collect();
    let selected = |key: &KeyRecord| {
        let scopes = scopes(key);
        let all = scopes.iter().flat_map(|it| scrolls.iter().map(move |at| it.contains("p", at)));
        all.collect::<Vec<_>>()
    };
    let requests = PATTERNS.map(|pattern| {
        let request = KeyRecord {
            hash: ID.to_vec().into(),
            key_id: "child".into(),
            label: "child".into(),
            parent: Some(Box::new(Parent { hash: PARENT.to_vec().into() })),
            ..key(Role::ScopedReadWrite, vec![rule("p", pattern, Access::Unspecified)])
        };
        (pattern, selected(&request), request)
    });
    let is_plain = |text: &str| text.chars().all(|it| it.is_ascii_lowercase() || it == '/');
    for first in rules() {
        let (own, is_new) = (first.pattern.replace('\u{5}', ""), first.is_literal());
        let parent = key(Role::ScopedReadWrite, vec![first, rule("p", "a/b/", Access::Read)]);
        let allowed = selected(&parent);
        let directory = directory(KeyRecord { manages_keys: Some(true), ..parent });
        for (pattern, wanted, request) in &requests {
            let Ok(added) = child_key::add(&directory, request, NOW_MS) else {
                assert!(*pattern != "*" && !(is_new && *pattern == own), "{own} {pattern}");
                continue;
            };
            let is_exact = *pattern == "*" || (is_new && is_plain(pattern) && is_plain(&own));
            for (at, has) in selected(&added.key).into_iter().enumerate() {
                let may_have = allowed[at] && wanted[at];
                assert!(has == may_have || (may_have && !is_exact), "{own} {pattern} {at}");
            }
        }
    }
}

#[test]
fn the_scope_is_the_intersection_of_the_parent_and_the_choice() {
    let (scrolls, mut granted) = (scrolls(), 0);
    for first in rules() {
        let parent = key(Role::ScopedReadWrite, vec![first, rule("p", "a/b/", Access::Read)]);
        let (directory, allowed) = (directory(parent.clone()), scopes(&parent));
        for folder in ["", "a", "a/b", "a/7", "b", "1", "1.2", "1.2.3"] {
            let actual = match grant::add(&directory, &request("p", folder, true), NOW_MS) {
                Err(GrantError::ReadOnly) => {
                    scopes(&grant::add(&directory, &request("p", folder, false), NOW_MS).unwrap())
                }
                Err(GrantError::Indivisible) => continue,
                Err(GrantError::OutOfScope) => scopes(&KeyRecord::default()),
                other => scopes(&other.unwrap()),
            };
            granted += 1;
            for scroll in &scrolls {
                let is_below = |path: &str| path.starts_with(&format!("{folder}/"));
                let is_chosen = folder.is_empty() || scroll.path().is_some_and(|it| is_below(&it));
                let at = scroll.to_key();
                for (actual, allowed) in actual.iter().zip(&allowed) {
                    let expected = is_chosen && allowed.contains("p", &at);
                    let rule = &parent.scope[0].pattern;
                    assert_eq!(actual.contains("p", &at), expected, "{rule} {folder} {scroll}");
                    assert!(!actual.contains("other", &at));
                }
            }
        }
    }
    assert!(granted > 200, "{granted}");
}

#[test]
fn keys_and_choices_that_allow_nothing_are_refused() {
    let writer = || key(Role::ReadWrite, Vec::new());
    let scoped = |role, pattern| key(role, vec![rule("p", pattern, Access::Unspecified)]);
    let all = || request("", "", true);
    for (parent, request, error) in [
        (key(Role::ReadOnly, Vec::new()), all(), GrantError::ReadOnly),
        (scoped(Role::ScopedReadOnly, "a/"), all(), GrantError::ReadOnly),
        (key(Role::Metrics, Vec::new()), request("", "", false), GrantError::InvalidKey),
        (key(Role::Admin, Vec::new()), all(), GrantError::InvalidKey),
        (key(Role::ScopedReadWrite, Vec::new()), all(), GrantError::OutOfScope),
        (KeyRecord { revoked: true, ..writer() }, all(), GrantError::InvalidKey),
        (KeyRecord { expires_ms: Some(NOW_MS), ..writer() }, all(), GrantError::InvalidKey),
        (scoped(Role::ScopedReadWrite, "a/"), request("q", "", true), GrantError::OutOfScope),
        (scoped(Role::ScopedReadWrite, "*/b/"), request("", "a", true), GrantError::Indivisible),
        (writer(), request("a/b", "", true), GrantError::InvalidPhext),
        (writer(), request("", "/", true), GrantError::InvalidFolder),
        (writer(), request("", "a/*", true), GrantError::InvalidFolder),
        (writer(), request("", "a/../b", true), GrantError::InvalidFolder),
    ] {
        assert_eq!(grant::add(&directory(parent), &request, NOW_MS), Err(error), "{request:?}");
    }
}

/// Presents the token number `presented`, and stores the next number as both new tokens.
fn renew(directory: &mut Directory, presented: u8, now_ms: u64) -> Result<KeyRecord, GrantError> {
    renew_with(&now_ms.to_be_bytes(), directory, presented, now_ms)
}

/// An empty seed gives no grace period.
fn renew_with(
    seed: &[u8],
    directory: &mut Directory,
    presented: u8,
    now_ms: u64,
) -> Result<KeyRecord, GrantError> {
    let request = RenewGrant {
        id: ID.to_vec().into(),
        presented_hash: vec![presented; 32].into(),
        refresh_hash: vec![presented + 1; 32].into(),
        access_hash: vec![presented + 1; 32].into(),
        seed: seed.to_vec().into(),
    };
    let key = grant::renew(directory, &request, now_ms)?;
    put(directory, Entity::Grant(key.clone()));
    Ok(key)
}

fn with_code(expires_ms: Option<u64>) -> Directory {
    let mut directory = directory(KeyRecord { expires_ms, ..key(Role::ReadWrite, Vec::new()) });
    let key = grant::add(&directory, &request("", "", true), NOW_MS).unwrap();
    put(&mut directory, Entity::Grant(key));
    directory
}

fn is_accepted(directory: &Directory, token: u8, now_ms: u64) -> bool {
    let grant = ValidGrant::find(directory, &ID, now_ms);
    grant.and_then(|grant| grant.access_expires_ms(&[token; 32], now_ms)).is_some()
}

#[test]
fn codes_tokens_and_idle_grants_expire() {
    let mut directory = with_code(None);
    assert_eq!(renew(&mut directory, CODE, NOW_MS + grant::CODE_MS), Err(GrantError::Ended));
    renew(&mut directory, CODE, NOW_MS).unwrap();
    assert!(is_accepted(&directory, CODE + 1, NOW_MS + grant::ACCESS_MS - 1));
    assert!(!is_accepted(&directory, CODE + 1, NOW_MS + grant::ACCESS_MS));
    assert_eq!(renew(&mut directory, CODE + 1, NOW_MS + grant::IDLE_MS), Err(GrantError::Ended));
    renew(&mut directory, CODE + 1, NOW_MS + grant::IDLE_MS - 1).unwrap();
    renew(&mut directory, CODE + 2, NOW_MS + grant::IDLE_MS + 1).unwrap();
}

/// A grant whose refresh token `CODE + 1` was used at [`NOW_MS`], and its record.
fn refreshed() -> (Directory, KeyRecord) {
    let mut directory = with_code(None);
    renew(&mut directory, CODE, NOW_MS).unwrap();
    let key = renew(&mut directory, CODE + 1, NOW_MS).unwrap();
    (directory, key)
}

#[test]
fn refreshes_change_nothing_during_the_grace_period_and_do_not_extend_it() {
    let end_ms = NOW_MS + grant::GRACE_MS;
    let (mut directory, key) = refreshed();
    for now_ms in (NOW_MS..end_ms).step_by(1_000).chain([end_ms - 1]) {
        for presented in [CODE + 1, CODE + 2] {
            assert_eq!(renew(&mut directory, presented, now_ms).as_ref(), Ok(&key));
        }
    }
    assert!(renew(&mut directory, CODE + 1, end_ms).unwrap().revoked);

    let (mut directory, _) = refreshed();
    renew(&mut directory, CODE + 2, end_ms).unwrap();
    assert!(is_accepted(&directory, CODE + 3, end_ms));
    assert!(renew(&mut directory, CODE + 1, end_ms).unwrap().revoked, "an older token");
    assert!(renew(&mut refreshed().0, CODE, NOW_MS).unwrap().revoked, "the code");
}

#[test]
fn a_refresh_without_a_seed_has_no_grace_period() {
    let key = renew_with(b"", &mut refreshed().0, CODE + 2, NOW_MS).unwrap();
    assert_eq!(key.grant.unwrap().grace, None);
}

#[test]
fn a_clock_that_was_ahead_prolongs_nothing_and_blocks_nothing() {
    let mut directory = with_code(None);
    renew(&mut directory, CODE, NOW_MS).unwrap();
    renew(&mut directory, CODE + 1, NOW_MS + grant::IDLE_MS / 2).unwrap();
    assert!(!is_accepted(&directory, CODE + 2, NOW_MS));
    renew(&mut directory, CODE + 2, NOW_MS).unwrap();
    assert!(is_accepted(&directory, CODE + 3, NOW_MS));

    let mut directory = with_code(None);
    assert_eq!(renew(&mut directory, CODE, 0), Err(GrantError::Ended));
    assert!(directory.keys_of("will").any(|key| key.is_obsolete_grant(0)));
}

#[test]
fn nothing_outlives_the_parent() {
    let end_ms = NOW_MS + 1_000;
    let mut directory = with_code(Some(end_ms));
    assert_eq!(renew(&mut directory, CODE, NOW_MS).unwrap().expires_ms, Some(end_ms));
    let grant = ValidGrant::find(&directory, &ID, NOW_MS).unwrap();
    assert_eq!(grant.access_expires_ms(&[CODE + 1; 32], NOW_MS), Some(end_ms));
}

#[test]
fn renewals_have_a_limited_rate_which_does_not_delay_a_revocation() {
    let mut directory = with_code(None);
    let renew =
        |directory: &mut _, presented, now_ms| renew_with(b"", directory, presented, now_ms);
    let last = CODE + grant::RENEWAL_BURST as u8;
    for presented in CODE..last {
        renew(&mut directory, presented, NOW_MS).unwrap();
    }
    let accepted = [last - 2, last - 1, last].map(|token| is_accepted(&directory, token, NOW_MS));
    assert_eq!(accepted, [false, true, true]);
    assert_eq!(renew(&mut directory, last, NOW_MS), Err(GrantError::TooOften { wait_s: 300 }));
    let later_ms = NOW_MS + grant::RENEWAL_INTERVAL_MS;
    assert!(!renew(&mut directory, last, later_ms).unwrap().revoked);
    assert!(renew(&mut directory, last, later_ms).unwrap().revoked);
    assert!(!is_accepted(&directory, last + 1, later_ms));
}
