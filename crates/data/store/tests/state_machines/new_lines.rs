//! An append that begins a new line.

use ranch_proto::schema::{Op, OpStatus};
use ranch_proto::versions::Feature;

use crate::support::*;

fn line(text: &str) -> Op {
    Op { new_line: true, ..append("note", text) }
}

#[test]
fn the_line_break_follows_the_text_however_it_is_stored_and_batched() {
    let (mut together, mut apart) = (Replica::new(), Replica::new());
    for filler in [0, 4_090, 5_000, 40_000, 2 << 20].map(|bytes| "x".repeat(bytes)) {
        for (end, expected) in [
            ("a", "a\n1\n2\n3"),
            ("a\n", "a\n1\n2\n3"),
            ("a\r\nb", "a\r\nb\r\n1\r\n2\n3"),
            ("a\r\nb\r\n", "a\r\nb\r\n1\r\n2\n3"),
        ] {
            let first = command(vec![write("note", &format!("{filler}{end}"))]);
            let mut commands = if filler.len() < 1 << 20 { vec![first] } else { in_parts(&first) };
            commands.extend(["1", "2\n", "", "3"].map(|text| command(vec![line(text)])));
            let entries: Vec<_> = commands.into_iter().map(|it| entry(1, vec![it])).collect();
            together.apply(&entries);
            for entry in entries.chunks(1) {
                apart.apply(entry);
            }
            let text = together.text("note").unwrap();
            assert_eq!(text.strip_prefix(&filler), Some(expected), "{} bytes", filler.len());
        }
    }
    assert_eq!(together.rows(), apart.rows());
}

#[test]
fn the_line_break_counts_and_needs_its_cluster_version() {
    let mut replica = Replica::new();
    assert_eq!([replica.op(line("ab")).bytes, replica.op(line("c")).bytes], [2, 2]);
    let limited = command(vec![line("d")]).with_scroll_max(5);
    assert_eq!(replica.run(1, limited).results[0].status(), OpStatus::OpTooLarge);
    let early = replica.run_at(Feature::NewLines.since() - 1, 1, command(vec![line("d")]));
    assert_eq!(early.results[0].status(), OpStatus::OpPostponed);
    assert_eq!(replica.text("note").unwrap(), "ab\nc");
}
