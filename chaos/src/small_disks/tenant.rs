//! A tenant's actions, and a ledger of the scrolls and versions that it must have.
//!
//! No version is old enough to expire, and the tenant keeps its history below the smallest budget.
//! So only its own erasures may remove one.

use std::time::Instant;

use bytes::Bytes;
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::plan::Action;
use super::{Failure, History, MIB, POLL};
use crate::client::{Client, Response};

const NO_SPACE: u16 = 507;
/// A note is short enough for the history to copy it.
const NOTE_BYTES: u64 = 3_900;
const FILE_BYTES: u64 = MIB / 4;
/// Number of notes in one request.
const BATCH_NOTES: u64 = 64;
/// Bytes of earlier versions that a tenant makes at most. Its budget is at least 64 MiB.
const HISTORY_BYTES_MAX: u64 = 52 * MIB;
/// Number of small notes that a tenant can delete one by one, and of keys that it can revoke.
const SPARES: u32 = 2;
const LETTERS: &[u8; 64] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789  ";

pub(super) struct Tenant<'a> {
    history: &'a History<'a>,
    name: &'static str,
    keeps_history: bool,
    rng: Rng,
    /// `None` after a purge, until the disks have space for a new tenant.
    client: Option<Client>,
    folders: Vec<Folder>,
    /// The path, revision and text of each version of the small notes.
    versions: Vec<(String, u64, String)>,
    spare_notes: Vec<String>,
    /// The id and the secret of each.
    spare_keys: Vec<(String, String)>,
    /// At least the bytes of its earlier versions.
    history_bytes: u64,
    /// Whether an attempt of the last request has had no final answer.
    has_repeated: bool,
}

/// Scrolls that were written as `fID/0/NUMBER`. Each move increases the middle number.
#[derive(Clone, Copy)]
struct Folder {
    id: u32,
    scrolls: u64,
    scroll_bytes: u64,
    /// The revision at which all scrolls were written.
    revision: u64,
    place: Place,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    At(u32),
    DeletedAt(u32),
    /// An operation was refused after some of its steps, or after an unanswered attempt.
    Scattered,
}

impl Folder {
    fn bytes(self) -> u64 {
        self.scrolls * self.scroll_bytes
    }

    /// A text that hardly compresses.
    fn text(self, number: u64) -> String {
        let mut bytes = vec![0; self.scroll_bytes as usize];
        Rng::with_seed((u64::from(self.id) << 32) | number).fill(&mut bytes);
        for byte in &mut bytes {
            *byte = LETTERS[usize::from(*byte) % LETTERS.len()];
        }
        String::from_utf8(bytes).unwrap_or_default()
    }
}

impl<'a> Tenant<'a> {
    pub(super) async fn add(
        history: &'a History<'a>,
        name: &'static str,
        keeps_history: bool,
        rng: Rng,
    ) -> Result<Self, Failure> {
        let mut tenant = Self {
            history,
            name,
            keeps_history,
            rng,
            client: None,
            folders: Vec::new(),
            versions: Vec::new(),
            spare_notes: Vec::new(),
            spare_keys: Vec::new(),
            history_bytes: 0,
            has_repeated: false,
        };
        tenant.register(&[201]).await?;
        for number in 0..SPARES {
            let path = format!("spare/{number}");
            tenant.write_note(&path).await?;
            tenant.spare_notes.push(path);
            tenant.write_note("diary").await?;
            let keys = format!("admin/tenants/{name}/keys");
            let key = tenant.send(Method::POST, &keys, r#"{"role":"ro"}"#, &[201]).await?.json();
            tenant.spare_keys.push((text(&key["key_id"]), text(&key["api_key"])));
        }
        Ok(tenant)
    }

    async fn register(&mut self, expected: &[u16]) -> Result<(), Failure> {
        let body = json!({ "tenant_id": self.name }).to_string();
        let added = self.send(Method::POST, "admin/tenants/add", body, expected).await?;
        if added.status != NO_SPACE {
            let key = text(&added.json()["api_key"]);
            self.client = Some(Client::new(self.history.machines.router(), Some(&key)));
            let history_s = (!self.keeps_history).then_some(0);
            self.patch(json!({ "quota_mb": null, "history_s": history_s }), &[200]).await?;
        }
        Ok(())
    }

    /// Returns the bytes that the action has erased.
    pub(super) async fn perform(&mut self, action: Action) -> Result<u64, Failure> {
        if self.client.is_none() {
            self.register(&[201, NO_SPACE]).await?;
        }
        if self.client.is_none() {
            return Ok(0);
        }
        let before = self.stored_bytes();
        let status = match action {
            Action::Fill { has_notes, mib } => Some(self.fill(has_notes, mib * MIB).await?),
            Action::Edit => Some(self.write_note("diary").await?),
            Action::DeleteNote => self.delete_note().await?,
            Action::Delete | Action::Move | Action::Revert => self.change_folder(action).await?,
            Action::DeleteAndErase | Action::Erase => self.erase_folder(action).await?,
            Action::EraseEverything => {
                self.forget_everything();
                Some(self.delete_and_erase("*").await?)
            }
            Action::Purge => Some(self.purge().await?),
            Action::Revoke => self.revoke().await?,
            Action::Quota { percent } => Some(self.try_quota(percent).await?),
            Action::Search => {
                Some(self.send(Method::GET, "search?q=hay", "", &[200]).await?.status)
            }
        };
        if let Some(status) = status {
            let name = format!("{action:?}");
            let event = format!("{} gets {status}", name.split(' ').next().unwrap_or_default());
            self.history.machines.note(&format!("{}: {event}", self.name));
            self.history.count(&event);
        }
        // Without a history, a deletion need not free its space immediately.
        let erases = !matches!(action, Action::Delete);
        Ok(if erases { before.saturating_sub(self.stored_bytes()) } else { 0 })
    }

    /// The bytes of the folders that are certainly on the disks.
    fn stored_bytes(&self) -> u64 {
        let is_kept = |it: &&Folder| self.keeps_history || matches!(it.place, Place::At(_));
        self.folders.iter().filter(is_kept).map(|folder| folder.bytes()).sum()
    }

    async fn fill(&mut self, has_notes: bool, bytes_max: u64) -> Result<u16, Failure> {
        let (id, scroll_bytes) =
            (self.rng.u32(..), if has_notes { NOTE_BYTES } else { FILE_BYTES });
        let mut folder = Folder { id, scrolls: 0, scroll_bytes, revision: 0, place: Place::At(0) };
        let (mut status, mut refusals) = (200, 0);
        while folder.bytes() < bytes_max && refusals < 2 {
            let first = folder.scrolls;
            let (method, target, body, count) = if has_notes {
                let write = |number: u64| {
                    let path = format!("f{id}/0/{number}");
                    json!({ "op": "write", "c": path, "text": folder.text(number) })
                };
                let ops: Vec<_> = (first..first + BATCH_NOTES).map(write).collect();
                let body = format!(r#"{{"ops":{}}}"#, Value::Array(ops));
                (Method::POST, "batch".to_owned(), body, BATCH_NOTES)
            } else {
                let target = format!("files/f{id}/0/{first}?media_type=application/x-test");
                (Method::PUT, target, folder.text(first), 1)
            };
            let response = self.send(method, &target, body, &[200, NO_SPACE]).await?;
            status = response.status;
            if status == NO_SPACE {
                // A flush may bring back the space of the log's copy.
                refusals += 1;
                sleep(4 * POLL).await;
                continue;
            }
            folder.scrolls += count;
            folder.revision = if has_notes {
                response.json()["results"][count as usize - 1]["revision"].as_u64().unwrap_or(0)
            } else {
                response.revision().unwrap_or(0)
            };
        }
        self.folders.extend((folder.scrolls > 0).then_some(folder));
        Ok(status)
    }

    async fn write_note(&mut self, path: &str) -> Result<u16, Failure> {
        let (target, text) = (format!("write/{path}"), format!("hay {}", self.rng.u32(..)));
        let response = self.send(Method::PUT, &target, text.clone(), &[200, NO_SPACE]).await?;
        if response.status == 200 {
            self.versions.push((path.to_owned(), response.revision().unwrap_or(0), text));
        }
        Ok(response.status)
    }

    /// A deletion needs space if the history keeps what it deletes.
    fn deletion_statuses(&self) -> &'static [u16] {
        if self.keeps_history { &[200, NO_SPACE] } else { &[200] }
    }

    async fn delete_note(&mut self) -> Result<Option<u16>, Failure> {
        let Some(path) = self.spare_notes.pop() else { return Ok(None) };
        let (target, expected) = (format!("delete/{path}"), self.deletion_statuses());
        Ok(Some(self.send(Method::DELETE, &target, "", expected).await?.status))
    }

    /// The index of a suitable folder, usually of the largest.
    fn choose(&mut self, is_suitable: impl Fn(Folder) -> bool) -> Option<usize> {
        let all = 0..self.folders.len();
        let suitable: Vec<_> = all.filter(|index| is_suitable(self.folders[*index])).collect();
        if self.rng.u8(..3) == 0 {
            return self.rng.choice(suitable);
        }
        suitable.into_iter().max_by_key(|index| self.folders[*index].bytes())
    }

    async fn change_folder(&mut self, action: Action) -> Result<Option<u16>, Failure> {
        let (keeps_history, room) = (self.keeps_history, HISTORY_BYTES_MAX - self.history_bytes);
        let is_suitable = |folder: Folder| match action {
            _ if folder.bytes() > room => false,
            Action::Revert => keeps_history && folder.place != Place::At(0),
            _ => matches!(folder.place, Place::At(_)),
        };
        let Some(index) = self.choose(is_suitable) else { return Ok(None) };
        let Folder { id, revision, place, .. } = self.folders[index];
        let mut expected: &[u16] = &[200, NO_SPACE];
        let (method, target, next) = match (action, place) {
            (Action::Delete, Place::At(at)) => {
                expected = self.deletion_statuses();
                (Method::DELETE, format!("delete/f{id}/?recursive=true"), Place::DeletedAt(at))
            }
            (Action::Move, Place::At(at)) => {
                let target = format!("move?from=f{id}/{at}/&to=f{id}/{}/", at + 1);
                (Method::POST, target, Place::At(at + 1))
            }
            _ => {
                let target = format!("restore/f{id}/?recursive=true&at={revision}");
                (Method::POST, target, Place::At(0))
            }
        };
        let response = self.send(method, &target, "", expected).await?;
        if response.status == 200 || self.has_repeated || response.text().contains("after changing")
        {
            self.history_bytes += self.folders[index].bytes();
            self.folders[index].place =
                if response.status == 200 { next } else { Place::Scattered };
        }
        Ok(Some(response.status))
    }

    async fn erase_folder(&mut self, action: Action) -> Result<Option<u16>, Failure> {
        let deletes = matches!(action, Action::DeleteAndErase);
        let is_suitable = |it: Folder| deletes != matches!(it.place, Place::DeletedAt(_));
        let folder = self.choose(is_suitable).map(|index| self.folders.remove(index));
        let pattern = if let Some(folder) = folder {
            format!("f{}/", folder.id)
        } else {
            self.versions.retain(|(path, ..)| !path.starts_with("spare/"));
            self.spare_notes.retain(|_| !deletes);
            "spare/".to_owned()
        };
        let status = if deletes {
            self.delete_and_erase(&pattern).await?
        } else {
            self.erase(&pattern).await?
        };
        if let Some(Folder { id, revision, scrolls, .. }) = folder {
            let target = format!("files/f{id}/0/{}?at={revision}", self.rng.u64(..scrolls));
            self.send(Method::GET, &target, "", &[404, 410]).await?;
        }
        Ok(Some(status))
    }

    async fn erase(&mut self, pattern: &str) -> Result<u16, Failure> {
        let target = format!("history/{pattern}?recursive=true");
        Ok(self.send(Method::DELETE, &target, "", &[200, 404]).await?.status)
    }

    async fn delete_and_erase(&mut self, pattern: &str) -> Result<u16, Failure> {
        let (deletion, may_be_old) =
            (format!("delete/{pattern}?recursive=true"), self.history.machines.may_be_old());
        let expected: &[u16] = if may_be_old { &[200, 404, 400] } else { &[200, 404] };
        let target = format!("{deletion}&erase=true");
        let status = self.send(Method::DELETE, &target, "", expected).await?.status;
        if status != 400 {
            return Ok(status);
        }
        self.send(Method::DELETE, &deletion, "", &[200]).await?;
        self.erase(pattern).await
    }

    fn forget_everything(&mut self) {
        self.folders.clear();
        self.versions.clear();
        self.spare_notes.clear();
    }

    async fn purge(&mut self) -> Result<u16, Failure> {
        self.forget_everything();
        self.spare_keys.clear();
        (self.client, self.history_bytes) = (None, 0);
        let target = format!("admin/tenants/{}?purge=true", self.name);
        Ok(self.send(Method::DELETE, &target, "", &[200, 404]).await?.status)
    }

    async fn revoke(&mut self) -> Result<Option<u16>, Failure> {
        let Some((id, secret)) = self.spare_keys.pop() else { return Ok(None) };
        let target = format!("admin/tenants/{}/keys/{id}", self.name);
        let status = self.send(Method::DELETE, &target, "", &[200]).await?.status;
        let mut holder = Client::new(self.history.machines.router(), Some(&secret));
        let obstacle = async || match holder.get("/api/v2/read/diary").await {
            Ok(response) if response.status == 401 => None,
            other => Some(format!("{other:?}")),
        };
        self.history.wait_for("R16: a revoked key is not rejected", 1, obstacle).await?;
        Ok(Some(status))
    }

    /// The change may be refused. Otherwise the next write must find all versions in its budget.
    async fn try_quota(&mut self, percent: u64) -> Result<u16, Failure> {
        let quota_mb = (self.stored_bytes().max(MIB) * percent / 100) as f64 / MIB as f64;
        let status = self.patch(json!({ "quota_mb": quota_mb }), &[200, 409]).await?;
        self.write_note("diary").await?;
        self.patch(json!({ "quota_mb": null }), &[200]).await?;
        Ok(status)
    }

    async fn patch(&mut self, changes: Value, expected: &[u16]) -> Result<u16, Failure> {
        let target = format!("admin/tenants/{}", self.name);
        Ok(self.send(Method::PATCH, &target, changes.to_string(), expected).await?.status)
    }

    /// Makes one attempt to write a few bytes, and describes its failure.
    pub(super) async fn write_briefly(&mut self) -> Result<(), String> {
        let Some(client) = &mut self.client else { return Ok(()) };
        match client.send(Method::PUT, "/api/v2/write/note", &[], "hay").await {
            Ok(response) if response.status == 200 => Ok(()),
            Ok(response) => Err(format!("{} {}", response.status, response.text())),
            Err(error) => Err(error.to_string()),
        }
    }

    /// R8: waits until a write succeeds, after space was freed.
    pub(super) async fn write_again(&mut self) -> Result<(), Failure> {
        let history = self.history;
        let deadline = Instant::now() + history.limit(1);
        loop {
            let before = self.versions.len();
            self.perform(Action::Edit).await?;
            if self.versions.len() > before {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(history.broken("R8: writes do not resume", self.name));
            }
            sleep(POLL).await;
        }
    }

    /// Reads the versions of the small notes, and a sample of each folder's past and present.
    pub(super) async fn check(&mut self) -> Result<(), Failure> {
        const VERSION: &str = "R15: an earlier version is gone";
        const SCROLL: &str = "R1: a scroll is not as it was left";

        let mut reads = Vec::new();
        for (path, revision, text) in self.versions.iter().filter(|_| self.keeps_history) {
            reads.push((VERSION, format!("files/{path}?at={revision}"), Some(text.clone())));
        }
        for folder in &self.folders {
            let Folder { id, revision, .. } = *folder;
            let number = self.rng.u64(..folder.scrolls);
            let text = folder.text(number);
            if self.keeps_history {
                let target = format!("files/f{id}/0/{number}?at={revision}");
                reads.push((VERSION, target, Some(text.clone())));
            }
            if let Place::At(at) | Place::DeletedAt(at) = folder.place {
                let text = (folder.place == Place::At(at)).then_some(text);
                reads.push((SCROLL, format!("files/f{id}/{at}/{number}"), text));
            }
        }
        for (what, target, text) in reads {
            let found = self.send(Method::GET, &target, "", &[200, 404, 410]).await?;
            let is_right = match text {
                Some(text) => found.status == 200 && found.body == text,
                None => found.status == 404,
            };
            if !is_right {
                let details = format!("{target} of {} gets {}", self.name, found.status);
                return Err(self.history.broken(what, &details));
            }
        }
        Ok(())
    }

    /// Repeats a request until it has a final status, which must be one of `expected`.
    async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
        expected: &[u16],
    ) -> Result<Response, Failure> {
        let (history, name, body) = (self.history, self.name, body.into());
        let (target, key) = (format!("/api/v2/{path}"), self.rng.u64(..).to_string());
        let mut headers = vec![("accept", "application/json")];
        headers.extend((method != Method::GET).then_some(("idempotency-key", key.as_str())));
        let mut admin = history.admin();
        self.has_repeated = false;
        let own = self.client.as_mut().filter(|_| !path.starts_with("admin/"));
        let client = own.unwrap_or(&mut admin);
        let deadline = Instant::now() + history.limit(3);
        loop {
            let sent = client.send(method.clone(), &target, &headers, body.clone()).await;
            let (status, answer) = match sent {
                Ok(response) if expected.contains(&response.status) => return Ok(response),
                Ok(response) => (response.status, response.text()),
                Err(error) => (0, error.to_string()),
            };
            let answer: String = answer.chars().take(400).collect();
            let details = format!("{method} {path} of {name} gets {status} {answer}");
            let what = match status {
                0 | 202 | 408 | 429 | 503 if Instant::now() < deadline => {
                    history.machines.note(&details);
                    self.has_repeated = true;
                    sleep(POLL).await;
                    continue;
                }
                0 | 202 | 408 | 429 | 503 => "R8: a request gets no final answer",
                NO_SPACE => "R8: a request that needs no space is refused",
                410 => "R15: an earlier version is gone",
                _ => "R11: a request gets a wrong answer",
            };
            return Err(history.broken(what, &details));
        }
    }
}

fn text(string: &Value) -> String {
    string.as_str().unwrap_or_default().to_owned()
}
