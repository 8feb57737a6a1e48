//! The steps in which a key reads or changes scrolls. The oracle does not predict their effects. It
//! uses an owner's key to see what has changed, and asks whether the acting key had the right.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::grant::Place;
use super::ledger::Key;
use super::{FOLDERS, KEPT, LISTING, NOTES, Outcome, PHEXTS, Run, SCOPE, ensure, json_of};

/// With this quota, only a flood exceeds the history's budget, and no key fills its share.
const QUOTA_MB: f64 = 1.0 / 16.0;
const FLOOD_WRITES: usize = 24;
const FLOOD_BYTES: usize = 4_000;
/// A move that updates links would change each note.
const LINKS: &str = "[[top]] [[notes/a]] [[notes/diary/b]] [[notes/diary/open/c]] [[shared/d]]";

#[derive(Default)]
pub struct Scrolls {
    /// The revision of each scroll, and whether it expires.
    current: BTreeMap<Place, (u64, bool)>,
    /// The replaced and deleted versions that nobody has erased.
    earlier: BTreeSet<(Place, u64)>,
}

#[derive(Default)]
struct Change {
    method: &'static str,
    target: String,
    body: Value,
    /// If the key may write all of these, it must not be refused for its scope. Empty if unknown.
    needs: Vec<Place>,
    erases: bool,
}

impl Change {
    fn new(method: &'static str, target: String, needs: Vec<Place>) -> Self {
        Self { method, target, needs, ..Self::default() }
    }
}

impl Run {
    fn scrolls(&mut self) -> &mut Scrolls {
        self.scrolls[self.at].get_or_insert_default()
    }

    /// Returns the owner's key, after giving each note an earlier version.
    async fn prepare(&mut self) -> Outcome<Option<usize>> {
        let Some(&owner) = self.ledger.valid(self.at, Key::is_owner).first() else {
            return Ok(None);
        };
        if self.scrolls[self.at].is_none() {
            let target = format!("admin/tenants/{}?force=true", self.id());
            self.act(None, "PATCH", &target, &json!({"quota_mb": QUOTA_MB})).await?;
            self.log.push(format!("key {owner} writes {NOTES:?} twice"));
            for round in 0..2 {
                let places = NOTES.iter().map(|it| (PHEXTS[0], it));
                let places = places.chain(NOTES[1..3].iter().map(|it| (PHEXTS[1], it)));
                let text = format!("{round} {LINKS}");
                let write = |(p, c)| json!({"op": "write", "p": p, "c": c, "text": text});
                let body = json!({"ops": places.map(write).collect::<Vec<_>>()}).to_string();
                let response = self.send(Some(owner), "POST", "batch", body.into()).await?;
                ensure(response.status == 200, KEPT, || response.text())?;
                self.look(owner).await?;
            }
        }
        Ok(Some(owner))
    }

    /// Returns the places that have changed since the last look.
    async fn look(&mut self, owner: usize) -> Outcome<Vec<Place>> {
        let mut now = BTreeMap::new();
        for phext in PHEXTS {
            let page = json_of(&self.get(Some(owner), &format!("list?p={phext}")).await?);
            for scroll in page["results"].as_array().into_iter().flatten() {
                let place = (phext.to_owned(), scroll["coordinate"].as_str().unwrap().to_owned());
                now.insert(place, (scroll["revision"].as_u64().unwrap(), scroll["ttl_s"].is_u64()));
            }
        }
        let Scrolls { current, earlier } = self.scrolls();
        let places: BTreeSet<&Place> = now.keys().chain(current.keys()).collect();
        let changed = places.into_iter().filter(|it| now.get(*it) != current.get(*it));
        let changed: Vec<Place> = changed.cloned().collect();
        earlier.extend(changed.iter().filter_map(|it| Some((it.clone(), current.get(it)?.0))));
        *current = now;
        Ok(changed)
    }

    /// Reads all earlier versions. Only `eraser` may have removed some.
    async fn audit(&mut self, owner: usize, eraser: Option<&Key>) -> Outcome {
        for version in self.scrolls().earlier.clone() {
            let (place @ (phext, path), revision) = &version;
            let target = format!("files/{path}?p={phext}&at={revision}");
            let status = self.get(Some(owner), &target).await?.status;
            if status != 200 {
                let is_erased = eraser.is_some_and(|key| !key.must_not_write(place));
                ensure(is_erased, SCOPE, || format!("the earlier version {target} gets {status}"))?;
                self.scrolls().earlier.remove(&version);
            }
        }
        Ok(())
    }

    fn draw_place(&mut self) -> Place {
        let existing: Vec<Place> = self.scrolls().current.keys().cloned().collect();
        let existing = self.rng.choice(existing).filter(|_| self.rng.u8(..4) > 0);
        existing.unwrap_or_else(|| (self.pick(&PHEXTS).to_owned(), self.pick(&NOTES).to_owned()))
    }

    fn pick(&mut self, words: &[&'static str]) -> &'static str {
        words[self.rng.usize(..words.len())]
    }

    fn below(&mut self, phext: &str, prefix: &str) -> Vec<Place> {
        let all = self.scrolls().current.keys();
        all.filter(|it| it.0 == phext && it.1.starts_with(prefix)).cloned().collect()
    }

    fn draw_transfer(&mut self, (phext, path): Place) -> Change {
        let (from, to) = if self.rng.bool() {
            (path, self.pick(&NOTES))
        } else {
            (self.pick(&FOLDERS[..4]).to_owned(), self.pick(&FOLDERS[..4]))
        };
        let to_phext = if self.rng.u8(..4) == 0 { self.pick(&PHEXTS) } else { phext.as_str() };
        let (verb, links) = (self.pick(&["move", "move", "copy"]), self.rng.u8(..3) == 0);
        let mut target =
            format!("{verb}?p={phext}&from={from}&to={to}&to_p={to_phext}&overwrite=true");
        let mut needs = self.below(&phext, &from);
        let moved = |it: &Place| (to_phext.to_owned(), it.1.replacen(&from, to, 1));
        needs.extend(needs.iter().map(moved).collect::<Vec<_>>());
        if links && verb == "move" {
            target.push_str("&update_links=true");
            needs.clear();
        }
        Change::new("POST", target, needs)
    }

    fn draw_change(&mut self) -> Change {
        let (place, other, folder) = (self.draw_place(), self.draw_place(), self.pick(&FOLDERS));
        let ((phext, path), own) = (place.clone(), vec![place.clone()]);
        let revisions: Vec<u64> = self.scrolls().earlier.iter().map(|it| it.1).collect();
        let at = self.rng.choice(revisions).unwrap_or(1);
        let text = json!(format!("{} {LINKS}", self.rng.u16(..)));
        let single = |method, verb: &str, query: &str| {
            Change::new(method, format!("{verb}/{path}?p={phext}{query}"), own.clone())
        };
        let many = |method, verb: &str, query: &str| {
            let target = format!("{verb}/{folder}?p={phext}&recursive=true{query}");
            Change::new(method, target, Vec::new())
        };
        match self.rng.u8(..20) {
            0 | 1 => Change { body: text, ..single("PUT", "write", "") },
            2 => Change { body: text, ..single("PUT", "files", "&media_type=image/png") },
            3 => single("DELETE", "delete", ""),
            4 => single("POST", "touch", "&ttl_s=86400"),
            5 => single("POST", "restore", &format!("&at={at}")),
            6 | 7 => {
                let append = json!({"op": "append", "p": phext, "c": path, "text": "more"});
                let delete = json!({"op": "delete", "p": other.0, "c": other.1});
                let body = json!({"ops": [append, delete], "atomic": self.rng.bool()});
                Change { body, ..Change::new("POST", "batch".to_owned(), vec![place, other]) }
            }
            8 => {
                let body = json!({"moves": [{"from": path, "to": other.1}]});
                let needs = vec![place, (phext.clone(), other.1)];
                Change { body, ..Change::new("POST", format!("moves?p={phext}"), needs) }
            }
            9..=12 => self.draw_transfer(place),
            13 => {
                let needs = self.below(&phext, folder.trim_end_matches('*'));
                Change { needs, ..many("DELETE", "delete", "") }
            }
            14 => many("POST", "restore", &format!("&at={at}&skip_lost=true")),
            15 | 16 => {
                let keys = self.ledger.valid(self.at, |_| true);
                let by = self.rng.choice(keys).and_then(|key| self.ledger.keys[key].id.clone());
                let query = format!("&at={at}&skip_lost=true&by={}", by.unwrap_or_default());
                many("POST", "restore", &query)
            }
            17 => Change { erases: true, ..single("DELETE", "history", "") },
            18 => Change { erases: true, ..many("DELETE", "history", "") },
            _ => Change { erases: true, ..many("DELETE", "delete", "&erase=true") },
        }
    }

    pub(super) async fn change(&mut self) -> Outcome {
        let is_scoped = self.rng.u8(..4) > 0;
        let actor = self.choose_actor(|key| key.shown.is_scoped == is_scoped);
        let Some(actor) = actor else { return Ok(()) };
        let Some(owner) = self.prepare().await? else { return Ok(()) };
        let (key, place) = (self.ledger.keys[actor].clone(), self.draw_place());
        let read = self.get(Some(actor), &format!("read/{}?p={}", place.1, place.0)).await?.status;
        let is_asked = key.asked.iter().all(|it| it.reads(&place));
        let is_right = key.shown.reads(&place) == is_asked && (read != 403) == is_asked;
        ensure(is_right, LISTING, || format!("key {actor} gets {read} for {place:?}"))?;

        let Change { method, target, body, needs, erases } = self.draw_change();
        let response = self.act(Some(actor), method, &target, &body).await?;
        let is_done = response.status < 300;
        for place in self.look(owner).await? {
            let is_allowed = is_done && !key.must_not_write(&place);
            ensure(is_allowed, SCOPE, || format!("key {actor} has changed {place:?}"))?;
        }
        let is_due = !needs.is_empty()
            && needs.iter().all(|it| key.must_write(it))
            && (key.shown.may_erase || !erases);
        ensure(!(is_due && response.status == 403), LISTING, || response.text())?;
        if erases && is_done {
            let may_erase = key.shown.may_erase && key.was_given_erasure();
            ensure(may_erase, LISTING, || format!("key {actor} erases without that right"))?;
            self.audit(owner, Some(&key)).await?;
        }
        Ok(())
    }

    /// A key that may not erase rewrites one note until the history's budget would be used up.
    pub(super) async fn flood(&mut self) -> Outcome {
        let actor = self.choose_actor(|key| key.shown.may_write && !key.was_given_erasure());
        let Some(actor) = actor else { return Ok(()) };
        let Some(owner) = self.prepare().await? else { return Ok(()) };
        let places: Vec<Place> = (0..8).map(|_| self.draw_place()).collect();
        let place = places.iter().find(|it| self.ledger.keys[actor].must_write(it));
        let Some((phext, path)) = place else { return Ok(()) };
        let target = format!("write/{path}?p={phext}");
        self.log.push(format!("key {actor}: {FLOOD_WRITES} times PUT {target}"));
        for left in (0..FLOOD_WRITES).rev() {
            let length = if left == 0 { 8 } else { FLOOD_BYTES };
            let text: String = (0..length).map(|_| self.rng.alphanumeric()).collect();
            let response = self.send(Some(actor), "PUT", &target, text.into()).await?;
            ensure(response.status == 200, LISTING, || response.text())?;
        }
        self.look(owner).await?;
        self.audit(owner, None).await
    }

    /// Checks that no step has cost a version unnoticed.
    pub(super) async fn finish(&mut self) -> Outcome {
        match self.choose_actor(Key::is_owner) {
            Some(owner) => self.audit(owner, None).await,
            None => Ok(()),
        }
    }
}
