//! Faults that the users' client must hide: those of their laptop, its links and its routers.

use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;
use tokio::time::sleep;

use super::links::{DISTURBANCES, Effect, between, from_to};
use super::{Injection, Nemesis};
use crate::cluster::Host;
use crate::run::plan::{chance, milliseconds, pick};

/// Time for which responses are lost. Some clients have begun a health check at its end.
const LOST_RESPONSES_MS: RangeInclusive<u64> = 100..=900;
/// Time in which a client begins its first retry.
const RETRY_TIME: Duration = Duration::from_millis(150);

impl Nemesis<'_> {
    /// The routers of the users, in the order of their URLs.
    fn user_routers(&self) -> &[Host] {
        self.plan.users.as_ref().map_or(&self.plan.load.routers, |users| &users.routers)
    }

    /// Usually the first router, with which every new client begins.
    pub(super) fn choose_user_router(&self, rng: &mut Rng) -> Host {
        if chance(rng, 80) { self.user_routers()[0] } else { pick(rng, self.user_routers()) }
    }

    pub(super) async fn hang_router(&self, mut injection: Injection) -> bool {
        let target = self.choose_user_router(&mut injection.rng);
        self.pause(Injection { target, ..injection }).await
    }

    /// The users hang before they notice that their responses are lost, or while a retry connects.
    pub(super) async fn hang_users(&self, Injection { duration, mut rng, .. }: Injection) -> bool {
        let (Some(users), Some(_claim)) = (self.load.users(), self.machines.claim(Host::Laptop))
        else {
            return false;
        };
        self.lose_responses_once(&mut rng).await;
        if rng.bool() {
            for router in self.user_routers() {
                self.cluster.hold_new_connections(Host::Laptop, *router, RETRY_TIME);
            }
            sleep(RETRY_TIME).await;
        }
        users.hang();
        sleep(duration).await;
        self.cluster.resume(Host::Laptop);
        true
    }

    pub(super) async fn lose_responses(&self, mut injection: Injection) {
        for _ in 0..DISTURBANCES {
            self.lose_responses_once(&mut injection.rng).await;
            sleep(injection.duration / DISTURBANCES).await;
        }
    }

    async fn lose_responses_once(&self, rng: &mut Rng) {
        let links = from_to(self.user_routers(), &[Host::Laptop]);
        self.links.cut(links, milliseconds(rng, LOST_RESPONSES_MS)).await;
        for router in self.user_routers() {
            self.cluster.reset_connections(Host::Laptop, *router);
        }
    }

    /// The router gets each request well before it learns that the client has left.
    pub(super) async fn delay_calls(&self, Injection { duration, mut rng, .. }: Injection) {
        let router = self.choose_user_router(&mut rng);
        self.cluster.stall_connections(Host::Laptop, router, duration);
        self.cluster.hold_new_connections(Host::Laptop, router, duration);
        // The backlog arrives in a quarter of the time.
        sleep(duration + duration / 4).await;
    }

    /// In either direction, or in both.
    pub(super) async fn drop_large_calls(&self, Injection { duration, mut rng, .. }: Injection) {
        let mut links = between(&[Host::Laptop], &[self.choose_user_router(&mut rng)]);
        rng.shuffle(&mut links);
        links.truncate(rng.usize(1..=2));
        self.links.hold((links, Effect::DropLarge), duration).await;
    }
}
