//! The frames that wait for one peer. The queue is bounded in frames and bytes, and filling it
//! never waits.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use plimsoll_core::codec::encoded_len;
use plimsoll_protocol::message::{HostMessage, Message};

/// The messages of one frame, and their approximate size in bytes.
pub(super) struct Waiting {
    pub(super) messages: Vec<Message>,
    bytes: usize,
}

impl Waiting {
    pub(super) fn new(messages: Vec<Message>) -> Self {
        let bytes = messages.iter().map(weight).sum();
        Self { messages, bytes }
    }
}

/// The approximate size of a message in bytes. Messages without records, pieces of snapshots or the
/// data of groups are small.
pub(crate) fn weight(message: &Message) -> usize {
    const SMALL_BYTES: usize = 256;
    SMALL_BYTES
        + match message {
            Message::Append(append) | Message::Logged(append) => {
                append.records.iter().map(|record| record.weight()).sum()
            }
            Message::SnapshotChunk(chunk) => chunk.bytes.len(),
            Message::Host(HostMessage::Group(_) | HostMessage::Started(_)) => 0,
            // Contributions, outcomes and the results of reads.
            Message::Host(message) => encoded_len(message),
            _ => 0,
        }
}

/// A queue that many threads fill, and one task empties.
pub(super) struct Queue {
    frames_max: usize,
    bytes_max: usize,
    state: Mutex<State>,
    filled: Notify,
}

#[derive(Default)]
struct State {
    frames: VecDeque<Waiting>,
    bytes: usize,
}

impl Queue {
    pub(super) fn new(frames_max: usize, bytes_max: usize) -> Self {
        Self {
            frames_max,
            bytes_max,
            state: Mutex::default(),
            filled: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a frame. Returns whether there was room. An empty queue always has room for one frame,
    /// however large.
    pub(super) fn push(&self, waiting: Waiting) -> bool {
        let mut state = self.state();
        let is_full = state.frames.len() >= self.frames_max || state.bytes + waiting.bytes > self.bytes_max;
        if is_full && !state.frames.is_empty() {
            return false;
        }
        state.bytes += waiting.bytes;
        state.frames.push_back(waiting);
        drop(state);
        self.filled.notify_one();
        true
    }

    /// Waits until there are frames, and returns the first ones: at least one, and not more than
    /// `bytes` together unless the first alone has more.
    pub(super) async fn take(&self, bytes: usize) -> Vec<Waiting> {
        loop {
            let taken = self.take_now(bytes);
            if !taken.is_empty() {
                return taken;
            }
            // A push in the meantime has left its mark, so this then returns at once.
            self.filled.notified().await;
        }
    }

    fn take_now(&self, bytes: usize) -> Vec<Waiting> {
        let mut state = self.state();
        let mut taken = Vec::new();
        let mut sum = 0;
        while let Some(next) = state.frames.front() {
            if !taken.is_empty() && sum + next.bytes > bytes {
                break;
            }
            sum += next.bytes;
            taken.extend(state.frames.pop_front());
        }
        state.bytes -= sum;
        taken
    }

    /// Drops all frames, and returns how many there were.
    pub(super) fn clear(&self) -> usize {
        let mut state = self.state();
        state.bytes = 0;
        std::mem::take(&mut state.frames).len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::id::Epoch;
    use plimsoll_protocol::message::SnapshotChunk;

    fn chunk(bytes: usize) -> Waiting {
        let bytes = vec![0; bytes];
        let epoch = Epoch::FIRST;
        Waiting::new(vec![Message::SnapshotChunk(SnapshotChunk { epoch, bytes })])
    }

    #[test]
    fn a_full_queue_refuses_and_an_empty_one_takes_any_frame() {
        let queue = Queue::new(2, 1_000);
        assert!(queue.push(chunk(5_000)), "nothing else waits");
        assert!(!queue.push(chunk(0)), "too many bytes");
        assert_eq!(queue.clear(), 1);
        assert!(queue.push(chunk(0)) && queue.push(chunk(0)));
        assert!(!queue.push(chunk(0)), "too many frames");
        assert_eq!(queue.take_now(1).len(), 1, "at least one");
        assert_eq!(queue.take_now(1_000).len(), 1);
        assert_eq!(queue.take_now(1_000).len(), 0);
        assert_eq!(queue.state().bytes, 0);
    }
}
