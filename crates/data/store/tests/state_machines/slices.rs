//! R14: a page ends after a slice of work, and the pages together have the same result.

use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::read_reply::Kind as Reply;
use ranch_proto::schema::read_request::Kind as Ask;
use ranch_proto::schema::{
    CountScrolls, ListChanges, ListDifferences, ListPhexts, Op, PhextCursor, ScanScrolls,
};

use crate::support::*;

/// The number of results and of pages of a read, for a scope with these patterns.
fn read_all(replica: &Replica, scope: &[&str], mut ask: Ask) -> (u64, usize) {
    let scope: Vec<_> = scope.iter().map(|it| Pattern::parse(it).unwrap().to_wire()).collect();
    let scope: Vec<_> = scope.iter().map(String::as_str).collect();
    let mut results = 0;
    for pages in 1..1_000 {
        let reply = replica.answer_within(&scope, ask.clone());
        let (found, more) = match (&mut ask, reply) {
            (Ask::Scan(next), Reply::Scan(page)) => {
                next.after = page.next_after;
                (page.scrolls.len() as u64, page.more)
            }
            (Ask::Counts(next), Reply::Counts(page)) => {
                next.after = page.next_after;
                (page.counts.iter().map(|count| count.scrolls).sum::<u64>(), page.more)
            }
            (Ask::Differences(next), Reply::Differences(page)) => {
                next.after = page.next;
                (page.differences.len() as u64, !next.after.is_empty())
            }
            (Ask::Changes(next), Reply::Changes(page)) => {
                next.after = page.complete_to;
                (page.changes.len() as u64, page.complete_to < page.as_of)
            }
            (Ask::Phexts(next), Reply::Phexts(page)) => {
                next.resume = page.paused_at;
                (page.phexts.len() as u64, next.resume.is_some())
            }
            other => panic!("{other:?}"),
        };
        results += found;
        if !more {
            return (results, pages);
        }
    }
    panic!("the pages do not advance: {ask:?}");
}

/// A phext outside the scope `**/*.md`, and one in which a scroll of the scope follows 100 others.
fn tenant(folder: &str) -> Replica {
    let mut replica = Replica::new();
    replica.op(Op { phext: "hidden".to_owned(), ..write("secret", "x") });
    let others = (0..100).map(|number| write(&format!("{folder}/n{number}.txt"), "x"));
    replica.run(2_000, command(others.chain([write(&format!("{folder}/z.md"), "x")]).collect()));
    replica
}

fn reads() -> [Ask; 8] {
    let scan = ScanScrolls { phext: PHEXT.into(), ..ScanScrolls::default() };
    let resume = Some(PhextCursor::default());
    let phexts = ListPhexts { limit: 10, resume, ..ListPhexts::default() };
    [
        Ask::Scan(ScanScrolls { texts: true, ..scan.clone() }),
        Ask::Scan(ScanScrolls { at: Some(102), ..scan.clone() }),
        Ask::Scan(scan),
        Ask::Counts(CountScrolls { phext: PHEXT.into(), ..CountScrolls::default() }),
        Ask::Differences(ListDifferences { at: 1, until: 102, ..ListDifferences::default() }),
        Ask::Changes(ListChanges::default()),
        Ask::Phexts(ListPhexts { with_deleted: true, ..phexts.clone() }),
        Ask::Phexts(phexts),
    ]
}

#[test]
fn each_page_advances_with_the_smallest_slice() {
    let replica = tenant("notes");
    for ask in reads() {
        lower_on_this_thread(&[(Limit::ReadSlice, 1)]);
        let (results, pages) = read_all(&replica, &["**/*.md"], ask.clone());
        assert!(results == 1 && pages > 100, "{results} on {pages} pages: {ask:?}");
        lower_on_this_thread(&[]);
        assert_eq!(read_all(&replica, &["**/*.md"], ask), (1, 1));
    }
}

#[test]
fn costly_matches_end_a_page_of_few_rows() {
    let replica = tenant(&["a-folder-with-a-long-name-and-many-letters-in-it"; 16].join("/"));
    for ask in reads() {
        let (results, pages) = read_all(&replica, &["**/*.md"; 64], ask.clone());
        assert!(results == 1 && pages > 1, "{results} on {pages} pages: {ask:?}");
        assert_eq!(read_all(&replica, &["**/*.md"], ask), (1, 1));
    }
}
