//! Export names.

use super::*;

#[test]
fn export_names_round_trip() {
    let place = ExportName { shard: GroupId(3), node: NodeId(2), copy: 0xbeef };
    assert_eq!(place.name(), "3-2-beef");
    assert_eq!(ExportName::parse("3-2-beef").unwrap().copy, 0xbeef);
    for bad in ["", "3-2", "3-2-0", "3-2-x", "3-2-1-1", "-2-1"] {
        assert!(ExportName::parse(bad).is_none(), "{bad}");
    }
}
