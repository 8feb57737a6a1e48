//! Isolation of tenants: no request reads a row of another tenant, and pages have exactly the
//! requested scrolls.

use bytes::Bytes;
use ranch_proto::Command;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::schema::{
    CountScrolls, GetMany, GetScroll, ListChanges, ListPhexts, Op, ReadRequest, ScanReply,
    ScanScrolls, TenantUsage, read_reply, read_request::Kind,
};
use ranch_store::ReadError;

use crate::support::*;

const TENANTS: [&str; 6] = ["a", "a-", "a-b", "a0", "b", "aa"];
const PHEXTS: [&str; 4] = ["a", "a-b", "\u{1}", "a\u{1}b"];
const COORDINATES: [&str; 3] = ["1.1.1/1.1.1/1.1.1", "2.1.1/1.1.1/1.1.1", "notes/todo"];

/// Every tenant has the same scrolls, each with a text that names its tenant.
fn filled() -> Replica {
    let mut replica = Replica::new();
    for tenant in TENANTS {
        let mut ops = Vec::new();
        for phext in PHEXTS {
            for coordinate in COORDINATES {
                let text = format!("{tenant}|{phext}|{coordinate}");
                ops.push(Op { phext: phext.into(), ..write(coordinate, &text) });
            }
        }
        replica.run(1, Command::atomic(tenant, ops));
    }
    replica
}

fn texts(reply: &ScanReply) -> Vec<String> {
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    reply.scrolls.iter().map(|scroll| text(scroll.text.as_ref().unwrap())).collect()
}

#[test]
fn phexts_are_listed_in_pages_of_limited_size() {
    let mut replica = filled();
    let names: Vec<_> = (0..3_000).map(|number| format!("{number:0200}")).collect();
    let ops = names.iter().map(|name| Op { phext: name.clone(), ..write(COORDINATES[0], "x") });
    replica.run(2, Command::atomic("a-a", ops.collect()));
    let page = |list| {
        let request = ReadRequest {
            tenant: "a-a".into(),
            kind: Some(Kind::Phexts(list)),
            ..ReadRequest::default()
        };
        let Some(read_reply::Kind::Phexts(page)) = replica.reader().read(&request).unwrap().kind
        else {
            panic!("not phexts")
        };
        (page.phexts.into_iter().map(|info| info.name).collect::<Vec<_>>(), page.more)
    };
    let (mut listed, mut more) = (Vec::<String>::new(), true);
    while more {
        let after = listed.last().cloned().unwrap_or_default();
        let found;
        (found, more) = page(ListPhexts { after, limit: u32::MAX, ..Default::default() });
        assert!((1..1_400).contains(&found.len()), "{}", found.len());
        listed.extend(found);
    }
    assert_eq!(listed, names);
    assert_eq!(page(ListPhexts { limit: 2, ..Default::default() }), (names[..2].to_vec(), true));
    let only = ListPhexts { name: names[7].clone(), limit: 1, ..Default::default() };
    assert_eq!(page(only), (names[7..8].to_vec(), false));
}

#[test]
fn a_reply_about_many_scrolls_keeps_to_the_requested_size() {
    let replica = filled();
    let get = GetScroll { phext: "a".into(), coordinate: key(COORDINATES[0]).into() };
    let many = GetMany { scrolls: vec![get; 3], max_bytes: 50, at: None };
    let replies = replica.reader().many("a", &many).unwrap().scrolls;
    let scrolls: Vec<_> = replies.into_iter().map(|reply| reply.scroll.unwrap()).collect();
    assert_eq!(scrolls.iter().map(|scroll| scroll.parts).collect::<Vec<_>>(), [0, 0, 1]);
    assert!(scrolls.iter().all(|scroll| scroll.coordinate.is_empty() && scroll.length == 21));
}

#[test]
fn each_tenant_sees_only_its_own_scrolls() {
    let replica = filled();
    for tenant in TENANTS {
        for phext in PHEXTS {
            let scan = ScanScrolls { phext: phext.into(), texts: true, ..Default::default() };
            let reply = replica.reader().scan(tenant, &scan).unwrap();
            let expected: Vec<_> =
                COORDINATES.iter().map(|c| format!("{tenant}|{phext}|{c}")).collect();
            assert_eq!(texts(&reply), expected);
            assert!(!reply.more);
            for coordinate in COORDINATES {
                let (_, text) =
                    replica.reader().get(tenant, phext, &key(coordinate)).unwrap().unwrap();
                assert_eq!(text, format!("{tenant}|{phext}|{coordinate}"));
            }
        }
        let names: Vec<_> = replica.reader().phexts(tenant).unwrap().phexts;
        assert_eq!(names.len(), PHEXTS.len());
        assert_eq!(replica.reader().usage(tenant).unwrap().scrolls, 12);
    }
    assert_eq!(replica.reader().usage("a-c").unwrap().scrolls, 0);
    assert!(replica.reader().phexts("a-c").unwrap().phexts.is_empty());
}

#[test]
fn a_client_cannot_scan_outside_its_phext() {
    let replica = filled();
    let bounds = [vec![0], vec![0; 9], vec![0xFF; 40], b"\0a\0".to_vec(), vec![1, 0, 1], vec![2]];
    for after in bounds {
        let scan = ScanScrolls {
            phext: "a".into(),
            after: after.clone().into(),
            texts: true,
            ..Default::default()
        };
        let reply = replica.reader().scan("a-b", &scan).unwrap();
        assert!(texts(&reply).iter().all(|text| text.starts_with("a-b|a|")), "{after:?}");
    }
}

#[test]
fn malformed_names_are_refused() {
    let replica = filled();
    let reader = replica.reader();
    let coordinate = key(COORDINATES[0]);
    for tenant in ["", "a\0", "a\0b", "A", "a/b", "\u{1}", "-a"] {
        assert!(matches!(reader.get(tenant, "a", &coordinate), Err(ReadError::Tenant)), "{tenant}");
        assert!(matches!(reader.usage(tenant), Err(ReadError::Tenant)));
        assert!(matches!(reader.phexts(tenant), Err(ReadError::Tenant)));
        let scan = ScanScrolls { phext: "a".into(), ..Default::default() };
        assert!(matches!(reader.scan(tenant, &scan), Err(ReadError::Tenant)));
    }
    let long = "p".repeat(201);
    for phext in ["", "a\0", "a\0b", &long] {
        assert!(matches!(reader.get("a", phext, &coordinate), Err(ReadError::Phext)));
        let scan = ScanScrolls { phext: phext.into(), ..Default::default() };
        assert!(matches!(reader.scan("a", &scan), Err(ReadError::Phext)));
    }
    assert!(matches!(reader.get("a", "a", &[0, 1]), Err(ReadError::Coordinate(_))));
    let scan = ScanScrolls { phext: "a".into(), pattern: "1..2".into(), ..Default::default() };
    assert!(matches!(reader.scan("a", &scan), Err(ReadError::Pattern(_))));
    let list = ListChanges { after: 1, pattern: "a//b".into(), ..ListChanges::default() };
    assert!(reader.changes("a", &list, false).is_err());
    assert!(matches!(reader.read(&ReadRequest::default()), Err(ReadError::UnknownRequest)));
}

#[test]
fn requests_are_answered_with_the_applied_index() {
    let replica = filled();
    let request = |kind| ReadRequest { tenant: "a".into(), kind: Some(kind), ..Default::default() };
    let read = |kind| replica.reader().read(&request(kind)).unwrap();
    let get = GetScroll { phext: "a".into(), coordinate: key(COORDINATES[0]).into() };
    let reply = read(Kind::Get(get));
    assert_eq!(reply.applied, TENANTS.len() as u64 - 1);
    let Some(read_reply::Kind::Get(get)) = reply.kind else { panic!("not a scroll") };
    let scroll = get.scroll.unwrap();
    assert_eq!(scroll.coordinate, key(COORDINATES[0]));
    assert_eq!(scroll.text.unwrap(), "a|a|1.1.1/1.1.1/1.1.1");
    assert_eq!((scroll.revision, scroll.modified_ms, scroll.length), (1, 1, 21));
    let Some(read_reply::Kind::Usage(usage)) = read(Kind::Usage(TenantUsage {})).kind else {
        panic!("not usage")
    };
    assert_eq!(usage.phexts, 4);
    let Some(read_reply::Kind::Phexts(phexts)) =
        read(Kind::Phexts(ListPhexts { limit: 10, ..Default::default() })).kind
    else {
        panic!("not phexts")
    };
    assert_eq!(phexts.phexts.len(), 4);
    let scan = ScanScrolls { phext: "a".into(), ..Default::default() };
    let Some(read_reply::Kind::Scan(scan)) = read(Kind::Scan(scan)).kind else {
        panic!("not a page")
    };
    assert_eq!(scan.scrolls[0].first_line, "a|a|1.1.1/1.1.1/1.1.1");
    assert_eq!(scan.scrolls[0].text, None, "headers only");
    assert!(!scan.scrolls[0].more_lines);
}

fn numbered(count: u32) -> Replica {
    let mut replica = Replica::new();
    let ops = (1..=count).map(|n| write(&format!("1.{n}.1/1.1.1/1.1.1"), "text")).collect();
    replica.run(1, command(ops));
    replica.run(1, command(vec![write("notes/todo", "n"), write("notes/done", "n")]));
    replica
}

fn pages(replica: &Replica, scan: ScanScrolls) -> (Vec<String>, usize) {
    let mut scan = scan;
    let (mut all, mut pages) = (Vec::new(), 0);
    loop {
        let reply = replica.reader().scan(TENANT, &scan).unwrap();
        let printed = |key: &[u8]| Coordinate::from_key(key).unwrap().to_string();
        all.extend(reply.scrolls.iter().map(|scroll| printed(&scroll.coordinate)));
        pages += 1;
        if !reply.more {
            return (all, pages);
        }
        scan.after = reply.next_after;
    }
}

#[test]
fn pages_join_without_gap_or_overlap() {
    let replica = numbered(50);
    let scan = ScanScrolls { phext: PHEXT.into(), ..Default::default() };
    let (all, one) = pages(&replica, scan.clone());
    assert_eq!((all.len(), one), (52, 1));
    for limit in [1, 7, 51, 52, 53] {
        let (paged, _) = pages(&replica, ScanScrolls { limit, ..scan.clone() });
        assert_eq!(paged, all, "limit {limit}");
    }
    for max_bytes in [1, 300, 5_000] {
        for texts in [false, true] {
            let limited = ScanScrolls { max_bytes, texts, ..scan.clone() };
            let (paged, count) = pages(&replica, limited);
            assert_eq!(paged, all, "{max_bytes} bytes");
            assert!(count > 1 || max_bytes == 5_000);
        }
    }
    let numeric = ScanScrolls { numeric_only: true, ..scan };
    assert_eq!(pages(&replica, numeric).0, all[..50]);
}

#[test]
fn patterns_select_scrolls() {
    let replica = numbered(50);
    let scan = |pattern: &str| {
        let pattern = pattern.into();
        pages(
            &replica,
            ScanScrolls { phext: PHEXT.into(), pattern, limit: 3, ..Default::default() },
        )
        .0
    };
    assert_eq!(scan("1.2"), ["1.2.1/1.1.1/1.1.1"]);
    assert_eq!(scan("1.*.1/1").len(), 50);
    assert_eq!(scan("2"), Vec::<String>::new());
    assert_eq!(scan("notes"), ["notes/done", "notes/todo"]);
    assert_eq!(scan("*.7"), ["1.7.1/1.1.1/1.1.1"]);
    assert_eq!(scan("1").len(), 52, "paths lie under 1.1");
}

/// Counts of all tenants' phexts: common prefix, scrolls and bytes.
#[test]
fn counts_are_those_of_one_phext() {
    let replica = filled();
    let request = CountScrolls { phext: "a".into(), components: 3, ..CountScrolls::default() };
    let reply = replica.reader().counts("a-b", &request).unwrap();
    let counts: Vec<_> = reply
        .counts
        .iter()
        .map(|count| (count.name.as_str(), count.scrolls, count.bytes))
        .collect();
    assert_eq!(counts, [("1.1.1", 1, 23), ("2.1.1", 1, 23), ("notes/", 1, 16)]);
    assert!(!reply.more);
    let one = CountScrolls { limit: 1, ..request };
    let reply = replica.reader().counts("a-b", &one).unwrap();
    assert!(reply.more && reply.counts.len() == 1);
    let rest = CountScrolls { after: reply.next_after, limit: 0, ..one };
    assert_eq!(replica.reader().counts("a-b", &rest).unwrap().counts.len(), 2);
    let phexts = replica.reader().phexts("a-b").unwrap().phexts;
    // Each phext was written by three operations of one command.
    let revisions: Vec<_> = phexts.iter().map(|phext| phext.revision).collect();
    assert_eq!(revisions, [9, 3, 12, 6]);
    assert!(phexts.iter().all(|phext| phext.modified_ms == 1));
}
