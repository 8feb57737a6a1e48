//! Paths of the backup endpoints, and names of exports.

use super::*;

#[test]
fn finds_endpoints_by_path() {
    for (path, expected) in [
        ("records", Some(Endpoint::Records)),
        ("result", Some(Endpoint::Result)),
        ("copies", Some(Endpoint::Open)),
        ("copies/1-2-a", Some(Endpoint::Close("1-2-a"))),
        ("copies/1-2-a/tenants", Some(Endpoint::Tenants("1-2-a"))),
        ("copies/1-2-a/bases", Some(Endpoint::Base("1-2-a"))),
        ("copies/1-2-a/7", Some(Endpoint::Piece("1-2-a", "7"))),
        ("copies/1-2-a/7/bytes", Some(Endpoint::Bytes("1-2-a", "7"))),
        ("copies/1-2-a/7/x", None),
        ("copies//7", None),
        ("", None),
    ] {
        assert_eq!(Endpoint::find(path), expected, "{path}");
    }
}

#[test]
fn export_names_round_trip() {
    let place = ExportName { shard: GroupId(3), node: NodeId(2), copy: 0xbeef };
    assert_eq!(place.name(), "3-2-beef");
    assert_eq!(ExportName::parse("3-2-beef").unwrap().copy, 0xbeef);
    for bad in ["", "3-2", "3-2-0", "3-2-x", "3-2-1-1", "-2-1"] {
        assert!(ExportName::parse(bad).is_none(), "{bad}");
    }
}
