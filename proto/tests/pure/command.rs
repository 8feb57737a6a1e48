//! Compares the hand-written encoding of `Command` with the flat message of the schema. The
//! messages are generated from the schema's descriptors, so they cover new fields too.

use std::collections::BTreeSet;

use fastrand::Rng;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, Value};
use ranch_proto::command::{Reads, Sender, entry_reads_database};
use ranch_proto::schema::{DESCRIPTORS, DropCopies, ShardEntry};
use ranch_proto::versions::Feature;
use ranch_proto::{Command, CommandKind};

/// Each kind with its fields. The first field selects the kind, and the others are optional. All
/// remaining fields of the schema belong to the header.
const KINDS: [(&str, &[&str]); 17] = [
    ("Ops", &["ops", "independent", "totals", "expiry_clock_ms"]),
    ("Stage", &["stage"]),
    ("Commit", &["commit"]),
    ("Trial", &["trial", "independent"]),
    ("AddParts", &["add_parts"]),
    ("Range", &["range"]),
    ("Cancel", &["cancel"]),
    ("JobStep", &["job_step"]),
    ("MoveStep", &["move_step"]),
    ("Vectors", &["vectors"]),
    ("Calls", &["calls"]),
    ("ExpireHistory", &["expire_history", "confirmed_time_ms"]),
    ("DropCopies", &["drop_copies"]),
    ("Purge", &[]),
    ("SkipRevisions", &["skip_revisions"]),
    ("PrepareChanges", &["prepare_changes"]),
    ("Generated", &["generated"]),
];
const SEEDS: u64 = 200;

fn empty_command() -> DynamicMessage {
    let pool = DescriptorPool::decode(DESCRIPTORS).unwrap();
    DynamicMessage::new(pool.get_message_by_name("ranch.v1.Command").unwrap())
}

fn fields(message: &DynamicMessage) -> Vec<FieldDescriptor> {
    prost_reflect::ReflectMessage::descriptor(message).fields().collect()
}

/// A random value for a field. A flag is true, and a list is not empty.
fn value(field: &FieldDescriptor, rng: &mut Rng) -> Value {
    let one = |rng: &mut Rng| {
        let length = rng.choice([0, 1, 16, 200]).unwrap();
        match field.kind() {
            Kind::Bool => Value::Bool(true),
            Kind::Uint64 => Value::U64(rng.u64(..).unbounded_shr(rng.u32(..72))),
            Kind::Uint32 => Value::U32(rng.u32(..)),
            Kind::String => Value::String("x".repeat(length)),
            Kind::Bytes => Value::Bytes(vec![rng.u8(..); length].into()),
            Kind::Message(descriptor) => {
                // Generated code encodes a `oneof` at its first number, and reflection does not.
                let is_plain = |it: &FieldDescriptor| {
                    it.containing_oneof().is_none_or(|oneof| oneof.fields().len() == 1)
                };
                let mut message = DynamicMessage::new(descriptor);
                set_some(&mut message, is_plain, rng);
                Value::Message(message)
            }
            other => Value::default_value(&other),
        }
    };
    if field.is_list() {
        Value::List((0..rng.u8(1..4)).map(|_| one(rng)).collect())
    } else {
        one(rng)
    }
}

/// Sets about half of the fields that pass the filter.
fn set_some(
    message: &mut DynamicMessage,
    filter: impl Fn(&FieldDescriptor) -> bool,
    rng: &mut Rng,
) {
    for field in fields(message).into_iter().filter(filter) {
        if rng.bool() {
            message.set_field(&field, value(&field, rng));
        }
    }
}

fn set(message: &mut DynamicMessage, name: &str, rng: &mut Rng) {
    let field = fields(message).into_iter().find(|field| field.name() == name).unwrap();
    message.set_field(&field, value(&field, rng));
}

fn nested<'a>(message: &'a mut DynamicMessage, name: &str) -> &'a mut DynamicMessage {
    message.get_field_by_name_mut(name).unwrap().as_message_mut().unwrap()
}

/// A flat command of one kind, with a random header.
fn flat_command(empty: &DynamicMessage, own: &[&str], rng: &mut Rng) -> DynamicMessage {
    let of_kinds: BTreeSet<_> = KINDS.iter().flat_map(|(_, fields)| *fields).copied().collect();
    let mut flat = empty.clone();
    set_some(&mut flat, |it| own.contains(&it.name()) || !of_kinds.contains(it.name()), rng);
    if own.is_empty() || flat.has_field_by_name("generation") {
        nested(&mut flat, "generation").set_field_by_name("purge", Value::Bool(own.is_empty()));
    }
    if let Some(selector) = own.first() {
        set(&mut flat, selector, rng);
    }
    flat
}

fn decode(flat: &DynamicMessage) -> Command {
    Command::decode(&flat.encode_to_vec()[..]).unwrap()
}

#[test]
fn every_kind_keeps_the_bytes_of_the_flat_message() {
    let empty = empty_command();
    for (name, own) in KINDS {
        for seed in 0..SEEDS {
            let flat = flat_command(&empty, own, &mut Rng::with_seed(seed));
            let (command, bytes) = (decode(&flat), flat.encode_to_vec());
            assert!(format!("{:?}", command.kind).starts_with(name), "{name}, seed {seed}");
            assert_eq!(command.encode_to_vec(), bytes, "{name}, seed {seed}");
            assert_eq!(command.encoded_len(), bytes.len(), "{name}, seed {seed}");
        }
    }
}

/// A round trip would not notice if both directions confused two fields of the same type.
#[test]
fn header_fields_arrive_under_their_names() {
    let empty = empty_command();
    for seed in 0..SEEDS {
        let flat = flat_command(&empty, &["ops"], &mut Rng::with_seed(seed));
        let Command { tenure, author, retry, policy, begins_job, may_disturb, .. } = decode(&flat);
        let set = |is_set: bool| is_set.then_some(Value::Bool(true));
        for (name, decoded) in [
            ("arrived", tenure.arrived.map(Value::U64)),
            ("superseded", set(tenure.superseded)),
            ("key_id", Some(author.key_id).filter(|id| !id.is_empty()).map(Value::String)),
            ("sent_after", retry.sent_after.map(Value::U64)),
            ("quota_bytes", policy.quota_bytes.map(Value::U64)),
            ("scroll_max_bytes", policy.scroll_max_bytes.map(Value::U64)),
            ("history_ms", policy.history_ms.map(Value::U64)),
            ("drop_history", set(policy.drop_history)),
            ("restoring", set(policy.restoring)),
            ("begins_job", set(begins_job)),
            ("may_disturb", set(may_disturb)),
        ] {
            let original = flat.get_field_by_name(name).filter(|_| flat.has_field_by_name(name));
            assert_eq!(decoded.as_ref(), original.as_deref(), "{name}, seed {seed}");
        }
    }
}

#[test]
fn a_mixture_of_kinds_becomes_one_kind_that_is_encoded_without_loss() {
    let empty = empty_command();
    for seed in 0..SEEDS {
        let (mut flat, rng) = (empty.clone(), &mut Rng::with_seed(seed));
        let highest = rng.u32(..1_500);
        set_some(&mut flat, |field| field.number() <= highest, rng);
        let command = decode(&flat);
        assert_eq!(Command::decode(&command.encode_to_vec()[..]), Ok(command), "seed {seed}");
    }
}

#[test]
fn an_encoded_entry_shows_whether_a_command_reads_the_database() {
    let (empty, rng) = (empty_command(), &mut Rng::with_seed(1));
    for (name, own) in KINDS {
        let command = decode(&flat_command(&empty, own, rng));
        let expected = command.kind.rules().reads == Reads::Database;
        let entry =
            ShardEntry { commands: vec![command, Command::default()], ..ShardEntry::default() };
        assert_eq!(entry_reads_database(&entry.encode_to_vec()), expected, "{name}");
    }
}

/// A leader must not propose a kind that a replica of an older release would not know.
#[test]
fn every_generated_kind_needs_a_feature() {
    let mut empty = empty_command();
    for field in fields(nested(&mut empty, "generated")) {
        let mut flat = empty.clone();
        nested(&mut flat, "generated").set_field(&field, Value::default_value_for_field(&field));
        let since = decode(&flat).kind.rules().feature.map(Feature::since);
        assert!(since >= Some(Feature::GeneratedKinds.since()), "{}", field.name());
    }
}

#[test]
fn an_unknown_generated_kind_is_not_taken_for_a_list_of_operations() {
    // The field `generated`, whose content is the flag with the number 1,000.
    let command = Command::decode(&[0xC2_u8, 0x57, 3, 0xC0, 0x3E, 1][..]).unwrap();
    assert_eq!(command.kind, CommandKind::Generated(Box::default()));
    assert_eq!(command.kind.rules().sender, Sender::Leader);
}

#[test]
fn an_expiry_with_a_range_drops_copies() {
    let mut flat = empty_command();
    flat.set_field_by_name("expire_history", Value::Bool(true));
    let copies = Value::List(vec![Value::U64(7)]);
    nested(&mut flat, "range").set_field_by_name("dropped_copies", copies);
    assert_eq!(decode(&flat).kind, CommandKind::DropCopies(DropCopies { copies: vec![7] }));
}
