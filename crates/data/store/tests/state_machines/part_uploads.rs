//! Uploads of parts: their commands, their limits, and their end.

use bytes::Bytes;
use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::{
    AddParts, ByteRange, GetUpload, ListParts, Op, OpStatus, Part, read_reply, read_request,
};
use ranch_proto::versions::Feature;
use ranch_store::is_postponed;
use ranch_store::keys::Kind as Row;

use crate::journal::rows_of;
use crate::parts_support::{Leader, MIB, adding, cut, file, noise};
use crate::support::*;

const HOUR: u64 = 3_600_000;

fn status(leader: &mut Leader, add: AddParts) -> OpStatus {
    leader.add(add).results[0].status()
}

fn without_bytes(parts: &[Part]) -> Vec<Part> {
    parts.iter().map(|part| Part { bytes: Bytes::new(), ..part.clone() }).collect()
}

#[test]
fn an_upload_takes_each_byte_once_and_can_be_read() {
    let (mut leader, text) = (Leader::new(), noise(1, 500_000));
    let parts = cut(&text);
    let (start, end) = (u64::from(parts[0].length), text.len() as u64);
    let rest = adding(1, text.len(), start, &parts[1..]);
    let first = leader.add(rest.clone());
    assert_eq!(first.results, [ok(0, end - start)]);
    assert_eq!(first.upload.as_ref().unwrap().received, [ByteRange { start, end }]);
    assert_eq!(leader.add(rest.clone()).results, [ok(0, 0)]);
    for (add, refusal) in [
        (adding(1, text.len(), 0, &parts[..2]), OpStatus::OpOverlap),
        (adding(1, text.len(), 0, &without_bytes(&parts[..1])), OpStatus::OpNotStaged),
        (AddParts { number: 99, ..rest.clone() }, OpStatus::OpNotStaged),
        (AddParts { length: end + 1, ..rest.clone() }, OpStatus::OpInvalid),
        (AddParts { offset: u64::MAX, ..rest.clone() }, OpStatus::OpInvalid),
        (AddParts { upload: "short".into(), ..rest }, OpStatus::OpInvalid),
        (
            adding(2, 9, 0, &[Part { length: 9, ..without_bytes(&parts)[1].clone() }]),
            OpStatus::OpInvalid,
        ),
    ] {
        assert_eq!(status(&mut leader, add), refusal);
    }
    for (start, expected) in [(start + 5, &text[start as usize + 5..]), (0, "")] {
        let get = GetUpload { upload: vec![1; 16].into(), range: Some(ByteRange { start, end }) };
        let read_reply::Kind::Upload(reply) = leader.read(read_request::Kind::Upload(get)) else {
            panic!("not an upload")
        };
        assert!(reply.bytes == expected && reply.upload.as_ref() == first.upload.as_deref());
    }
    let complete = leader.add(adding(1, text.len(), 0, &parts[..1])).upload.unwrap();
    assert_eq!(complete.received, [ByteRange { start: 0, end }]);
    assert_eq!(rows_of(&leader.replica, Row::PartUpload), 1);
    leader.assert_all_is_freed();
}

#[test]
fn only_a_successful_write_ends_its_upload() {
    for length in [0, 100, 5_000, 300_000] {
        let (mut leader, text) = (Leader::new(), noise(1, length));
        let op = leader.upload(1, file("video", &text));
        let refusal = leader.op(at_revision(7, op.clone())).status();
        assert_eq!(refusal, OpStatus::OpPreconditionFailed);
        let batch = leader.propose(&command(vec![op.clone(), write("note", "x")]));
        assert_eq!(batch.results[0].status(), OpStatus::OpInvalid);
        let commit = command(vec![op.clone()]);
        for _ in 0..2 {
            assert_eq!(leader.propose(&commit).results, [ok(1, length as u64)]);
        }
        assert_eq!(leader.op(op).status(), OpStatus::OpNotStaged);
        // On the follower, this read finds the parts only in its write batch.
        assert!(leader.op(Op { reads_files: true, ..read("video") }).text.unwrap() == text);
        leader.change(delete("video"));
        leader.assert_all_is_freed();
    }
}

#[test]
fn the_listed_parts_of_a_version_can_be_uploaded_without_their_bytes() {
    let (mut leader, text) = (Leader::new(), noise(1, 500_000));
    let revision = leader.change(write("book", &text));
    leader.change(write("book", "gone"));
    let list = |offset| {
        let list =
            ListParts { phext: PHEXT.into(), coordinate: key("book").into(), revision, offset };
        let read_reply::Kind::Parts(reply) = leader.read(read_request::Kind::Parts(list)) else {
            panic!("not parts")
        };
        (reply.offset, reply.parts)
    };
    let parts = without_bytes(&cut(&text));
    let second = u64::from(parts[0].length);
    assert_eq!(list(0), (0, parts.clone()));
    assert_eq!(list(second + 1), (second, parts[1..].to_vec()));
    assert_eq!(list(500_000), (500_000, Vec::new()));
    assert_eq!(status(&mut leader, adding(1, text.len(), 0, &parts)), OpStatus::OpOk);
    let of_other = add_parts(adding(1, text.len(), 0, &parts)).for_tenant("ann");
    assert_eq!(leader.propose(&of_other).results[0].status(), OpStatus::OpNotStaged);
    assert_eq!(rows_of(&leader.replica, Row::Part), parts.len() as u64);
    leader.assert_sound();
}

#[test]
fn resumable_uploads_count_against_the_quota_until_they_expire() {
    let mut leader = Leader::with_quota(10 * MIB);
    assert_eq!(status(&mut leader, adding(1, 6 * MIB, 0, &cut("start"))), OpStatus::OpOk);
    assert_eq!(leader.usage().upload_bytes, 6 * MIB as u64);
    let second = adding(2, 6 * MIB, 0, &[]);
    assert_eq!(status(&mut leader, second.clone()), OpStatus::OpQuotaExceeded);
    let replacing = AddParts { replaced_bytes: 3 * MIB as u64, ..adding(3, 6 * MIB, 0, &[]) };
    assert_eq!(status(&mut leader, replacing.clone()), OpStatus::OpOk);
    assert_eq!(status(&mut leader, AddParts { abandons: true, ..replacing }), OpStatus::OpOk);
    let short_lived = |id| AddParts { is_resumable: false, ..adding(id, 100 * MIB, 0, &[]) };
    assert_eq!(status(&mut leader, short_lived(4)), OpStatus::OpOk);
    assert_eq!(status(&mut leader, short_lived(5)), OpStatus::OpStagingFull);
    leader.clean_up(23 * HOUR);
    assert_eq!(rows_of(&leader.replica, Row::PartUpload), 1);
    leader.clean_up(2 * HOUR);
    assert_eq!(status(&mut leader, second), OpStatus::OpOk);
    leader.assert_all_is_freed();
}

/// The status of the first command of an upload, and whether waiting could change it.
fn begin(leader: &mut Leader, id: u8, mib: usize, target: u64) -> (OpStatus, bool) {
    let result = leader.add(AddParts { target, ..adding(id, mib * MIB, 0, &[]) }).results.remove(0);
    (result.status(), result.bytes > 0)
}

#[test]
fn only_idle_uploads_are_evicted_and_only_as_many_as_help() {
    let mut leader = Leader::with_quota(10 * MIB);
    for (id, mib) in [(2, 2), (1, 3), (3, 4)] {
        assert_eq!(status(&mut leader, adding(id, mib * MIB, 0, &cut("start"))), OpStatus::OpOk);
    }
    let waits = (OpStatus::OpQuotaExceeded, true);
    assert_eq!(begin(&mut leader, 4, 3, 0), waits, "an active upload was evicted");
    leader.now_ms += 6_000;
    leader.add(adding(3, 4 * MIB, 5, &cut("more")));
    assert_eq!(begin(&mut leader, 4, 11, 0), (OpStatus::OpQuotaExceeded, false));
    assert_eq!(begin(&mut leader, 4, 7, 0), waits);
    leader.version = Feature::UploadEviction.since() - 1;
    assert_eq!(begin(&mut leader, 4, 3, 0), (OpStatus::OpQuotaExceeded, false));
    leader.version = Feature::UploadEviction.since();
    assert_eq!(leader.usage().uploads, 3);
    assert_eq!(begin(&mut leader, 4, 3, 0).0, OpStatus::OpOk);
    assert_eq!(leader.usage().upload_bytes, 10 * MIB as u64, "the oldest has yielded");
    for _ in 0..2 {
        leader.change(append("note", "hay"));
        assert_eq!(leader.usage().uploads, 2, "the write displaces one idle upload");
    }
    leader.change(delete("note"));
    leader.assert_all_is_freed();
}

#[test]
fn uploads_of_one_file_share_their_reservation() {
    let mut leader = Leader::with_quota(10 * MIB);
    for id in 1..=3 {
        assert_eq!(begin(&mut leader, id, 6, 7).0, OpStatus::OpOk);
    }
    assert_eq!(begin(&mut leader, 4, 6, 8).0, OpStatus::OpQuotaExceeded);
    assert_eq!(leader.usage().upload_bytes, 18 * MIB as u64);
    leader.assert_all_is_freed();
}

#[test]
fn late_copies_neither_begin_an_upload_again_nor_abandon_a_later_one() {
    let mut leader = Leader::new();
    let index = leader.propose(&command(vec![write("note", "x")])).index;
    let once = |add| add_parts(add).sent_after(index);
    let begin = adding(1, 100, 0, &[]);
    let abandon = once(AddParts { abandons: true, ..begin.clone() });
    let (first, second) = (once(begin.clone()), once(begin));
    for (command, uploads) in [(&first, 1), (&abandon, 0), (&first, 0), (&second, 1), (&abandon, 1)]
    {
        assert_eq!(leader.propose(command).results, [ok(0, 0)]);
        assert_eq!(rows_of(&leader.replica, Row::PartUpload), uploads);
        leader.replica.reopen();
    }
}

#[test]
fn an_upload_cannot_consist_of_tiny_parts() {
    let (mut leader, parts) = (Leader::new(), vec![Part::of("x".into()); 64]);
    assert_eq!(status(&mut leader, adding(1, 200, 0, &parts)), OpStatus::OpOk);
    assert_eq!(status(&mut leader, adding(1, 200, 64, &parts[..1])), OpStatus::OpInvalid);
    leader.assert_all_is_freed();
}

#[test]
fn an_entry_frees_few_parts_and_an_idle_shard_frees_the_rest() {
    lower_on_this_thread(&[(Limit::PartBytes, 1_024), (Limit::StepWork, 30 << 10)]);
    let mut leader = Leader::new();
    leader.put_file("video", &noise(1, 200_000));
    let parts = rows_of(&leader.replica, Row::Part);
    leader.propose(&command(vec![delete("video")]).dropping_history());
    assert_eq!(rows_of(&leader.replica, Row::Part), parts - 10);
    leader.replica.reopen();
    assert_eq!(leader.replica.reader().unfreed_parts(), parts - 10);
    // The new file has parts that are about to be freed.
    leader.put_file("again", &noise(1, 150_000));
    leader.clean_up(0);
    assert_eq!(leader.replica.reader().unfreed_parts(), 0);
    assert!(leader.replica.text("again") == Some(noise(1, 150_000)));
    leader.assert_sound();
}

#[test]
fn parts_wait_for_the_leader_to_learn_the_version_and_end_with_their_tenant() {
    let mut leader = Leader::new();
    let op = leader.upload(1, file("video", &noise(1, 100_000)));
    leader.version = Feature::Parts.since() - 1;
    assert!(is_postponed(&leader.add(adding(2, 1, 0, &[]))));
    assert!(is_postponed(&leader.propose(&command(vec![op]))));
    leader.propose(&purge(0));
    assert_eq!(status(&mut leader, adding(2, 1, 0, &[])), OpStatus::OpTenantGone);
    assert_eq!(rows_of(&leader.replica, Row::Part), 0);
    leader.assert_all_is_freed();
}
