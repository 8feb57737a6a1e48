//! Operations on single scrolls, alone and in batches: `docs/reference/api.md`.

use std::ops::RangeInclusive;

use super::{Answer, Call, Change, Stop, Tenant};
use crate::op::{
    ANY_REVISION, Access, Action, Api, Content, Lifetime, Moment, Place, Revision, Verb,
};
use crate::shape::{Certainty, Shape, fields};

/// Bytes that the reads of a batch with writes may return.
const READ_BYTES_MAX: u64 = 1 << 20;
/// Bytes up to which the operations of a batch that is not atomic get their revisions in order.
const STEP_BYTES_MAX: u64 = 200 << 10;

/// The result of an access: what it reports, or the statuses with which it may be refused.
type Outcome = Result<Shape, Vec<u16>>;

impl Call<'_> {
    pub(super) fn read(
        &mut self,
        place: &Place,
        at: Option<Moment>,
        cached: Option<Revision>,
        condition: &[Revision],
        range: Option<RangeInclusive<u64>>,
    ) -> Answer {
        self.stop_if(!self.key.may_read(place), 403)?;
        let (api, is_select) = (self.op.api, self.op.api == Api::Sq);
        let version = match at {
            Some(at) => self.find_version(place, at, !is_select)?,
            None => self.tenant.current(place),
        };
        let Some(version) = version else {
            self.stop_if(!is_select || self.tenant.has_memory_profile, 404)?;
            return Ok(fields! { "text": "" });
        };
        let has_tags = matches!(api, Api::Rest | Api::Files);
        let is_cached = has_tags && cached == Some(version.revision);
        self.refuse_if(has_tags && !holds(condition, version.revision), 412);
        if version.media_type().is_some() && api != Api::Files {
            if api == Api::Mcp || is_cached {
                return Err(Stop::Unspecified("a request for a text may describe a file"));
            }
            self.stop_if(true, 409)?;
        }
        let (mut status, mut content) = (200_u16, version.content.clone());
        if is_cached {
            (status, content) = (304, Some(Content::text("")));
        } else if let (Some(range), Some(content)) =
            (range.filter(|_| api == Api::Files), &mut content)
        {
            self.stop_if(*range.start() >= content.size(), 416)?;
            let end = content.size().min(range.end() + 1);
            status = 206;
            content.bytes = content.bytes[*range.start() as usize..end as usize].into();
        }
        let fields = fields! {
            "status": status,
            "text": content.as_ref(),
            "revision": version.revision,
            "media_type": version.media_type(),
            "ttl_s": self.ttl_s(version.deadline.filter(|_| at.is_none())),
        };
        if api != Api::Files {
            return Ok(fields);
        }
        let hash = version.hash(at.is_none() && self.knows_hash(version));
        Ok(fields.and(version.attributes()).and(fields! { "hash": hash }))
    }

    pub(super) fn change_one(&mut self, access: &Access) -> Answer {
        let access = &self.tenant.with_profile(self.op.api, access);
        self.access(access, true).map_err(|statuses| {
            for status in statuses {
                self.refuse_if(true, status);
            }
            Stop::Refused
        })
    }

    /// Keeps the expiry.
    pub(super) fn edit(&mut self, place: &Place, old: &str, new: &str) -> Answer {
        self.stop_if(!self.key.may_write(place), 403)?;
        let content = self.scroll(place).and_then(|scroll| scroll.content);
        let text = content.as_ref().map_or("", Content::as_text);
        self.stop_if(text.matches(old).count() != 1, 400)?;
        let verb = Verb::Write(Content::text(&text.replace(old, new)), Lifetime::Keep);
        self.change_one(&Access { place: place.clone(), verb, condition: Vec::new() })
    }

    /// Of all merges, this specifies only a new first line, and a change that leaves room for it.
    pub(super) fn merge(&mut self, place: &Place, base: Revision, text: &Content) -> Answer {
        let write = |text: &str, condition| {
            let verb = Verb::Write(Content::text(text), Lifetime::Default);
            Access { place: place.clone(), verb, condition: vec![condition] }
        };
        let (tenant, text) = (self.tenant, text.as_text());
        let old = tenant.changes_of(place).find(|it| it.revision == base);
        if old.is_none() && base > 0 {
            return Err(Stop::Unspecified("the base may be from before a move"));
        }
        let is_text = |it: &&Change| it.content.iter().any(|it| !it.is_file() || it.size() == 0);
        let now = tenant.current(place).filter(|it| it.revision != base);
        let Some((old, now)) = old.filter(is_text).zip(now.filter(is_text)) else {
            return self.change_one(&write(text, base));
        };
        let [before, after] = [old, now].map(|it| it.content.as_ref().map_or("", Content::as_text));
        let is_one_line = |text: &str| text.lines().count() == 1;
        let leaves_room =
            before.lines().next() == after.lines().next() && after.starts_with(before);
        let is_plain = |text: &str| (1..4_000).contains(&text.len()) && !text.contains('\r');
        let is_specified = is_plain(before)
            && is_plain(after)
            && (leaves_room || (is_one_line(before) && is_one_line(after)));
        // A text can also end with the base by chance, within a line or after a copy of one.
        let is_new = |top: &&str| {
            top.ends_with('\n') && !top.lines().any(|line| before.lines().any(|it| it == line))
        };
        let line = text.strip_suffix(before).filter(is_new);
        let line = line.filter(|it| is_specified && !after.starts_with(it));
        let line = line.ok_or(Stop::Unspecified("the merge is not a simple one"))?;
        // If the first line repeats, the other change can also be read as one at the top.
        let repeats = |text: &str| text.lines().skip(1).any(|it| Some(it) == text.lines().next());
        self.may_refuse_if(repeats(before) || repeats(after), 412);
        self.may_refuse_if(tenant.has_content(old) < Certainty::Yes, 412);
        self.refuse_if(tenant.has_content(old) == Certainty::No, 412);
        self.refuse_if(tenant.limits.scroll_bytes.is_some_and(|it| text.len() as u64 > it), 413);
        self.change_one(&write(&format!("{line}{after}"), now.revision))
    }

    /// Operations see the effects of those before them. An atomic batch has all effects or none,
    /// and only its final usage must fit the quota.
    pub(super) fn batch(&mut self, all: &[Access], is_atomic: bool, at: Option<Moment>) -> Answer {
        let mut results = Vec::new();
        let (mut read_bytes, mut written_bytes) = (0, 0);
        for access in all {
            match &access.verb {
                Verb::Read => read_bytes += self.scroll(&access.place).map_or(0, |it| it.size()),
                Verb::Write(text, _) | Verb::Append(text, _) | Verb::AppendLine(text, _) => {
                    written_bytes += text.size();
                }
                Verb::Delete | Verb::Touch(_) => {}
            }
            let outcome = match at {
                Some(at) => self.read_at(access, at)?,
                None => self.access(access, !is_atomic),
            };
            results.push(outcome.unwrap_or_else(|statuses| {
                for status in &statuses {
                    self.refuse_if(is_atomic, *status);
                }
                fields! { "status": Shape::OneOf(statuses.into_iter().map(Shape::from).collect()) }
            }));
        }
        if read_bytes > READ_BYTES_MAX || (written_bytes > STEP_BYTES_MAX && !is_atomic) {
            return Err(Stop::Unspecified("the batch is large"));
        }
        self.refuse_if(is_atomic && self.exceeds_quota(self.tenant.used, self.used), 507);
        Ok(fields! { "results": Shape::List(results) })
    }

    fn read_at(&mut self, access: &Access, at: Moment) -> Result<Outcome, Stop> {
        let revision = self.state_at(Some(at))?;
        if !self.key.may_read(&access.place) {
            return Ok(Err(vec![403]));
        }
        let version = self.tenant.version_at(&access.place, revision);
        let Some(version) = version else { return Ok(Ok(missing())) };
        self.require_content(version);
        if version.media_type().is_some() && !self.reads_files() {
            return Ok(Err(vec![409]));
        }
        Ok(Ok(found(version, Shape::null())))
    }

    fn reads_files(&self) -> bool {
        matches!(self.op.action, Action::Batch { reads_files: true, .. })
    }

    fn access(&mut self, access: &Access, checks_quota: bool) -> Outcome {
        let access = &self.with_line_break(access);
        let Access { place, verb, .. } = access;
        let before = self.scroll(place);
        let (revision, deadline) =
            before.as_ref().map_or((0, None), |it| (it.revision, it.deadline));
        let old = before.as_ref().and_then(|scroll| scroll.content.as_ref());
        let change = match (verb, old) {
            (Verb::Write(content, lifetime), _) | (Verb::Append(content, lifetime), None) => {
                let deadline = self.deadline(*lifetime, deadline, None);
                let content = Some(content.clone().replacing(old));
                let has_hash = matches!(verb, Verb::Write(..));
                Some(Change { has_hash, deadline, ..self.new_change(place, content) })
            }
            (Verb::Append(addition, lifetime), Some(old)) => {
                let bytes = [&old.bytes[..], &addition.bytes].concat().into();
                let content = Content { bytes, ..addition.clone() }.replacing(Some(old));
                let is_append = !old.is_file();
                let deadline = self.deadline(*lifetime, deadline, deadline);
                Some(Change { is_append, deadline, ..self.new_change(place, Some(content)) })
            }
            (Verb::Delete, Some(_)) => Some(self.new_change(place, None)),
            _ => None,
        };
        self.check(access, revision, old, change.as_ref(), checks_quota)?;
        let is_missing = matches!(verb, Verb::Touch(_)) && before.is_none();
        self.effect.is_accepted |= *verb != Verb::Read && !is_missing;

        let done = |revision: Revision, ttl_s: Shape| {
            fields! { "status": 200_u16, "revision": revision, "ttl_s": ttl_s }
        };
        Ok(match (verb, change, &before) {
            (_, Some(change), _) => {
                let result = done(change.revision, self.ttl_s(change.deadline));
                self.push(change);
                result
            }
            (Verb::Read, _, Some(scroll)) => found(scroll, self.ttl_s(deadline)),
            // The text and the revision stay.
            (Verb::Touch(ttl_s), _, Some(_)) => {
                if deadline.is_none() && *ttl_s > 0 {
                    self.effect.dooms_at = Some(self.revision());
                }
                let deadline = self.deadline(Lifetime::Seconds(*ttl_s), None, None);
                self.effect.touches.insert(revision, deadline);
                done(revision, self.ttl_s(deadline))
            }
            (Verb::Delete, ..) => done(self.revision(), Shape::null()),
            _ => missing(),
        })
    }

    /// An append on a new line is an append whose text may begin with a line break. The last line
    /// break in the scroll's last 4 KiB decides which.
    fn with_line_break(&self, access: &Access) -> Access {
        let Verb::AppendLine(addition, lifetime) = &access.verb else { return access.clone() };
        let old = self.scroll(&access.place).and_then(|it| it.content).filter(|it| !it.is_file());
        let old = old.as_ref().map_or(&[][..], |it| &it.bytes[..]);
        let end = &old[old.len().saturating_sub(4 << 10)..];
        let line_break = match end.iter().rposition(|byte| *byte == b'\n') {
            _ if old.is_empty() || old.ends_with(b"\n") => "",
            Some(at) if end[..at].ends_with(b"\r") => "\r\n",
            _ => "\n",
        };
        let text = Content::text(&format!("{line_break}{}", addition.as_text()));
        Access { verb: Verb::Append(text, *lifetime), ..access.clone() }
    }

    /// Whether an access is refused whatever the tenant holds.
    pub(super) fn is_invalid(&self, access: &Access) -> bool {
        let unconditional = Access { condition: Vec::new(), ..access.clone() };
        self.check(&unconditional, 0, None, None, false).is_err()
    }

    /// Checks an access to a scroll that has this revision. Outside the scope, the status does not
    /// depend on the scroll.
    fn check(
        &self,
        Access { place, verb, condition }: &Access,
        revision: Revision,
        old: Option<&Content>,
        change: Option<&Change>,
        checks_quota: bool,
    ) -> Result<(), Vec<u16>> {
        let is_allowed =
            if *verb == Verb::Read { self.key.may_read(place) } else { self.key.may_write(place) };
        let is_too_large = |size| self.tenant.limits.scroll_bytes.is_some_and(|max| size > max);
        let given = match verb {
            Verb::Write(it, _) | Verb::Append(it, _) | Verb::AppendLine(it, _) => it.size(),
            _ => 0,
        };
        let change = change.filter(|_| is_allowed);
        let exceeds_quota = |it: &Change| self.exceeds_quota(self.used, self.usage_after(it));
        // Only an empty note turns from a file into a text by an append.
        let needs_text = |file: &Content| match (verb, file.media_type) {
            (Verb::Append(..), Some(kind)) => file.size() > 0 || !kind.starts_with("text/"),
            (Verb::Read, Some(_)) => !self.reads_files(),
            _ => false,
        };
        let writes_file = matches!(verb, Verb::Write(content, _) if content.is_file());
        let spares_file = self.op.api == Api::Mcp
            && matches!(verb, Verb::Write(..))
            && given > 0
            && condition.is_empty()
            && old.is_some_and(|it| it.is_file() && it.size() > 0);
        let reasons = [
            (400, writes_file && place.address.numbers().is_some()),
            (409, is_allowed && old.is_some_and(needs_text)),
            (403, !is_allowed),
            (412, is_allowed && (spares_file || !holds(condition, revision))),
            (413, is_too_large(change.map_or(given, Change::size))),
            (507, checks_quota && change.is_some_and(exceeds_quota)),
        ];
        let statuses: Vec<u16> = reasons.iter().filter(|it| it.1).map(|it| it.0).collect();
        if statuses.is_empty() { Ok(()) } else { Err(statuses) }
    }
}

impl Tenant {
    /// For a tenant with the profile `memory`, `insert` replaces the text. It is the only append
    /// outside of batches and MCP.
    pub(super) fn with_profile(&self, api: Api, access: &Access) -> Access {
        match &access.verb {
            Verb::Append(text, lifetime) if self.has_memory_profile && api != Api::Mcp => {
                Access { verb: Verb::Write(text.clone(), *lifetime), ..access.clone() }
            }
            _ => access.clone(),
        }
    }
}

/// Whether a condition holds for a scroll with this revision, which is 0 if there is none.
fn holds(condition: &[Revision], revision: Revision) -> bool {
    match condition {
        [] => true,
        [ANY_REVISION] => revision != 0,
        _ => condition.contains(&revision),
    }
}

/// A read in a batch.
fn found(version: &Change, ttl_s: Shape) -> Shape {
    let fields = fields! {
        "status": 200_u16,
        "revision": version.revision,
        "text": version.content.as_ref(),
        "media_type": version.media_type(),
        "ttl_s": ttl_s,
    };
    fields.and(version.attributes())
}

/// A read or touch without a scroll. It does not make a batch fail.
fn missing() -> Shape {
    fields! { "status": 404_u16 }
}
