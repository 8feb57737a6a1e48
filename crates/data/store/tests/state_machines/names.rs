//! Long addresses and phext names count towards the quota.

use ranch_proto::Command;
use ranch_proto::schema::{Op, OpStatus};
use ranch_store::{ExportPiece, ShardExport, VERSION_COST};

use crate::changes::within;
use crate::support::*;

/// Bytes of [`long`] and [`PHEXT`].
const NAMES: u64 = 205 + PHEXT.len() as u64;

fn long(n: u8) -> String {
    format!("{}/n{n:03}", "a".repeat(200))
}

fn used(replica: &Replica) -> u64 {
    let bytes = replica.usage().storage_bytes;
    assert_eq!(replica.reader().bytes(), bytes);
    bytes
}

fn status(replica: &mut Replica, command: Command) -> OpStatus {
    replica.run(1, command).results[0].status()
}

#[test]
fn the_quota_counts_long_names_exactly() {
    let mut replica = Replica::new();
    let op = || vec![write(&long(1), "x")];
    assert_eq!(status(&mut replica, within(NAMES, op())), OpStatus::OpQuotaExceeded);
    let two = vec![write(&long(1), "x"), write(&long(2), "x")];
    replica.run(1, within(2 * NAMES + 1, two));
    assert_eq!(used(&replica), 0);
    assert_eq!(status(&mut replica, within(NAMES + 1, op())), OpStatus::OpOk);
    replica.op(Op { phext: "p".repeat(100), ..write("a/b", "xy") });
    replica.reopen();
    assert_eq!(used(&replica), NAMES + 1 + 103 + 2);
    replica.op(write(&long(1), "y"));
    assert_eq!(replica.reader().history_bytes(), VERSION_COST + NAMES - 64 + 1);
    replica.op(delete(&long(1)));
    assert_eq!(used(&replica), 103 + 2);
}

#[test]
fn names_of_older_scrolls_count_from_their_next_change() {
    let mut replica = Replica::new();
    let ops = (0..3).map(|n| write(&long(n), "old")).collect();
    replica.apply(&[entry_without_text_rows(1, vec![command(ops)])]);
    replica.op(delete(&long(0)));
    assert_eq!(used(&replica), 2 * (64 + 3));
    // A tenant at its quota can still shrink a scroll.
    assert_eq!(status(&mut replica, within(134, vec![write(&long(1), "n")])), OpStatus::OpOk);
    assert_eq!(used(&replica), 64 + 3 + NAMES + 1);
    replica.run(2, command(vec![delete(&long(1)), delete(&long(2))]));
    assert_eq!(used(&replica), 0);
}

#[test]
fn the_totals_of_a_backup_do_not_include_names() {
    let mut replica = Replica::new();
    replica.op(write(&long(1), "x"));
    let totals = block_on(async {
        let mut export = ShardExport::open(replica.store(), GROUP).await.unwrap();
        loop {
            if let ExportPiece::Tenant(tenant) = export.next().await.unwrap() {
                return tenant.totals.unwrap();
            }
        }
    });
    let usage = replica.usage();
    assert_eq!([totals.storage_bytes, usage.storage_bytes - usage.name_bytes], [65, 65]);
}
