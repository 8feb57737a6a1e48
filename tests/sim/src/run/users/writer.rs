//! A user who writes, appends to and takes a few scrolls, some of them larger than a packet.

use std::fmt;

use ranch_http_client::api::{Contents, PhextClient, Precondition};
use ranch_http_client::{Call, ClientError, Effect};
use ranch_platform::host;
use ranch_proto::Coordinate;
use serde_json::{Value, json};

use super::possible::Possible;
use super::{Session, TAKEN, late_attempt};
use crate::run::failure::{Failure, ensure};
use crate::run::plan::{chance, pick};

const SCROLLS: usize = 3;
/// Size of a large text, in bytes. The client compresses it, and it still needs several packets.
const LARGE_BYTES: usize = 5_000;
const LARGE_PERCENT: u32 = 25;
/// Percentage of the changes of an existing scroll that begin with a refused write.
const REFUSED_PERCENT: u32 = 30;
/// Percentage of these writes whose first attempt is held back.
const LATE_PERCENT: u32 = 50;

pub struct Writer {
    session: Session,
    number: u32,
    changes: u32,
    scrolls: Vec<Scroll>,
}

struct Scroll {
    at: Coordinate,
    text: Possible<Option<Text>>,
    /// The revision with which the last change was acknowledged.
    revision: Option<u64>,
}

/// Unique words that end with `;`. The padding of a large one follows a `:`.
#[derive(Clone, PartialEq)]
struct Text(String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Write,
    Append,
    /// A batch that reads a scroll and deletes it.
    Take,
    /// A batch that reads a scroll and overwrites it.
    Exchange,
}

/// The answer to a change.
struct Changed {
    revision: Option<u64>,
    /// The result of a batch's read.
    read: Option<Value>,
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.0.split_terminator(';').filter_map(|word| word.split(':').next());
        write!(f, "{} ({} bytes)", words.collect::<Vec<_>>().join(" "), self.0.len())
    }
}

impl Writer {
    pub fn new(number: u32, session: Session) -> Self {
        let scroll = |index| Scroll {
            at: Coordinate::Numeric([1, 1, 1, 1, 1, 1, 1, number, index]),
            text: Possible::new(None),
            revision: None,
        };
        Self { session, number, changes: 0, scrolls: (1..=SCROLLS as u32).map(scroll).collect() }
    }

    pub async fn run(mut self) -> Result<(), Failure> {
        use Change::{Append, Exchange, Take, Write};

        while self.session.next_turn().await? {
            let rng = &mut self.session.rng;
            let index = rng.usize(..SCROLLS);
            match self.scrolls[index].text.certain().filter(|_| chance(rng, 80)).cloned() {
                Some(old @ Some(_)) if chance(rng, REFUSED_PERCENT) => {
                    if self.session.laptop.plan.keeps_refusals && chance(rng, LATE_PERCENT) {
                        self.changes += 1;
                        let name = format!("late-{}-{}", self.number, self.changes);
                        late_attempt::run(&mut self.session, &name).await?;
                    } else if self.claim(index).await? {
                        // Without the scroll, an abandoned attempt of the claim could succeed.
                        self.change(index, Take, old).await?;
                    }
                }
                Some(old) => {
                    let all = [Write, Append, Append, Take, Exchange];
                    let change = pick(rng, if old.is_some() { &all[..] } else { &all[..2] });
                    self.change(index, change, old).await?;
                }
                None => _ = self.read(index).await?,
            }
        }
        for index in 0..SCROLLS {
            self.read(index).await??;
        }
        Ok(())
    }

    fn client(&self) -> PhextClient {
        PhextClient { http: self.session.http.clone(), phext: None, tenant: None }
    }

    async fn read(&mut self, index: usize) -> Result<Result<(), ClientError>, Failure> {
        let (client, scroll) = (self.client(), &mut self.scrolls[index]);
        let (what, at) = (format!("Read of {}", scroll.at), &scroll.at);
        let found = match self.session.laptop.call(&what, true, client.read_current(at)).await? {
            Ok(found) => found,
            Err(error) => return Ok(Err(error)),
        };
        let text = |contents: &Contents| Text(String::from_utf8_lossy(&contents.bytes).into());
        let seen = found.as_ref().map(|found| text(&found.contents));
        scroll.observe(seen, found.map(|found| found.revision)).map(Ok)
    }

    /// Tries to create a scroll that exists. Returns whether the refusal has arrived.
    async fn claim(&mut self, index: usize) -> Result<bool, Failure> {
        let (client, word) = (self.client(), self.next_word());
        let (at, is_batch) = (&self.scrolls[index].at, self.session.rng.bool());
        let what = format!("Claim of {at} with {word:?}");
        let is_refused = async {
            let result = if is_batch {
                let op = json!({ "op": "write", "c": at.to_string(), "text": word.0, "if_rev": 0 });
                read_and(&client, op).await.map(drop)
            } else {
                client.write(at, word.0.into(), Some(Precondition::Absent), &[]).await.map(drop)
            };
            match result {
                Err(error) if error.is_precondition() => Ok(true),
                other => other.map(|()| false),
            }
        };
        let is_refused = self.session.laptop.call(&what, true, is_refused).await?.ok();
        ensure(is_refused != Some(false), || format!("R3: {what} has replaced the scroll"))?;
        Ok(is_refused.is_some())
    }

    async fn change(
        &mut self,
        index: usize,
        change: Change,
        old: Option<Text>,
    ) -> Result<(), Failure> {
        let (client, word) = (self.client(), self.next_word());
        let scroll = &mut self.scrolls[index];
        let new = match (change, old) {
            (Change::Take, _) => None,
            (Change::Append, Some(Text(old))) => Some(Text(old + &word.0)),
            _ => Some(word.clone()),
        };
        let what = format!("{change:?} of {} with {word:?}", scroll.at);
        let sent = send(&client, change, &scroll.at, &word);
        match self.session.laptop.call(&what, true, sent).await? {
            Ok(Changed { revision, read }) => {
                if let Some(read) = read {
                    let text = read["text"].as_str().map(|text| Text(text.to_owned()));
                    ensure(text.is_some(), || {
                        format!("R3: a batch has lost the text of {}: {read}", scroll.at)
                    })?;
                    scroll.observe(text, read["revision"].as_u64())?;
                    host::reached(TAKEN);
                }
                (scroll.text, scroll.revision) = (Possible::new(new), revision);
            }
            Err(ClientError::GaveUp { effect: Effect::Unknown, .. }) => {
                scroll.text.add(new);
                scroll.revision = None;
            }
            Err(_) => {}
        }
        Ok(())
    }

    fn next_word(&mut self) -> Text {
        self.changes += 1;
        let rng = &mut self.session.rng;
        let padding_bytes = if chance(rng, LARGE_PERCENT) { LARGE_BYTES } else { 0 };
        let padding: String = (0..padding_bytes).map(|_| rng.alphanumeric()).collect();
        Text(format!("u{}-{}:{padding};", self.number, self.changes))
    }
}

impl Scroll {
    /// The revision shows a write that was applied twice, although the text is the same.
    fn observe(&mut self, text: Option<Text>, revision: Option<u64>) -> Result<(), Failure> {
        self.text.observe(&self.at.to_string(), text)?;
        let acknowledged = std::mem::replace(&mut self.revision, revision);
        ensure(acknowledged.zip(revision).is_none_or(|(first, now)| first == now), || {
            format!("R3: {} has the revision {revision:?} instead of {acknowledged:?}", self.at)
        })
    }
}

async fn send(
    client: &PhextClient,
    change: Change,
    at: &Coordinate,
    Text(word): &Text,
) -> Result<Changed, ClientError> {
    let (path, text) = (at.to_string(), word.clone().into());
    let reply = match change {
        Change::Write => client.write(at, text, None, &[]).await?,
        Change::Append => client.append(at, text, false, None).await?,
        Change::Take => return read_and(client, json!({ "op": "delete", "c": path })).await,
        Change::Exchange => {
            return read_and(client, json!({ "op": "write", "c": path, "text": word })).await;
        }
    };
    Ok(Changed { revision: reply.revision, read: None })
}

/// Sends an atomic batch that reads a scroll before `op` changes it.
async fn read_and(client: &PhextClient, op: Value) -> Result<Changed, ClientError> {
    let batch = json!({ "ops": [{ "op": "read", "c": op["c"] }, op] });
    let call = Call::post("/api/v2/batch", "sending a batch").with_json(&batch);
    let answer: Value = client.http.ask_json(&call).await?;
    let results = &answer["results"];
    Ok(Changed { revision: results[1]["revision"].as_u64(), read: Some(results[0].clone()) })
}
