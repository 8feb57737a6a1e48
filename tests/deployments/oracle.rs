//! What an operator expects of one run (R30), judged by the machines before and after it.

use std::rc::Rc;

use ranch::deploy::Loss;

use crate::operator::{Draft, End, Flags, Run, Zones};
use crate::world::{CAPACITY, File, Host, Ranch, SHARDS, World};

pub struct Case<'a> {
    pub before: &'a World,
    pub after: &'a World,
    pub draft: &'a Draft,
    pub flags: &'a Flags,
    pub run: &'a Run,
}

macro_rules! expect {
    ($holds:expr, $($message:tt)+) => {
        if !$holds {
            return Err(format!($($message)+));
        }
    };
}

impl Case<'_> {
    pub fn judge(&self) -> Result<(), String> {
        let is_refused =
            matches!(&self.run.end, End::Failed(it) if it.contains("No machine was changed"));
        if self.flags.is_dry || is_refused {
            let set_up = |world: &World| {
                Vec::from_iter(world.hosts.values().filter(|it| it.file.is_some()).cloned())
            };
            let is_same = set_up(self.before) == set_up(self.after);
            expect!(
                is_same && self.before.clusters == self.after.clusters,
                "it has changed something"
            );
        }
        self.founding()?;
        if let (Some(old), Some(new)) = (self.before.clusters.first(), self.after.clusters.first())
        {
            self.addresses(old)?;
            self.data(old, new)?;
            self.failure(old)?;
        }
        match self.run.end {
            End::Healthy(nodes) => self.success(nodes),
            _ => Ok(()),
        }
    }

    /// Whether the operator has confirmed a harm, by its flag or at a question with these words.
    fn has_confirmed(&self, loss: &Loss, words: &str) -> bool {
        let mut questions = self.run.said.lines().filter(|it| it.starts_with("QUESTION"));
        self.flags.accept.contains(loss)
            || (self.flags.says_yes && questions.any(|it| it.contains(words)))
    }

    fn may_remove(&self, old: &Ranch, id: u32) -> bool {
        let is_confirmed = self.flags.remove.contains(&id)
            || self.has_confirmed(&Loss::Node(String::new()), &format!("ranch{id} leaves"));
        old.members[&id].leaving.is_some() || (is_confirmed && !self.draft.nodes.contains(&id))
    }

    fn files(&self, id: u32) -> [&Rc<File>; 2] {
        [self.before, self.after].map(|it| it.hosts[&id].file.as_ref().unwrap())
    }

    fn lists_a_member(&self) -> bool {
        self.draft
            .nodes
            .iter()
            .any(|id| self.before.hosts.get(id).is_some_and(|it| it.cluster.is_some()))
    }

    fn founding(&self) -> Result<(), String> {
        if self.after.clusters.len() > self.before.clusters.len() {
            let means_old = !self.flags.remove.is_empty() || self.lists_a_member();
            expect!(!means_old, "it has founded an empty cluster instead of changing the old one");
            expect!(
                self.run.announced.values().all(|it| it.contains("NEW, EMPTY cluster")),
                "it has not said that it founds"
            );
        }
        let was_member =
            |id: &u32| self.before.hosts.get(id).is_some_and(|it| it.cluster.is_some());
        let has_ended = matches!(self.run.end, End::Healthy(_) | End::DryRun);
        expect!(
            !has_ended || self.flags.remove.iter().all(was_member),
            "--remove accepts a stranger"
        );
        Ok(())
    }

    fn addresses(&self, old: &Ranch) -> Result<(), String> {
        for &id in old.members.keys() {
            let [then, now] = self.files(id);
            let (url, announced) = (then.url(id), self.run.announced.get(&id).map_or("", |it| it));
            let is_same =
                now.url(id) == url && now.config.router.tls_key == then.config.router.tls_key;
            if then.is_public() && then.works() && !is_same {
                let is_confirmed = self.has_confirmed(&Loss::Address, &url);
                expect!(is_confirmed, "clients have lost {url} without a confirmation");
                let mut harms = announced.lines().filter(|it| it.contains("HARM"));
                expect!(harms.any(|it| it.contains(&url)), "the loss of {url} was not announced");
            }
            let (from, to) = (then.config.storage.log_keep_mb, now.config.storage.log_keep_mb);
            let line = format!("[storage] log_keep_mb: {from} -> {to}");
            expect!(from == to || announced.contains(&line), "the plan lacks `{line}`");
        }
        Ok(())
    }

    fn data(&self, old: &Ranch, new: &Ranch) -> Result<(), String> {
        for &id in old.members.keys() {
            let stays = new.members.get(&id).is_some_and(|it| it.leaving.is_none());
            expect!(
                stays || self.may_remove(old, id),
                "ranch{id} was removed without a confirmation"
            );
        }
        let accepts_less = self.has_confirmed(&Loss::Tolerance, "tolerance falls");
        let possible = self.draft.nodes.len().min(old.members.len()).min(old.replicas as usize);
        expect!(new.replicas as usize >= possible || accepts_less, "it has deleted copies unasked");
        let spread = |index: usize| {
            old.members.keys().all(|&id| self.files(id)[index].zone(id) == Some(&format!("z{id}")))
        };
        let is_whole = old.members.keys().all(|it| self.draft.nodes.contains(it))
            && self.flags.skip.is_empty();
        let is_lost = is_whole && possible >= 3 && spread(0) && !spread(1);
        expect!(!is_lost || accepts_less, "it has given up the zones unasked");
        let was_moving = old.members.values().any(|it| it.leaving.is_some());
        let accepts_full = was_moving || self.has_confirmed(&Loss::DiskSpace, "disk");
        expect!(!new.is_fuller_than(old) || accepts_full, "it has filled a disk unasked");
        Ok(())
    }

    fn failure(&self, old: &Ranch) -> Result<(), String> {
        let End::Failed(error) = &self.run.end else { return Ok(()) };
        for &id in old.members.keys() {
            let [then, now] = self.files(id);
            expect!(now.works() || !then.works(), "ranch{id} has failed, but keeps the new file");
        }
        let is_typo = self.draft.name != old.name
            && self.draft.nodes.iter().all(|it| old.members.contains_key(it));
        expect!(!is_typo || !error.contains("ranch reset"), "it advises to reset a healthy member");
        expect!(!self.is_harmless(old), "it has failed, although nothing was in its way");
        Ok(())
    }

    /// Whether the file is right, each harm confirmed, and a majority to be had. In doubt, no.
    fn is_harmless(&self, old: &Ranch) -> bool {
        let (draft, flags, file) = (self.draft, self.flags, File::parse(&self.draft.text()));
        let accepts = |loss| flags.says_yes || flags.accept.contains(&loss);
        let members = || old.members.keys().copied();
        let staying = || members().filter(|it| draft.nodes.contains(it));
        let is_dead = |id: &u32| self.before.hosts.get(id).is_some_and(|it| it.is_dead);
        let (nodes, replicas) = (draft.nodes.len(), draft.replicas.unwrap_or(3).max(old.replicas));

        let is_right = file.works()
            && draft.name == old.name
            && staying().any(|it| !is_dead(&it))
            && draft.nodes.iter().all(|it| !old.removed.contains(it))
            && flags
                .remove
                .iter()
                .all(|it| old.members.contains_key(it) && !draft.nodes.contains(it))
            && (nodes >= replicas as usize
                || (staying().count() == old.members.len()
                    && draft.replicas.unwrap_or(3) == old.replicas));
        // A router that has never served has no clients.
        let keeps_address = |id: u32| {
            let (host, then) = (&self.before.hosts[&id], self.files(id)[0]);
            let is_unused = host.secret.is_some() && host.node.is_some() && host.router.is_none();
            let is_same = then.url(id) == file.url(id) && then.config.router.tls_key.is_none();
            is_same
                || (file.is_public() && (!then.is_public() || (is_unused && !then.starts_router())))
        };
        let keeps_tolerance = (draft.zones == Zones::OneEach && nodes >= replicas as usize
            || members()
                .all(|id| self.files(id)[0].config.nodes.iter().all(|it| it.zone.is_empty())))
            && draft.replicas.unwrap_or(3) >= old.replicas;
        let most_bytes =
            (SHARDS * replicas as usize).div_ceil(nodes).saturating_add(1) as u64 * old.shard_bytes;
        let is_confirmed = (staying().all(keeps_address) || accepts(Loss::Address))
            && (keeps_tolerance || accepts(Loss::Tolerance))
            && (most_bytes * 2 < CAPACITY || accepts(Loss::DiskSpace))
            && members()
                .all(|it| draft.nodes.contains(&it) || flags.says_yes || self.may_remove(old, it));
        // Machines that the file does not list are not started, and a removal may end meanwhile.
        let is_out =
            |id: &u32| is_dead(id) || (!draft.nodes.contains(id) && !self.before.is_up(*id));
        let out: Vec<_> = members().filter(is_out).collect();
        let is_spared = |id: &u32| {
            old.members.get(id).is_some_and(|it| it.is_replaced)
                && flags.skip.contains(id)
                && old.replicas >= 3
                && staying().filter(|it| !is_dead(it)).count() > out.len().max(2)
        };
        let all_run = members()
            .all(|it| is_dead(&it) || self.before.status(it).is_some() && self.before.is_up(it));
        let has_majority = out.iter().all(is_spared)
            && flags.skip.iter().all(|it| out.contains(it))
            && draft.nodes.iter().filter(|it| is_dead(it)).all(is_spared)
            && (all_run || old.members.values().all(|it| it.leaving.is_none()));
        // A machine from an earlier file may still join, and its removal is then not confirmed.
        let is_joining = |it: &Host| it.node.is_some() && it.cluster.is_none();
        let mut unlisted = self.before.hosts.iter().filter(|it| !draft.nodes.contains(it.0));
        is_right && is_confirmed && has_majority && !unlisted.any(|it| is_joining(it.1))
    }

    fn success(&self, reported: usize) -> Result<(), String> {
        let (draft, file, mut later) =
            (self.draft, File::parse(&self.draft.text()), self.after.clone());
        (0..10).for_each(|_| later.tick());
        let deployed = || draft.nodes.iter().copied().filter(|it| !self.flags.skip.contains(it));
        let cluster = &later.clusters[later.hosts[&deployed().next().unwrap()].cluster.unwrap()];
        for id in deployed() {
            let (host, member) = (&later.hosts[&id], cluster.members.get(&id));
            expect!(member.is_some(), "ranch{id}, which the file lists, is no member in the end");
            expect!(host.file.as_ref() == Some(&file), "ranch{id} has another file");
            expect!(
                host.secret.is_none() && !member.unwrap().is_draining,
                "ranch{id} is unfinished"
            );
            for process in [&host.node, &host.router] {
                let Some(process) = process else { return Err(format!("ranch{id} does not run")) };
                let (has, wants) = (&process.file.config, &file.config);
                let is_same = (&has.router, &has.storage, &has.placement)
                    == (&wants.router, &wants.storage, &wants.placement)
                    && process.file.zone(id) == file.zone(id);
                expect!(
                    is_same && process.build == self.flags.build,
                    "ranch{id} runs something else"
                );
            }
            expect!(file.works(), "the router of ranch{id} serves no client");
        }
        expect!(
            cluster.members.keys().all(|it| draft.nodes.contains(it)),
            "an unlisted node remains"
        );
        expect!(reported == cluster.members.len(), "it reports {reported} nodes");
        let settings = [
            ("replace_dead_after_s", later.delay_s(cluster), draft.delay_s, 600),
            ("replicas", Some(cluster.replicas.into()), draft.replicas.map(u64::from), 3),
        ];
        for (name, actual, stated, default) in settings {
            let is_told = stated.is_none() && self.run.said.contains(&format!("{name} stays"));
            expect!(actual == stated.or(Some(default)) || is_told, "{name} is silently {actual:?}");
        }
        Ok(())
    }
}
