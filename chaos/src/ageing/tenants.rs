//! The users of an ageing cluster, and a ledger of what they have stored and deleted.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};

use super::{MIB, judge};
use crate::client::{Client, Response};
use crate::error::HarnessError;
use crate::ranch::{ADMIN_KEY, Ranch};
use crate::wait::until;

const ADMIN: &str = "admin";
/// Has the old files and the secret note.
pub(super) const ARCHIVE: &str = "archive";
/// Has a copy of the secret note until it is purged.
const GUEST: &str = "guest";
/// Has the hot note and the queue.
const AGENT: &str = "agent";
/// Tenants with photos, and the seconds for which they keep earlier versions.
const PHOTOGRAPHERS: [(&str, u64); 2] = [("ann", 0), ("bob", 2)];
const QUEUE_LENGTH: u64 = 5;
const DISK_FULL: u16 = 507;

/// A tenant and a path.
pub(super) type Address = (&'static str, String);

/// Bytes that do not compress. They begin with a [label](Self::label).
#[derive(Clone, Copy)]
struct Content {
    seed: u64,
    length: u64,
}

impl Content {
    fn bytes(self) -> Bytes {
        let mut bytes = vec![0; self.length as usize];
        Rng::with_seed(self.seed).fill(&mut bytes);
        bytes.iter_mut().zip(self.label().bytes()).for_each(|(byte, letter)| *byte = letter);
        bytes.into()
    }

    /// A word that occurs in no other content.
    fn label(self) -> String {
        let mut rng = Rng::with_seed(self.seed);
        std::iter::repeat_with(|| rng.alphanumeric()).take(32).collect()
    }
}

pub(super) struct Tenants {
    clients: BTreeMap<&'static str, Client>,
    /// `None` for a deleted file.
    ledger: BTreeMap<Address, Option<Content>>,
    rng: Rng,
    limit: Duration,
    day: u64,
    /// Bytes of all accepted files, and of the copies that joins and moves have made.
    pub(super) stored_bytes: u64,
}

impl Tenants {
    pub(super) async fn add(
        ranch: &Ranch,
        rng: Rng,
        limit: Duration,
    ) -> Result<Self, HarnessError> {
        let clients = BTreeMap::from([(ADMIN, ranch.client(Some(ADMIN_KEY)))]);
        let mut this =
            Self { clients, ledger: BTreeMap::new(), rng, limit, day: 0, stored_bytes: 0 };
        for (tenant, history_s) in [(ARCHIVE, 86_400), (AGENT, 10)].into_iter().chain(PHOTOGRAPHERS)
        {
            this.add_one(ranch, tenant).await?;
            let (path, body) = (format!("admin/tenants/{tenant}"), json!({"history_s": history_s}));
            this.send(ADMIN, Method::PATCH, &path, body.to_string().into(), &[]).await?;
        }
        Ok(this)
    }

    async fn add_one(&mut self, ranch: &Ranch, tenant: &'static str) -> Result<(), HarnessError> {
        let key = ranch.add_tenant_with(tenant, 1e6, None).await?;
        self.clients.insert(tenant, ranch.client(Some(&key)));
        Ok(())
    }

    /// Repeats a request until it succeeds or gets a `tolerated` status. Fails on other 4xx.
    async fn send(
        &mut self,
        tenant: &str,
        method: Method,
        path: &str,
        body: Bytes,
        tolerated: &[u16],
    ) -> Result<Response, HarnessError> {
        let (target, asked) = (format!("/api/v2/{path}"), format!("{method} {path} of {tenant}"));
        let mut last = (0, String::new());
        let answer = until(&asked, self.limit, async || {
            let client = self.clients.get_mut(tenant)?;
            let answer = client.send(method.clone(), &target, &[], body.clone()).await.ok()?;
            if answer.status < 300 || tolerated.contains(&answer.status) {
                return Some(Some(answer));
            }
            last = (answer.status, answer.text());
            (answer.status < 500 && answer.status != 429).then_some(None)
        });
        let (answer, (status, body)) = (answer.await.ok().flatten(), last);
        answer.ok_or(HarnessError::UnexpectedResponse { asked, status, body })
    }

    /// Returns false if the disks are full.
    async fn put(&mut self, address: Address, length: u64) -> Result<bool, HarnessError> {
        let content = Content { seed: self.rng.u64(..), length };
        let (tenant, path, bytes) = (address.0, format!("files/{}", address.1), content.bytes());
        let answer = self.send(tenant, Method::PUT, &path, bytes.clone(), &[DISK_FULL]).await?;
        // An earlier attempt may have been applied without an answer.
        let is_stored = answer.status != DISK_FULL || self.read(&address).await? == Some(bytes);
        if is_stored {
            self.ledger.insert(address, Some(content));
            self.stored_bytes += length;
        }
        Ok(is_stored)
    }

    async fn read(&mut self, (tenant, path): &Address) -> Result<Option<Bytes>, HarnessError> {
        let path = format!("files/{path}");
        let answer = self.send(tenant, Method::GET, &path, Bytes::new(), &[404]).await?;
        Ok((answer.status != 404).then_some(answer.body))
    }

    async fn delete(&mut self, address: Address) -> Result<(), HarnessError> {
        let path = format!("delete/{}", address.1);
        self.send(address.0, Method::DELETE, &path, Bytes::new(), &[404]).await?;
        self.ledger.insert(address, None);
        Ok(())
    }

    pub(super) async fn store_archive(&mut self, bytes: u64) -> Result<(), HarnessError> {
        for number in 0..bytes / (2 * MIB) {
            self.put((ARCHIVE, format!("old/{number}.jpg")), 2 * MIB).await?;
        }
        Ok(())
    }

    /// Stores a photo and its preview, saves the hot note, and advances the queue. Returns false if
    /// the disks are full.
    pub(super) async fn live_a_day(&mut self) -> Result<bool, HarnessError> {
        self.day += 1;
        let (day, (tenant, _)) = (self.day, PHOTOGRAPHERS[self.rng.usize(..PHOTOGRAPHERS.len())]);
        if day.is_multiple_of(20) {
            let path = format!("uploads/video.mp4?upload=u{day}&size={MIB}&offset=0");
            let piece = Content { seed: self.rng.u64(..), length: MIB / 4 }.bytes();
            // A tenant may have only so many unfinished uploads.
            self.send(tenant, Method::PUT, &path, piece, &[429, DISK_FULL]).await?;
        }
        self.delete((AGENT, format!("queue/{}.job", day.saturating_sub(QUEUE_LENGTH)))).await?;
        for (address, lengths) in [
            ((tenant, format!("photos/{day:06}.raw")), MIB / 4..3 * MIB),
            ((tenant, format!("photos/{day:06}.jpg")), 10_000..60_000),
            ((AGENT, "hot.bin".to_owned()), 100..20_000),
            ((AGENT, format!("queue/{day}.job")), 100..20_000),
        ] {
            let length = self.rng.u64(lengths);
            if !self.put(address, length).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The photos and previews with their lengths, in a random order.
    fn photos(&mut self) -> Vec<(Address, u64)> {
        let photos = self.ledger.iter().filter(|(at, _)| at.1.starts_with("photos/"));
        let mut photos: Vec<_> = photos
            .filter_map(|(at, content)| Some((at.clone(), content.as_ref()?.length)))
            .collect();
        self.rng.shuffle(&mut photos);
        photos
    }

    pub(super) async fn delete_one(&mut self) -> Result<(), HarnessError> {
        let Some((address, _)) = self.photos().pop() else { return Ok(()) };
        self.delete(address).await
    }

    /// Deletes photos that amount to half of all data, and says which.
    pub(super) async fn delete_half(&mut self) -> Result<&'static str, HarnessError> {
        let mut photos = self.photos();
        let which = match self.rng.u8(..3) {
            0 => {
                photos.sort_by_key(|(_, length)| Reverse(*length));
                "the largest files"
            }
            1 => {
                photos.sort_by_key(|((tenant, _), _)| *tenant);
                "one tenant's files first"
            }
            _ => "random files",
        };
        let mut left = self.ledger.values().flatten().map(|it| it.length).sum::<u64>() / 2;
        for (address, length) in photos {
            let Some(rest) = left.checked_sub(length) else { break };
            self.delete(address).await?;
            left = rest;
        }
        Ok(which)
    }

    pub(super) async fn wait_until_writable(&mut self) -> Result<(), HarnessError> {
        for tenant in [ARCHIVE, AGENT] {
            self.send(tenant, Method::PUT, "write/probe.md", "hello".into(), &[]).await?;
        }
        Ok(())
    }

    /// Stores a note of 12 kB for the archive and a new guest, and returns its beginning.
    pub(super) async fn store_secret(&mut self, ranch: &Ranch) -> Result<String, HarnessError> {
        let note: String =
            std::iter::repeat_with(|| self.rng.alphanumeric()).take(12_000).collect();
        self.add_one(ranch, GUEST).await?;
        for tenant in [ARCHIVE, GUEST] {
            self.send(tenant, Method::PUT, "write/setup.md", note.clone().into(), &[]).await?;
        }
        Ok(note[..32].to_owned())
    }

    pub(super) async fn erase_secret(&mut self) -> Result<(), HarnessError> {
        self.send(ARCHIVE, Method::PUT, "write/setup.md", "public".into(), &[]).await?;
        self.send(ARCHIVE, Method::DELETE, "history/setup.md", Bytes::new(), &[]).await?;
        let purge = format!("admin/tenants/{GUEST}?purge=true");
        self.send(ADMIN, Method::DELETE, &purge, Bytes::new(), &[404]).await.map(drop)
    }

    fn archive(&self) -> impl Iterator<Item = (&Address, Content)> {
        let files = self.ledger.iter().filter(|(at, _)| at.0 == ARCHIVE);
        files.filter_map(|(at, content)| Some((at, (*content)?)))
    }

    /// A random photo of the archive, and a word in it.
    pub(super) fn old_photo(&mut self) -> Option<(Address, String)> {
        let photos: Vec<_> = self.archive().map(|(at, it)| (at.clone(), it.label())).collect();
        self.rng.choice(photos)
    }

    pub(super) async fn erase_photo(&mut self, address: Address) -> Result<(), HarnessError> {
        let history = format!("history/{}", address.1);
        self.delete(address).await?;
        self.send(ARCHIVE, Method::DELETE, &history, Bytes::new(), &[]).await.map(drop)
    }

    pub(super) async fn move_archive(&mut self, shard: u32) -> Result<(), HarnessError> {
        self.stored_bytes += self.archive().map(|(_, it)| it.length).sum::<u64>();
        let path = format!("admin/tenants/{ARCHIVE}/move?shard={shard}&force=true");
        self.send(ADMIN, Method::POST, &path, Bytes::new(), &[]).await.map(drop)
    }

    /// The bytes in the ledger, plus the history and the unfinished uploads.
    pub(super) async fn live_bytes(&mut self) -> Result<u64, HarnessError> {
        let mut bytes: u64 = self.ledger.values().flatten().map(|it| it.length).sum();
        for tenant in [ARCHIVE, AGENT].into_iter().chain(PHOTOGRAPHERS.map(|(tenant, _)| tenant)) {
            bytes += self.usage(tenant, &["history_bytes", "upload_bytes"]).await?;
        }
        Ok(bytes)
    }

    /// Waits until deleted photos have left the history. Only then can the nodes free their space.
    pub(super) async fn wait_for_expiry(&mut self) -> Result<(), HarnessError> {
        for (tenant, _) in PHOTOGRAPHERS {
            until("deleted photos to leave the history", self.limit, async || {
                (self.usage(tenant, &["history_bytes"]).await.ok()? < MIB).then_some(())
            })
            .await?;
        }
        Ok(())
    }

    /// The sum of some figures about a tenant's storage.
    async fn usage(&mut self, tenant: &str, names: &[&str]) -> Result<u64, HarnessError> {
        let answer = self.send(tenant, Method::GET, "usage", Bytes::new(), &[]).await?;
        let usage: Value = answer.parse("usage")?;
        Ok(names.iter().filter_map(|name| usage["storage"][name].as_u64()).sum())
    }

    /// Reads every file that was ever stored.
    pub(super) async fn check_contents(&mut self) -> Result<(), HarnessError> {
        for (address, content) in self.ledger.clone() {
            let is_same = self.read(&address).await? == content.map(Content::bytes);
            judge(is_same, format!("{address:?} differs from its last write or deletion"))?;
        }
        Ok(())
    }
}
