//! Encodes and decodes a [`Command`] as the flat message `Command` of `schema/shard.proto`.
//!
//! Replicas store and hash encoded commands, so the bytes must equal those of generated code: the
//! fields have ascending numbers, and default values are omitted. `tests/pure/command.rs` compares
//! this module with the schema.
//!
//! A command is a list of operations until a field selects another kind. As in a `oneof`, the last
//! such field wins, and the fields of other kinds are dropped.
//!
//! The list of kinds is frozen. New kinds travel inside the field `generated`.

mod fields;
mod outline;

use bytes::{Buf, BufMut};
use fields::{Field, Length, Sink, Writer};
pub use outline::entry_reads_database;
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};

use super::{Author, Command, CommandKind, OpList, Policy, Retry, Tenure};
use crate::compat;
use crate::schema::TenantGeneration;

// The fields of the header.
const REQUEST_ID: u32 = 1;
const TENANT: u32 = 2;
const QUOTA_BYTES: u32 = 5;
const IDEMPOTENCY: u32 = 6;
const GENERATION: u32 = 10;
const SCROLL_MAX_BYTES: u32 = 11;
const SENT_AFTER: u32 = 12;
const DROP_HISTORY: u32 = 14;
const KEY_ID: u32 = 15;
const ORDER: u32 = 30;
const RESTORING: u32 = 71;
const HISTORY_MS: u32 = 236;
const ARRIVED: u32 = 286;
const SUPERSEDED: u32 = 287;
const BEGINS_JOB: u32 = 720;
const MAY_DISTURB: u32 = 811;
const ANCESTORS: u32 = 1130;

// The fields of the kinds.
/// The field with the operations, for code that handles an encoded command in pieces.
pub const OPS: u32 = 3;
const INDEPENDENT: u32 = 4;
const STAGE: u32 = 7;
const COMMIT: u32 = 8;
const CALLS: u32 = 9;
const PREPARE_CHANGES: u32 = 13;
const TOTALS: u32 = 70;
const EXPIRE_HISTORY: u32 = 105;
const TRIAL: u32 = 106;
const SKIP_REVISIONS: u32 = 210;
const RANGE: u32 = 235;
const EXPIRY_CLOCK_MS: u32 = 270;
const MOVE_STEP: u32 = 285;
const CONFIRMED_TIME_MS: u32 = 460;
const VECTORS: u32 = 640;
const JOB_STEP: u32 = 721;
const DROP_COPIES: u32 = 722;
const ADD_PARTS: u32 = 800;
const CANCEL: u32 = 810;
const GENERATED: u32 = 1400;

/// The fields `tenant` and `key_id`, for code that looks into a log entry without decoding it.
pub const AUTHOR_FIELDS: [u32; 2] = [TENANT, KEY_ID];

impl Message for Command {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        let mut sink = Interleaved { command: self, buf, next_tag: 0 };
        put_kind(&self.kind, &mut sink);
        sink.write_header_before(u32::MAX);
    }

    fn encoded_len(&self) -> usize {
        let mut length = Length(0);
        put_header(self, &mut length);
        put_kind(&self.kind, &mut length);
        length.0
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        let field = Field { tag, wire_type, buf, context };
        match tag {
            REQUEST_ID => self.request_id = field.bytes()?,
            TENANT => self.tenant = field.string()?,
            QUOTA_BYTES => self.policy.quota_bytes = Some(field.number()?),
            IDEMPOTENCY => self.retry.idempotency = Some(field.message()?),
            GENERATION => {
                let TenantGeneration { number, purge } = field.message()?;
                self.tenure.generation = Some(number);
                if purge {
                    self.kind = CommandKind::Purge;
                }
            }
            SCROLL_MAX_BYTES => self.policy.scroll_max_bytes = Some(field.number()?),
            SENT_AFTER => self.retry.sent_after = Some(field.number()?),
            DROP_HISTORY => self.policy.drop_history = field.flag()?,
            KEY_ID => self.author.key_id = field.string()?,
            ORDER => self.retry.order = Some(field.message()?),
            RESTORING => self.policy.restoring = field.flag()?,
            HISTORY_MS => self.policy.history_ms = Some(field.number()?),
            ARRIVED => self.tenure.arrived = Some(field.number()?),
            SUPERSEDED => self.tenure.superseded = field.flag()?,
            BEGINS_JOB => self.begins_job = field.flag()?,
            MAY_DISTURB => self.may_disturb = field.flag()?,
            ANCESTORS => self.author.ancestors = Some(field.message()?),
            _ => merge_kind(&mut self.kind, field)?,
        }
        Ok(())
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Puts the header's fields in ascending order.
fn put_header(command: &Command, sink: &mut impl Sink) {
    let Command {
        request_id,
        tenant,
        tenure: Tenure { generation, arrived, superseded },
        author: Author { key_id, ancestors },
        retry: Retry { idempotency, order, sent_after },
        policy: Policy { quota_bytes, scroll_max_bytes, history_ms, drop_history, restoring },
        begins_job,
        may_disturb,
        kind,
    } = command;
    let purge = matches!(kind, CommandKind::Purge);
    let generation =
        generation.or(purge.then_some(0)).map(|number| TenantGeneration { number, purge });
    sink.text(REQUEST_ID, request_id);
    sink.text(TENANT, tenant.as_bytes());
    sink.number(QUOTA_BYTES, *quota_bytes);
    sink.messages(IDEMPOTENCY, idempotency);
    sink.messages(GENERATION, &generation);
    sink.number(SCROLL_MAX_BYTES, *scroll_max_bytes);
    sink.number(SENT_AFTER, *sent_after);
    sink.flag(DROP_HISTORY, *drop_history);
    sink.text(KEY_ID, key_id.as_bytes());
    sink.messages(ORDER, order);
    sink.flag(RESTORING, *restoring);
    sink.number(HISTORY_MS, *history_ms);
    sink.number(ARRIVED, *arrived);
    sink.flag(SUPERSEDED, *superseded);
    sink.flag(BEGINS_JOB, *begins_job);
    sink.flag(MAY_DISTURB, *may_disturb);
    sink.messages(ANCESTORS, ancestors);
}

/// Puts a kind's fields in ascending order.
fn put_kind(kind: &CommandKind, sink: &mut impl Sink) {
    match kind {
        CommandKind::Ops(OpList { ops, independent, totals, expiry_clock_ms }) => {
            sink.messages(OPS, ops);
            sink.flag(INDEPENDENT, *independent);
            sink.messages(TOTALS, totals);
            sink.number(EXPIRY_CLOCK_MS, *expiry_clock_ms);
        }
        CommandKind::Stage(part) => sink.message(STAGE, part),
        CommandKind::Commit(commit) => sink.message(COMMIT, commit),
        CommandKind::Trial { trial, independent } => {
            sink.flag(INDEPENDENT, *independent);
            sink.message(TRIAL, trial);
        }
        CommandKind::AddParts(parts) => sink.message(ADD_PARTS, parts),
        CommandKind::Range(op) => sink.message(RANGE, op),
        CommandKind::Cancel(cancel) => sink.message(CANCEL, cancel),
        CommandKind::JobStep(step) => sink.message(JOB_STEP, step),
        CommandKind::MoveStep(step) => sink.message(MOVE_STEP, step),
        CommandKind::Vectors(vectors) => sink.message(VECTORS, vectors),
        CommandKind::Calls(calls) => sink.messages(CALLS, calls),
        CommandKind::ExpireHistory { confirmed_time_ms } => {
            sink.flag(EXPIRE_HISTORY, true);
            sink.number(CONFIRMED_TIME_MS, *confirmed_time_ms);
        }
        CommandKind::DropCopies(copies) => sink.message(DROP_COPIES, copies),
        // Its flag is inside the header's generation.
        CommandKind::Purge => {}
        CommandKind::SkipRevisions => sink.flag(SKIP_REVISIONS, true),
        CommandKind::PrepareChanges => sink.flag(PREPARE_CHANGES, true),
        CommandKind::Generated(generated) => sink.message(GENERATED, generated),
    }
}

/// Decodes a field that adds to the kind so far, or selects another one.
fn merge_kind(kind: &mut CommandKind, field: Field<'_, impl Buf>) -> Result<(), DecodeError> {
    match (field.tag, &mut *kind) {
        (OPS, CommandKind::Ops(list)) => list.ops.push(field.message()?),
        (INDEPENDENT, CommandKind::Ops(list)) => list.independent = field.flag()?,
        (TOTALS, CommandKind::Ops(list)) => list.totals = Some(field.message()?),
        (EXPIRY_CLOCK_MS, CommandKind::Ops(list)) => list.expiry_clock_ms = Some(field.number()?),
        (STAGE, _) => *kind = CommandKind::Stage(field.message()?),
        (COMMIT, _) => *kind = CommandKind::Commit(field.message()?),
        (TRIAL, before) => {
            let independent = matches!(before, CommandKind::Ops(list) if list.independent);
            *kind = CommandKind::Trial { trial: field.message()?, independent };
        }
        (ADD_PARTS, _) => *kind = CommandKind::AddParts(field.message()?),
        (RANGE, CommandKind::ExpireHistory { .. }) => *kind = compat::drop_copies(field.message()?),
        (RANGE, _) => *kind = CommandKind::Range(field.message()?),
        (CANCEL, _) => *kind = CommandKind::Cancel(field.message()?),
        (JOB_STEP, _) => *kind = CommandKind::JobStep(field.message()?),
        (MOVE_STEP, _) => *kind = CommandKind::MoveStep(field.message()?),
        (VECTORS, _) => *kind = CommandKind::Vectors(field.message()?),
        (CALLS, CommandKind::Calls(calls)) => calls.push(field.message()?),
        (CALLS, _) => *kind = CommandKind::Calls(vec![field.message()?]),
        (CONFIRMED_TIME_MS, CommandKind::ExpireHistory { confirmed_time_ms }) => {
            *confirmed_time_ms = Some(field.number()?);
        }
        (EXPIRE_HISTORY, _) => {
            select_if(field.flag()?, kind, CommandKind::ExpireHistory { confirmed_time_ms: None });
        }
        (DROP_COPIES, _) => *kind = CommandKind::DropCopies(field.message()?),
        (SKIP_REVISIONS, _) => select_if(field.flag()?, kind, CommandKind::SkipRevisions),
        (PREPARE_CHANGES, _) => select_if(field.flag()?, kind, CommandKind::PrepareChanges),
        (GENERATED, _) => *kind = CommandKind::Generated(field.message()?),
        _ => field.skip()?,
    }
    Ok(())
}

fn select_if(is_set: bool, kind: &mut CommandKind, selected: CommandKind) {
    if is_set {
        *kind = selected;
    }
}

/// Writes a kind's fields, each after the header's fields with lower numbers.
struct Interleaved<'a, B> {
    command: &'a Command,
    buf: &'a mut B,
    /// The header's fields from this number on are still to be written.
    next_tag: u32,
}

impl<B: BufMut> Interleaved<'_, B> {
    /// Also returns a writer for the field `tag` itself.
    fn write_header_before(&mut self, tag: u32) -> Writer<'_, B> {
        let tags = std::mem::replace(&mut self.next_tag, tag)..tag;
        if !tags.is_empty() {
            put_header(self.command, &mut Writer { buf: self.buf, tags });
        }
        Writer { buf: self.buf, tags: tag..u32::MAX }
    }
}

impl<B: BufMut> Sink for Interleaved<'_, B> {
    fn varint(&mut self, tag: u32, value: u64) {
        self.write_header_before(tag).varint(tag, value);
    }

    fn bytes(&mut self, tag: u32, value: &[u8]) {
        self.write_header_before(tag).bytes(tag, value);
    }

    fn message(&mut self, tag: u32, value: &impl Message) {
        self.write_header_before(tag).message(tag, value);
    }
}
