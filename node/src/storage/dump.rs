//! The log entries and rows of a stopped node as JSON: `ranch debug`.
//!
//! Messages are printed by their descriptors, so new fields need no code here. A field of bytes is
//! hidden unless it is known to be an id, so that no new field can reveal a text.

use std::path::Path;
use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor};
use ranch_proto::schema::{DESCRIPTORS, LogId, entry::Payload};
use ranch_proto::{Coordinate, GroupId, ReplicaId, hex};
use ranch_raft::Entry;
use ranch_raft::log::LogSummary;
use ranch_store::keys::{self, Kind, Owner};
use ranch_store::value::{self, BodyRow, ScrollHeader};
use serde_json::{Map, Value, json};

use crate::error::NodeError;
use crate::storage::stopped::StoppedNode;

/// Byte fields that contain neither texts nor secrets.
const ID_FIELDS: [&str; 3] = ["request_id", "upload", "cluster_id"];
/// Numeric fields that contain replica ids.
const REPLICA_FIELDS: [&str; 6] =
    ["replica", "replicas", "learners", "leader", "adding", "removing"];
/// Length of the prefix of a state key: the group and the kind.
const KEY_HEAD_BYTES: usize = 5;

static POOL: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).ok());

/// What a [`Dump`] includes.
#[derive(Clone, Debug, Default)]
pub struct DumpFilter {
    pub group: Option<GroupId>,
    pub tenant: Option<String>,
    /// Whether to include texts and all other bytes. Otherwise only their sizes are included.
    pub texts: bool,
}

/// Reads a stopped node, which cannot start while this value exists.
pub struct Dump {
    node: StoppedNode,
    filter: DumpFilter,
}

impl Dump {
    /// Opens the data in `dir`. Errors call its node `name`. Blocks on the disk, like all methods.
    pub fn open(dir: &Path, name: &str, filter: DumpFilter) -> Result<Self, NodeError> {
        Ok(Self { node: StoppedNode::open_dir(dir, name)?, filter })
    }

    /// Calls `emit` with each log entry from an index on, until it returns false.
    pub fn log(&self, first: u64, mut emit: impl FnMut(&Value) -> bool) -> Result<(), NodeError> {
        let is_selected = |log: &&LogSummary| self.filter.group.is_none_or(|id| id == log.group);
        let mut continues = true;
        for log in self.node.log.groups().iter().filter(is_selected) {
            self.node.log.visit_entries(log.group, first, |entry| {
                continues = self.entry(log, entry).is_none_or(|entry| emit(&entry));
                continues
            })?;
            if !continues {
                break;
            }
        }
        Ok(())
    }

    /// Calls `emit` with each row that is on disk, until it returns false.
    pub fn rows(&self, mut emit: impl FnMut(&Value) -> bool) -> Result<(), NodeError> {
        let first = keys::shard_bounds(self.filter.group.unwrap_or(GroupId::META)).0;
        let end = keys::shard_bounds(self.filter.group.unwrap_or(GroupId(u32::MAX))).1;
        let visit = |key: &[u8], value: &[u8]| self.row(key, value).is_none_or(|row| emit(&row));
        Ok(self.node.store.visit_rows((first, end), visit)?)
    }

    /// `None` if the filter excludes the entry.
    fn entry(&self, log: &LogSummary, entry: Entry) -> Option<Value> {
        let LogId { term, leader, index } = entry.log_id;
        let mut json = json!({
            "shard": log.group.0,
            "index": index,
            "term": term,
            "leader": ReplicaId(leader).to_string(),
            "committed": log.committed.is_some_and(|committed| index <= committed.index),
        });
        match entry.payload {
            Payload::Blank(_) => json["kind"] = "blank".into(),
            Payload::Membership(members) => {
                json["kind"] = "membership".into();
                json["membership"] = message_json("Membership", &members);
            }
            Payload::Normal(bytes) => {
                let name = if log.group == GroupId::META { "MetaEntry" } else { "ShardEntry" };
                json["kind"] = "commands".into();
                extend(&mut json, encoded_json(name, &bytes, self.filter.texts));
            }
        }
        if let Some(tenant) = &self.filter.tenant {
            let commands = json.get_mut("commands")?.as_array_mut()?;
            commands.retain(|command| command["tenant"] == **tenant);
            commands.first()?;
        }
        Some(json)
    }

    /// `None` if the filter excludes the row.
    fn row(&self, key: &[u8], value: &[u8]) -> Option<Value> {
        let head = keys::read_head(key).ok();
        let rest = key.get(KEY_HEAD_BYTES..).unwrap_or_default();
        let is_owned = head.is_some_and(|(_, kind)| kind.owner() == Owner::Tenant);
        let tenant = rest.split(|byte| *byte == 0).next().filter(|_| is_owned);
        let tenant = tenant.map(String::from_utf8_lossy);
        if self.filter.tenant.is_some() && self.filter.tenant.as_deref() != tenant.as_deref() {
            return None;
        }
        let mut json = json!({
            "shard": head.map(|(group, _)| group.0),
            "kind": head.map(|(_, kind)| format!("{kind:?}")),
            "tenant": tenant,
            "key": hex::encode(key),
            "bytes": value.len(),
        });
        if let Ok(scroll) = keys::read_scroll(key) {
            json["phext"] = scroll.phext.into();
            json["coordinate"] = coordinate_json(scroll.coordinate);
        }
        match head.and_then(|(_, kind)| self.decode(kind, value)) {
            Some(decoded) => json["value"] = decoded,
            None if self.filter.texts => json["value"] = bytes_json(value, true),
            None => {}
        }
        Some(json)
    }

    /// The value of a row; `None` for kinds whose format only their state machine knows.
    fn decode(&self, kind: Kind, value: &[u8]) -> Option<Value> {
        let texts = self.filter.texts;
        let header_json = |header: ScrollHeader| {
            json!({
                "revision": header.revision,
                "created_ms": header.created_ms,
                "modified_ms": header.modified_ms,
                "length": header.length,
            })
        };
        // A version byte precedes these messages.
        let message = |name| Some(encoded_json(name, value.get(1..)?, texts));
        match kind {
            Kind::Applied => message("SnapshotMeta"),
            Kind::MetaRecord => message("Record"),
            Kind::Usage => {
                let mut json = message_json("Usage", &ranch_store::decode_usage(value).ok()?);
                if let Some(ms) = ranch_store::decode_pinned_until_ms(value).ok()? {
                    json["pinned_until_ms"] = ms.into();
                }
                Some(json)
            }
            Kind::Header => Some(header_json(value::decode_header_row(value).ok()?.header)),
            Kind::Body => Some(match value::decode_body_row(value).ok()? {
                BodyRow::InParts(header, _) => header_json(header),
                BodyRow::Whole(header, text) => {
                    let mut json = header_json(header);
                    json["text"] = bytes_json(text, texts);
                    json
                }
            }),
            _ => None,
        }
    }
}

/// A message of the package `ranch.v1`, without texts and secrets.
pub(crate) fn message_json(name: &str, message: &impl Message) -> Value {
    encoded_json(name, &message.encode_to_vec(), false)
}

fn encoded_json(name: &str, bytes: &[u8], texts: bool) -> Value {
    let name = format!("ranch.v1.{name}");
    let descriptor = POOL.as_ref().and_then(|pool| pool.get_message_by_name(&name));
    match descriptor.and_then(|descriptor| DynamicMessage::decode(descriptor, bytes).ok()) {
        Some(message) => fields_json(&message, texts),
        None => json!({"malformed": bytes_json(bytes, texts)}),
    }
}

/// The fields of a message that do not have their default values.
fn fields_json(message: &DynamicMessage, texts: bool) -> Value {
    let fields = message.fields();
    let fields =
        fields.map(|(field, value)| (field.name().into(), field_json(&field, value, texts)));
    Value::Object(fields.collect::<Map<String, Value>>())
}

fn field_json(field: &FieldDescriptor, value: &prost_reflect::Value, texts: bool) -> Value {
    use prost_reflect::Value as Field;

    match value {
        Field::U64(id) if REPLICA_FIELDS.contains(&field.name()) => {
            ReplicaId(*id).to_string().into()
        }
        Field::Bytes(bytes) if ID_FIELDS.contains(&field.name()) => hex::encode(bytes).into(),
        Field::Bytes(bytes) if field.name() == "coordinate" => coordinate_json(bytes),
        Field::Bytes(bytes) => {
            let is_secret = matches!(field.parent_message().name(), "SecretSetting" | "SetSecret");
            bytes_json(bytes, texts && !is_secret)
        }
        Field::Bool(value) => json!(value),
        Field::I32(value) => json!(value),
        Field::I64(value) => json!(value),
        Field::U32(value) => json!(value),
        Field::U64(value) => json!(value),
        Field::F32(value) => json!(value),
        Field::F64(value) => json!(value),
        Field::String(value) => json!(value),
        Field::EnumNumber(number) => {
            let known = field.kind().as_enum().and_then(|values| values.get_value(*number));
            known.map_or_else(|| json!(number), |known| known.name().into())
        }
        Field::Message(message) => fields_json(message, texts),
        Field::List(values) => values.iter().map(|value| field_json(field, value, texts)).collect(),
        Field::Map(values) => {
            let pair = |(key, value): (&prost_reflect::MapKey, &Field)| {
                let key = Field::from(key.clone());
                json!([field_json(field, &key, texts), field_json(field, value, texts)])
            };
            values.iter().map(pair).collect()
        }
    }
}

/// A string for UTF-8, else an object with hex digits. Unless `is_shown`, only the size.
fn bytes_json(bytes: &[u8], is_shown: bool) -> Value {
    if !is_shown {
        return json!({"bytes": bytes.len()});
    }
    str::from_utf8(bytes).map_or_else(|_| json!({"hex": hex::encode(bytes)}), Value::from)
}

fn coordinate_json(key: &[u8]) -> Value {
    Coordinate::from_key(key).map_or_else(|_| bytes_json(key, true), |at| at.to_string().into())
}

fn extend(object: &mut Value, more: Value) {
    if let (Value::Object(object), Value::Object(more)) = (object, more) {
        object.extend(more);
    }
}
