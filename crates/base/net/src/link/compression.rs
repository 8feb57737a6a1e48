//! Decides which bytes of a message are compressed together. See decision 078.
//!
//! Only tenant data is compressed, and never together with another tenant's. Anything that is not
//! listed here stays as it is, including the meta group's entries with their credentials.
//!
//! A link compresses only at its peer's request. The receiver restores the exact bytes, so logs and
//! hashes do not depend on compression.

use std::ops::Range;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use ranch_compression::mixed::Span;
use ranch_proto::command::AUTHOR_FIELDS;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{Frame, export_reply, frame, read_reply, reply, request};

/// The field numbers that lead from an envelope to its commands: `frames`, `request`, `append`,
/// `entries`, `normal` and `commands`.
const ENTRY_COMMANDS: [u32; 6] = [1, 3, 8, 3, 3, 3];

/// Bytes with the same owner share a compression context within one message.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// The commands of one tenant and key. Another key may have a narrower scope.
    Author([Vec<u8>; 2]),
    /// The frame at this offset.
    Frame(usize),
}

/// Finds the tenant data of `frame`, which is encoded at the end of `message` from `start` on.
pub(super) fn find_spans(frame: &Frame, message: &[u8], start: usize) -> Vec<Span<Owner>> {
    let whole = start..message.len();
    let owner = match &frame.body {
        Some(frame::Body::Request(request)) if request.group != GroupId::META.0 => {
            match &request.body {
                Some(request::Body::Append(_)) => return entry_spans(message, whole),
                Some(request::Body::Command(command) | request::Body::MoveStep(command)) => {
                    author([command.tenant.as_bytes(), command.author.key_id.as_bytes()])
                }
                _ => None,
            }
        }
        Some(frame::Body::Reply(reply)) => {
            reply.body.as_ref().is_some_and(has_one_tenant).then_some(Owner::Frame(start))
        }
        _ => None,
    };
    owner.map(|owner| (whole, owner)).into_iter().collect()
}

/// The parts of `spans` within `piece`, with offsets from its start.
pub(super) fn clip<'a>(spans: &'a [Span<Owner>], piece: &Range<usize>) -> Vec<Span<&'a Owner>> {
    let offset = |at: usize| at.clamp(piece.start, piece.end) - piece.start;
    let clipped =
        spans.iter().map(|(range, owner)| (offset(range.start)..offset(range.end), owner));
    clipped.filter(|(range, _)| !range.is_empty()).collect()
}

fn has_one_tenant(reply: &reply::Body) -> bool {
    match reply {
        reply::Body::Command(_) => true,
        reply::Body::Read(read) => !matches!(read.kind, Some(read_reply::Kind::Usages(_))),
        reply::Body::Export(it) => matches!(it.content, Some(export_reply::Content::Bytes(_))),
        _ => false,
    }
}

/// A command without a tenant can concern several of them.
fn author([tenant, key]: [&[u8]; 2]) -> Option<Owner> {
    (!tenant.is_empty()).then(|| Owner::Author([tenant.to_vec(), key.to_vec()]))
}

/// Entries are not decoded, because every replica must store exactly the same bytes.
fn entry_spans(message: &[u8], frame: Range<usize>) -> Vec<Span<Owner>> {
    let mut found = Vec::from([frame]);
    for number in ENTRY_COMMANDS {
        found = found.into_iter().flat_map(|parent| fields(message, parent, number)).collect();
    }
    let span = |command: Range<usize>| {
        let value = |number| fields(message, command.clone(), number).last().unwrap_or_default();
        let owner = author(AUTHOR_FIELDS.map(|number| &message[value(number)]))?;
        Some((command, owner))
    };
    found.into_iter().filter_map(span).collect()
}

/// The locations of a length-delimited field's values in the protobuf message at `parent`.
fn fields(bytes: &[u8], parent: Range<usize>, number: u32) -> impl Iterator<Item = Range<usize>> {
    let (end, mut rest) = (parent.end, &bytes[parent]);
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (found, wire_type) = decode_key(&mut rest).ok()?;
            let mut value = rest;
            skip_field(wire_type, found, &mut rest, DecodeContext::default()).ok()?;
            if found == number && wire_type == WireType::LengthDelimited {
                decode_varint(&mut value).ok()?;
                return Some(end - value.len()..end - rest.len());
            }
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use ranch_proto::Command;
    use ranch_proto::schema::{AppendRequest, Entry, Op, Request, ShardEntry, entry};

    use super::*;
    use crate::link::envelope::encode_frame;

    /// The packed size of an entry in which each tenant and key writes the same 2,000 letters.
    fn packed_bytes(group: u32, authors: [(&str, &str); 2]) -> usize {
        let mut rng = fastrand::Rng::with_seed(1);
        let op = Op { text: (0..2_000).map(|_| rng.u8(b'a'..=b'p')).collect(), ..Op::default() };
        let commands = authors.map(|(tenant, key)| {
            let mut command = Command::atomic(tenant, vec![op.clone()]);
            command.author.key_id = key.to_owned();
            command
        });
        let entry = ShardEntry { commands: commands.into(), ..ShardEntry::default() };
        let payload = Some(entry::Payload::Normal(entry.encode_to_vec().into()));
        let entries = vec![Entry { log_id: None, payload }];
        let body = request::Body::Append(AppendRequest { entries, ..AppendRequest::default() });
        let request = Request { group, body: Some(body), ..Request::default() };
        let frame = Frame { id: 1, body: Some(frame::Body::Request(request)) };
        let (mut message, mut packed) = (vec![0; 4], Vec::new());
        encode_frame(&frame, &mut message);
        ranch_compression::mixed::pack(&message, &find_spans(&frame, &message, 4), &mut packed);
        packed.len()
    }

    /// R4.
    #[test]
    fn only_the_commands_of_one_key_share_a_context() {
        assert!(packed_bytes(1, [("a", "k"), ("a", "k")]) < 1_500);
        for other in [("b", "k"), ("a", "l")] {
            let bytes = packed_bytes(1, [("a", "k"), other]);
            assert!((2_000..3_000).contains(&bytes), "the size reveals a correct guess: {bytes}");
        }
        assert!(packed_bytes(1, [("", ""); 2]) > 4_000);
        assert!(packed_bytes(GroupId::META.0, [("a", "k"); 2]) > 4_000);
    }
}
