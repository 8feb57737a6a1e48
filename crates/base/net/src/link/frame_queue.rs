//! The frames that wait to be sent on one end of a link.
//!
//! [Flows](Flow) take turns by bytes, so a small frame overtakes the large ones of other flows. The
//! frames of one flow keep their order. Waiting frames are packed into one message, so a busy link
//! sends few large messages instead of many small ones.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use futures_util::Stream;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use prost::Message as _;
use ranch_compression::mixed::Span;
use ranch_proto::schema::{Frame, frame};
use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use super::clock::clock_us;
use super::compression::{Owner, find_spans};
use super::envelope::{Envelope, encode_frame};
use super::flow::{Flow, FlowShares};
use super::{MESSAGE_BYTES_MAX, Pace};

/// Maximum size of a frame in bytes. The rest of a message is reserved for a clock reading.
const FRAME_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 64;
/// Maximum frames per message.
const MESSAGE_FRAMES_MAX: usize = 256;
/// Maximum size of a message with several frames, in bytes.
const MESSAGE_TARGET_BYTES: usize = 512 << 10;
/// Bytes that the frames of all tenants share in a queue with a budget of its own.
const TENANT_BYTES_MAX: usize = 32 << 20;
/// One flow gets a ninth of a budget.
const TENANT_SHARE_DIVISOR: usize = 8;
/// Bytes of tenants' frames below which a queue has room, even if other links hold the whole
/// budget. So a flow waits only while its own link has frames to send, and sending them wakes it.
const GUARANTEED_BYTES: usize = 64 << 10;
/// Maximum number of frames that belong to no tenant. Their senders limit the bytes in flight.
const INTERNAL_FRAMES_MAX: usize = 16_384;

/// A frame that is small enough to be sent.
#[derive(Debug)]
pub struct Outgoing {
    flow: Flow,
    bytes: usize,
    pub(super) frame: Box<Frame>,
}

/// Error for a frame that exceeds the size limit of every peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{bytes} bytes exceed the limit of {FRAME_BYTES_MAX} for a message between processes")]
pub struct FrameTooLarge {
    bytes: usize,
}

impl Outgoing {
    /// The frame with this id and body.
    ///
    /// # Errors
    /// If it does not fit into a message.
    pub fn new(flow: Flow, id: u64, body: frame::Body) -> Result<Self, FrameTooLarge> {
        let outgoing = Self::small(flow, id, body);
        let bytes = outgoing.bytes;
        if bytes > FRAME_BYTES_MAX { Err(FrameTooLarge { bytes }) } else { Ok(outgoing) }
    }

    /// As [`Outgoing::new`], for a body that is known to be small.
    #[must_use]
    pub fn small(flow: Flow, id: u64, body: frame::Body) -> Self {
        let frame = Box::new(Frame { id, body: Some(body) });
        Self { flow, bytes: frame.encoded_len(), frame }
    }

    fn memory_bytes(&self) -> usize {
        self.bytes + size_of::<Frame>()
    }
}

/// The memory for the frames of tenants in the queues of several links.
#[derive(Debug)]
pub struct QueueBudget(FlowShares);

impl QueueBudget {
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self(FlowShares::new(bytes, TENANT_SHARE_DIVISOR))
    }

    /// Creates the queue of one end of a link.
    #[must_use]
    pub fn frame_queue(&self) -> (FrameSender, FrameReceiver) {
        let queue = Arc::new(Queue::default());
        queue.state.lock().tenants = self.0.for_another_link();
        let sender = FrameSender(Arc::new(CloseOnDrop(Arc::clone(&queue))));
        (sender, FrameReceiver { queue, clock: false })
    }
}

/// Creates a queue with a budget of its own. It is for requests, whose memory their callers count.
#[must_use]
pub fn frame_queue() -> (FrameSender, FrameReceiver) {
    QueueBudget::new(TENANT_BYTES_MAX).frame_queue()
}

/// Adds frames to a queue, which is closed when the last clone is dropped.
#[derive(Clone)]
pub struct FrameSender(Arc<CloseOnDrop>);

/// Takes the messages from a queue: the outgoing half of a link.
pub struct FrameReceiver {
    queue: Arc<Queue>,
    clock: bool,
}

struct CloseOnDrop(Arc<Queue>);

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    receiver: AtomicWaker,
    /// Notified after frames were removed.
    shrunk: Notify,
    /// Whether the peer has asked this end to compress.
    compresses: AtomicBool,
    /// Whether this end has asked the peer to compress.
    wants_compression: AtomicBool,
    /// How fast the peer's messages arrive.
    pace: Arc<Mutex<Pace>>,
}

/// The position of a frame in the fair queue: its virtual finish time in bytes, and a sequence
/// number that breaks ties.
type Turn = (u64, u64);

struct State {
    frames: BTreeMap<Turn, Outgoing>,
    /// For each flow with queued frames: the turn of its last frame, and the number of its frames.
    flows: FxHashMap<Flow, (Turn, usize)>,
    /// The turns of the tenants' frames, by frame id.
    turns: FxHashMap<u64, Turn>,
    /// The virtual time: the finish time of the last frame sent. A flow without queued frames
    /// starts from this value.
    sent: u64,
    added: u64,
    /// Number of the messages that have left the queue.
    messages: u64,
    sent_bytes: usize,
    tenants: FlowShares,
    internal_frames: usize,
    is_closed: bool,
}

impl Default for State {
    fn default() -> Self {
        Self {
            frames: BTreeMap::new(),
            flows: FxHashMap::default(),
            turns: FxHashMap::default(),
            sent: 0,
            added: 0,
            messages: 0,
            sent_bytes: 0,
            tenants: FlowShares::new(TENANT_BYTES_MAX, TENANT_SHARE_DIVISOR),
            internal_frames: 0,
            is_closed: false,
        }
    }
}

impl State {
    fn push(&mut self, outgoing: Outgoing) {
        self.added += 1;
        let (last, count) = self.flows.entry(outgoing.flow).or_insert(((self.sent, 0), 0));
        *last = (last.0 + outgoing.bytes as u64, self.added);
        *count += 1;
        if outgoing.flow.is_tenant() {
            self.tenants.hold(outgoing.flow, outgoing.memory_bytes());
            self.turns.insert(outgoing.frame.id, *last);
        } else {
            self.internal_frames += 1;
        }
        self.frames.insert(*last, outgoing);
    }

    fn remove(&mut self, turn: Turn) -> Option<Outgoing> {
        let outgoing = self.frames.remove(&turn)?;
        if let Some((_, count)) = self.flows.get_mut(&outgoing.flow) {
            *count -= 1;
            if *count == 0 {
                self.flows.remove(&outgoing.flow);
            }
        }
        if outgoing.flow.is_tenant() {
            self.tenants.release(outgoing.flow, outgoing.memory_bytes());
            self.turns.remove(&outgoing.frame.id);
        } else {
            self.internal_frames -= 1;
        }
        Some(outgoing)
    }

    fn take_message(&mut self) -> Vec<Outgoing> {
        let (mut message, mut bytes) = (Vec::new(), 0);
        while message.len() < MESSAGE_FRAMES_MAX
            && let Some((&turn, next)) = self.frames.first_key_value()
            && (message.is_empty() || bytes + next.bytes <= MESSAGE_TARGET_BYTES)
        {
            bytes += next.bytes;
            self.sent = turn.0;
            message.extend(self.remove(turn));
        }
        self.sent_bytes += bytes;
        self.messages += 1;
        message
    }
}

impl Queue {
    /// Drops all frames, and those that are added later.
    fn abandon(&self) {
        *self.state.lock() = State { is_closed: true, ..State::default() };
        self.receiver.wake();
        self.shrunk.notify_waiters();
    }
}

impl FrameSender {
    fn queue(&self) -> &Queue {
        &self.0.0
    }

    /// Adds a frame, whether or not its flow has room. Drops it if the link has ended.
    pub fn push(&self, outgoing: Outgoing) {
        let mut state = self.queue().state.lock();
        if !state.is_closed {
            state.push(outgoing);
            drop(state);
            self.queue().receiver.wake();
        }
    }

    /// Removes the frame of a tenant with this id. Returns whether it was still waiting.
    #[must_use]
    pub fn remove(&self, id: u64) -> bool {
        let mut state = self.queue().state.lock();
        let Some(turn) = state.turns.get(&id).copied() else { return false };
        let removed = state.remove(turn);
        drop(state);
        self.queue().shrunk.notify_waiters();
        removed.is_some()
    }

    /// Whether a flow may add a frame.
    #[must_use]
    pub fn has_room(&self, flow: Flow) -> bool {
        let state = self.queue().state.lock();
        if flow.is_tenant() {
            state.tenants.own_bytes() < GUARANTEED_BYTES || state.tenants.has_room(flow)
        } else {
            state.internal_frames < INTERNAL_FRAMES_MAX
        }
    }

    /// Waits until a flow may add a frame, or the link has ended.
    pub async fn room(&self, flow: Flow) {
        while !self.has_room(flow) {
            let mut shrunk = pin!(self.queue().shrunk.notified());
            // Registers for notifications before the check, so that none is missed in between.
            shrunk.as_mut().enable();
            if !self.has_room(flow) {
                shrunk.await;
            }
        }
    }

    /// A number that changes whenever frames leave the queue; `None` if the link has ended.
    pub(super) fn next_message(&self) -> Option<u64> {
        let state = self.queue().state.lock();
        (!state.is_closed).then_some(state.messages)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue().state.lock().frames.is_empty()
    }

    /// The size of the frames that were sent since the last call.
    pub(super) fn take_sent_bytes(&self) -> usize {
        std::mem::take(&mut self.queue().state.lock().sent_bytes)
    }

    /// Whether the peer has asked for compression.
    #[must_use]
    pub fn compresses(&self) -> bool {
        self.queue().compresses.load(Relaxed)
    }

    /// Follows the peer's request to start or stop compressing.
    pub fn set_compresses(&self, compresses: bool) {
        self.queue().compresses.store(compresses, Relaxed);
    }

    /// Counts the link as slow for a while, however its messages arrive.
    pub(super) fn mark_slow(&self, now: Instant) {
        self.queue().pace.lock().mark_slow(now);
    }

    /// Asks the peer to compress while `is_wanted` holds or its messages arrive slowly.
    pub fn negotiate_compression(&self, is_wanted: bool, now: Instant) {
        let wants = is_wanted || self.queue().pace.lock().is_slow(now);
        if self.queue().wants_compression.swap(wants, Relaxed) != wants {
            self.push(Outgoing::small(Flow::LINK, 0, frame::Body::Compress(wants)));
        }
    }

    /// Whether the link has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.queue().state.lock().is_closed
    }

    /// Ends the link without sending the waiting frames.
    pub(super) fn abandon(&self) {
        self.queue().abandon();
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.receiver.wake();
    }
}

impl FrameReceiver {
    /// Ends each message with a reading of this process's clock.
    #[must_use]
    pub fn with_clock(mut self) -> Self {
        self.clock = true;
        self
    }

    /// Waits for a frame. `false` if the queue is empty and closed.
    pub(super) async fn has_frames(&self) -> bool {
        poll_fn(|cx| self.poll_frames(cx)).await
    }

    fn poll_frames(&self, cx: &Context<'_>) -> Poll<bool> {
        let state = self.queue.state.lock();
        if state.frames.is_empty() && !state.is_closed {
            // Register the receiver only while it waits. A writer that has merely yielded to
            // collect more frames must not be woken by the next frame.
            self.queue.receiver.register(cx.waker());
            return Poll::Pending;
        }
        Poll::Ready(!state.frames.is_empty())
    }

    pub(super) fn pace(&self) -> Arc<Mutex<Pace>> {
        Arc::clone(&self.queue.pace)
    }

    /// Removes the frames of the next message, and appends them to `buffer`. Returns the parts of
    /// the buffer that should be compressed.
    pub(super) fn encode_message(&self, buffer: &mut Vec<u8>) -> Vec<Span<Owner>> {
        let (compresses, mut spans) = (self.queue.compresses.load(Relaxed), Vec::new());
        let message = self.queue.state.lock().take_message();
        self.queue.shrunk.notify_waiters();
        for outgoing in message {
            let start = buffer.len();
            encode_frame(&outgoing.frame, buffer);
            if compresses && outgoing.bytes >= ranch_compression::BYTES_MIN {
                spans.extend(find_spans(&outgoing.frame, buffer, start));
            }
        }
        if self.clock {
            let body = Some(frame::Body::ClockUs(clock_us(Instant::now())));
            encode_frame(&Frame { id: 0, body }, buffer);
        }
        spans
    }

    /// Whether no further frame will be added.
    pub(super) fn is_closed(&self) -> bool {
        self.queue.state.lock().is_closed
    }
}

impl Stream for FrameReceiver {
    type Item = Envelope;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Envelope>> {
        Poll::Ready(ready!(self.poll_frames(cx)).then(|| {
            let mut buffer = Vec::new();
            self.encode_message(&mut buffer);
            Envelope(buffer.into())
        }))
    }
}

impl Drop for FrameReceiver {
    fn drop(&mut self) {
        self.queue.abandon();
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Wake, Waker};

    use futures_util::{FutureExt as _, StreamExt as _};

    use super::*;
    use ranch_proto::schema::Hello;

    const BULK: Flow = Flow::BulkCommand(1);

    fn frame_of(flow: Flow, id: u64, bytes: usize) -> Result<Outgoing, FrameTooLarge> {
        let hello = Hello { cluster_id: vec![0; bytes].into(), ..Hello::default() };
        Outgoing::new(flow, id, frame::Body::Hello(hello))
    }

    async fn next_ids(receiver: &mut FrameReceiver) -> Vec<u64> {
        receiver.next().await.unwrap().frames().map(|frame| frame.unwrap().id).collect()
    }

    #[tokio::test]
    async fn waiting_frames_are_sent_together_up_to_the_limits() {
        let (queue, receiver) = frame_queue();
        for id in 0..304 {
            queue.push(frame_of(BULK, id, if id < 300 { 1 } else { 200 << 10 }).unwrap());
        }
        drop(queue);
        let sizes: Vec<usize> = receiver.map(|message| message.frames().count()).collect().await;
        assert_eq!(sizes, [256, 46, 2]);
    }

    #[test]
    fn only_a_waiting_receiver_is_woken() {
        #[derive(Default)]
        struct Wakeups(Mutex<u32>);
        impl Wake for Wakeups {
            fn wake(self: Arc<Self>) {
                *self.0.lock() += 1;
            }
        }
        let ((queue, receiver), wakeups) = (frame_queue(), Arc::new(Wakeups::default()));
        let waker = Waker::from(Arc::clone(&wakeups));
        let poll = || receiver.poll_frames(&Context::from_waker(&waker));
        assert_eq!(poll(), Poll::Pending);
        for id in 0..3 {
            queue.push(frame_of(BULK, id, 1).unwrap());
            assert_eq!((poll(), *wakeups.0.lock()), (Poll::Ready(true), 1));
        }
    }

    #[tokio::test]
    async fn small_frames_overtake_only_those_of_other_flows() {
        let (queue, mut receiver) = frame_queue();
        for (id, bytes) in [(1, 600 << 10), (2, 600 << 10), (3, 1)] {
            queue.push(frame_of(BULK, id, bytes).unwrap());
        }
        assert_eq!(next_ids(&mut receiver).await, [1]);
        queue.push(frame_of(Flow::SmallCommand(1), 4, 100).unwrap());
        queue.push(frame_of(Flow::Internal(1), 5, 100).unwrap());
        for expected in [&[4, 5][..], &[2], &[3]] {
            assert_eq!(next_ids(&mut receiver).await, expected);
        }
        let state = queue.queue().state.lock();
        assert!(state.flows.is_empty() && state.turns.is_empty() && state.internal_frames == 0);
    }

    #[tokio::test]
    async fn full_flow_waits_for_room_without_blocking_others() {
        let (queue, mut receiver) = frame_queue();
        let mut id = 0;
        while queue.has_room(BULK) {
            id += 1;
            queue.push(frame_of(BULK, id, 1 << 20).unwrap());
        }
        assert_eq!(id, 4);
        assert!(queue.has_room(Flow::BulkCommand(2)) && queue.has_room(Flow::LINK));
        let mut room = pin!(queue.room(BULK));
        assert!(room.as_mut().now_or_never().is_none());
        assert!(queue.remove(1) && !queue.remove(1));
        room.await;
        assert_eq!(next_ids(&mut receiver).await, [2]);
    }

    /// R14.
    #[tokio::test]
    async fn stalled_link_with_the_whole_budget_blocks_no_other_link() {
        let budget = QueueBudget::new(4 << 20);
        let (stalled, unread) = budget.frame_queue();
        stalled.push(frame_of(BULK, 1, 4 << 20).unwrap());
        assert!(!stalled.has_room(Flow::Lookup(2)) && stalled.has_room(Flow::Internal(1)));
        let (queue, mut receiver) = budget.frame_queue();
        for id in 0..3 {
            queue.push(frame_of(BULK, id, GUARANTEED_BYTES).unwrap());
            let mut room = pin!(queue.room(BULK));
            assert!(room.as_mut().now_or_never().is_none());
            assert_eq!(next_ids(&mut receiver).await, [id]);
            assert!(room.now_or_never().is_some());
        }
        drop(unread);
        assert_eq!(budget.0.free_bytes(), 4 << 20);
    }

    #[tokio::test]
    async fn largest_frame_fits_into_a_message() {
        assert!(frame_of(BULK, 1, FRAME_BYTES_MAX).is_err());
        let (queue, receiver) = frame_queue();
        queue.push(frame_of(BULK, 1, 100 << 10).unwrap());
        queue.push(frame_of(BULK, 2, FRAME_BYTES_MAX - 12).unwrap());
        drop(queue);
        let sizes: Vec<_> = receiver.with_clock().map(|sent| sent.encoded_len()).collect().await;
        assert!(sizes.len() == 2 && sizes[1] <= MESSAGE_BYTES_MAX, "{sizes:?}");
    }
}
