//! Keeps a client's routers and CA in sync with a stored [`Login`], and that login with its
//! cluster.
//!
//! A client asks a router for news before its first request there, and then periodically. Addresses
//! change only by an answer that a majority has confirmed, so a stale router cannot undo a change.
//! The CA needs no confirmation, because a router with an older CA fails the handshake.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::HeaderValue;
use parking_lot::Mutex;
use ranch_api::logins::RouterList;
use tokio::time::sleep;

use crate::routers::{Route, Routers};
use crate::{ClientError, Http, Trust, api, variable};

/// Time between two checks for what other processes have stored.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two requests for news.
const ASK_INTERVAL: Duration = Duration::from_secs(10);
const ADVICE: &str =
    "if the cluster has moved or was restored, run the login command that `ranch init` prints";

/// Where a login's key may go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints {
    /// Separated by commas.
    pub urls: String,
    /// In PEM form.
    pub ca: String,
}

/// A login with a pinned CA. `from` is the URL of the router that has sent `list`.
pub trait Login: Send + Sync {
    /// The latest endpoints, which another process may have changed.
    fn endpoints(&self) -> Endpoints;

    fn changes_addresses(&self, list: &RouterList, from: &str) -> bool;

    /// Applies a list, unless the endpoints differ from those at which it was `asked` for.
    fn learn<'a>(
        &'a self,
        asked: &'a Endpoints,
        list: &'a RouterList,
        from: &'a str,
    ) -> BoxFuture<'a, ()>;
}

pub struct Follower {
    login: Box<dyn Login>,
    /// The login's key. A clone of the client may have another one.
    authorization: Option<HeaderValue>,
    current: Mutex<(Endpoints, Arc<Routers>)>,
    tasks: Once,
}

impl Endpoints {
    fn routers(&self) -> Result<Routers, ClientError> {
        let trust = Trust::Pem { name: "the login".to_owned(), text: self.ca.clone() };
        Routers::parse(&self.urls, &trust, variable)
    }
}

impl Follower {
    fn reload(&self) {
        let mut current = self.current.lock();
        let endpoints = self.login.endpoints();
        if endpoints != current.0
            && let Ok(mut routers) = endpoints.routers()
        {
            if endpoints.ca == current.0.ca {
                routers.keep_routes_of(&current.1);
            }
            *current = (endpoints, Arc::new(routers));
        }
    }
}

impl Http {
    /// Returns a client that uses a login's endpoints, and updates them.
    pub fn following(self, login: Box<dyn Login>) -> Result<Self, ClientError> {
        let (endpoints, authorization) = (login.endpoints(), self.authorization.clone());
        let routers = Arc::new(endpoints.routers()?);
        let current = Mutex::new((endpoints, routers));
        let follower = Follower { login, authorization, current, tasks: Once::new() };
        Ok(Self { follower: Some(Arc::new(follower)), ..self })
    }

    pub(crate) fn routers(&self) -> Arc<Routers> {
        match &self.follower {
            Some(follower) => Arc::clone(&follower.current.lock().1),
            None => Arc::clone(&self.routers),
        }
    }

    /// Whether the login has dropped a route's address or its CA.
    pub(crate) fn has_dropped(&self, route: &Arc<Route>) -> bool {
        self.follower.is_some() && !self.routers().contains(route)
    }

    /// Checks that a route may get a request. No error suggests that the request was sent.
    pub(crate) async fn admit(
        &self,
        route: &Arc<Route>,
        idle_timeout: Duration,
    ) -> Result<(), ClientError> {
        let Some(follower) = &self.follower else { return Ok(()) };
        follower.tasks.call_once(|| {
            let http = Self { follower: None, ..self.without_retries() };
            tokio::spawn(keep_asking(http, Arc::downgrade(follower)));
            tokio::spawn(keep_reloading(Arc::downgrade(follower)));
        });
        let unreachable = |reason| ClientError::Unreachable { url: route.base.clone(), reason };
        if !route.was_asked.load(Relaxed) {
            let http = self.clone().with_idle_timeout(idle_timeout);
            Box::pin(http.ask_for_news(follower, route)).await.map_err(|error| match error {
                ClientError::Broken { reason, .. } => unreachable(reason),
                ClientError::TimedOut { seconds, .. } => {
                    unreachable(format!("no answer within {seconds} s"))
                }
                ClientError::Untrusted { url, reason } => {
                    ClientError::Untrusted { url, reason: format!("{reason}; {ADVICE}") }
                }
                ClientError::Unreachable { reason, .. } => {
                    unreachable(format!("{reason}; {ADVICE}"))
                }
                error => error,
            })?;
        }
        if self.has_dropped(route) {
            self.routers().resolve().await;
            return Err(unreachable("the cluster's routers have changed".to_owned()));
        }
        Ok(())
    }

    async fn ask_for_news(
        &self,
        follower: &Arc<Follower>,
        route: &Arc<Route>,
    ) -> Result<(), ClientError> {
        let http = Self {
            authorization: follower.authorization.clone(),
            follower: Some(Arc::clone(follower)),
            ..self.held_for(Duration::ZERO)
        };
        let asked = follower.current.lock().0.clone();
        if let Some(mut list) = http.router_list(route, false).await? {
            let needs_confirmation = follower.login.changes_addresses(&list, &route.base);
            // Without members, a list changes no address.
            list.members.clear();
            if needs_confirmation {
                list = http.router_list(route, true).await?.unwrap_or(list);
            }
            follower.login.learn(&asked, &list, &route.base).await;
            follower.reload();
        }
        route.was_asked.store(true, Relaxed);
        Ok(())
    }

    /// `None` if the router refuses.
    async fn router_list(
        &self,
        route: &Arc<Route>,
        is_current: bool,
    ) -> Result<Option<RouterList>, ClientError> {
        if self.has_dropped(route) {
            return Ok(None);
        }
        let call = api::list_routers(is_current);
        let (head, body) = self.send_on(route, &call, self.idle_timeout).await?.into_parts();
        let body = self.whole(body, &call.what).await?;
        Ok(serde_json::from_slice(&body).ok().filter(|_| head.status.is_success()))
    }
}

/// Without this, an idle process could outlive all the routers that it knows.
async fn keep_asking(http: Http, follower: Weak<Follower>) {
    loop {
        sleep(ASK_INTERVAL).await;
        let Some(follower) = follower.upgrade() else { return };
        let routers = Arc::clone(&follower.current.lock().1);
        routers.resolve().await;
        let all = routers.routes();
        for other in &all[1..] {
            other.was_asked.store(false, Relaxed);
        }
        for route in &all {
            if http.ask_for_news(&follower, route).await.is_ok() {
                break;
            }
        }
    }
}

async fn keep_reloading(follower: Weak<Follower>) {
    loop {
        sleep(RELOAD_INTERVAL).await;
        let Some(follower) = follower.upgrade() else { return };
        follower.reload();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Call, test_server};

    const DONE: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\ndone";
    const REFUSED: &str = "HTTP/1.1 503 No\r\nconnection: close\r\n\r\n";

    impl Login for Mutex<String> {
        fn endpoints(&self) -> Endpoints {
            Endpoints { urls: self.lock().clone(), ca: String::new() }
        }

        fn changes_addresses(&self, _: &RouterList, _: &str) -> bool {
            true
        }

        fn learn(&self, _: &Endpoints, list: &RouterList, _: &str) -> BoxFuture<'_, ()> {
            if let Some(member) = list.members.first() {
                self.lock().clone_from(&member.url);
            }
            Box::pin(async {})
        }
    }

    #[tokio::test]
    async fn only_a_confirmed_list_moves_a_login() {
        for (is_confirmed, expected) in [(true, "done elsewhere"), (false, "done")] {
            let other = test_server::start(vec![REFUSED, format!("{DONE} elsewhere").leak()]).await;
            let mut list = serde_json::json!(RouterList::default());
            list["members"] = serde_json::json!([{"name": "other", "url": other.base()}]);
            let list = &*DONE.replace("done", &list.to_string()).leak();
            let answers = vec![list, if is_confirmed { list } else { REFUSED }, DONE];
            let http = test_server::start(answers).await;
            let login = Box::new(Mutex::new(http.base().to_owned()));
            let http = http.following(login).unwrap();
            assert_eq!(http.ask_bytes(&Call::post("/", "writing")).await.unwrap(), expected);
        }
    }
}
