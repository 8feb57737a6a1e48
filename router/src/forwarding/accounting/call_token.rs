//! The token with which each call of a tenant is counted once, by the leader of the tenant's shard.
//!
//! The first message that a call sends to the leader carries the token, so that no message is sent
//! only for counting. The token waits in the request's [context], so that no endpoint can forget
//! it.

use ranch_proto::schema::{CallMethod, RecordCall};

use crate::forwarding::request::context;

pub struct CallToken {
    pub method: CallMethod,
    /// Whether the tenant has limits.
    pub limited: bool,
    pub state: State,
}

/// Whether a call has been counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The next message to a leader takes the token.
    Pending,
    /// No leader could be asked. The call is counted later.
    Deferred,
    /// The call has been counted, or need not be.
    Recorded,
}

/// Takes the token of the current call, for the message that is about to be sent to its leader.
/// `None` if the token is taken, or if the call is not counted.
pub fn take() -> Option<RecordCall> {
    with(|token| {
        (token.state == State::Pending).then(|| {
            token.state = State::Recorded;
            RecordCall { method: token.method.into(), ..RecordCall::default() }
        })
    })?
}

/// Takes the token of a call that a leader must admit before another replica serves it.
pub fn take_if_limited() -> Option<RecordCall> {
    if with(|token| token.limited)? { take() } else { None }
}

/// Gives back a token that no leader has received. The call goes on and is counted later.
pub fn defer() {
    with(|token| token.state = State::Deferred);
}

fn with<T>(change: impl FnOnce(&mut CallToken) -> T) -> Option<T> {
    context::with(|context| context.token.as_mut().map(change))?
}
