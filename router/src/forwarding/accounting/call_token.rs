//! The token with which each call of a tenant is counted once, by the leader of the tenant's shard.
//!
//! The first message that a call sends to the leader carries the token, so that no message is sent
//! only for counting. The token waits in the request's context, so that no endpoint can forget it.

use parking_lot::Mutex;
use ranch_proto::schema::{CallMethod, RecordCall};

/// Empty unless a tenant's call runs.
#[derive(Default)]
pub struct CallToken(Mutex<Option<RunningCall>>);

struct RunningCall {
    method: CallMethod,
    /// Whether the tenant has limits.
    limited: bool,
    state: State,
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

impl CallToken {
    pub fn begin_call(&self, method: CallMethod, limited: bool, state: State) {
        *self.0.lock() = Some(RunningCall { method, limited, state });
    }

    /// Returns the call's last state.
    pub fn end_call(&self) -> Option<State> {
        self.0.lock().take().map(|call| call.state)
    }

    /// Takes the token for the message that is about to be sent to the leader. `None` if the token
    /// is taken, or if the call is not counted.
    pub fn take(&self) -> Option<RecordCall> {
        self.0.lock().as_mut()?.take_token()
    }

    /// Takes the token of a call that a leader must admit before another replica serves it.
    pub fn take_if_limited(&self) -> Option<RecordCall> {
        self.0.lock().as_mut().filter(|call| call.limited)?.take_token()
    }

    /// Gives back a token that no leader has received. The call goes on and is counted later.
    pub fn defer(&self) {
        if let Some(call) = &mut *self.0.lock() {
            call.state = State::Deferred;
        }
    }
}

impl RunningCall {
    fn take_token(&mut self) -> Option<RecordCall> {
        (self.state == State::Pending).then(|| {
            self.state = State::Recorded;
            RecordCall { method: self.method.into(), ..RecordCall::default() }
        })
    }
}
