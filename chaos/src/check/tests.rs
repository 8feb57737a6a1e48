//! Tests of the checker: correct histories pass, and for every way to break a promise there is a
//! history that must fail. The simulation supplies correct histories of whole runs.

mod builder;
mod speed;

use super::*;
use builder::{HistoryBuilder, append, swap, write};

#[test]
fn a_correct_history_passes_and_is_summarized() {
    let builder = HistoryBuilder::default()
        .absent(0)
        .append(10, "a", 3)
        .append(20, "b", 4)
        .read(30, 4, &["a", "b"])
        .write(40, "c", 7)
        .append(50, "d", 9)
        .delete(60, 10)
        .absent(70)
        .append(80, "e", 12)
        .add(90, append("f"), Outcome::Refused { status: 503 })
        .read(100, 12, &["e"]);
    let summary = Summary { acked: 6, reads: 4, refused: 1, scrolls: 1, ..Summary::default() };
    assert_eq!(builder.passes(), summary);
}

#[test]
fn reported_unknown_outcome_is_settled_by_the_next_operation() {
    let unknown = |action, status| {
        HistoryBuilder::default().write(0, "a", 1).add(10, action, Outcome::Unknown { status })
    };
    let reported = |action| unknown(action, Some(503));
    reported(write("b")).read(20, 1, &["a"]).passes();
    reported(write("b")).read(12, 1, &["a"]).read(30, 2, &["b"]).passes();
    reported(append("b")).append(20, "c", 3).read(30, 3, &["a", "b", "c"]).passes();
    reported(write("b")).read(20, 1, &["a"]).stale(Some(1)).read(30, 2, &["b"]).passes();
    unknown(write("b"), None).read(20, 1, &["a"]).read(30, 2, &["b"]).passes();
    for late in [
        reported(write("b")).read(20, 1, &["a"]).read(30, 2, &["b"]),
        reported(write("b")).write(20, "c", 2).read(30, 3, &["b"]),
        reported(append("b")).read(20, 1, &["a"]).append(30, "c", 3).read(40, 3, &["a", "b", "c"]),
    ] {
        late.fails_with("was applied after revision");
    }
}

#[test]
fn operations_side_by_side_may_go_either_way() {
    let start = || HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2).until(50);
    start().read(20, 1, &["a"]).until(30).read(60, 2, &["a", "b"]).passes();
    start().read(20, 2, &["a", "b"]).until(30).read(60, 2, &["a", "b"]).passes();
    let removal = || HistoryBuilder::default().append(0, "a", 1).delete(10, 2).until(50);
    removal().read(20, 1, &["a"]).absent(60).passes();
    removal().absent(20).absent(60).passes();
}

#[test]
fn writes_of_unknown_outcome_may_show_or_not() {
    let start = || HistoryBuilder::default().append(0, "a", 1).unknown(10, append("u"));
    start().read(20, 1, &["a"]).passes();
    start().read(20, 2, &["a", "u"]).append(30, "b", 3).read(40, 3, &["a", "u", "b"]).passes();
    // A write of unknown outcome may even take effect much later.
    start().append(20, "b", 2).read(30, 2, &["a", "b"]).read(40, 3, &["a", "b", "u"]).passes();

    let start = || HistoryBuilder::default().append(0, "a", 1).unknown(10, write("u"));
    start().read(20, 2, &["u"]).passes();
    start().append(20, "b", 3).read(30, 3, &["u", "b"]).passes();
    start().append(20, "b", 3).read(30, 3, &["a", "b"]).passes();

    let start = || HistoryBuilder::default().append(0, "a", 1).unknown(10, Action::Delete);
    start().absent(20).passes();
    start().append(20, "b", 3).read(30, 3, &["b"]).passes();
}

#[test]
fn a_lost_write_is_detected() {
    let start =
        || HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2).append(20, "c", 3);
    start().read(30, 3, &["a", "c"]).fails_with("lacks the acknowledged");
    start().read(30, 3, &["c"]).fails_with("lacks the acknowledged");
    start().read(30, 2, &["a", "b"]).fails_with("a read of t.s showed revision");
    start().absent(30).fails_with("nothing removed it since 3");
    start().read(30, 3, &[]).fails_with("showed an empty text");
    start().fails_with("was not read at the end");
    // An append of unknown outcome removes nothing.
    let unknown = start().unknown(25, append("u"));
    unknown.read(30, 4, &["b", "c", "u"]).fails_with("lacks the acknowledged");
}

#[test]
fn a_write_applied_twice_is_detected() {
    let start = || HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2);
    start().read(20, 2, &["a", "b", "b"]).fails_with("shows b twice");
    // Applied again under a new revision.
    start().read(20, 3, &["a", "b"]).fails_with("ends with b of revision");
    let refused = start().add(15, append("r"), Outcome::Refused { status: 503 });
    refused.read(20, 3, &["a", "b", "r"]).fails_with("which had been refused");
}

#[test]
fn shared_revisions_are_detected() {
    let builder =
        HistoryBuilder::default().append(0, "a", 1).append(3, "b", 1).read(20, 1, &["a", "b"]);
    builder.fails_with("revision 1 of tenant t was given to");
    // The same holds if one of the revisions is known only from a read.
    let builder = HistoryBuilder::default().append(0, "a", 5).unknown(10, append("u"));
    builder.read(20, 5, &["a", "u"]).fails_with("was given to");
    let builder = HistoryBuilder::default().append(0, "a", 5).append(3, "a", 6).read(20, 6, &["a"]);
    builder.fails_with("used token a twice");
}

#[test]
fn revisions_against_real_time_are_detected() {
    let builder =
        HistoryBuilder::default().append(0, "a", 2).append(10, "b", 1).read(20, 2, &["b", "a"]);
    builder.fails_with("got revision 1, but 2 had been answered");
    // A write sent after a read that showed a higher revision.
    let builder = HistoryBuilder::default().append(0, "a", 5).until(100).read(10, 5, &["a"]);
    let builder = builder.append(20, "b", 4).read(110, 5, &["b", "a"]);
    builder.fails_with("got revision 4, but 5 had been answered");
}

#[test]
fn stale_reads_are_detected() {
    let start = || HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2).until(100);
    // The write is not acknowledged yet, but a read has shown it.
    let builder = start().read(20, 2, &["a", "b"]).read(30, 1, &["a"]).read(110, 2, &["a", "b"]);
    builder.fails_with("showed revision 1, but 2 had been answered");
    // A read shows a delete, and the next read ignores it.
    let builder = HistoryBuilder::default().append(0, "a", 1).delete(10, 2).until(100);
    let builder = builder.absent(20).read(30, 1, &["a"]).absent(110);
    builder.fails_with("showed revision 1, but 2 had been answered");
    // The scroll is absent although its only delete came before the last write.
    let builder = HistoryBuilder::default().append(0, "a", 1).delete(10, 2).append(20, "b", 3);
    builder.absent(30).fails_with("nothing removed it since 3");
}

#[test]
fn a_removal_asked_for_later_explains_no_absence() {
    let builder = HistoryBuilder::default().append(0, "a", 1).absent(10).delete(20, 2).absent(30);
    builder.fails_with("nothing removed it since 1");
}

#[test]
fn unknown_texts_and_texts_of_other_scrolls_are_found() {
    let start = || HistoryBuilder::default().append(0, "a", 1);
    start().read(10, 2, &["a", "zzz"]).fails_with("which nobody wrote");
    let other = HistoryBuilder::default().append(0, "x", 1).elsewhere().append(0, "a", 1);
    other.read(10, 1, &["x", "a"]).fails_with("which was written to");
    let early = start().read(10, 2, &["a", "b"]).append(20, "b", 2).read(30, 2, &["a", "b"]);
    early.fails_with("before it was sent");
}

#[test]
fn reappearing_and_reordered_writes_are_detected() {
    let replaced = HistoryBuilder::default().append(0, "a", 1).write(10, "b", 2).append(20, "c", 3);
    replaced.read(30, 3, &["a", "b", "c"]).fails_with("which was gone by then");
    let removed = HistoryBuilder::default().append(0, "a", 1).delete(10, 2).append(20, "c", 3);
    removed.read(30, 3, &["a", "c"]).fails_with("which was gone by then");

    let three = HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2).append(20, "c", 3);
    three.read(30, 3, &["b", "a", "c"]).fails_with("out of order");
    // A write of unknown outcome that changes its position between two reads.
    let two =
        HistoryBuilder::default().append(0, "a", 1).unknown(5, append("u")).append(10, "b", 3);
    let wandering = two.read(20, 3, &["a", "u", "b"]).read(30, 3, &["u", "a", "b"]);
    wandering.fails_with("out of order");
    // A write that should have replaced the scroll, but left an earlier line.
    let builder =
        HistoryBuilder::default().append(0, "a", 1).unknown(5, write("u")).append(10, "b", 3);
    builder.read(20, 3, &["a", "u", "b"]).fails_with("out of order");
}

#[test]
fn a_history_must_end_with_reads() {
    let early = HistoryBuilder::default().append(0, "a", 1).read(2, 1, &["a"]);
    early.fails_with("was not read at the end");
    // If everything was refused, no final read is necessary.
    HistoryBuilder::default().add(0, append("a"), Outcome::Refused { status: 503 }).passes();
}

#[test]
fn an_unknown_write_once_shown_stays() {
    let start = || HistoryBuilder::default().append(0, "a", 1).unknown(10, append("u"));
    let shown = || start().read(20, 2, &["a", "u"]).append(30, "b", 3);
    shown().read(40, 3, &["a", "u", "b"]).passes();
    shown().read(40, 3, &["a", "b"]).fails_with("lacks the acknowledged");
}

#[test]
fn conditional_writes_are_held_to_their_condition() {
    let start = || HistoryBuilder::default().swap(0, "a", 0, 1).append(10, "b", 2);
    start().swap(20, "c", 2, 3).read(30, 3, &["c"]).passes();
    start().refused(20, swap("c", 1), 412).read(30, 2, &["a", "b"]).passes();
    start().delete(20, 3).swap(30, "c", 0, 4).read(40, 4, &["c"]).passes();
    // The write that made the condition fail may have been concurrent.
    let beside = start().append(20, "c", 3).refused(22, swap("d", 2), 412);
    beside.read(40, 3, &["a", "b", "c"]).passes();
    let unknown = || start().unknown(20, append("u")).refused(30, swap("d", 2), 412);
    unknown().read(40, 3, &["a", "b", "u"]).passes();
    unknown().read(40, 2, &["a", "b"]).passes();

    let wrong = start().swap(20, "c", 1, 3).read(30, 3, &["c"]);
    wrong.fails_with("when the scroll was at revision 2");
    let present = start().swap(20, "c", 0, 3).read(30, 3, &["c"]);
    present.fails_with("when the scroll was at revision 2");
    let refused = start().refused(20, swap("c", 2), 412).read(30, 2, &["a", "b"]);
    refused.fails_with("had that revision all the time");
    let absent = HistoryBuilder::default().append(0, "a", 1).delete(10, 2);
    let absent = absent.refused(20, swap("c", 0), 412).absent(30);
    absent.fails_with("had that revision all the time");
}

#[test]
fn repetitions_must_get_the_first_answer() {
    let again = |revision| {
        let builder = HistoryBuilder::default().append(0, "a", 1);
        builder.add(10, Action::Again("a".into()), Outcome::Acked { revision })
    };
    again(1).read(20, 1, &["a"]).passes();
    again(2).read(20, 1, &["a"]).fails_with("its repetition was answered 2");
    // The repetition reveals the outcome of the first request.
    let lost = HistoryBuilder::default().append(0, "a", 1).unknown(10, append("u"));
    let lost = lost.add(20, Action::Again("u".into()), Outcome::Acked { revision: 2 });
    lost.append(30, "b", 3).read(40, 3, &["a", "b"]).fails_with("lacks the acknowledged");
}

#[test]
fn stale_reads_show_an_earlier_state_and_are_marked() {
    let start = || HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2);
    let end = |builder: HistoryBuilder| builder.read(90, 2, &["a", "b"]);
    end(start().read(20, 1, &["a"]).stale(Some(7))).passes();
    end(start().absent(20).stale(Some(0))).passes();
    end(start().read(20, 1, &["a"]).stale(None)).fails_with("is not marked as stale");
    let never = start().append(15, "c", 3).delete(20, 4).append(30, "d", 5);
    let never = never.read(40, 5, &["b", "d"]).stale(Some(7)).read(90, 5, &["d"]);
    never.fails_with("which was gone by then");
    let hole = start().append(15, "c", 3).read(40, 3, &["a", "c"]).stale(Some(7));
    hole.read(90, 3, &["a", "b", "c"]).fails_with("lacks the acknowledged");
    // A revision that a stale read showed is known afterwards.
    let builder = start().until(200).read(20, 2, &["a", "b"]).stale(Some(9)).read(30, 1, &["a"]);
    builder.read(210, 2, &["a", "b"]).fails_with("a read of t.s showed revision");
}

#[test]
fn reads_without_revisions_are_placed_by_their_last_line() {
    let start = || HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2);
    let end = |builder: HistoryBuilder| builder.read(90, 2, &["a", "b"]);
    end(start().read(20, 0, &["a", "b"]).glance()).passes();
    end(start().read(20, 0, &["a"]).glance()).fails_with("a read of t.s showed revision");
    end(start().read(20, 0, &["b"]).glance()).fails_with("lacks the acknowledged");
    end(start().read(20, 0, &[]).glance()).fails_with("nothing removed it since");
}

#[test]
fn historical_reads_show_the_last_state_up_to_their_revision() {
    let start = || HistoryBuilder::default().append(0, "a", 2).append(10, "b", 4).delete(20, 6);
    let end = |builder: HistoryBuilder| builder.absent(90);
    end(start().read(30, 4, &["a", "b"]).past(5)).passes();
    end(start().read(30, 2, &["a"]).past(3)).passes();
    end(start().absent(30).past(1).absent(40).past(6)).passes();

    end(start().read(30, 4, &["a", "b"]).past(3)).fails_with("at revision 3 showed revision 4");
    let old = end(start().read(30, 2, &["a"]).past(4));
    old.fails_with("showed revision 2, not 4");
    end(start().absent(30).past(4)).fails_with("showed revision 0, not 4");
    let deleted = end(start().read(30, 4, &["a", "b"]).past(6));
    deleted.fails_with("showed revision 4, not 6");
    // The text of another revision.
    end(start().read(30, 2, &["a", "b"]).past(3)).fails_with("ends with b of revision");
    end(start().read(30, 4, &["b"]).past(5)).fails_with("lacks the acknowledged");
    // A write of unknown outcome may have deleted the scroll.
    let unknown = HistoryBuilder::default().append(0, "a", 2).unknown(10, Action::Delete);
    unknown.absent(30).past(4).absent(90).passes();
}

#[test]
fn watchers_receive_every_last_change_in_order() {
    let start = || {
        HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2).append(20, "c", 3).of("z")
    };
    let end = |builder: HistoryBuilder| {
        builder.read(80, 2, &["a", "b"]).read(80, 3, &["c"]).of("z").complete(90, 3)
    };
    end(start().change(5, 1, false).change(15, 2, false).change(25, 3, false).of("z")).passes();
    // The first change had been replaced when the watcher began.
    end(start().change(30, 2, false).change(30, 3, false).of("z")).passes();

    let never = end(start().change(30, 2, false));
    never.fails_with("did not receive the append of c to t.z, revision 3");
    // It was replaced only after the watcher had passed it.
    let late = start().change(24, 3, false).of("z").append(40, "d", 4).change(45, 4, false);
    let late = late.read(80, 4, &["a", "b", "d"]).read(80, 3, &["c"]).of("z").complete(90, 4);
    late.fails_with("did not receive the append of b to t.s, revision 2");
    let back = start().change(30, 3, false).of("z").change(31, 2, false);
    end(back).fails_with("received revision 2 after 3");
    let twice = start().change(30, 2, false).change(30, 3, false).of("z").change(31, 3, false);
    end(twice.of("z")).fails_with("received revision 3 after 3");
    let early = start().change(30, 2, false).read(80, 2, &["a", "b"]).read(80, 3, &["c"]).of("z");
    early.complete(90, 2).fails_with("no further than revision 2");

    let good = || start().change(5, 1, false).change(15, 2, false);
    end(good().change(25, 3, false)).fails_with("a watcher received revision 3");
    let deletion = end(good().change(25, 3, true).of("z"));
    deletion.fails_with("a watcher received revision 3");
    let invented = good().change(25, 3, false).of("z").change(30, 4, false);
    end(invented).fails_with("a watcher received revision 4");
    // The text of a change is checked like that of a read.
    let seen = |tokens: &[&str]| Outcome::Seen {
        revision: Some(2),
        tokens: tokens.iter().map(|&token| token.to_owned()).collect(),
        applied: None,
    };
    let with_text = |tokens| {
        let builder = start().change(5, 1, false).watch(15, Action::Event, seen(tokens));
        end(builder.change(25, 3, false).of("z"))
    };
    with_text(&["a", "b"]).passes();
    with_text(&["b"]).fails_with("lacks the acknowledged");
}

#[test]
fn watchers_learn_of_deletions() {
    let start = || HistoryBuilder::default().append(0, "a", 1).change(5, 1, false).delete(10, 2);
    start().change(15, 2, true).absent(80).complete(90, 2).passes();
    let untold = start().absent(80).complete(90, 2);
    untold.fails_with("did not receive client 1's removal of t.s, revision 2");
    // A watcher that never had the scroll need not know that it is gone.
    HistoryBuilder::default().append(0, "a", 1).delete(10, 2).absent(80).complete(90, 2).passes();

    // The outcome of the deletion is unknown, but the scroll is gone.
    let start = || {
        let builder = HistoryBuilder::default().append(0, "a", 1).change(5, 1, false);
        builder.unknown(10, Action::Delete)
    };
    start().change(15, 2, true).absent(80).complete(90, 2).passes();
    let untold = start().absent(80).complete(90, 2);
    untold.fails_with("was deleted after 1");
    start().read(80, 1, &["a"]).complete(90, 1).passes();
}

#[test]
fn a_write_of_unknown_outcome_excuses_a_watcher_only_if_it_took_effect() {
    let start = || HistoryBuilder::default().append(0, "a", 1).unknown(5, append("u"));
    // `a` was passed at 20, and only `u` can have replaced it until then.
    let passed = || start().complete(15, 2).append(30, "b", 3).change(40, 3, false);
    let end =
        |builder: HistoryBuilder, tokens: &[&str]| builder.read(80, 3, tokens).complete(90, 3);
    end(passed(), &["a", "u", "b"]).passes();
    end(passed(), &["a", "b"]).fails_with("did not receive the append of a to t.s, revision 1");
}

#[test]
fn a_refused_watch_is_a_violation() {
    let builder = HistoryBuilder::default().append(0, "a", 1).read(20, 1, &["a"]);
    let refused = builder.watch(30, Action::Watch, Outcome::Refused { status: 503 });
    refused.fails_with("no further than revision 0");
}

#[test]
fn searches_find_what_was_written_and_nothing_of_others() {
    let start = || HistoryBuilder::default().append(0, "1-1", 1).append(0, "2-1", 1).elsewhere();
    let end =
        |builder: HistoryBuilder| builder.read(90, 1, &["1-1"]).read(90, 1, &["2-1"]).elsewhere();
    end(start().search(10, "1-1", &[("s", "1-1")]).search(20, "2-1", &[])).passes();
    let foreign = end(start().search(10, "2-1", &[("s", "2-1")]));
    foreign.fails_with("found 2-1, which was written to");
    end(start().search(10, "1-1", &[])).fails_with("did not find it");
    // It may have been overwritten before the search.
    let replaced = HistoryBuilder::default().append(0, "1-1", 1).write(10, "1-2", 2).until(30);
    replaced.search(20, "1-1", &[]).read(90, 2, &["1-2"]).passes();
}

#[test]
fn atomic_batches_apply_completely_and_at_once() {
    let pair = |first, second| {
        let builder = HistoryBuilder::default().append(0, "x", 1).of("x").append(0, "y", 2).of("y");
        builder.add(10, append("a"), first).part(1, "x").add(10, append("b"), second).part(1, "y")
    };
    let acked = |revision| Outcome::Acked { revision };
    let both = || pair(acked(3), acked(4));
    let end = |builder: HistoryBuilder, x: &[&str], y: &[&str]| {
        let (rx, ry) = (x.len() as u64 * 2 - 1, y.len() as u64 * 2);
        builder.read(90, rx, x).of("x").read(90, ry, y).of("y")
    };
    end(both(), &["x", "a"], &["y", "b"]).passes();

    let half = pair(acked(3), Outcome::Refused { status: 412 });
    end(half, &["x", "a"], &["y"]).fails_with("of batch 1,");
    let between = || {
        let builder =
            pair(acked(3), acked(6)).append(12, "z", 5).of("z").read(90, 5, &["z"]).of("z");
        builder.read(90, 3, &["x", "a"]).of("x").read(90, 6, &["y", "b"]).of("y")
    };
    between().in_jobs().passes();
    between().fails_with("revision 5 came between");
    let within = pair(acked(3), acked(6)).append(12, "z", 5).of("x");
    let within = within.read(90, 5, &["x", "a", "z"]).of("x").read(90, 6, &["y", "b"]).of("y");
    within.in_jobs().fails_with("revision 5 came between");
    // A batch that runs as a job has not happened at a revision between its own.
    let before = |at| {
        let builder = pair(acked(3), acked(6)).read(30, 1, &["x"]).past(at).of("x");
        builder.read(90, 3, &["x", "a"]).of("x").read(90, 6, &["y", "b"]).of("y")
    };
    before(5).in_jobs().passes();
    before(5).in_jobs().not_atomic().passes();
    for history in [before(5), before(3).in_jobs(), before(6).in_jobs()] {
        history.fails_with("showed revision 1, not 3");
    }
    for history in [before(5), before(3).in_jobs(), before(6).in_jobs()] {
        history.not_atomic().fails_with("showed revision 1, not 3");
    }
    // A read shows one part of a batch of unknown outcome, so the other part must be there, too.
    let unknown = || pair(Outcome::Unknown { status: None }, Outcome::Unknown { status: None });
    end(unknown(), &["x"], &["y"]).passes();
    end(unknown(), &["x", "a"], &["y", "b"]).passes();
    let half = unknown().read(20, 3, &["x", "a"]).of("x").append(30, "c", 5).of("y");
    let half = half.read(90, 3, &["x", "a"]).of("x").read(90, 5, &["y", "c"]).of("y");
    half.fails_with("lacks the acknowledged");

    let torn = |x: &[&str], y: &[&str]| {
        let (rx, ry) = (x.len() as u64 * 2 - 1, y.len() as u64 * 2);
        // Sent before the batch was answered, so either state may be shown, but not half of the
        // batch.
        let builder = both().read(5, rx, x).until(40).part(2, "x");
        end(builder.read(5, ry, y).until(40).part(2, "y"), &["x", "a"], &["y", "b"])
    };
    torn(&["x"], &["y"]).passes();
    torn(&["x", "a"], &["y", "b"]).passes();
    torn(&["x", "a"], &["y"]).fails_with("batch 2 shows");
    torn(&["x"], &["y", "b"]).fails_with("batch 2 shows");
}

#[test]
fn quotas_hold_and_refuse_nothing_that_fits() {
    // A token of one letter has a line of two bytes: the first one costs 66 bytes, each further one
    // 2.
    let start = || HistoryBuilder::default().append(0, "a", 1).append(10, "b", 2);
    let end = |builder: HistoryBuilder| builder.read(80, 2, &["a", "b"]).measured(90, 68, 70);
    end(start()).passes();
    let full = start().append(15, "c", 3).refused(20, append("d"), 507);
    full.read(80, 3, &["a", "b", "c"]).measured(90, 70, 70).passes();

    let over = start().append(15, "c", 3).append(16, "d", 4).read(80, 4, &["a", "b", "c", "d"]);
    let found = over.measured(90, 72, 70).fails();
    let twice = |found: &Violation| found.message.contains("stored 72 bytes");
    assert_eq!(
        found.iter().filter(|found| twice(found)).count(),
        2,
        "reported and counted: {found:?}"
    );
    // It is a violation even if the quota was exceeded only temporarily.
    let over = start().append(15, "c", 3).append(16, "d", 4).delete(20, 5).absent(80);
    over.measured(90, 0, 70).fails_with("stored 72 bytes");

    let freed = start().delete(20, 3).refused(30, append("c"), 507).absent(80);
    freed.measured(90, 0, 140).fails_with("had at most 0 bytes");
    // The refusal may have come before the concurrent delete.
    let beside = start().delete(20, 3).until(40).refused(30, append("c"), 507).absent(80);
    beside.measured(90, 0, 70).passes();
    let drift = start().read(80, 2, &["a", "b"]).measured(90, 70, 70);
    drift.fails_with("stores 70 bytes, but its scrolls add up to 68");
}

#[test]
fn malformed_requests_must_be_refused() {
    let with = |outcome| {
        let builder = HistoryBuilder::default().append(0, "a", 1);
        builder.add(10, Action::Malformed("m".into()), outcome)
    };
    with(Outcome::Refused { status: 400 }).read(20, 1, &["a"]).passes();
    with(Outcome::Unknown { status: None }).read(20, 1, &["a"]).passes();
    let accepted = with(Outcome::Acked { revision: 2 }).read(20, 1, &["a"]);
    accepted.fails_with("was not refused");
    let stored = with(Outcome::Refused { status: 400 }).read(20, 2, &["a", "m"]);
    stored.fails_with("which had been refused");
}
